//! Agent records, including drains and preemption claims.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::agent::{AgentDescription, AgentState};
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
    /// Names it for ever.
    pub id: AgentId,
    /// Binds the id to the agent's data directory.
    pub token: Arc<str>,
    /// The agent whose connections speak for it as well: both have joined with one key.
    #[serde(default)]
    pub speaker: Option<AgentId>,
    /// Grows with each start of the agent.
    pub incarnation: u64,
    /// The entry since which its sessions count.
    #[serde(default)]
    pub session: Index,
    /// What it says about itself.
    pub description: Arc<AgentDescription>,
    /// Its attributes as schedulers see them.
    pub attributes: Arc<Vec<(String, String)>>,
    /// Whether it can be reached.
    pub state: AgentState,
    /// Since when.
    pub state_since: ClusterTime,
    /// The same, for people.
    #[serde(default)]
    pub state_at: WallTime,
    /// Whether its loss is settled: nothing that ran there was left to wait for any more, or was
    /// replaced. It does not count among those that went at once.
    #[serde(default)]
    pub is_written_off: bool,
    /// Whether it belongs to another cluster still, with whose state this one has begun, or has
    /// come over and not said yet which volumes it has. Nothing there counts as lost by itself
    /// before, and no slot is given new volumes that may have some there.
    #[serde(default)]
    pub is_awaited: bool,
    /// Who wants its tasks to move off, and why; absent: nobody.
    #[serde(default)]
    pub drain: Option<Arc<Drain>>,
    /// Present while it is cordoned.
    #[serde(skip)]
    pub cordon: Option<Arc<Cordon>>,
    /// Room that it makes for somebody; absent: for nobody.
    #[serde(skip)]
    pub claim: Option<Arc<Claim>>,
    /// Room that it keeps for namespaces, those within others first.
    #[serde(skip)]
    pub reservations: Vec<Reservation>,
    /// What its tasks take.
    pub used: Resources,
    /// The ports that its tasks hold.
    pub used_ports: OrdMap<u16, TaskId>,
    /// How many of them stand in its own range.
    pub used_in_range: u32,
    /// The port of its range that was given last, so that a port is not used again at once.
    pub last_port: u16,
    /// Ports that its machine uses for something else, and until when that is believed.
    #[serde(default)]
    pub taken_ports: OrdMap<u16, ClusterTime>,
    /// Until when it is believed that its machine can start no task.
    #[serde(skip)]
    pub unfit_until: ClusterTime,
    /// The last report of its network proxy.
    pub proxy: Option<Arc<kelson_model::agent::ProxyReport>>,
    /// The devices that its tasks hold.
    #[serde(skip)]
    pub used_devices: OrdMap<TaskId, Arc<Vec<HeldDevice>>>,
    /// How often room was made on it or its description changed: a declined offer is shown again
    /// after that.
    pub room_version: u64,
}

impl Agent {
    /// Whether new tasks may go there.
    pub fn takes_tasks(&self) -> bool {
        self.keeps_tasks() && self.cordon.is_none()
    }

    /// Whether its running tasks can stay.
    pub fn keeps_tasks(&self) -> bool {
        self.state == AgentState::Ready && self.drain.is_none()
    }

    /// Whether its tasks hold more than it gives, since it gives less than it did.
    pub fn is_overfull(&self) -> bool {
        !self.description.resources.fits(&self.used)
    }

    /// What is free on it; nothing while it takes no tasks, or its tasks hold more than it gives.
    pub fn free(&self) -> Resources {
        if self.takes_tasks() && !self.is_overfull() {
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
    /// Which it is.
    pub id: String,
    /// How much of it.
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

/// A person's word that an agent is offered no more and its tasks move off.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// Whose.
    pub by: Principal,
    /// Why; may be empty.
    pub reason: String,
    /// Since when.
    pub since: ClusterTime,
    /// The same, for people.
    pub at: WallTime,
    /// How long after that the kernel ends what is left; absent: it does not.
    pub deadline: Option<Millis>,
}

impl Drain {
    /// When the kernel ends what is left.
    pub fn ends(&self) -> Option<ClusterTime> {
        self.deadline.map(|span| self.since.after(span))
    }
}

/// Room that an agent makes. Until it is taken or given up, others go there only where they find
/// no other place (`allocator/passing.rs`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Whose tasks it is for; absent: nobody's. Those that leave are beyond a limit then, where
    /// `deadline` comes before `until`, and else only stand better elsewhere.
    pub workload: Option<WorkloadId>,
    /// From which template.
    pub template: u32,
    /// For how many.
    pub count: u32,
    /// The tasks that give way.
    pub leaving: Vec<TaskId>,
    /// When the kernel ends those that are left, unless it is given up then.
    pub deadline: ClusterTime,
    /// When it is given up at the latest.
    pub until: ClusterTime,
}

impl Claim {
    /// Whether those that are left at its deadline are ended.
    pub(crate) fn ends_tasks(&self) -> bool {
        self.deadline < self.until
    }

    /// Whether those that leave do so for the limit of a namespace.
    pub fn is_for_limit(&self) -> bool {
        self.workload.is_none() && self.ends_tasks()
    }

    /// Whether it is for the tasks of a demand.
    pub fn is_for(&self, demand: &Demand) -> bool {
        let is_its = (self.workload, self.template) == (Some(demand.workload), demand.template);
        is_its && !demand.spares_others
    }
}
