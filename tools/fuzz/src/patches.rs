//! One patch of an overlay on one document, held against the standard.

use kelson_reconciler_core::manifest::{LoadedCommit, read_value};
use serde_json::{Value, json};

use crate::commit::{Commit, documents, yaml_of};
use crate::faults::hold_load;
use crate::standard::{json_patch, merge_patch};

/// Below every limit on depth, on the length of keys and pointers, and on operations.
const MAX_BYTES: usize = 1000;
const MAX_DEPTH: usize = 24;
/// Each may double the document, and the standard knows no budget.
const MAX_COPIES: usize = 6;

/// Takes the input for YAML with a `spec`, and a patch `json` or `merge` of its document.
///
/// # Panics
/// Where a patch comes to something else than RFC 6902 or RFC 7386 say, or one that fails gives an
/// object.
pub fn patches(input: &[u8]) {
    let Some(Ok(case)) = str::from_utf8(input).ok().map(read_value) else {
        return;
    };
    let text = yaml_of(&case);
    if text.len() > MAX_BYTES || depth(&case) > MAX_DEPTH || text.contains("$(vars.") {
        return;
    }
    let base = json!({
        "apiVersion": "kelson/v1", "kind": "Thing", "metadata": {"name": "it"},
        "spec": case.get("spec"),
    });
    if let Some(operations) = case.get("json") {
        let laid = lay(&base, json!({"target": {}, "json": operations}));
        if text.matches("\"copy\"").count() <= MAX_COPIES {
            hold(&laid, json_patch(base, operations));
        }
    } else if let Some(part) = case.get("merge").filter(|it| it.is_object()) {
        let laid = lay(&base, json!({"target": {}, "merge": part}));
        if is_standard(part) {
            hold(&laid, Some(merge_patch(base, part)));
        }
    }
}

fn lay(base: &Value, patch: Value) -> LoadedCommit {
    let overlay = json!({
        "apiVersion": "kelson/v1", "kind": "Overlay", "metadata": {"name": "over"},
        "spec": {"bases": ["base.yaml"], "patches": [patch]},
    });
    let commit = Commit::default().with("base.yaml", yaml_of(base));
    let commit = commit.with("over.yaml", yaml_of(&overlay));
    let laid = commit.load(Some("over"));
    hold_load(&commit, &laid);
    laid
}

/// Holds that a patch comes to what the expected document would, were it written out.
fn hold(laid: &LoadedCommit, expected: Option<Value>) {
    let Some(expected) = expected else {
        assert_eq!(documents(laid), [Value::Null; 0], "the patch has to fail");
        assert!(!laid.faults.is_empty(), "the patch fails in silence");
        return;
    };
    let text = yaml_of(&expected);
    if text.len() <= 16 * MAX_BYTES && depth(&expected) <= MAX_DEPTH {
        let written = Commit::default().with("base.yaml", text).load(None);
        let faults = (&laid.faults, &written.faults);
        assert_eq!(documents(laid), documents(&written), "{faults:?}");
    }
}

/// Whether a merge has nothing of what overlays add to the standard: lists with keys, `$remove`.
fn is_standard(part: &Value) -> bool {
    match part {
        Value::Object(fields) => {
            !fields.contains_key("$remove") && fields.values().all(is_standard)
        }
        Value::Array(items) => items.is_empty() || !items.iter().all(Value::is_object),
        _ => true,
    }
}

fn depth(value: &Value) -> usize {
    let deepest = match value {
        Value::Object(fields) => fields.values().map(depth).max(),
        Value::Array(items) => items.iter().map(depth).max(),
        _ => None,
    };
    1 + deepest.unwrap_or(0)
}
