//! Chooses and checks the agent that receives moved or restored volumes.
//!
//! The tasks are bound to that agent after the switch, so their placement rules are checked here.
//! Other transfers count as if they had completed. *Caveats*: only disk is reserved against the
//! allocator, so a move repeats the check before it stops a task and before it switches.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::placement::Rule;
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeLabel};
use kelson_scheduler_api::{Demand, Placement};

use super::capacity::{AgentCapacity, scalar_size};
use super::matchers::{Matchers, attribute};
use super::shared_volumes::SharedVolumes;
use super::topology::{TopologyConstraints, has_topology_constraints};
use super::volume_node::{can_enforce, users_in};
use crate::object::Object;
use crate::record::{Agent, SlotKey, Volume};
use crate::state::State;

/// A slot, and all slots and Volumes that mounts tie to the same node.
pub(crate) fn companions(state: &State, start: &SlotKey) -> BTreeSet<SlotKey> {
    let mut links: Vec<BTreeSet<SlotKey>> = Vec::new();
    for object in users_in(state, &start.0.namespace) {
        let mounted = |index| {
            let volumes = SharedVolumes::of(state, object, object.generation, index);
            BTreeSet::from_iter(
                volumes
                    .iter()
                    .flat_map(SharedVolumes::keys)
                    .map(|it| (it, 0)),
            )
        };
        links.extend(templates(object).map(|it| mounted(it.0)));
        let slots = state.volumes_of(&object.key).map(|it| it.slot);
        let slots = slots.chain(state.transferred_slots(&object.key));
        for slot in BTreeSet::from_iter(slots.chain((start.0 == object.key).then_some(start.1))) {
            let shared = state
                .slot_templates(object, slot)
                .into_iter()
                .flat_map(|it| mounted(it.index));
            links.push(shared.chain([(object.key.clone(), slot)]).collect());
        }
    }
    let mut all = BTreeSet::from([start.clone()]);
    while let Some(at) = links.iter().position(|it| !it.is_disjoint(&all)) {
        all.extend(links.swap_remove(at));
    }
    all
}

fn templates(object: &Object) -> impl Iterator<Item = (u32, &Arc<TaskTemplate>)> {
    (0..).zip(
        object
            .generation_of(object.generation)
            .into_iter()
            .flat_map(|it| &it.templates),
    )
}

/// A template whose tasks follow the volumes.
struct User<'a> {
    object: &'a Object,
    template: Arc<TaskTemplate>,
    topology: TopologyConstraints,
}

/// Slots that get new volumes on one agent.
pub(crate) struct Relocation<'a> {
    state: &'a State,
    namespace: Option<&'a Namespace>,
    slots: &'a [SlotKey],
    /// The volumes that are not yet charged to the agent.
    volumes: &'a [VolumeLabel],
    /// The agent to which the tasks are already bound.
    home: Option<AgentId>,
    users: Vec<User<'a>>,
    tasks: Resources,
    /// What the tasks of other transfers will need.
    expected: BTreeMap<AgentId, Resources>,
}

impl<'a> Relocation<'a> {
    pub(crate) fn new(
        state: &'a State,
        slots: &'a [SlotKey],
        volumes: &'a [VolumeLabel],
        home: Option<AgentId>,
    ) -> Self {
        let mut following = BTreeMap::new();
        for (key, slot) in slots {
            if state.serves_shared_volume(key) {
                for object in users_in(state, &key.namespace) {
                    let users = templates(object)
                        .filter(|it| it.1.shared_volumes().any(|it| it == key.name));
                    for (index, template) in users {
                        following
                            .entry((&object.key, index))
                            .or_insert((object, template, false));
                    }
                }
            } else if let Some(object) = state.objects.get(key) {
                for it in state
                    .slot_templates(object, *slot)
                    .iter()
                    .filter(|it| it.is_long_running)
                {
                    following.insert((&object.key, it.index), (&**object, it.template, true));
                }
            }
        }
        let live = state.tasks_of_slots(slots);
        let tasks = match live.is_empty() {
            true => following
                .values()
                .filter(|it| it.2)
                .map(|it| &it.1.resources)
                .sum(),
            false => live.iter().map(|it| it.resources()).sum(),
        };
        let users = following
            .into_iter()
            .map(|((_, index), (object, template, is_owner))| {
                let newest = object.generation_of(object.generation);
                let id = newest.and_then(|it| it.template_ids.get(index as usize));
                let owners = state.policy_owners(object, index, id.copied().unwrap_or_default());
                let template = state.with_policy_placement(object, Arc::clone(template), &owners);
                let topology = (is_owner && has_topology_constraints(&template))
                    .then(|| topology(state, object, index, &template, slots));
                User {
                    object,
                    template,
                    topology: topology.unwrap_or_default(),
                }
            });
        let mut expected = BTreeMap::<AgentId, Resources>::new();
        let others = state.active_transfers().filter(|it| it.slots != slots);
        for (agent, needs) in others.flat_map(|it| &it.needs) {
            let sum = expected.entry(*agent).or_default();
            *sum = sum.plus(needs);
        }
        let namespace = slots.first().map(|it| &it.0.namespace);
        Self {
            state,
            namespace,
            slots,
            volumes,
            home,
            users: users.collect(),
            tasks,
            expected,
        }
    }

