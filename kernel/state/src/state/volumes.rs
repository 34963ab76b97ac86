//! Stores volumes, indexes them by owner and agent, and accounts for their disk.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::agent::AgentDescription;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeLabel, VolumeState};

use super::journal::SeatTombstone;
use super::unknown_tasks::MAX_PLAUSIBLE_ID;
use super::workloads::template_of;
use super::{Records, State};
use crate::object::Object;
use crate::record::{Agent, Volume};
use crate::tasks::TaskRef;

/// A slot of an object, and a volume of it.
type SlotKey = (u32, VolumeId);

/// Volumes by owner and by agent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct VolumeIndex {
    /// Only current volumes.
    owned: OrdMap<ObjectKey, OrdSet<SlotKey>>,
    on_agents: OrdMap<AgentId, OrdSet<VolumeId>>,
    held: OrdSet<VolumeId>,
}

impl VolumeIndex {
    pub(super) fn held(&self) -> &OrdSet<VolumeId> {
        &self.held
    }

    pub(super) fn from_records(records: &Records) -> Self {
        let mut index = Self::default();
        for volume in records.volumes.values() {
            index.add(volume);
        }
        index
    }

    fn add(&mut self, volume: &Volume) {
        if volume.is_held() {
            self.held.insert(volume.id);
        }
        if volume.is_current() {
            let own = self.owned.entry(volume.object.clone()).or_default();
            own.insert((volume.slot, volume.id));
        }
        let on_agent = self.on_agents.entry(volume.agent).or_default();
        on_agent.insert(volume.id);
    }

    fn remove(&mut self, volume: &Volume) {
        self.held.remove(&volume.id);
        if let Some(own) = self.owned.get_mut(&volume.object) {
            own.remove(&(volume.slot, volume.id));
            if own.is_empty() {
                self.owned.remove(&volume.object);
            }
        }
        if let Some(on_agent) = self.on_agents.get_mut(&volume.agent) {
            on_agent.remove(&volume.id);
            if on_agent.is_empty() {
                self.on_agents.remove(&volume.agent);
            }
        }
    }
}

