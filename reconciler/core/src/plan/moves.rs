//! Plans renames and moves between namespaces, which manifests declare with `movedFrom`.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::lifecycle::MovedFrom;
use kelson_model::object::{DesiredObject, Health, ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;

use super::make::changes;
use super::model::{Plan, PlanContext, SkipReason, Step, StepKind, is_owned_by, line};
use crate::diff::{Difference, diff};
use crate::manifest::{LoadedCommit, LoadedObject};
use crate::observed::{Observed, ObservedObject};

/// The pointer of the `movedFrom` field.
pub(super) const MOVED_FROM: &str = "/metadata/lifecycle/movedFrom";

/// Removes from `unwanted` the objects that are renamed, and those that stay until their successor
/// is healthy. Returns the keys of those that are already replaced and safe to delete.
pub(super) fn plan_moves(
    unwanted: &mut Vec<&ObservedObject>,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
    plan: &mut Plan,
) -> Vec<ObjectKey> {
    let moved = successors(unwanted, loaded, observed);
    if moved.is_empty() {
        return Vec::new();
    }
    let steps = std::mem::take(&mut plan.steps).into_iter();
    let mut steps: BTreeMap<ObjectKey, Step> = steps.map(|it| (it.object.clone(), it)).collect();
    let mut replaced = Vec::new();
    unwanted.retain(|old| {
        let Some(keys @ [key, ..]) = moved.get(&old.key).map(Vec::as_slice) else {
            return true;
        };
        if let Some((why, message)) = blocker(old, keys, loaded, context) {
            for key in keys {
                steps.remove(key);
                plan.report.push(line(key, why, message.clone()));
            }
            return false;
        }
        let new = observed.get(key);
        if new.is_none() && key.namespace == old.key.namespace {
            if let (Some(step), Some(object)) = (steps.get_mut(key), loaded.object(key)) {
                rename(step, object, old, context);
                if object.desired.lifecycle.previous_key(key).as_ref() != Some(&old.key) {
                    let staged = with_moved_from(old, object);
                    plan.stamps.replacements.insert(key.clone(), staged);
                }
            }
            return false;
        }
        let is_healthy = new.is_some_and(|it| {
            is_owned_by(it, context.source) && it.health == Health::Healthy && !it.quarantined
        });
        if is_healthy && !steps.contains_key(key) {
            replaced.push(old.key.clone());
            return true;
        }
        let message = format!("it has moved, and is deleted once {key} is healthy");
        plan.report
            .push(line(&old.key, SkipReason::WaitsForOthers, message));
        false
    });
    plan.steps = steps.into_values().collect();
    replaced
}

/// Finds new objects that may be a failed rename of one in `lost`: the kind and namespace match,
/// and one of the two names a predecessor that does not exist. After a typo, or two renames applied
/// or reverted together, they would start on empty volumes.
pub(super) fn suspected_renames<'a>(
    lost: impl Iterator<Item = &'a ObservedObject>,
    loaded: &LoadedCommit,
    observed: &Observed,
    plan: &Plan,
) -> BTreeMap<ObjectKey, String> {
    let (mut deleted, mut renamed) = (BTreeMap::new(), BTreeMap::new());
    for live in lost.filter(|live| live.lifecycle.prune != PrunePolicy::Never) {
        let place = (&live.key.kind, &live.key.namespace);
        deleted.insert(place, &live.key);
        // An error in the object's own file does not block new objects.
        let origin = live.origin.as_ref();
        if !origin.is_some_and(|it| loaded.invalid_files.contains(&it.file))
            && let Some(former) = renamed_from(live, observed)
        {
            renamed.insert(place, (&live.key, former));
        }
    }
    let suspect = |key: &ObjectKey| {
        let message = match loaded.object(key)?.desired.lifecycle.previous_key(key) {
            Some(former) if observed.contains_key(&former) => return None,
            Some(former) => {
                let old = *deleted.get(&(&former.kind, &former.namespace))?;
                format!(
                    "{key} has `movedFrom` {former}, which does not exist, and {old} would \
                     be deleted: if that is its old name, correct `movedFrom`"
                )
            }
            None => {
                let (old, former) = renamed.get(&(&key.kind, &key.namespace))?;
                format!(
                    "{old} (formerly {former}) would be deleted, and {key} is new: if they \
                     are the same workload, revert one rename at a time, or set `movedFrom`"
                )
            }
        };
        Some((key.clone(), message))
    };
    let new = plan.steps.iter().filter(|it| it.kind == StepKind::Create);
    new.filter_map(|step| suspect(&step.object)).collect()
}

