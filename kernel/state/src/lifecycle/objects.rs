//! Creates, updates, transfers and removes objects.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::declared::{
    ENVIRONMENT, MAX_ENVIRONMENTS, MAX_SOURCES, OnRemove, SOURCE, SourcePermissions, SourceSpec,
    declares_source,
};
use kelson_model::feature::Feature;
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::{Index, Revision};
use kelson_model::object::{DesiredObject, ObjectKey, PrunePolicy};
use kelson_model::overrides::{Order, Override};
use kelson_model::release::CommitRef;
use kelson_model::request::Refusal;
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_model::workload_record::GenerationCause;

use super::frameworks::{is_terminating, kinds_of};
use super::removal::{finish_unordered_removals, free_name, is_in_ordered_removal, stop_all_tasks};
use super::reservations::reconcile_reservations;
use super::rollback::{mark_restored, pinned_release};
use super::spec_diff::changed_fields;
use super::volumes::{adopt_volumes, grow_volumes, orphan_volumes};
use crate::compat;
use crate::context::Context;
use crate::object::{Object, Status};
use crate::reply::refusal;
use crate::state::State;

/// Applies an object from a source's revision. Returns the change, if any.
pub(crate) fn set_object(
    state: &mut State,
    context: &Context,
    (source, revision): (&str, Option<&Revision>),
    desired: &DesiredObject,
) -> Option<Change> {
    let seat = state.seat_of(&desired.key);
    let before = state.objects.get(&desired.key);
    // A terminating framework is revived, and so is a workload in ordered removal, but not for
    // another source, which may have no permission for its tasks.
    let is_revived = before.is_some_and(|object| {
        is_terminating(state, &desired.key)
            || (is_in_ordered_removal(state, &desired.key)
                && object.source.as_deref() == Some(source))
    });
    let is_new = !is_revived && before.is_none_or(|object| object.is_removed);
    if is_new && state.objects.contains_key(&desired.key) {
        // It is declared again while its last tasks are still stopping. They stay with the old
        // workload.
        free_name(state, context, &desired.key);
    }
    let mut object = match state.objects.get(&desired.key) {
        Some(object) => Object::clone(object),
        None => {
            let workload = seat.is_some().then(|| state.next_workload());
            new_object(desired, workload, context)
        }
    };
    let (earlier, accepted) = (object.spec.clone(), object.accepted_spec().clone());
    if is_revived {
        // Force a new generation so that it is evaluated again: other frameworks may have taken its
        // kinds.
        object.is_removed = false;
        object.rollback = None;
        object.spec = Spec::default();
    }
    object.labels.clone_from(&desired.labels);
    object.lifecycle.clone_from(&desired.lifecycle);
    object.origin = revision.map(|_| desired.origin.clone());
    object.source = Some(source.to_owned());
    let previous = std::mem::replace(&mut object.revision, revision.cloned());
    let (reader, version) = (state.template_reader(&desired.key), state.cluster_version);
    let (rollback, quarantine) = (object.rollback.clone(), object.quarantine.clone());
    let (spec, good) = match object.spec_for_quarantined(desired, reader, context.wall) {
        Some((spec, good)) => (spec, Some(good)),
        None => (object.spec_for(desired, reader), None),
    };
    let pinned = pinned_release(state, context, &object, &spec);
    object.accept_desired(spec.digest(), desired.written.clone());
    let is_changed = object.put_spec(&spec, reader, context.now, &context.principal, context.wall);
    if is_changed && !is_revived {
        object.extend_quarantine(quarantine, version);
    }
    if let Some(seat) = &seat {
        state.ensure_seat(seat);
    }
    let is_revert =
        spec == accepted && !is_revived && (!is_new || compat::creation_can_be_revert(version));
    let commits = desired.commits.get(..CommitRef::MAX_PER_CHANGE);
    let commits = commits.unwrap_or(&desired.commits);
    if is_changed && is_revert {
        object.record_origin(version, context, GenerationCause::Edit);
    } else if is_changed || spec != accepted {
        // That includes a manual edit that git adopts.
        object.record_origin(version, context, GenerationCause::Commit);
        if state.has(Feature::Releases) {
            object.record_commits(previous, commits);
        }
        match (good, pinned) {
            (Some(good), _) if is_changed => object.record_restored(&good),
            (None, Some(target)) if is_changed => mark_restored(state, &mut object, &target),
            _ => {}
        }
    }
    // The history lists what changed in git, unless this only reverts drift.
    let in_git = rollback.as_ref().map_or(&accepted, |it| &it.rejected);
    let has_ended = rollback.is_some() && object.rollback.is_none();
    let (before, after) = match &object.rollback {
        Some(held) if spec != accepted => (in_git, &held.rejected),
        Some(_) | None if is_changed => (&earlier, &spec),
        Some(_) => (&spec, &spec),
        None => (in_git, &spec),
    };
    let change = (is_changed || before != after).then(|| Change {
        commit: commits.first().cloned(),
        ..match is_new {
            true => object.change(Operation::Created, Vec::new()),
            false => object.change(Operation::Changed, changed_fields(before, after)),
        }
    });
    let generation = object.generation;
    state.put_object(object);
    if has_ended {
        let message = format!("{} tracks git again: its manifest has changed", desired.key);
        state.push_event(context.event("RollbackEnded", Some(&desired.key), message));
    }
    if is_changed {
        let verb = if is_new { "created" } else { "changed" };
        let message = format!("{} {verb}: generation {generation}", desired.key);
        state.push_event(context.event(
            if is_new {
                "ObjectCreated"
            } else {
                "ObjectChanged"
            },
            Some(&desired.key),
            message,
        ));
    }
    if declares_source(&desired.key.kind) && desired.spec.pointer("/after").is_none() {
        end_promotion(state, &declared::source_name(&desired.key));
    }
    if is_new {
        adopt_volumes(state, context, &desired.key);
        state.note_schedule(&desired.key);
    }
    if is_changed {
        state.touch_shared_volume(&desired.key);
        grow_volumes(state, context, &desired.key);
        reconcile_reservations(state, context, &desired.key);
    }
    change
}

