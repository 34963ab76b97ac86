//! Victims: which tasks give way to a demand of higher priority that finds no room.
//!
//! *Guarantees:* those of the lowest priority go first, then as few as may be, then the youngest;
//! none that the demand could spare, none that it has to be `with`, and none of the demand's own
//! priority or a higher one. With them gone the demand finds there what it asks for: resources,
//! ports and devices, where its constraints hold; for tasks that start together there is room for
//! all of them, or nobody goes. Nobody goes for tasks that the limit of a namespace keeps from
//! starting, nor where the demand wants nobody to. Of a workload that says how many of its tasks
//! may be away (`update.maxUnavailable`) no more than that go, and none of one with volumes that
//! does not say, unless they are revocable.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::priority::Priority;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT, SeatId};

use super::capacity::Room;
use super::demand::{demanded_template, may_launch};
use super::domains::is_apart;
use super::matchers::Matchers;
use super::volumes::awaited_for;
use crate::object::Object;
use crate::record::{Agent, Claim};
use crate::state::{State, desired_count, next_try};
use crate::tasks::TaskRef;

/// Maximum number of agents on which one log entry preempts tasks.
pub(crate) const MOST_PREEMPTED_AGENTS: usize = 64;
/// After so many failures in a row of one slot nobody gives way to its workload: others would go
/// for nothing, again and again.
const LOOP: u32 = 3;
/// Where an object says how many of its tasks may be away.
const MAX_UNAVAILABLE: &str = "/update/maxUnavailable";

/// A demand for which others may have to give way.
pub struct Claimant {
    /// The unmet demand.
    pub demand: Demand,
    /// The namespace of its workload.
    pub namespace: Namespace,
    /// The template of its tasks.
    pub template: Arc<TaskTemplate>,
    rank: Priority,
    /// Whether tasks give way that are not revocable.
    preempts: bool,
    /// For how many tasks nobody makes room yet; of those that start together, for all that must.
    pub left: u32,
}

/// Who gives way on one agent; nobody where it has room that is only to be kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Victims {
    /// The agent that runs the tasks.
    pub agent: AgentId,
    /// The tasks to preempt.
    pub tasks: Vec<TaskId>,
    /// For how many tasks that makes room.
    pub count: u32,
    /// The highest priority among them.
    rank: Priority,
}

/// What an agent has for a demand.
pub enum Outlook {
    /// Room for so many tasks, as soon as those have ended that are asked to.
    Room(u32),
    /// Room if these give way.
    Victims(Victims),
    /// None.
    Nothing,
}

impl Claimant {
    /// A demand of a seat; nothing where nobody gives way to it, whatever there is.
    pub fn of(state: &State, seat: &SeatId, demand: &Demand) -> Option<Self> {
        let rank = state.priority_of(demand.workload, demand.template);
        let least = demand.least();
        let is_in_vain = least > MAX_TASKS_PER_SEAT || !may_launch(state, seat, demand);
        if rank.is_revocable() || demand.spares_others || is_in_vain {
            return None;
        }
        let claims = state.claims().filter(|(_, claim)| claim.is_for(demand));
        let claimed = claims.fold(0, |sum, (_, claim)| claim.count.saturating_add(sum));
        let template = demanded_template(state, demand)?;
        if awaited_for(state, demand, &template).is_some() {
            return None;
        }
        let wanted = if least > 1 { least } else { demand.count };
        let left = wanted.saturating_sub(claimed);
        let mut left = state.count_below_limits(&seat.namespace, &template.resources, left);
        if is_apart(&template) {
            // Where one task goes decides where the next one may.
            left = left.min(u32::from(claimed == 0));
        }
        // Nobody goes for a part of those that start together.
        if left == 0 || least > 1 && left < least || is_looping(state, demand) {
            return None;
        }
        Some(Self {
            demand: demand.clone(),
            namespace: seat.namespace.clone(),
            template,
            rank,
            preempts: state.allowance(&seat.namespace).preempts,
            left,
        })
    }

