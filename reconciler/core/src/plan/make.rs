//! Builds a plan: first the steps for each desired object, then the deletions.

use kelson_model::id::Revision;
use kelson_model::object::{DesiredObject, DriftPolicy};
use kelson_model::reason::HoldReason;

use super::comparison::Comparison;
use super::guard::guard;
use super::holds::Holds;
use super::model::{FieldChange, Plan, PlanContext, SkipReason, Step, StepKind, is_owned_by, line};
use super::prune::{pending_deletions, prune};
use super::transfer::is_orphan;
use crate::diff::{Difference, diff, explicit_fields, normalized, with_preserved_fields};
use crate::manifest::{FRAMEWORK, Kinds, LoadedCommit, LoadedObject};
use crate::observed::{Observed, ObservedObject};

/// Builds the plan that brings the cluster to `loaded`. `compared` must be up to date with both.
pub fn plan(loaded: &LoadedCommit, compared: &Comparison, context: PlanContext<'_>) -> Plan {
    let observed = &compared.observed;
    let mut plan = Plan::default();
    let mut settled = loaded.objects.len();
    for object in compared
        .unsettled
        .iter()
        .filter_map(|key| loaded.object(key))
    {
        plan_object(object, observed, context, &mut plan);
        settled -= 1;
    }
    plan.unchanged += settled;
    for waiting in &loaded.waiting {
        plan.report.push(match loaded.held_for(waiting) {
            Some((framework, held)) => line(
                &waiting.key,
                SkipReason::FrameworkHeld,
                format!("the new version of framework {framework} that it needs is held: {held}"),
            ),
            None => line(
                &waiting.key,
                SkipReason::WaitsForFramework,
                waiting.message(),
            ),
        });
    }
    let mut holds = Holds::new(context);
    let is_history_held = context.is_rewritten
        && holds.is_held(
            history_reason(context),
            pending_deletions(loaded, compared, context.source),
            history_message(context),
        );
    plan.is_blocked |= is_history_held;
    super::moves::block_foreign_renames(loaded, observed, context, &mut plan);
    let removals = prune(loaded, compared, context, &mut plan);
    guard(&removals, loaded, observed, context, &mut holds, &mut plan);
    if is_history_held {
        hold_deletions(&mut plan, &history_reason(context));
    }
    (plan.holds, plan.released) = holds.finish();
    for key in loaded
        .in_invalid_files
        .iter()
        .filter(|(key, _)| !observed.contains_key(*key))
    {
        let (key, file) = key;
        let message = format!("{file} has an error; none of its objects are accepted");
        plan.report.push(line(key, SkipReason::BadFile, message));
    }
    plan.held = plan.holds.first().cloned();
    plan.steps
        .sort_by(|a, b| (a.wave, a.kind, &a.object).cmp(&(b.wave, b.kind, &b.object)));
    plan.report.sort();
    plan
}

/// Whether an owned object needs neither a step nor a report line. This depends only on its
/// manifest and its row; the kinds and other objects only decide which step or line it gets.
pub(super) fn is_settled(object: &LoadedObject, observed: &Observed, source: &str) -> bool {
    let context = PlanContext {
        source,
        ..PlanContext::default()
    };
    let mut plan = Plan::default();
    plan_object(object, observed, context, &mut plan);
    plan.steps.is_empty() && plan.report.is_empty()
}

