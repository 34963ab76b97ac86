//! Builds the rows and reads through which one seat sees the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::NODE_ATTRIBUTE;
use kelson_model::resources::Amount;
use kelson_model::task::{ExitCause, StopReason, TaskState};
use kelson_scheduler_api::{
    AgentRow, Availability, Demand, Endpoint, Op, SeatId, SeatRows, SeatView, Suitable, TaskRow,
    TurnRequest, WorkloadRow,
};
use kelson_state::object::{Object, row_of};
use kelson_state::placement::{FreeDevices, attribute, replacement_agents};
use kelson_state::record::{Agent, Drain, Seat};
use kelson_state::{SeatTombstone, State, TaskRef};

use crate::per_agent::suitable_agents;
use crate::replacement_fit::capacity_flags;

/// A state as one seat reads it.
#[derive(Clone)]
pub struct StateView {
    /// The state, which is cheap to clone.
    pub state: State,
    /// The reading seat.
    pub seat: SeatId,
    /// Tasks with messages that this turn does not deliver.
    pub undelivered: BTreeSet<TaskId>,
    /// Workloads whose specifications are hidden, in addition to the skipped ones.
    pub hidden: BTreeSet<WorkloadId>,
}

impl SeatView for StateView {
    fn all_rows(&self) -> SeatRows {
        self.visible_rows(all_rows(&self.state, &self.seat))
    }

    fn row_count(&self) -> usize {
        let workloads =
            objects_of(&self.state, &self.seat).filter_map(|(_, object)| object.workload);
        workloads
            .map(|workload| 1 + self.state.count_tasks_of(workload))
            .sum()
    }

    fn spec(&self, workload: WorkloadId, generation: u64) -> Option<String> {
        let object = self.own(workload);
        let object = object.filter(|_| !self.hidden.contains(&workload));
        let object = object.filter(|object| !self.state.is_skipped(&self.seat, object))?;
        Some(
            self.state
                .scheduler_spec(object, object.generation_of(generation)?),
        )
    }

    fn name(&self, workload: WorkloadId) -> Option<String> {
        Some(self.own(workload)?.key.name.clone())
    }

    fn attributes(&self, agent: AgentId) -> Option<Arc<Vec<(String, String)>>> {
        let agent = self.agent(agent)?;
        let mut all: BTreeMap<String, String> = agent.attributes.iter().cloned().collect();
        // The kernel enforces capabilities; a new one must not change what schedulers read.
        all.retain(|name, _| Capability::named(name).is_none());
        all.extend(
            attribute(agent, NODE_ATTRIBUTE)
                .map(|name| (NODE_ATTRIBUTE.to_owned(), name.to_owned())),
        );
        Some(Arc::new(all.into_iter().collect()))
    }

    fn devices(&self, agent: AgentId, resource: &str) -> Vec<Amount> {
        let free = self.agent(agent).map(|agent| FreeDevices::new(agent));
        free.map(|free| free.amounts(resource)).unwrap_or_default()
    }

    fn device_ids(&self, agent: AgentId, resource: &str) -> Vec<String> {
        let free = self.agent(agent).map(|agent| FreeDevices::new(agent));
        free.map(|free| free.ids(resource)).unwrap_or_default()
    }

    fn exit_reason(&self, task: TaskId) -> Option<String> {
        let task = self.state.tasks.get(task)?;
        let reason = task.exit().map(|it| &*it.reason).or(task.last_restart())?;
        (*task.seat() == self.seat).then(|| reason.to_owned())
    }

    fn endpoint(&self, task: TaskId) -> Option<Endpoint> {
        let task = self.state.tasks.get(task)?;
        let is_there = *task.seat() == self.seat && !task.state().is_terminal();
        let agent = self.state.agents.get(&task.agent()).filter(|_| is_there)?;
        Some(Endpoint {
            address: agent.description.address.clone(),
            ports: task.ports(),
        })
    }

    fn volumes(
        &self,
        workload: WorkloadId,
        generation: u64,
        template: u32,
    ) -> Vec<(u32, Option<AgentId>)> {
        let place = usize::try_from(template).unwrap_or(usize::MAX);
        let own = self.own(workload);
        let known = own.and_then(|object| {
            let template = object.generation_of(generation)?.templates.get(place)?;
            Some(replacement_agents(&self.state, object, template))
        });
        known.unwrap_or_default()
    }

