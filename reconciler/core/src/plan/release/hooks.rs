//! Hooks: a hook is due while its stamp names something else than what its source asks for.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{Digest, Digester};
use kelson_model::lifecycle::{Hook, Lifecycle};
use kelson_model::object::{DesiredObject, ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;
use kelson_model::spec::Spec;

use super::members::{is_change, is_in_bad_file, is_left};
use crate::diff::as_kept;
use crate::manifest::Loaded;
use crate::observed::ObservedObject;
use crate::pinning::unpinned;
use crate::plan::comparison::Comparison;
use crate::plan::moves::MOVED_FROM;
use crate::plan::shape::{Context, Plan, Step, StepKind, Why, is_ours, line};
use crate::plan::sum::Sum;
use crate::plan::transfer::is_orphan;
use crate::stamp;

/// The fields that say how a hook is treated and whose it is, and not what it does.
const TREATMENT: [&str; 2] = ["/metadata/lifecycle", "/status/source"];

/// What a plan stages otherwise than it is written: hooks, and what gets its old name back.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stamps {
    /// What is staged for a step in place of its manifest.
    pub(in crate::plan) of_steps: BTreeMap<ObjectKey, DesiredObject>,
    /// Hooks that are due and do not run yet. Their stamps are taken off, so that they are still
    /// due should the source go back to what they last ran for.
    pub(in crate::plan) voided: Vec<DesiredObject>,
}

/// The hooks that are due, and for what.
pub(super) struct Due<'a> {
    content: Digest,
    hooks: BTreeSet<&'a ObjectKey>,
}

/// Gives every hook that is due a step that changes it; `None`: the source has no hooks.
pub(super) fn add_steps<'a>(
    plan: &mut Plan,
    loaded: &'a Loaded,
    compared: &Comparison,
    context: Context<'_>,
) -> Option<Due<'a>> {
    let observed = &compared.observed;
    let wanted = compared.for_hooks.clone()?;
    let content = content(wanted, loaded, compared, context.source);
    let steps = std::mem::take(&mut plan.steps).into_iter();
    let mut steps: BTreeMap<ObjectKey, Step> = steps.map(|it| (it.object.clone(), it)).collect();
    let is_not_ours = |why| is_left(why) || why == Why::OtherSource;
    let left = plan.report.iter().filter(|line| is_not_ours(line.why));
    let left: BTreeSet<&ObjectKey> = left.map(|line| &line.object).collect();
    let (mut due, mut suspended) = (BTreeSet::new(), Vec::new());
    for hook in hooks(loaded, compared).filter(|hook| !left.contains(&hook.key)) {
        let key = &hook.key;
        let has_run = (observed.get(key)).is_some_and(|live| stamp::is_for(live, &content));
        let step = steps.get(key).filter(|it| is_change(it));
        if has_run && step.is_none_or(|it| changes_only(it, &TREATMENT)) {
            continue;
        }
        let order = Order::Suspend(Some(key.clone()));
        if let Some(by) = context.terms.overrides.iter().find(|it| it.order == order) {
            let is_awaited = hook.lifecycle.hook != Some(Hook::OnFailure);
            suspended.extend(is_awaited.then(|| line(key, Why::Suspended, by.to_string())));
            continue;
        }
        due.insert(key);
        if step.is_none_or(|it| changes_only(it, &[MOVED_FROM])) {
            let before = steps.insert(key.clone(), run(hook));
            let was_counted = before.is_none_or(|step| step.kind == StepKind::Move);
            plan.unchanged = plan.unchanged.saturating_sub(usize::from(was_counted));
        }
    }
    plan.report.extend(suspended);
    plan.report.sort();
    plan.steps = steps.into_values().collect();
    plan.steps.sort_by_key(|step| (step.wave, step.kind));
    Some(Due {
        content,
        hooks: due,
    })
}

/// Whether a step changes something within these fields, and no more.
fn changes_only(step: &Step, within: &[&str]) -> bool {
    let is_within = |path: &str| within.iter().any(|it| path.starts_with(*it));
    !step.fields.is_empty() && step.fields.iter().all(|it| is_within(&it.path))
}

