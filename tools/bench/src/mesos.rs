//! A model of the hierarchical allocator of Apache Mesos: what the same tasks wait for where
//! agents are offered whole to frameworks that nobody asks what they want.
//!
//! *The rules*, as release 1.11 has them (`hierarchical.cpp`, `sorter/drf/sorter.cpp`, and the
//! pages on quota and on writing frameworks in its documentation):
//!
//! - Once a second all agents are gone through, in a random order. What comes free in between waits
//!   for the next time.
//! - First stage: roles with a guarantee that is not met get what they lack of it, and with it the
//!   rest of the agent, as far as other roles' guarantees leave room.
//! - Second stage, in a new order: what an agent has left goes to the first framework that does not
//!   refuse it, again but for what guarantees still need.
//! - First is the role with the smallest dominant share by its weight, and in it the framework
//!   with the smallest; then the one that was given something less often. What is offered counts as
//!   theirs at once, so the next agent may go to another.
//! - A framework launches what it wants from an offer. The rest goes back, and this framework is
//!   not offered it again for 5 s, unless the agent has more by then.
//! - One that wants nothing more suppresses its offers, as good frameworks do.
//! - An agent with less than a hundredth of a cpu and 32 MiB is offered to nobody.
//!
//! *In its favour*: only the time that the allocator computes counts, and the waiting for its next
//! second. Frameworks answer at once, and nothing is validated, stored, sent or started. *Left
//! out*: reservations, limits, ports, attributes, nested roles. Where a workload has any, the model
//! has less to do.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crate::clock::timed;
use crate::series::Series;

/// Thousandths of a cpu, and MiB of memory.
pub type Amounts = [u64; 2];

/// How often agents are offered.
const INTERVAL: Duration = Duration::from_secs(1);
/// For how long a framework is not offered again what it has refused.
const REFUSAL: Duration = Duration::from_secs(5);
/// An agent that has less of both is offered to nobody.
const LEAST: Amounts = [10, 32];
/// After so many cycles in a row without a launch nothing more is waited for.
const VAIN: u32 = 60;

fn each(of: Amounts, with: Amounts, what: impl Fn(u64, u64) -> u64) -> Amounts {
    let ([cpus, memory], [more_cpus, more_memory]) = (of, with);
    [what(cpus, more_cpus), what(memory, more_memory)]
}

/// A framework, and what it wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Framework {
    /// Its role, as [`Mesos::add_role`] has given it.
    pub role: usize,
    /// How many tasks it still wants.
    pub tasks: u64,
    /// What each of them takes.
    pub shape: Amounts,
    /// How many it launches from one offer, at most.
    pub of_offer: u64,
}

/// Agents, roles and frameworks.
#[derive(Debug, Default)]
pub struct Mesos {
    /// What each agent has left.
    agents: Vec<Amounts>,
    total: Amounts,
    roles: Sorter,
    guarantees: Vec<Amounts>,
    /// Of each role: its frameworks, and their order.
    members: Vec<(Vec<usize>, Sorter)>,
    frameworks: Vec<Framework>,
    /// The place of each framework in its role.
    places: Vec<usize>,
    /// Of each framework: what it refuses, by agent.
    refusals: Vec<HashMap<u32, Refusal>>,
    now: Duration,
    seed: u64,
}

/// What a framework has refused, and until when it is not offered again.
#[derive(Debug, Clone, Copy)]
struct Refusal {
    amounts: [u32; 2],
    /// In seconds.
    until: u32,
}

/// An offer: what is given away of an agent.
#[derive(Debug, Clone, Copy)]
struct Offer {
    framework: usize,
    agent: usize,
    amounts: Amounts,
    /// What of it is owed to its role.
    guaranteed: Amounts,
}

/// What guarantees still need, and what there is.
#[derive(Debug, Clone, Copy)]
struct Headroom {
    required: Amounts,
    available: Amounts,
}

/// What came of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Launched {
    /// Until the last task was launched.
    pub took: Duration,
    /// How many were.
    pub tasks: u64,
    /// How long each cycle computed.
    pub cycles: Series,
    /// What each role holds in the end: its dominant share by its weight, in millionths of all.
    pub shares: Vec<u64>,
}

impl Mesos {
    /// Adds agents that have this each.
    pub fn add_agents(&mut self, agents: usize, amounts: Amounts) {
        self.agents.extend(std::iter::repeat_n(amounts, agents));
        let all = amounts.map(|amount| amount * agents as u64);
        self.total = each(self.total, all, |known, more| known + more);
    }

