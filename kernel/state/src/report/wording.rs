//! Message fragments that status reports and explanations share.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use kelson_model::view::Explanation;

use crate::record::Volume;
use crate::state::State;

/// Agents and objects that are told of, at most.
const TOLD: usize = 3;

/// Builds an explanation from a reason code and a message.
pub fn line(reason: &str, message: impl Into<String>) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message: message.into(),
    }
}

/// `a, b, c and 4 more`; nothing where there is none.
pub fn few(names: &[String]) -> Option<String> {
    let told = names.get(..TOLD).unwrap_or(names).join(", ");
    match names.len() {
        0 => None,
        count if count > TOLD => Some(format!("{told} and {} more", count - TOLD)),
        _ => Some(told),
    }
}

/// [`few`] of these objects; those that may not be named count as one.
pub fn few_objects(state: &State, objects: &BTreeSet<&ObjectKey>) -> Option<String> {
    let named = objects.iter().filter(|key| state.may_name(&key.namespace));
    let mut names: Vec<String> = named.map(ToString::to_string).collect();
    if names.len() < objects.len() {
        names.push("objects of other namespaces".to_owned());
    }
    few(&names)
}

/// `vol_3 (data) of slot 0`.
pub fn named(volume: &Volume) -> String {
    format!("{} ({}) of slot {}", volume.id, volume.name, volume.slot)
}
