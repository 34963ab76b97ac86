//! Plans hook runs. A hook is due while its stamp differs from the digest of its source's desired
//! state.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::{Digest, Digester};
use kelson_model::lifecycle::{Hook, Lifecycle};
use kelson_model::object::{DesiredObject, ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;
use kelson_model::spec::Spec;

use super::graph::{is_change, is_in_invalid_file, is_skipped};
use crate::diff::with_preserved_fields;
use crate::hook_stamp;
use crate::manifest::LoadedCommit;
use crate::observed::ObservedObject;
use crate::pinning::unpinned;
use crate::plan::comparison::Comparison;
use crate::plan::model::{Plan, PlanContext, SkipReason, Step, StepKind, is_owned_by, line};
use crate::plan::moves::MOVED_FROM;
use crate::plan::set_digest::SetDigest;
use crate::plan::transfer::is_orphan;

/// The lifecycle and owner fields. Changing only these does not rerun a hook.
const NON_TRIGGERING_FIELDS: [&str; 2] = ["/metadata/lifecycle", "/status/source"];

/// Objects that a plan stages in a different form than their manifests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stamps {
    /// The object to stage for a step instead of its manifest.
    pub(in crate::plan) replacements: BTreeMap<ObjectKey, DesiredObject>,
    /// Due hooks that cannot run yet. Their stamps are removed, so that they stay due if the source
    /// returns to the state for which they last ran.
    pub(in crate::plan) marked_due: Vec<DesiredObject>,
    /// Deferred objects in their accepted form, with the permissions that earlier steps need.
    pub(in crate::plan) widened: Vec<DesiredObject>,
}

/// The due hooks and the digest that they will run for.
pub(super) struct DueHooks<'a> {
    content: Digest,
    hooks: BTreeSet<&'a ObjectKey>,
}

/// Adds an update step for each due hook. Returns `None` if the source has no hooks.
pub(super) fn add_steps<'a>(
    plan: &mut Plan,
    loaded: &'a LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) -> Option<DueHooks<'a>> {
    let observed = &compared.observed;
    let wanted = compared.hook_digest.clone()?;
    let content = content_digest(wanted, loaded, compared, context.source);
    let steps = std::mem::take(&mut plan.steps).into_iter();
    let mut steps: BTreeMap<ObjectKey, Step> = steps.map(|it| (it.object.clone(), it)).collect();
    let is_not_ours = |why| is_skipped(why) || why == SkipReason::OtherSource;
    let skipped = plan.report.iter().filter(|line| is_not_ours(line.why));
    let skipped: BTreeSet<&ObjectKey> = skipped.map(|line| &line.object).collect();
    let (mut due, mut suspended) = (BTreeSet::new(), Vec::new());
    for hook in hooks(loaded, compared).filter(|hook| !skipped.contains(&hook.key)) {
        let key = &hook.key;
        let has_run = (observed.get(key)).is_some_and(|live| hook_stamp::is_for(live, &content));
        let step = steps.get(key).filter(|it| is_change(it));
        if has_run && step.is_none_or(|it| changes_only(it, &NON_TRIGGERING_FIELDS)) {
            continue;
        }
        let order = Order::Suspend(Some(key.clone()));
        if let Some(by) = context
            .controls
            .overrides
            .iter()
            .find(|it| it.order == order)
        {
            let is_awaited = hook.lifecycle.hook != Some(Hook::OnFailure);
            suspended.extend(is_awaited.then(|| line(key, SkipReason::Suspended, by.to_string())));
            continue;
        }
        due.insert(key);
        if step.is_none_or(|it| changes_only(it, &[MOVED_FROM])) {
            let before = steps.insert(key.clone(), run_step(hook));
            let was_counted = before.is_none_or(|step| step.kind == StepKind::Move);
            plan.unchanged = plan.unchanged.saturating_sub(usize::from(was_counted));
        }
    }
    plan.report.extend(suspended);
    plan.report.sort();
    plan.steps = steps.into_values().collect();
    plan.steps.sort_by_key(|step| (step.wave, step.kind));
    Some(DueHooks {
        content,
        hooks: due,
    })
}