    /// Adds a role; gives its number.
    pub fn add_role(&mut self, weight: u64, guarantee: Amounts) -> usize {
        self.guarantees.push(guarantee);
        self.members.push((Vec::new(), Sorter::default()));
        self.roles.add(weight)
    }

    /// Adds a framework, to a role that there is.
    pub fn add_framework(&mut self, framework: Framework) {
        if let Some((members, order)) = self.members.get_mut(framework.role) {
            members.push(self.frameworks.len());
            self.places.push(order.add(1));
            self.frameworks.push(framework);
            self.refusals.push(HashMap::new());
        }
    }

    /// Offers until no framework wants anything more, or nothing comes of it any more.
    pub fn run(&mut self) -> Launched {
        let (mut took, mut tasks, mut vain) = (Duration::ZERO, 0, 0);
        let mut cycles = Series::default();
        loop {
            let (offers, computed, _) = timed(|| self.cycle());
            cycles.push(computed);
            let launched: u64 = offers.into_iter().map(|offer| self.answer(offer)).sum();
            tasks += launched;
            vain += 1;
            if launched > 0 {
                (took, vain) = (self.now + computed, 0);
            }
            let wants_more = self.frameworks.iter().any(|one| one.tasks > 0);
            if !wants_more || vain >= VAIN {
                return Launched {
                    took,
                    tasks,
                    cycles,
                    shares: self.roles.shares(),
                };
            }
            self.now += computed.max(INTERVAL);
        }
    }

    /// How long a cycle computes where every framework has refused every agent for good, and none
    /// has suppressed its offers.
    pub fn idle(&mut self) -> Duration {
        let refusal = Refusal {
            amounts: [u32::MAX; 2],
            until: u32::MAX,
        };
        let agents = u32::try_from(self.agents.len()).unwrap_or(u32::MAX);
        for refusals in &mut self.refusals {
            refusals.extend((0..agents).map(|agent| (agent, refusal)));
        }
        timed(|| self.cycle()).1
    }

    /// Goes through all agents, in two stages.
    fn cycle(&mut self) -> Vec<Offer> {
        let mut headroom = Headroom {
            required: [0; 2],
            available: [0; 2],
        };
        for role in 0..self.guarantees.len() {
            headroom.required = each(headroom.required, self.lacks(role), |sum, one| sum + one);
        }
        for free in &self.agents {
            headroom.available = each(headroom.available, *free, |sum, one| sum + one);
        }
        let mut offers = Vec::new();
        let needs_first = headroom.required != [0; 2];
        for is_first in [true, false] {
            if is_first && !needs_first {
                continue;
            }
            for agent in self.shuffled() {
                while let Some(offer) = self.next_offer(agent, is_first, headroom) {
                    let less = |known: u64, taken: u64| known.saturating_sub(taken);
                    headroom.required = each(headroom.required, offer.guaranteed, less);
                    headroom.available = each(headroom.available, offer.amounts, less);
                    self.give(&offer);
                    offers.push(offer);
                }
            }
        }
        offers
    }

    /// What a role lacks of its guarantee.
    fn lacks(&self, role: usize) -> Amounts {
        let guarantee = self.guarantees.get(role).copied().unwrap_or_default();
        each(guarantee, self.roles.allocated(role), u64::saturating_sub)
    }

    /// Who is offered something of an agent next, and what.
    fn next_offer(&self, agent: usize, is_first: bool, headroom: Headroom) -> Option<Offer> {
        let free = *self.agents.get(agent)?;
        let Headroom {
            required,
            available,
        } = headroom;
        let surplus = each(available, required, u64::saturating_sub);
        for role in self.roles.order() {
            let guaranteed = if is_first {
                each(free, self.lacks(role), u64::min)
            } else {
                [0; 2]
            };
            if is_first && guaranteed == [0; 2] {
                continue;
            }
            let rest = each(free, guaranteed, u64::saturating_sub);
            let rest = each(rest, surplus, u64::min);
            let amounts = each(guaranteed, rest, |owed, more| owed + more);
            if !is_enough(amounts) {
                continue;
            }
            let (members, order) = self.members.get(role)?;
            let mut members = order
                .order()
                .filter_map(|place| members.get(place).copied());
            if let Some(framework) = members.find(|one| !self.refuses(*one, agent, amounts)) {
                return Some(Offer {
                    framework,
                    agent,
                    amounts,
                    guaranteed,
                });
            }
        }
        None
    }

