//! Chooses the demands for which to preempt, and the agents on which to do it.
//!
//! *Flow:* the leader polls while any workload has a priority. Each seat has a queue per priority,
//! and a pass takes demands from the queues round-robin, new queues first. A demand that fits
//! nowhere is evaluated on some eligible agents, and a command is proposed for the cheapest.
//! *Guarantees:* victims are selected again when it is applied
//! (`kernel/state/src/command/tasks/preempt.rs`). Nothing is preempted if capacity is already being
//! freed, or for part of a gang. A long queue delays no other. A workload that leaves its freed
//! capacity unused backs off exponentially. *Limits:* a pass ends when its commands reach
//! [`MAX_PASS_BYTES`] or a batch of demands yields none, and the next continues there. Each command
//! chooses among [`MAX_AGENTS`] agents, so the choice may not be globally optimal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use kelson_model::id::{AgentId, Digest, WorkloadId};
use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::State;
use kelson_state::command::Preempt;
use kelson_state::placement::{
    AgentCapacity, DisruptionBudgets, Matchers, PreemptionOutcome, Preemptor, SpareCapacity,
    TopologyConstraints, Victims, scalar_size,
};
use kelson_state::record::Agent;

use crate::allocator::CapacityIndex;
use crate::healing::is_replacing;

/// Bounds the commands of a pass, whose state gets stale while it runs: some 4,000 agents, or 250
/// small demands.
const MAX_PASS_BYTES: usize = 16 << 10;
/// The number of demands that are taken from the queues together.
const BATCH_DEMANDS: usize = 16;
/// Maximum number of eligible agents evaluated per command.
const MAX_AGENTS: usize = 256;
/// The initial and maximum backoff of a workload that left its freed capacity unused. It doubles
/// each time.
const INITIAL_BACKOFF: Millis = Millis(120_000);
const MAX_BACKOFF: Millis = Millis(1_920_000);

/// The leader's state between passes.
#[derive(Debug, Default)]
pub struct PreemptionPlanner {
    capacities: CapacityIndex,
    /// The last agent evaluated.
    last: AgentId,
    /// The number of batches so far.
    batches: u64,
    queues: BTreeMap<(Reverse<Priority>, SeatId), QueueCursor>,
    /// Freed capacity that is still unused: its agent, preemptor and expiry.
    unused_claims: Vec<(AgentId, WorkloadId, ClusterTime)>,
    backoffs: BTreeMap<WorkloadId, Backoff>,
}

/// The position in the queue of one seat and priority.
#[derive(Debug, Clone, Copy, Default)]
struct QueueCursor {
    /// The last batch that took from it; 0 if none has.
    last_batch: u64,
    /// The index of the next demand.
    next: usize,
}

/// The waiting demands of one seat and priority, during a pass.
struct Queue<'a> {
    rank: Reverse<Priority>,
    seat: &'a SeatId,
    demands: Vec<&'a Demand>,
    cursor: QueueCursor,
    /// How many of them this pass has seen.
    taken: usize,
    /// Where the next pass starts, if not at the cursor.
    resume: Option<usize>,
}

/// A period in which a workload may not preempt.
#[derive(Debug)]
struct Backoff {
    /// Its generation and component at the time. Another version may use the capacity.
    version: (u64, Option<Digest>),
    length: Millis,
    until: ClusterTime,
}

/// A workload's generation and scheduler component; `None` if it is gone.
fn workload_version(state: &State, workload: WorkloadId) -> Option<(u64, Option<Digest>)> {
    let object = state.object_of(workload)?;
    let framework = state
        .frameworks
        .get(&state.seat_of(&object.key)?.framework)?;
    Some((object.generation, framework.component.clone()))
}

impl PreemptionPlanner {
    /// Runs one pass, and returns the preemptions to propose. `now` is cluster time.
    pub fn plan(&mut self, state: &State, now: ClusterTime) -> Vec<Preempt> {
        if !state.has_priorities() {
            return Vec::new();
        }
        self.capacities.sync(&state.agents);
        self.update_backoffs(state, now);
        let mut budgets = DisruptionBudgets::new(state);
        let mut taken = BTreeSet::new();
        let mut spare = SpareCapacity::from_claims(state, usize::MAX);
        let mut wanted = Vec::new();
        let (mut queues, mut bytes) = (self.open_queues(state, now), 0);
        while bytes < MAX_PASS_BYTES {
            let before = wanted.len();
            for (number, place) in self.next_batch(&mut queues) {
                let Some(queue) = queues.get_mut(number) else {
                    continue;
                };
                let Some(demand) = queue.demands.get(place) else {
                    continue;
                };
                let room = (&taken, &mut spare);
                let left = MAX_PASS_BYTES.saturating_sub(bytes);
                for agents in self.agents_for(state, (queue.seat, demand), room, &mut budgets, left)
                {
                    taken.extend(&agents);
                    bytes += command_bytes(&agents);
                    // It may need more than one pass finds, so its queue resumes with it.
                    queue.resume.get_or_insert(place);
                    wanted.push(Preempt {
                        seat: queue.seat.clone(),
                        key: demand.key,
                        agents,
                    });
                }
            }
            if wanted.len() == before {
                break;
            }
        }
        let cursors = queues.into_iter().map(|queue| {
            let next = queue.resume.unwrap_or(queue.cursor.next);
            let cursor = QueueCursor {
                next,
                ..queue.cursor
            };
            ((queue.rank, queue.seat.clone()), cursor)
        });
        self.queues = cursors.collect();
        wanted
    }