    fn suitable_agents(&self, query: Suitable) -> Vec<(AgentId, bool)> {
        let place = usize::try_from(query.template).unwrap_or(usize::MAX);
        let known = self.own(query.workload).and_then(|object| {
            let template = object
                .generation_of(query.generation)?
                .templates
                .get(place)?;
            let agents = suitable_agents(&self.state, &object.key, template, query.after);
            Some(agents.take(query.most).collect())
        });
        known.unwrap_or_default()
    }

    fn capacity_flags(&self, query: Suitable, agents: &[(AgentId, bool)]) -> Vec<u32> {
        let object = self.own(query.workload).filter(|_| !agents.is_empty());
        let flags =
            object.and_then(|it| capacity_flags(&self.state, &self.seat, it, query, agents));
        flags.unwrap_or_default()
    }

    fn is_status_unchanged(&self, status: &Op) -> bool {
        let Op::SetStatus {
            workload,
            generation,
            health,
            rollout,
            reason,
            message,
        } = status
        else {
            return false;
        };
        self.own(*workload).is_some_and(|object| {
            let current = &object.status;
            (current.generation, current.health, current.rollout)
                == (*generation, *health, *rollout)
                && current.reason == *reason
                && current.message == *message
        })
    }

    fn demand(&self) -> Arc<Vec<Demand>> {
        let seat = self.state.seats.get(&self.seat);
        seat.map(|seat| Arc::clone(&seat.demand))
            .unwrap_or_default()
    }
}

impl StateView {
    /// What a seat reads when only its isolated workloads are hidden.
    pub fn new(state: &State, seat: &SeatId) -> Self {
        let isolated = state
            .seats
            .get(seat)
            .into_iter()
            .flat_map(|it| &it.isolated);
        Self {
            state: state.clone(),
            seat: seat.clone(),
            undelivered: BTreeSet::new(),
            hidden: isolated.map(|(workload, _)| *workload).collect(),
        }
    }

    /// Whether even the rows and state of a workload are hidden, since they trigger its removal.
    fn hides_entirely(&self, workload: WorkloadId) -> bool {
        self.hidden.contains(&workload)
            && self
                .state
                .object_of(workload)
                .is_none_or(|it| it.is_removed)
    }

    /// Gives a request the state that is visible in this view, and the limit that applies to it.
    pub(crate) fn fill_state(&self, request: &mut TurnRequest) {
        let Some(seat) = self.state.seats.get(&self.seat) else {
            return;
        };
        let mut visible = Seat::clone(seat);
        for workload in self.hidden.iter().filter(|it| self.hides_entirely(**it)) {
            visible.delete_state_of(*workload);
        }
        request.limits.state.0 = self.state.state_limit(&visible);
        request.pairs = visible.pairs;
    }

    /// The rows as the scheduler sees them.
    pub(crate) fn visible_rows(&self, mut rows: SeatRows) -> SeatRows {
        if !self.hidden.is_empty() {
            rows.workloads.retain(|it| !self.hides_entirely(it.id));
            rows.tasks.retain(|it| !self.hides_entirely(it.workload));
        }
        self.hide_early_exits(rows)
    }

    /// Shows a terminated task as stopping until its last messages are delivered, because the
    /// reaction to its exit may depend on them.
    fn hide_early_exits(&self, mut rows: SeatRows) -> SeatRows {
        for task in &self.undelivered {
            let place = rows.tasks.binary_search_by_key(task, |row| row.id);
            let row = place.ok().and_then(|place| rows.tasks.get_mut(place));
            if let Some(row) = row.filter(|row| row.state.is_terminal() && !row.is_gone) {
                (row.state, row.exit_code) = (TaskState::Stopping, None);
            }
        }
        rows
    }

    /// An agent that may serve the seat that reads, or runs its tasks.
    fn agent(&self, id: AgentId) -> Option<&Arc<Agent>> {
        let agent = self.state.agents.get(&id)?;
        let serves = || {
            let mut tasks = self.state.tasks_on(id);
            tasks.any(|task| *task.seat() == self.seat)
        };
        (agent.is_schedulable() || serves()).then_some(agent)
    }