    /// Whether a framework has refused as much of an agent, or more, not long ago.
    fn refuses(&self, framework: usize, agent: usize, amounts: Amounts) -> bool {
        let refusals = self.refusals.get(framework);
        let agent = u32::try_from(agent).unwrap_or(u32::MAX);
        let Some(refusal) = refusals.and_then(|refusals| refusals.get(&agent)) else {
            return false;
        };
        let ([cpus, memory], [refused_cpus, refused_memory]) = (amounts, refusal.amounts);
        u64::from(refusal.until) > self.now.as_secs()
            && cpus <= u64::from(refused_cpus)
            && memory <= u64::from(refused_memory)
    }

    /// What is offered counts as the framework's.
    fn give(&mut self, offer: &Offer) {
        self.account(offer.framework, offer.amounts, 1, |known, more| {
            known + more
        });
        if let Some(free) = self.agents.get_mut(offer.agent) {
            *free = each(*free, offer.amounts, u64::saturating_sub);
        }
    }

    fn account(
        &mut self,
        framework: usize,
        amounts: Amounts,
        allocations: u64,
        change: fn(u64, u64) -> u64,
    ) {
        let role = self.frameworks.get(framework).map(|one| one.role);
        let place = self.places.get(framework).copied();
        let (Some(role), Some(place)) = (role, place) else {
            return;
        };
        let total = self.total;
        let change_in = |order: &mut Sorter, place| {
            order.change(place, total, |client| {
                client.allocated = each(client.allocated, amounts, change);
                client.allocations += allocations;
            });
        };
        change_in(&mut self.roles, role);
        if let Some((_, order)) = self.members.get_mut(role) {
            change_in(order, place);
        }
    }

    /// A framework launches what it wants of an offer, and refuses the rest; gives how many tasks
    /// it has launched.
    fn answer(&mut self, offer: Offer) -> u64 {
        let Some(framework) = self.frameworks.get_mut(offer.framework) else {
            return 0;
        };
        let fits = each(offer.amounts, framework.shape, |there, takes| {
            there.checked_div(takes).unwrap_or(u64::MAX)
        });
        let [cpus, memory] = fits;
        let launched = cpus
            .min(memory)
            .min(framework.of_offer)
            .min(framework.tasks);
        framework.tasks -= launched;
        let is_done = framework.tasks == 0;
        let role = framework.role;
        let taken = framework.shape.map(|amount| amount * launched);
        let rest = each(offer.amounts, taken, u64::saturating_sub);
        self.account(offer.framework, rest, 0, u64::saturating_sub);
        if let Some(free) = self.agents.get_mut(offer.agent) {
            *free = each(*free, rest, |known, more| known + more);
        }
        let until = (self.now + REFUSAL).as_secs();
        let agent = u32::try_from(offer.agent).unwrap_or(u32::MAX);
        if let Some(refusals) = self.refusals.get_mut(offer.framework) {
            let refusal = Refusal {
                amounts: rest.map(|amount| u32::try_from(amount).unwrap_or(u32::MAX)),
                until: u32::try_from(until).unwrap_or(u32::MAX),
            };
            refusals.insert(agent, refusal);
        }
        if is_done
            && let Some((_, order)) = self.members.get_mut(role)
            && let Some(place) = self.places.get(offer.framework)
        {
            order.suppress(*place);
        }
        launched
    }

    /// The places of all agents, in an order that is the same in each run.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut agents: Vec<usize> = (0..self.agents.len()).collect();
        for place in (1..agents.len()).rev() {
            self.seed = self
                .seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let other = (self.seed >> 33) as usize % (place + 1);
            agents.swap(place, other);
        }
        agents
    }
}

fn is_enough([cpus, memory]: Amounts) -> bool {
    let [least_cpus, least_memory] = LEAST;
    cpus >= least_cpus || memory >= least_memory
}

/// Who comes next: by dominant share and weight, then by how often it was given something, then by
/// age.
type Rank = (u64, u64, usize);

/// Roles, or the frameworks of one.
#[derive(Debug, Default)]
struct Sorter {
    ranks: BTreeSet<Rank>,
    clients: Vec<Client>,
}

#[derive(Debug)]
struct Client {
    weight: u64,
    allocated: Amounts,
    allocations: u64,
    rank: Rank,
}

impl Sorter {
    fn add(&mut self, weight: u64) -> usize {
        let place = self.clients.len();
        let rank = (0, 0, place);
        self.clients.push(Client {
            weight: weight.max(1),
            allocated: [0; 2],
            allocations: 0,
            rank,
        });
        self.ranks.insert(rank);
        place
    }

