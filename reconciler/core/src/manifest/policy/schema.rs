//! The schema and specification of the `Policy` kind.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::object::Namespace;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cel_rules::{Language, MAX_LENGTH, Program};
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::tree::{Content, Node};

/// The JSON Schema of a Policy's specification.
pub(crate) fn policy_schema() -> Value {
    json!({
        "title": "Policy",
        "description": "An admission rule for its namespace and descendants, or for all namespaces if declared in default.",
        "type": "object",
        "additionalProperties": false,
        "required": ["rule", "message"],
        "properties": {
            "match": {
                "description": "Selects objects that match all conditions.",
                "type": "object",
                "additionalProperties": false,
                "default": {},
                "properties": {
                    "kinds": {
                        "description": "Kinds to match. Default: all.",
                        "type": "array", "maxItems": 32, "default": [],
                        "items": {"type": "string", "pattern": "^[A-Z][A-Za-z0-9]*$", "maxLength": 63},
                    },
                    "namespaces": {
                        "description": "Namespaces to match, including descendants.",
                        "type": "array", "maxItems": 32, "default": [],
                        "items": {"type": "string", "format": "namespace"},
                    },
                    "labels": {
                        "description": "With all of these labels.",
                        "type": "object", "maxProperties": 32, "default": {},
                        "additionalProperties": {"type": "string", "maxLength": 256},
                    },
                },
            },
            // A default would change the stored specification of existing policies.
            "language": {
                "description": "Rules are always CEL. Without `cel`, one that had another meaning in earlier releases is rejected.",
                "type": "string", "enum": ["cel", "legacy"],
            },
            "rule": {
                "description": "A CEL expression over `object` that must be true.",
                "type": "string", "minLength": 1, "maxLength": MAX_LENGTH,
            },
            "action": {
                "description": "Whether a violation rejects the object's file or produces a warning.",
                "type": "string", "enum": ["deny", "warn"], "default": "deny",
            },
            "message": {
                "description": "Message shown on a violation.",
                "type": "string", "minLength": 1, "maxLength": 512,
            },
        },
    })
}

/// The normalised specification of a Policy.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PolicySpec {
    #[serde(rename = "match")]
    pub(super) about: Match,
    pub(super) language: Language,
    pub(super) rule: String,
    pub(super) action: Action,
    pub(super) message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Match {
    pub(super) kinds: Vec<String>,
    pub(super) namespaces: Vec<Namespace>,
    pub(super) labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Action {
    #[default]
    Deny,
    Warn,
}

/// The compile error of a Policy's rule. It points to the exact character if the rule is written
/// verbatim on one line.
pub(crate) fn rule_error(document: &Node) -> Option<SpanError> {
    let node = document.at("/spec/rule")?;
    let text = node.as_text()?;
    let language = match document.at("/spec/language").and_then(Node::as_text) {
        None | Some("legacy") => Language::Undeclared,
        Some(_) => Language::Cel,
    };
    let error = Program::compile(text, language).err()?;
    let message = format!("spec.rule, character {}: {}", error.at + 1, error.message);
    let hint = match Program::compile(text, Language::Cel).is_ok() {
        true => "earlier releases gave it another meaning: check the rule, and add `language: cel`",
        false => "see docs/gitops/policies.md for the rule syntax",
    };
    let mut span_error = SpanError::at_value(Code::BadValue, node, message, hint);
    let is_plain = matches!(&node.content, Content::Scalar(scalar) if scalar.is_plain);
    let quote = u32::from(!is_plain);
    let length = u32::try_from(text.chars().count()).unwrap_or(u32::MAX);
    let is_verbatim = node.alias_range.is_none()
        && node.end.line == node.position.line
        && node
            .end
            .column
            .checked_sub(node.position.column + 2 * quote)
            == Some(length);
    if is_verbatim {
        span_error.position.column += quote + u32::try_from(error.at).unwrap_or(0);
        span_error.end = None;
    }
    Some(span_error)
}
