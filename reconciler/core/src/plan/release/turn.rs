//! Taking a plan apart: the steps whose turn it is, and those that come later.

use kelson_model::reason::HoldReason;
use kelson_model::source::Held;

use super::chain::Chains;
use super::members::Members;
use super::waits::{Wait, Waits};
use super::{confirmation, hooks};
use crate::manifest::Loaded;
use crate::order::{Rank, is_ordered};
use crate::plan::comparison::Comparison;
use crate::plan::shape::{Context, Plan, Why, is_ours, line};

/// Leaves in a plan the steps whose turn it is. The others move to [`Plan::later`], each with a
/// line in the report, and hooks that are due get steps. It is called once and last, after
/// [`consent`](crate::plan::consent()), with what the plan was made of.
pub fn release(
    mut plan: Plan,
    loaded: &Loaded,
    compared: &Comparison,
    context: Context<'_>,
) -> Plan {
    // The last objects of an ordered removal may say nothing about order.
    confirmation::go_on(&mut plan, context);
    let mut leaving = context.leaving.iter();
    if compared.ordered.is_empty()
        && loaded.delayed.is_empty()
        && loaded.invalid_hooks.is_empty()
        && context.terms.closed.is_none()
        && !leaving.any(|live| is_ordered(&live.lifecycle) && is_ours(live, context.source))
    {
        return plan;
    }
    plan.stands_by = hooks::has_one_for_failures(loaded, compared);
    let due = hooks::add_steps(&mut plan, loaded, compared, context);
    if plan.has_changes() {
        put_off(&mut plan, loaded, compared, context);
    }
    hooks::stamp(&mut plan, due.as_ref(), loaded, compared, context);
    confirmation::keep_for_later(&mut plan, context);
    plan
}

fn put_off(plan: &mut Plan, loaded: &Loaded, compared: &Comparison, context: Context<'_>) {
    let steps = std::mem::take(&mut plan.steps);
    let mut wave = steps.iter().map(|step| step.wave).max().unwrap_or(0);
    let members = Members::new(&steps, &plan.report, loaded, compared, context);
    // A plan that is held as a whole shows the order in which it would go.
    let closed = context.terms.closed.filter(|_| !plan.is_blocked);
    let waits = Waits::new(&members, closed.is_some(), context.terms.is_atomic);
    let chains = Chains::new(&members, &waits);
    let mut later = Vec::new();
    let mut lines = Vec::new();
    let mut frozen = Vec::new();
    for step in steps {
        let at = members.find(&step.object);
        match at.and_then(|at| Some((at, waits.of(at)?))) {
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
                // Whether or not it is its turn: a hold that changes is told anew.
                let rank = members.get(at).and_then(|member| member.rank);
                if rank != Some(Rank::OnFailure) && !matches!(wait, Wait::NeededBy(_)) {
                    frozen.push(step.object.clone());
                }
                lines.push(line(&step.object, Why::WaitsForOthers, chains.tell(at)));
                if let Some(cause) = chains.cause(at) {
                    plan.causes.insert(step.object.clone(), cause);
                }
                plan.is_stuck |= chains.is_stuck(at);
                later.push((waits.turn(at), step));
            }
        }
    }
    later.sort_by_key(|(turn, _)| *turn);
    let mut last = None;
    for (turn, mut step) in later {
        wave = wave.saturating_add(u32::from(last.replace(turn) != Some(turn)));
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
