//! Reads the members of each pool, and what its new nodes would be like.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kelson_model::agent::{AgentDescription, AgentState, DEPARTING, EPHEMERAL};
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::placement::ZONE_ATTRIBUTE;
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use kelson_state::object::Object;
use kelson_state::placement::{Matchers, attribute, is_in_pool, scalar_size};
use kelson_state::record::Agent;
use kelson_state::{State, TaskRef};
use serde::Deserialize as _;

use crate::per_agent::per_agent_objects;

/// Maximum number of zones in which a pool grows.
const MAX_SHAPES: usize = 8;

/// All pools of a cluster.
pub(super) struct Pools<'a> {
    /// In the order of their keys.
    pub(super) all: Vec<Pool<'a>>,
    /// The objects that run a task on every agent, and so keep none from leaving.
    pub(super) per_agent: BTreeSet<&'a ObjectKey>,
}

pub(super) struct Pool<'a> {
    pub(super) key: &'a ObjectKey,
    pub(super) at_least: u64,
    /// Whether it lists its agents by ID.
    pub(super) is_fixed: bool,
    selects_all: bool,
    /// Its agents that are not gone.
    pub(super) members: Vec<&'a Agent>,
    /// A new node in each zone, without the resources that per-agent tasks would take there.
    pub(super) shapes: Vec<AgentDescription>,
}

impl<'a> Pools<'a> {
    pub(super) fn read(state: &'a State) -> Self {
        let per_agent = BTreeSet::from_iter(per_agent_objects(state));
        let objects = state.objects_of_kind(AGENT_POOL);
        let all = objects.filter_map(|(_, object)| Pool::read(state, object, &per_agent));
        Self {
            all: all.collect(),
            per_agent,
        }
    }

    /// The live tasks of an agent, without the per-agent ones.
    pub(super) fn tasks_on<'s>(&self, state: &'s State, agent: AgentId) -> Vec<TaskRef<'s>> {
        let live = state.tasks_on(agent).filter(|it| !it.state().is_terminal());
        live.filter(|it| !self.per_agent.contains(it.object()))
            .collect()
    }

    /// Whether an agent has volumes other than those of per-agent tasks.
    pub(super) fn has_data(&self, state: &State, agent: AgentId) -> bool {
        let mut volumes = state.volumes_on(agent);
        volumes.any(|it| !self.per_agent.contains(&it.object))
    }

    /// Whether a member counts towards the size of its pools before any is found unneeded. One that
    /// is unreachable, drained or cordoned does while it has tasks or data, which need a place.
    pub(super) fn is_counted(&self, state: &State, id: AgentId) -> bool {
        state.agents.get(&id).is_some_and(|agent| {
            let has_work = || !self.tasks_on(state, id).is_empty() || self.has_data(state, id);
            agent.is_schedulable() || !state.is_departing(agent) && has_work()
        })
    }
}

impl<'a> Pool<'a> {
    fn read(
        state: &'a State,
        object: &'a Object,
        per_agent: &BTreeSet<&ObjectKey>,
    ) -> Option<Self> {
        let spec = PoolSpec::deserialize(object.spec.value()).ok()?;
        let listed = spec.ingress.as_ref().and_then(|it| it.agents.as_ref());
        let agents = state.agents.values().map(|it| &**it);
        let mut members = Vec::from_iter(agents.filter(|it| is_in_pool(&spec, it)));
        let mut zones = BTreeSet::new();
        let newest_first = members.iter().copied().rev().filter(|_| listed.is_none());
        let models = newest_first.filter(|it| zones.insert(attribute(it, ZONE_ATTRIBUTE)));
        let shapes = models
            .take(MAX_SHAPES)
            .map(|it| shape(state, it, per_agent));
        let shapes = shapes.collect();
        members.retain(|it| it.state != AgentState::Gone);
        Some(Self {
            key: &object.key,
            at_least: spec.at_least,
            is_fixed: listed.is_some(),
            selects_all: spec.select.is_empty(),
            members,
            shapes,
        })
    }

    /// The order in which pools get pending tasks. One of ephemeral nodes is likely to have an
    /// autoscaler. Devices are kept for the tasks that need them, and small nodes waste less.
    pub(super) fn preference(&self) -> impl Ord + use<> {
        let shapes = || self.shapes.iter();
        (
            Reverse(shapes().all(|it| it.attributes.contains_key(EPHEMERAL))),
            self.selects_all,
            shapes().any(|it| !it.resources.custom.is_empty()),
            shapes().map(|it| scalar_size(&it.resources)).max(),
            self.members.len(),
        )
    }
}

/// A new node like this agent.
fn shape(state: &State, model: &Agent, per_agent: &BTreeSet<&ObjectKey>) -> AgentDescription {
    let mut shape = AgentDescription::clone(&model.description);
    shape.attributes.remove(DEPARTING);
    let objects = per_agent.iter().filter_map(|key| state.objects.get(*key));
    for object in objects.filter(|it| !it.is_removed) {
        let generation = object.generation_of(object.generation);
        for template in generation.into_iter().flat_map(|it| &it.templates) {
            let namespace = Some(&object.key.namespace);
            if Matchers::new(state, namespace, &template.placement).matches(model) {
                shape.resources = shape.resources.minus(&template.resources);
            }
        }
    }
    shape
}
