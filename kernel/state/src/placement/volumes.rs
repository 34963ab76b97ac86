//! Computes volume affinity: the agent to which each slot's volumes bind its tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::agent::EPHEMERAL;
use kelson_model::capability::Capability;
use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::template::{TaskTemplate, VolumeSpec};
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeState};
use kelson_scheduler_api::Demand;

use super::matchers::Matchers;
use super::shared_volumes::SharedVolumes;
use crate::object::Object;
use crate::record::Volume;
use crate::state::State;

/// The slots that have volumes, each with the agent for its next task. The agent is `None` if the
/// slot cannot be placed now: a volume is missing or being switched, its volumes are on several
/// agents, or a task of an earlier object of that name still uses one.
///
/// A slot that has only other volumes is placed with them, so that a later version can mount all.
/// If it does not fit there, it may go anywhere and is omitted.
pub(crate) fn bound_agents(
    state: &State,
    object: &Object,
    template: &TaskTemplate,
) -> Vec<(u32, Option<AgentId>)> {
    if template.volumes.is_empty() {
        return Vec::new();
    }
    let next = SlotPlacer::new(state, object, template);
    let slots = state.volumes_of(&object.key).map(|volume| volume.slot);
    let slots: BTreeSet<u32> = slots.chain(state.transferred_slots(&object.key)).collect();
    let homes = slots.into_iter().filter_map(|slot| next.bound_agent(slot));
    homes.collect()
}

/// Like `bound_agents`, for schedulers, which stop a task only if its replacement could start. The
/// agent is also `None` if the slot has a live task and its replacement would not fit.
pub fn replacement_agents(
    state: &State,
    object: &Object,
    template: &TaskTemplate,
) -> Vec<(u32, Option<AgentId>)> {
    let next = SlotPlacer::new(state, object, template);
    let homes = bound_agents(state, object, template).into_iter();
    let open = homes.map(|(slot, home)| {
        let is_open = |agent: &AgentId| {
            next.held_by_last(slot, *agent).is_none() || next.fits_on(slot, *agent)
        };
        (slot, home.filter(is_open))
    });
    open.collect()
}

/// Places the next tasks of an object's slots.
struct SlotPlacer<'a> {
    state: &'a State,
    object: &'a Object,
    template: &'a TaskTemplate,
    rules: Matchers<'a>,
}

impl<'a> SlotPlacer<'a> {
    fn new(state: &'a State, object: &'a Object, template: &'a TaskTemplate) -> Self {
        Self {
            state,
            object,
            template,
            rules: Matchers::new(state, Some(&object.key.namespace), &template.placement),
        }
    }

    /// The agent for a slot's next task; `None` if the slot is not bound.
    fn bound_agent(&self, slot: u32) -> Option<(u32, Option<AgentId>)> {
        let key = &self.object.key;
        if self.state.is_frozen(key, slot) {
            return Some((slot, None));
        }
        let wanted = requested_volumes(self.state, key, slot, &self.template.volumes);
        let Some(first) = wanted.first() else {
            let others = self.state.volumes_of_slot(key, slot);
            let others = others.filter(|volume| volume.state != VolumeState::Missing);
            // A scheduler would mistake an earlier object's volumes for this object's data.
            let others = others.filter(|volume| volume.orphaned.is_none());
            let agent = others.max_by_key(|volume| volume.rank())?.agent;
            return self.fits_on(slot, agent).then_some((slot, Some(agent)));
        };
        let is_free = |volume: &Volume| {
            volume.state != VolumeState::Missing
                && (volume.orphaned.is_none()
                    || !is_used_by_other_workload(self.state, volume, self.object.workload))
        };
        let mut all = wanted.iter();
        let is_usable = all.all(|volume| volume.agent == first.agent && is_free(volume));
        Some((slot, is_usable.then_some(first.agent)))
    }

