//! Validates the envelope of a manifest: `apiVersion`, `kind` and `metadata`.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::object::{Lifecycle, Namespace, ObjectKey};
use kelson_model::report::API_VERSION;
use serde_json::{Value, json};

use super::normalize::ScalarCorrection;
use super::validate::{CheckContext, Schema};
use crate::manifest::diagnostics::error::{Rewrite, SpanError};
use crate::manifest::diagnostics::misplaced_fields::{self, indented_below, is_empty};
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::syntax_errors;
use crate::manifest::yaml::tree::{Content, Entry, Node, Position, Range};

/// The JSON Schema of a document, whatever its kind.
pub(crate) fn envelope_schema() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["apiVersion", "kind", "metadata", "spec"],
        "properties": {
            "apiVersion": {"description": "The manifest format version.", "const": API_VERSION},
            "kind": {"description": "The object's kind.", "type": "string"},
            "metadata": {
                "description": "The object's identity and lifecycle.",
                "type": "object",
                "additionalProperties": false,
                "required": ["name"],
                "properties": {
                    "name": {"description": "Unique in its kind and namespace.", "type": "string", "format": "name"},
                    "namespace": {
                        "description": "A path of names, such as shop/checkout.",
                        "type": "string", "format": "namespace", "default": "default",
                    },
                    "labels": {
                        "description": "Labels for organizing and selecting objects.",
                        "type": "object",
                        "maxProperties": 64,
                        "propertyNames": {"minLength": 1, "maxLength": 128, "pattern": "^[A-Za-z0-9][A-Za-z0-9._/-]*$"},
                        "additionalProperties": {"type": "string", "maxLength": 256},
                        "default": {},
                    },
                    "lifecycle": lifecycle_schema(),
                },
            },
            "spec": {"description": "The desired state.", "type": "object"},
        },
    })
}

fn lifecycle_schema() -> Value {
    let dependency = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["kind", "name"],
        "properties": {
            "kind": {"description": "Its kind.", "type": "string", "maxLength": 63, "pattern": "^[A-Z][A-Za-z0-9]*$"},
            "name": {"description": "Its name.", "type": "string", "format": "name"},
            "namespace": {"description": "Its namespace, if different.", "type": "string", "format": "namespace"},
            "until": {
                "description": "Whether the dependency's desired state must be healthy or only applied.",
                "type": "string", "enum": ["healthy", "accepted"], "default": "healthy",
            },
        },
    });
    let ignored = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["path", "owner"],
        "properties": {
            "path": {"description": "The field, as a JSON pointer: /spec/instances.", "type": "string", "maxLength": 256},
            "owner": {
                "description": "The allowed writer; a trailing * is a wildcard. Changes by others are drift.",
                "type": "string", "minLength": 1, "maxLength": 128,
            },
        },
    });
    json!({
        "description": "Ordering, pruning and drift settings.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "prune": {
                "description": "When the manifest is removed: delete the object, delete it after confirmation, or keep it. Unless `auto` is explicit, a deletion that detaches data or removes a protection needs confirmation.",
                "type": "string", "enum": ["auto", "confirm", "never"], "default": "auto",
            },
            "drift": {
                "description": "Whether manual changes are reverted or reported.",
                "type": "string", "enum": ["enforce", "report"], "default": "enforce",
            },
            "wave": {
                "description": "Changes wait until the source's lower waves are healthy. Deletion runs in reverse order. Default: 0.",
                "type": "integer", "minimum": -1000, "maximum": 1000,
            },
            "dependsOn": {
                "description": "Dependencies from any source. Changes wait for them, and the object is deleted before them.",
                "type": "array", "maxItems": 32, "items": dependency,
            },
            "hook": {
                "description": "Runs a Job on each change of its source: before its wave, after all waves, or on failure.",
                "type": "string", "enum": ["before", "after", "onFailure"],
            },
            "movedFrom": {
                "description": "The workload's previous identity. Within a namespace it keeps its tasks and volumes. Across namespaces, the old workload is deleted once this one is healthy.",
                "type": "object", "additionalProperties": false, "minProperties": 1,
                "properties": {
                    "name": {"description": "Previous name, if different.", "type": "string", "format": "name"},
                    "namespace": {"description": "Previous namespace, if different.", "type": "string", "format": "namespace"},
                },
            },
            "ignore": {
                "description": "Fields that git initializes and another writer then owns.",
                "type": "array", "maxItems": 16, "items": ignored,
            },
        },
    })
}