    /// What is asked of an agent alone.
    pub fn matchers(&self, state: &State, seat: &SeatId) -> Matchers<'_> {
        Matchers::of(state, Some(&seat.namespace), &self.template.placement)
    }

    /// Whether its tasks start together.
    pub fn is_gang(&self) -> bool {
        self.demand.least() > 1
    }

    /// Who gives way to tasks that start together, and where: these agents have room for all of
    /// them then, unless a turn that is under way takes what it was offered. Nobody does where they
    /// would not.
    pub fn gather(
        &self,
        state: &State,
        agents: &[Arc<Agent>],
        budgets: &mut Budgets,
    ) -> Vec<Victims> {
        // Others than those of the lowest priority of each agent go only where these are too few.
        for enough in [1, self.left] {
            let mut spent = budgets.clone();
            let all = agents.iter();
            let all = all
                .filter_map(|agent| self.victims_on(state, agent, (self.left, enough), &mut spent));
            let mut all: Vec<Victims> = all.collect();
            all.sort_by_key(Victims::harm);
            let mut left = self.left;
            let mut gathered = Vec::new();
            for known in all.into_iter().take(MOST_PREEMPTED_AGENTS) {
                let agent = state.agents.get(&known.agent).filter(|_| left > 0);
                let victims = agent.and_then(|agent| {
                    self.victims_on(state, agent, (left, enough.min(left)), &mut spent)
                });
                if let Some(victims) = victims {
                    left = left.saturating_sub(victims.count);
                    spent.spend(state, &victims.tasks);
                    gathered.push(victims);
                }
            }
            if left > 0 {
                continue;
            }
            // Where enough is ending anyway nobody has to go.
            if gathered.iter().all(|victims| victims.tasks.is_empty()) {
                break;
            }
            *budgets = spent;
            return gathered;
        }
        Vec::new()
    }

    /// Who gives way on an agent so that it has room for `enough` of `most` tasks; nobody where it
    /// has some as it is.
    fn victims_on(
        &self,
        state: &State,
        agent: &Agent,
        (most, enough): (u32, u32),
        budgets: &mut Budgets,
    ) -> Option<Victims> {
        match self.look_at(state, agent, (most, enough), budgets) {
            Outlook::Room(count) => Some(Victims {
                agent: agent.id,
                tasks: Vec::new(),
                count,
                rank: self.rank,
            }),
            Outlook::Victims(victims) => Some(victims),
            Outlook::Nothing => None,
        }
    }

    /// What an agent that meets the constraints would have for `most` tasks if others went, as soon
    /// as that is `enough`.
    pub fn look_at(
        &self,
        state: &State,
        agent: &Agent,
        (most, enough): (u32, u32),
        budgets: &mut Budgets,
    ) -> Outlook {
        let is_home = self.demand.agent.is_none_or(|only| only == agent.id);
        if !is_home || !agent.takes_tasks() || agent.claim.is_some() {
            return Outlook::Nothing;
        }
        let count_on = |host: &Agent| {
            let room = Room::of(Arc::new(host.clone()));
            room.count_of(&self.template, most, &self.namespace)
        };
        let live = state.tasks_on(agent.id);
        let live = live.filter(|task| !task.state().is_terminal());
        let (ending, staying): (Vec<TaskRef<'_>>, Vec<TaskRef<'_>>) =
            live.partition(|task| task.stop().is_some());
        let mut host = Agent::clone(agent);
        ending.iter().for_each(|task| host.lose(*task));
        let room = count_on(&host);
        if room >= enough {
            return Outlook::Room(room);
        }
        let mut lower = self.lower(state, staying, budgets);
        // The lowest priority up to which enough can go.
        let (mut count, mut gone) = (room, 0);
        for alike in lower.chunk_by(|one, next| one.0 == next.0) {
            alike.iter().for_each(|(_, task)| host.lose(*task));
            gone += alike.len();
            count = count_on(&host);
            if count >= enough {
                break;
            }
        }
        if count == room {
            return match room {
                0 => Outlook::Nothing,
                _ => Outlook::Room(room),
            };
        }
        lower.truncate(gone);
        // Whoever can stay does: those of the highest priority first, the small ones, the old ones.
        lower.sort_by_key(|(rank, task)| {
            let size = part_of(task.resources(), &self.template.resources);
            (Reverse(*rank), size, task.id())
        });
        lower.retain(|(_, task)| {
            let mut with = host.clone();
            with.account(&task.object().namespace, |used| used.plus(task.resources()));
            with.hold(*task, agent.used_devices.get(&task.id()).cloned());
            let is_needed = count_on(&with) < count;
            if !is_needed {
                host = with;
            }
            is_needed
        });
        Outlook::Victims(Victims {
            agent: agent.id,
            rank: lower.first().map_or(self.rank, |(rank, _)| *rank),
            tasks: lower.into_iter().map(|(_, task)| task.id()).collect(),
            count,
        })
    }

    /// Whether a task is of its own workload, or of one that it has to be `with`.
    fn needs(&self, task: TaskRef<'_>) -> bool {
        let key = task.object();
        let constraints = self.template.placement.constraints.iter();
        let mut with = constraints.filter_map(|one| one.with.as_deref()?.split_once('/'));
        task.workload() == self.demand.workload
            || key.namespace == self.namespace
                && with.any(|(kind, name)| *key.kind == *kind && *key.name == *name)
    }

    /// What is left on an agent when these have given way and its tasks are there.
    pub fn leaves(&self, state: &State, victims: &Victims) -> Option<Spare> {
        let mut room = room_without(state, state.agents.get(&victims.agent)?, &victims.tasks);
        room.take(&self.template, victims.count, &self.namespace);
        Some(Spare(room))
    }

    /// Counts on what is left of the room that agents make, where they will do; says for how many
    /// tasks there is none then.
    pub fn count_on(&self, spare: &mut [Spare], will_do: impl Fn(&Agent) -> bool) -> u32 {
        let mut left = self.left;
        for Spare(room) in spare {
            let is_home = self.demand.agent.is_none_or(|only| only == room.agent.id);
            let count = room.count_of(&self.template, left, &self.namespace);
            if count > 0 && is_home && will_do(&room.agent) {
                room.take(&self.template, count, &self.namespace);
                left = left.saturating_sub(count);
            }
        }
        left
    }

    /// Those of these tasks that may have to give way, the lowest priority first and then the
    /// youngest.
    fn lower<'a>(
        &self,
        state: &State,
        tasks: Vec<TaskRef<'a>>,
        budgets: &mut Budgets,
    ) -> Vec<(Priority, TaskRef<'a>)> {
        let tasks = tasks.into_iter();
        let ranked = tasks.map(|task| (state.priority_of(task.workload(), task.template()), task));
        let others = ranked.filter(|(_, task)| !self.needs(*task));
        let mut lower: Vec<_> = others
            .filter(|(rank, _)| gives_way(*rank, self.rank, self.preempts))
            .collect();
        lower.sort_by_key(|(rank, task)| (*rank, Reverse(task.id())));
        let mut taken: BTreeMap<WorkloadId, u64> = BTreeMap::new();
        lower.retain(|(rank, task)| {
            let workload = task.workload();
            let taken = taken.entry(workload).or_default();
            let may_go = rank.is_revocable() || *taken < budgets.left(state, workload);
            *taken += u64::from(may_go);
            may_go
        });
        lower
    }
}

