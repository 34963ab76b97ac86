//! Compares each workload before a simulated loss and after the recovery from it.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::discovery::ScopedName;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::loss::WorkloadLoss;
use kelson_model::object::ObjectKey;
use kelson_model::preview::{Launch, Step};
use kelson_model::task::{StopReason, TaskState};
use kelson_state::endpoints::slot_of;
use kelson_state::{State, TaskRef, desired_count};

use crate::explain::explain_waiting;
use crate::healing::is_reachable;
use crate::per_agent::is_per_agent;
use crate::round::RoundMemory;

const NOT_REPLACED: &str = "NotReplaced";

/// The two ends of a simulation.
pub(super) struct Outcome<'a> {
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) lost: &'a BTreeSet<AgentId>,
    pub(super) memory: &'a RoundMemory,
    pub(super) has_quorum: bool,
}

impl Outcome<'_> {
    /// The affected workloads, worst first, and their replacements.
    pub(super) fn workloads(&self, steps: Step) -> (Vec<WorkloadLoss>, Vec<Launch>) {
        let preempted = steps
            .stops
            .iter()
            .filter(|it| it.reason == StopReason::Preempted);
        let preempted = preempted.filter_map(|it| {
            self.before
                .tasks
                .get(it.id.as_ref()?.parse::<TaskId>().ok()?)
        });
        let on_nodes = self.lost.iter().flat_map(|id| self.before.tasks_on(*id));
        let mut affected: BTreeMap<&ObjectKey, Vec<TaskRef<'_>>> = BTreeMap::new();
        for task in on_nodes.chain(preempted).filter(is_instance) {
            affected.entry(task.object()).or_default().push(task);
        }
        // A slot can be launched more than once, as by the runs of a CronJob.
        let mut launches: BTreeMap<ObjectKey, BTreeMap<String, Launch>> = BTreeMap::new();
        for launch in steps
            .launches
            .into_iter()
            .filter(|it| affected.contains_key(&it.workload))
        {
            launches
                .entry(launch.workload.clone())
                .or_default()
                .insert(launch.task.clone(), launch);
        }
        let all = affected
            .iter()
            .filter_map(|(key, lost)| self.workload(lost, launches.get(*key)));
        let mut all: Vec<WorkloadLoss> = all.collect();
        all.sort_by_key(|it| (!it.stays_down, !it.down, it.unplaced == 0));
        (
            all,
            launches
                .into_values()
                .flat_map(BTreeMap::into_values)
                .collect(),
        )
    }

    fn workload(
        &self,
        lost: &[TaskRef<'_>],
        launches: Option<&BTreeMap<String, Launch>>,
    ) -> Option<WorkloadLoss> {
        let (key, workload) = (lost.first()?.object(), lost.first()?.workload());
        let old: Vec<TaskRef<'_>> = self
            .before
            .live_tasks_of(workload)
            .filter(is_instance)
            .collect();
        let slots: BTreeSet<u32> = old.iter().map(|it| it.slot()).collect();
        let serves = |it: &TaskRef<'_>| {
            it.state() == TaskState::Running
                && it.is_ready()
                && is_reachable(self.after, *it)
                && !self.is_cut_off(*it)
        };
        let is_live = |it: &TaskRef<'_>| {
            self.after
                .tasks
                .get(it.id())
                .is_some_and(|it| !it.state().is_terminal())
        };
        let new = self.after.live_tasks_of(workload).filter(is_instance);
        let new: Vec<TaskRef<'_>> = new.filter(|it| it.id() > self.before.last_task).collect();

        // A scheduler may reuse a slot, or choose another one.
        let mut other_slots = new.iter().filter(|it| !slots.contains(&it.slot()));
        let mut missing = lost.to_vec();
        missing.retain(|task| {
            let is_relaunched = launches.is_some_and(|it| it.contains_key(&task.name()));
            !is_relaunched && (is_live(task) || other_slots.next().is_none())
        });
        let is_per_agent = is_per_agent(self.before, key);
        // The surge of a rollout or a drain is not replaced, and not missed either.
        let desired = self
            .after
            .objects
            .get(key)
            .and_then(|it| desired_count(self.after, it));
        let left = self
            .after
            .live_tasks_of(workload)
            .filter(|it| is_instance(it) && is_reachable(self.after, *it))
            .count();
        if !is_per_agent && desired.is_some_and(|it| left as u64 >= it) {
            missing.retain(|it| self.obstacle(*it, is_live(it)).0 != NOT_REPLACED);
        }
        // A batch task without ports is delayed, but has no clients.
        let is_batch = matches!(key.kind.as_str(), "Job" | "CronJob")
            && old.iter().all(|it| it.port_numbers().is_empty());
        let (reason, mut message) = match missing.first() {
            None => fixed("Replaced", "its tasks are replaced on other nodes"),
            Some(_) if is_per_agent => fixed("PerAgent", "it runs one task on each node"),
            Some(task) => self.obstacle(*task, is_live(task)),
        };
        let mut remaining = old
            .iter()
            .chain(&new)
            .filter(|it| is_reachable(self.after, **it));
        if let Some(task) = remaining.find(|it| self.is_cut_off(**it)) {
            message = format!(
                "{message}; other nodes cannot reach {} on {}",
                task.name(),
                task.agent()
            );
        }
        Some(WorkloadLoss {
            kind: key.kind.clone(),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            tasks: old.len(),
            lost: lost.len(),
            replaced: lost.len() - missing.len(),
            unplaced: if is_per_agent { 0 } else { missing.len() },
            down: !is_batch && !is_up(self.before, key, old.iter().copied().filter(serves)),
            stays_down: !is_batch
                && !is_up(
                    self.after,
                    key,
                    old.iter()
                        .chain(&new)
                        .copied()
                        .filter(serves)
                        .filter(is_live),
                ),
            reason,
            message,
        })
    }

    /// Whether a network fault keeps traffic from a task. A replacement on that node is assumed to
    /// share the fault.
    fn is_cut_off(&self, task: TaskRef<'_>) -> bool {
        let fault = self
            .before
            .agents
            .get(&task.agent())
            .and_then(|it| it.network_fault());
        let is_new = task.id() > self.before.last_task;
        !task.port_numbers().is_empty() && fault.is_some_and(|it| is_new || it.affects(task.id()))
    }

    /// Why a task has no replacement. `is_kept` means that it was never marked lost.
    fn obstacle(&self, task: TaskRef<'_>, is_kept: bool) -> (String, String) {
        let (state, losses) = (self.after, self.after.losses());
        let timeout = state
            .agents
            .get(&task.agent())
            .and_then(|it| state.lost_at(it, task));
        let seat = state.seats.get(task.seat());
        let demand = seat.and_then(|it| {
            it.demand
                .iter()
                .find(|it| it.workload == task.workload() && it.count > 0)
        });
        if !self.has_quorum {
            fixed(
                "NoQuorum",
                "nothing is replaced without a quorum of members",
            )
        } else if !self.lost.contains(&task.agent()) {
            fixed(
                "Preempted",
                "replacements with a higher priority take its capacity",
            )
        } else if state
            .volumes_of_slot(task.object(), task.slot())
            .chain(state.shared_volumes_of(task))
            .next()
            .is_some()
        {
            fixed("VolumeLost", "it waits for the node with its volume")
        } else if is_kept && timeout.is_none() {
            fixed(
                "NeverReplaced",
                "it waits for its node, or for `kelson agents gone`",
            )
        } else if losses.ready == 0 {
            fixed("NoAgents", "no agent is left")
        } else if is_kept && losses.is_healing() {
            fixed(
                "NoCapacity",
                "no remaining node has free capacity within its constraints and quota",
            )
        } else if is_kept && losses.exceed_limit() {
            fixed(
                "LossLimit",
                "the loss exceeds `kelson agents limit`, which suspends replacement",
            )
        } else if let Some(pause) = self.memory.pauses().get(task.seat()) {
            fixed(
                "SchedulerPaused",
                &format!("its scheduler has failed: {}", pause.error),
            )
        } else if let Some(demand) = demand {
            let why = explain_waiting(state, self.memory, task.seat(), demand);
            (why.reason, why.message)
        } else {
            fixed(NOT_REPLACED, "its scheduler launches no replacement")
        }
    }
}

/// Whether any task serves, including each primary that the workload publishes as a subset.
fn is_up<'a>(state: &State, key: &ObjectKey, serving: impl Iterator<Item = TaskRef<'a>>) -> bool {
    let serving: Vec<TaskRef<'a>> = serving.collect();
    let Some(workload) = serving.first().map(|it| it.workload()) else {
        return false;
    };
    let service = state.services.get(&ScopedName::from_key(key));
    let subsets = service
        .filter(|it| it.workload == workload)
        .into_iter()
        .flat_map(|it| &it.subsets);
    let mut primaries = subsets.filter(|(label, _)| label.rsplit('-').next() == Some("primary"));
    primaries.all(|(_, subset)| serving.iter().any(|it| subset.slots.contains(&it.slot())))
}

/// Whether a task is meant to run, and is not a sidecar.
fn is_instance(task: &TaskRef<'_>) -> bool {
    !task.state().is_terminal() && task.stop().is_none() && slot_of(*task) == task.slot()
}

fn fixed(reason: &str, message: &str) -> (String, String) {
    (reason.to_owned(), message.to_owned())
}