/// A source without a preceding environment tracks its branch again.
fn end_promotion(state: &mut State, source: &str) {
    let is_promotion = |it: &Override| matches!(it.order, Order::Promote(_));
    let record = state
        .sources
        .get(source)
        .filter(|it| it.overrides.iter().any(is_promotion));
    if let Some(mut record) = record.map(|it| SourceRecord::clone(it)) {
        record.overrides.retain(|it| !is_promotion(it));
        state.put_source(record);
    }
}

fn new_object(
    desired: &DesiredObject,
    workload: Option<kelson_model::id::WorkloadId>,
    context: &Context,
) -> Object {
    Object {
        key: desired.key.clone(),
        labels: desired.labels.clone(),
        lifecycle: desired.lifecycle.clone(),
        origin: Some(desired.origin.clone()),
        spec: Spec::default(),
        desired: None,
        source: None,
        revision: None,
        generation: 0,
        generation_since: context.now,
        workload,
        history: imbl::Vector::new(),
        good_generation: 0,
        quarantine: None,
        status: Status::default(),
        changed_by: context.principal.clone(),
        changed_at: context.wall,
        is_removed: false,
        by_hand: None,
        written: None,
        row_changed: Index(0),
        rollback: None,
        scale: None,
    }
}

/// Removes an object if it exists. Returns its prune policy and the change.
pub(crate) fn remove_object(
    state: &mut State,
    context: &Context,
    key: &ObjectKey,
) -> Option<(PrunePolicy, Change)> {
    let object = state
        .objects
        .get(key)
        .filter(|it| !it.is_removed)
        .cloned()?;
    let policy = object.lifecycle.prune;
    let change = Change::new(key.clone(), Operation::Removed, object.generation);
    state.push_event(context.event(
        "ObjectRemoved",
        Some(key),
        format!("{key} is removed: it is no longer declared"),
    ));
    // A built-in framework has a record without an object.
    let is_framework = state.frameworks.get(key).is_some_and(|it| !it.is_built_in);
    let has_tasks = (object.workload).is_some_and(|it| state.live_tasks_of(it).next().is_some());
    if !has_tasks && !is_framework {
        orphan_volumes(state, context, key);
        state.drop_object(key);
        reconcile_reservations(state, context, key);
        if declares_source(&key.kind) {
            remove_source(state, context, &object);
        }
        return Some((policy, change));
    }
    let mut object = Arc::unwrap_or_clone(object);
    object.is_removed = true;
    object.desired = None;
    state.put_object(object);
    state.end_isolation_of(key);
    if is_framework {
        finish_unordered_removals(state, context, &kinds_of(state, key));
    } else if !is_in_ordered_removal(state, key) {
        stop_all_tasks(state, context, key);
    }
    Some((policy, change))
}

