//! Detects rollouts during which `unique` or `maxPer` may be exceeded.

use serde_json::Value;

/// Whether updating a Service's program can place a new task beside an old one despite a limit.
/// Volumes keep each slot in place, and an explicit `acrossVersions` is a decision.
pub(super) fn may_exceed_limit(before: &Value, after: &Value) -> bool {
    let items = |pointer| {
        after
            .pointer(pointer)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    before.get("run") != after.get("run")
        && after.pointer("/placement/acrossVersions").is_none()
        && items("/volumes").next().is_none()
        && items("/placement/constraints").any(|it| it.get("unique").or(it.get("maxPer")).is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_program_under_an_undecided_limit_is_reported() {
        let rules = json!([{"attribute": "machine", "unique": true}]);
        for (after, expected) in [
            (json!({"run": 2, "placement": {"constraints": rules}}), true),
            (
                json!({"run": 1, "placement": {"constraints": rules}}),
                false,
            ),
            (
                json!({"run": 2, "placement": {"constraints": rules, "acrossVersions": false}}),
                false,
            ),
            (
                json!({"run": 2, "placement": {"constraints": rules}, "volumes": [{}]}),
                false,
            ),
            (json!({"run": 2}), false),
        ] {
            assert_eq!(
                may_exceed_limit(&json!({"run": 1}), &after),
                expected,
                "{after}"
            );
        }
    }
}
