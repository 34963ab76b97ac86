//! Domains: what constraints say of all tasks of a version together: at most so many for each value
//! of an attribute, all on one value, evenly over all values.
//!
//! Only tasks with the same template count that may stay where they are, so that neither a rolling
//! update nor a drain is in its own way. A slot that has volumes and no such task counts where they
//! are: its next one goes there.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::Demand;

use super::capacity::Room;
use super::matchers::{Matchers, attribute};
use super::volumes::{homes, wanted_of};
use crate::record::Agent;
use crate::state::{State, desired_count};
use crate::tasks::TaskRef;

/// The domains of one demand.
#[derive(Debug, Default)]
pub struct Domains {
    domains: Vec<Domain>,
}

/// One constraint about all tasks together.
#[derive(Debug)]
pub struct Domain {
    /// The agent attribute that the constraint groups by.
    pub attribute: String,
    bound: Bound,
    /// How many tasks each value has; of an even one all values are here.
    pub counts: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Bound {
    /// A value has so many at the most.
    Most(u32),
    /// Values differ by so many at the most.
    Even(u32),
    /// There is one value; absent: none can be chosen.
    One(Option<String>),
}

/// A value of an attribute on which all tasks might be.
#[derive(Default)]
struct Value<'a> {
    /// Its agents, with how many tasks each could have.
    places: Vec<(&'a Agent, u64)>,
    has_room: bool,
    /// Whether the workload has tasks there.
    has_older: bool,
}

impl Domains {
    /// Counts the tasks of the version that a demand wants more of. `suiting` are the agents that
    /// meet its other constraints.
    pub fn of<'a>(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        suiting: impl Iterator<Item = &'a Room> + Clone,
    ) -> Self {
        Self::beside(state, demand, template, None, suiting)
    }

    /// The same, with tasks that were `offered` room and are not there yet.
    pub fn beside<'a>(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        offered: Option<&BTreeMap<AgentId, u32>>,
        suiting: impl Iterator<Item = &'a Room> + Clone,
    ) -> Self {
        let mut all = Self::counted(state, demand, template, offered);
        for domain in &mut all.domains {
            domain.settle_on(suiting.clone().map(|room| &*room.agent));
            domain.choose(state, demand, template, suiting.clone());
        }
        all
    }

    /// The same before any agent without such tasks was looked at.
    fn counted(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        offered: Option<&BTreeMap<AgentId, u32>>,
    ) -> Self {
        let bound = |rule| match rule {
            Rule::MaxPer(most) => Some(Bound::Most(most)),
            Rule::GroupBy(skew) => Some(Bound::Even(skew.max(1))),
            Rule::Cluster => Some(Bound::One(None)),
            Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_) => {
                None
            }
        };
        let constraints = template.placement.constraints.iter();
        let mut domains: Vec<Domain> = constraints
            .filter_map(|constraint| {
                Some(Domain {
                    attribute: constraint.attribute.clone(),
                    bound: bound(constraint.rule()?)?,
                    counts: BTreeMap::new(),
                })
            })
            .collect();
        if domains.is_empty() {
            return Self::default();
        }
        let on_agents = tasks_by_agent(state, demand, template);
        for domain in &mut domains {
            for (agent, count) in on_agents.iter().chain(offered.into_iter().flatten()) {
                let agent = state.agents.get(agent);
                if let Some(value) = agent.and_then(|agent| attribute(agent, &domain.attribute)) {
                    *domain.counts.entry(value.to_owned()).or_default() += count;
                }
            }
        }
        Self { domains }
    }

    /// Takes out the first constraint that wants tasks laid evenly, and by how many values may
    /// differ.
    pub fn take_even(&mut self) -> Option<(Domain, u32)> {
        let is_even = |domain: &Domain| matches!(domain.bound, Bound::Even(_));
        let at = self.domains.iter().position(is_even)?;
        let domain = self.domains.remove(at);
        let skew = match &domain.bound {
            Bound::Even(skew) => *skew,
            Bound::Most(_) | Bound::One(_) => return None,
        };
        Some((domain, skew))
    }

    /// Whether an agent may take one more task; one that may not will not in this round.
    pub fn allow(&self, agent: &Agent) -> bool {
        self.domains.iter().all(|domain| domain.allows(agent))
    }

    /// Where all are to be on one value and none is there yet, any will do: room is to be made, so
    /// what is free says nothing.
    pub fn with_any_first(mut self) -> Self {
        for domain in &mut self.domains {
            if matches!(domain.bound, Bound::One(_)) && domain.counts.is_empty() {
                domain.bound = Bound::Most(u32::MAX);
            }
        }
        self
    }

    /// Whether there are more tasks where an agent is than there may be, so that one should go.
    pub fn are_exceeded_at(&self, agent: &Agent) -> bool {
        let mut domains = self.domains.iter();
        domains.any(|domain| domain.is_exceeded_at(agent))
    }

    /// The attribute by which `groupBy` or `cluster` rules out all of these agents, with the values
    /// that it would allow.
    pub fn wanted_instead(&self, agents: &[&Arc<Agent>]) -> Option<(&str, Vec<String>)> {
        let mut all = self.domains.iter();
        all.find_map(|domain| {
            if agents.iter().any(|agent| domain.allows(agent)) {
                return None;
            }
            let values: Vec<String> = match &domain.bound {
                Bound::Most(_) => return None,
                Bound::One(chosen) => chosen.iter().cloned().collect(),
                Bound::Even(_) => {
                    let least = domain.counts.values().min()?;
                    let behind = domain.counts.iter().filter(|(_, count)| *count == least);
                    behind.map(|(value, _)| value.clone()).collect()
                }
            };
            Some((domain.attribute.as_str(), values))
        })
    }

    /// Whether there is nothing to count.
    pub fn is_empty(&self) -> bool {
        self.domains.is_empty()
    }

    /// Counts one more task on an agent.
    pub fn note(&mut self, room: &Room) {
        for domain in &mut self.domains {
            if let Some(value) = room.attribute(&domain.attribute) {
                *domain.counts.entry(value.to_owned()).or_default() += 1;
            }
        }
    }
}

