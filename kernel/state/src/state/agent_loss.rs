//! Decides when tasks on unreachable agents count as lost, and suspends that during a mass failure.
//!
//! *Flow:* an agent is marked unreachable, and its tasks are left alone for their workloads'
//! timeouts. The leader then proposes the loss, and `apply` checks it here. *Guarantees:* no task
//! is lost before its timeout or, if it is fenced, before it has stopped on its node. None is lost
//! while more agents are unreachable than the loss limit allows, which suggests a network failure.
//! Processing resumes automatically soon after enough return. *Limits:* an agent whose loss was
//! processed no longer counts, so nodes that fail one by one never look like a network failure.

use kelson_model::agent::AgentState;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::{LeaseExpiryPolicy, ReplaceAfter, TaskTemplate};
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;

use super::State;
use super::workloads::template_of;
use crate::record::Agent;
use crate::tasks::TaskRef;

/// The default percentage of agents that may be lost at once.
const DEFAULT_LOSS_LIMIT: u32 = 25;
/// One agent may always be lost, however few there are.
const MIN_LOSS_LIMIT: u64 = 1;
/// Agents that fail together are all detected within this time, so no task is lost earlier.
const CORRELATION_WINDOW: Millis = Millis(10_000);

/// How long an agent's lease lasts after a heartbeat that a majority knows of.
pub const LEASE: Millis = Millis(10_000);
/// The time allowed for killing a task that outlives its grace period.
const KILL_TIMEOUT: Millis = Millis(5000);

/// The numbers of ready and unreachable agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AgentCounts {
    ready: u64,
    away: u64,
}

impl AgentCounts {
    /// Adds or subtracts an agent.
    pub(super) fn change(&mut self, agent: &Agent, change: impl Fn(u64, u64) -> u64) {
        match agent.state {
            AgentState::Ready => self.ready = change(self.ready, 1),
            AgentState::Unreachable if !agent.is_written_off && !agent.is_awaited => {
                self.away = change(self.away, 1)
            }
            AgentState::Unreachable | AgentState::Gone => {}
        }
    }
}

/// The number of unreachable agents, and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Losses {
    /// Agents that can be reached.
    pub ready: u64,
    /// Unreachable agents whose loss has not been processed.
    pub away: u64,
    /// The maximum that is still treated as node failures.
    pub most: u64,
}

impl Losses {
    /// Whether automatic loss is suspended. It also is if no agent is reachable, because none could
    /// take over.
    pub fn exceed_limit(self) -> bool {
        self.away > self.most || self.away > 0 && self.ready == 0
    }

    /// The message for users if the loss limit is exceeded.
    pub fn limit_message(self) -> Option<String> {
        let Self { ready, away, most } = self;
        let all = pluralize(ready + away, "agent");
        (away > most).then(|| {
            format!(
                "{away} of {all} became unreachable at once, which suggests a network failure: their tasks are not replaced until {most} or fewer are unreachable; run `kelson agents gone AGENT` for any that will not come back"
            )
        })
    }
}

impl State {
    /// The number of unreachable agents, and its limit.
    pub fn losses(&self) -> Losses {
        let AgentCounts { ready, away } = self.directory.fleet();
        let percent = self.loss_limit.unwrap_or(DEFAULT_LOSS_LIMIT);
        Losses {
            ready,
            away,
            most: ((ready + away) * u64::from(percent) / 100).max(MIN_LOSS_LIMIT),
        }
    }

    /// Records that the cluster is back within the loss limit.
    pub(crate) fn release_losses(&mut self, now: ClusterTime) {
        self.records.losses_released = now;
    }

    /// Sets the percentage of agents that may be lost at once.
    pub(crate) fn set_loss_limit(&mut self, percent: u32) {
        self.records.loss_limit = Some(percent);
    }

    /// When a task on an unreachable agent counts as lost; `None` if only an operator can decide.
    pub fn lost_at(&self, agent: &Agent, task: TaskRef<'_>) -> Option<ClusterTime> {
        if agent.is_awaited {
            return None;
        }
        // Without its template, the task's timeout is unknown.
        let template = template_of(self, task)?;
        let lost = agent.state_since.after(lost_after(&template)?);
        // Agents that failed with the others get time to return with them.
        Some(lost.max(self.losses_released.after(CORRELATION_WINDOW)))
    }

    /// Whether a task is stopped on its node when its agent's lease expires.
    pub(crate) fn is_fenced(&self, task: TaskRef<'_>) -> bool {
        let template = template_of(self, task);
        template.is_some_and(|template| template.unreachable.tasks == LeaseExpiryPolicy::Fence)
    }

    /// When the last fenced task on an unreachable agent has stopped, and which task that is.
    pub(crate) fn last_fenced(&self, agent: &Agent) -> Option<(ClusterTime, TaskId)> {
        let tasks = self.tasks_on(agent.id);
        let live = tasks.filter(|task| !task.state().is_terminal());
        let ends = live.filter_map(|task| {
            let template = template_of(self, task)?;
            let ended = agent.state_since.after(fenced_after(template.stop.grace));
            (template.unreachable.tasks == LeaseExpiryPolicy::Fence).then_some((ended, task.id()))
        });
        ends.max()
    }

    /// The next drain or loss deadline on an agent.
    pub(crate) fn task_deadline(&self, agent: &Agent) -> Option<ClusterTime> {
        let live = self.tasks_on(agent.id);
        let mut live = live.filter(|task| !task.state().is_terminal());
        match agent.state {
            AgentState::Ready => {
                let ends = agent.drain.as_ref()?.expires_at()?;
                live.any(|task| task.stop().is_none()).then_some(ends)
            }
            AgentState::Unreachable if agent.is_awaited => None,
            AgentState::Unreachable => {
                let first = live.filter_map(|task| self.lost_at(agent, task)).min();
                // An agent's loss is processed even if it has no task to lose.
                let alone = || agent.state_since.after(default_replace_after());
                first.or_else(|| (!agent.is_written_off).then(alone))
            }
            AgentState::Gone => None,
        }
    }

    /// The agents that may have a deadline.
    pub fn agents_with_deadlines(&self) -> impl Iterator<Item = &Agent> + '_ {
        let ids = self.directory.with_deadlines().iter();
        ids.filter_map(|id| self.agents.get(id)).map(AsRef::as_ref)
    }
}

/// How long after its agent becomes unreachable a task counts as lost. One with volumes never does,
/// because it cannot be replaced elsewhere.
fn lost_after(template: &TaskTemplate) -> Option<Millis> {
    if !template.volumes.is_empty() {
        return None;
    }
    let min = match template.unreachable.tasks {
        LeaseExpiryPolicy::Keep => CORRELATION_WINDOW,
        LeaseExpiryPolicy::Fence => fenced_after(template.stop.grace),
    };
    match template.unreachable.replace_after {
        ReplaceAfter::Span(span) => Some(span.max(min)),
        ReplaceAfter::Never => None,
    }
}

/// How long after its agent becomes unreachable a fenced task with this grace period has stopped.
///
/// The lease has already expired at that point, unless the agent announced its own shutdown. Node
/// clocks are assumed to run at the same rate within 10%.
fn fenced_after(grace: Millis) -> Millis {
    let on_node = LEASE.0.saturating_add(grace.0);
    Millis(
        on_node
            .saturating_add(on_node / 10)
            .saturating_add(KILL_TIMEOUT.0),
    )
}

/// The timeout of workloads that set none.
fn default_replace_after() -> Millis {
    match ReplaceAfter::default() {
        ReplaceAfter::Span(span) => span,
        ReplaceAfter::Never => CORRELATION_WINDOW,
    }
}