/// The content of a valid envelope.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) key: ObjectKey,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) lifecycle: Lifecycle,
}

/// The result of parsing an envelope. It allows further checks even if there are errors.
#[derive(Debug, Default)]
pub(crate) struct ParsedEnvelope {
    pub(crate) envelope: Option<Envelope>,
    /// The kind, if it is a string.
    pub(crate) kind: Option<String>,
    pub(crate) errors: Vec<SpanError>,
    /// Corrections for ambiguous scalars, by position.
    pub(crate) corrections: BTreeMap<Position, ScalarCorrection>,
}

/// The context for parsing a document's envelope.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DocumentContext<'a> {
    pub(crate) lines: &'a Lines<'a>,
    /// Positions that already have an error.
    pub(crate) already_reported: &'a BTreeSet<Position>,
    /// The `spec` schema of the document's kind, if known.
    pub(crate) spec: Option<&'a Value>,
}

/// Parses and validates the envelope of a document.
pub(crate) fn parse(
    schema: &Schema,
    document: &Node,
    context: DocumentContext<'_>,
) -> ParsedEnvelope {
    if document.as_mapping().is_none() {
        return ParsedEnvelope {
            errors: vec![not_a_mapping(document)],
            ..ParsedEnvelope::default()
        };
    }
    if let Some(error) = not_a_manifest(document) {
        return ParsedEnvelope {
            errors: vec![error],
            ..ParsedEnvelope::default()
        };
    }
    let place = CheckContext {
        base: "",
        already_reported: context.already_reported,
        spec: context.spec,
    };
    let mut checked = schema.check(&without_spec(document), place);
    let has_other_version = checked
        .span_errors
        .iter()
        .find(|error| error.code == Code::ApiVersion);
    if let Some(error) = has_other_version {
        // The document is for another tool, so its other errors are meaningless.
        return ParsedEnvelope {
            errors: vec![error.clone()],
            ..ParsedEnvelope::default()
        };
    }
    let metadata = crate::manifest::pointer::find(&schema.json, "/properties/metadata");
    let mut emptied = BTreeSet::new();
    for error in &mut checked.span_errors {
        if error.code == Code::UnknownField && error.replacement.is_none() {
            let parent = suggest_parent(error, document, context, metadata);
            emptied.extend(parent.filter(|it| is_empty(it)).map(|it| it.value.position));
        } else if error.code == Code::MissingField && context.spec.is_some() {
            error.replacement = insert_api_version(document).map(Box::new);
        }
    }
    if let (Some(metadata), Some(entry)) = (metadata, document.get("metadata")) {
        misplaced_fields::suggest_nesting(
            &mut checked.span_errors,
            &entry.value,
            metadata,
            context.lines,
        );
    }
    // These parents are empty only because of the misindented fields reported above.
    checked
        .span_errors
        .retain(|error| error.code != Code::WrongType || !emptied.contains(&error.position));
    let kind = document
        .get("kind")
        .and_then(|entry| Some(entry.value.as_text()?.to_owned()));
    let envelope = checked
        .span_errors
        .is_empty()
        .then(|| envelope(&checked.value))
        .flatten();
    ParsedEnvelope {
        envelope,
        kind,
        errors: checked.span_errors,
        corrections: checked.corrections,
    }
}

/// One error for a mapping without any field of a manifest, such as a program's configuration.
fn not_a_manifest(document: &Node) -> Option<SpanError> {
    let fields = ["apiVersion", "kind", "metadata", "spec"];
    let is_field = |entry: &Entry| fields.iter().any(|it| it.eq_ignore_ascii_case(&entry.key));
    let message = "this is not a manifest: it has no apiVersion, kind, metadata or spec";
    let hint = "list the file in .kelsonignore; `run.files` can still use it";
    let is_other = !document.as_mapping()?.iter().any(is_field);
    is_other.then(|| SpanError::new(Code::MissingField, document.position, message, hint))
}

