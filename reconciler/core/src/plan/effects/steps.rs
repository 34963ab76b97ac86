//! Collects the effects of creations, updates and deletions.

use kelson_model::object::{ObjectKey, PrunePolicy};
use kelson_model::spec::Spec;

use super::effect::{Effect, EffectKind};
use super::{backups, protections, restarts, volumes};
use crate::diff::with_preserved_fields;
use crate::manifest::{Kinds, LoadedCommit};
use crate::observed::{Observed, ObservedObject};
use crate::plan::model::{Step, StepKind};

/// The effects of the steps that a commit causes, except for what deleted objects lose themselves.
pub(crate) fn change_effects(
    steps: &[&Step],
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
) -> Vec<Effect> {
    let mut effects = restarts::effects(steps, loaded, observed, kinds);
    for step in steps {
        let Some(object) = loaded.object(&step.object) else {
            continue;
        };
        let key = &step.object;
        match step.kind {
            StepKind::Create => {
                let former = object.desired.lifecycle.previous_key(key);
                let former = former.and_then(|it| observed.get(&it));
                effects.extend(former.and_then(|it| volumes::of_move(it, key, kinds)));
            }
            StepKind::Update => {
                let Some(live) = observed.get(&current_key(step)) else {
                    continue;
                };
                let desired = with_preserved_fields(&object.desired, live);
                let specs = [&live.spec, &desired.spec];
                let sets_count = |at: &str| object.spans.is_explicit(&format!("/spec{at}"));
                effects.extend(update_effects([&live.key, key], specs, sets_count, kinds));
            }
            StepKind::Move | StepKind::Delete | StepKind::Transfer => {}
        }
    }
    effects
}

/// The data and the protections that are lost with an object.
pub(crate) fn deletion_effects(live: &ObservedObject, kinds: &Kinds) -> Option<Effect> {
    volumes::of_deletion(live, kinds).or_else(|| protections::of_deletion(live, kinds))
}

/// Whether deleting all of these objects would need a confirmation, apart from the prune guard.
pub fn is_guarded(loaded: &LoadedCommit, kinds: &Kinds) -> bool {
    loaded.objects.iter().any(|object| {
        let desired = &object.desired;
        let live = ObservedObject::assumed(desired.key.clone(), desired.spec.clone(), "");
        let is_disposable = object.spans.is_explicit("/metadata/lifecycle/prune");
        desired.lifecycle.prune != PrunePolicy::Auto
            || !is_disposable && deletion_effects(&live, kinds).is_some()
    })
}

/// The effects of replacing a specification. The keys differ if the object is renamed.
/// `is_explicit` says whether the change itself gives the field at a pointer its value.
pub fn update_effects(
    [owner, key]: [&ObjectKey; 2],
    specs: [&Spec; 2],
    is_explicit: impl Fn(&str) -> bool,
    kinds: &Kinds,
) -> Vec<Effect> {
    let values = specs.map(Spec::value);
    let mut effects = Vec::from_iter(volumes::of_update(owner, key, values.each_ref(), kinds));
    effects.extend(backups::of_update(key, values.each_ref(), kinds));
    effects.extend(protections::of_update(key, values.each_ref(), kinds));
    effects.extend(autoscaling_ends(key, specs, is_explicit, kinds));
    effects
}

/// An explicit count is a decision, but any other ignores the load.
fn autoscaling_ends(
    key: &ObjectKey,
    [before, after]: [&Spec; 2],
    is_explicit: impl Fn(&str) -> bool,
    kinds: &Kinds,
) -> Option<Effect> {
    let pointer = kinds.count_pointer(&key.kind)?;
    if !kinds.is_autoscaled(&key.kind, before)
        || kinds.is_autoscaled(&key.kind, after)
        || is_explicit(pointer)
    {
        return None;
    }
    let (count, field) = (after.pointer(pointer)?, pointer.replace('/', "."));
    let message = format!(
        "{key} is no longer autoscaled: its count becomes {count}, whatever its load, unless you \
         set spec{field}"
    );
    Some(Effect::new(EffectKind::ScalesDown, key, message))
}

/// The object's key before the step, which may rename it.
fn current_key(step: &Step) -> ObjectKey {
    let mut key = step.object.clone();
    let renamed = step.fields.iter().find(|it| it.path == "/metadata/name");
    if let Some(name) = renamed.and_then(|it| it.before.as_ref()?.as_str()) {
        name.clone_into(&mut key.name);
    }
    key
}
