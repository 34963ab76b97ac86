//! The guard for destructive changes: holds a revision that has any [`Effect`].
//!
//! *Guarantees*: the guard makes at most one hold, and its confirmation covers every effect and
//! deletion of the revision. An object with `prune: confirm` stays until then, so its deletion
//! alone blocks nothing else.

use std::collections::BTreeSet;

use kelson_model::declared::{self, ENVIRONMENT, Instance};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::Order;
use kelson_model::reason::HoldReason;

use super::effects::{Effect, EffectKind, change_effects, deletion_effects, is_replaced_by_empty};
use super::holds::Holds;
use super::model::{Plan, PlanContext, Step, StepKind};
use super::prune::Removals;
use crate::manifest::LoadedCommit;
use crate::observed::{Observed, ObservedObject};

/// Maximum number of effects that a hold's message names.
const MAX_NAMED: usize = 8;

/// Lists the effects of a plan that has all its steps, and holds it for them.
pub(super) fn guard(
    removals: &Removals<'_>,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
    holds: &mut Holds<'_>,
    plan: &mut Plan,
) {
    let (blocking, waiting) = find_effects(removals, loaded, observed, context, plan);
    let has = |kind| blocking.iter().any(|it| it.kind == kind);
    let reason = if has(EffectKind::SuspiciousDeletion) {
        HoldReason::PruneGuard
    } else if has(EffectKind::ChangesImmutableOption) {
        HoldReason::ImmutableOption
    } else if blocking.is_empty() {
        HoldReason::PruneConfirm
    } else {
        HoldReason::Destructive
    };
    let blocks = !blocking.is_empty();
    if !blocks && removals.on_confirmation.is_empty() {
        return;
    }
    let automatic = removals.automatic.iter().filter(|_| blocks);
    let deleted = automatic.chain(&removals.on_confirmation).map(|it| &it.key);
    let causes = blocking.iter().filter_map(|it| it.object.as_ref());
    let objects: BTreeSet<ObjectKey> = deleted.chain(causes).cloned().collect();
    plan.effects = [blocking, waiting].concat();
    let message = message(&plan.effects, removals, blocks);
    if holds.is_held(reason.clone(), objects.iter().cloned().collect(), message) {
        plan.is_blocked |= blocks;
        for step in &mut plan.steps {
            if step.kind == StepKind::Delete && objects.contains(&step.object) {
                step.held = Some(reason.clone());
            }
        }
    }
}

/// The effects that block the revision, and those of deletions that wait by themselves.
fn find_effects(
    removals: &Removals<'_>,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
    plan: &Plan,
) -> (Vec<Effect>, Vec<Effect>) {
    let is_suspended = |key: &ObjectKey| {
        let mut overrides = context.controls.overrides.iter();
        overrides.any(|it| matches!(&it.order, Order::Suspend(Some(of)) if of == key))
    };
    let baseline = context.controls.baseline;
    let suspicions = removals.suspicions.iter().cloned();
    let mut blocking: Vec<Effect> = suspicions.map(Effect::suspicious_deletion).collect();
    let mut waiting = Vec::new();
    blocking.extend(baseline.into_iter().flat_map(|it| &it.effects).cloned());
    let steps = plan.steps.iter();
    let steps = steps.filter(|it| !it.is_drift && !is_suspended(&it.object));
    let steps: Vec<&Step> = steps.collect();
    if context.controls.is_reselected {
        blocking.extend(steps.iter().filter_map(|it| unpromoted_change(it)));
    }
    let escapes = |it: &&Step| escapes_suspension(it, loaded, observed, context);
    blocking.extend(steps.iter().filter_map(escapes));
    // The successor of a renamed fleet must not start while an error elsewhere keeps the old one.
    let creates_fleet = steps
        .iter()
        .filter(|it| it.kind == StepKind::Create)
        .any(|step| {
            let object = loaded.object(&step.object);
            object.is_some_and(|it| declared::is_fleet(&step.object, &it.desired.spec))
        });
    let postponed = removals.postponed.iter().filter(|_| creates_fleet);
    let removed = removals.automatic.iter().chain(&removals.on_confirmation);
    let removed = removed.chain(postponed).filter(|it| !is_suspended(&it.key));
    blocking.extend(removed.filter_map(|it| fleet_removal(it, observed)));
    if let Some(kinds) = context.kinds {
        blocking.extend(change_effects(&steps, loaded, observed, kinds));
        let effect_of = |live: &ObservedObject| {
            // The move of a replaced object was confirmed when its successor was created.
            let is_exempt = baseline.is_some_and(|it| it.disposable.contains(&live.key))
                || removals.replaced.contains(&live.key)
                || is_suspended(&live.key);
            deletion_effects(live, kinds).filter(|_| !is_exempt)
        };
        let is_renamed = |live: &ObservedObject| is_replaced_by_empty(live, plan, loaded, kinds);
        blocking.extend(removals.automatic.iter().filter_map(|it| effect_of(it)));
        let postponed = removals.postponed.iter().filter(|it| is_renamed(it));
        blocking.extend(postponed.filter_map(|it| effect_of(it)));
        for live in &removals.on_confirmation {
            match effect_of(live) {
                Some(effect) if is_renamed(live) => blocking.push(effect),
                effect => waiting.extend(effect),
            }
        }
    }
    blocking.sort_by_key(|it| it.kind);
    (blocking, waiting)
}

