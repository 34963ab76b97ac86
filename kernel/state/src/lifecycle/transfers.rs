//! Takes a move or restore from its copy to its end.
//!
//! *Flow*: agents fill standby volumes while the tasks run. `stop` freezes the slots and stops
//! their tasks. Once those have exited and the standby volumes are durable, `switch` makes them
//! current. `fail` deletes them instead. A restore with commands continues in `loads.rs`.
//!
//! *Guarantees*: no task mounts a standby volume, or starts in a frozen slot. A slot stays frozen
//! until the transfer ends, so a final copy is never stale. All volumes switch in one entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::task::StopReason;
use kelson_model::volume::{VolumeRole, VolumeState};
use kelson_model::volume_transfer::TransferPhase;

use super::{grow_volumes, loads, mark_lost, order_stop};
use crate::context::Context;
use crate::placement::{Relocation, companions, resolve_count_or_percent};
use crate::record::{SlotKey, Transfer, TransferSource, Volume};
use crate::state::State;

/// The volumes on an agent that must move with those of a slot.
pub(crate) fn moving_with(state: &State, slot: &SlotKey, agent: AgentId) -> Vec<Arc<Volume>> {
    let slots = companions(state, slot);
    let is_in_use = |volume: &Volume| {
        state
            .volume_of(&volume.object, volume.slot, &volume.name)
            .is_some_and(|it| it.id == volume.id)
    };
    let all = slots
        .iter()
        .flat_map(|it| state.volumes_of_slot(&it.0, it.1));
    all.filter(|it| it.agent == agent && is_in_use(it))
        .cloned()
        .collect()
}

/// Why a move must not stop its tasks yet: too many other slots of their group are down.
pub fn disruption(state: &State, transfer: &Transfer) -> Option<String> {
    if !transfer.is_move() || transfer.phase != TransferPhase::Copying {
        return None;
    }
    let is_up = |key: &ObjectKey, slot: u32| {
        let mut users = state
            .volumes_of_slot(key, slot)
            .flat_map(|it| state.users_of(it));
        users.any(|it| {
            it.is_ready()
                && it.healthy_since().is_some()
                && it.stop().is_none()
                && state.is_agent_ready(it.agent())
        })
    };
    transfer
        .slots
        .iter()
        .filter(|it| is_up(&it.0, it.1))
        .find_map(|(key, slot)| {
            let group = state
                .slot_groups(key)?
                .into_iter()
                .find(|it| it.contains(slot))?;
            let budget = resolve_count_or_percent(
                state.objects.get(key)?,
                "/update/maxUnavailable",
                u64::from(group.end - group.start),
            );
            let slots = BTreeSet::from_iter(state.volumes_of(key).map(|it| it.slot));
            let mut down = slots
                .range(group)
                .filter(|it| !transfer.has_slot(key, **it) && !is_up(key, **it));
            let last = down.nth(usize::try_from(budget.unwrap_or(1).saturating_sub(1)).ok()?)?;
            Some(format!("waiting until slot {last} of {key} is ready"))
        })
}

/// Repeats the checks of the request, since the cluster has changed during the copy.
fn check(state: &State, transfer: &Transfer) -> Result<(), String> {
    state.transfer_obstacle(transfer).map_or(Ok(()), Err)?;
    state.transfer_over_quota(transfer).map_or(Ok(()), Err)?;
    let source = transfer.moved().find_map(|it| state.volumes.get(&it));
    let Some((source, part)) = source.zip(transfer.parts.first()) else {
        let is_open = |agent| {
            state
                .agents
                .get(agent)
                .is_some_and(|it| it.is_schedulable())
        };
        let closed = transfer
            .parts
            .iter()
            .map(|it| &it.agent)
            .find(|it| !is_open(*it));
        return closed.map_or(Ok(()), |it| Err(format!("{it} accepts no tasks")));
    };
    let mut tied = transfer
        .slots
        .iter()
        .flat_map(|it| moving_with(state, it, source.agent));
    if let Some(added) = tied.find(|volume| transfer.moved().all(|it| it != volume.id)) {
        return Err(format!(
            "its tasks now also use {}; repeat the move",
            added.id
        ));
    }
    Relocation::new(state, &transfer.slots, &[], Some(source.agent)).check(part.agent)
}

/// Freezes the slots and stops their tasks. It can be repeated.
pub(crate) fn stop(state: &mut State, context: &Context, transfer: &Transfer) {
    if transfer.phase.is_provisional() || disruption(state, transfer).is_some() {
        return;
    }
    let switching = Transfer {
        primaries: loads::primaries(state, transfer),
        phase: TransferPhase::Switching,
        stopped: transfer.stopped.or(Some(context.wall)),
        message: String::new(),
        ..transfer.clone()
    };
    if let Err(why) = check(state, &switching) {
        return fail(state, context, transfer, &why);
    }
    state.put_transfer(switching);
    stop_tasks(state, context, transfer);
}

