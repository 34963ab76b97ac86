//! Which tasks belong to whom: by workload and slot, by agent, and how many by seat. A question
//! costs what its answer holds.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::task::{CheckState, TaskState};
use kelson_scheduler_api::SeatId;

use crate::steps;
use crate::tasks::{Cold, Draft, Shape, Shapes, TaskRef, Tasks};

/// How far a task has gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It has not ended.
    Live,
    /// It has ended.
    Ended,
    /// It has ended, and its scheduler has done with it.
    Forgotten,
}

impl Stage {
    fn of(task: TaskRef<'_>) -> Self {
        match (task.state().is_terminal(), task.is_forgotten()) {
            (false, _) => Self::Live,
            (true, false) => Self::Ended,
            (true, true) => Self::Forgotten,
        }
    }
}

/// How many tasks of a workload there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Those that have not ended.
    pub live: u64,
    /// Those that run.
    pub running: u64,
    /// Those of them that are healthy.
    pub healthy: u64,
    /// Those that have ended by themselves with status 0.
    pub finished: u64,
    /// Those that run another template than the first.
    pub others_running: u64,
    /// Those of them that are healthy.
    pub others_healthy: u64,
}

impl Counts {
    fn of(task: TaskRef<'_>) -> Self {
        let is_running = task.state() == TaskState::Running;
        let is_healthy = is_running && task.health() == CheckState::Healthy;
        Self {
            others_running: u64::from(is_running && task.template() > 0),
            others_healthy: u64::from(is_healthy && task.template() > 0),
            live: u64::from(!task.state().is_terminal()),
            running: u64::from(is_running),
            healthy: u64::from(is_healthy),
            finished: u64::from(task.state() == TaskState::Finished),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            running: self.running + other.running,
            healthy: self.healthy + other.healthy,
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
            finished: self.finished.saturating_sub(other.finished),
            others_running: self.others_running.saturating_sub(other.others_running),
            others_healthy: self.others_healthy.saturating_sub(other.others_healthy),
        }
    }
}

type Place = (u32, TaskId);

const FIRST: TaskId = TaskId(0);
const LAST: TaskId = TaskId(u64::MAX);

/// The tasks of one workload.
#[derive(Debug, Clone, Default)]
struct OfWorkload {
    live: OrdSet<Place>,
    ended: OrdSet<Place>,
    forgotten: OrdSet<Place>,
    /// How many live ones an agent has, where it has some.
    agents: OrdMap<AgentId, u32>,
    counts: Counts,
    /// The last entry that has made its object's row news; not part of what is compared.
    told: Index,
    /// Shapes that new tasks may share; nor is this.
    shapes: Shapes,
    /// The cold part that was made last, which others may share; nor is this.
    cold: Option<Arc<Cold>>,
}