/// Leaves the hooks as they are. Applying one would run it.
pub(super) fn remove_steps(plan: &mut Plan, compared: &Comparison) {
    plan.steps.retain(|it| !compared.hooks.contains(&it.object));
}

/// Whether a step changes fields, and only ones under these pointers.
fn changes_only(step: &Step, within: &[&str]) -> bool {
    let is_within = |path: &str| within.iter().any(|it| path.starts_with(*it));
    !step.fields.is_empty() && step.fields.iter().all(|it| is_within(&it.path))
}

/// Stamps the hooks of a plan, once the immediate steps are known.
pub(super) fn stamp(
    plan: &mut Plan,
    due: Option<&DueHooks<'_>>,
    loaded: &LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) {
    let Some(due) = due else {
        return;
    };
    let now: BTreeSet<&ObjectKey> = plan.steps.iter().map(|step| &step.object).collect();
    for hook in hooks(loaded, compared) {
        let live = compared.observed.get(&hook.key);
        let staged = match (now.contains(&hook.key), due.hooks.contains(&hook.key), live) {
            (true, false, Some(live)) => with_preserved_fields(hook, live).into_owned(),
            (true, ..) => {
                let mut hook = plan
                    .stamps
                    .replacements
                    .get(&hook.key)
                    .unwrap_or(hook)
                    .clone();
                let former = hook.lifecycle.previous_key(&hook.key);
                let live = live.or_else(|| compared.observed.get(&former?));
                hook_stamp::renew(&mut hook, live, &due.content, context.revision);
                hook
            }
            (false, is_due, live) => {
                let waiting = live.filter(|live| is_due && is_owned_by(live, context.source));
                plan.stamps
                    .marked_due
                    .extend(waiting.and_then(hook_stamp::marked_due));
                continue;
            }
        };
        plan.stamps.replacements.insert(hook.key.clone(), staged);
    }
}

fn hooks<'a>(
    loaded: &'a LoadedCommit,
    compared: &Comparison,
) -> impl Iterator<Item = &'a DesiredObject> {
    let hooks = compared.hooks.iter().filter_map(|key| loaded.object(key));
    hooks.map(|object| &object.desired)
}

pub(super) fn has_failure_hook(loaded: &LoadedCommit, compared: &Comparison) -> bool {
    hooks(loaded, compared).any(|it| it.lifecycle.hook == Some(Hook::OnFailure))
}

/// The step of a hook whose manifest has not changed.
fn run_step(hook: &DesiredObject) -> Step {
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

/// One object's part of the digest that triggers hooks. Hooks have none.
pub(in crate::plan) fn object_digest(object: &DesiredObject) -> Option<Digest> {
    object.lifecycle.hook.is_none().then(|| {
        let mut digester = Digester::default();
        digester.update(&serde_json::to_vec(&(&object.key, &object.labels)).unwrap_or_default());
        let spec = unpinned(without_ignored(&object.spec, &object.lifecycle));
        digester.update(spec.text().as_bytes());
        digester.finish()
    })
}

/// The digest of the objects, except hooks, that will be active after the release. An object kept
/// because of an error counts in its accepted form, so that neither a typo nor its fix triggers a
/// hook.
fn content_digest(
    mut wanted: SetDigest,
    loaded: &LoadedCommit,
    compared: &Comparison,
    source: &str,
) -> Digest {
    let observed = &compared.observed;
    let is_kept = |live: &&ObservedObject| {
        let is_prunable = live.lifecycle.prune != PrunePolicy::Never;
        let is_kept_by_error =
            !loaded.faults.is_empty() && (is_prunable || is_in_invalid_file(live, loaded));
        loaded.object(&live.key).is_none() && (is_kept_by_error || loaded.waits(&live.key))
    };
    let kept = compared.unsettled_owned().filter(is_kept);
    let is_others =
        |live: &ObservedObject| !is_owned_by(live, source) && !is_orphan(live, observed);
    let open = compared.unsettled.iter();
    let others = open.filter(|key| observed.get(*key).is_some_and(is_others));
    wanted.change(
        others.filter_map(|key| object_digest(&loaded.object(key)?.desired)),
        kept.filter_map(|live| object_digest(&live.as_accepted())),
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
