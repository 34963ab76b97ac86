//! Plans and validates the return of one workload to an earlier release.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::object::RolloutState;
use kelson_model::overrides::Order;
use kelson_model::request::Refusal;
use kelson_model::rollback::{RestoredField, UndoPlan};
use kelson_model::spec::Spec;
use kelson_model::workload_record::{GenerationCause, WorkloadRevision};

use super::spec_diff::changed_fields;
use crate::compat;
use crate::context::Context;
use crate::object::{Generation, Object};
use crate::reply::refusal;
use crate::state::State;

const LIST_HINT: &str = "`kelson rollout history` lists the retained releases";

/// The release to return to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UndoTarget {
    /// The one before the newest.
    Previous,
    /// The one that the rollout in progress replaces.
    Stable,
    /// The one that this generation belongs to.
    Generation(u64),
}

/// Plans an undo.
///
/// # Errors
/// There is no such release, or it may no longer run.
pub fn plan_undo(state: &State, object: &Object, to: UndoTarget) -> Result<UndoPlan, Refusal> {
    let target = checked_target(state, object, to)?;
    let (mut restored, reader) = (object.clone(), state.template_reader(&object.key));
    restored.bind_restored(target, reader);
    let kept = restored.history.last().map(|it| it.template_ids.as_slice());
    let live = object.workload.into_iter();
    let live = live.flat_map(|it| state.live_tasks_of(it));
    Ok(UndoPlan {
        object: object.key.clone(),
        generation: object.generation,
        release: object.release(),
        target: WorkloadRevision {
            generation: target.number,
            release: target.release(),
            info: target.info.clone(),
        },
        restores: object.release_view(target.release()),
        fields: restored_fields(&object.spec, &restored.spec),
        replaced_tasks: live
            .filter(|it| !kept.unwrap_or_default().contains(&it.template_id()))
            .count(),
    })
}

/// The fields that differ between the active specification and a restored one.
pub fn restored_fields(active: &Spec, restored: &Spec) -> Vec<RestoredField> {
    let value = |spec: &Spec, path: &str| spec.pointer(path.strip_prefix("/spec")?);
    let field = |path: String| RestoredField {
        before: value(active, &path),
        after: value(restored, &path),
        path,
    };
    let paths = changed_fields(active, restored);
    paths.into_iter().map(field).collect()
}

/// Selects the generation to restore, and checks it against the rules that apply now.
pub(crate) fn checked_target<'a>(
    state: &State,
    object: &'a Object,
    to: UndoTarget,
) -> Result<&'a Arc<Generation>, Refusal> {
    let key = &object.key;
    let refused = |why: &str, hint: &str| {
        refusal(
            Code::RollbackRefused,
            format!("cannot roll back {key}: {why}"),
            hint,
        )
    };
    let use_git = "revert the commit, or roll back its source with `kelson rollback`";
    if !state.has(Feature::WorkloadRecords) {
        return Err(refused("this needs cluster version 4", use_git));
    }
    if object.workload.is_none() || object.is_removed || object.lifecycle.hook.is_some() {
        return Err(refused(
            "it is a hook, is being deleted or is not a workload",
            use_git,
        ));
    }
    let reader = state.template_reader(key);
    let previous = || {
        object.previous_release(reader).ok_or_else(|| {
            refused(
                "no earlier release that completed its rollout is retained",
                LIST_HINT,
            )
        })
    };
    let mut target = match to {
        UndoTarget::Previous => previous()?,
        UndoTarget::Stable if !is_rolling_out(state, object) => {
            return Err(refused(
                "no rollout is in progress",
                "`kelson rollout undo` reverses a completed one",
            ));
        }
        UndoTarget::Stable => {
            let good = object.generation_of(object.good_generation);
            good.filter(|it| it.number != object.generation)
                .map_or_else(previous, Ok)?
        }
        UndoTarget::Generation(number) => {
            let found = object.generation_of(number);
            let found = found.filter(|_| {
                !compat::excludes_undo_target(state.cluster_version, number, object.generation)
            });
            found.ok_or_else(|| refused(&format!("it has no release {number}"), LIST_HINT))?
        }
    };
    if state.has(Feature::Releases) {
        let release = target.release();
        target = object.restore_point(release).unwrap_or(target);
        let is_explicit = matches!(to, UndoTarget::Generation(_));
        let newest = object.history.last().map(|it| it.release());
        if !is_explicit && release == object.release() && newest != Some(release) {
            return Err(refused(
                &format!("it was already rolled back to release {release} automatically"),
                "`--to` selects an earlier release",
            ));
        }
        let is_active = object.history.last().is_some_and(|it| {
            it.release() == release
                && it.restarts() == object.restarts_after_restore(target, reader)
        });
        if is_active && !object.is_rolled_back(release) {
            return Err(refused(
                &format!("release {release} is its newest, and counts and secrets are not undone"),
                use_git,
            ));
        }
    }
    let spec = object.spec_after_restore(target, reader);
    let tenancy = object.source.as_deref().and_then(|it| state.tenancy(it));
    let violation = state
        .explain_violation(object, target.number)
        .map(|it| it.message);
    if let Some(why) = violation.or_else(|| tenancy?.object_denial(key, &spec)) {
        return Err(refused(
            &why,
            "commit a version that the current rules allow",
        ));
    }
    for (place, template) in target.templates.iter().enumerate() {
        state.check_priority(object, place, template.priority)?;
        state.check_host_access(object, place, template)?;
    }
    state.check_blobs(key, &spec)?;
    Ok(target)
}