    /// The object of a workload, where it belongs to the seat that reads.
    fn own(&self, workload: WorkloadId) -> Option<&Arc<Object>> {
        let object = self.state.object_of(workload)?;
        self.state
            .is_of_seat(&object.key, &self.seat)
            .then_some(object)
    }
}

/// The changes for one seat.
#[derive(Debug, Clone, Default)]
pub(crate) struct Changes {
    /// Objects that were written.
    pub(crate) objects: BTreeSet<ObjectKey>,
    /// Tasks that were written.
    pub(crate) tasks: BTreeSet<TaskId>,
    /// Agents that were written.
    pub(crate) agents: BTreeSet<AgentId>,
    /// Whether its framework, which has no row, was written.
    pub(crate) is_framework_new: bool,
    /// The deleted rows.
    pub(crate) gone: BTreeSet<SeatTombstone>,
}

impl Changes {
    /// Merges in other changes.
    pub(crate) fn add(&mut self, other: &Self) {
        self.objects.extend(other.objects.iter().cloned());
        self.tasks.extend(other.tasks.iter().copied());
        self.agents.extend(other.agents.iter().copied());
        self.gone.extend(other.gone.iter().copied());
        self.is_framework_new |= other.is_framework_new;
    }
}

/// All rows of a seat: its workloads, their tasks, and the agents that run them.
pub(crate) fn all_rows(state: &State, seat: &SeatId) -> SeatRows {
    let mut changes = Changes::default();
    for (key, object) in objects_of(state, seat) {
        changes.objects.insert(key.clone());
        let workload = object.workload.iter();
        let tasks = workload.flat_map(|workload| state.tasks_of(*workload));
        changes.tasks.extend(tasks.map(|task| task.id()));
    }
    rows_of(state, seat, &changes, &[])
}

/// The objects that a seat schedules.
pub(crate) fn objects_of<'a>(
    state: &'a State,
    seat: &'a SeatId,
) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Object>)> {
    let framework = state.frameworks.get(&seat.framework);
    let description = framework.and_then(|framework| framework.description.as_ref());
    let kinds = description.into_iter().flat_map(|known| &known.kinds);
    kinds.flat_map(move |kind| {
        let first = ObjectKey::new(&kind.kind, seat.namespace.clone(), "");
        let of_kind = state
            .objects
            .range(first..)
            .take_while(move |(key, _)| key.kind == kind.kind && key.namespace == seat.namespace);
        of_kind.filter(move |(key, _)| state.is_of_seat(key, seat))
    })
}

/// The rows for these changes and offered agents. A deleted row appears with its `gone` flag.
pub(crate) fn rows_of(
    state: &State,
    seat: &SeatId,
    changes: &Changes,
    offered: &[AgentId],
) -> SeatRows {
    let mut tasks: Vec<TaskRow> = Vec::with_capacity(changes.tasks.len());
    let mut foreign: BTreeMap<WorkloadId, bool> = BTreeMap::new();
    let mut agents: BTreeSet<AgentId> = offered.iter().chain(&changes.agents).copied().collect();
    let mut workloads = BTreeMap::new();
    let is_own = |workload: WorkloadId| {
        state
            .object_of(workload)
            .is_some_and(|object| state.is_of_seat(&object.key, seat))
    };
    for object in changes
        .objects
        .iter()
        .filter_map(|key| state.objects.get(key))
    {
        let Some(workload) = object.workload else {
            continue;
        };
        let own = Some(object).filter(|_| is_own(workload));
        let row = own
            .and_then(|object| workload_row(state, object))
            .unwrap_or_else(|| gone_workload(workload));
        workloads.insert(workload, row);
    }
    for id in &changes.tasks {
        match state.tasks.get(*id).filter(|task| task.seat() == seat) {
            Some(task) => {
                tasks.push(task_row(state, task));
                agents.insert(task.agent());
                foreign
                    .entry(task.workload())
                    .or_insert_with(|| !is_own(task.workload()));
            }
            None => tasks.push(gone_task(*id)),
        }
    }
    for (workload, _) in foreign.into_iter().filter(|(_, is_foreign)| *is_foreign) {
        workloads.insert(workload, gone_workload(workload));
    }
    for tombstone in &changes.gone {
        match tombstone {
            SeatTombstone::Workload(id) if !is_own(*id) => {
                workloads.insert(*id, gone_workload(*id));
            }
            SeatTombstone::Task(id, _)
                if state.tasks.get(*id).is_none_or(|task| task.seat() != seat) =>
            {
                tasks.push(gone_task(*id));
            }
            // It has come back since.
            SeatTombstone::Workload(_) | SeatTombstone::Task(..) => {}
        }
    }
    tasks.sort_by_key(|row| row.id);
    tasks.dedup_by_key(|row| row.id);
    SeatRows {
        workloads: workloads.into_values().collect(),
        tasks,
        agents: agents
            .iter()
            .filter_map(|id| state.agents.get(id))
            .map(|agent| agent_row(agent, &seat.namespace))
            .collect(),
    }
}

