//! Evaluates topology constraints, which apply to all tasks of a version together: `maxPer`,
//! `cluster` and `groupBy`.
//!
//! `groupBy` and `cluster` count only tasks that have the same template and are not leaving their
//! agent, so that a rolling update or a drain does not block itself. `maxPer` also counts stopping
//! tasks and those of other versions, until they have terminated. A slot with volumes and no such
//! task counts on its volumes' agent, where its next task will run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::Demand;

use super::capacity::AgentCapacity;
use super::matchers::{Matchers, attribute};
use super::volumes::{bound_agents, requested_volumes};
use crate::record::Agent;
use crate::state::{State, desired_count};
use crate::tasks::TaskRef;

/// The topology constraints of one demand.
#[derive(Debug, Default)]
pub struct TopologyConstraints {
    domains: Vec<TopologyConstraint>,
}

/// One topology constraint with its task counts.
#[derive(Debug)]
pub struct TopologyConstraint {
    /// The agent attribute that the constraint groups by.
    pub attribute: String,
    bound: Bound,
    /// The number of tasks per attribute value. For `groupBy`, values without tasks are included.
    pub counts: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Bound {
    /// The maximum number of tasks per value.
    MaxPer(u32),
    /// The maximum skew between values.
    Even(u32),
    /// All tasks share this value; `None` if none can be chosen.
    One(Option<String>),
}

/// An attribute value that could host all tasks.
#[derive(Default)]
struct DomainCandidate<'a> {
    /// Its agents, with how many tasks each could have.
    places: Vec<(&'a Agent, u64)>,
    has_capacity: bool,
    /// Whether the workload has tasks there.
    has_older: bool,
}

impl TopologyConstraints {
    /// Counts the tasks of a demand's version. `eligible` are the agents that meet its other
    /// constraints.
    pub fn for_demand<'a>(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        eligible: impl Iterator<Item = &'a AgentCapacity> + Clone,
    ) -> Self {
        Self::with_offers(state, demand, template, None, eligible)
    }