/// Whether its constraints still let a task go to an agent that makes room for it, beside those
/// that were `offered` room.
pub fn still_suits(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
    agent: &Agent,
    offered: Option<&BTreeMap<AgentId, u32>>,
) -> bool {
    let namespace = state.workloads.get(&demand.workload);
    let matchers = Matchers::of(
        state,
        namespace.map(|key| &key.namespace),
        &template.placement,
    );
    let are_allowed = || {
        let mut domains = Domains::counted(state, demand, template, offered).with_any_first();
        for domain in &mut domains.domains {
            let agents = state.agents.values().map(AsRef::as_ref);
            domain.settle_on(agents.filter(|it: &&Agent| it.takes_tasks() && matchers.suits(it)));
        }
        domains.allow(agent)
    };
    matchers.suits(agent) && (demand.agent.is_some() || are_allowed())
}

/// Whether where a task goes depends on where the others of its version are.
pub fn is_apart(template: &TaskTemplate) -> bool {
    let mut constraints = template.placement.constraints.iter();
    constraints.any(|constraint| constraint.is_about_all())
}

/// How many of these places a constraint about all tasks together lets them have; nothing where it
/// is another one.
pub fn places_within(constraint: &Constraint, places: &[(&Agent, u64)]) -> Option<u64> {
    let rule = constraint.rule().filter(|_| constraint.is_about_all())?;
    let mut by_value: BTreeMap<&str, u64> = BTreeMap::new();
    for (agent, count) in places {
        if let Some(value) = attribute(agent, &constraint.attribute) {
            *by_value.entry(value).or_default() += count;
        }
    }
    let counts = by_value.values().copied();
    let most = match rule {
        Rule::MaxPer(most) => most.into(),
        Rule::GroupBy(skew) => counts.clone().min().unwrap_or(0) + u64::from(skew.max(1)),
        Rule::Cluster => return Some(counts.max().unwrap_or(0)),
        Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_) => {
            u64::MAX
        }
    };
    Some(counts.map(|count| count.min(most)).sum())
}

