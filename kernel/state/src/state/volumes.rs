//! Volumes: the records, whose they are and where, and what they take.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::agent::AgentDescription;
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::{KEEPS_VOLUMES, VolumeLabel, VolumeState};

use super::journal::Farewell;
use super::unknown_tasks::NO_ID;
use super::workloads::template_of;
use super::{Records, State};
use crate::object::Object;
use crate::record::{Agent, Volume};
use crate::tasks::TaskRef;

/// Since which version of a cluster all members know volumes.
pub(crate) const VOLUMES_SINCE: u32 = 2;

/// A slot of an object, and a volume of it.
type Place = (u32, VolumeId);

/// Whose volumes are, and where.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct VolumeIndex {
    /// Those that nobody has given up.
    owned: OrdMap<ObjectKey, OrdSet<Place>>,
    on_agents: OrdMap<AgentId, OrdSet<VolumeId>>,
}

impl VolumeIndex {
    pub(super) fn of(records: &Records) -> Self {
        let mut index = Self::default();
        for volume in records.volumes.values() {
            index.add(volume);
        }
        index
    }

    fn add(&mut self, volume: &Volume) {
        if volume.state != VolumeState::Going {
            let own = self.owned.entry(volume.object.clone()).or_default();
            own.insert((volume.slot, volume.id));
        }
        let there = self.on_agents.entry(volume.agent).or_default();
        there.insert(volume.id);
    }

    fn remove(&mut self, volume: &Volume) {
        if let Some(own) = self.owned.get_mut(&volume.object) {
            own.remove(&(volume.slot, volume.id));
            if own.is_empty() {
                self.owned.remove(&volume.object);
            }
        }
        if let Some(there) = self.on_agents.get_mut(&volume.agent) {
            there.remove(&volume.id);
            if there.is_empty() {
                self.on_agents.remove(&volume.agent);
            }
        }
    }
}

