//! Evicts tasks for preemption, rebalancing and quotas, through a *claim* on their agent.
//!
//! *Flow:* the victims get a deadline, which their schedulers see, so they can be replaced first.
//! Those that remain at the deadline are stopped, and the capacity is reserved for the preemptor.
//! In rebalancing, the claim has no owner, so that no moved task returns. Quota evictions have the
//! same notice period and reserve nothing afterwards. *Guarantees:* the remaining victims stay if
//! the capacity is no longer wanted, would not suffice, or their disruption budget is exhausted.
//! Rebalancing never stops a task.

use std::sync::Arc;

use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::Namespace;
use kelson_model::priority::MAX_PREEMPTION_GRACE;
use kelson_model::quantity::Millis;
use kelson_model::task::StopReason;
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Demand;

use super::stop::order_stop;
use crate::context::Context;
use crate::placement::{DisruptionBudgets, RequiredEvictions, Victims};
use crate::record::{Agent, Claim};
use crate::state::{
    CLAIM_TTL, EVICTION_NOTICE, REBALANCE_TIMEOUT, State, redact_name, template_of,
};

/// Claims capacity for a demand on each victim set's agent. Every claim lasts until all agents have
/// had time to free theirs.
pub(crate) fn claim_capacity(
    state: &mut State,
    context: &Context,
    demand: &Demand,
    victims: &[Victims],
) {
    let all = victims.iter().flat_map(|victims| &victims.tasks);
    let known = all.filter_map(|task| state.tasks.get(*task));
    let grace = known.filter_map(|task| Some(template_of(state, task)?.stop.grace));
    let grace = grace.max().unwrap_or(Millis(0)).min(MAX_PREEMPTION_GRACE);
    for victims in victims {
        claim_one(state, context, demand, victims, grace);
    }
}

/// Claims capacity on one agent. The reservation outlasts the notice and the victims' grace period.
fn claim_one(
    state: &mut State,
    context: &Context,
    demand: &Demand,
    victims: &Victims,
    grace: Millis,
) {
    let (id, leaving) = (victims.agent, victims.tasks.clone());
    let Some(agent) = state.agents.get(&id).cloned() else {
        return;
    };
    let Some(key) = state.workloads.get(&demand.workload).cloned() else {
        return;
    };
    let deadline = context.now.after(EVICTION_NOTICE);
    let priority = state.priority_of(demand.workload, demand.template);
    let known = leaving.iter().filter_map(|task| state.tasks.get(*task));
    let events: Vec<_> = known
        .map(|task| {
            // An event is visible to every reader of its namespace, so redact the name for them.
            let preemptor = redact_name(&key, Some(&task.object().namespace));
            let message = format!(
                "{} is preempted by {preemptor}, which has priority {priority}: its remaining tasks on {id} are stopped in {EVICTION_NOTICE}",
                task.name()
            );
            context.event("GivesWay", Some(task.object()), message)
        })
        .collect();
    let tasks = pluralize(victims.count, "task");
    let message = if leaving.is_empty() {
        format!("{id} reserves capacity for {tasks} of {key}")
    } else {
        let others = pluralize(u64::try_from(leaving.len()).unwrap_or(u64::MAX), "task");
        format!("{id} frees capacity for {tasks} of {key} by preempting {others} of lower priority")
    };
    state.push_event(context.event("MakesRoom", Some(&key), message));
    events.into_iter().for_each(|event| state.push_event(event));
    let claim = Claim {
        workload: Some(demand.workload),
        template: demand.template,
        count: victims.count,
        leaving,
        deadline,
        until: deadline.after(grace).after(CLAIM_TTL),
    };
    put_claim(state, &agent, claim);
}

/// Asks tasks to move off an agent. Those that have not moved in time stay.
pub(crate) fn start_rebalancing(
    state: &mut State,
    context: &Context,
    id: AgentId,
    leaving: Vec<TaskId>,
) {
    let what = format!(
        "is to move off {id} for rebalancing; it stays if it has not moved in {REBALANCE_TIMEOUT}"
    );
    let until = context.now.after(REBALANCE_TIMEOUT);
    claim_without_owner(
        state,
        context,
        id,
        leaving,
        ("Moves", &what),
        (until, until),
    );
}