    /// Also counts tasks that were `offered` capacity and are not launched yet.
    pub fn with_offers<'a>(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        offered: Option<&BTreeMap<AgentId, u32>>,
        eligible: impl Iterator<Item = &'a AgentCapacity> + Clone,
    ) -> Self {
        Self::after_moves(state, demand, template, offered, &[], eligible)
    }

    /// Also discounts one task for each agent in `leaving`.
    pub fn after_moves<'a>(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        offered: Option<&BTreeMap<AgentId, u32>>,
        leaving: &[AgentId],
        eligible: impl Iterator<Item = &'a AgentCapacity> + Clone,
    ) -> Self {
        let mut all = Self::counted(state, demand, template, offered);
        for domain in &mut all.domains {
            let agents = leaving.iter().filter_map(|it| state.agents.get(it));
            for value in agents.filter_map(|it| attribute(it, &domain.attribute)) {
                if let Some((value, count @ 2..)) = domain.counts.remove_entry(value) {
                    domain.counts.insert(value, count - 1);
                }
            }
            domain.set_eligible_values(eligible.clone().map(|capacity| &*capacity.agent));
            domain.choose(state, demand, template, eligible.clone());
        }
        all
    }

    /// Counts existing and offered tasks, without considering other agents.
    fn counted(
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        offered: Option<&BTreeMap<AgentId, u32>>,
    ) -> Self {
        let bound = |rule| match rule {
            Rule::MaxPer(max) => Some(Bound::MaxPer(max)),
            Rule::GroupBy(skew) => Some(Bound::Even(skew.max(1))),
            Rule::Cluster => Some(Bound::One(None)),
            Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_) => {
                None
            }
        };
        let constraints = template.placement.constraints.iter();
        let mut domains: Vec<TopologyConstraint> = constraints
            .filter_map(|constraint| {
                Some(TopologyConstraint {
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
        let outdated = outgoing_by_agent(state, demand, template);
        for domain in &mut domains {
            let outdated = matches!(domain.bound, Bound::MaxPer(_)).then_some(&outdated);
            for (agent, count) in [Some(&on_agents), offered, outdated]
                .into_iter()
                .flatten()
                .flatten()
            {
                let agent = state.agents.get(agent);
                if let Some(value) = agent.and_then(|agent| attribute(agent, &domain.attribute)) {
                    *domain.counts.entry(value.to_owned()).or_default() += count;
                }
            }
        }
        Self { domains }
    }

    /// Removes and returns the first `groupBy` constraint, with its maximum skew.
    pub fn take_even(&mut self) -> Option<(TopologyConstraint, u32)> {
        let is_even = |domain: &TopologyConstraint| matches!(domain.bound, Bound::Even(_));
        let at = self.domains.iter().position(is_even)?;
        let domain = self.domains.remove(at);
        let skew = match &domain.bound {
            Bound::Even(skew) => *skew,
            Bound::MaxPer(_) | Bound::One(_) => return None,
        };
        Some((domain, skew))
    }

    /// Whether an agent may take one more task. A rejected agent stays rejected for this round.
    pub fn allow(&self, agent: &Agent) -> bool {
        self.domains.iter().all(|domain| domain.allows(agent))
    }

    /// Like [`Self::allow`], once a task of another version there has terminated.
    pub fn allow_replacement(&self, agent: &Agent) -> bool {
        self.domains.iter().all(|domain| match domain.bound {
            Bound::MaxPer(_) => !domain.is_exceeded_at(agent),
            Bound::Even(_) | Bound::One(_) => domain.allows(agent),
        })
    }

    /// Lets a `cluster` constraint without tasks accept any value. In preemption, the current free
    /// capacity is irrelevant.
    pub fn with_any_initial_value(mut self) -> Self {
        for domain in &mut self.domains {
            if matches!(domain.bound, Bound::One(_)) && domain.counts.is_empty() {
                domain.bound = Bound::MaxPer(u32::MAX);
            }
        }
        self
    }

    /// Whether a constraint is violated in an agent's domain, so that a task should move.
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
                Bound::MaxPer(_) => return None,
                Bound::One(chosen) => chosen.iter().cloned().collect(),
                Bound::Even(_) => {
                    let min = domain.counts.values().min()?;
                    let behind = domain.counts.iter().filter(|(_, count)| *count == min);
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

    /// Counts the successor of another version's task on its agent. A limit that counts across
    /// versions already includes that task.
    pub fn add_successor(&mut self, capacity: &AgentCapacity, is_across_versions: bool) {
        for domain in &mut self.domains {
            if !(is_across_versions && matches!(domain.bound, Bound::MaxPer(_)))
                && let Some(value) = capacity.attribute(&domain.attribute)
            {
                *domain.counts.entry(value.to_owned()).or_default() += 1;
            }
        }
    }

    /// Counts one more task on an agent.
    pub fn add_task(&mut self, capacity: &AgentCapacity) {
        for domain in &mut self.domains {
            if let Some(value) = capacity.attribute(&domain.attribute) {
                *domain.counts.entry(value.to_owned()).or_default() += 1;
            }
        }
    }
}

/// Whether constraints still allow a task on the agent claimed for it, counting `offered` tasks.
pub fn is_still_eligible(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
    agent: &Agent,
    offered: Option<&BTreeMap<AgentId, u32>>,
) -> bool {
    let namespace = state.workloads.get(&demand.workload);
    let matchers = Matchers::new(
        state,
        namespace.map(|key| &key.namespace),
        &template.placement,
    );
    let are_allowed = || {
        let mut domains =
            TopologyConstraints::counted(state, demand, template, offered).with_any_initial_value();
        for domain in &mut domains.domains {
            let agents = state.agents.values().map(AsRef::as_ref);
            domain.set_eligible_values(agents.filter(|it: &&Agent| {
                it.is_schedulable() && it.pressure().is_none() && matchers.matches(it)
            }));
        }
        domains.allow(agent)
    };
    matchers.matches(agent)
        && state.conditions_allow(agent, demand)
        && (demand.agent.is_some() || are_allowed())
}

/// Whether a task's placement depends on that of the other tasks of its version.
pub fn has_topology_constraints(template: &TaskTemplate) -> bool {
    let mut constraints = template.placement.constraints.iter();
    constraints.any(|constraint| constraint.is_collective())
}

/// How many of these placements a topology constraint allows; `None` for any other constraint.
pub fn max_tasks_under(constraint: &Constraint, places: &[(&Agent, u64)]) -> Option<u64> {
    let rule = constraint.rule().filter(|_| constraint.is_collective())?;
    let mut by_value: BTreeMap<&str, u64> = BTreeMap::new();
    for (agent, count) in places {
        if let Some(value) = attribute(agent, &constraint.attribute) {
            *by_value.entry(value).or_default() += count;
        }
    }
    let counts = by_value.values().copied();
    let max = match rule {
        Rule::MaxPer(max) => max.into(),
        Rule::GroupBy(skew) => counts.clone().min().unwrap_or(0) + u64::from(skew.max(1)),
        Rule::Cluster => return Some(counts.max().unwrap_or(0)),
        Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) | Rule::With(_) | Rule::Without(_) => {
            u64::MAX
        }
    };
    Some(counts.map(|count| count.min(max)).sum())
}

/// The number of tasks of a demand's version per agent, including empty slots that volumes bind
/// there.
pub fn tasks_by_agent(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
) -> BTreeMap<AgentId, u32> {
    let mut on_agents: BTreeMap<AgentId, u32> = BTreeMap::new();
    let Some(object) = state.object_of(demand.workload) else {
        return on_agents;
    };
    // The ID of `template` would differ, because it includes the disk of new volumes.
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
        task.stop().is_none()
            && !is_drained(task.agent())
            && state.eviction_deadline(*task).is_none()
    };
    let live = state.live_tasks_of(demand.workload).filter(stays);
    for task in live.filter(|task| Some(task.template_id()) == version) {
        *on_agents.entry(task.agent()).or_default() += 1;
        slots.insert(task.slot());
    }
    let homes = bound_agents(state, object, template).into_iter();
    // With several templates, a slot that has only other volumes belongs to another template.
    let generation = object.generation_of(demand.generation);
    let is_alone = generation.is_none_or(|it| it.templates.len() == 1);
    let has_own =
        |slot: u32| !requested_volumes(state, &object.key, slot, &template.volumes).is_empty();
    let empty = homes.filter(|(slot, _)| !slots.contains(slot) && (is_alone || has_own(*slot)));
    for agent in empty.filter_map(|(_, agent)| agent) {
        *on_agents.entry(agent).or_default() += 1;
    }
    on_agents
}

/// Whether `unique` and `maxPer` count the tasks of other versions. `apply` evaluates them for
/// claims, so the default depends on the cluster version.
pub fn counts_across_versions(state: &State, template: &TaskTemplate) -> bool {
    let written = template.placement.across_versions;
    written.unwrap_or(state.has(Feature::SpreadAcrossVersions))
}

/// The number of tasks per agent that only `maxPer` counts: those of other versions, and those that
/// are stopping.
fn outgoing_by_agent(
    state: &State,
    demand: &Demand,
    template: &TaskTemplate,
) -> BTreeMap<AgentId, u32> {
    let mut on_agents = BTreeMap::new();
    if counts_across_versions(state, template)
        && let Some(object) = state.object_of(demand.workload)
        && let Some(generation) = object.generation_of(demand.generation)
    {
        // An unreachable agent may never report the exit.
        let is_stopping = |task: &TaskRef<'_>| {
            let agent = state.agents.get(&task.agent());
            state.has(Feature::SpreadAcrossVersions)
                && task.stop().is_some()
                && agent.is_some_and(|it| it.state == AgentState::Ready)
        };
        let outgoing = state.live_tasks_of(demand.workload).filter(|task| {
            task.template() == demand.template
                && (!generation.template_ids.contains(&task.template_id()) || is_stopping(task))
                // A slot with volumes is already counted on their agent.
                && requested_volumes(state, &object.key, task.slot(), &template.volumes).is_empty()
        });
        for task in outgoing {
            *on_agents.entry(task.agent()).or_default() += 1;
        }
    }
    on_agents
}

