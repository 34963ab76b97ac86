//! Message fragments that status reports and explanations share.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use kelson_model::view::Explanation;

use crate::object::Object;
use crate::record::Volume;
use crate::state::State;

/// Maximum number of names in a list.
const MAX_LISTED: usize = 3;

/// Builds an explanation from a reason code and a message.
pub fn line(reason: &str, message: impl Into<String>) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message: message.into(),
    }
}

/// Formats names as `a, b, c and 4 more`; `None` if there are none.
pub fn short_list(names: &[String]) -> Option<String> {
    let listed = names.get(..MAX_LISTED).unwrap_or(names).join(", ");
    match names.len() {
        0 => None,
        count if count > MAX_LISTED => Some(format!("{listed} and {} more", count - MAX_LISTED)),
        _ => Some(listed),
    }
}

/// A [`short_list`] of objects. Redacted ones are merged into one item.
pub fn short_object_list(state: &State, objects: &BTreeSet<&ObjectKey>) -> Option<String> {
    let named = objects
        .iter()
        .filter(|key| state.is_visible(&key.namespace));
    let mut names: Vec<String> = named.map(ToString::to_string).collect();
    if names.len() < objects.len() {
        names.push("objects of other namespaces".to_owned());
    }
    short_list(&names)
}

/// `vol_3 (data) of slot 0`.
pub fn describe_volume(volume: &Volume) -> String {
    format!("{} ({}) of slot {}", volume.id, volume.name, volume.slot)
}

/// The step of a Service's rollout. A scheduler's status has no field for it, so that of Services
/// starts its message with `step 2 of 3`.
pub(super) fn rollout_step(object: &Object) -> Option<u32> {
    let status = &object.status;
    let is_current = object.key.kind == "Service" && status.generation == object.generation;
    let rest = status
        .message
        .strip_prefix("step ")
        .filter(|_| is_current)?;
    rest.split_once(" of ")?.0.parse().ok()
}