impl State {
    /// An object's current volumes, by slot and then by age.
    pub fn volumes_of(&self, object: &ObjectKey) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes_in(object, (0, VolumeId(0))..=(u32::MAX, VolumeId(u64::MAX)))
    }

    fn volumes_in<'a>(
        &'a self,
        object: &ObjectKey,
        places: RangeInclusive<SlotKey>,
    ) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        let own = self.volume_index.owned.get(object).into_iter();
        let places = own.flat_map(move |own| own.range(places.clone()));
        places.filter_map(|(_, id)| self.volumes.get(id))
    }

    /// A slot's current volumes, by age.
    pub fn volumes_of_slot<'a>(
        &'a self,
        object: &ObjectKey,
        slot: u32,
    ) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.volumes_in(object, (slot, VolumeId(0))..=(slot, VolumeId(u64::MAX)))
    }

    /// A slot's volume of this name. If a lost one has returned and there are several, the one in
    /// use.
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
        let on_agent = self.volume_index.on_agents.get(&agent).into_iter();
        let on_agent = on_agent.flat_map(|on_agent| on_agent.iter());
        on_agent.filter_map(|id| self.volumes.get(id))
    }

    /// The live tasks that use a volume. One whose template is no longer retained is assumed to use
    /// all volumes of its slot, and all Volumes of its namespace.
    pub fn users_of<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = TaskRef<'a>> {
        let is_shared = self.serves_shared_volume(&volume.object);
        let is_named = move |template: Arc<TaskTemplate>| match is_shared {
            true => template.shared_volumes().any(|it| it == volume.name),
            false => template.volumes.iter().any(|it| it.name == volume.name),
        };
        let is_user = move |task: &TaskRef<'_>| {
            let has_access = match is_shared {
                true => task.object().namespace == volume.object.namespace,
                false => task.slot() == volume.slot && *task.object() == volume.object,
            };
            has_access
                && volume.role.is_current()
                && !task.state().is_terminal()
                && template_of(self, *task).is_none_or(is_named)
        };
        self.tasks_on(volume.agent).filter(is_user)
    }

    /// An awaited agent that may have a slot's volumes: any, if none is known, or else `home`. The
    /// old cluster may have created them there after the restored backup was taken.
    pub(crate) fn awaited_for_volumes(&self, home: Option<AgentId>) -> Option<AgentId> {
        let awaited = self.directory.awaited();
        match home {
            Some(home) => awaited.contains(&home).then_some(home),
            None => awaited.get_min().copied(),
        }
    }

    /// Whether an agent with this description will report its volumes.
    pub(crate) fn reports_volumes(&self, description: &AgentDescription) -> bool {
        self.has(Feature::Volumes) && description.attributes.contains_key(VOLUMES_ATTRIBUTE)
    }

    /// Records that an agent has reported all its volumes, which unblocks launches that waited for
    /// it.
    pub(crate) fn mark_volumes_reported(&mut self, agent: AgentId) {
        let awaited = self.agents.get(&agent).filter(|agent| agent.is_awaited);
        if let Some(agent) = awaited.cloned() {
            let capacity_version = self.next_capacity_version();
            self.put_agent(Agent {
                is_awaited: false,
                capacity_version,
                ..Arc::unwrap_or_clone(agent)
            });
        }
    }

    /// Compares an agent's complete volume list with the state. Returns the unexpected and the
    /// missing ones.
    pub fn diff_volumes(
        &self,
        agent: AgentId,
        held: Vec<VolumeLabel>,
    ) -> (Vec<VolumeLabel>, Vec<VolumeId>) {
        let labels = held.iter().map(|held| (held.id, held));
        let labels: BTreeMap<VolumeId, &VolumeLabel> = labels.collect();
        let on_agent = self.volumes_on(agent);
        let missing = on_agent.filter(|volume| {
            let is_expected = matches!(volume.state, VolumeState::Ready | VolumeState::Going);
            let held = labels.get(&volume.id);
            is_expected && !held.is_some_and(|held| held.is_same(&volume.label()))
        });
        let missing = missing.map(|volume| volume.id).collect();
        let is_unexpected = |held: &VolumeLabel| {
            let known = self.volumes.get(&held.id);
            known.is_none_or(|known| {
                let is_missing = known.agent == agent && known.state == VolumeState::Missing;
                is_missing && known.label().is_same(held)
            })
        };
        (held.into_iter().filter(is_unexpected).collect(), missing)
    }

    pub(crate) fn next_volume(&mut self) -> VolumeId {
        self.records.last_volume.0 += 1;
        self.records.last_volume
    }

    /// Advances the volume ID counter past an ID from another cluster.
    pub(crate) fn skip_volume_id(&mut self, id: VolumeId) {
        if id.0 < MAX_PLAUSIBLE_ID {
            self.records.last_volume = self.last_volume.max(id);
        }
    }

    /// Writes a volume and accounts for its disk.
    pub(crate) fn put_volume(&mut self, volume: Volume) {
        if !volume.is_held() {
            self.reassign_held_tasks(volume.id);
        }
        self.remove_volume(volume.id);
        self.touch_shared_volume(&volume.object);
        self.volume_index.add(&volume);
        self.account_volume(&volume, |used| used.plus(&volume.resources()));
        self.records.volumes.insert(volume.id, Arc::new(volume));
    }

    /// Drops a volume that its agent no longer has, which frees capacity there.
    pub(crate) fn drop_volume(&mut self, id: VolumeId) {
        self.reassign_held_tasks(id);
        let agent = self
            .remove_volume(id)
            .and_then(|agent| self.agents.get(&agent));
        if let Some(agent) = agent.cloned() {
            let mut agent = Arc::unwrap_or_clone(agent);
            agent.capacity_version = self.next_capacity_version();
            self.put_agent(agent);
        }
    }

    /// Removes a volume and its usage, and returns its agent.
    fn remove_volume(&mut self, id: VolumeId) -> Option<AgentId> {
        let volume = self.records.volumes.remove(&id)?;
        self.touch_shared_volume(&volume.object);
        self.volume_index.remove(&volume);
        let takes = volume.resources();
        self.account_volume(&volume, |used| used.minus(&takes));
        Some(volume.agent)
    }

    /// Resends an unchanged object to its scheduler, because the locations of its volumes, which
    /// are not in its row, have changed.
    pub(crate) fn resend_to_scheduler(&mut self, key: &ObjectKey) {
        let Some(object) = self.objects.get(key).cloned() else {
            return;
        };
        if let Some((workload, seat)) = object.workload.zip(self.seat_of(key)) {
            self.add_seat_tombstone(Arc::new(seat), SeatTombstone::Workload(workload));
            self.put_object(Object {
                row_changed: Index(0),
                ..Arc::unwrap_or_clone(object)
            });
        }
    }
}