/// Blocks renames of another source's objects, whose successors would start on empty volumes.
pub(super) fn block_foreign_renames(
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
    plan: &mut Plan,
) {
    let foreign = |key: &ObjectKey| {
        let former = loaded.object(key)?.desired.lifecycle.previous_key(key)?;
        let owner = observed.get(&former)?.source.as_deref()?;
        (former.namespace == key.namespace && owner != context.source).then(|| {
            let fix = "move it to this source under its old name first, then rename it";
            (key.clone(), format!("{former} belongs to {owner}: {fix}"))
        })
    };
    let new = plan.steps.iter().filter(|it| it.kind == StepKind::Create);
    let blocked = new.filter_map(|step| foreign(&step.object)).collect();
    defer(&blocked, SkipReason::WaitsForOthers, plan);
}

/// An object's previous key in its namespace, if it appears to have been renamed.
fn renamed_from(live: &ObservedObject, observed: &Observed) -> Option<ObjectKey> {
    let former = live.lifecycle.previous_key(&live.key)?;
    let is_left = live.has_left_volumes || observed.contains_key(&former);
    (former.namespace == live.key.namespace && !is_left).then_some(former)
}

/// Defers the creation of these objects while the old one is only kept temporarily. Once they
/// exist, no confirmation would be requested.
pub(super) fn defer(suspects: &BTreeMap<ObjectKey, String>, why: SkipReason, plan: &mut Plan) {
    plan.steps
        .retain(|step| !suspects.contains_key(&step.object));
    let lines = suspects.iter().map(|(key, it)| line(key, why, it.clone()));
    plan.report.extend(lines);
}

/// Maps old keys to their successors. A renamed object whose old name is desired again is renamed
/// back, because the commit before a rename cannot contain `movedFrom`.
fn successors(
    unwanted: &[&ObservedObject],
    loaded: &LoadedCommit,
    observed: &Observed,
) -> BTreeMap<ObjectKey, Vec<ObjectKey>> {
    let validated = loaded.objects.iter().map(|object| &object.desired);
    let validated = validated.filter_map(|it| Some((it.lifecycle.previous_key(&it.key)?, &it.key)));
    let waiting = loaded.waiting.iter();
    let waiting = waiting.filter_map(|it| Some((it.former.clone()?, &it.key)));
    let mut moved: BTreeMap<ObjectKey, Vec<ObjectKey>> = BTreeMap::new();
    for (former, key) in validated.chain(waiting) {
        moved.entry(former).or_default().push(key.clone());
    }
    let mut taken: BTreeSet<ObjectKey> = (unwanted.iter())
        .flat_map(|live| moved.get(&live.key).into_iter().flatten().cloned())
        .collect();
    for live in unwanted {
        if let Some(former) = renamed_from(live, observed)
            && loaded.wants(&former)
            && !moved.contains_key(&live.key)
            && taken.insert(former.clone())
        {
            moved.insert(live.key.clone(), vec![former]);
        }
    }
    moved
}

/// Why none of the successors of `old` can be applied now.
fn blocker(
    old: &ObservedObject,
    keys: &[ObjectKey],
    loaded: &LoadedCommit,
    context: PlanContext<'_>,
) -> Option<(SkipReason, String)> {
    let former = &old.key;
    let is_suspended = Order::Suspend(Some(former.clone()));
    let mut overrides = context.controls.overrides.iter();
    if let Some(suspension) = overrides.find(|it| it.order == is_suspended) {
        return Some((SkipReason::Suspended, suspension.to_string()));
    }
    if let [one, other, ..] = keys {
        let message = format!(
            "{one} and {other} both have `movedFrom` {former}; keep it in only one manifest"
        );
        return Some((SkipReason::BadFile, message));
    }
    let file = old.origin.as_ref().map(|origin| &origin.file);
    let file = file.filter(|file| loaded.invalid_files.contains(*file))?;
    let message = format!("{file} has an error, and may still declare {former}");
    Some((SkipReason::FaultsElsewhere, message))
}

/// Adds `movedFrom`, so that the kernel renames the object. The next plan removes the field again.
fn with_moved_from(old: &ObservedObject, object: &LoadedObject) -> DesiredObject {
    let mut staged = object.desired.clone();
    staged.lifecycle.moved_from = Some(MovedFrom {
        name: Some(old.key.name.clone()),
        namespace: None,
    });
    staged
}

/// Turns the step into an update, because the kernel renames the old object instead of creating
/// one.
fn rename(step: &mut Step, object: &LoadedObject, old: &ObservedObject, context: PlanContext<'_>) {
    let name = Difference {
        path: "/metadata/name".to_owned(),
        at: "metadata.name".to_owned(),
        desired: Some(object.desired.key.name.as_str().into()),
        live: Some(old.key.name.as_str().into()),
    };
    let mut differences = diff(&object.desired, old, context.kinds);
    differences.retain(|it| !it.path.starts_with(MOVED_FROM));
    differences.insert(0, name);
    step.kind = StepKind::Update;
    step.fields = changes(object, differences);
}