impl TopologyConstraint {
    /// Derives the `groupBy` values from the eligible agents, or the `cluster` value from existing
    /// tasks.
    fn set_eligible_values<'a>(&mut self, eligible: impl Iterator<Item = &'a Agent>) {
        match &mut self.bound {
            Bound::MaxPer(_) => {}
            Bound::Even(_) => {
                // A value without eligible agents, such as a drained zone, must not block the
                // others.
                let had = std::mem::take(&mut self.counts);
                for value in eligible.filter_map(|agent| attribute(agent, &self.attribute)) {
                    if !self.counts.contains_key(value) {
                        let count = had.get(value).copied().unwrap_or(0);
                        self.counts.insert(value.to_owned(), count);
                    }
                }
            }
            Bound::One(chosen) => {
                let max = self.counts.iter().max_by_key(|(_, count)| **count);
                *chosen = max.map(|(value, _)| value.clone());
            }
        }
    }

    /// Chooses the value for a `cluster` constraint that has none yet. It should have free capacity
    /// now and fit the whole workload, counting the capacity of older tasks. The value with those
    /// tasks is preferred, then the smallest. If none fits, the largest wins.
    fn choose<'a>(
        &mut self,
        state: &State,
        demand: &Demand,
        template: &TaskTemplate,
        eligible: impl Iterator<Item = &'a AgentCapacity>,
    ) {
        let Bound::One(chosen @ None) = &mut self.bound else {
            return;
        };
        let Some(object) = state.object_of(demand.workload) else {
            return;
        };
        let whole = desired_count(state, object).unwrap_or(0);
        let whole = u32::try_from(whole).unwrap_or(u32::MAX).max(demand.count);
        let mut values: BTreeMap<&str, DomainCandidate<'_>> = BTreeMap::new();
        for capacity in eligible {
            if let Some(value) = capacity.attribute(&self.attribute) {
                let free =
                    u64::from(capacity.count_fitting(template, whole, &object.key.namespace));
                let free = free * u64::from(capacity.agent.claim.is_none());
                let older = u64::from(state.live_at(demand.workload, capacity.agent.id));
                let value = values.entry(value).or_default();
                value.places.push((&capacity.agent, free + older));
                value.has_capacity |= free > 0;
                value.has_older |= older > 0;
            }
        }
        let best = values.iter().max_by_key(|(name, value)| {
            let all: u64 = value.places.iter().map(|(_, count)| count).sum();
            let rules = template.placement.constraints.iter();
            let within = rules.filter_map(|rule| max_tasks_under(rule, &value.places));
            let places = within.fold(all, u64::min).min(whole.into());
            (
                value.has_capacity,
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
            Bound::MaxPer(max) => count > *max,
            Bound::One(chosen) => chosen.as_deref() != Some(value),
            Bound::Even(skew) => {
                let min = self.counts.values().min().copied().unwrap_or(0);
                count > min.saturating_add(*skew)
            }
        }
    }

    fn allows(&self, agent: &Agent) -> bool {
        let Some(value) = attribute(agent, &self.attribute) else {
            return false;
        };
        let count = self.counts.get(value).copied().unwrap_or(0);
        match &self.bound {
            Bound::MaxPer(max) => count < *max,
            Bound::One(chosen) => chosen.as_deref() == Some(value),
            Bound::Even(skew) => {
                let min = self.counts.values().min().copied().unwrap_or(0);
                count < min.saturating_add(*skew)
            }
        }
    }
}
