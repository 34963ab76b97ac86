//! Keeps tasks from starting on an empty volume whose data may be in a BackupStore.
//!
//! *Flow*: a new volume with `backup` or a [seed](State::seed_of) is created held, and sessions
//! withhold the run orders of its tasks. The leader lifts the hold if the store has no backup of
//! it. Otherwise a restore replaces the volume, or a user lifts the hold. *Guarantees*: a held
//! volume never reaches its agent, so it has no data and is never backed up.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::backup_spec::BackupSpec;
use kelson_model::id::VolumeId;
use kelson_model::object::ObjectKey;
use kelson_model::task::TaskState;
use kelson_model::volume::VolumeState;

use super::State;
use crate::record::Volume;
use crate::tasks::TaskRef;

impl State {
    /// The volumes that are held.
    pub fn held_volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.volume_index
            .held()
            .iter()
            .filter_map(|it| self.volumes.get(it))
    }

    /// The held volume that keeps a task from starting.
    pub fn volume_hold(&self, task: TaskRef<'_>) -> Option<&Arc<Volume>> {
        if self.volume_index.held().is_empty() || task.state() != TaskState::Staging {
            return None;
        }
        let own = self.volumes_of_slot(task.object(), task.slot());
        let own = own.filter(|it| it.is_held() && self.users_of(it).next().is_some());
        own.chain(self.shared_volumes_of(task))
            .find(|it| it.is_held())
    }

    /// Makes sessions reconsider the tasks of a volume whose hold is about to end.
    pub(super) fn reassign_held_tasks(&mut self, id: VolumeId) {
        let Some(volume) = self.volumes.get(&id).filter(|it| it.is_held()) else {
            return;
        };
        let held = self
            .tasks_on(volume.agent)
            .filter(|it| self.volume_hold(*it).is_some());
        let held = held.map(TaskRef::draft).collect();
        self.reassign(held);
    }

    /// How a slot's volume is backed up.
    pub fn slot_backup(&self, key: &ObjectKey, slot: u32, name: &str) -> Option<BackupSpec> {
        let is_declared = || {
            self.slot_requests(key, slot)
                .iter()
                .any(|it| it.name == name && it.backup.is_some())
        };
        self.backup_spec(key, name)
            .filter(|_| self.serves_shared_volume(key) || is_declared())
    }

    /// Whether a slot's volume, or a replica that it would copy, has data that is not known to be
    /// lost.
    pub fn has_data(&self, key: &ObjectKey, slot: u32, name: &str) -> bool {
        let slots = match self.is_replicated(key, slot) {
            true => self.group_slots(key, slot),
            false => slot..slot.saturating_add(1),
        };
        // A scale-down leaves volumes that no member serves.
        let groups = self.slot_groups(key).unwrap_or_default();
        self.volumes_of(key).any(|it| {
            slots.contains(&it.slot)
                && (it.slot == slot || groups.iter().any(|group| group.contains(&it.slot)))
                && it.name == name
                && it.state == VolumeState::Ready
                && self
                    .agents
                    .get(&it.agent)
                    .is_some_and(|it| it.state != AgentState::Gone)
        })
    }
}
