//! Converts a loaded object back to a manifest document.

use kelson_model::object::DesiredObject;
use kelson_model::report::API_VERSION;
use serde_json::{Value, json};

use super::loading::commit::LoadedObject;
use super::pointer;
use super::yaml::spans::Spans;

impl LoadedObject {
    /// The normalized document with all defaults, as a Policy sees it.
    pub fn document(&self) -> Value {
        document_of(&self.desired)
    }

    /// The document with its ignored fields set to null, since git does not determine their values.
    /// `None` if no field is ignored.
    pub(crate) fn without_ignored(&self) -> Option<Value> {
        let ignore = &self.desired.lifecycle.ignore;
        let mut document = ignore.first().map(|_| self.document())?;
        for ignored in ignore {
            document.pointer_mut(&ignored.path).map(Value::take);
        }
        Some(document)
    }

    /// The document with only the fields that a file sets explicitly.
    pub fn manifest(&self) -> Value {
        let mut document = self.document();
        retain_explicit(&mut document, "", &self.spans);
        document
    }
}

/// An object as a manifest document.
pub(super) fn document_of(desired: &DesiredObject) -> Value {
    json!({
        "apiVersion": API_VERSION,
        "kind": desired.key.kind,
        "metadata": {
            "name": desired.key.name,
            "namespace": desired.key.namespace,
            "labels": desired.labels,
            "lifecycle": desired.lifecycle,
        },
        "spec": desired.spec.value(),
    })
}

fn retain_explicit(value: &mut Value, at: &str, spans: &Spans) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let at = pointer::join(at, name);
            retain_explicit(value, &at, spans);
            spans.is_explicit(&at)
        }),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                retain_explicit(item, &pointer::join(at, &index.to_string()), spans);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