/// Gives tasks on an agent notice of eviction for a namespace's quota.
pub(crate) fn start_quota_eviction(
    state: &mut State,
    context: &Context,
    namespace: &Namespace,
    id: AgentId,
    leaving: Vec<TaskId>,
) {
    let what = format!(
        "on {id} is to be evicted for the quota of namespace {namespace}: it is stopped in {EVICTION_NOTICE} if the quota is still exceeded"
    );
    let deadline = context.now.after(EVICTION_NOTICE);
    let times = (deadline, deadline.after(CLAIM_TTL));
    claim_without_owner(state, context, id, leaving, ("BeyondLimit", &what), times);
}

/// Creates a claim that reserves capacity for no workload. Each task gets an event with its name
/// followed by `what`.
fn claim_without_owner(
    state: &mut State,
    context: &Context,
    id: AgentId,
    leaving: Vec<TaskId>,
    (reason, what): (&'static str, &str),
    (deadline, until): (ClusterTime, ClusterTime),
) {
    let Some(agent) = state.agents.get(&id).cloned() else {
        return;
    };
    let known = leaving.iter().filter_map(|task| state.tasks.get(*task));
    let events = known.map(|task| {
        let message = format!("{} {what}", task.name());
        context.event(reason, Some(task.object()), message)
    });
    let events: Vec<_> = events.collect();
    events.into_iter().for_each(|event| state.push_event(event));
    let claim = Claim {
        workload: None,
        template: 0,
        count: 0,
        leaving,
        deadline,
        until,
    };
    put_claim(state, &agent, claim);
}

/// Stores a claim, and marks the victims changed so that their schedulers see it.
fn put_claim(state: &mut State, agent: &Agent, claim: Claim) {
    let leaving = claim.leaving.clone();
    state.put_agent(Agent {
        claim: Some(Arc::new(claim)),
        ..agent.clone()
    });
    leaving.into_iter().for_each(|task| state.touch_task(task));
}

/// Counts a launched task against the agent's claim, if the claim is for it.
pub(super) fn fill_claim(state: &mut State, id: AgentId, task: TaskId) {
    let agent = state.agents.get(&id);
    let Some(agent) = agent.filter(|agent| agent.claim.is_some()).cloned() else {
        return;
    };
    let (Some(claim), Some(task)) = (&agent.claim, state.tasks.get(task)) else {
        return;
    };
    if (claim.workload, claim.template) != (Some(task.workload()), task.template()) {
        return;
    }
    let left = claim.count.saturating_sub(1);
    if left == 0 {
        return release_claim(state, &agent);
    }
    let claim = Claim {
        count: left,
        ..Claim::clone(claim)
    };
    state.put_agent(Agent {
        claim: Some(Arc::new(claim)),
        ..Agent::clone(&agent)
    });
}

/// Releases an agent's claim if it is obsolete or expired, or stops its victims at the deadline.
pub(crate) fn process_claim(
    state: &mut State,
    context: &Context,
    id: AgentId,
    needed: &mut RequiredEvictions,
) {
    let Some(agent) = state.agents.get(&id).cloned() else {
        return;
    };
    let Some(claim) = &agent.claim else {
        return;
    };
    if state.is_claim_obsolete(&agent, claim) || claim.until <= context.now {
        release_claim(state, &agent);
    } else if claim.deadline <= context.now {
        if !DisruptionBudgets::allow_eviction(state, &claim.leaving) {
            return release_claim(state, &agent);
        }
        let mut evicted = claim.leaving.clone();
        if claim.is_for_quota() {
            let seen: &State = state;
            evicted.retain(|task| seen.tasks.get(*task).is_some_and(|it| needed.has(seen, it)));
        }
        for task in evicted {
            order_stop(state, context, task, StopReason::Preempted);
        }
        if claim.is_for_quota()
            && let Some(agent) = state.agents.get(&id).cloned()
        {
            release_claim(state, &agent);
        }
    }
}

/// Releases a claim, which reopens the agent. Victims that are still running stay.
fn release_claim(state: &mut State, agent: &Agent) {
    let leaving = agent.claim.iter().flat_map(|claim| &claim.leaving);
    let known = leaving.filter_map(|task| state.tasks.get(*task));
    let staying = known.filter(|task| !task.state().is_terminal() && task.stop().is_none());
    let staying: Vec<TaskId> = staying.map(|task| task.id()).collect();
    let capacity_version = state.next_capacity_version();
    state.put_agent(Agent {
        claim: None,
        capacity_version,
        ..agent.clone()
    });
    staying.into_iter().for_each(|task| state.touch_task(task));
}
