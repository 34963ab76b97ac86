//! Stores moves and restores, and answers which slots and tasks they affect.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Bytes;
use kelson_model::volume::VolumeState;
use kelson_model::volume_transfer::TransferPhase;

use super::State;
use crate::record::{SlotKey, Transfer, TransferSource, Volume};
use crate::tasks::TaskRef;

/// The number of ended transfers that are retained.
const RETAINED: usize = 500;

fn total_size<'a>(volumes: impl Iterator<Item = &'a Arc<Volume>>) -> u64 {
    volumes.fold(0, |sum, it| it.size.0.saturating_add(sum))
}

impl State {
    /// The transfers that have not ended, oldest first.
    pub fn active_transfers(&self) -> impl Iterator<Item = &Arc<Transfer>> {
        let all = (!self.transfers.is_empty()).then(|| self.transfers.values());
        all.into_iter()
            .flatten()
            .take_while(|it| !it.phase.is_terminal())
    }

    /// A transfer, unless it has ended.
    pub fn active_transfer(&self, id: Index) -> Option<&Arc<Transfer>> {
        self.transfers.get(&(false, id))
    }

    /// The active transfer of a slot.
    pub fn transfer_of(&self, object: &ObjectKey, slot: u32) -> Option<&Arc<Transfer>> {
        self.active_transfers().find(|it| it.has_slot(object, slot))
    }

    /// Whether a transfer, or a move to another cluster, forbids launches in a slot. One without
    /// volumes waits from the start of a transfer.
    pub(crate) fn is_frozen(&self, object: &ObjectKey, slot: u32) -> bool {
        self.is_stopped_for_move(object)
            || self.transfer_of(object, slot).is_some_and(|it| {
                matches!(
                    it.phase,
                    TransferPhase::Switching | TransferPhase::Reverting
                ) || it.phase == TransferPhase::Copying
                    && self.volumes_of_slot(object, slot).next().is_none()
            })
    }

    /// Whether a task runs on restored data that is not completely loaded or masked.
    pub(crate) fn is_loading(&self, task: TaskRef<'_>) -> bool {
        let mut transfers = self
            .active_transfers()
            .filter(|it| it.phase.is_provisional());
        transfers.any(|transfer| {
            let is_restored = |it: &Arc<Volume>| transfer.created().any(|id| id == it.id);
            let own = self.volumes_of_slot(task.object(), task.slot());
            transfer.has_slot(task.object(), task.slot())
                || own.chain(self.shared_volumes_of(task)).any(is_restored)
        })
    }

    /// The slots of an object that active transfers affect.
    pub(crate) fn transferred_slots(&self, object: &ObjectKey) -> impl Iterator<Item = u32> {
        let all = self.active_transfers().flat_map(|it| &it.slots);
        all.filter(move |it| it.0 == *object).map(|it| it.1)
    }

    /// Whether no backup of a volume may start, because it is empty or about to be replaced.
    pub fn is_backup_held(&self, volume: &Volume) -> bool {
        let transfer = self.transfer_of(&volume.object, volume.slot);
        volume.is_held()
            || !volume.is_current()
            || transfer.is_some_and(|it| !it.is_move() || it.phase == TransferPhase::Switching)
    }

    /// Whether a restore reads a repository of this namespace.
    pub fn is_restoring_from(&self, namespace: &Namespace) -> bool {
        let mut parts = self.active_transfers().flat_map(|it| &it.parts);
        parts.any(|it| matches!(&it.source, TransferSource::Backup(store, _) if store.namespace == *namespace))
    }

    /// Whether an agent is reachable.
    pub fn is_agent_ready(&self, id: AgentId) -> bool {
        self.agents
            .get(&id)
            .is_some_and(|it| it.state == AgentState::Ready)
    }

