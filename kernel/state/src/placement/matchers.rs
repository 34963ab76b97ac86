//! Matches placement constraints and preferences against the attributes of one agent.

use std::collections::BTreeSet;

use kelson_model::capability::Capability;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::{Constraint, NODE_ATTRIBUTE, Rule, Rules, matches_pattern};
use kelson_model::template::TaskTemplate;

use crate::record::Agent;
use crate::state::State;

/// The attribute of the implicit constraint to the agent of a task's Volumes, by its ID.
pub(super) const VOLUME_AGENT: &str = "the agent of its Volumes";

/// The per-agent constraints and preferences of a template, with workload references resolved.
pub struct Matchers<'a> {
    constraints: Vec<Matcher<'a>>,
    preferences: Vec<Matcher<'a>>,
}

impl<'a> Matchers<'a> {
    /// Resolves the rules, looking up workloads in `namespace`.
    pub fn new(state: &State, namespace: Option<&Namespace>, rules: &'a Rules) -> Self {
        let read = |constraint: &'a Constraint| Matcher::new(state, namespace, constraint);
        Self {
            constraints: rules.constraints.iter().filter_map(read).collect(),
            preferences: rules.preferences.iter().filter_map(read).collect(),
        }
    }

    /// The per-agent constraints.
    pub fn constraints(&self) -> &[Matcher<'a>] {
        &self.constraints
    }

    /// Whether an agent meets all per-agent constraints.
    #[inline]
    pub fn matches(&self, agent: &Agent) -> bool {
        let mut matchers = self.constraints.iter();
        matchers.all(|one| one.matches(agent))
    }

    /// Scores an agent by the preferences that it meets. Each outweighs all later ones.
    pub fn score(&self, agent: &Agent) -> u32 {
        let matchers = self.preferences.iter();
        let bits = matchers.map(|one| one.matches(agent));
        bits.fold(0, |score, is_met| score << 1 | u32::from(is_met))
    }
}

/// One per-agent constraint or preference.
pub struct Matcher<'a> {
    /// The constraint to match.
    pub constraint: &'a Constraint,
    /// The attribute's values on the agents that run the referenced workload.
    values: BTreeSet<String>,
}

impl<'a> Matcher<'a> {
    /// Resolves one rule; `None` for a topology constraint.
    pub(crate) fn new(
        state: &State,
        namespace: Option<&Namespace>,
        constraint: &'a Constraint,
    ) -> Option<Self> {
        let values = match constraint.rule()? {
            Rule::Is(_) | Rule::Like(_) | Rule::Unlike(_) => BTreeSet::new(),
            Rule::With(name) | Rule::Without(name) => namespace
                .map(|namespace| values_of(state, namespace, name, &constraint.attribute))
                .unwrap_or_default(),
            Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_) => return None,
        };
        Some(Self { constraint, values })
    }

    /// Whether an agent matches.
    #[inline]
    pub fn matches(&self, agent: &Agent) -> bool {
        let value = attribute(agent, &self.constraint.attribute);
        match self.constraint.rule() {
            Some(Rule::Is(id)) if self.constraint.attribute == VOLUME_AGENT => {
                id.parse().ok() == Some(agent.id)
            }
            Some(Rule::Is(wanted)) => value == Some(wanted),
            Some(Rule::Like(pattern)) => value.is_some_and(|value| matches_pattern(value, pattern)),
            Some(Rule::Unlike(pattern)) => {
                !value.is_some_and(|value| matches_pattern(value, pattern))
            }
            Some(Rule::With(_)) => value.is_some_and(|value| self.values.contains(value)),
            Some(Rule::Without(_)) => !value.is_some_and(|value| self.values.contains(value)),
            Some(Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_)) | None => true,
        }
    }
}

/// The values of an attribute on the agents that run a workload, named like `Service/db`.
fn values_of(state: &State, namespace: &Namespace, name: &str, wanted: &str) -> BTreeSet<String> {
    let Some((kind, name)) = name.split_once('/') else {
        return BTreeSet::new();
    };
    let object = state
        .objects
        .get(&ObjectKey::new(kind, namespace.clone(), name));
    let workload = object.and_then(|object| object.workload);
    let agents = workload
        .into_iter()
        .flat_map(|workload| state.agents_of(workload));
    agents
        .filter_map(|id| state.agents.get(&id))
        .filter_map(|agent| attribute(agent, wanted))
        .map(str::to_owned)
        .collect()
}

/// The value of an agent's attribute. `machine` defaults to the node's name.
#[inline]
pub fn attribute<'a>(agent: &'a Agent, name: &str) -> Option<&'a str> {
    let declared = agent.attributes.iter().find(|(known, _)| known == name);
    let own = || (name == NODE_ATTRIBUTE).then_some(agent.description.name.as_str());
    declared.map(|(_, value)| value.as_str()).or_else(own)
}

/// A capability that a template needs and an agent lacks.
pub fn missing_capability(agent: &Agent, template: &TaskTemplate) -> Option<Capability> {
    let mut needed = template.capabilities();
    needed.find(|it| !Capability::is_advertised(attribute(agent, it.attribute)))
}
