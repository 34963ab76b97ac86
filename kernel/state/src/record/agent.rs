//! Agent records, including drains and preemption claims.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::agent::{AgentDescription, AgentState, DEPARTING, EPHEMERAL, SIMULATED};
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::namespace::Reservation;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::resources::{Amount, Resources};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::Demand;
use serde::Deserialize;

/// One agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Agent {
    /// Its permanent ID.
    pub id: AgentId,
    /// Binds the id to the agent's data directory.
    pub token: Arc<str>,
    /// The agent whose connections carry this one's session too, because both joined with one key.
    #[serde(default)]
    pub speaker: Option<AgentId>,
    /// Increases with each start of the agent.
    pub incarnation: u64,
    /// Sessions that began before this entry are invalid.
    #[serde(default)]
    pub session: Index,
    /// Its self-description.
    pub description: Arc<AgentDescription>,
    /// Its attributes as schedulers see them.
    pub attributes: Arc<Vec<(String, String)>>,
    /// Whether it can be reached.
    pub state: AgentState,
    /// When it entered that state.
    pub state_since: ClusterTime,
    /// `state_since` in wall time, for display.
    #[serde(default)]
    pub state_at: WallTime,
    /// Whether its loss has been processed: its tasks were replaced, or there were none to wait
    /// for. It then no longer counts towards the loss limit.
    #[serde(default)]
    pub is_written_off: bool,
    /// After a restore: whether it still belongs to the old cluster, or has rejoined but not yet
    /// reported its volumes. Until then its tasks are not marked lost automatically, and slots that
    /// may have volumes there get no new ones.
    #[serde(default)]
    pub is_awaited: bool,
    /// Present while it is drained.
    #[serde(default)]
    pub drain: Option<Arc<Drain>>,
    /// Present while it is cordoned.
    #[serde(skip)]
    pub cordon: Option<Arc<Cordon>>,
    /// Its eviction in progress, if any.
    #[serde(skip)]
    pub claim: Option<Arc<Claim>>,
    /// Capacity reserved for namespaces, descendants before their ancestors.
    #[serde(skip)]
    pub reservations: Vec<Reservation>,
    /// The resources in use.
    pub used: Resources,
    /// The ports that its tasks hold.
    pub used_ports: OrdMap<u16, TaskId>,
    /// How many of those ports are in its dynamic range.
    pub used_in_range: u32,
    /// The last dynamic port allocated, so that ports are not reused immediately.
    pub last_port: u16,
    /// Ports that other processes on its node use, each with the expiry of that report.
    #[serde(default)]
    pub taken_ports: OrdMap<u16, ClusterTime>,
    /// Until when its node is assumed to be unable to start tasks.
    #[serde(skip)]
    pub unfit_until: ClusterTime,
    /// The last report of its network proxy.
    pub proxy: Option<Arc<kelson_model::agent::ProxyReport>>,
    /// Its conditions and the results of its probes, if there are any.
    #[serde(skip)]
    pub health: Option<Arc<super::NodeHealth>>,
    /// The devices that its tasks hold.
    #[serde(skip)]
    pub used_devices: OrdMap<TaskId, Arc<Vec<HeldDevice>>>,
    /// Increases when capacity is freed on it or its description changes. A declined offer is
    /// repeated after that.
    #[serde(rename = "room_version")]
    pub capacity_version: u64,
}

impl Agent {
    /// Whether it accepts new tasks.
    pub fn is_schedulable(&self) -> bool {
        self.can_keep_tasks() && self.cordon.is_none()
    }

    /// Whether `kelson simulate` runs it. Older releases set no attribute, but use the agent's name
    /// as its token.
    pub fn is_simulated(&self) -> bool {
        let AgentDescription {
            name, attributes, ..
        } = &*self.description;
        attributes.contains_key(SIMULATED) || name.starts_with("simulated") && *self.token == **name
    }

    /// Whether the kernel has cordoned it because it is simulated and there are real agents.
    pub fn is_idle_simulation(&self) -> bool {
        let cordon = self.cordon.as_ref();
        cordon.is_some_and(|it| it.reason == Cordon::SIMULATION) && self.is_simulated()
    }

