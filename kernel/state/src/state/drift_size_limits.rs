//! Size limits of the drift ledger, which is sent as one row and must fit in one message.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use serde::Serialize;
use serde_json::Value;

/// Maximum size of a healed item's value that is stored untruncated.
const MAX_HEALED_VALUE_BYTES: usize = 1 << 10;
/// The characters retained of a longer value. With the size suffix, they stay below that maximum.
const PREFIX_CHARS: usize = 200;
/// Maximum JSON size of one healed item's fields, which exceeds what a reconciler reports.
const MAX_HEALED_FIELDS_BYTES: usize = 10 << 10;
/// Maximum JSON size of all open agent-plane items.
const MAX_AGENT_ITEMS_BYTES: usize = 512 << 10;

/// Truncates a healed item: long values become a prefix and a size, and surplus fields are dropped.
/// It is idempotent.
pub(crate) fn truncate_healed(item: &mut Arc<DriftItem>) {
    let is_long = |field: &FieldDrift| {
        shortened(&field.desired).is_some() || shortened(&field.live).is_some()
    };
    if !item.fields.iter().any(is_long) && fitting(&item.fields) == item.fields.len() {
        return;
    }
    let item = Arc::make_mut(item);
    for field in &mut item.fields {
        if let Some(short) = shortened(&field.desired) {
            field.desired = short;
        }
        if let Some(short) = shortened(&field.live) {
            field.live = short;
        }
    }
    let kept = fitting(&item.fields);
    item.fields.truncate(kept);
}

/// Retains the most severe open agent-plane items that fit, preferring those seen first, which come
/// first in `open`. Items of other planes all stay.
pub(super) fn limit_agent_items(open: &mut Vec<Arc<DriftItem>>) {
    let all = open.iter().enumerate();
    let mut of_agents: Vec<_> = all.filter(|(_, it)| it.plane == Plane::Agent).collect();
    of_agents.sort_by_key(|(_, item)| Reverse(item.severity()));
    let (mut bytes, mut dropped) = (0_usize, BTreeSet::new());
    for (place, item) in of_agents {
        let with_it = bytes.saturating_add(size::<DriftItem>(item));
        if with_it <= MAX_AGENT_ITEMS_BYTES {
            bytes = with_it;
        } else {
            dropped.insert(place);
        }
    }
    let mut places = 0_usize..;
    open.retain(|_| places.next().is_some_and(|it| !dropped.contains(&it)));
}

/// The total size of the open items outside the agent plane.
pub(crate) fn open_bytes<'a>(items: impl IntoIterator<Item = &'a Arc<DriftItem>>) -> usize {
    let open = items
        .into_iter()
        .filter(|item| item.state == DriftState::Open && item.plane != Plane::Agent);
    open.map(|item| size::<DriftItem>(item))
        .fold(0, usize::saturating_add)
}

/// The truncated value, if it is too long.
fn shortened(value: &Value) -> Option<Value> {
    let cut = |text: &str| {
        (text.len() > MAX_HEALED_VALUE_BYTES).then(|| {
            let beginning: String = text.chars().take(PREFIX_CHARS).collect();
            Value::String(format!("{beginning}… ({} bytes)", text.len()))
        })
    };
    match value {
        Value::String(text) => cut(text),
        Value::Array(_) | Value::Object(_) | Value::Number(_) => cut(&value.to_string()),
        Value::Null | Value::Bool(_) => None,
    }
}

/// How many of the fields fit.
fn fitting(fields: &[FieldDrift]) -> usize {
    let mut bytes = 0_usize;
    fields
        .iter()
        .take_while(|field| {
            bytes = bytes.saturating_add(size::<FieldDrift>(field));
            bytes <= MAX_HEALED_FIELDS_BYTES
        })
        .count()
}

fn size<T: Serialize>(value: &T) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len().saturating_add(1))
}