    /// The disk of the new volumes.
    pub(crate) fn disk(&self) -> Resources {
        Volume::disk(Bytes(
            self.volumes
                .iter()
                .fold(0, |sum, it| it.size.0.saturating_add(sum)),
        ))
    }

    /// What the tasks add to an agent.
    pub(crate) fn needs_on(&self, agent: AgentId) -> Resources {
        match self.home == Some(agent) {
            true => Resources::default(),
            false => self.tasks.clone(),
        }
    }

    fn free_on(&self, agent: &Agent) -> Resources {
        let free = self
            .namespace
            .map_or_else(|| agent.free(), |it| agent.free_for(it));
        free.minus(&self.expected.get(&agent.id).cloned().unwrap_or_default())
    }

    /// Explains why an agent cannot take the volumes and their tasks.
    pub(crate) fn check(&self, id: AgentId) -> Result<(), String> {
        let agent = self
            .state
            .agents
            .get(&id)
            .ok_or_else(|| format!("there is no agent {id}"))?;
        self.objection(agent)
            .map_or(Ok(()), |why| Err(format!("{id} {why}")))
    }

    fn objection(&self, agent: &Agent) -> Option<String> {
        if !agent.is_schedulable() {
            return Some("is unreachable, drained or cordoned".to_owned());
        }
        if let Some(pressure) = agent.pressure() {
            return Some(format!("has {}", pressure.kind));
        }
        if [VOLUMES_ATTRIBUTE, Capability::TEMPLATE_V4.attribute]
            .iter()
            .any(|it| attribute(agent, it).is_none())
        {
            return Some("must be upgraded to receive volumes".to_owned());
        }
        if self.volumes.iter().any(|it| it.is_enforced) && !can_enforce(agent) {
            return Some(format!(
                "cannot enforce sizes: {}",
                Capability::ENFORCED_SIZES.fix
            ));
        }
        let (free, disk) = (self.free_on(agent), self.disk());
        if disk.disk > free.disk {
            return Some(format!(
                "has {} of free disk, and {} is needed",
                free.disk.humanize(),
                disk.disk.humanize()
            ));
        }
        if self.home == Some(agent.id) {
            return None;
        }
        if !free.fits(&self.tasks.plus(&disk)) {
            return Some(format!("lacks the capacity for the tasks ({})", self.tasks));
        }
        self.users.iter().find_map(|it| self.broken_rule(it, agent))
    }

    fn broken_rule(&self, user: &User<'_>, agent: &Agent) -> Option<String> {
        let key = &user.object.key;
        let comes_along = |name: &str| {
            self.users
                .iter()
                .map(|it| &it.object.key)
                .any(|it| name == format!("{}/{}", it.kind, it.name))
        };
        let rules = Matchers::new(self.state, self.namespace, &user.template.placement);
        let broken = rules.constraints().iter().find(|it| {
            !it.matches(agent)
                && !matches!(it.constraint.rule(), Some(Rule::With(name)) if comes_along(name))
        });
        if let Some(broken) = broken {
            return Some(format!("does not meet `{}` of {key}", broken.constraint));
        }
        let mut fixed = user.template.ports.iter().filter_map(|it| it.port);
        if let Some(port) = fixed.find(|it| agent.used_ports.contains_key(it)) {
            return Some(format!("already uses port {port} of {key}"));
        }
        (!user.topology.allow(agent))
            .then(|| format!("would break `unique`, `maxPer`, `groupBy` or `cluster` of {key}"))
    }

