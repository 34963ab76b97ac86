//! Precedence: the one demand for which room is held back, since others would always be faster.
//!
//! *Flow:* a demand is passed over where its turn by fair share comes and fewer of its tasks have a
//! place than must have one at once: of a gang its least number, of any other one. That makes a
//! gang ready for precedence, and any other after [`PATIENCE`] rounds in which smaller tasks were
//! given room after it. Of those that are ready and have the highest priority, the one that was
//! stated first has precedence from the next cut on: only those come before it who have a higher
//! priority, or less than is guaranteed to them, and what it finds is given to nobody else, nor are
//! agents that are emptied for its tasks without a place. *Guarantees:* one demand of the cluster
//! has precedence at a time, so no two wait for what the other has. It ends when the tasks have
//! their places, when others give way to them, when the demand changes, when its own time is over,
//! and after [`LONGEST`]. Then its seat stands behind all others that are ready, and before the
//! next one room goes by fair share alone for a quarter of the time that it lasted, so that whoever
//! waits gets on. One of a higher priority that is ready takes its place at once. *Caveats:* the
//! leader alone remembers it. A new one takes the last turn of a seat for the one that stated its
//! demand.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, Index};
use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, SeatId, Together};
use kelson_state::placement::{Matchers, Room, demanded_template, places_within};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};

/// In how many rounds smaller tasks may be given room after a demand for which no agent has any.
const PATIENCE: u32 = 10;
/// How long a demand has precedence at the most, and how long an agent is one on which tasks end by
/// themselves after one did.
const LONGEST: Millis = Millis(3_600_000);
/// How long agents are emptied while no task ends there, before others are tried; where that is for
/// one task, it is all.
const EMPTYING: Millis = Millis(600_000);
/// Demands of one seat that can be ready at a time: the first that were passed over, and then the
/// next in place of those that no agent could help.
const MOST_OF_A_SEAT: usize = 8;
/// Agents that are looked at in one round, task by task, for whether they could be emptied.
pub(super) const MOST_TRIED: usize = 256;
/// Sizes of tasks that are remembered.
const MOST_SIZES: usize = 16;

/// The sizes of tasks that were given room last, the newest last: each with how many tasks had been
/// given some by then.
pub(super) type Sizes = Vec<(Resources, u64)>;

/// Who has precedence, and who may have it next.
#[derive(Debug, Clone, Default)]
pub(crate) struct Precedence {
    /// When the last round was planned.
    now: ClusterTime,
    /// To how many tasks room was given so far.
    given: u64,
    sizes: Sizes,
    /// What was passed over when offers were cut for a seat last.
    passed: BTreeMap<SeatId, Vec<Passed>>,
    /// The keys of those of them that no agent could have helped when it was their turn.
    hopeless: BTreeMap<SeatId, BTreeSet<u64>>,
    /// Agents on which tasks have ended by themselves, with how many tasks had been given room when
    /// one did last, and when that was.
    churning: BTreeMap<AgentId, (u64, ClusterTime)>,
    /// Seats of which tasks have ended by themselves; those of all others are taken to stay.
    ending: BTreeSet<SeatId>,
    holder: Option<Holder>,
    /// Nobody has precedence before.
    rests_until: ClusterTime,
    /// Whether room has come free since the last round that was held back.
    has_ended: bool,
}

/// A demand that was passed over.
#[derive(Debug, Clone)]
struct Passed {
    demand: Demand,
    /// The entry that stated it, or since which its seat stands behind others.
    since: Index,
    /// To how many tasks room had been given when its turn came.
    given: u64,
    /// In how many more rounds it may be passed over before it is ready.
    patience: u32,
}

impl Passed {
    /// Its patience once it is passed over again, where these were given room meanwhile.
    fn patience_after(&self, state: &State, sizes: &[(Resources, u64)]) -> u32 {
        let mut later = sizes.iter().filter(|(_, at)| *at > self.given).peekable();
        if self.patience == 0 || later.peek().is_none() {
            return self.patience;
        }
        let was_overtaken = self.demand.least() > 1
            || demanded_template(state, &self.demand)
                .is_some_and(|template| later.any(|(size, _)| !size.fits(&template.resources)));
        self.patience - u32::from(was_overtaken)
    }
}