/// Whether a task of this priority gives way to one of another, in a namespace that `preempts` or
/// does not.
pub fn gives_way(own: Priority, other: Priority, preempts: bool) -> bool {
    own < other && !other.is_revocable() && (own.is_revocable() || preempts)
}

/// What an agent that makes room will have beyond what that is for.
pub struct Spare(Room);

impl Spare {
    /// Of the agents that make room for somebody, `most` at the most.
    pub fn of(state: &State, most: usize) -> Vec<Self> {
        let claims = state.claims().filter(|(_, claim)| claim.workload.is_some());
        let all = claims.take(most).filter_map(|(agent, claim)| {
            let (namespace, demand) = state.demand_of(claim)?;
            let template = demanded_template(state, demand)?;
            let mut room = room_without(state, agent, &claim.leaving);
            room.take(&template, claim.count, namespace);
            Some(Self(room))
        });
        all.collect()
    }
}

impl Claim {
    /// Whether an agent has the room for its tasks once those have ended that give way, or are
    /// asked to end anyway. A turn that was under way when it began may have taken what was free.
    pub(crate) fn finds_room(&self, state: &State, agent: &Agent) -> bool {
        let object = self.workload.and_then(|workload| state.object_of(workload));
        let seat = object.and_then(|object| state.seat_of(&object.key));
        let Some(seat) = seat.and_then(|seat| state.seats.get(&seat)) else {
            return false;
        };
        let goes = |task: &TaskRef<'_>| task.stop().is_some() || self.leaving.contains(&task.id());
        let going = state.tasks_on(agent.id).filter(goes);
        let going: Vec<TaskId> = going.map(|task| task.id()).collect();
        let room = room_without(state, agent, &going);
        let is_here = |row: &Demand| row.agent.is_none_or(|only| only == agent.id);
        // Rows of one template differ by generation and by volumes: it may be for any of them.
        let rows = seat.demand.iter();
        rows.filter(|row| self.is_for(row) && row.count > 0 && is_here(row))
            .filter_map(|row| demanded_template(state, row))
            .any(|template| room.count_of(&template, self.count, &seat.id.namespace) >= self.count)
    }
}

