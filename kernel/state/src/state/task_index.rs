//! Indexes tasks by workload, name, slot and agent, and counts them by seat. A query's cost is
//! proportional to its result.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::task::{CheckState, TaskState};
use kelson_scheduler_api::SeatId;

use crate::steps;
use crate::tasks::{Cold, Draft, Shape, Shapes, TaskRef, Tasks};

/// The lifecycle stage by which tasks are indexed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It has not terminated.
    Live,
    /// It has terminated.
    Terminated,
    /// It has terminated, and its scheduler has forgotten it.
    Forgotten,
}

impl Stage {
    fn for_task(task: TaskRef<'_>) -> Self {
        match (task.state().is_terminal(), task.is_forgotten()) {
            (false, _) => Self::Live,
            (true, false) => Self::Terminated,
            (true, true) => Self::Forgotten,
        }
    }
}

/// The task counts of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Tasks that have not terminated.
    pub live: u64,
    /// Running tasks.
    pub running: u64,
    /// Running tasks that are healthy.
    pub healthy: u64,
    /// Ready tasks whose checks are failing.
    pub failing: u64,
    /// Tasks that exited on their own with status 0.
    pub finished: u64,
    /// Running tasks of templates other than the first.
    pub others_running: u64,
    /// Those of them that are healthy.
    pub others_healthy: u64,
}

impl Counts {
    fn for_task(task: TaskRef<'_>) -> Self {
        let is_running = task.state() == TaskState::Running;
        let is_healthy = is_running && task.health() == CheckState::Healthy;
        Self {
            others_running: u64::from(is_running && task.template() > 0),
            others_healthy: u64::from(is_healthy && task.template() > 0),
            live: u64::from(!task.state().is_terminal()),
            running: u64::from(is_running),
            healthy: u64::from(is_healthy),
            failing: u64::from(task.is_failing_checks()),
            finished: u64::from(task.state() == TaskState::Finished),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            running: self.running + other.running,
            healthy: self.healthy + other.healthy,
            failing: self.failing + other.failing,
            finished: self.finished + other.finished,
            others_running: self.others_running + other.others_running,
            others_healthy: self.others_healthy + other.others_healthy,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            live: self.live.saturating_sub(other.live),
            running: self.running.saturating_sub(other.running),
            healthy: self.healthy.saturating_sub(other.healthy),
            failing: self.failing.saturating_sub(other.failing),
            finished: self.finished.saturating_sub(other.finished),
            others_running: self.others_running.saturating_sub(other.others_running),
            others_healthy: self.others_healthy.saturating_sub(other.others_healthy),
        }
    }
}

type SlotKey = (u32, TaskId);

const FIRST: TaskId = TaskId(0);
const LAST: TaskId = TaskId(u64::MAX);

/// The tasks of one workload.
#[derive(Debug, Clone, Default)]
struct WorkloadTasks {
    live: OrdSet<SlotKey>,
    ended: OrdSet<SlotKey>,
    forgotten: OrdSet<SlotKey>,
    /// The number of live tasks per agent, omitting zeros.
    agents: OrdMap<AgentId, u32>,
    counts: Counts,
    /// The last entry that marked its object changed. Ignored in comparisons.
    touched_at: Index,
    /// Shapes that new tasks may share. Ignored in comparisons.
    shapes: Shapes,
    /// The newest cold part, which other tasks may share. Ignored in comparisons.
    cold: Option<Arc<Cold>>,
}

impl PartialEq for WorkloadTasks {
    fn eq(&self, other: &Self) -> bool {
        let sorted = |one: &Self| {
            let Self {
                live,
                ended,
                forgotten,
                agents,
                ..
            } = one;
            (
                live.clone(),
                ended.clone(),
                forgotten.clone(),
                agents.clone(),
            )
        };
        sorted(self) == sorted(other) && self.counts == other.counts
    }
}

impl WorkloadTasks {
    fn stage(&mut self, stage: Stage) -> &mut OrdSet<SlotKey> {
        match stage {
            Stage::Live => &mut self.live,
            Stage::Terminated => &mut self.ended,
            Stage::Forgotten => &mut self.forgotten,
        }
    }

    fn enter(&mut self, stage: Stage, task: TaskRef<'_>) {
        self.stage(stage).insert((task.slot(), task.id()));
        if stage == Stage::Live {
            change_at(&mut self.agents, &task.agent(), |live| *live += 1);
        }
    }