/// The demand that has precedence.
#[derive(Debug, Clone)]
struct Holder {
    seat: SeatId,
    demand: Demand,
    /// The seat's demand when it was found there last.
    demand_version: u64,
    since: ClusterTime,
    /// Agents that get no other tasks, and since when none has ended there.
    emptied: BTreeSet<AgentId>,
    emptied_since: ClusterTime,
}

impl Holder {
    /// When it ends at the latest.
    fn ends(&self) -> ClusterTime {
        let own = match self.demand.together {
            Some(together) => together.until,
            None => self.emptied_since.after(EMPTYING),
        };
        own.min(self.since.after(LONGEST))
    }

    /// Whether the seat still wants just this, and no agent makes room for it.
    fn is_wanted(&mut self, state: &State) -> bool {
        let Some(seat) = state.seats.get(&self.seat) else {
            return false;
        };
        let is_same = seat.demand_version == self.demand_version;
        self.demand_version = seat.demand_version;
        (is_same || seat.demand.contains(&self.demand)) && !state.has_claim(&self.demand)
    }
}

impl Precedence {
    /// Begins a round: ends what is over. Says whether room has come free that was held back.
    pub(crate) fn renew(
        &mut self,
        state: &State,
        now: ClusterTime,
        is_paused: impl Fn(&SeatId) -> bool,
    ) -> bool {
        self.now = now;
        if let Some(holder) = &mut self.holder {
            if now >= holder.ends() || is_paused(&holder.seat) || !holder.is_wanted(state) {
                self.end(state.index);
            } else if now >= holder.emptied_since.after(EMPTYING) {
                holder.emptied.clear();
                holder.emptied_since = now;
                self.has_ended = true;
            }
        }
        std::mem::take(&mut self.has_ended)
    }

    /// Notes that a task has ended by itself.
    pub(crate) fn note_end(&mut self, task: TaskRef<'_>, at: ClusterTime) {
        let (agent, at) = (task.agent(), at.max(self.now));
        if !self.ending.contains(task.seat()) {
            self.ending.insert(task.seat().clone());
        }
        self.churning.insert(agent, (self.given, at));
        if let Some(holder) = self
            .holder
            .as_mut()
            .filter(|it| it.emptied.contains(&agent))
        {
            holder.emptied_since = at;
        }
    }

    /// When room comes free that is held back, though nothing changes.
    pub(crate) fn next(&self) -> Option<ClusterTime> {
        if self.has_ended {
            return Some(self.now);
        }
        let holder = self.holder.as_ref()?;
        Some(holder.ends().min(holder.emptied_since.after(EMPTYING)))
    }

    /// The demand that has precedence, and until when at the latest.
    pub(crate) fn holder(&self) -> Option<(&Demand, ClusterTime)> {
        let holder = self.holder.as_ref()?;
        Some((&holder.demand, holder.ends()))
    }

    /// Gives precedence to the demand that is ready and was stated first of those of the highest
    /// priority, unless one has it of that priority. What was offered room that its scheduler left
    /// does not want it: `is_declined` says so.
    pub(crate) fn choose(&mut self, state: &State, is_declined: impl Fn(&SeatId, u64) -> bool) {
        let rank = |demand: &Demand| state.priority_of(demand.workload, demand.template);
        let held = self.holder.as_ref().map(|holder| rank(&holder.demand));
        if held.is_some() && !state.has_ranks() || self.now < self.rests_until {
            return;
        }
        let now = self.now;
        let all = self.passed.iter().flat_map(|(seat, passed)| {
            let of_seat = passed.iter();
            of_seat.map(move |one| (seat, one))
        });
        let ready = all.filter(|(seat, one)| {
            let is_over = |together: Together| together.until <= now;
            one.patience == 0
                && !one.demand.together.is_some_and(is_over)
                && held.is_none_or(|held| held < rank(&one.demand))
                && !is_declined(seat, one.demand.key)
                && !state.has_claim(&one.demand)
        });
        let first = ready.min_by_key(|(seat, one)| {
            let rank = Reverse(rank(&one.demand));
            (rank, one.since, *seat, one.demand.key)
        });
        let Some((seat, one)) = first else {
            return;
        };
        let (seat, demand) = (seat.clone(), one.demand.clone());
        let known = state.seats.get(&seat);
        let wanting = known.filter(|known| known.demand.contains(&demand));
        self.churning.retain(|_, (_, at)| now <= at.after(LONGEST));
        let Some(wanting) = wanting.filter(|_| self.could_help(state, &seat, &demand)) else {
            let known = self.passed.get_mut(&seat).into_iter().flatten();
            for one in known.filter(|one| one.demand == demand) {
                one.patience = PATIENCE;
            }
            self.hopeless.entry(seat).or_default().insert(demand.key);
            return;
        };
        self.has_ended |= held.is_some();
        self.holder = Some(Holder {
            seat,
            demand,
            demand_version: wanting.demand_version,
            since: now,
            emptied: BTreeSet::new(),
            emptied_since: now,
        });
    }

