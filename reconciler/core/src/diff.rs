//! Compares desired and observed objects field by field.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kelson_model::drift::FieldDrift;
use kelson_model::object::{DesiredObject, Lifecycle};
use kelson_model::principal::Principal;
use kelson_model::spec::Spec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::hook_stamp;
use crate::manifest::{Kinds, LoadedObject, Spans, pointer_join as join};
use crate::observed::ObservedObject;

/// A field that differs. At least one of the two values is present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Difference {
    /// A JSON pointer into the document: `/spec/instances`. A list element that exists on one side
    /// only has its index on that side.
    pub path: String,
    /// The path for display, with element names instead of indices: `spec.ports[http].port`.
    pub at: String,
    /// The value in git, if git has the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub desired: Option<Value>,
    /// The live value, if the field exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<Value>,
}

impl Difference {
    /// Converts to a field of a drift report. `added` and `removed` are relative to git.
    /// `changed_by` is set if the field's author differs from the report's.
    pub fn as_drift(&self, changed_by: Option<Principal>) -> FieldDrift {
        let op = match (&self.desired, &self.live) {
            (Some(_), None) => "removed",
            (None, Some(_)) => "added",
            (Some(_), Some(_)) | (None, None) => "changed",
        };
        FieldDrift {
            path: self.path.clone(),
            op: op.to_owned(),
            desired: self.desired.clone().unwrap_or(Value::Null),
            live: self.live.clone().unwrap_or(Value::Null),
            changed_by,
        }
    }
}

/// The desired state of an existing object: its manifest, with the accepted values of its ignored
/// fields and, for a hook, its current stamp.
pub fn with_preserved_fields<'a>(
    desired: &'a DesiredObject,
    observed: &ObservedObject,
) -> Cow<'a, DesiredObject> {
    let lifecycle = &desired.lifecycle;
    let mut kept = Cow::Borrowed(desired);
    if !lifecycle.ignore.is_empty() {
        kept.to_mut().spec = lifecycle.preserve_ignored(&desired.spec, observed.accepted_spec());
    }
    if lifecycle.hook.is_some() {
        hook_stamp::preserve(kept.to_mut(), observed);
    }
    kept
}

/// Compares the labels, lifecycle and specification of a desired and an observed object. Manual
/// changes are normalized first, as manifests are, so equivalent spellings compare equal. Fields
/// that [`with_preserved_fields`] preserves never differ.
pub fn diff(
    desired: &DesiredObject,
    observed: &ObservedObject,
    kinds: Option<&Kinds>,
) -> Vec<Difference> {
    let desired = with_preserved_fields(desired, observed);
    let (mut wanted, mut live) = (desired.spec.clone(), observed.spec.clone());
    if observed.by_hand.is_some() && wanted != live {
        live = normalized(observed, &live, kinds);
        // The owner of an ignored field may have set a value that is not normalized.
        if !desired.lifecycle.ignore.is_empty() {
            wanted = normalized(observed, &wanted, kinds);
        }
    }
    let is_same = wanted == live
        && desired.labels == observed.labels
        && desired.lifecycle == observed.lifecycle;
    if is_same {
        return Vec::new();
    }
    let mut found = Vec::new();
    compare(
        &FieldPath::default(),
        &content(&desired.labels, &desired.lifecycle, &wanted),
        &content(&observed.labels, &observed.lifecycle, &live),
        &mut found,
    );
    found
}

/// Compares the specification accepted from git with the live one, and returns the manual changes
/// that remain after normalization.
pub fn diff_manual_changes(observed: &ObservedObject, kinds: Option<&Kinds>) -> Vec<Difference> {
    let Some(by_hand) = &observed.by_hand else {
        return Vec::new();
    };
    let accepted = normalized(observed, &by_hand.accepted, kinds);
    let live = normalized(observed, &observed.spec, kinds);
    if accepted == live {
        return Vec::new();
    }
    let mut found = Vec::new();
    let place = FieldPath::default().field("spec");
    compare(&place, &accepted.value(), &live.value(), &mut found);
    found
}