/// Removes the source that an object declared. Its objects are orphaned unless it specifies
/// deletion or is a fleet. Even then, those stay that are suspended, outside its permissions or
/// waiting for a pin.
fn remove_source(state: &mut State, context: &Context, declaring: &Object) {
    let name = declared::source_name(&declaring.key);
    let spec = SourceSpec::from_spec(&declaring.spec).unwrap_or_default();
    let record = state.sources.get(&name).cloned().unwrap_or_default();
    super::ownership::forget(state, context, &name);
    state.drop_source(&name);
    let rights = SourcePermissions::from_declaration(&declaring.key, &declaring.spec);
    // If the parent source was just removed, it has already checked this removal against its own
    // permissions.
    let parent = declaring.source.as_deref().and_then(|it| state.tenancy(it));
    let parent = parent
        .filter(|it| it.orphan_denial().is_none())
        .unwrap_or_default();
    let (new_owners, awaited) = (state.transfer_targets(&name), state.wanted_before_pins());
    // A branch cannot keep its objects beyond its own end.
    let is_branch = state.has(Feature::Fleets)
        && (spec.instance.as_ref()).is_some_and(|it| it.branch().is_some());
    // An instance cannot sync without its fleet, and no other source can adopt it.
    let is_fleet = state.has(Feature::Fleets) && spec.each.is_some();
    let own = state.objects.values();
    let own = own.filter(|it| it.source.as_ref() == Some(&name) && !it.is_removed);
    let (deleted, orphaned): (Vec<_>, Vec<_>) = own.cloned().partition(|it| {
        let is_suspended = |what| record.suspension(what, context.wall).is_some();
        let is_prunable = it.lifecycle.prune == PrunePolicy::Auto || is_branch;
        (is_fleet || spec.on_remove == OnRemove::Delete && is_prunable)
            && !is_suspended(None)
            && !is_suspended(Some(&it.key))
            && rights.missing_for_object(&it.key, &it.spec).is_none()
            && parent.object_denial(&it.key, &it.spec).is_none()
            && (new_owners.contains_key(&it.key) || !awaited.contains(&it.key))
    });
    let gone = deleted
        .iter()
        .filter_map(|it| match new_owners.get(&it.key) {
            Some(new_owner) => transfer_object(state, context, &it.key, new_owner),
            None => remove_object(state, context, &it.key).map(|(_, change)| change),
        });
    let changes: Vec<Change> = gone.collect();
    let namespace = spec.target_namespace();
    if let Some(namespace) = namespace.filter(|it| is_branch && parent.covers(it)) {
        state.drop_certificates(&namespace);
    }
    let (gone, orphaned) = (changes.len(), orphaned.len());
    let message = format!("source {name} is removed: {gone} deleted, {orphaned} orphaned");
    state.push_history(Happening {
        changes,
        ..context.history_row(&name, record.applied.as_ref(), Outcome::Removed, &message)
    });
    state.push_event(context.event("SourceRemoved", Some(&declaring.key), message));
}

/// Rejects a state with more sources than the limit.
pub(crate) fn check_source_count(state: &State) -> Result<(), Refusal> {
    let [sources, environments] = [SOURCE, ENVIRONMENT].map(|it| state.objects_of_kind(it).count());
    let message = if !state.has(Feature::Fleets) && sources + environments > MAX_SOURCES {
        format!("a cluster has at most {MAX_SOURCES} Sources and Environments together")
    } else if sources > MAX_SOURCES {
        format!("a cluster has at most {MAX_SOURCES} Sources")
    } else if environments > MAX_ENVIRONMENTS {
        format!("a cluster has at most {MAX_ENVIRONMENTS} Environments, including instances")
    } else {
        return Ok(());
    };
    let hint = "combine several directories into one source";
    Err(refusal(Code::RequestLimitExceeded, message, hint))
}

/// Transfers an object that its source no longer declares to one that does. Its tasks keep running.
pub(crate) fn transfer_object(
    state: &mut State,
    context: &Context,
    key: &ObjectKey,
    new_owner: &str,
) -> Option<Change> {
    let mut object = Object::clone(state.objects.get(key).filter(|it| !it.is_removed)?);
    object.source = Some(new_owner.to_owned());
    let generation = object.generation;
    state.put_object(object);
    let message = format!("{key} is transferred to the source {new_owner}");
    state.push_event(context.event("ObjectTransferred", Some(key), message));
    Some(Change::new(key.clone(), Operation::Transferred, generation))
}
