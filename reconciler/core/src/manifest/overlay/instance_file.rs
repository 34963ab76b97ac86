//! Parses the file that gives an instance of a fleet its variables and labels.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use kelson_model::code::Code;
use kelson_model::source::Fault;
use serde_json::{Value, json};

use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::schema::validate::{CheckContext, Schema};
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse;
use crate::manifest::yaml::tree::{Entry, Node};

static SCHEMA: LazyLock<Result<Schema, String>> = LazyLock::new(|| {
    Schema::compile(json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "vars": vars_schema("Overrides variables of the Environment and of the overlay."),
            "labels": labels_schema("Labels by which `steps` selects the instance."),
            "cluster": {"description": "Overrides the Environment's `cluster`.", "type": "string", "format": "name"},
        },
    }))
});

/// The JSON Schema of a mapping of variables.
pub(crate) fn vars_schema(description: &str) -> Value {
    json!({
        "description": description,
        "type": "object", "maxProperties": 256,
        "propertyNames": {"pattern": "^[A-Za-z_][A-Za-z0-9_]*$", "maxLength": 63},
        "additionalProperties": {"type": ["string", "number", "boolean"], "maxLength": 4096},
    })
}

/// The JSON Schema of an instance's labels.
pub(crate) fn labels_schema(description: &str) -> Value {
    json!({
        "description": description,
        "type": "object", "maxProperties": 64,
        "propertyNames": {"pattern": "^[A-Za-z0-9][A-Za-z0-9._/-]*$", "maxLength": 128},
        "additionalProperties": {"type": "string", "maxLength": 256},
    })
}

/// The valid file of an instance. An empty one has neither variables nor labels.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceFile {
    /// The labels by which steps select the instance.
    pub labels: BTreeMap<String, String>,
    /// The cluster that deploys the instance, if it is not the fleet's.
    pub cluster: Option<String>,
    pub(super) vars: Vec<Entry>,
    path: String,
    text: Arc<str>,
}

impl InstanceFile {
    /// Parses and validates a file.
    ///
    /// # Errors
    /// Its errors, with their positions.
    pub fn parse(path: &str, bytes: &[u8]) -> Result<Self, Vec<Fault>> {
        let text = parse::decode(bytes).map_err(|it| vec![it.in_file(path, &Lines::new(""))])?;
        let schema = SCHEMA.as_ref().map_err(|why| {
            let hint = "report this as a bug in Kelson";
            vec![Fault::for_file(Code::BadValue, path, why, hint)]
        })?;
        let read = parse::read(&text);
        let already_reported = BTreeSet::from_iter(read.errors.iter().map(|it| it.position));
        let mut errors = read.errors;
        let mut file = Self {
            labels: BTreeMap::new(),
            cluster: None,
            vars: Vec::new(),
            path: path.to_owned(),
            text: Arc::from(&*text),
        };
        match read.documents.as_slice() {
            [] => {}
            [document] if document.as_mapping().is_none() || document.get("kind").is_some() => {
                let message = "the file of an instance is a mapping with `vars` and `labels`";
                let hint = "correct it, or change `each.files` so that it does not match";
                let at = document.position;
                errors.push(SpanError::new(Code::NotAnObject, at, message, hint));
            }
            [document] => {
                let place = CheckContext {
                    base: "",
                    already_reported: &already_reported,
                    spec: None,
                };
                let checked = schema.check(document, place);
                errors.extend(checked.span_errors);
                let labels = checked.value.get("labels").cloned().unwrap_or_default();
                file.labels = serde_json::from_value(labels).unwrap_or_default();
                let cluster = checked.value.get("cluster").and_then(Value::as_str);
                file.cluster = cluster.map(str::to_owned);
                let vars = document.at("/vars").and_then(Node::as_mapping);
                file.vars = vars.unwrap_or_default().to_vec();
            }
            [_, second, ..] => errors.push(SpanError::new(
                Code::NotAnObject,
                second.position,
                "the file of an instance has one document",
                "give each instance a file of its own",
            )),
        }
        match errors.is_empty() {
            true => Ok(file),
            false => Err(errors.into_iter().map(|it| file.locate(it)).collect()),
        }
    }

    pub(super) fn locate(&self, error: SpanError) -> Fault {
        error.in_file(&self.path, &Lines::new(&self.text))
    }
}
