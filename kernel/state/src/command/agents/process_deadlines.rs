//! Processes expired deadlines on agents: marks tasks lost, and stops those left by a drain or
//! being preempted. Each deadline is checked again here, regardless of what the leader computed.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::StopReason;
use kelson_model::text::pluralize;

use crate::context::Context;
use crate::lifecycle::{live_on, mark_lost, order_stop, process_claim};
use crate::placement::RequiredEvictions;
use crate::record::Agent;
use crate::reply::Reply;
use crate::state::State;

/// Processes the expired deadlines of some agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessAgentDeadlines {
    /// The agents to process.
    pub agents: Vec<AgentId>,
}

impl ProcessAgentDeadlines {
    /// Maximum number of agents per entry, because all their tasks are scanned at once.
    pub const MAX_AGENTS: usize = 64;
}

form!(ProcessAgentDeadlines { agents });
form!(HealTasks { tasks });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &ProcessAgentDeadlines,
) -> Reply {
    let mut needed = RequiredEvictions::default();
    for id in command
        .agents
        .iter()
        .take(ProcessAgentDeadlines::MAX_AGENTS)
    {
        process_claim(state, context, *id, &mut needed);
        let Some(agent) = state.agents.get(id).cloned() else {
            continue;
        };
        if super::ephemeral::remove_if_due(state, context, &agent) {
            continue;
        }
        match agent.state {
            AgentState::Ready => enforce_drain_deadline(state, context, &agent),
            AgentState::Unreachable if !state.losses().exceed_limit() => {
                mark_overdue_tasks_lost(state, context, &agent);
            }
            AgentState::Unreachable => {}
            AgentState::Gone => super::ephemeral::delete_if_expired(state, context, &agent),
        }
    }
    context.done(None)
}

/// Marks tasks lost during a mass failure, because the leader has found capacity to replace them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealTasks {
    /// The tasks. One whose agent is back, or whose timeout has not passed, is ignored.
    pub tasks: Vec<TaskId>,
}

/// The agents keep counting as unreachable. Otherwise the mass failure would end halfway, and the
/// tasks that have nowhere to go would be lost too.
pub(crate) fn heal(state: &mut State, context: &Context, command: &HealTasks) -> Reply {
    if !state.losses().is_healing() {
        return context.done(None);
    }
    let mut by_agent: BTreeMap<AgentId, BTreeSet<TaskId>> = BTreeMap::new();
    for task in command.tasks.iter().filter_map(|it| state.tasks.get(*it)) {
        by_agent.entry(task.agent()).or_default().insert(task.id());
    }
    for (id, tasks) in by_agent {
        let agent = state.agents.get(&id).cloned();
        if let Some(agent) = agent.filter(|it| it.state == AgentState::Unreachable) {
            lose_if_overdue(state, context, &agent, |it| tasks.contains(it));
        }
    }
    context.done(None)
}

/// Stops the remaining tasks once the drain deadline has passed.
fn enforce_drain_deadline(state: &mut State, context: &Context, agent: &Agent) {
    let ends = agent.drain.as_ref().and_then(|drain| drain.expires_at());
    if ends.is_none_or(|ends| ends > context.now) {
        return;
    }
    for task in live_on(state, agent.id) {
        order_stop(state, context, task, StopReason::Drained);
    }
}

/// Marks tasks lost whose workloads no longer wait for the agent.
fn mark_overdue_tasks_lost(state: &mut State, context: &Context, agent: &Agent) {
    if state.next_deadline(agent).is_none_or(|at| at > context.now) {
        return;
    }
    if !agent.is_written_off {
        state.put_agent(Agent {
            is_written_off: true,
            ..agent.clone()
        });
    }
    lose_if_overdue(state, context, agent, |_| true);
}

/// Marks the selected tasks of an unreachable agent lost, if their timeouts have passed.
fn lose_if_overdue(
    state: &mut State,
    context: &Context,
    agent: &Agent,
    is_selected: impl Fn(&TaskId) -> bool,
) {
    let is_due = |task: &TaskId| {
        let task = state.tasks.get(*task);
        let at = task.and_then(|task| state.lost_at(agent, task));
        at.is_some_and(|at| at <= context.now)
    };
    let live = live_on(state, agent.id);
    let all = live.len();
    let due: Vec<TaskId> = live
        .into_iter()
        .filter(is_selected)
        .filter(is_due)
        .collect();
    let away = context.now.since(agent.state_since).rounded();
    if !due.is_empty() {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let waiting = match all - due.len() {
            0 => String::new(),
            others => format!(
                "; {} there are waited for",
                pluralize(count(others), "more task")
            ),
        };
        let message = format!(
            "{} has been unreachable for {away}: {} there lost, and replaced elsewhere{waiting}",
            agent.id,
            pluralize(count(due.len()), "task"),
        );
        state.push_event(context.event("AgentLost", None, message));
    }
    let reason = format!("its agent was unreachable for {away}");
    for task in due {
        let known = state.tasks.get(task);
        let fenced = if known.is_some_and(|task| state.is_fenced(task)) {
            ", and it was fenced there"
        } else {
            ""
        };
        mark_lost(state, context, task, &format!("{reason}{fenced}"));
    }
}
