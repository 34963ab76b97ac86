//! Builds size-limited drift items from detected differences.

use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::time::WallTime;
use serde_json::Value;

use crate::observed::ObservedObject;

/// Limits on an item's fields: their number, and their total size as JSON.
const MAX_FIELDS: usize = 50;
const MAX_FIELDS_BYTES: usize = 8 << 10;
/// Maximum size of a value that is reported in full, in bytes.
const MAX_VALUE_BYTES: usize = 1 << 10;

/// A difference that has not yet been merged with the ledger.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) item: DriftItem,
    /// The difference is already gone when the scan finds it.
    pub(super) is_resolved: bool,
}

/// Creates an open item for an object. `live`, if present, supplies the drift policy and the
/// position in git.
pub(super) fn finding(
    object: &ObjectKey,
    plane: Plane,
    live: Option<&ObservedObject>,
    fields: Vec<FieldDrift>,
    changed_by: Principal,
    now: WallTime,
) -> DriftItem {
    DriftItem {
        object: object.clone(),
        task: None,
        plane,
        state: DriftState::Open,
        policy: live.map_or_else(Default::default, |live| live.lifecycle.drift),
        origin: live.and_then(|live| live.origin.clone()),
        fields: truncate_fields(fields),
        changed_by,
        first_seen: now,
        healed_at: None,
        count: 1,
    }
}

/// The principal for a change whose author is unknown.
pub(super) fn unknown_principal(via: &str) -> Principal {
    Principal::new("unknown", via)
}

/// Bounds the size of an item, so that the ledger can hold many. Long values are truncated, and
/// excess fields are replaced by a count.
fn truncate_fields(fields: Vec<FieldDrift>) -> Vec<FieldDrift> {
    let count = fields.len();
    let mut bytes = 0_usize;
    let mut kept: Vec<FieldDrift> = Vec::new();
    for mut field in fields.into_iter().take(MAX_FIELDS) {
        field.desired = truncate_value(field.desired);
        field.live = truncate_value(field.live);
        bytes += serde_json::to_vec(&field).map_or(MAX_FIELDS_BYTES, |json| json.len());
        if bytes > MAX_FIELDS_BYTES {
            break;
        }
        kept.push(field);
    }
    let more = count - kept.len();
    if more > 0 {
        kept.push(FieldDrift {
            path: "/spec".to_owned(),
            op: "changed".to_owned(),
            desired: Value::Null,
            live: Value::String(format!("{more} more fields differ")),
            changed_by: None,
        });
    }
    kept
}

fn truncate_value(value: Value) -> Value {
    let text = match &value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if text.len() <= MAX_VALUE_BYTES {
        return value;
    }
    let beginning: String = text.chars().take(80).collect();
    Value::String(format!("{beginning}… ({} bytes)", text.len()))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::object::Namespace;
    use serde_json::json;

    fn field(path: &str, live: Value) -> FieldDrift {
        FieldDrift {
            path: path.to_owned(),
            op: "changed".to_owned(),
            desired: json!(1),
            live,
            changed_by: None,
        }
    }

    #[test]
    fn a_long_value_is_reported_as_a_prefix_and_a_size() {
        let kept = truncate_fields(vec![field("/spec/a", json!("x".repeat(200_000)))]);
        let live = kept.first().unwrap().live.as_str().unwrap();
        assert!(live.starts_with("xxx") && live.ends_with("(200000 bytes)"));
        assert!(live.len() < 120);
    }

    #[test]
    fn item_size_is_bounded_for_any_difference() {
        let key = ObjectKey::new("Service", Namespace::default_namespace(), "web");
        let values = [
            json!("x".repeat(400_000)),
            json!({"a": vec!["x".repeat(1_000); 400]}),
            json!("\u{1}".repeat(MAX_VALUE_BYTES)),
        ];
        for value in values {
            let many = (0..2 * MAX_FIELDS).map(|n| field(&format!("/spec/{n}"), value.clone()));
            let fields = many.collect();
            let who = unknown_principal("api");
            let item = finding(&key, Plane::Specification, None, fields, who, WallTime(1));
            assert!(serde_json::to_vec(&item).unwrap().len() < 10 << 10);
            assert!(!item.fields.is_empty());
        }
    }

    #[test]
    fn excess_fields_are_replaced_by_a_count() {
        let many = (0..2 * MAX_FIELDS).map(|n| field(&format!("/spec/{n}"), json!(2)));
        let kept = truncate_fields(many.collect());
        assert_eq!(kept.len(), MAX_FIELDS + 1);
        assert_eq!(kept.last().unwrap().live, json!("50 more fields differ"));
        let long = (0..4).map(|n| field(&format!("/{n}{}", "p".repeat(5_000)), json!(2)));
        let kept = truncate_fields(long.collect());
        assert_eq!(kept.len(), 2);
        assert_eq!(kept.last().unwrap().live, json!("3 more fields differ"));
    }
}
