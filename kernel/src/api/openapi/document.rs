//! Assembles the OpenAPI 3.1 document.

use std::collections::BTreeMap;

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Map, Value, json};

use crate::api::routes::routes;

const SCHEMAS: &str = "/components/schemas/";
/// Where request schemas are referenced until they have their final names.
const INPUTS: &str = "/inputs/";

/// Generates the document.
pub(crate) fn document() -> Value {
    let settings = |path: &'static str| {
        SchemaSettings::draft2020_12()
            .with(|it| it.definitions_path = path.into())
            .with_transform(RecursiveTransform(simplify))
    };
    let mut input = settings(INPUTS).for_deserialize().into_generator();
    let output = settings(SCHEMAS).with_transform(RecursiveTransform(allow_new_fields));
    let mut output = output.for_serialize().into_generator();
    let mut paths: BTreeMap<&str, BTreeMap<&str, Value>> = BTreeMap::new();
    for operation in routes().map(|it| it.operation) {
        let described = operation.describe(&mut input, &mut output);
        paths
            .entry(operation.path)
            .or_default()
            .insert(operation.method.name(), described);
    }
    let mut schemas = output.take_definitions(true);
    let references = merge_inputs(&mut schemas, input.take_definitions(true));
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Kelson HTTP API",
            "version": "v1",
            "description": "The manual's HTTP and JSON references explain parameters and fields.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "security": [{"token": []}, {"certificate": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "certificate": {"type": "mutualTLS"},
            },
        },
    });
    redirect(&mut document, &references);
    document.sort_all_objects();
    document
}

/// Adds the request schemas and returns their new references. A type whose schema differs between
/// requests and responses, as it does when a field has a default, gets the suffix `Input`.
fn merge_inputs(
    schemas: &mut Map<String, Value>,
    inputs: Map<String, Value>,
) -> BTreeMap<String, String> {
    let mut references = BTreeMap::new();
    for (name, schema) in inputs {
        let differs = schemas.get(&name).is_some_and(|it| *it != schema);
        let merged = format!("{name}{}", if differs { "Input" } else { "" });
        references.insert(format!("#{INPUTS}{name}"), format!("#{SCHEMAS}{merged}"));
        schemas.insert(merged, schema);
    }
    references
}

fn redirect(value: &mut Value, references: &BTreeMap<String, String>) {
    match value {
        Value::String(text) => {
            if let Some(target) = references.get(text) {
                text.clone_from(target);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|it| redirect(it, references)),
        Value::Object(fields) => fields.values_mut().for_each(|it| redirect(it, references)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Removes doc comments, which refer to Rust items, and defaults, which make client generators
/// treat a field as always present. Turns a choice of string constants into an `enum`.
fn simplify(schema: &mut Schema) {
    schema.remove("description");
    schema.remove("default");
    let choices = schema.get("oneOf").and_then(Value::as_array);
    let constants: Option<Value> =
        choices.and_then(|all| all.iter().map(|it| it.get("const")?.as_str()).collect());
    if let Some(constants) = constants {
        schema.remove("oneOf");
        schema.insert("type".to_owned(), "string".into());
        schema.insert("enum".to_owned(), constants);
    }
}

/// Later releases may add fields to any response.
fn allow_new_fields(schema: &mut Schema) {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        schema.remove("additionalProperties");
    }
}
