//! Consent: what the terms of a source keep of a plan from being carried out.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override};
use kelson_model::reason::HoldReason;
use kelson_model::source::Held;

use super::holds::name_releases;
use super::shape::{Context, Plan, StepKind, Why, line};
use crate::manifest::Loaded;
use crate::observed::ObservedObject;
use crate::render::summary;

/// Holds a plan where its source takes all or nothing, or waits for a person; and leaves out of it
/// what a person has suspended.
pub fn consent(
    mut plan: Plan,
    loaded: &Loaded,
    observed: &BTreeMap<ObjectKey, ObservedObject>,
    context: Context<'_>,
) -> Plan {
    let terms = context.terms;
    let is_new = context.revision.is_none() || context.revision != context.applied;
    if terms.is_atomic && is_new && !loaded.faults.is_empty() {
        let message = "it has errors, and the source takes all of a revision or nothing";
        hold(&mut plan, HoldReason::Atomic, message.to_owned(), None);
    } else if terms.is_manual && is_new && plan.steps.iter().any(|step| !step.is_drift) {
        let digest = digest_of(&plan, loaded, observed);
        let is_it = |it: &Override| matches!(&it.order, Order::Approve(of) if *of == digest);
        let is_released = context.released.iter().any(|it| it.digest == digest);
        if is_released || terms.overrides.iter().any(is_it) {
            plan.released.push(digest);
        } else {
            let message = format!("its plan waits for approval: {}", summary(&plan));
            hold(&mut plan, HoldReason::Approval, message, Some(digest));
            name_releases(&mut plan.holds, context);
        }
    }
    plan.held = plan.holds.first().cloned();
    for suspension in terms.overrides {
        if let Order::Suspend(Some(key)) = &suspension.order
            && let Some(place) = plan.steps.iter().position(|step| step.object == *key)
        {
            plan.steps.remove(place);
            plan.report
                .push(line(key, Why::Suspended, suspension.to_string()));
            plan.report.sort();
        }
    }
    plan
}

fn hold(plan: &mut Plan, reason: HoldReason, message: String, digest: Option<Digest>) {
    let changes = plan.steps.iter().filter(|step| step.kind != StepKind::Move);
    plan.is_blocked = true;
    plan.holds.push(Held {
        reason,
        message,
        objects: changes.map(|step| step.object.clone()).collect(),
        digest,
        ..Held::default()
    });
}

/// Names what a plan changes, from what to what. Which commit asks for it, where it stands there
/// and what else has changed meanwhile is not in it: a squash merge comes to the same.
pub fn digest_of(
    plan: &Plan,
    loaded: &Loaded,
    observed: &BTreeMap<ObjectKey, ObservedObject>,
) -> Digest {
    let steps = plan.steps.iter();
    let mut keys: Vec<&ObjectKey> = steps
        .filter(|step| step.kind != StepKind::Move && !step.is_drift)
        .map(|step| &step.object)
        .collect();
    keys.sort();
    let mut content = String::new();
    for key in keys {
        let before = observed.get(key).map(ObservedObject::as_accepted);
        let after = loaded.object(key).map(|it| &it.desired);
        for side in [before.as_ref(), after] {
            let side = side.map(|it| {
                // What somebody else owns is no part of the change.
                let spec = after.map_or(it.spec.clone(), |after| {
                    after.lifecycle.keeping_ignored(&it.spec, &after.spec)
                });
                (&it.labels, &it.lifecycle, spec.digest())
            });
            let side = serde_json::to_string(&side).unwrap_or_default();
            let _ = writeln!(content, "{key} {side}");
        }
    }
    Digest::of(content.as_bytes())
}
