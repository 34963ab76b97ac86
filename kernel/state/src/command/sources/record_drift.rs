//! RecordDrift: updates the drift ledger: open items, and the newest hundred healed ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::drift::{DriftItem, DriftState, Plane};
use kelson_model::id::TaskId;
use kelson_model::image_pins::TAG_MOVED;
use kelson_model::object::ObjectKey;
use kelson_model::request::{DriftReportUpdate, Refusal};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::{State, open_bytes, truncate_healed};

/// The subject of an item. Several items may share one and differ in their fields.
type DriftSubject<'a> = (&'a ObjectKey, Option<TaskId>, Plane);

form!(DriftReportUpdate { source as Name, items, is_delta });

impl ClientCommand for DriftReportUpdate {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        None
    }
}

fn subject_of(item: &DriftItem) -> DriftSubject<'_> {
    (&item.object, item.task, item.plane)
}

/// Groups items by subject.
fn by_subject<'a>(
    items: impl IntoIterator<Item = &'a Arc<DriftItem>>,
) -> BTreeMap<DriftSubject<'a>, Vec<&'a Arc<DriftItem>>> {
    let mut found: BTreeMap<DriftSubject<'_>, Vec<&Arc<DriftItem>>> = BTreeMap::new();
    for item in items {
        found.entry(subject_of(item)).or_default().push(item);
    }
    found
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &DriftReportUpdate,
) -> Result<Reply, Refusal> {
    let known_open = by_subject(items_in_state(state, DriftState::Open));
    let known_healed = by_subject(items_in_state(state, DriftState::Healed));
    let reported: Vec<Arc<DriftItem>> = command
        .items
        .iter()
        .filter(|item| item.plane != Plane::Agent)
        .map(|item| {
            let mut item = Arc::new(item.clone());
            if item.state == DriftState::Healed {
                // Truncate it as when stored, so that a repeated report is recognised.
                truncate_healed(&mut item);
            }
            item
        })
        .collect();
    let mut open: Vec<Arc<DriftItem>> = Vec::new();
    let mut healed: Vec<Arc<DriftItem>> =
        items_in_state(state, DriftState::Healed).cloned().collect();
    let mut events = Vec::new();
    for item in &reported {
        match item.state {
            DriftState::Open => {
                // A new field in ongoing drift gets an event too.
                let is_known = known_open.get(&subject_of(item)).is_some_and(|known| {
                    known
                        .iter()
                        .any(|known| known.is_same_as(item) && item.is_covered_by(known))
                });
                if !is_known {
                    events.push(context.event("DriftSeen", Some(&item.object), describe(item)));
                }
                open.push(item.clone());
            }
            DriftState::Healed => {
                let is_known = known_healed
                    .get(&subject_of(item))
                    .is_some_and(|known| known.contains(&item));
                if is_known {
                    continue;
                }
                let message = format!("healed: {}", describe(item));
                events.push(context.event("DriftHealed", Some(&item.object), message));
                healed.push(item.clone());
            }
        }
    }
    // Agents close the drift on their nodes, and other sources that of their own objects.
    let is_foreign = |item: &DriftItem| {
        let owner = state
            .objects
            .get(&item.object)
            .and_then(|object| object.source.as_ref());
        item.plane == Plane::Agent || owner.is_some_and(|owner| *owner != command.source)
    };
    let reported_by_subject = by_subject(&reported);
    let is_reported = |item: &Arc<DriftItem>| {
        let reported = reported_by_subject.get(&subject_of(item));
        reported.is_some_and(|reported| reported.iter().any(|reported| reported.is_same_as(item)))
    };
    open.extend(
        items_in_state(state, DriftState::Open)
            .filter(|item| is_foreign(item) || command.is_delta && !is_reported(item))
            .cloned(),
    );
    if open.len() > DriftItem::MAX_OPEN {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!(
                "the drift report would have {} items; the limit is {}",
                open.len(),
                DriftItem::MAX_OPEN
            ),
            "revert some manual changes, or commit them to git",
        ));
    }
    let bytes = open_bytes(&open);
    // A ledger that already exceeds the limit may still shrink.
    if bytes > DriftItem::MAX_OPEN_BYTES && bytes > open_bytes(state.drift.iter()) {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!(
                "the drift report would have {bytes} bytes; the limit is {}",
                DriftItem::MAX_OPEN_BYTES
            ),
            "truncate long values, or revert some manual changes",
        ));
    }
    open.extend(healed);
    state.put_drift(open);
    for event in events {
        state.push_event(event);
    }
    Ok(context.done(None))
}

fn items_in_state(state: &State, wanted: DriftState) -> impl Iterator<Item = &Arc<DriftItem>> {
    state.drift.iter().filter(move |item| item.state == wanted)
}

/// Describes an item: each field with both values and its author.
fn describe(item: &DriftItem) -> String {
    let fields: Vec<String> = item
        .fields
        .iter()
        .map(|field| {
            let by = field.changed_by.as_ref().unwrap_or(&item.changed_by);
            // When a tag moves, the desired value changes and the live one is the older.
            let (old, new) = match field.op.as_str() {
                TAG_MOVED => (&field.live, &field.desired),
                _ => (&field.desired, &field.live),
            };
            format!("{} {old} → {new} (by {by})", field.path)
        })
        .collect();
    format!("{}: {}", item.object, fields.join(", "))
}