pub(super) fn stop_tasks(state: &mut State, context: &Context, transfer: &Transfer) {
    let tasks = state.tasks_of_slots(&transfer.slots).into_iter();
    for (task, agent) in Vec::from_iter(tasks.map(|it| (it.id(), it.agent()))) {
        if state.is_agent_ready(agent) {
            order_stop(state, context, task, StopReason::Drained);
        } else {
            mark_lost(
                state,
                context,
                task,
                "its volumes are replaced while its agent cannot be reached",
            );
        }
    }
}

/// Makes the standby volumes current, if all tasks have exited.
pub(crate) fn switch(state: &mut State, context: &Context, transfer: &Transfer) {
    if transfer.phase != TransferPhase::Switching
        || !state.tasks_of_slots(&transfer.slots).is_empty()
    {
        return;
    }
    if let Err(why) = check(state, transfer) {
        return fail(state, context, transfer, &why);
    }
    let replaced = state.replaced_by(transfer);
    for part in &transfer.parts {
        let Some(mut new) = state.volumes.get(&part.volume).map(|it| Volume::clone(it)) else {
            continue;
        };
        new.orphaned = None;
        if let Some(old) = replaced
            .iter()
            .find(|it| (&it.object, it.slot, &it.name) == (&new.object, new.slot, &new.name))
        {
            new.ports.clone_from(&old.ports);
            if transfer.is_move() {
                (new.orphaned, new.note) = (old.orphaned, old.note.clone());
            }
        }
        state.put_volume(Volume {
            state: VolumeState::Ready,
            role: VolumeRole::Current,
            ..new
        });
    }
    let kept = Vec::from_iter(replaced.iter().filter(|it| !it.is_held()).map(|it| it.id));
    for old in replaced {
        let orphan = Volume {
            role: VolumeRole::Replaced,
            orphaned: Some(context.wall),
            note: None,
            ports: Default::default(),
            ..Volume::clone(&old)
        };
        if old.is_held() {
            state.drop_volume(old.id);
        } else if transfer.is_move() {
            delete(state, orphan);
        } else {
            state.put_volume(orphan);
        }
    }
    for key in BTreeSet::from_iter(transfer.slots.iter().map(|it| &it.0)) {
        grow_volumes(state, context, key);
    }
    if !transfer.is_move() {
        state.note_restored_volumes(transfer, context.index);
    }
    if transfer.has_commands() {
        return state.put_transfer(Transfer {
            phase: TransferPhase::Loading,
            message: String::new(),
            replaced: kept,
            ..transfer.clone()
        });
    }
    complete(state, context, transfer, &kept);
}

/// Ends a transfer whose new volumes are current.
pub(super) fn complete(
    state: &mut State,
    context: &Context,
    transfer: &Transfer,
    replaced: &[VolumeId],
) {
    let new = transfer.parts.iter().map(|part| {
        let (new, agent) = (part.volume, part.agent);
        match &part.source {
            TransferSource::Volume(old) => format!("{old} is now {new} on {agent}"),
            TransferSource::Replaced(id) => format!("{id} is in use again"),
            TransferSource::Backup(_, id) => format!("backup {id:.8} is now {new} on {agent}"),
        }
    });
    let orphans = replaced.iter().filter(|_| !transfer.is_move());
    let changes = Vec::from_iter(new.chain(orphans.map(|it| format!("{it} is kept as an orphan"))));
    let reason = if transfer.is_move() {
        "VolumeMoved"
    } else {
        "VolumeRestored"
    };
    let event = context.event(reason, Some(&transfer.object), changes.join("; "));
    state.put_transfer(Transfer {
        phase: TransferPhase::Complete,
        message: event.message.clone(),
        ended: Some(context.wall),
        ..transfer.clone()
    });
    state.push_event(event);
}

/// Deletes the standby volumes, and lets the tasks start on their old ones.
pub(crate) fn fail(state: &mut State, context: &Context, transfer: &Transfer, why: &str) {
    match transfer.phase.is_provisional() {
        true => loads::revert(state, context, transfer, why),
        false => discard(state, context, transfer, why),
    }
}

/// Ends a transfer whose new volumes no task uses.
pub(super) fn discard(state: &mut State, context: &Context, transfer: &Transfer, why: &str) {
    for id in transfer.created() {
        if let Some(volume) = state.volumes.get(&id).cloned() {
            delete(
                state,
                Volume {
                    orphaned: Some(context.wall),
                    ..Volume::clone(&volume)
                },
            );
        }
    }
    let message = format!(
        "the {} failed, and no data was changed: {why}",
        transfer.operation()
    );
    state.push_event(context.event("VolumeTransferFailed", Some(&transfer.object), message));
    state.put_transfer(Transfer {
        phase: TransferPhase::Failed,
        message: kelson_model::text::message(why),
        ended: Some(context.wall),
        ..transfer.clone()
    });
}

pub(super) fn delete(state: &mut State, volume: Volume) {
    // Makes the agent's session send the deletion.
    state.touch_agent(volume.agent);
    state.put_volume(Volume {
        state: VolumeState::Going,
        ..volume
    });
}
