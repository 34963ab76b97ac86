//! Splits a plan into the steps that can run now and the deferred ones.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use kelson_model::reason::HoldReason;
use kelson_model::source::Held;

use super::backends::{self, Switch};
use super::chain::Chains;
use super::graph::ReleaseGraph;
use super::waits::{Wait, Waits};
use super::{confirmation, hooks, policy_peers, prerequisites, unfinished};
use crate::manifest::LoadedCommit;
use crate::order::{Rank, is_ordered};
use crate::plan::comparison::Comparison;
use crate::plan::model::{Plan, PlanContext, SkipReason, is_owned_by, line};

/// Keeps in a plan only the steps that can run now. The others move to [`Plan::later`], each with a
/// report line, and due hooks get steps. Call it once, after
/// [`apply_gates`](crate::plan::apply_gates), with the same inputs as the plan.
pub fn release(
    mut plan: Plan,
    loaded: &LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) -> Plan {
    // The last objects of an ordered deletion may have no ordering fields, so this precedes the
    // early return.
    confirmation::continue_confirmed(&mut plan, context);
    plan.unfinished = Some(Vec::new());
    let mut terminating = context.terminating.iter();
    let switches = context
        .kinds
        .map(|it| backends::switches(&plan.steps, loaded, &compared.observed, it));
    let switches = switches.unwrap_or_default();
    let missing = context
        .kinds
        .map(|it| policy_peers::missing(&plan.steps, loaded, &compared.observed, it));
    let missing = missing.unwrap_or_default();
    if compared.ordered.is_empty()
        && switches.is_empty()
        && missing.is_empty()
        && loaded.delayed.is_empty()
        && loaded.invalid_hooks.is_empty()
        && context.controls.closed.is_none()
        && !terminating.any(|live| is_ordered(&live.lifecycle) && is_owned_by(live, context.source))
    {
        return plan;
    }
    let mut due = None;
    if context.controls.skips_hooks {
        hooks::remove_steps(&mut plan, compared);
    } else {
        plan.stands_by = hooks::has_failure_hook(loaded, compared);
        due = hooks::add_steps(&mut plan, loaded, compared, context);
    }
    if plan.has_changes() {
        defer_steps(&mut plan, &switches, missing, loaded, compared, context);
    }
    unfinished::record(&mut plan, loaded, compared, context);
    hooks::stamp(&mut plan, due.as_ref(), loaded, compared, context);
    confirmation::keep_for_later(&mut plan, context);
    plan
}

fn defer_steps(
    plan: &mut Plan,
    switches: &[Switch<'_>],
    missing_peers: Vec<(ObjectKey, policy_peers::Missing)>,
    loaded: &LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) {
    let steps = std::mem::take(&mut plan.steps);
    let mut wave = steps.iter().map(|step| step.wave).max().unwrap_or(0);
    let mut graph = ReleaseGraph::new(&steps, &plan.report, loaded, compared, context);
    backends::link(&mut graph, switches, &steps, &compared.observed);
    for (object, (peer, port)) in missing_peers {
        let peer = graph.include(peer, &compared.observed);
        if let Some(node) = graph.find(&object).and_then(|it| graph.node_mut(it)) {
            node.missing_peer = Some((peer, port));
        }
    }
    // A blocked plan shows the order in which it would be applied.
    let closed = context.controls.closed.filter(|_| !plan.is_blocked);
    let find_waits =
        |graph: &ReleaseGraph<'_>| Waits::new(graph, closed.is_some(), context.controls.is_atomic);
    if let Some(kinds) = context.kinds {
        prerequisites::order_routes(&mut graph, loaded, kinds);
    }
    let mut waits = find_waits(&graph);
    if let Some(kinds) = context.kinds.filter(|_| closed.is_none()) {
        let objects = (loaded, &compared.observed);
        if prerequisites::advance_objects(&mut graph, &waits, &steps, objects, kinds) {
            waits = find_waits(&graph);
        }
        plan.stamps.widened =
            prerequisites::early_permissions(&graph, &waits, loaded, context, kinds);
    }
    let widened = BTreeSet::from_iter(plan.stamps.widened.iter().map(|it| it.key.clone()));
    let chains = Chains::new(&graph, &waits);
    let mut later = Vec::new();
    let mut lines = Vec::new();
    let mut frozen = Vec::new();
    for step in steps {
        let at = graph.find(&step.object);
        match at.and_then(|at| Some((at, waits.wait_of(at)?))) {
            None => plan.steps.push(step),
            Some((_, Wait::Failure)) => plan.unchanged += 1,
            Some((
                at,
                wait @ (Wait::For(..)
                | Wait::NeededBy(_)
                | Wait::OwnRun
                | Wait::Download
                | Wait::Window),
            )) => {
                // List it even if it also waits for others, because a hold that changes is reported
                // again.
                let rank = graph.get(at).and_then(|node| node.rank);
                if rank != Some(Rank::OnFailure) && !matches!(wait, Wait::NeededBy(_)) {
                    frozen.push(step.object.clone());
                }
                let mut message = chains.explain(at);
                if widened.contains(&step.object) {
                    message.push_str("; its new rules and limits for earlier steps apply first");
                }
                lines.push(line(&step.object, SkipReason::WaitsForOthers, message));
                if let Some(cause) = chains.cause(at) {
                    plan.causes.insert(step.object.clone(), cause);
                }
                plan.is_stuck |= chains.is_stuck(at);
                later.push((waits.order(at), step));
            }
        }
    }
    later.sort_by_key(|(order, _)| *order);
    let mut last = None;
    for (order, mut step) in later {
        wave = wave.saturating_add(u32::from(last.replace(order) != Some(order)));
        step.wave = wave;
        plan.later.push(step);
    }
    plan.report.extend(lines);
    plan.report.sort();
    if let Some(closed) = closed.filter(|_| !frozen.is_empty()) {
        plan.holds.push(Held {
            reason: HoldReason::Window,
            message: format!("{closed}; the rest of its release waits"),
            objects: frozen,
            ..Held::default()
        });
        plan.held = plan.holds.first().cloned();
    }
}
