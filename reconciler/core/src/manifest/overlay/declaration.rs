//! The schema of the `Overlay` kind, and a parser that tolerates invalid files.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::object::Namespace;
use kelson_model::source::Fault;
use serde_json::{Value, json};

use super::bases::ManifestListing;
use super::image::image_schema;
use super::image_tracking::check_images;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::diagnostics::suggestions::nearest;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse::ParsedYaml;
use crate::manifest::yaml::tree::{Content, Node, ScalarType};

/// The kind that changes other manifests for one environment.
pub const OVERLAY: &str = "Overlay";

/// Maximum number of bases per overlay.
const MAX_BASES: usize = 64;

/// The JSON Schema of an Overlay's specification.
pub(crate) fn overlay_schema() -> Value {
    let text = |about: &str| json!({"description": about, "type": "string", "maxLength": 1024});
    let labels = |about: &str| {
        json!({
            "description": about, "type": "object", "maxProperties": 64,
            "additionalProperties": {"type": "string"},
        })
    };
    let pointer = |about: &str| json!({"description": about, "type": "string", "pattern": "^/", "maxLength": 1024});
    let operation = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["op", "path"],
        "properties": {
            "op": {
                "description": "The operation.",
                "type": "string", "enum": ["add", "remove", "replace", "move", "copy", "test"],
            },
            "path": pointer("JSON pointer into the document as written: /spec/run/args/0."),
            "from": pointer("Source path for move and copy."),
            "value": {"description": "Value for add, replace and test."},
        },
    });
    let patch = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["target"],
        "oneOf": [{"required": ["merge"]}, {"required": ["json"]}],
        "properties": {
            "target": {
                "description": "Selects objects as named in the bases. At least one must match all conditions.",
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "kind": text("Of this kind."),
                    "name": text("With this name."),
                    "namespace": text("In this namespace."),
                    "labels": labels("With all of these labels."),
                },
            },
            "merge": {
                "description": "A merge patch. null removes a field; list items are merged by name or path if they have one.",
                "type": "object",
            },
            "json": {
                "description": "A JSON patch (RFC 6902).",
                "type": "array", "minItems": 1, "maxItems": 64, "items": operation,
            },
        },
    });
    json!({
        "title": OVERLAY,
        "description": "Customizes base manifests. It and its bases take effect only when an Environment or Source refers to it, or with deploy: true.",
        "type": "object",
        "additionalProperties": false,
        "required": ["bases"],
        "properties": {
            "bases": {
                "description": "Manifests, directories or other overlays, relative to this file.",
                "type": "array", "minItems": 1, "maxItems": MAX_BASES,
                "items": {"type": "string", "minLength": 1, "maxLength": 1024},
            },
            "deploy": {
                "description": "Deploys its objects like plain manifests of its directory, without an Environment.",
                "type": "boolean",
            },
            "vars": super::vars_schema("Values for $(vars.NAME) in the bases and this file."),
            "images": {
                "description": "Version overrides for fields named image, applied before patches.",
                "type": "array", "maxItems": 256, "items": image_schema(),
            },
            "namespace": text("Overrides the namespace of all objects."),
            "labels": labels("Labels for all its objects."),
            "patches": {
                "description": "Patches, applied in order.",
                "type": "array", "maxItems": 256, "items": patch,
            },
        },
    })
}

/// An Overlay file, which may be invalid.
#[derive(Debug)]
pub(crate) struct Overlay {
    pub(super) path: Arc<str>,
    pub(super) text: Arc<str>,
    /// `None` if the file cannot be parsed.
    pub(super) document: Option<Node>,
    pub(super) faults: Vec<Fault>,
    /// Whether it has `deploy: true`, or is invalid and appears to.
    pub(super) deploys: bool,
}

impl Overlay {
    /// Whether a file is intended as an Overlay, even with a typo. Missing one would deploy its
    /// bases as plain manifests.
    pub(crate) fn is_intended(text: &str, read: &ParsedYaml, kinds: &Kinds) -> bool {
        let is_document = |document: &Node| {
            let has_bases = document.at("/spec/bases").is_some();
            match document.at("/kind").and_then(Node::as_text) {
                Some(kind) if kind == OVERLAY => true,
                Some(kind) => {
                    has_bases
                        && kinds.get(kind).is_none()
                        && nearest(kind, [OVERLAY].into_iter()).is_some()
                }
                None => has_bases,
            }
        };
        read.documents.iter().any(is_document)
            || !read.errors.is_empty() && Self::has_kind_line(text)
    }