impl State {
    /// The volumes of an object that nobody has given up, by slot and then by age.
    pub fn volumes_of(&self, object: &ObjectKey) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes_in(object, (0, VolumeId(0))..=(u32::MAX, VolumeId(u64::MAX)))
    }

    fn volumes_in<'a>(
        &'a self,
        object: &ObjectKey,
        places: RangeInclusive<Place>,
    ) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        let own = self.volume_index.owned.get(object).into_iter();
        let places = own.flat_map(move |own| own.range(places.clone()));
        places.filter_map(|(_, id)| self.volumes.get(id))
    }

    /// The volumes of a slot that nobody has given up, by age.
    pub fn volumes_of_slot<'a>(
        &'a self,
        object: &ObjectKey,
        slot: u32,
    ) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.volumes_in(object, (slot, VolumeId(0))..=(slot, VolumeId(u64::MAX)))
    }

    /// The volume that a slot has under a name. Where it has several, since one came back that was
    /// lost, it is the one that is in use.
    pub(crate) fn volume_of(
        &self,
        object: &ObjectKey,
        slot: u32,
        name: &str,
    ) -> Option<&Arc<Volume>> {
        let own = self.volumes_of_slot(object, slot);
        let named = own.filter(|volume| volume.name == name);
        named.max_by_key(|volume| volume.rank())
    }

    /// The volumes on an agent, by id.
    pub fn volumes_on(&self, agent: AgentId) -> impl Iterator<Item = &Arc<Volume>> {
        let there = self.volume_index.on_agents.get(&agent).into_iter();
        let there = there.flat_map(|there| there.iter());
        there.filter_map(|id| self.volumes.get(id))
    }

    /// The tasks that have a volume and have not ended; one of which nobody knows any more what it
    /// runs may have all volumes of its slot.
    pub fn users_of<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = TaskRef<'a>> {
        let is_named = move |template: Arc<TaskTemplate>| {
            let mut wishes = template.volumes.iter();
            wishes.any(|wish| wish.name == volume.name)
        };
        let is_its = move |task: &TaskRef<'_>| {
            !task.state().is_terminal()
                && task.slot() == volume.slot
                && *task.object() == volume.object
                && template_of(self, *task).is_none_or(is_named)
        };
        self.tasks_on(volume.agent).filter(is_its)
    }

    /// An agent that may have the volumes of a slot of which none is known, or further ones of a
    /// slot that has some on `home`. It belonged to the cluster with whose state this one has
    /// begun, and may have been given them after that state was kept.
    pub(crate) fn awaited_for_volumes(&self, home: Option<AgentId>) -> Option<AgentId> {
        let awaited = self.directory.awaited();
        match home {
            Some(home) => awaited.contains(&home).then_some(home),
            None => awaited.get_min().copied(),
        }
    }

    /// Whether an agent that says this of itself will say which volumes it has.
    pub(crate) fn tells_volumes(&self, description: &AgentDescription) -> bool {
        self.cluster_version >= VOLUMES_SINCE && description.attributes.contains_key(KEEPS_VOLUMES)
    }

    /// Notes that all volumes of an agent are known: whoever waited for that may go on.
    pub(crate) fn know_volumes(&mut self, agent: AgentId) {
        let awaited = self.agents.get(&agent).filter(|agent| agent.is_awaited);
        if let Some(agent) = awaited.cloned() {
            let room_version = self.next_room_version();
            self.put_agent(Agent {
                is_awaited: false,
                room_version,
                ..Arc::unwrap_or_clone(agent)
            });
        }
    }

    /// What of the volumes that an agent has, all of them, is not what is known: those that are not
    /// known to be there, and those that should be.
    pub fn volume_news(
        &self,
        agent: AgentId,
        held: Vec<VolumeLabel>,
    ) -> (Vec<VolumeLabel>, Vec<VolumeId>) {
        let labels = held.iter().map(|held| (held.id, held));
        let labels: BTreeMap<VolumeId, &VolumeLabel> = labels.collect();
        let there = self.volumes_on(agent);
        let missing = there.filter(|volume| {
            let is_expected = matches!(volume.state, VolumeState::Ready | VolumeState::Going);
            let held = labels.get(&volume.id);
            is_expected && !held.is_some_and(|held| held.is_same(&volume.label()))
        });
        let missing = missing.map(|volume| volume.id).collect();
        let is_news = |held: &VolumeLabel| {
            let known = self.volumes.get(&held.id);
            known.is_none_or(|known| {
                let is_missing = known.agent == agent && known.state == VolumeState::Missing;
                is_missing && known.label().is_same(held)
            })
        };
        (held.into_iter().filter(is_news).collect(), missing)
    }

    pub(crate) fn next_volume(&mut self) -> VolumeId {
        self.records.last_volume.0 += 1;
        self.records.last_volume
    }

    /// Gives no id any more that a volume has which was not made here.
    pub(crate) fn pass_volume(&mut self, id: VolumeId) {
        if id.0 < NO_ID {
            self.records.last_volume = self.last_volume.max(id);
        }
    }

    /// Writes a volume, and accounts what it takes.
    pub(crate) fn put_volume(&mut self, volume: Volume) {
        self.take_out(volume.id);
        self.volume_index.add(&volume);
        self.account(&volume.object.namespace, volume.agent, |used| {
            used.plus(&volume.takes())
        });
        self.records.volumes.insert(volume.id, Arc::new(volume));
    }

    /// Drops a volume that its agent has no more: room is made there.
    pub(crate) fn drop_volume(&mut self, id: VolumeId) {
        let agent = self.take_out(id).and_then(|agent| self.agents.get(&agent));
        if let Some(agent) = agent.cloned() {
            let mut agent = Arc::unwrap_or_clone(agent);
            agent.room_version = self.next_room_version();
            self.put_agent(agent);
        }
    }

    /// Takes a volume out with what it takes; says where it was.
    fn take_out(&mut self, id: VolumeId) -> Option<AgentId> {
        let volume = self.records.volumes.remove(&id)?;
        self.volume_index.remove(&volume);
        let takes = volume.takes();
        self.account(&volume.object.namespace, volume.agent, |used| {
            used.minus(&takes)
        });
        Some(volume.agent)
    }

    /// Shows an object to its scheduler again although its row is the same: what is read beside the
    /// row, the places of its volumes, is not.
    pub(crate) fn show_again(&mut self, key: &ObjectKey) {
        let Some(object) = self.objects.get(key).cloned() else {
            return;
        };
        if let Some((workload, seat)) = object.workload.zip(self.seat_of(key)) {
            self.bid_farewell(Arc::new(seat), Farewell::Workload(workload));
            self.put_object(Object {
                row_changed: Index(0),
                ..Arc::unwrap_or_clone(object)
            });
        }
    }
}