/// Normalizes a specification, or returns it unchanged if its schema rejects it.
pub(crate) fn normalized(observed: &ObservedObject, spec: &Spec, kinds: Option<&Kinds>) -> Spec {
    let normalized = |kinds: &Kinds| kinds.normalise(&observed.key.kind, &spec.value()).ok();
    kinds
        .and_then(normalized)
        .map_or_else(|| spec.clone(), Spec::from)
}

/// The fields that a manifest sets explicitly, with their values. A plan shows these for a new
/// object.
pub(crate) fn explicit_fields(object: &LoadedObject) -> Vec<Difference> {
    let desired = &object.desired;
    let mut found = Vec::new();
    collect_explicit(
        &FieldPath::default(),
        &content(&desired.labels, &desired.lifecycle, &desired.spec),
        &object.spans,
        &mut found,
    );
    found
}

fn content(labels: &BTreeMap<String, String>, lifecycle: &Lifecycle, spec: &Spec) -> Value {
    let spec = spec.value();
    json!({"metadata": {"labels": labels, "lifecycle": lifecycle}, "spec": spec})
}

/// The path of a value, as a JSON pointer and in display form.
#[derive(Debug, Clone, Default)]
struct FieldPath {
    path: String,
    at: String,
}

impl FieldPath {
    fn field(&self, name: &str) -> Self {
        let dot = if self.at.is_empty() { "" } else { "." };
        Self {
            path: join(&self.path, name),
            at: format!("{}{dot}{name}", self.at),
        }
    }

    fn item(&self, index: usize, name: Option<&str>) -> Self {
        let number = index.to_string();
        Self {
            path: join(&self.path, &number),
            at: format!("{}[{}]", self.at, name.unwrap_or(&number)),
        }
    }

    fn difference(&self, desired: Option<&Value>, live: Option<&Value>) -> Difference {
        Difference {
            path: self.path.clone(),
            at: self.at.clone(),
            desired: desired.cloned(),
            live: live.cloned(),
        }
    }
}

/// Fields that identify list elements, provided that each element has a unique value.
const LIST_KEYS: [&str; 2] = ["name", "path"];

fn compare(place: &FieldPath, desired: &Value, live: &Value, found: &mut Vec<Difference>) {
    match (desired, live) {
        (desired, live) if desired == live => {}
        (Value::Object(desired), Value::Object(live)) => {
            for (name, value) in desired {
                match live.get(name) {
                    Some(other) => compare(&place.field(name), value, other, found),
                    None => found.push(place.field(name).difference(Some(value), None)),
                }
            }
            for (name, value) in live {
                if !desired.contains_key(name) {
                    found.push(place.field(name).difference(None, Some(value)));
                }
            }
        }
        (Value::Array(wanted), Value::Array(actual)) => {
            let before = found.len();
            let named = |key| keyed(wanted, key).zip(keyed(actual, key));
            match LIST_KEYS.into_iter().find_map(named) {
                Some((wanted, actual)) => compare_keyed(place, &wanted, &actual, found),
                None => compare_in_order(place, wanted, actual, found),
            }
            // The same elements in another order.
            if found.len() == before {
                found.push(place.difference(Some(desired), Some(live)));
            }
        }
        (desired, live) => found.push(place.difference(Some(desired), Some(live))),
    }
}

/// Maps the name of each list element to its index and value. Returns `None` if a name is missing
/// or duplicated.
fn keyed<'v>(list: &'v [Value], key: &str) -> Option<BTreeMap<&'v str, (usize, &'v Value)>> {
    let mut names = BTreeMap::new();
    for (index, item) in list.iter().enumerate() {
        let name = item.get(key)?.as_str()?;
        if names.insert(name, (index, item)).is_some() {
            return None;
        }
    }
    Some(names)
}

