//! Matches placement constraints and preferences against the attributes of one agent.

use std::collections::BTreeSet;

use kelson_model::capability::Capability;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::{Constraint, MACHINE, Rule, Rules, is_like};
use kelson_model::template::TaskTemplate;

use crate::record::Agent;
use crate::state::State;

/// What is asked of one agent alone, with the values that named workloads have.
pub struct Matchers<'a> {
    constraints: Vec<Matcher<'a>>,
    preferences: Vec<Matcher<'a>>,
}

impl<'a> Matchers<'a> {
    /// Reads the rules; `namespace` is where workloads are sought.
    pub fn of(state: &State, namespace: Option<&Namespace>, rules: &'a Rules) -> Self {
        let read = |constraint: &'a Constraint| Matcher::of(state, namespace, constraint);
        Self {
            constraints: rules.constraints.iter().filter_map(read).collect(),
            preferences: rules.preferences.iter().filter_map(read).collect(),
        }
    }

    /// What must hold of one agent alone.
    pub fn constraints(&self) -> &[Matcher<'a>] {
        &self.constraints
    }

    /// Whether an agent alone will do.
    #[inline]
    pub fn suits(&self, agent: &Agent) -> bool {
        let mut asked = self.constraints.iter();
        asked.all(|one| one.suits(|name| attribute(agent, name)))
    }

    /// How many preferences an agent meets, the first one counting for more than all others.
    pub fn score(&self, agent: &Agent) -> u32 {
        let asked = self.preferences.iter();
        let bits = asked.map(|one| one.suits(|name| attribute(agent, name)));
        bits.fold(0, |score, is_met| score << 1 | u32::from(is_met))
    }
}

/// One question to an agent.
pub struct Matcher<'a> {
    /// The constraint to match.
    pub constraint: &'a Constraint,
    /// The values of the attribute where tasks of a named workload are.
    values: BTreeSet<String>,
}

impl<'a> Matcher<'a> {
    /// Reads one rule; nothing where it is about all agents of a demand together.
    pub(crate) fn of(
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

    /// Whether an agent with these attributes will do.
    #[inline]
    pub fn suits<'v>(&self, attribute: impl Fn(&str) -> Option<&'v str>) -> bool {
        let value = attribute(&self.constraint.attribute);
        match self.constraint.rule() {
            Some(Rule::Is(wanted)) => value == Some(wanted),
            Some(Rule::Like(pattern)) => value.is_some_and(|value| is_like(value, pattern)),
            Some(Rule::Unlike(pattern)) => !value.is_some_and(|value| is_like(value, pattern)),
            Some(Rule::With(_)) => value.is_some_and(|value| self.values.contains(value)),
            Some(Rule::Without(_)) => !value.is_some_and(|value| self.values.contains(value)),
            Some(Rule::MaxPer(_) | Rule::Cluster | Rule::GroupBy(_)) | None => true,
        }
    }
}

/// The values that an attribute has where tasks of a workload are, named as `Service/db`.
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

/// The value of an attribute of an agent: `machine` is its machine's name, unless it says something
/// else.
#[inline]
pub fn attribute<'a>(agent: &'a Agent, name: &str) -> Option<&'a str> {
    let said = agent.attributes.iter().find(|(known, _)| known == name);
    let own = || (name == MACHINE).then_some(agent.description.name.as_str());
    said.map(|(_, value)| value.as_str()).or_else(own)
}

/// A capability that a template needs and an agent lacks.
pub fn missing_capability(agent: &Agent, template: &TaskTemplate) -> Option<Capability> {
    let mut needed = template.capabilities();
    needed.find(|it| !Capability::is_advertised(attribute(agent, it.attribute)))
}