fn is_rolling_out(state: &State, object: &Object) -> bool {
    if tracks_good_version(state, object) {
        return object.good_generation != object.generation;
    }
    let restores = object
        .history
        .last()
        .and_then(|it| it.info.as_ref()?.restores);
    // Other schedulers report an incomplete rollout whenever a task is unhealthy.
    let has_old_task = (object.workload.zip(object.history.last())).is_some_and(|(id, newest)| {
        let mut live = state.live_tasks_of(id);
        live.any(|it| !newest.template_ids.contains(&it.template_id()))
    });
    let status = &object.status;
    restores.is_none()
        && has_old_task
        && (status.generation != object.generation || status.rollout != RolloutState::Complete)
}

/// Whether its rollouts lead from the good generation to the newest, as those of a built-in Service
/// or a Daemon with rollbacks do. Other schedulers give the good generation their own meaning, so
/// only they may set it.
fn tracks_good_version(state: &State, object: &Object) -> bool {
    let framework = state.framework_for(&object.key.kind, &object.key.namespace);
    let kind = &object.key.kind;
    (kind == "Service" || kind == "Daemon" && object.good_generation > 0)
        && framework.is_some_and(|it| it.is_built_in)
}

/// Marks the newest generation as a rollback. A proven release is good from the start, so it
/// passes no canary step and is never rolled back to the release that it replaces.
pub(crate) fn mark_restored(state: &State, object: &mut Object, target: &Generation) {
    object.record_restored(target);
    if tracks_good_version(state, object)
        && object.good_generation > 0
        && !object.is_unproven(target)
    {
        object.set_good_generation(object.generation);
    }
}

/// Gives the current count and secrets to the good release of a workload that its scheduler has
/// just rolled back, if its good generation has others.
pub(crate) fn complete_automatic_rollback(
    state: &mut State,
    context: &Context,
    workload: WorkloadId,
) {
    let Some(object) = state.object_of(workload) else {
        return;
    };
    let reader = state.template_reader(&object.key);
    let due = object.automatic_rollback(reader, context.wall);
    let Some((good, status)) = due.filter(|(good, _)| {
        let spec = object.spec_after_restore(good, reader);
        object.quarantined_generation() == object.generation
            && spec != good.spec
            && reader.is_same_release(&spec, &good.spec)
    }) else {
        return;
    };
    let message = format!("{} was {status}", object.key);
    let mut object = Object::clone(object);
    object.restore(&good, reader, context, status);
    object.record_origin(state.cluster_version, context, GenerationCause::Rollback);
    // It is not declared good, so the scheduler can still reject a secret's new value.
    object.record_restored(&good);
    state.push_event(context.event("RolledBack", Some(&object.key), message));
    state.put_object(object);
}

/// The proven generation whose release `spec` restores, if it comes from a pinned revision.
pub(super) fn pinned_release(
    state: &State,
    context: &Context,
    object: &Object,
    spec: &Spec,
) -> Option<Arc<Generation>> {
    let (pinned, pin) = state
        .sources
        .get(object.source.as_ref()?)?
        .pin(context.wall)?;
    if !state.has(Feature::WorkloadRecords)
        || !matches!(pin.order, Order::Pin(_))
        || object.revision.as_ref() != Some(pinned)
    {
        return None;
    }
    let reader = state.template_reader(&object.key);
    let is_restored = |it: &Generation| {
        let old = object
            .lifecycle
            .preserve_ignored(&it.spec, object.accepted_spec());
        old == *spec || it.release() != object.release() && reader.is_same_release(&old, spec)
    };
    let mut newest_first = object.history.iter().rev();
    newest_first
        .find(|it| !object.is_unproven(it) && is_restored(it))
        .cloned()
}