/// What an agent has left once these tasks have ended.
pub fn room_without(state: &State, agent: &Agent, leaving: &[TaskId]) -> Room {
    let mut host = agent.clone();
    let leaving = leaving.iter().filter_map(|task| state.tasks.get(*task));
    let leaving = leaving.filter(|task| !task.state().is_terminal());
    leaving.for_each(|task| host.lose(task));
    Room::of(Arc::new(host))
}

impl Agent {
    /// Leaves out what a task holds.
    fn lose(&mut self, task: TaskRef<'_>) {
        let namespace = &task.object().namespace;
        self.account(namespace, |used| used.minus(task.resources()));
        self.let_go(task);
    }
}

impl Victims {
    /// How much harm it does that they go: the least comes first.
    pub fn harm(&self) -> (bool, Priority, usize, Reverse<Option<TaskId>>) {
        let each = self
            .tasks
            .len()
            .div_ceil(usize::try_from(self.count).unwrap_or(1).max(1));
        let is_harm = !self.tasks.is_empty();
        let youngest = self.tasks.iter().min().copied();
        (is_harm, self.rank, each, Reverse(youngest))
    }
}

/// How much of what is wanted a task could make room for alone, in thousandths.
fn part_of(held: &Resources, wanted: &Resources) -> u64 {
    let parts = held.parts_of(wanted);
    let parts = parts.filter_map(|(held, wanted)| held.saturating_mul(1000).checked_div(wanted));
    parts.min().unwrap_or(0)
}

/// Whether tasks of what is wanted fail again and again.
fn is_looping(state: &State, demand: &Demand) -> bool {
    let object = state.object_of(demand.workload);
    let generation = object.and_then(|object| object.generation_of(demand.generation));
    let place = usize::try_from(demand.template).unwrap_or(usize::MAX);
    let wanted = generation.and_then(|generation| generation.template_ids.get(place));
    let ended = state.tasks_of(demand.workload);
    let mut ended = ended.filter(|task| task.state().is_terminal());
    wanted.is_some_and(|wanted| {
        ended.any(|task| next_try(state, demand.workload, task.slot(), *wanted).0 > LOOP)
    })
}

/// How many of its tasks an object means by a number or a percentage; nothing where it says
/// nothing.
pub fn stated_part(object: &Object, pointer: &str, wanted: u64) -> Option<u64> {
    let stated = object.spec.pointer(pointer)?;
    let percent = || stated.as_str()?.strip_suffix('%')?.parse::<u64>().ok();
    let part = || percent().map(|percent| wanted.saturating_mul(percent) / 100);
    Some(stated.as_u64().or_else(part).unwrap_or(0))
}

/// How many tasks of workloads may go that say how many may be away.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    /// Tasks that give way already.
    leaving: BTreeSet<TaskId>,
    left: BTreeMap<WorkloadId, u64>,
}

