//! Applies a source's gates to a plan: atomic apply, manual approval, sync windows and suspensions.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use kelson_model::id::{Digest, Digester};
use kelson_model::lifecycle::Hook;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::overrides::{Order, Override};
use kelson_model::reason::HoldReason;
use kelson_model::source::Held;

use super::comparison::Comparison;
use super::holds::set_confirm_commands;
use super::model::{Plan, PlanContext, ReportLine, SkipReason, Step, StepKind, is_owned_by, line};
use super::release::release;
use super::set_digest::SetDigest;
use crate::manifest::LoadedCommit;
use crate::observed::{Observed, ObservedObject};
use crate::render::summary;

/// Holds a plan whose source is atomic and has errors, requires approval, or is outside its
/// windows. Also removes the steps of suspended objects.
///
/// *Consent* is the digest of the desired state that has passed the gates, regardless of the
/// commit. Later waves of a release therefore need no new approval, but a change that an applied
/// revision produces only later does.
pub fn apply_gates(
    mut plan: Plan,
    loaded: &LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) -> Plan {
    let controls = context.controls;
    let objects = compared.gate_digest.as_ref();
    let content = objects.map(|it| content_digest(it, loaded, &plan, controls.overrides));
    let needs_consent = content.is_some() && content.as_ref() != controls.consent && {
        // A hook may be due even if nothing else changes.
        let ordered = || release(plan.clone(), loaded, compared, context);
        plan.steps.iter().any(is_commit_change)
            || !compared.hooks.is_empty() && ordered().all_steps().any(is_commit_change)
    };
    // Consent expires when the desired state changes, so returning to an earlier state needs it
    // again.
    plan.consent = content.filter(|it| needs_consent || Some(it) == controls.consent);
    if controls.is_atomic && !loaded.faults.is_empty() {
        let message = "it has errors, and the source applies revisions atomically";
        hold(
            &mut plan,
            loaded,
            HoldReason::Atomic,
            message.to_owned(),
            None,
        );
    } else if needs_consent && controls.is_manual {
        plan.approving = approval_text(&plan, loaded, &compared.observed, context);
        let digest = Digest::of(plan.approving.as_bytes());
        let is_match = |it: &Override| matches!(&it.order, Order::Approve(of) if *of == digest);
        let is_released = context.released.iter().any(|it| it.digest == digest);
        if is_released || controls.overrides.iter().any(is_match) {
            plan.released.push(digest);
        } else {
            let message = format!("its plan waits for approval: {}", summary(&plan));
            hold(
                &mut plan,
                loaded,
                HoldReason::Approval,
                message,
                Some(digest),
            );
            set_confirm_commands(&mut plan.holds, context);
        }
    }
    // If the release has started, `release` defers the remainder and its failure hook stays active.
    // The first accept consumes an approval, so a plan that needs one is held as a whole.
    let has_begun = context.applied.is_some() && context.revision == context.applied;
    let is_whole = needs_consent && (!has_begun || controls.is_manual);
    if let Some(closed) = controls.closed.filter(|_| is_whole) {
        hold(
            &mut plan,
            loaded,
            HoldReason::Window,
            closed.to_owned(),
            None,
        );
    }
    plan.held = plan.holds.first().cloned();
    for suspension in controls.overrides {
        if let Order::Suspend(Some(key)) = &suspension.order
            && let Some(place) = plan.steps.iter().position(|step| step.object == *key)
        {
            plan.steps.remove(place);
            plan.report
                .push(line(key, SkipReason::Suspended, suspension.to_string()));
            plan.report.sort();
        }
    }
    plan
}

/// Whether a step is a change made by a commit, and so subject to approval.
fn is_commit_change(step: &Step) -> bool {
    step.kind != StepKind::Move && !step.is_drift
}

fn hold(
    plan: &mut Plan,
    loaded: &LoadedCommit,
    reason: HoldReason,
    message: String,
    digest: Option<Digest>,
) {
    // A failure hook is not created until the first failure, so every plan has this step.
    let is_failure_hook = |step: &Step| {
        let hook = loaded
            .object(&step.object)
            .map(|it| &it.desired.lifecycle.hook);
        step.kind == StepKind::Create && hook == Some(&Some(Hook::OnFailure))
    };
    let changes = plan.steps.iter();
    let changes = changes.filter(|step| is_commit_change(step) && !is_failure_hook(step));
    plan.is_blocked = true;
    plan.holds.push(Held {
        reason,
        message,
        objects: changes.map(|step| step.object.clone()).collect(),
        digest,
        ..Held::default()
    });
}

