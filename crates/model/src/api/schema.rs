//! JSON Schemas of the API types that implement `Serialize` manually.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::code::{Code, ToldCode};
use crate::namespace::Amounts;
use crate::quantity::{Bytes, MilliCpus, Millis};
use crate::reason::{HoldReason, KeptReason};
use crate::resources::{Amount, Resources};
use crate::spec::Spec;

macro_rules! serialized_as {
    ($wire:ty: $($name:ident),+) => {$(
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                <$wire>::json_schema(generator)
            }
        }
    )+};
}

serialized_as!(String: Amount, Bytes, Code, HoldReason, KeptReason, MilliCpus, Millis, ToldCode);
serialized_as!(BTreeMap<String, String>: Amounts);
serialized_as!(BTreeMap<String, serde_json::Value>: Spec);

impl JsonSchema for Resources {
    fn schema_name() -> Cow<'static, str> {
        "Resources".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let quantity = json_schema!({"type": "string"});
        json_schema!({
            "type": "object",
            "properties": {"cpus": quantity, "memory": quantity, "disk": quantity},
            "required": ["cpus", "memory", "disk"],
            "additionalProperties": quantity,
        })
    }
}