    /// The `preferred` agent if it is eligible, or else the best one but `excluded`.
    pub(crate) fn choose(
        &self,
        preferred: Option<AgentId>,
        excluded: Option<AgentId>,
    ) -> Result<AgentId, String> {
        let state = self.state;
        let mut users = self.users.iter();
        let accepts_ephemeral = users.any(|it| !state.avoids_ephemeral_agents(&it.template));
        let agents = || {
            state
                .agents
                .values()
                .filter(|it| it.is_schedulable() && Some(it.id) != excluded)
                .filter(|it| accepts_ephemeral || !state.is_ephemeral(it))
        };
        let rules = Vec::from_iter(
            self.users
                .iter()
                .map(|it| Matchers::new(state, self.namespace, &it.template.placement)),
        );
        let best = agents()
            .filter(|it| self.objection(it).is_none())
            .max_by_key(|agent| {
                let siblings = state.volumes_on(agent.id).filter(|volume| {
                    volume.orphaned.is_none() && self.slots.iter().any(|it| it.0 == volume.object)
                });
                let score: u64 = rules.iter().map(|it| u64::from(it.score(agent))).sum();
                (
                    preferred == Some(agent.id),
                    score,
                    Reverse(siblings.count()),
                    scalar_size(&self.free_on(agent)),
                    Reverse(agent.id),
                )
            });
        best.map(|it| it.id).ok_or_else(|| {
            let reasons = agents().filter_map(|it| self.check(it.id).err()).take(3);
            reasons.fold("no agent is eligible".to_owned(), |all, it| {
                format!("{all}; {it}")
            })
        })
    }
}

/// The topology constraints of a template once `slots` have left and other transfers are done.
fn topology(
    state: &State,
    object: &Object,
    index: u32,
    template: &TaskTemplate,
    slots: &[SlotKey],
) -> TopologyConstraints {
    let key: &ObjectKey = &object.key;
    let own = BTreeSet::from_iter(slots.iter().filter(|it| it.0 == *key).map(|it| it.1));
    let group = state.group_slots(key, own.first().copied().unwrap_or_default());
    let parts = state.active_transfers().flat_map(|it| &it.parts);
    let arriving: BTreeMap<u32, AgentId> = parts
        .filter_map(|it| state.volumes.get(&it.volume))
        .filter(|it| it.object == *key && group.contains(&it.slot) && !own.contains(&it.slot))
        .map(|it| (it.slot, it.agent))
        .collect();
    let mut offered = BTreeMap::new();
    for agent in arriving.values() {
        *offered.entry(*agent).or_default() += 1;
    }
    let emptied = state
        .active_transfers()
        .filter(|it| it.object == *key)
        .flat_map(|it| &it.emptied);
    let leaving: Vec<AgentId> =
        BTreeSet::from_iter(own.iter().chain(arriving.keys()).chain(emptied))
            .into_iter()
            .filter(|it| group.contains(it) && !state.is_frozen(key, **it))
            .filter_map(|it| Some(state.volumes_of_slot(key, *it).next()?.agent))
            .collect();
    let rules = Matchers::new(state, Some(&key.namespace), &template.placement);
    let eligible = state
        .agents
        .values()
        .filter(|it| it.is_schedulable() && rules.matches(it));
    let eligible = Vec::from_iter(eligible.cloned().map(AgentCapacity::new));
    let demand = Demand {
        key: 0,
        workload: object.workload.unwrap_or_default(),
        generation: object.generation,
        template: index,
        count: 1,
        placement: Placement::Spread,
        priority: 0,
        agent: None,
        choices: 0,
        together: None,
        spares_others: true,
    };
    TopologyConstraints::after_moves(
        state,
        &demand,
        template,
        Some(&offered),
        &leaving,
        eligible.iter(),
    )
    .with_any_initial_value()
}