pub(crate) fn workload_row(state: &State, object: &Object) -> Option<WorkloadRow> {
    let framework = state.framework_for(&object.key.kind, &object.key.namespace)?;
    let (kind, _) = framework.kind(&object.key.kind)?;
    row_of(object, kind)
}

fn gone_workload(id: WorkloadId) -> WorkloadRow {
    WorkloadRow {
        id,
        generation: 0,
        good_generation: 0,
        quarantined_generation: 0,
        template_id: 0,
        good_template_id: 0,
        generation_since: kelson_model::time::ClusterTime(0),
        kind: 0,
        is_gone: true,
    }
}

fn task_row(state: &State, task: TaskRef<'_>) -> TaskRow {
    let cause = task.exit().and_then(|exit| exit.cause);
    TaskRow {
        id: task.id(),
        workload: task.workload(),
        generation: task.generation(),
        template: task.template(),
        template_id: task.template_id(),
        slot: task.slot(),
        agent: task.agent(),
        state: task.state(),
        health: task.health(),
        is_ready: task.is_ready(),
        is_stop_requested: task.stop().is_some(),
        is_stopped_manually: task.is_stopped_manually(),
        is_out_of_memory: task.exit().is_some_and(|exit| exit.oom),
        is_agent_lost: cause.is_some_and(ExitCause::is_agent_loss)
            || task.stop().is_some_and(|stop| {
                matches!(stop.reason, StopReason::Drained | StopReason::Preempted)
            }),
        is_port_taken: task.is_port_taken(),
        is_node_unfit: task.is_node_unfit(),
        is_gone: task.is_forgotten(),
        state_since: task.state_since(),
        healthy_since: task.healthy_since(),
        deadline: state.eviction_deadline(task),
        exit_code: task.exit().and_then(|exit| exit.code),
        attempts: if task.is_refused() {
            task.refusals().saturating_add(1)
        } else {
            task.attempts()
        },
    }
}

fn gone_task(id: TaskId) -> TaskRow {
    TaskRow {
        id,
        workload: WorkloadId(0),
        generation: 0,
        template: 0,
        template_id: 0,
        slot: 0,
        agent: AgentId(0),
        state: kelson_model::task::TaskState::Lost,
        health: kelson_model::task::CheckState::Unknown,
        is_ready: false,
        is_stop_requested: false,
        is_stopped_manually: false,
        is_out_of_memory: false,
        is_agent_lost: false,
        is_port_taken: false,
        is_node_unfit: false,
        is_gone: true,
        state_since: kelson_model::time::ClusterTime(0),
        healthy_since: None,
        deadline: None,
        exit_code: None,
        attempts: 0,
    }
}

fn agent_row(agent: &Agent, namespace: &Namespace) -> AgentRow {
    let drain = agent.drain.as_deref();
    let (state, since) = match (agent.state, drain) {
        (AgentState::Ready, None) => (Availability::Ready, agent.state_since),
        (AgentState::Ready, Some(drain)) => {
            (Availability::Draining, drain.since.max(agent.state_since))
        }
        (AgentState::Unreachable, _) => (Availability::Unreachable, agent.state_since),
        (AgentState::Gone, _) => (Availability::Gone, agent.state_since),
    };
    AgentRow {
        id: agent.id,
        state,
        since,
        deadline: drain.and_then(Drain::expires_at),
        total: agent.description.resources.clone(),
        free: agent.free_for(namespace),
        attributes: agent.attributes.clone(),
    }
}