fn plan_object(
    object: &LoadedObject,
    observed: &Observed,
    context: PlanContext<'_>,
    plan: &mut Plan,
) {
    let desired = &object.desired;
    let is_framework = desired.key.kind == FRAMEWORK;
    let step = |kind, fields, is_drift| Step {
        wave: if is_framework { 0 } else { 1 },
        kind,
        object: desired.key.clone(),
        fields,
        origin: Some(desired.origin.clone()),
        is_drift,
        held: None,
    };
    let Some(live) = observed.get(&desired.key) else {
        let fields = match context.omits_new_fields {
            true => Vec::new(),
            false => changes(object, explicit_fields(object)),
        };
        plan.steps.push(step(StepKind::Create, fields, false));
        return;
    };
    let is_adopted = is_orphan(live, observed) && !is_owned_by(live, context.source);
    if !is_owned_by(live, context.source) && !is_adopted {
        let owner = live.source.as_deref().unwrap_or_default();
        plan.report.push(line(
            &desired.key,
            SkipReason::OtherSource,
            format!(
                "the source {owner} owns it; it is transferred once that source no longer \
                declares it"
            ),
        ));
        return;
    }
    let differences = diff(desired, live, context.kinds);
    if differences.is_empty() && !is_adopted {
        plan.unchanged += 1;
        if live.quarantined {
            plan.report.push(line(
                &desired.key,
                SkipReason::RolledBack,
                "it is rolled back until git has a new release",
            ));
        } else if live.origin.as_ref() != Some(&desired.origin)
            || live.by_hand.is_some()
            || live.is_word_unknown
        {
            plan.steps.push(step(StepKind::Move, Vec::new(), false));
        }
        return;
    }
    let is_drift =
        !is_adopted && live.by_hand.is_some() && !has_git_changed(desired, live, context.kinds);
    if is_drift && desired.lifecycle.drift == DriftPolicy::Report {
        plan.report.push(line(
            &desired.key,
            SkipReason::DriftReported,
            format!(
                "{} changed manually; not reverted because of `lifecycle.drift: report`",
                paths(&differences)
            ),
        ));
        return;
    }
    let mut fields = changes(object, differences);
    fields.extend(is_adopted.then(|| FieldChange {
        path: "/status/source".to_owned(),
        at: "source".to_owned(),
        before: live.source.as_deref().map(Into::into),
        after: Some(context.source.into()),
        origin: None,
    }));
    plan.steps.push(step(StepKind::Update, fields, is_drift));
}

pub(super) fn changes(object: &LoadedObject, differences: Vec<Difference>) -> Vec<FieldChange> {
    let change = |difference: Difference| FieldChange {
        origin: difference
            .desired
            .is_some()
            .then(|| object.origin_of(&difference.path)),
        path: difference.path,
        at: difference.at,
        before: difference.live,
        after: difference.desired,
    };
    differences.into_iter().map(change).collect()
}

/// Whether the desired state has changed since the object was last accepted.
fn has_git_changed(desired: &DesiredObject, live: &ObservedObject, kinds: Option<&Kinds>) -> bool {
    let desired = with_preserved_fields(desired, live);
    let accepted = live.accepted_spec();
    desired.labels != live.labels
        || desired.lifecycle != live.lifecycle
        || desired.spec != *accepted && desired.spec != normalized(live, accepted, kinds)
}

fn paths(differences: &[Difference]) -> String {
    let mut shown: Vec<String> = differences
        .iter()
        .take(3)
        .map(|difference| difference.at.clone())
        .collect();
    if differences.len() > shown.len() {
        shown.push(format!("{} more", differences.len() - shown.len()));
    }
    shown.join(", ")
}

/// Puts the deletions that have no other hold under the history hold.
fn hold_deletions(plan: &mut Plan, reason: &HoldReason) {
    for step in &mut plan.steps {
        if step.kind == StepKind::Delete && step.held.is_none() {
            step.held = Some(reason.clone());
        }
    }
}

fn history_reason(context: PlanContext<'_>) -> HoldReason {
    match context.controls.is_behind {
        true => HoldReason::Behind,
        false => HoldReason::ForcePush,
    }
}

fn history_message(context: PlanContext<'_>) -> String {
    let short = |revision: Option<&Revision>| {
        revision.map_or("the newest commit".to_owned(), |it| it.short().to_owned())
    };
    if context.controls.is_behind {
        return format!(
            "the repository is at {}, older than the applied {}: a lagging replica catches \
             up automatically, but a branch that was reset needs confirmation",
            short(context.revision),
            short(context.applied)
        );
    }
    format!(
        "history was rewritten: {} is not a descendant of the applied {}",
        short(context.revision),
        short(context.applied)
    )
}
