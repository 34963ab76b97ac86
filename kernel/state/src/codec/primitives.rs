//! Encodings of IDs, times, quantities, keys and JSON values.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::code::ToldCode;
use kelson_model::id::{
    AgentId, Digest, Index, MemberId, Revision, TaskId, TokenId, VolumeId, WorkloadId,
};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::resources::{Amount, Resources};
use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;
use serde_json::Value;

use crate::encoding::{CodecError, Form, Reader, Writer};

macro_rules! wrapped {
    ($($type:ident)*) => {
        $(impl Form for $type {
            fn put(&self, to: &mut Writer) {
                to.number(self.0);
            }
            fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
                from.number().map(Self)
            }
        })*
    };
}
wrapped!(
    TaskId AgentId MemberId TokenId VolumeId WorkloadId Index ClusterTime WallTime MilliCpus Bytes
    Millis Amount
);

impl Form for [u8; 32] {
    fn put(&self, to: &mut Writer) {
        to.raw(self);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        from.array()
    }
}

impl Form for Digest {
    fn put(&self, to: &mut Writer) {
        to.raw(&self.to_bytes());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self::from_bytes(&from.array()?))
    }
}

impl Form for Revision {
    fn put(&self, to: &mut Writer) {
        to.raw(&self.to_bytes());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self::from_bytes(&from.array()?))
    }
}

impl Form for Namespace {
    fn put(&self, to: &mut Writer) {
        to.name(self.as_str());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let path = from.name()?.parse();
        path.map_err(|_| CodecError::Value("a namespace"))
    }
}

/// Open sets of reasons and codes, stored as strings because newer binaries may add more.
macro_rules! words {
    ($($type:ident $word:ident)*) => {
        $(impl Form for $type {
            fn put(&self, to: &mut Writer) {
                to.name(self.$word());
            }
            fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
                from.name().map(|word| Self::from(word.to_owned()))
            }
        })*
    };
}
words!(HoldReason word KeptReason word ToldCode id);

form!(ObjectKey { kind as Name, namespace, name as Name });
form!(SeatId {
    framework,
    namespace
});
form!(Principal { actor as Name, via as Name });

/// Quantities sorted by resource name. Zero quantities are omitted.
impl Form for Resources {
    fn put(&self, to: &mut Writer) {
        let Self {
            cpus,
            memory,
            disk,
            custom: others,
        } = self;
        let common = [(CPUS, cpus.0), (DISK, disk.0), (MEMORY, memory.0)];
        let others = others.iter().map(|(name, amount)| (&**name, amount.0));
        let all: BTreeMap<&str, u64> = common.into_iter().chain(others).collect();
        let nonzero = all.iter().filter(|(_, quantity)| **quantity > 0);
        to.count(nonzero.clone().count());
        for (name, quantity) in nonzero {
            to.name(name);
            to.number(*quantity);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut resources = Self::default();
        let mut others = Vec::new();
        let mut last = "";
        for _ in 0..from.count(2)? {
            let name = from.name()?;
            if name <= last {
                return Err(CodecError::Order("resources"));
            }
            let quantity = match from.number()? {
                0 => return Err(CodecError::Value("an amount of a resource")),
                quantity => quantity,
            };
            match name {
                CPUS => resources.cpus = MilliCpus(quantity),
                MEMORY => resources.memory = Bytes(quantity),
                DISK => resources.disk = Bytes(quantity),
                other => others.push((other.into(), Amount(quantity))),
            }
            last = name;
        }
        resources.custom = others.into_iter().collect();
        Ok(resources)
    }
}

const CPUS: &str = "cpus";
const DISK: &str = "disk";
const MEMORY: &str = "memory";

/// The length of the JSON plus one, then the JSON. 0 repeats the previous specification.
impl Form for Spec {
    fn put(&self, to: &mut Writer) {
        if to.last().spec.as_ref() == Some(self) {
            to.number(0);
        } else {
            check_depth(self, to);
            put_length_prefixed(self.text(), to);
            to.last().spec = Some(self.clone());
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let Some(text) = take_length_prefixed(from)? else {
            let last = from.last().spec.clone();
            return last.ok_or(CodecError::Value("a specification that came before"));
        };
        let spec = Self::read(text).ok_or(CodecError::Value("a specification as it is written"))?;
        from.last().spec = Some(spec.clone());
        Ok(spec)
    }
}

/// As JSON text.
impl Form for Value {
    fn put(&self, to: &mut Writer) {
        let spec = Spec::from(self);
        check_depth(&spec, to);
        to.text(spec.text());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let value = Spec::read(from.text()?).map(|spec| spec.value());
        value.ok_or(CodecError::Value("a value as it is written"))
    }
}

/// Encoded like a specification.
impl Form for Arc<TaskTemplate> {
    fn put(&self, to: &mut Writer) {
        if to.last().template.as_ref() == Some(self) {
            to.number(0);
        } else {
            put_length_prefixed(&template_text(self), to);
            to.last().template = Some(self.clone());
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let Some(text) = take_length_prefixed(from)? else {
            let last = from.last().template.clone();
            return last.ok_or(CodecError::Value("a template that came before"));
        };
        let read: Option<TaskTemplate> = serde_json::from_str(text).ok();
        let template = read
            .filter(|template| template_text(template) == text)
            .map(Self::new)
            .ok_or(CodecError::Value("a template as it is written"))?;
        from.last().template = Some(template.clone());
        Ok(template)
    }
}

/// Rejects a value that is nested too deeply to be decoded.
fn check_depth(spec: &Spec, to: &mut Writer) {
    if spec.depth() > Spec::MAX_DEPTH_READ {
        to.refuse(CodecError::Value("a value that is as deep as is read"));
    }
}

fn put_length_prefixed(text: &str, to: &mut Writer) {
    to.count(text.len().saturating_add(1));
    to.raw(text.as_bytes());
}

fn take_length_prefixed<'a>(from: &mut Reader<'a>) -> Result<Option<&'a str>, CodecError> {
    let Some(length) = from.small::<usize>()?.checked_sub(1) else {
        return Ok(None);
    };
    let text = std::str::from_utf8(from.raw(length)?);
    text.map(Some).map_err(|_| CodecError::InvalidUtf8)
}

fn template_text(template: &TaskTemplate) -> String {
    serde_json::to_string(template).unwrap_or_default()
}
