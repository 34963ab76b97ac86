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
/// The result of a patch differs from RFC 6902 or RFC 7386, or a failed patch gives an object.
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
        let rendered = render_patch(&base, json!({"target": {}, "json": operations}));
        if text.matches("\"copy\"").count() <= MAX_COPIES {
            hold(&rendered, json_patch(base, operations));
        }
    } else if let Some(part) = case.get("merge").filter(|it| it.is_object()) {
        let rendered = render_patch(&base, json!({"target": {}, "merge": part}));
        if is_standard(part) {
            hold(&rendered, Some(merge_patch(base, part)));
        }
    }
}

fn render_patch(base: &Value, patch: Value) -> LoadedCommit {
    let overlay = json!({
        "apiVersion": "kelson/v1", "kind": "Overlay", "metadata": {"name": "over"},
        "spec": {"bases": ["base.yaml"], "patches": [patch]},
    });
    let commit = Commit::default().with("base.yaml", yaml_of(base));
    let commit = commit.with("over.yaml", yaml_of(&overlay));
    let rendered = commit.load(Some("over"));
    hold_load(&commit, &rendered);
    rendered
}

/// Asserts that a patch gives the same result as the expected document would.
fn hold(rendered: &LoadedCommit, expected: Option<Value>) {
    let Some(expected) = expected else {
        assert_eq!(
            documents(rendered),
            [Value::Null; 0],
            "the patch has to fail"
        );
        assert!(!rendered.faults.is_empty(), "the patch fails in silence");
        return;
    };
    let text = yaml_of(&expected);
    if text.len() <= 16 * MAX_BYTES && depth(&expected) <= MAX_DEPTH {
        let written = Commit::default().with("base.yaml", text).load(None);
        let faults = (&rendered.faults, &written.faults);
        assert_eq!(documents(rendered), documents(&written), "{faults:?}");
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