fn compare_keyed(
    place: &FieldPath,
    desired: &BTreeMap<&str, (usize, &Value)>,
    live: &BTreeMap<&str, (usize, &Value)>,
    found: &mut Vec<Difference>,
) {
    // An element with a different name at the same index counts as renamed.
    let mut left: BTreeMap<usize, (&str, &Value)> = live
        .iter()
        .filter(|(name, _)| !desired.contains_key(*name))
        .map(|(name, (index, value))| (*index, (*name, *value)))
        .collect();
    for (name, (index, value)) in desired {
        let below = place.item(*index, Some(name));
        let known = live.get(name).map(|(_, other)| *other);
        let other = known.or_else(|| left.remove(index).map(|(_, renamed)| renamed));
        match other {
            Some(other) => compare(&below, value, other, found),
            None => found.push(below.difference(Some(value), None)),
        }
    }
    for (index, (name, value)) in left {
        let below = place.item(index, Some(name));
        found.push(below.difference(None, Some(value)));
    }
}

fn compare_in_order(
    place: &FieldPath,
    desired: &[Value],
    live: &[Value],
    found: &mut Vec<Difference>,
) {
    for (index, (value, other)) in desired.iter().zip(live).enumerate() {
        compare(&place.item(index, None), value, other, found);
    }
    for (index, value) in desired.iter().enumerate().skip(live.len()) {
        found.push(place.item(index, None).difference(Some(value), None));
    }
    for (index, value) in live.iter().enumerate().skip(desired.len()) {
        found.push(place.item(index, None).difference(None, Some(value)));
    }
}

fn collect_explicit(place: &FieldPath, value: &Value, spans: &Spans, found: &mut Vec<Difference>) {
    if !spans.is_explicit(&place.path) && !place.path.ends_with("/run/imageDigest") {
        return;
    }
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (name, value) in fields {
                collect_explicit(&place.field(name), value, spans, found);
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            let names: BTreeMap<usize, &str> = LIST_KEYS
                .into_iter()
                .find_map(|key| keyed(items, key))
                .into_iter()
                .flatten()
                .map(|(name, (index, _))| (index, name))
                .collect();
            for (index, value) in items.iter().enumerate() {
                let name = names.get(&index).copied();
                collect_explicit(&place.item(index, name), value, spans, found);
            }
        }
        value => found.push(place.difference(Some(value), None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(desired: &Value, live: &Value) -> Vec<(String, String)> {
        let mut found = Vec::new();
        compare(&FieldPath::default(), desired, live, &mut found);
        let told = |it: Difference| {
            let value = |value: Option<Value>| value.map_or("-".to_owned(), |it| it.to_string());
            (
                it.path,
                format!("{} {} {}", it.at, value(it.live), value(it.desired)),
            )
        };
        found.into_iter().map(told).collect()
    }

    #[test]
    fn named_elements_are_matched_by_name_at_any_index() {
        let desired = json!({"ports": [{"name": "admin"}, {"name": "http", "port": 81}]});
        let live = json!({"ports": [{"name": "http", "port": 80}, {"name": "old"}]});
        assert_eq!(
            found(&desired, &live),
            [
                (
                    "/ports/0".to_owned(),
                    r#"ports[admin] - {"name":"admin"}"#.to_owned()
                ),
                (
                    "/ports/1/port".to_owned(),
                    "ports[http].port 80 81".to_owned()
                ),
                (
                    "/ports/1".to_owned(),
                    r#"ports[old] {"name":"old"} -"#.to_owned()
                ),
            ]
        );
    }

    #[test]
    fn reordering_is_a_difference() {
        let (one, two) = (
            json!([{"name": "a"}, {"name": "b"}]),
            json!([{"name": "b"}, {"name": "a"}]),
        );
        assert_eq!(found(&one, &two).len(), 1);
        assert!(found(&one, &one).is_empty());
    }
}
