//! Decides when tasks on unreachable agents count as lost, and detects a mass failure.
//!
//! *Flow:* an agent is marked unreachable, and its tasks are left alone for their workloads'
//! timeouts. The leader then proposes the loss, and `apply` checks it here. *Guarantees:* no task
//! is lost before its timeout or, if it is fenced, before it has stopped on its node. More
//! unreachable agents than the loss limit suggest a network failure. Only the tasks that the leader
//! selects for healing are lost then, and none if an operator has set the limit. *Limits:* an agent
//! whose loss was processed no longer counts, so nodes that fail one by one are no mass failure.

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::{LeaseExpiryPolicy, ReplaceAfter, TaskTemplate};
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;

use super::State;
use super::workloads::template_of;
use crate::context::Context;
use crate::record::Agent;
use crate::tasks::TaskRef;

/// The default percentage of agents that may be lost at once.
const DEFAULT_LOSS_LIMIT: u32 = 25;
/// One agent may always be lost, however few there are.
const MIN_LOSS_LIMIT: u64 = 1;
/// Agents that fail together are all detected within this time, so no task is lost earlier.
pub(super) const CORRELATION_WINDOW: Millis = Millis(10_000);

/// How long an agent's lease lasts after a heartbeat that a majority knows of.
pub const LEASE: Millis = Millis(10_000);
/// The time allowed for killing a task that outlives its grace period.
const KILL_TIMEOUT: Millis = Millis(5000);

/// The numbers of ready and unreachable agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AgentCounts {
    all: Reachability,
    /// Without simulated agents.
    real: Reachability,
    /// The ephemeral agents, including those that are gone.
    pub(super) ephemeral: u64,
}

impl AgentCounts {
    /// Adds or subtracts an agent.
    pub(super) fn change(&mut self, agent: &Agent, change: impl Fn(u64, u64) -> u64) {
        self.all.change(agent, &change);
        if !agent.is_simulated() {
            self.real.change(agent, &change);
        }
        if agent.is_ephemeral() {
            self.ephemeral = change(self.ephemeral, 1);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Reachability {
    ready: u64,
    away: u64,
    /// All that have ever attached and are not gone.
    known: u64,
}

impl Reachability {
    fn change(&mut self, agent: &Agent, change: impl Fn(u64, u64) -> u64) {
        if agent.state != AgentState::Gone && agent.incarnation > 0 {
            self.known = change(self.known, 1);
        }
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
    /// Whether exceeding it suspends replacement instead of slowing it.
    pub is_strict: bool,
}

impl Losses {
    /// Whether this is a mass failure, in which a timeout alone loses no task. It also is one if no
    /// agent is reachable, because none could take over.
    pub fn exceed_limit(self) -> bool {
        self.away > self.most || self.away > 0 && self.ready == 0
    }

    /// Whether a mass failure is being healed, at a limited rate and into free capacity.
    pub fn is_healing(self) -> bool {
        self.exceed_limit() && self.ready > 0 && !self.is_strict
    }

    /// The message for users if the loss limit is exceeded.
    pub fn limit_message(self) -> Option<String> {
        let Self {
            ready,
            away,
            most,
            is_strict,
        } = self;
        let all = pluralize(ready + away, "agent");
        (away > most).then(|| {
            let replaced = match is_strict {
                true => format!("not replaced until {most} or fewer are unreachable"),
                false => "replaced at a limited rate, and only into free capacity".to_owned(),
            };
            format!(
                "{away} of {all} became unreachable at once, which suggests a network failure: their tasks are {replaced}; run `kelson agents gone AGENT` for any that will not come back"
            )
        })
    }
}

impl State {
    /// The number of unreachable agents, and its limit.
    pub fn losses(&self) -> Losses {
        let AgentCounts { all, real, .. } = self.directory.fleet();
        let is_real = self.has(Feature::SimulatedAgents) && self.has_real_agents();
        let Reachability { ready, away, .. } = if is_real { real } else { all };
        let percent = self.loss_limit.unwrap_or(DEFAULT_LOSS_LIMIT);
        Losses {
            ready,
            away,
            most: ((ready + away) * u64::from(percent) / 100).max(MIN_LOSS_LIMIT),
            is_strict: self.loss_limit.is_some() || !self.has(Feature::SoftLossLimit),
        }
    }

    /// Whether the cluster has agents that are not simulated, reachable or not.
    pub(crate) fn has_real_agents(&self) -> bool {
        self.directory.fleet().real.known > 0
    }

    /// Emits an event when a mass agent failure suspends the handling of lost tasks, and records
    /// when it resumes.
    pub(crate) fn settle_losses(&mut self, before: &Self, context: &Context) {
        let event = match (
            before.losses().limit_message(),
            self.losses().limit_message(),
        ) {
            (None, Some(why)) => context.event("LossesHeld", None, why),
            (Some(_), None) => {
                self.records.losses_released = context.now;
                let message = "enough agents are reachable again: tasks on the others are replaced according to their workloads' settings";
                context.event("LossesReleased", None, message.to_owned())
            }
            (None, None) | (Some(_), Some(_)) => return,
        };
        self.push_event(event);
    }

    /// Sets or removes the percentage of agents that may be lost at once.
    pub(crate) fn set_loss_limit(&mut self, percent: Option<u32>) {
        self.records.loss_limit = percent;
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
    if template.has_local_data() {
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
pub(super) fn fenced_after(grace: Millis) -> Millis {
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
