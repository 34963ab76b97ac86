//! Where the volumes of slots are, for those who place their tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::placement::{Constraint, Rule};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::template::{TaskTemplate, VolumeWish};
use kelson_model::volume::{KEEPS_VOLUMES, VolumeState};
use kelson_scheduler_api::Demand;

use super::matchers::{Matchers, attribute};
use crate::object::Object;
use crate::record::Volume;
use crate::state::State;

/// The slots of a workload that have volumes, and the agent that the next task of each goes to,
/// which asks for some; no agent where none will do for now: what a volume held is gone, its
/// volumes are on several agents, or a task of the object that had its name before has not ended. A
/// slot that has others only gets its first ones beside them, so that a later version can have all,
/// unless there is no place: then it may go anywhere, and is not here.
pub(crate) fn homes(
    state: &State,
    object: &Object,
    template: &TaskTemplate,
) -> Vec<(u32, Option<AgentId>)> {
    if template.volumes.is_empty() {
        return Vec::new();
    }
    let next = Next::of(state, object, template);
    let slots = state.volumes_of(&object.key).map(|volume| volume.slot);
    let slots: BTreeSet<u32> = slots.collect();
    let homes = slots.into_iter().filter_map(|slot| next.home(slot));
    homes.collect()
}

/// The same for schedulers, which end a task only where the next one of its slot could begin: no
/// agent either where the slot's task has not ended, and there is no place for one of the template
/// after it.
pub fn homes_after(
    state: &State,
    object: &Object,
    template: &TaskTemplate,
) -> Vec<(u32, Option<AgentId>)> {
    let next = Next::of(state, object, template);
    let homes = homes(state, object, template).into_iter();
    let open = homes.map(|(slot, home)| {
        let is_open = |agent: &AgentId| {
            next.held_by_last(slot, *agent).is_none() || next.has_place(slot, *agent)
        };
        (slot, home.filter(is_open))
    });
    open.collect()
}

/// What the next tasks of an object's slots are to be.
struct Next<'a> {
    state: &'a State,
    object: &'a Object,
    template: &'a TaskTemplate,
    rules: Matchers<'a>,
}

impl<'a> Next<'a> {
    fn of(state: &'a State, object: &'a Object, template: &'a TaskTemplate) -> Self {
        Self {
            state,
            object,
            template,
            rules: Matchers::of(state, Some(&object.key.namespace), &template.placement),
        }
    }

    /// Where the next task of a slot goes; nothing where that may be anywhere.
    fn home(&self, slot: u32) -> Option<(u32, Option<AgentId>)> {
        let key = &self.object.key;
        let wanted = wanted_of(self.state, key, slot, &self.template.volumes);
        let Some(first) = wanted.first() else {
            let others = self.state.volumes_of_slot(key, slot);
            let others = others.filter(|volume| volume.state != VolumeState::Missing);
            // A scheduler would take what an earlier object has left for data of this one.
            let others = others.filter(|volume| volume.orphaned.is_none());
            let agent = others.max_by_key(|volume| volume.rank())?.agent;
            return self.has_place(slot, agent).then_some((slot, Some(agent)));
        };
        let is_free = |volume: &Volume| {
            volume.state != VolumeState::Missing
                && (volume.orphaned.is_none() || !is_held(self.state, volume, self.object.workload))
        };
        let mut all = wanted.iter();
        let will_do = all.all(|volume| volume.agent == first.agent && is_free(volume));
        Some((slot, will_do.then_some(first.agent)))
    }

    /// Whether an agent would have a place for the next task of a slot, with its new volumes, once
    /// the one that the slot has there has ended.
    fn has_place(&self, slot: u32, agent: AgentId) -> bool {
        let Some(host) = self.state.agents.get(&agent) else {
            return false;
        };
        let mut rules = self.rules.constraints().iter();
        let own_name = format!("{}/{}", self.object.key.kind, self.object.key.name);
        let own = Rule::Without(&own_name);
        let suits = rules.all(|asked| {
            // The slot's own task keeps its next one from nowhere.
            asked.constraint.rule() == Some(own) || asked.suits(|name| attribute(host, name))
        });
        let known = wanted_of(self.state, &self.object.key, slot, &self.template.volumes);
        let wishes = self.template.volumes.iter();
        let new = wishes.filter(|wish| known.iter().all(|volume| volume.name != wish.name));
        let size = new.fold(0_u64, |sum, wish| sum.saturating_add(wish.size.0));
        let wanted = self.template.resources.plus(&Volume::disk(Bytes(size)));
        let free = host.free_for(&self.object.key.namespace);
        let left = match self.held_by_last(slot, agent) {
            Some(held) => free.plus(held),
            None => free,
        };
        host.takes_tasks() && suits && left.fits(&wanted)
    }

    /// What the last task of a slot holds on an agent, where it has not ended.
    fn held_by_last(&self, slot: u32, agent: AgentId) -> Option<&'a Resources> {
        let last = self.state.newest_of_slot(self.object.workload?, slot)?;
        let is_there = !last.state().is_terminal() && last.agent() == agent;
        is_there.then(|| last.resources())
    }
}

/// The volumes of a slot that are asked for, in the order of the wishes.
pub fn wanted_of<'a>(
    state: &'a State,
    object: &ObjectKey,
    slot: u32,
    wishes: &[VolumeWish],
) -> Vec<&'a Arc<Volume>> {
    let wishes = wishes.iter();
    let known = wishes.filter_map(|wish| state.volume_of(object, slot, &wish.name));
    known.collect()
}

/// Whether a task of another workload has a volume still.
fn is_held(state: &State, volume: &Volume, workload: Option<WorkloadId>) -> bool {
    let mut users = state.users_of(volume);
    users.any(|task| Some(task.workload()) != workload)
}

/// The agent that tasks of a demand wait for since it may have their volumes; nothing where none is
/// waited for.
pub fn awaited_for(state: &State, demand: &Demand, template: &TaskTemplate) -> Option<AgentId> {
    if template.volumes.is_empty() {
        return None;
    }
    state.awaited_for_volumes(demand.agent)
}

/// The template of a demand, with the disk that the volumes take which are made with its tasks, for
/// agents that know volumes.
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
        .filter(|volume| volume.object == object.key && volume.state != VolumeState::Going)
        // That of a slot whose task has it is no room for another one's.
        .filter(|volume| state.users_of(volume).next().is_none())
        .map(|volume| volume.name.as_str())
        .collect();
    let wishes = template.volumes.iter();
    let new = wishes.filter(|wish| !known.contains(&wish.name.as_str()));
    let size = new.fold(0_u64, |sum, wish| sum.saturating_add(wish.size.0));
    let mut template = TaskTemplate::clone(template);
    template.resources = template.resources.plus(&Volume::disk(Bytes(size)));
    template.placement.constraints.push(Constraint {
        attribute: KEEPS_VOLUMES.to_owned(),
        like: Some("*".to_owned()),
        ..Constraint::default()
    });
    Arc::new(template)
}