impl Budgets {
    /// As the state has them.
    pub fn of(state: &State) -> Self {
        let leaving = state.claims().flat_map(|(_, claim)| &claim.leaving);
        Self {
            leaving: leaving.copied().collect(),
            left: BTreeMap::new(),
        }
    }

    /// Notes that tasks give way.
    pub fn spend(&mut self, state: &State, tasks: &[TaskId]) {
        for task in tasks.iter().filter_map(|task| state.tasks.get(*task)) {
            if let Some(left) = self.left.get_mut(&task.workload()) {
                *left = left.saturating_sub(1);
            }
        }
    }

    /// How many more tasks of a workload may go.
    pub(crate) fn left(&mut self, state: &State, workload: WorkloadId) -> u64 {
        if let Some(left) = self.left.get(&workload) {
            return *left;
        }
        let counts = self.read(state, workload);
        let left = counts.map_or(u64::MAX, |(serving, least)| serving.saturating_sub(least));
        self.left.insert(workload, left);
        left
    }

    /// Whether the workloads of these tasks, which give way, can still spare them: others may have
    /// failed since they were chosen.
    pub(crate) fn can_spare(state: &State, tasks: &[TaskId]) -> bool {
        let known = tasks.iter().filter_map(|task| state.tasks.get(*task));
        let counting = known.filter(|task| {
            serves(state, *task)
                && !state
                    .priority_of(task.workload(), task.template())
                    .is_revocable()
        });
        let workloads: BTreeSet<WorkloadId> = counting.map(TaskRef::workload).collect();
        workloads.is_empty() || {
            let budgets = Self::of(state);
            let mut counts = workloads
                .into_iter()
                .filter_map(|it| budgets.read(state, it));
            counts.all(|(serving, least)| serving >= least)
        }
    }

    /// How many tasks of a workload serve and stay, and how many it keeps at the least; nothing
    /// where it does not say and has no volumes. What never found room is not away, or whoever asks
    /// for more than fits would have nothing to spare.
    fn read(&self, state: &State, workload: WorkloadId) -> Option<(u64, u64)> {
        let object = state.object_of(workload)?;
        if object.spec.pointer(MAX_UNAVAILABLE).is_none() && !has_volumes(object) {
            return None;
        }
        let is_first_only = crate::state::counts_first_only(state, object);
        let is_instance = |task: &TaskRef<'_>| !is_first_only || task.template() == 0;
        let had = state.tasks_of(workload).filter(is_instance);
        let had: BTreeSet<u32> = had.map(TaskRef::slot).collect();
        let had = u64::try_from(had.len()).unwrap_or(u64::MAX);
        let wanted = desired_count(state, object).unwrap_or(had).min(had);
        let least = match stated_part(object, MAX_UNAVAILABLE, wanted) {
            Some(most) => wanted.saturating_sub(most),
            // All, however many tasks a slot has: only its scheduler knows what its data survive.
            None => u64::MAX,
        };
        let stays = |task: &TaskRef<'_>| serves(state, *task) && !self.leaving.contains(&task.id());
        let live = || state.live_tasks_of(workload);
        // Any other task that gives way may take an instance along.
        let along = live().filter(|task| !is_instance(task) && self.leaving.contains(&task.id()));
        let serving = live().filter(is_instance).filter(stays).count();
        let serving = serving.saturating_sub(along.count());
        let serving = u64::try_from(serving).unwrap_or(u64::MAX);
        Some((serving, least))
    }
}

/// Whether some tasks of an object are to have volumes.
fn has_volumes(object: &Object) -> bool {
    let newest = object.generation_of(object.generation);
    let mut templates = newest.into_iter().flat_map(|newest| &newest.templates);
    templates.any(|template| !template.volumes.is_empty())
}

/// Whether a task does its work, and nothing but a claim says that it is to end.
fn serves(state: &State, task: TaskRef<'_>) -> bool {
    let agent = || state.agents.get(&task.agent());
    task.is_ready()
        && task.healthy_since().is_some()
        && task.stop().is_none()
        && agent().is_some_and(|agent| agent.keeps_tasks())
}
