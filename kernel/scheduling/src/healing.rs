//! Heals a mass failure: selects the tasks on unreachable agents that are replaced next.
//!
//! *Flow:* once a second, the instances whose `replaceAfter` has passed are ordered by urgency and
//! placed on a copy of the free capacity. Those that fit are marked lost, and their schedulers
//! replace them. *Guarantees:* an instance that fits nowhere is kept, because it may still run.
//! *Caveats:* the capacity is not reserved, so a commit in the same moment can take it.

mod batch;
pub(crate) mod instances;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::id::WorkloadId;
use kelson_model::quantity::Millis;
use kelson_model::task::{CheckState, TaskState};
use kelson_model::time::ClusterTime;
use kelson_state::command::HealTasks;
use kelson_state::endpoints::slot_of;
use kelson_state::{State, TaskRef};

use self::batch::{Admission, Batch};
use self::instances::{Instance, by_workload, units};
use crate::per_agent::is_per_agent;

/// The time between batches.
pub const INTERVAL: Millis = Millis(1000);
/// The instances in one batch, for each reachable agent.
const INSTANCES_PER_AGENT: u64 = 2;
/// Maximum number of instances in one batch.
const MAX_INSTANCES: u64 = 1000;
/// How long capacity is left for a lost task whose scheduler has not replaced it.
const REPLACEMENT_WINDOW: Millis = Millis(10_000);

/// The leader's state between batches.
#[derive(Debug, Default)]
pub struct Healer {
    next: ClusterTime,
}

impl Healer {
    /// The next batch, if one is due and not empty.
    pub fn plan(&mut self, state: &State, now: ClusterTime) -> Option<HealTasks> {
        if now < self.next || !state.losses().is_healing() {
            return None;
        }
        let batch = plan_batch(state, now);
        if batch.tasks.is_empty() {
            return None;
        }
        self.next = now.after(INTERVAL);
        Some(batch)
    }
}

fn plan_batch(state: &State, now: ClusterTime) -> HealTasks {
    let unreachable = || {
        let agents = state.agents_with_deadlines();
        let agents = agents.filter(|it| it.state == AgentState::Unreachable);
        agents.flat_map(|it| state.tasks_on(it.id))
    };
    let mut queue = Vec::new();
    for (workload, all) in by_workload(unreachable().filter(|it| !it.state().is_terminal())) {
        // A per-agent task has no replacement elsewhere.
        let is_movable =
            |it: &Instance<'_>| it.is_obsolete() || !is_per_agent(state, it.main.object());
        let due = all
            .into_iter()
            .filter(|it| it.is_due(state, now) && is_movable(it));
        for (serving, unit) in (survivors(state, workload)..).zip(units(state, due.collect())) {
            let urgency = unit.first().map(|it| {
                let priority = state.priority_of(workload, it.main.template());
                (
                    serving > 0,
                    Reverse(priority),
                    serving,
                    it.main.port_numbers().is_empty(),
                )
            });
            queue.push((urgency, unit));
        }
    }
    let mut tasks = Vec::new();
    if queue.is_empty() {
        return HealTasks { tasks };
    }
    queue.sort_by_key(|(urgency, _)| *urgency);

    let mut batch = Batch::new(state);
    let is_recent = |it: &TaskRef<'_>| now.since(it.state_since()) < REPLACEMENT_WINDOW;
    let earlier = by_workload(
        unreachable()
            .filter(|it| awaits_replacement(state, *it))
            .filter(is_recent),
    );
    for instance in earlier.values().flatten() {
        batch.include_lost(instance);
    }
    let demands = state
        .seats
        .values()
        .flat_map(|seat| seat.demand.iter().map(|it| (&seat.id, it)));
    for (seat, demand) in demands.filter(|(_, it)| !earlier.contains_key(&it.workload)) {
        batch.set_aside(seat, demand);
    }

    let mut left = (state.losses().ready * INSTANCES_PER_AGENT).min(MAX_INSTANCES);
    for (_, unit) in queue {
        match batch.admit(&unit) {
            Admission::Admitted => {
                tasks.extend(unit.iter().flat_map(|it| &it.tasks).map(|it| it.id()))
            }
            Admission::NoCapacity => continue,
            // Less urgent instances must not take its capacity meanwhile.
            Admission::NextBatch => break,
        }
        left = left.saturating_sub(unit.len() as u64);
        if left == 0 {
            break;
        }
    }
    HealTasks { tasks }
}

/// The number of a workload's instances that serve or are starting on reachable agents.
fn survivors(state: &State, workload: WorkloadId) -> usize {
    let tasks = state.live_tasks_of(workload).filter(|task| {
        is_reachable(state, *task)
            && task.stop().is_none()
            && task.health() != CheckState::Unhealthy
    });
    tasks.map(slot_of).collect::<BTreeSet<u32>>().len()
}

/// Whether a task's agent is reachable.
pub(crate) fn is_reachable(state: &State, task: TaskRef<'_>) -> bool {
    state
        .agents
        .get(&task.agent())
        .is_some_and(|it| it.state == AgentState::Ready)
}

/// Whether healing has marked a task lost, and its slot is still empty.
fn awaits_replacement(state: &State, task: TaskRef<'_>) -> bool {
    let is_away = || {
        let agent = state.agents.get(&task.agent());
        agent.is_some_and(|it| it.state == AgentState::Unreachable && !it.is_written_off)
    };
    let newest = || {
        state
            .newest_of_slot(task.workload(), task.slot())
            .map(|it| it.id())
    };
    task.state() == TaskState::Lost
        && task.stop().is_none()
        && is_away()
        && newest() == Some(task.id())
}

/// Whether a workload is replacing tasks of a mass failure, for which it must not preempt.
pub(crate) fn is_replacing(state: &State, workload: WorkloadId) -> bool {
    state.losses().is_healing()
        && state
            .tasks_of(workload)
            .any(|it| awaits_replacement(state, it))
}
