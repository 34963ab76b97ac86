//! Compares JSON under the rule that additions are compatible.

use serde_json::{Value, json};

/// Lists what `released` has and `current` lacks or has changed. Arrays must keep their length and
/// order; objects may gain fields.
pub(crate) fn losses(path: &str, released: &Value, current: &Value) -> Vec<String> {
    match (released, current) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .flat_map(|(key, old)| match new.get(key) {
                Some(new) => losses(&format!("{path}/{key}"), old, new),
                None => vec![format!("{path}/{key} is missing")],
            })
            .collect(),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => (0..old.len())
            .flat_map(|at| losses(&format!("{path}/{at}"), &old[at], &new[at]))
            .collect(),
        _ if released == current => Vec::new(),
        _ => vec![format!("{path} was {released}, and is {current}")],
    }
}

#[test]
fn an_added_field_is_compatible_and_a_lost_field_row_or_value_is_not() {
    let released = json!({"items": [{"id": 1, "error": null}]});
    let count = |current: Value| losses("", &released, &current).len();
    assert_eq!(
        count(json!({"items": [{"id": 1, "error": null, "new": 2}]})),
        0
    );
    assert_eq!(count(json!({"items": [{"id": 1}]})), 1);
    assert_eq!(count(json!({"items": [{"id": "1", "error": null}]})), 1);
    assert_eq!(count(json!({"items": []})), 1);
}