    /// Whether a slot's next task and its new volumes fit on an agent once its current task there
    /// has exited.
    fn fits_on(&self, slot: u32, agent: AgentId) -> bool {
        let Some(host) = self.state.agents.get(&agent) else {
            return false;
        };
        let mut rules = self.rules.constraints().iter();
        let own_name = format!("{}/{}", self.object.key.kind, self.object.key.name);
        let own = Rule::Without(&own_name);
        let suits = rules.all(|matcher| {
            // Anti-affinity to the slot's own task does not block its replacement.
            matcher.constraint.rule() == Some(own) || matcher.matches(host)
        });
        let known = requested_volumes(self.state, &self.object.key, slot, &self.template.volumes);
        let requests = self.template.volumes.iter();
        let new = requests.filter(|request| known.iter().all(|volume| volume.name != request.name));
        let size = new.fold(0_u64, |sum, request| sum.saturating_add(request.size.0));
        let wanted = self.template.resources.plus(&Volume::disk(Bytes(size)));
        let free = host.free_for(&self.object.key.namespace);
        let left = match self.held_by_last(slot, agent) {
            Some(held) => free.plus(held),
            None => free,
        };
        let shared = SharedVolumes {
            namespace: &self.object.key.namespace,
            names: self.template.shared_volumes().collect(),
        };
        let has_shared =
            shared.names.is_empty() || shared.place(self.state, self.template, Some(agent)).is_ok();
        host.is_schedulable() && suits && has_shared && left.fits(&wanted)
    }

    /// The resources of a slot's newest task, if it is live on this agent.
    fn held_by_last(&self, slot: u32, agent: AgentId) -> Option<&'a Resources> {
        let last = self.state.newest_of_slot(self.object.workload?, slot)?;
        let is_there = !last.state().is_terminal() && last.agent() == agent;
        is_there.then(|| last.resources())
    }
}

/// The existing volumes of a slot that are requested, in request order.
pub fn requested_volumes<'a>(
    state: &'a State,
    object: &ObjectKey,
    slot: u32,
    requests: &[VolumeSpec],
) -> Vec<&'a Arc<Volume>> {
    let requests = requests.iter();
    let known = requests.filter_map(|request| state.volume_of(object, slot, &request.name));
    known.collect()
}

/// Whether a task of another workload still uses a volume.
fn is_used_by_other_workload(state: &State, volume: &Volume, workload: Option<WorkloadId>) -> bool {
    let mut users = state.users_of(volume);
    users.any(|task| Some(task.workload()) != workload)
}

/// An agent that the demand must wait for because it may have its volumes.
pub fn awaited_agent(state: &State, demand: &Demand, template: &TaskTemplate) -> Option<AgentId> {
    if template.volumes.is_empty() {
        return None;
    }
    state.awaited_for_volumes(demand.agent)
}

/// A demand's template, extended by the disk of its new volumes and a constraint to agents that
/// support volumes. Unless the demand names its agent, ephemeral ones are excluded.
pub(crate) fn with_volumes(
    state: &State,
    object: &Object,
    demand: &Demand,
    template: &Arc<TaskTemplate>,
) -> Arc<TaskTemplate> {
    if template.volumes.is_empty() {
        return Arc::clone(template);
    }
    let there = demand.agent.into_iter();
    let there = there.flat_map(|agent| state.volumes_on(agent));
    let known: Vec<&str> = there
        .filter(|volume| volume.object == object.key && volume.is_current())
        // A volume that one slot's task uses cannot serve another slot.
        .filter(|volume| state.users_of(volume).next().is_none())
        .map(|volume| volume.name.as_str())
        .collect();
    let requests = template.volumes.iter();
    let new = requests.filter(|request| !known.contains(&request.name.as_str()));
    let needs_enforcement = new.clone().any(|it| it.enforce_size);
    let size = new.fold(0_u64, |sum, request| sum.saturating_add(request.size.0));
    let needs_permanence = demand.agent.is_none() && state.avoids_ephemeral_agents(template);
    let mut template = TaskTemplate::clone(template);
    template.resources = template.resources.plus(&Volume::disk(Bytes(size)));
    template.placement.constraints.push(Constraint {
        attribute: VOLUMES_ATTRIBUTE.to_owned(),
        like: Some("*".to_owned()),
        ..Constraint::default()
    });
    template
        .placement
        .constraints
        .extend(needs_enforcement.then(|| Capability::ENFORCED_SIZES.constraint()));
    template
        .placement
        .constraints
        .extend(needs_permanence.then(|| Constraint {
            attribute: EPHEMERAL.to_owned(),
            unlike: Some("true".to_owned()),
            ..Constraint::default()
        }));
    Arc::new(template)
}