    /// Starts a backoff for each workload whose claim expired unused.
    fn update_backoffs(&mut self, state: &State, now: ClusterTime) {
        let claims = state.claims().filter_map(|(agent, claim)| {
            let leaving = claim.leaving.iter();
            let mut leaving = leaving.filter_map(|task| state.tasks.get(*task));
            let is_made = leaving.all(|task| task.state().is_terminal());
            Some((agent.id, claim.workload.filter(|_| is_made)?, claim.until))
        });
        let before = std::mem::replace(&mut self.unused_claims, claims.collect());
        self.backoffs.retain(|workload, backoff| {
            now < backoff.until.after(MAX_BACKOFF)
                && workload_version(state, *workload).as_ref() == Some(&backoff.version)
        });
        let over = before.into_iter().filter(|(.., until)| *until <= now);
        for (_, workload, _) in over {
            let known = self.backoffs.get(&workload);
            let backoffs = known.is_some_and(|backoff| backoff.until > now);
            if let Some(version) = workload_version(state, workload).filter(|_| !backoffs) {
                let doubled = known.map(|backoff| Millis(backoff.length.0 * 2).min(MAX_BACKOFF));
                let length = doubled.unwrap_or(INITIAL_BACKOFF);
                let until = now.after(length);
                self.backoffs.insert(
                    workload,
                    Backoff {
                        version,
                        length,
                        until,
                    },
                );
            }
        }
    }

