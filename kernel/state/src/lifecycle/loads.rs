//! Completes or undoes a restore whose commands run after the switch.
//!
//! *Flow*: in `loading`, tasks run on the new volumes, and the leader has the dumps loaded and the
//! masks run. `finish` ends that phase. After a failure, `revert` stops the tasks and puts the old
//! volumes back.
//!
//! *Guarantees*: in both phases, the slots get no traffic and no backup is taken of them.

use std::collections::BTreeSet;

use kelson_model::text;
use kelson_model::volume::{VolumeRole, VolumeState};
use kelson_model::volume_transfer::TransferPhase;

use super::grow_volumes;
use super::transfers::{complete, delete, discard, stop_tasks};
use crate::context::Context;
use crate::record::{SlotKey, Transfer, Volume};
use crate::state::State;

/// The slots that were primaries before a restore with commands stopped their tasks.
pub(super) fn primaries(state: &State, transfer: &Transfer) -> Vec<SlotKey> {
    if transfer.phase != TransferPhase::Copying || !transfer.has_commands() {
        return transfer.primaries.clone();
    }
    let tasks = state.tasks_of_slots(&transfer.slots).into_iter();
    let primaries = tasks.filter(|it| state.has_role(*it, "primary"));
    let slots = BTreeSet::from_iter(primaries.map(|it| (it.object().clone(), it.slot())));
    Vec::from_iter(slots)
}

/// Lets the tasks have traffic.
pub(crate) fn finish(state: &mut State, context: &Context, transfer: &Transfer) {
    if transfer.phase != TransferPhase::Loading {
        return;
    }
    if let Some(why) = state.transfer_obstacle(transfer) {
        return revert(state, context, transfer, &why);
    }
    complete(state, context, transfer, &transfer.replaced);
    // Their endpoints have changed, and so has the health of the workloads that mount a Volume.
    let tasks = state.tasks_of_slots(&transfer.slots);
    for (id, object) in Vec::from_iter(tasks.into_iter().map(|it| (it.id(), it.object().clone()))) {
        state.touch_task(id);
        state.resend_to_scheduler(&object);
    }
}

/// Stops the tasks. Repeated once they have exited, it returns to the old volumes.
pub(super) fn revert(state: &mut State, context: &Context, transfer: &Transfer, why: &str) {
    let mut reverting = transfer.clone();
    if transfer.phase == TransferPhase::Loading {
        (reverting.phase, reverting.message) = (TransferPhase::Reverting, text::message(why));
    }
    // The owner may have been renamed.
    for volume in transfer.created().filter_map(|it| state.volumes.get(&it)) {
        if !reverting.has_slot(&volume.object, volume.slot) {
            reverting.slots.push((volume.object.clone(), volume.slot));
        }
    }
    state.put_transfer(reverting.clone());
    stop_tasks(state, context, &reverting);
    if state.tasks_of_slots(&reverting.slots).is_empty() {
        switch_back(state, context, &reverting);
    }
}

fn switch_back(state: &mut State, context: &Context, transfer: &Transfer) {
    let slots = transfer.slots.iter();
    let current = slots.flat_map(|it| state.volumes_of_slot(&it.0, it.1));
    // An emptied slot may have copied the new data since.
    let new = current.filter(|volume| {
        transfer.empties(&volume.object, volume.slot)
            || transfer.created().any(|it| it == volume.id)
    });
    let new = Vec::from_iter(new.map(|it| Volume::clone(it)));
    let old = transfer
        .replaced
        .iter()
        .filter_map(|it| state.volumes.get(it));
    let old = old.filter(|it| it.role == VolumeRole::Replaced && it.state != VolumeState::Going);
    let old = Vec::from_iter(old.map(|it| Volume::clone(it)));
    for volume in &new {
        match volume.is_held() {
            true => state.drop_volume(volume.id),
            false => delete(
                state,
                Volume {
                    role: VolumeRole::Standby,
                    orphaned: Some(context.wall),
                    ports: Default::default(),
                    ..volume.clone()
                },
            ),
        }
    }
    for volume in old {
        let place = (&volume.object, volume.slot, &volume.name);
        let successor = new
            .iter()
            .find(|it| (&it.object, it.slot, &it.name) == place);
        let successor = successor.filter(|it| it.agent == volume.agent);
        let has_owner = state.objects.contains_key(&volume.object);
        state.put_volume(Volume {
            role: VolumeRole::Current,
            orphaned: volume.orphaned.filter(|_| !has_owner),
            ports: successor.map(|it| it.ports.clone()).unwrap_or_default(),
            ..volume
        });
    }
    for key in BTreeSet::from_iter(transfer.slots.iter().map(|it| &it.0)) {
        grow_volumes(state, context, key);
    }
    state.note_restored_volumes(transfer, context.index);
    discard(state, context, transfer, &transfer.message);
}
