//! Decides when an ephemeral agent is removed, and which volumes it may get.
//!
//! *Guarantees:* no agent is removed before its fenced tasks have stopped. One that has vanished
//! also stays until its tasks' timeouts have passed. One that has announced its shutdown does not
//! count towards a mass failure. *Limits:* a task without a timeout is lost with its agent, and may
//! still run behind a network partition unless it is fenced.

use kelson_model::agent::{AgentState, EPHEMERAL};
use kelson_model::feature::Feature;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::quantity::Millis;
use kelson_model::template::TaskTemplate;
use kelson_model::time::ClusterTime;

use super::State;
use super::agent_loss::{CORRELATION_WINDOW, fenced_after};
use super::workloads::template_of;
use crate::record::Agent;

/// How long an ephemeral agent may be unreachable. It exceeds a restart or an upgrade.
const REMOVAL_TIMEOUT: Millis = Millis(2 * 60_000);
/// The same during a mass failure, which may be a network partition.
const MASS_REMOVAL_TIMEOUT: Millis = Millis(15 * 60_000);

impl State {
    /// Whether an agent is ephemeral, and the cluster treats it so.
    pub fn is_ephemeral(&self, agent: &Agent) -> bool {
        self.has(Feature::EphemeralAgents) && agent.is_ephemeral()
    }

    /// Whether the cluster has ephemeral agents, including those that are gone.
    pub fn has_ephemeral_agents(&self) -> bool {
        self.has(Feature::EphemeralAgents) && self.directory.fleet().ephemeral > 0
    }

    /// Whether an ephemeral agent has announced its shutdown.
    pub fn is_departing(&self, agent: &Agent) -> bool {
        self.has(Feature::EphemeralAgents) && agent.departure().is_some()
    }

    /// Whether a template's new volumes must avoid some agents, because those are ephemeral. A
    /// template that requires or prefers them accepts the risk.
    pub fn avoids_ephemeral_agents(&self, template: &TaskTemplate) -> bool {
        let placement = &template.placement;
        let mut rules = placement.constraints.iter().chain(&placement.preferences);
        let asks_for_them = |it: &Constraint| {
            it.attribute == EPHEMERAL && matches!(it.rule(), Some(Rule::Is("true") | Rule::Like(_)))
        };
        self.has_ephemeral_agents() && !rules.any(asks_for_them)
    }

    /// Whether an unreachable ephemeral agent is to be marked gone.
    pub fn is_removal_due(&self, agent: &Agent, now: ClusterTime) -> bool {
        if !self.is_ephemeral(agent) || agent.state != AgentState::Unreachable || agent.is_awaited {
            return false;
        }
        let tasks = self.tasks_on(agent.id);
        let mut live = tasks.filter(|task| !task.state().is_terminal());
        if let Some(timeout) = agent.departure() {
            // The agent stops its tasks at that time even if it is cut off.
            let drain = agent.drain.as_ref().filter(|it| it.is_for_shutdown());
            let stop = drain
                .map_or(agent.state_since, |it| it.since)
                .after(timeout);
            return live.all(|task| {
                let grace = template_of(self, task).map_or(Millis(0), |it| it.stop.grace);
                stop.max(agent.state_since).after(fenced_after(grace)) <= now
            });
        }
        let losses = self.losses();
        let timeout = match losses.away > losses.most {
            true if losses.is_strict => return false,
            true => MASS_REMOVAL_TIMEOUT,
            false => REMOVAL_TIMEOUT,
        };
        // Without a reachable agent, no task could be replaced.
        let is_overdue =
            |task| losses.ready > 0 && self.lost_at(agent, task).is_none_or(|at| at <= now);
        agent.state_since.after(timeout) <= now
            && self.losses_released.after(CORRELATION_WINDOW) <= now
            && live.all(is_overdue)
            && self.last_fenced(agent).is_none_or(|(at, _)| at <= now)
    }
}