    /// The live tasks of these slots and of their volumes' users, sidecars included.
    pub fn tasks_of_slots(&self, slots: &[SlotKey]) -> Vec<TaskRef<'_>> {
        let mut instances = BTreeSet::new();
        for (key, slot) in slots {
            instances.extend(
                self.objects
                    .get(key)
                    .and_then(|it| Some((it.workload?, *slot))),
            );
            let users = self
                .volumes_of_slot(key, *slot)
                .flat_map(|it| self.users_of(it));
            instances.extend(users.map(|it| (it.workload(), it.slot())));
        }
        let tasks = instances.into_iter().flat_map(|(workload, slot)| {
            self.resolve_tasks(self.task_index.in_slot(workload, slot))
        });
        tasks.filter(|it| !it.state().is_terminal()).collect()
    }

    /// The current volumes that the switch of a transfer takes out of use.
    pub fn replaced_by(&self, transfer: &Transfer) -> Vec<Arc<Volume>> {
        let new = || {
            transfer
                .parts
                .iter()
                .filter_map(|it| self.volumes.get(&it.volume))
        };
        let is_replaced = |old: &&Arc<Volume>| {
            if transfer.is_move() {
                return transfer.moved().any(|it| it == old.id);
            }
            transfer.empties(&old.object, old.slot)
                || old.state == VolumeState::Missing
                || new().any(|it| {
                    (&it.object, it.slot) == (&old.object, old.slot)
                        && (it.name == old.name || it.agent != old.agent)
                })
        };
        let all = transfer
            .slots
            .iter()
            .flat_map(|it| self.volumes_of_slot(&it.0, it.1));
        all.filter(is_replaced).cloned().collect()
    }

    /// The quota that the switch of a transfer would exceed by adding disk.
    pub(crate) fn transfer_over_quota(&self, transfer: &Transfer) -> Option<String> {
        let new = transfer
            .parts
            .iter()
            .filter_map(|it| self.volumes.get(&it.volume));
        let growth = total_size(new).saturating_sub(total_size(self.replaced_by(transfer).iter()));
        let quota = self.exceeded_quota(&transfer.object.namespace, &Volume::disk(Bytes(growth)));
        Some(
            quota
                .filter(|_| growth > 0)?
                .describe("the new volumes add"),
        )
    }

    /// The namespace, or ancestor, whose standby and replaced volumes exceed its disk quota. They
    /// have that allowance apart from its usage, so that a full namespace can move and restore.
    pub(crate) fn copies_over_quota<'a>(&self, namespace: &'a Namespace) -> Option<&'a str> {
        namespace.ancestors().find(|path| {
            let copies = self.volumes.values().filter(|it| {
                !it.role.is_current()
                    && it.state != VolumeState::Going
                    && it.object.namespace.ancestors().any(|it| it == *path)
            });
            self.declared(path).is_some_and(|it| {
                it.limit
                    .exceeded_by(&Volume::disk(Bytes(total_size(copies))))
                    .is_some()
            })
        })
    }

    /// Why a transfer can never complete.
    pub fn transfer_obstacle(&self, transfer: &Transfer) -> Option<String> {
        if !transfer.is_move()
            && self
                .objects
                .get(&transfer.object)
                .is_none_or(|it| it.is_removed)
        {
            return Some(format!("{} was removed", transfer.object));
        }
        let mut all = transfer
            .parts
            .iter()
            .map(|it| it.volume)
            .chain(transfer.moved());
        all.find_map(|id| {
            let Some(volume) = self
                .volumes
                .get(&id)
                .filter(|it| it.state != VolumeState::Going)
            else {
                return Some(format!("{id} was deleted"));
            };
            let agent = volume.agent;
            if volume.state == VolumeState::Missing {
                Some(format!("{agent} no longer has {id}"))
            } else if !transfer.has_slot(&volume.object, volume.slot) {
                Some(format!("the owner of {id} was renamed"))
            } else if self
                .agents
                .get(&agent)
                .is_none_or(|it| it.state == AgentState::Gone)
            {
                Some(format!("{agent} is gone"))
            } else if transfer.phase == TransferPhase::Switching && !self.is_agent_ready(agent) {
                Some(format!("{agent} cannot be reached"))
            } else {
                None
            }
        })
    }

    /// Writes a transfer. A new phase is announced to the schedulers of its slots.
    pub(crate) fn put_transfer(&mut self, mut transfer: Transfer) {
        if transfer.phase.is_terminal() {
            transfer.parts.iter_mut().for_each(|it| it.commands = None);
        }
        let before = self.records.transfers.remove(&(false, transfer.id));
        if before.is_none_or(|it| it.phase != transfer.phase) {
            for key in BTreeSet::from_iter(transfer.slots.iter().map(|it| &it.0)) {
                self.resend_to_scheduler(key);
                self.touch_shared_volume(key);
            }
            self.next_capacity_version();
            let ended = self.transfers.keys().filter(|it| it.0).copied();
            for key in Vec::from_iter(ended).into_iter().rev().skip(RETAINED) {
                self.records.transfers.remove(&key);
            }
        }
        let key = (transfer.phase.is_terminal(), transfer.id);
        self.records.transfers.insert(key, Arc::new(transfer));
    }

    /// Tells schedulers which slots a restore has changed, and whether each got data.
    pub(crate) fn note_restored_volumes(&mut self, transfer: &Transfer, index: Index) {
        for key in BTreeSet::from_iter(transfer.slots.iter().map(|it| &it.0)) {
            let object = self.objects.get(key).filter(|it| self.has_roles(it));
            let Some(workload) = object.and_then(|it| it.workload) else {
                continue;
            };
            let own = |all: &[SlotKey]| {
                Vec::from_iter(all.iter().filter(|it| it.0 == *key).map(|it| it.1))
            };
            let has_data = |slot: &u32| self.volumes_of_slot(key, *slot).next().is_some();
            let (slots, emptied): (Vec<_>, Vec<_>) =
                own(&transfer.slots).into_iter().partition(has_data);
            let mut note =
                serde_json::json!({"emptied": emptied, "index": index.0, "slots": slots});
            let (name, more) = if transfer.phase == TransferPhase::Reverting {
                ("primaries", own(&transfer.primaries))
            } else {
                let loaded = transfer.parts.iter().filter(|it| it.is_loaded());
                let loaded = loaded.filter_map(|it| self.volumes.get(&it.volume));
                let slots = loaded.filter(|it| it.object == *key).map(|it| it.slot);
                ("uninitialized", Vec::from_iter(slots))
            };
            if let Some(fields) = note.as_object_mut().filter(|_| !more.is_empty()) {
                fields.insert(name.to_owned(), more.into());
            }
            self.update_scheduler_note(workload, "kelson.volumes-restored", |_| Some(note));
        }
    }

    /// Ends the transfers of a restored snapshot without deleting data: the old cluster may have
    /// completed them. Agents report what they have.
    pub(super) fn abandon_transfers(&mut self) {
        // The agent knows whether the commands of a restore have succeeded, so that one goes on.
        let abandoned = self
            .active_transfers()
            .filter(|it| !it.phase.is_provisional());
        for transfer in Vec::from_iter(abandoned.cloned()) {
            transfer.created().for_each(|it| self.drop_volume(it));
            self.put_transfer(Transfer {
                phase: TransferPhase::Failed,
                message: "the control plane was restored".to_owned(),
                ..Transfer::clone(&transfer)
            });
        }
    }
}