fn not_a_mapping(document: &Node) -> SpanError {
    if let Content::Scalar(scalar) = &document.content
        && scalar.is_plain
        && let Some((word, _)) = syntax_errors::split_unspaced_key(&scalar.text)
    {
        return syntax_errors::unspaced_key_error(word, document);
    }
    let found = document.describe();
    SpanError::at_value(
        Code::NotAnObject,
        document,
        format!("the document is {found}, and must be a mapping"),
        "begin with `apiVersion: kelson/v1` and `kind:`; if the file is not a manifest, change \
         its extension or list it in .kelsonignore",
    )
}

/// For a top-level field that belongs in `spec` or `metadata`, sets a hint, and a fix if only its
/// indentation is wrong. Returns the intended parent, if known.
fn suggest_parent<'a>(
    error: &mut SpanError,
    document: &'a Node,
    context: DocumentContext<'_>,
    metadata: Option<&Value>,
) -> Option<&'a Entry> {
    let entries = document.as_mapping()?;
    let at = entries
        .iter()
        .position(|entry| entry.key_range.start == error.position)?;
    let entry = entries.get(at)?;
    let accepts = |schema: Option<&Value>, key: &str| {
        schema.is_some_and(|schema| {
            let field = schema.get("properties").and_then(|all| all.get(key));
            field.is_some()
        })
    };
    // The nearest preceding envelope field.
    let parent = entries.iter().take(at).rev().find(|entry| {
        matches!(
            entry.key.as_str(),
            "apiVersion" | "kind" | "metadata" | "spec"
        )
    });
    let (parent, follows_parent) = match parent {
        Some(parent) if parent.key == "metadata" && accepts(metadata, &entry.key) => (parent, true),
        _ if !accepts(context.spec, &entry.key) => return None,
        Some(parent) if parent.key == "spec" => (parent, true),
        Some(_) | None => (document.get("spec")?, false),
    };
    let (name, key) = (&parent.key, &entry.key);
    error.hint = format!("indent it below `{name}:`: `{key}` is a field of {name}");
    error
        .related
        .push((parent.key_range.start, format!("{name} is here")));
    if follows_parent && parent.value.get(&entry.key).is_none() {
        let schema = match &*parent.key {
            "spec" => context.spec,
            _ => metadata,
        };
        error.replacement =
            schema.and_then(|it| Some(Box::new(indented_below(entry, parent, it, context.lines)?)));
    }
    Some(parent)
}

/// A fix that inserts the missing `apiVersion` line into what is otherwise a manifest.
fn insert_api_version(document: &Node) -> Option<Rewrite> {
    let entries = document.as_mapping()?;
    let first = entries.first()?.key_range.start;
    let is_block = document.position == first && first.column == 1;
    let is_ours = document.get("apiVersion").is_none() && document.get("spec").is_some();
    (is_block && is_ours)
        .then(|| Rewrite::certain(Range::empty(first), format!("apiVersion: {API_VERSION}\n")))
}

/// The document with an empty `spec`, whose content the kind's schema validates separately.
fn without_spec(document: &Node) -> Node {
    let outside = |entry: &Entry| match (&*entry.key, &entry.value.content) {
        ("spec", Content::Mapping(_)) => Entry {
            key: entry.key.clone(),
            key_range: entry.key_range,
            value: Node {
                position: entry.value.position,
                end: entry.value.end,
                alias_range: entry.value.alias_range,
                tag: None,
                size: 1,
                content: Content::Mapping(Vec::new()),
            },
        },
        _ => entry.clone(),
    };
    Node {
        position: document.position,
        end: document.end,
        alias_range: document.alias_range,
        tag: None,
        size: document.size,
        content: Content::Mapping(
            document
                .as_mapping()
                .unwrap_or_default()
                .iter()
                .map(outside)
                .collect(),
        ),
    }
}

fn envelope(value: &Value) -> Option<Envelope> {
    let metadata = value.get("metadata")?;
    let namespace: Namespace = metadata.get("namespace")?.as_str()?.parse().ok()?;
    let labels = metadata.get("labels")?.as_object()?;
    Some(Envelope {
        key: ObjectKey::new(
            value.get("kind")?.as_str()?,
            namespace,
            metadata.get("name")?.as_str()?,
        ),
        labels: labels
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect(),
        lifecycle: serde_json::from_value(metadata.get("lifecycle")?.clone()).ok()?,
    })
}