    /// The queues of the demands that may preempt.
    fn open_queues<'a>(&self, state: &'a State, now: ClusterTime) -> Vec<Queue<'a>> {
        let mut waiting: BTreeMap<(Reverse<Priority>, &SeatId), Vec<&Demand>> = BTreeMap::new();
        for (id, seat) in &state.seats {
            for demand in seat.demand.iter() {
                let rank = state.priority_of(demand.workload, demand.template);
                let backoff = self.backoffs.get(&demand.workload);
                let spares =
                    demand.spares_others || backoff.is_some_and(|backoff| backoff.until > now);
                if demand.count > 0
                    && !spares
                    && !rank.is_revocable()
                    && !is_replacing(state, demand.workload)
                {
                    waiting.entry((Reverse(rank), id)).or_default().push(demand);
                }
            }
        }
        let queues = waiting.into_iter().map(|((rank, seat), demands)| Queue {
            cursor: (self.queues.get(&(rank, seat.clone())).copied()).unwrap_or_default(),
            rank,
            seat,
            demands,
            taken: 0,
            resume: None,
        });
        queues.collect()
    }

    /// The next demands that this pass has not seen, as positions of a queue and within it, highest
    /// priority first.
    fn next_batch(&mut self, queues: &mut [Queue<'_>]) -> Vec<(usize, usize)> {
        queues.sort_by_key(|it| (it.cursor.last_batch, it.rank, it.seat));
        self.batches += 1;
        let mut next = Vec::new();
        for _ in 0..BATCH_DEMANDS {
            let open = queues.iter_mut().enumerate();
            let open = open.filter(|(_, it)| it.taken < it.demands.len());
            for (number, queue) in open.take(BATCH_DEMANDS - next.len()) {
                let place = queue.cursor.next % queue.demands.len();
                next.push((queue.rank, number, place));
                (queue.cursor.last_batch, queue.cursor.next) = (self.batches, place + 1);
                queue.taken += 1;
            }
        }
        next.sort_by_key(|(rank, ..)| *rank);
        Vec::from_iter(next.into_iter().map(|(_, number, place)| (number, place)))
    }

    /// The agents on which to preempt for a demand: a list for each command, cheapest first. It
    /// skips agents `taken` by other demands, and tasks that fit in the `spare` capacity of other
    /// claims. Only the first command may exceed `max_bytes`.
    fn agents_for(
        &mut self,
        state: &State,
        (seat, demand): (&SeatId, &Demand),
        (taken, spare): (&BTreeSet<AgentId>, &mut Vec<SpareCapacity>),
        budgets: &mut DisruptionBudgets,
        max_bytes: usize,
    ) -> Vec<Vec<AgentId>> {
        let Some(preemptor) = Preemptor::for_demand(state, seat, demand) else {
            return Vec::new();
        };
        let matchers = preemptor.matchers(state, seat);
        let domains = domains_of(&preemptor, state, &self.capacities, &matchers);
        if fits_without_preemption(&preemptor, state, &self.capacities, &matchers, &domains) {
            return Vec::new();
        }
        let is_eligible = |agent: &&Arc<Agent>| {
            let capacity = self
                .capacities
                .get(agent.id)
                .filter(|_| !taken.contains(&agent.id));
            capacity.is_some() && matchers.matches(agent) && domains.allow(agent)
        };
        let behind = (Bound::Excluded(self.last), Bound::Unbounded);
        let all = state.agents.range(behind);
        let all = all.chain(state.agents.range(..=self.last));
        let mut eligible = all.map(|(_, agent)| agent).filter(is_eligible);
        if preemptor.is_gang() {
            let agents: Vec<Arc<Agent>> = eligible.take(MAX_AGENTS).cloned().collect();
            self.last = agents.last().map_or(self.last, |agent| agent.id);
            let victims = preemptor.gang_victims(state, &agents, budgets);
            let agents = Vec::from_iter(victims.iter().map(|victims| victims.agent));
            return Vec::from_iter((!agents.is_empty()).then_some(agents));
        }
        let mut left =
            preemptor.consume_spare(spare, |it| matchers.matches(it) && domains.allow(it));
        let (mut commands, mut bytes) = (Vec::new(), 0);
        loop {
            let mut found: Vec<Victims> = Vec::new();
            for agent in eligible.by_ref().take(MAX_AGENTS) {
                self.last = agent.id;
                match preemptor.evaluate_agent(state, agent, (preemptor.unclaimed, 1), budgets) {
                    PreemptionOutcome::Fits(count) => left = left.saturating_sub(count),
                    PreemptionOutcome::Victims(victims) => found.push(victims),
                    PreemptionOutcome::Infeasible => {}
                }
            }
            found.sort_by_key(Victims::cost);
            let mut agents = Vec::new();
            for victims in found.into_iter().take(Preempt::MAX_AGENTS) {
                if left == 0 {
                    break;
                }
                left = left.saturating_sub(victims.count);
                budgets.spend(state, &victims.tasks);
                spare.extend(preemptor.spare_after(state, &victims));
                agents.push(victims.agent);
            }
            bytes += command_bytes(&agents);
            let continues = agents.len() == Preempt::MAX_AGENTS && left > 0 && bytes < max_bytes;
            commands.extend((!agents.is_empty()).then_some(agents));
            if !continues {
                return commands;
            }
        }
    }
}

/// The approximate size of a command in the log.
fn command_bytes(agents: &[AgentId]) -> usize {
    64 + 3 * agents.len()
}

/// The preemptor's topology constraints.
fn domains_of(
    preemptor: &Preemptor,
    state: &State,
    capacities: &CapacityIndex,
    matchers: &Matchers<'_>,
) -> TopologyConstraints {
    if preemptor.demand.agent.is_some() {
        return TopologyConstraints::default();
    }
    let all = capacities.all().chain(capacities.claimed());
    let eligible = all.filter(|capacity| matchers.matches(&capacity.agent));
    TopologyConstraints::for_demand(state, &preemptor.demand, &preemptor.template, eligible)
        .with_any_initial_value()
}

/// Whether one task, or the whole gang, already fits.
fn fits_without_preemption(
    preemptor: &Preemptor,
    state: &State,
    capacities: &CapacityIndex,
    matchers: &Matchers<'_>,
    domains: &TopologyConstraints,
) -> bool {
    let is_eligible = |capacity: &AgentCapacity| {
        let is_home = preemptor
            .demand
            .agent
            .is_none_or(|only| only == capacity.agent.id);
        is_home && matchers.matches(&capacity.agent) && domains.allow(&capacity.agent)
    };
    let min_size = scalar_size(&preemptor.template.resources);
    let best_first = capacities.order().iter().rev();
    let enough = best_first.take_while(|(_, free, _)| *free >= min_size);
    let reserving = capacities.reserving_agents(state, &preemptor.namespace);
    let others = enough.map(|(.., agent)| agent.0);
    let others = others.filter(|agent| !reserving.contains(agent));
    let mut candidates = reserving
        .iter()
        .copied()
        .chain(others)
        .filter_map(|agent| capacities.get(agent));
    let mut left = preemptor.demand.min_count();
    candidates.any(|capacity| {
        let count = capacity.count_fitting(&preemptor.template, left, &preemptor.namespace);
        if count > 0 && is_eligible(capacity) {
            left = left.saturating_sub(count);
        }
        left == 0
    })
}