    fn leave(&mut self, stage: Stage, task: TaskRef<'_>) {
        self.stage(stage).remove(&(task.slot(), task.id()));
        let agent = task.agent();
        if stage == Stage::Live
            && let Some(live) = self.agents.get_mut(&agent)
        {
            *live = live.saturating_sub(1);
            if *live == 0 {
                self.agents.remove(&agent);
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.live.is_empty() && self.ended.is_empty() && self.forgotten.is_empty()
    }
}

/// The tasks on one agent.
#[derive(Debug, Clone, Default, PartialEq)]
struct AgentTasks {
    tasks: OrdSet<TaskId>,
    live: u64,
}

/// Tasks by workload, agent and seat.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TaskIndex {
    workloads: OrdMap<WorkloadId, Arc<WorkloadTasks>>,
    /// The object name of each workload that has tasks, also if the object was deleted.
    names: OrdSet<(String, WorkloadId)>,
    agents: OrdMap<AgentId, Arc<AgentTasks>>,
    /// The number of live tasks per seat, omitting zeros.
    seats: OrdMap<Arc<SeatId>, u64>,
}

impl TaskIndex {
    pub(super) fn from_tasks(tasks: &Tasks) -> Self {
        let mut index = Self::default();
        for task in tasks.iter() {
            index.put(None, task, Index(0));
            if let Some(own) = index.workloads.get_mut(&task.workload()) {
                let own = Arc::make_mut(own);
                own.shapes.share(Shape::clone(task.shape()));
            }
        }
        index
    }

    /// Indexes a task, replacing its record `before`. Returns whether its object must be marked
    /// changed: the task counts changed for the first time in entry `at`.
    pub(super) fn put(
        &mut self,
        before: Option<TaskRef<'_>>,
        task: TaskRef<'_>,
        at: Index,
    ) -> bool {
        let is_live = |task: TaskRef<'_>| !task.state().is_terminal();
        let counted = |task: TaskRef<'_>| (task.state(), task.health());
        let (stage, stage_before) = (Stage::for_task(task), before.map(Stage::for_task));
        let counts_changed = before.map(counted) != Some(counted(task));
        let (mut needs_touch, mut is_first) = (false, false);
        let was_failing = before.is_some_and(TaskRef::is_failing_checks);
        if counts_changed || was_failing != task.is_failing_checks() || stage_before != Some(stage)
        {
            change_at(&mut self.workloads, &task.workload(), |own| {
                let own = Arc::make_mut(own);
                is_first = own.is_empty();
                if let Some(before) = stage_before.filter(|before| *before != stage) {
                    own.leave(before, task);
                }
                if stage_before != Some(stage) {
                    own.enter(stage, task);
                }
                let counts_before = before.map(Counts::for_task).unwrap_or_default();
                own.counts = own.counts.minus(counts_before).plus(Counts::for_task(task));
                if counts_changed {
                    needs_touch = own.touched_at != at;
                    own.touched_at = at;
                }
            });
        }
        // A rename rewrites all tasks of its workload in one entry.
        let renamed = before.filter(|it| it.object().name != task.object().name);
        if let Some(before) = renamed {
            self.names.remove(&name_entry(before));
        }
        if is_first || renamed.is_some() {
            self.names.insert(name_entry(task));
        }
        let was_live = before.is_some_and(is_live);
        if before.is_none() || was_live != is_live(task) {
            change_at(&mut self.agents, &task.agent(), |own| {
                let own = Arc::make_mut(own);
                if before.is_none() {
                    own.tasks.insert(task.id());
                }
                own.live = own.live.saturating_sub(u64::from(was_live)) + u64::from(is_live(task));
            });
        }
        let shape_before = before.filter(|_| was_live).map(TaskRef::shape);
        let shape = Some(task).filter(|task| is_live(*task)).map(TaskRef::shape);
        // They are usually the same.
        if shape_before != shape {
            if let Some(before) = shape_before {
                self.uncount(&before.seat);
            }
            if let Some(shape) = shape {
                change_at(&mut self.seats, &shape.seat, |live| *live += 1);
            }
        }
        needs_touch
    }

    pub(super) fn remove(&mut self, task: TaskRef<'_>) {
        let (workload, agent) = (task.workload(), task.agent());
        let is_live = !task.state().is_terminal();
        if let Some(own) = self.workloads.get_mut(&workload) {
            let own = Arc::make_mut(own);
            own.leave(Stage::for_task(task), task);
            own.counts = own.counts.minus(Counts::for_task(task));
            if own.is_empty() {
                self.workloads.remove(&workload);
                self.names.remove(&name_entry(task));
            }
        }
        if let Some(own) = self.agents.get_mut(&agent) {
            let own = Arc::make_mut(own);
            own.tasks.remove(&task.id());
            own.live = own.live.saturating_sub(u64::from(is_live));
            if own.tasks.is_empty() {
                self.agents.remove(&agent);
            }
        }
        if is_live {
            self.uncount(task.seat());
        }
    }

    fn uncount(&mut self, seat: &SeatId) {
        if let Some(live) = self.seats.get_mut(seat) {
            *live = live.saturating_sub(1);
            if *live == 0 {
                self.seats.remove(seat);
            }
        }
    }

    /// Finds a matching shape of a workload.
    pub(super) fn find_shape(
        &self,
        workload: WorkloadId,
        predicate: impl Fn(&Shape) -> bool,
    ) -> Option<Arc<Shape>> {
        self.workloads
            .get(&workload)?
            .shapes
            .find(predicate)
            .cloned()
    }