/// Says how the hooks of a plan are staged, once it is known whose turn it is.
pub(super) fn stamp(
    plan: &mut Plan,
    due: Option<&Due<'_>>,
    loaded: &Loaded,
    compared: &Comparison,
    context: Context<'_>,
) {
    let Some(due) = due else {
        return;
    };
    let now: BTreeSet<&ObjectKey> = plan.steps.iter().map(|step| &step.object).collect();
    for hook in hooks(loaded, compared) {
        let live = compared.observed.get(&hook.key);
        let staged = match (now.contains(&hook.key), due.hooks.contains(&hook.key), live) {
            (true, false, Some(live)) => as_kept(hook, live).into_owned(),
            (true, ..) => {
                let mut hook = plan.stamps.of_steps.get(&hook.key).unwrap_or(hook).clone();
                let former = hook.lifecycle.former(&hook.key);
                let live = live.or_else(|| compared.observed.get(&former?));
                stamp::renew(&mut hook, live, &due.content, context.revision);
                hook
            }
            (false, is_due, live) => {
                let waiting = live.filter(|live| is_due && is_ours(live, context.source));
                plan.stamps.voided.extend(waiting.and_then(stamp::voided));
                continue;
            }
        };
        plan.stamps.of_steps.insert(hook.key.clone(), staged);
    }
}

fn hooks<'a>(loaded: &'a Loaded, compared: &Comparison) -> impl Iterator<Item = &'a DesiredObject> {
    let hooks = compared.hooks.iter().filter_map(|key| loaded.object(key));
    hooks.map(|object| &object.desired)
}

pub(super) fn has_one_for_failures(loaded: &Loaded, compared: &Comparison) -> bool {
    hooks(loaded, compared).any(|it| it.lifecycle.hook == Some(Hook::OnFailure))
}

/// The step of a hook whose manifest has not changed.
fn run(hook: &DesiredObject) -> Step {
    Step {
        wave: 1,
        kind: StepKind::Update,
        object: hook.key.clone(),
        fields: Vec::new(),
        origin: Some(hook.origin.clone()),
        is_drift: false,
        held: None,
    }
}

/// Names what one object adds to all that hooks run for; a hook adds nothing.
pub(in crate::plan) fn part(object: &DesiredObject) -> Option<Digest> {
    object.lifecycle.hook.is_none().then(|| {
        let mut digester = Digester::default();
        digester.update(&serde_json::to_vec(&(&object.key, &object.labels)).unwrap_or_default());
        let spec = unpinned(without_ignored(&object.spec, &object.lifecycle));
        digester.update(spec.text().as_bytes());
        digester.finish()
    })
}

/// Names what is in force once the revision is released, hooks aside. What a fault keeps as it is
/// counts as it is, so that neither a typo nor its repair runs a hook.
fn content(mut wanted: Sum, loaded: &Loaded, compared: &Comparison, source: &str) -> Digest {
    let observed = &compared.observed;
    let is_kept = |live: &&ObservedObject| {
        let would_go = live.lifecycle.prune != PrunePolicy::Never;
        let is_by_fault = !loaded.faults.is_empty() && (would_go || is_in_bad_file(live, loaded));
        loaded.object(&live.key).is_none() && (is_by_fault || loaded.waits(&live.key))
    };
    let kept = compared.open_ours().filter(is_kept);
    let is_others = |live: &ObservedObject| !is_ours(live, source) && !is_orphan(live, observed);
    let open = compared.open.iter();
    let others = open.filter(|key| observed.get(*key).is_some_and(is_others));
    wanted.change(
        others.filter_map(|key| part(&loaded.object(key)?.desired)),
        kept.filter_map(|live| part(&live.as_accepted())),
    );
    wanted.digest()
}

fn without_ignored(spec: &Spec, lifecycle: &Lifecycle) -> Spec {
    if lifecycle.ignore.is_empty() {
        return spec.clone();
    }
    let mut spec = spec.value();
    for ignored in &lifecycle.ignore {
        let pointer = ignored.path.strip_prefix("/spec");
        if let Some(value) = pointer.and_then(|pointer| spec.pointer_mut(pointer)) {
            value.take();
        }
    }
    spec.into()
}
