//! An object as a document again.

use kelson_model::report::API_VERSION;
use serde_json::{Value, json};

use super::loading::commit::LoadedObject;
use super::pointer;
use super::yaml::spans::Spans;

impl LoadedObject {
    /// The whole document in its normal form, with all defaults: what a Policy sees.
    pub fn document(&self) -> Value {
        let desired = &self.desired;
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

    /// The same with null in the fields that are ignored, where any are: git does not say what they
    /// will be.
    pub(crate) fn without_ignored(&self) -> Option<Value> {
        let ignore = &self.desired.lifecycle.ignore;
        let mut document = ignore.first().map(|_| self.document())?;
        for ignored in ignore {
            document.pointer_mut(&ignored.path).map(Value::take);
        }
        Some(document)
    }

    /// The document without what no file spells.
    pub fn manifest(&self) -> Value {
        let mut document = self.document();
        keep_written(&mut document, "", &self.spans);
        document
    }
}

fn keep_written(value: &mut Value, at: &str, spans: &Spans) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let at = pointer::join(at, name);
            keep_written(value, &at, spans);
            spans.is_written(&at)
        }),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                keep_written(item, &pointer::join(at, &index.to_string()), spans);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