    /// Whether agents would have the places that a demand must have at once, if they had no other
    /// tasks. A single task is helped only where enough of those end by themselves.
    fn could_help(&self, state: &State, seat: &SeatId, demand: &Demand) -> bool {
        if demand.together.is_some() {
            return places_when_empty(state, demand) >= demand.least().into();
        }
        let Some(template) = demanded_template(state, demand) else {
            return false;
        };
        let namespace = &seat.namespace;
        let matchers = Matchers::of(state, Some(namespace), &template.placement);
        let will_do = |agent: &&Arc<Agent>| {
            demand.agent.is_none_or(|only| only == agent.id)
                && agent.takes_tasks()
                && matchers.suits(agent)
                && Room::of_empty(agent).count_of(&template, 1, namespace) > 0
        };
        let churning = self.churning().into_iter().rev();
        let churning = churning.filter_map(|id| state.agents.get(&id));
        churning.filter(will_do).take(MOST_TRIED).any(|agent| {
            let stays = self.stays_on(state, agent.id);
            let beside = agent.most_for(namespace).minus(&stays);
            beside.fits(&template.resources)
        })
    }

    /// What those tasks hold on an agent that do not end by themselves, as far as that is known.
    pub(super) fn stays_on(&self, state: &State, agent: AgentId) -> Resources {
        let live = state.tasks_on(agent).filter(|it| !it.state().is_terminal());
        let staying = live.filter(|it| it.stop().is_none() && !self.ending.contains(it.seat()));
        staying.map(TaskRef::resources).sum()
    }

    /// Ends the precedence of the demand that has it.
    pub(super) fn end(&mut self, at: Index) {
        let Some(holder) = self.holder.take() else {
            return;
        };
        let lasted = self.now.since(holder.since);
        self.rests_until = self.now.after(Millis(lasted.0 / 4));
        self.has_ended = true;
        for one in self.passed.get_mut(&holder.seat).into_iter().flatten() {
            one.since = at;
        }
    }

    /// The seat whose demand has precedence, where that has this priority.
    pub(super) fn seat_of(&self, state: &State, rank: Priority) -> Option<&SeatId> {
        let holder = self.holder.as_ref()?;
        let demand = &holder.demand;
        let is_its = state.priority_of(demand.workload, demand.template) == rank;
        is_its.then_some(&holder.seat)
    }

    /// Whether this demand of a seat has precedence.
    pub(super) fn is_of(&self, seat: &SeatId, key: u64) -> bool {
        let holder = self.holder.as_ref();
        holder.is_some_and(|holder| holder.demand.key == key && holder.seat == *seat)
    }

    /// The demand that has precedence, where its seat is not among these: room is held back for it
    /// all the same, as much as it must have at once.
    pub(super) fn away(
        &self,
        seats: &BTreeMap<SeatId, Arc<Vec<Demand>>>,
    ) -> BTreeMap<SeatId, Arc<Vec<Demand>>> {
        let holder = self.holder.iter();
        let away = holder.filter(|holder| !seats.contains_key(&holder.seat));
        let least = away.map(|holder| {
            let demand = Demand {
                count: holder.demand.least(),
                ..holder.demand.clone()
            };
            (holder.seat.clone(), Arc::new(vec![demand]))
        });
        least.collect()
    }

    /// The agents on which tasks end by themselves, the one where it happened last at the end.
    pub(super) fn churning(&self) -> Vec<AgentId> {
        let agents = self.churning.iter();
        let mut agents: Vec<(u64, AgentId)> =
            agents.map(|(agent, (at, _))| (*at, *agent)).collect();
        agents.sort_unstable();
        agents.into_iter().map(|(_, agent)| agent).collect()
    }