    /// Whether an unparsable file has a line that resembles `kind: Overlay`.
    pub(crate) fn has_kind_line(text: &str) -> bool {
        has_line(text, "kindOverlay")
    }

    /// Creates an overlay with its generic manifest errors, and adds those specific to overlays.
    pub(crate) fn new(path: &str, text: &str, documents: &[Node], faults: Vec<Fault>) -> Self {
        let mut overlay = Self {
            path: path.into(),
            text: text.into(),
            document: None,
            faults,
            deploys: false,
        };
        let mut errors = Vec::new();
        match documents {
            [] => {}
            [document] => {
                let metadata = document.at("/metadata").unwrap_or(document);
                let fields = ["namespace", "labels", "lifecycle"];
                let entries = fields.iter().filter_map(|field| metadata.get(field));
                errors.extend(entries.map(|entry| {
                    let message =
                        format!("an Overlay is not an object and cannot have {}", entry.key);
                    let hint = "use spec.namespace and spec.labels to set them on its objects";
                    SpanError::at_key(Code::BadOverlay, metadata, entry, message, hint)
                }));
                // A value that the schema rejects needs no second error.
                if overlay.faults.is_empty() {
                    errors.extend(check_images(document));
                }
                overlay.document = Some(document.clone());
            }
            [_, second, ..] => errors.push(SpanError::new(
                Code::BadOverlay,
                second.position,
                "an Overlay must be the only document in its file",
                "give the Overlay a file of its own",
            )),
        }
        for error in errors {
            overlay.faults.push(overlay.to_diagnostic(error));
        }
        // If a mistake were taken for `false`, its objects would be pruned.
        let is_off = |it: &Node| matches!(&it.content, Content::Scalar(it) if it.scalar_type == ScalarType::Bool(false));
        overlay.deploys = match overlay
            .document
            .as_ref()
            .and_then(|it| it.at("/spec/deploy"))
        {
            Some(value) => !is_off(value),
            None => !overlay.faults.is_empty() && has_line(text, "deploytrue"),
        };
        overlay
    }

    /// Whether naming this directory extends the overlays with `deploy` in it. Two such overlays
    /// that name their common directory do not extend each other.
    pub(super) fn extends_overlays_in(&self, listing: &ManifestListing) -> bool {
        !self.deploys || !listing.files.iter().any(|it| it.path == self.path)
    }

    pub(crate) fn faults(&self) -> &[Fault] {
        &self.faults
    }

    pub(super) fn to_diagnostic(&self, error: SpanError) -> Fault {
        error.in_file(&self.path, &Lines::new(&self.text))
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.document.as_ref()?.at("/metadata/name")?.as_text()
    }

    /// The namespace of all its objects, if the overlay is valid and sets a literal one.
    pub(super) fn namespace(&self) -> Option<Namespace> {
        let document = self.document.as_ref().filter(|_| self.faults.is_empty())?;
        document.at("/spec/namespace")?.as_text()?.parse().ok()
    }

    /// The items of `bases`, or `None` if errors make them uncertain.
    pub(super) fn bases(&self) -> Option<&[Node]> {
        // A misspelled or duplicate field may contain further bases.
        let harmless = [
            Code::WrongType,
            Code::BadValue,
            Code::AmbiguousScalar,
            Code::BadOverlay,
        ];
        let document = self.document.as_ref()?;
        let is_in_patch = |fault: &Fault| {
            let lists = ["/spec/images", "/spec/patches"].into_iter();
            let mut all = lists.flat_map(|list| items(document.at(list)));
            all.any(|it| (it.position.line..=it.end.line).contains(&fault.line))
        };
        let is_harmless = |it: &Fault| harmless.iter().any(|code| it.code == *code);
        let is_certain = self
            .faults
            .iter()
            .all(|it| is_harmless(it) || is_in_patch(it));
        let bases = items(document.at("/spec/bases"));
        (is_certain && (1..=MAX_BASES).contains(&bases.len())).then_some(bases)
    }
}

/// Whether a line has these letters in a row, apart from comments and other characters.
fn has_line(text: &str, wanted: &str) -> bool {
    text.lines().any(|line| {
        let line = line.split('#').next().unwrap_or_default();
        let letters: String = line.chars().filter(char::is_ascii_alphabetic).collect();
        letters.contains(wanted)
    })
}

/// The items of a list, or an empty slice for any other node.
pub(super) fn items(node: Option<&Node>) -> &[Node] {
    match node.map(|node| &node.content) {
        Some(Content::Sequence(items)) => items,
        Some(Content::Scalar(_) | Content::Mapping(_)) | None => &[],
    }
}