/// The effect of deleting a fleet that has instances, which the prune guard counts as one object.
fn fleet_removal(live: &ObservedObject, observed: &Observed) -> Option<Effect> {
    let key = &live.key;
    let source = declared::is_fleet(key, &live.spec).then(|| declared::source_name(key))?;
    let mut instances = observed
        .values()
        .filter(|it| it.source.as_ref() == Some(&source));
    let first = instances.next()?;
    let which = match instances.next() {
        Some(_) => "all its instances, such as",
        None => "its instance",
    };
    let instance = Instance::of(&first.key, &first.spec)?;
    let volumes = match instance.branch() {
        Some(_) => "volumes are deleted",
        None => "volumes are kept, but a fleet with another `namespace` starts on empty ones",
    };
    let name = &first.key.name;
    let message = format!(
        "the fleet {key} would be deleted with {which} {name}: workloads stop and {volumes}"
    );
    Some(Effect::new(EffectKind::SuspiciousDeletion, key, message))
}

/// The effect of a step that a changed overlay or path causes. `prune` judges the deletions.
fn unpromoted_change(step: &Step) -> Option<Effect> {
    matches!(step.kind, StepKind::Create | StepKind::Update).then(|| {
        let message = format!(
            "another overlay or path changes {} without a promotion",
            step.object
        );
        Effect::new(EffectKind::SkipsPromotion, &step.object, message)
    })
}

/// The effect of a step that takes an Environment away from its suspended source. Its objects would
/// then get what a user has blocked.
fn escapes_suspension(
    step: &Step,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
) -> Option<Effect> {
    let key = Some(&step.object).filter(|it| it.kind == ENVIRONMENT)?;
    let source = observed.get(key)?.spec.pointer("/source");
    let after = loaded
        .object(key)
        .map(|it| it.desired.spec.pointer("/source"));
    if step.kind == StepKind::Transfer || after == Some(source) {
        return None;
    }
    let parent = declared::parent_of(&declared::source_name(key), |it| {
        let live = observed.get(it)?;
        Some((&live.spec, live.source.as_deref()))
    })?;
    let parent = context
        .controls
        .others
        .iter()
        .find(|it| it.name == parent)?;
    let mut overrides = parent.overrides.iter();
    let suspension = overrides.find(|it| it.order == Order::Suspend(None))?;
    let message = format!("{key} would leave {}, which is {suspension}", parent.name);
    Some(Effect::new(EffectKind::RemovesProtection, key, message))
}

fn message(effects: &[Effect], removals: &Removals<'_>, blocks: bool) -> String {
    let named = effects.iter().take(MAX_NAMED);
    let mut parts: Vec<String> = named.map(|it| it.message.clone()).collect();
    if effects.len() > MAX_NAMED {
        let more = effects.len() - MAX_NAMED;
        parts.push(format!("`kelson plan` lists {more} more"));
    }
    let is_instance = |it: &&ObservedObject| Instance::of(&it.key, &it.spec).is_some();
    let are_instances = !removals.confirms_all && removals.on_confirmation.iter().all(is_instance);
    let setting = match removals.confirms_all {
        true => "the source's `prune: confirm`",
        false => "`lifecycle.prune: confirm`",
    };
    match removals.on_confirmation.as_slice() {
        [] => {}
        [only] if are_instances => parts.push(format!(
            "{} has lost its file, and waits for confirmation because of its volumes or \
             protections",
            only.key.name
        )),
        all if are_instances => {
            let named = all.iter().take(MAX_NAMED);
            let mut names = Vec::from_iter(named.map(|it| it.key.name.clone()));
            if all.len() > MAX_NAMED {
                names.push(format!("{} more", all.len() - MAX_NAMED));
            }
            parts.push(format!(
                "{} have lost their files, and wait for confirmation because of their volumes or \
                 protections",
                names.join(", ")
            ));
        }
        [_] => parts.push(format!(
            "an object that no manifest declares waits for confirmation ({setting})"
        )),
        all => parts.push(format!(
            "{} objects that no manifest declares wait for confirmation ({setting})",
            all.len()
        )),
    }
    let extent = match blocks {
        true => "none of it is applied until confirmed",
        false => "the rest is applied",
    };
    format!("{}; {extent}", parts.join("; "))
}