    /// Whether it was started with `--ephemeral`.
    pub fn is_ephemeral(&self) -> bool {
        let value = self.description.attributes.get(EPHEMERAL);
        value.is_some_and(|it| it == "true")
    }

    /// How long its tasks have to move, if it is ephemeral and has announced its shutdown.
    pub fn departure(&self) -> Option<Millis> {
        let value = self.description.attributes.get(DEPARTING)?;
        value.parse().ok().filter(|_| self.is_ephemeral())
    }

    /// Whether its running tasks can stay.
    pub fn can_keep_tasks(&self) -> bool {
        self.state == AgentState::Ready && self.drain.is_none()
    }

    /// Whether its tasks use more than it provides, because its resources have shrunk.
    pub fn is_overcommitted(&self) -> bool {
        !self.description.resources.fits(&self.used)
    }

    /// Its free resources; zero while it is unschedulable or overcommitted.
    pub fn free(&self) -> Resources {
        if self.is_schedulable() && !self.is_overcommitted() {
            self.description.resources.minus(&self.used)
        } else {
            Resources::default()
        }
    }

    /// How many ports of its range are free.
    pub fn free_ports(&self) -> u32 {
        self.description
            .ports
            .count()
            .saturating_sub(self.used_in_range)
    }
}

/// A device that a task holds, or a share of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldDevice {
    /// The resource that it belongs to.
    pub resource: String,
    /// The device's ID.
    pub id: String,
    /// The share held.
    pub share: Amount,
}

/// An operator's decision that an agent gets no new tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cordon {
    /// Who made it.
    pub by: Principal,
    /// The reason, which may be empty.
    pub reason: String,
    /// When it was made.
    pub at: WallTime,
}

impl Cordon {
    /// The reason for cordoning a simulated agent.
    pub(crate) const SIMULATION: &str = "simulated without --take-tasks, beside real agents";
}

/// An operator's decision to stop offering an agent and move its tasks off.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// Who started it.
    pub by: Principal,
    /// The reason, which may be empty.
    pub reason: String,
    /// When it started.
    pub since: ClusterTime,
    /// `since` in wall time, for display.
    pub at: WallTime,
    /// The time after which the kernel stops the remaining tasks; `None` means never.
    pub deadline: Option<Millis>,
}

impl Drain {
    /// The reason for draining an ephemeral agent.
    pub(crate) const SHUTDOWN: &str = "the node is shutting down";

    /// Whether an ephemeral agent has started it.
    pub(crate) fn is_for_shutdown(&self) -> bool {
        self.reason == Self::SHUTDOWN && self.by == Principal::kernel()
    }

    /// When the kernel stops the remaining tasks.
    pub fn expires_at(&self) -> Option<ClusterTime> {
        self.deadline.map(|span| self.since.after(span))
    }
}

/// An eviction on an agent, with the reservation of the capacity that it frees. Until it is used or
/// released, other tasks go there only if they fit nowhere else (see the allocator's backfill).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The preemptor. Without one, the claim enforces a quota if `deadline` precedes `until`, and
    /// otherwise rebalances.
    pub workload: Option<WorkloadId>,
    /// The preemptor's template index.
    pub template: u32,
    /// The number of the preemptor's tasks.
    pub count: u32,
    /// The victims.
    pub leaving: Vec<TaskId>,
    /// When the kernel stops the remaining victims, unless the claim expires then.
    pub deadline: ClusterTime,
    /// When the claim expires.
    pub until: ClusterTime,
}

impl Claim {
    /// Whether the remaining victims are stopped at the deadline.
    pub(crate) fn stops_tasks(&self) -> bool {
        self.deadline < self.until
    }

    /// Whether it enforces a namespace's quota.
    pub fn is_for_quota(&self) -> bool {
        self.workload.is_none() && self.stops_tasks()
    }

    /// Whether it is for the tasks of a demand.
    pub fn is_for(&self, demand: &Demand) -> bool {
        let is_same_template =
            (self.workload, self.template) == (Some(demand.workload), demand.template);
        is_same_template && !demand.spares_others
    }
}