    /// The agents that are emptied.
    pub(super) fn emptied(&self) -> BTreeSet<AgentId> {
        let holder = self.holder.as_ref();
        holder.map_or_else(BTreeSet::new, |holder| holder.emptied.clone())
    }

    /// Says which agents are emptied from now on.
    pub(super) fn set_emptied(&mut self, agents: BTreeSet<AgentId>) {
        if let Some(holder) = &mut self.holder {
            holder.emptied = agents;
        }
    }

    /// Counts tasks of a size that were given room.
    pub(super) fn count(&mut self, size: &Resources, tasks: u32) {
        self.given = self.given.saturating_add(tasks.into());
        let known = self.sizes.iter().position(|(known, _)| known == size);
        let oldest = (self.sizes.len() >= MOST_SIZES).then_some(0);
        if let Some(at) = known.or(oldest) {
            self.sizes.remove(at);
        }
        self.sizes.push((size.clone(), self.given));
    }

    /// What was given room so far.
    pub(super) fn sizes(&self) -> Sizes {
        self.sizes.clone()
    }

    /// To how many tasks room was given so far.
    pub(super) fn given(&self) -> u64 {
        self.given
    }

    /// Remembers what was passed over of a seat for which offers were cut, and how many tasks had
    /// been given room then. `before` is what was given some before the cut began.
    pub(super) fn note(
        &mut self,
        state: &State,
        seat: &SeatId,
        mut passed: Vec<(&Demand, u64)>,
        before: &[(Resources, u64)],
    ) {
        let known = self.passed.remove(seat).unwrap_or_default();
        if let Some(hopeless) = self.hopeless.remove(seat) {
            let is_hopeless = |(demand, _): &(&Demand, u64)| hopeless.contains(&demand.key);
            let (last, mut first): (Vec<_>, Vec<_>) = passed.iter().copied().partition(is_hopeless);
            // Once all have had their turn, it begins anew.
            if !first.is_empty() && !last.is_empty() {
                let keys = last.iter().map(|(demand, _)| demand.key);
                self.hopeless.insert(seat.clone(), keys.collect());
                first.extend(last);
                passed = first;
            }
        }
        passed.truncate(MOST_OF_A_SEAT);
        if passed.is_empty() {
            return;
        }
        let seen = state.seats.get(seat);
        let said_at = seen.map_or(state.index, |seen| seen.said_at);
        let passed = passed.into_iter().map(|(demand, given)| {
            let known = known.iter().find(|one| one.demand == *demand);
            let (since, patience) = match known {
                Some(one) => (one.since, one.patience_after(state, before)),
                None if demand.together.is_some() => (said_at, 0),
                None => (said_at, PATIENCE),
            };
            Passed {
                demand: demand.clone(),
                since,
                given,
                patience,
            }
        });
        let passed = passed.collect();
        self.passed.insert(seat.clone(), passed);
    }

    /// Forgets seats that are gone.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&SeatId) -> bool) {
        self.passed.retain(|seat, _| is_there(seat));
        self.hopeless.retain(|seat, _| is_there(seat));
        self.ending.retain(is_there);
    }
}

/// How many of the tasks of a demand that must have a place at once would have one if agents had no
/// others, with its constraints, ports and devices.
pub(crate) fn places_when_empty(state: &State, demand: &Demand) -> u64 {
    let key = state.workloads.get(&demand.workload);
    let Some((template, key)) = demanded_template(state, demand).zip(key) else {
        return 0;
    };
    let matchers = Matchers::of(state, Some(&key.namespace), &template.placement);
    let agents = state.agents.values().filter(|agent| {
        let will_do = demand.agent.is_none_or(|only| only == agent.id);
        will_do && agent.takes_tasks() && matchers.suits(agent)
    });
    let places = agents.map(|agent| {
        let count = Room::of_empty(agent).count_of(&template, demand.least(), &key.namespace);
        (&**agent, u64::from(count))
    });
    let places: Vec<(&Agent, u64)> = places.collect();
    // Where one agent alone will do, nothing is said of all tasks together.
    let rules = template.placement.constraints.iter();
    let within = rules.filter(|_| demand.agent.is_none());
    let within = within.filter_map(|rule| places_within(rule, &places));
    let all: u64 = places.iter().map(|(_, count)| count).sum();
    within.fold(all, u64::min)
}