    /// Interns a shape.
    pub(super) fn share_shape(&mut self, shape: Shape) -> Arc<Shape> {
        let own = self.workloads.entry(shape.workload).or_default();
        Arc::make_mut(own).shapes.share(shape)
    }

    /// Makes a task share its workload's newest cold part if they are equal.
    pub(super) fn share_cold(&mut self, task: &mut Draft) {
        let workload = task.as_ref().workload();
        let Some(made) = task.cold_mut() else {
            return;
        };
        let own = self.workloads.entry(workload).or_default();
        match &own.cold {
            Some(known) if known == made => *made = Arc::clone(known),
            Some(_) | None => Arc::make_mut(own).cold = Some(Arc::clone(made)),
        }
    }

    /// How many tasks of a workload are shown to its scheduler.
    pub(super) fn visible_count(&self, workload: WorkloadId) -> usize {
        let own = self.workloads.get(&workload);
        own.map_or(0, |own| own.live.len() + own.ended.len())
    }

    pub(super) fn counts(&self, workload: WorkloadId) -> Counts {
        let own = self.workloads.get(&workload);
        own.map(|own| own.counts).unwrap_or_default()
    }

    /// The agents that have live tasks of a workload.
    pub(super) fn agents_of(&self, workload: WorkloadId) -> impl Iterator<Item = AgentId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| own.agents.keys().copied())
    }

    /// How many live tasks of a workload there are on an agent.
    pub(super) fn live_at(&self, workload: WorkloadId, agent: AgentId) -> u32 {
        let own = self.workloads.get(&workload);
        let live = own.and_then(|own| own.agents.get(&agent));
        live.copied().unwrap_or(0)
    }

    /// How many live tasks there are on an agent.
    pub(super) fn live_on(&self, agent: AgentId) -> u64 {
        self.agents.get(&agent).map_or(0, |own| own.live)
    }

    /// Whether a seat of this framework has a live task.
    pub(super) fn has_live_of(&self, framework: &ObjectKey) -> bool {
        let first = SeatId::first_of(framework);
        let mut from = self.seats.range::<_, SeatId>(&first..);
        from.next()
            .is_some_and(|(seat, _)| seat.framework == *framework)
    }

    /// The workloads whose tasks belong to an object of this name.
    pub(super) fn workloads_named(&self, name: &str) -> impl Iterator<Item = WorkloadId> + use<'_> {
        let bound = |id| (name.to_owned(), WorkloadId(id));
        let entries = self.names.range(bound(0)..=bound(u64::MAX));
        entries.map(|(_, workload)| *workload)
    }

    pub(super) fn of_workload(&self, workload: WorkloadId) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        let places = own.flat_map(|own| own.live.iter().chain(&own.ended).chain(&own.forgotten));
        places.map(visit)
    }

    pub(super) fn live_of_workload(
        &self,
        workload: WorkloadId,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| own.live.iter()).map(visit)
    }

    pub(super) fn forgotten_of_workload(
        &self,
        workload: WorkloadId,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| own.forgotten.iter()).map(visit)
    }

    pub(super) fn ended_of_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| [&own.ended, &own.forgotten])
            .flat_map(move |places| places.range(of_slot(slot)))
            .map(visit)
    }

    /// The tasks of a slot, live ones before terminated ones.
    pub(super) fn in_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| [&own.live, &own.ended, &own.forgotten])
            .flat_map(move |places| places.range(of_slot(slot)))
            .map(visit)
    }

    /// The newest task of a slot, in any state.
    pub(super) fn newest_of_slot(&self, workload: WorkloadId, slot: u32) -> Option<TaskId> {
        let own = self.workloads.get(&workload)?;
        [&own.live, &own.ended, &own.forgotten]
            .into_iter()
            // A slot is usually new and above all others, which is cheaper to check than searching
            // backwards.
            .filter(|places| places.get_max().is_some_and(|last| last.0 >= slot))
            .filter_map(|places| places.get_prev(&(slot, LAST)))
            .filter(|(of, _)| *of == slot)
            .map(visit)
            .max()
    }

    pub(super) fn on_agent(&self, agent: AgentId) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.agents.get(&agent).into_iter();
        own.flat_map(|own| own.tasks.iter().copied())
    }
}

/// Changes the value at a key, inserting the default if needed. For an existing key this takes one
/// lookup, whereas the entry API takes two.
fn change_at<K: Ord + Clone, V: Clone + Default>(
    map: &mut OrdMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V),
) {
    if let Some(known) = map.get_mut(key) {
        change(known);
        return;
    }
    let mut new = V::default();
    change(&mut new);
    map.insert(key.clone(), new);
}

fn name_entry(task: TaskRef<'_>) -> (String, WorkloadId) {
    (task.object().name.clone(), task.workload())
}

fn of_slot(slot: u32) -> std::ops::RangeInclusive<SlotKey> {
    (slot, FIRST)..=(slot, LAST)
}

fn visit(place: &SlotKey) -> TaskId {
    steps::count();
    place.1
}