impl PartialEq for OfWorkload {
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

impl OfWorkload {
    fn stage(&mut self, stage: Stage) -> &mut OrdSet<Place> {
        match stage {
            Stage::Live => &mut self.live,
            Stage::Ended => &mut self.ended,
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
struct OfAgent {
    tasks: OrdSet<TaskId>,
    live: u64,
}

/// Tasks by those that they belong to.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TaskIndex {
    workloads: OrdMap<WorkloadId, Arc<OfWorkload>>,
    agents: OrdMap<AgentId, Arc<OfAgent>>,
    /// How many live tasks a seat has, where it has some.
    seats: OrdMap<Arc<SeatId>, u64>,
}

impl TaskIndex {
    pub(super) fn of(tasks: &Tasks) -> Self {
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

    /// Takes a task in, which was known as `before`. Its object's row tells how many tasks run and
    /// are healthy: says whether that is news, and was not yet in the entry `at`.
    pub(super) fn put(
        &mut self,
        before: Option<TaskRef<'_>>,
        task: TaskRef<'_>,
        at: Index,
    ) -> bool {
        let is_live = |task: TaskRef<'_>| !task.state().is_terminal();
        let counted = |task: TaskRef<'_>| (task.state(), task.health());
        let (stage, stage_before) = (Stage::of(task), before.map(Stage::of));
        let is_counted_anew = before.map(counted) != Some(counted(task));
        let mut is_news = false;
        if is_counted_anew || stage_before != Some(stage) {
            change_at(&mut self.workloads, &task.workload(), |own| {
                let own = Arc::make_mut(own);
                if let Some(before) = stage_before.filter(|before| *before != stage) {
                    own.leave(before, task);
                }
                if stage_before != Some(stage) {
                    own.enter(stage, task);
                }
                let counts_before = before.map(Counts::of).unwrap_or_default();
                own.counts = own.counts.minus(counts_before).plus(Counts::of(task));
                if is_counted_anew {
                    is_news = own.told != at;
                    own.told = at;
                }
            });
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
        // Mostly both are one.
        if shape_before != shape {
            if let Some(before) = shape_before {
                self.uncount(&before.seat);
            }
            if let Some(shape) = shape {
                change_at(&mut self.seats, &shape.seat, |live| *live += 1);
            }
        }
        is_news
    }

    pub(super) fn remove(&mut self, task: TaskRef<'_>) {
        let (workload, agent) = (task.workload(), task.agent());
        let is_live = !task.state().is_terminal();
        if let Some(own) = self.workloads.get_mut(&workload) {
            let own = Arc::make_mut(own);
            own.leave(Stage::of(task), task);
            own.counts = own.counts.minus(Counts::of(task));
            if own.is_empty() {
                self.workloads.remove(&workload);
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

    /// The shape of a workload that is as it is asked for.
    pub(super) fn find_shape(
        &self,
        workload: WorkloadId,
        is_meant: impl Fn(&Shape) -> bool,
    ) -> Option<Arc<Shape>> {
        self.workloads
            .get(&workload)?
            .shapes
            .find(is_meant)
            .cloned()
    }

    /// The shape like this one that is known, or this one from here on.
    pub(super) fn share_shape(&mut self, shape: Shape) -> Arc<Shape> {
        let own = self.workloads.entry(shape.workload).or_default();
        Arc::make_mut(own).shapes.share(shape)
    }

    /// Lets a task share the cold part that was made last in its workload, where it is the same.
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
    pub(super) fn shown(&self, workload: WorkloadId) -> usize {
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

    pub(super) fn of_workload(&self, workload: WorkloadId) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        let places = own.flat_map(|own| own.live.iter().chain(&own.ended).chain(&own.forgotten));
        places.map(looked_at)
    }

    pub(super) fn live_of_workload(
        &self,
        workload: WorkloadId,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| own.live.iter()).map(looked_at)
    }

    pub(super) fn forgotten_of_workload(
        &self,
        workload: WorkloadId,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| own.forgotten.iter()).map(looked_at)
    }

    pub(super) fn ended_of_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| [&own.ended, &own.forgotten])
            .flat_map(move |places| places.range(of_slot(slot)))
            .map(looked_at)
    }

    /// The tasks of a slot: those that live, then those that have ended.
    pub(super) fn in_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.workloads.get(&workload).into_iter();
        own.flat_map(|own| [&own.live, &own.ended, &own.forgotten])
            .flat_map(move |places| places.range(of_slot(slot)))
            .map(looked_at)
    }

    /// The youngest task of a slot, whatever became of it.
    pub(super) fn newest_of_slot(&self, workload: WorkloadId, slot: u32) -> Option<TaskId> {
        let own = self.workloads.get(&workload)?;
        [&own.live, &own.ended, &own.forgotten]
            .into_iter()
            // Mostly a slot is new and beyond all others, and to look back from it costs more.
            .filter(|places| places.get_max().is_some_and(|last| last.0 >= slot))
            .filter_map(|places| places.get_prev(&(slot, LAST)))
            .filter(|(of, _)| *of == slot)
            .map(looked_at)
            .max()
    }

    pub(super) fn on_agent(&self, agent: AgentId) -> impl Iterator<Item = TaskId> + '_ {
        let own = self.agents.get(&agent).into_iter();
        own.flat_map(|own| own.tasks.iter().copied())
    }
}

/// Changes what stands at a key, or the default where nothing does. Where something does, that is
/// one look; an entry of the map takes two.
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

fn of_slot(slot: u32) -> std::ops::RangeInclusive<Place> {
    (slot, FIRST)..=(slot, LAST)
}

fn looked_at(place: &Place) -> TaskId {
    steps::count();
    place.1
}