/// One object's part of the desired-state digest.
pub(super) fn object_digest(object: &DesiredObject) -> Option<Digest> {
    let mut digester = Digester::default();
    let metadata = serde_json::to_vec(&(&object.key, &object.labels, &object.lifecycle));
    digester.update(&metadata.unwrap_or_default());
    digester.update(object.spec.text().as_bytes());
    Some(digester.finish())
}

/// The digest of the whole desired state.
fn content_digest(
    objects: &SetDigest,
    loaded: &LoadedCommit,
    plan: &Plan,
    overrides: &[Override],
) -> Digest {
    let mut digester = Digester::default();
    digester.update(&objects.digest().to_bytes());
    // These affect pruning: nothing is pruned while there are errors, nor is an object that waits
    // for a framework.
    let waiting: Vec<&ObjectKey> = loaded.waiting.iter().map(|it| &it.key).collect();
    digester.update(&serde_json::to_vec(&(loaded.faults.is_empty(), waiting)).unwrap_or_default());
    // Objects outside the source's permissions are not pruned either. Restoring the permission
    // requires new consent.
    for line in plan
        .report
        .iter()
        .filter(|it| it.why == SkipReason::BeyondRights)
    {
        digester.update(format!("{}\n", line.object).as_bytes());
    }
    // A suspended transfer may have become a deletion by the time that it is resumed.
    let is_suspended = |key: &ObjectKey| {
        let is_match = |it: &Override| matches!(&it.order, Order::Suspend(Some(of)) if of == key);
        overrides.iter().any(is_match)
    };
    for step in &plan.steps {
        if step.kind == StepKind::Transfer && is_suspended(&step.object) {
            digester.update(format!("{} goes over\n", step.object).as_bytes());
        }
    }
    digester.finish()
}

/// The text that an approval covers: one line per changed or deferred object, with its name, a tab,
/// its old and new state, and the component that would handle it. The commit, file positions and
/// unrelated changes are excluded, so a squash merge gives the same text. An object that only might
/// be transferred counts as deleted, since it still may be.
fn approval_text(
    plan: &Plan,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
) -> String {
    let steps = plan.steps.iter().filter(|step| is_commit_change(step));
    // Consent also covers new objects that have no step yet.
    let is_deferred = |line: &&ReportLine| {
        let is_new = loaded.object(&line.object).is_some() && !observed.contains_key(&line.object);
        is_new || matches!(line.why, SkipReason::OtherSource | SkipReason::Transferring)
    };
    let deferred = plan
        .report
        .iter()
        .filter(is_deferred)
        .map(|line| &line.object);
    let keys: BTreeSet<&ObjectKey> = steps.map(|step| &step.object).chain(deferred).collect();
    let transfers = plan.steps.iter().filter(|it| it.kind == StepKind::Transfer);
    let transferred: BTreeSet<&ObjectKey> = transfers.map(|step| &step.object).collect();
    let mut lines = String::new();
    for key in keys {
        let how = match transferred.contains(key) {
            true => " goes over",
            false => "",
        };
        let live = observed
            .get(key)
            .filter(|live| is_owned_by(live, context.source));
        let before = live.map(ObservedObject::as_accepted);
        let after = loaded.object(key).map(|it| &it.desired);
        let sides = [before.as_ref(), after].map(|side| {
            let side = side?;
            // Ignored fields have another owner and are not part of the change.
            let kept = after.map(|it| it.lifecycle.preserve_ignored(&side.spec, &it.spec));
            Some((
                &side.labels,
                &side.lifecycle,
                kept.as_ref().unwrap_or(&side.spec).digest(),
            ))
        });
        let sides = serde_json::to_string(&sides).unwrap_or_default();
        let mut components = context.controls.components.iter();
        let by = components.find(|(kind, _)| key.kind == *kind);
        let by = by.map(|(_, it)| format!(" by {it}")).unwrap_or_default();
        let _ = writeln!(lines, "{key}\t{sides}{how}{by}");
    }
    lines
}
