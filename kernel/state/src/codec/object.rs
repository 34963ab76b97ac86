//! Encodings of desired and stored objects.

use std::sync::Arc;

use imbl::Vector;
use kelson_model::drift::{DriftItem, DriftState, FieldDrift, ManualChanges, ManualField, Plane};
use kelson_model::event::Event;
use kelson_model::lifecycle::{Condition, Dependency, Hook, Ignored, MovedFrom};
use kelson_model::object::{
    DesiredObject, DriftPolicy, Health, Lifecycle, Origin, PrunePolicy, RolloutState, Sync,
};

use crate::encoding::{CodecError, FieldCodec, Form, NewestFirst, Reader, Writer};
use crate::object::{Generation, Object, Quarantine, Restart, Status};

form!(Origin { file as Name, line, column });
form!(Lifecycle { prune, drift, wave since 2, depends_on since 2, hook since 2, ignore since 2, moved_from since 2 });
form!(MovedFrom { name, namespace });
form!(Dependency { kind as Name, name as Name, namespace, until });
form!(Ignored { path as Name, owner as Name });
form!(DesiredObject { key, labels as Name, lifecycle, spec, origin, written, commits since 5 });
form!(Quarantine {
    generation,
    spec,
    written,
    reason
});
form!(Status { generation, health, rollout, reason as Name, message as Name });
form!(ManualField { path, by, at });
form!(ManualChanges { accepted, fields });
form!(FieldDrift { path as Name, op as Name, desired, live, changed_by });
form!(DriftItem {
    object,
    task,
    plane,
    state,
    policy,
    origin,
    fields,
    changed_by,
    first_seen,
    healed_at,
    count,
});
form!(Event { index, place, at, reason as Name, object, message as UnhashedName, by });

numbers!(PrunePolicy, "prune policy" { 0 = Auto, 1 = Confirm, 2 = Never });
numbers!(Condition, "condition" { 0 = Healthy, 1 = Accepted });
numbers!(Hook, "hook" { 0 = Before, 1 = After, 2 = OnFailure });
numbers!(DriftPolicy, "drift policy" { 0 = Enforce, 1 = Report });
numbers!(Health, "health" {
    0 = Unknown, 1 = Healthy, 2 = Progressing, 3 = Degraded, 4 = Suspended, 5 = Missing,
});
numbers!(Sync, "sync" { 0 = Unknown, 1 = Synced, 2 = OutOfSync });
numbers!(RolloutState, "state of a rollout" {
    0 = Progressing, 1 = Complete, 2 = RolledBack, 3 = Paused,
});
numbers!(Plane, "plane" { 0 = Specification, 1 = Placement, 2 = Agent });
numbers!(DriftState, "state of drift" { 0 = Open, 1 = Healed });

form!(Object {
    key, labels as Name, lifecycle, origin, spec, desired, source as Name, revision, generation,
    generation_since, workload, history as NewestFirst, good_generation, quarantine, status,
    changed_by, changed_at, is_removed, by_hand, written, row_changed, rollback since 4,
    scale since 4,
});
form!(Generation {
    number,
    spec,
    templates,
    template_ids,
    restart since 3,
    info since 4,
    release since 5,
    has_failed since 5
});
form!(Restart { count, spec });

/// The newest generation usually equals the active specification, so it comes first and can repeat
/// it by reference.
impl FieldCodec<Vector<Arc<Generation>>> for NewestFirst {
    fn put(value: &Vector<Arc<Generation>>, to: &mut Writer) {
        to.count(value.len());
        value.iter().rev().for_each(|generation| generation.put(to));
    }
    fn take(from: &mut Reader<'_>) -> Result<Vector<Arc<Generation>>, CodecError> {
        let mut generations = Vector::new();
        for _ in 0..from.count(1)? {
            generations.push_front(Form::take(from)?);
        }
        Ok(generations)
    }
}