/// How many tasks of the version of a demand agents have, or will have once their slots are back.
fn tasks_by_agent(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
) -> BTreeMap<AgentId, u32> {
    let mut on_agents: BTreeMap<AgentId, u32> = BTreeMap::new();
    let Some(object) = state.object_of(demand.workload) else {
        return on_agents;
    };
    // Not that of `template`: it has the disk of new volumes in it.
    let version = object.generation_of(demand.generation).and_then(|known| {
        let place = usize::try_from(demand.template).ok()?;
        known.template_ids.get(place).copied()
    });
    let mut slots: BTreeSet<u32> = BTreeSet::new();
    let is_drained = |agent: AgentId| {
        let agent = state.agents.get(&agent);
        agent.is_some_and(|agent| agent.drain.is_some())
    };
    let stays = |task: &TaskRef<'_>| {
        task.stop().is_none() && !is_drained(task.agent()) && state.leaves_by(*task).is_none()
    };
    let live = state.live_tasks_of(demand.workload).filter(stays);
    for task in live.filter(|task| Some(task.template_id()) == version) {
        *on_agents.entry(task.agent()).or_default() += 1;
        slots.insert(task.slot());
    }
    let homes = homes(state, object, template).into_iter();
    // Among several templates, a slot that has other volumes only is another one's.
    let generation = object.generation_of(demand.generation);
    let is_alone = generation.is_none_or(|it| it.templates.len() == 1);
    let has_own = |slot: u32| !wanted_of(state, &object.key, slot, &template.volumes).is_empty();
    let empty = homes.filter(|(slot, _)| !slots.contains(slot) && (is_alone || has_own(*slot)));
    for agent in empty.filter_map(|(_, agent)| agent) {
        *on_agents.entry(agent).or_default() += 1;
    }
    on_agents
}

impl Domain {
    /// Takes the values that there are from the agents that could be meant, or the one that tasks
    /// have already.
    fn settle_on<'a>(&mut self, suiting: impl Iterator<Item = &'a Agent>) {
        match &mut self.bound {
            Bound::Most(_) => {}
            Bound::Even(_) => {
                // What is left where no agent will do any more, as in a zone that is drained, holds
                // nobody back.
                let had = std::mem::take(&mut self.counts);
                for value in suiting.filter_map(|agent| attribute(agent, &self.attribute)) {
                    if !self.counts.contains_key(value) {
                        let count = had.get(value).copied().unwrap_or(0);
                        self.counts.insert(value.to_owned(), count);
                    }
                }
            }
            Bound::One(chosen) => {
                let most = self.counts.iter().max_by_key(|(_, count)| **count);
                *chosen = most.map(|(value, _)| value.clone());
            }
        }
    }

    /// Where all are to have one value and none has one yet, takes one that has places for the
    /// whole workload, with those of its older tasks, and room now: where these are, else the
    /// smallest. Where there is none, the one with most.
    fn choose<'a>(
        &mut self,
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        suiting: impl Iterator<Item = &'a Room>,
    ) {
        let Bound::One(chosen @ None) = &mut self.bound else {
            return;
        };
        let Some(object) = state.object_of(demand.workload) else {
            return;
        };
        let whole = desired_count(state, object).unwrap_or(0);
        let whole = u32::try_from(whole).unwrap_or(u32::MAX).max(demand.count);
        let mut values: BTreeMap<&str, Value<'_>> = BTreeMap::new();
        for room in suiting {
            if let Some(value) = room.attribute(&self.attribute) {
                let free = u64::from(room.count_of(template, whole, &object.key.namespace));
                let free = free * u64::from(room.agent.claim.is_none());
                let older = u64::from(state.live_at(demand.workload, room.agent.id));
                let value = values.entry(value).or_default();
                value.places.push((&room.agent, free + older));
                value.has_room |= free > 0;
                value.has_older |= older > 0;
            }
        }
        let best = values.iter().max_by_key(|(name, value)| {
            let all: u64 = value.places.iter().map(|(_, count)| count).sum();
            let rules = template.placement.constraints.iter();
            let within = rules.filter_map(|rule| places_within(rule, &value.places));
            let places = within.fold(all, u64::min).min(whole.into());
            (
                value.has_room,
                places,
                value.has_older,
                Reverse(all),
                Reverse(**name),
            )
        });
        *chosen = best.map(|(name, _)| (*name).to_owned());
    }

    fn is_exceeded_at(&self, agent: &Agent) -> bool {
        let Some(value) = attribute(agent, &self.attribute) else {
            return true;
        };
        let count = self.counts.get(value).copied().unwrap_or(0);
        match &self.bound {
            Bound::Most(most) => count > *most,
            Bound::One(chosen) => chosen.as_deref() != Some(value),
            Bound::Even(skew) => {
                let least = self.counts.values().min().copied().unwrap_or(0);
                count > least.saturating_add(*skew)
            }
        }
    }

    fn allows(&self, agent: &Agent) -> bool {
        let Some(value) = attribute(agent, &self.attribute) else {
            return false;
        };
        let count = self.counts.get(value).copied().unwrap_or(0);
        match &self.bound {
            Bound::Most(most) => count < *most,
            Bound::One(chosen) => chosen.as_deref() == Some(value),
            Bound::Even(skew) => {
                let least = self.counts.values().min().copied().unwrap_or(0);
                count < least.saturating_add(*skew)
            }
        }
    }
}