    fn order(&self) -> impl Iterator<Item = usize> + '_ {
        self.ranks.iter().map(|(_, _, place)| *place)
    }

    fn allocated(&self, place: usize) -> Amounts {
        let client = self.clients.get(place);
        client.map_or([0; 2], |client| client.allocated)
    }

    fn shares(&self) -> Vec<u64> {
        let ranks = self.clients.iter().map(|client| client.rank);
        ranks.map(|(share, ..)| share).collect()
    }

    fn change(&mut self, place: usize, total: Amounts, change: impl FnOnce(&mut Client)) {
        let Some(client) = self.clients.get_mut(place) else {
            return;
        };
        change(client);
        // In millionths of all that there is.
        let [cpus, memory] = each(client.allocated, total, |own, all| {
            (own * 1_000_000).checked_div(all).unwrap_or_default()
        });
        let share = cpus.max(memory) / client.weight;
        let is_active = self.ranks.remove(&client.rank);
        client.rank = (share, client.allocations, place);
        if is_active {
            self.ranks.insert(client.rank);
        }
    }

    /// It is offered nothing more.
    fn suppress(&mut self, place: usize) {
        if let Some(client) = self.clients.get(place) {
            self.ranks.remove(&client.rank);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framework(role: usize, tasks: u64, of_offer: u64) -> Framework {
        Framework {
            role,
            tasks,
            shape: [100, 100],
            of_offer,
        }
    }

    /// Agents with room for a hundred tasks each, and a role for each guarantee.
    fn mesos<const N: usize>(agents: usize, guarantees: [Amounts; N]) -> Mesos {
        let mut mesos = Mesos::default();
        mesos.add_agents(agents, [10_000, 10_000]);
        for guarantee in guarantees {
            mesos.add_role(1, guarantee);
        }
        mesos
    }

    #[test]
    fn an_agent_goes_whole_to_one_framework_and_the_next_to_who_has_least() {
        let mut mesos = mesos(3, [[0; 2]; 3]);
        for role in 0..3 {
            mesos.add_framework(framework(role, 1, 1));
        }
        let offers = mesos.cycle();
        assert!(offers.iter().all(|offer| offer.amounts == [10_000, 10_000]));
        let frameworks: BTreeSet<usize> = offers.iter().map(|offer| offer.framework).collect();
        assert_eq!(frameworks.len(), 3);
    }

    #[test]
    fn what_was_refused_is_offered_again_after_five_seconds() {
        let mut mesos = mesos(1, [[0; 2]]);
        mesos.add_framework(framework(0, 100, 50));
        let launched = mesos.run();
        assert_eq!(launched.tasks, 100);
        assert!(launched.took >= REFUSAL);
        assert!(launched.cycles.values().len() > 1);
        assert_eq!(mesos.agents, [[0, 0]]);
    }

    #[test]
    fn a_guarantee_is_met_first_and_kept_free_while_it_is_not() {
        let all_of_one = [10_000, 10_000];
        let mut mesos = mesos(2, [[0; 2], all_of_one]);
        mesos.add_framework(framework(0, 1000, 1000));
        assert_eq!(
            mesos.cycle().len(),
            1,
            "nobody is there who was promised one"
        );
        mesos.add_framework(framework(1, 1000, 1000));
        let offers = mesos.cycle();
        assert_eq!(offers.len(), 1);
        assert!(offers.iter().all(|offer| offer.framework == 1));
    }

    #[test]
    fn what_fits_nowhere_is_given_up() {
        let mut mesos = mesos(1, [[0; 2]]);
        mesos.add_framework(framework(0, 101, 1000));
        assert_eq!(mesos.run().tasks, 100);
    }

    #[test]
    fn what_roles_hold_in_the_end_is_told_by_their_weight() {
        let mut mesos = mesos(2, [[0; 2]]);
        let heavy = mesos.add_role(2, [0; 2]);
        mesos.add_framework(framework(0, 1000, 1000));
        mesos.add_framework(framework(heavy, 1000, 1000));
        let launched = mesos.run();
        assert_eq!(launched.shares, [500_000, 250_000]);
        assert!(launched.took < INTERVAL, "the last cycles launched nothing");
    }

    #[test]
    fn whoever_refuses_all_is_offered_nothing() {
        let mut mesos = mesos(5, [[0; 2]]);
        mesos.add_framework(framework(0, 0, 0));
        mesos.idle();
        assert_eq!(mesos.agents, [[10_000, 10_000]; 5]);
        assert!(mesos.cycle().is_empty());
    }
}
