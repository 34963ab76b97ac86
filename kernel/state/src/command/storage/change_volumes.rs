//! Starts and cancels moves and restores. `lifecycle/transfers.rs` completes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::capability::Capability;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Bytes;
use kelson_model::request::Refusal;
use kelson_model::task::{Exit, StopReason, TaskState};
use kelson_model::volume::{VolumeLabel, VolumeRole, VolumeState};
use kelson_model::volume_transfer::{
    ChangeVolumes, MoveVolume, RestoreCommands, RestoreVolumes, RestoredObject, RestoredVolume,
    TransferPhase,
};
use kelson_scheduler_api::MAX_SLOT;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::transfers::{fail, moving_with};
use crate::lifecycle::{finish_volume_creation, order_stop, terminate_task};
use crate::placement::{Relocation, attribute, companions};
use crate::record::{SlotKey, Transfer, TransferPart, TransferSource, Volume};
use crate::reply::{Reply, refusal};
use crate::state::State;
use crate::tasks::TaskRef;

/// Each moving volume takes a request stream on both agents, which limit those.
const MAX_MOVED: usize = 24;
const MAX_RESTORED: usize = 1000;
const SEE_VOLUMES: &str = "see `kelson volumes -A`";

variants!(ChangeVolumes, "change of volumes" {
    0 = Move(request), 1 = Restore(request), 2 = Cancel(volume), 3 = StartEmpty(object),
    4 = Revert(volume),
});

impl ClientCommand for ChangeVolumes {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        let scope = match self {
            Self::Move(it) => AccessScope::for_volume(state, it.volume),
            Self::Cancel(volume) | Self::Revert(volume) => AccessScope::for_volume(state, *volume),
            Self::StartEmpty(object) => AccessScope::for_object(object),
            Self::Restore(it) if it.from == it.object.namespace => {
                AccessScope::for_object(&it.object)
            }
            // It gives one tenant's data to another.
            Self::Restore(_) => return (Role::Admin, AccessScope::ClusterWide),
        };
        (Role::Operator, scope)
    }

    fn audit_target(&self) -> Option<String> {
        Some(match self {
            Self::Move(it) => format!("move {}", it.volume),
            Self::Restore(it) => format!("restore {} from {}", it.object, it.from),
            Self::Revert(volume) => format!("revert to {volume}"),
            Self::Cancel(volume) => format!("cancel {volume}"),
            Self::StartEmpty(object) => format!("start {object} empty"),
        })
    }

    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        let owner = |volume: &VolumeId| state.volumes.get(volume).map(|it| &it.object);
        Vec::from_iter(match self {
            Self::Move(it) => owner(&it.volume),
            Self::Cancel(volume) | Self::Revert(volume) => owner(volume),
            Self::StartEmpty(object) => Some(object),
            Self::Restore(it) => Some(&it.object),
        })
    }
}

fn refuse(message: String, hint: &str) -> Refusal {
    refusal(Code::TransferRefused, message, hint)
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &ChangeVolumes,
) -> Result<Reply, Refusal> {
    match command {
        ChangeVolumes::Move(request) => start_move(state, context, request)?,
        ChangeVolumes::Restore(request) => start_restore(state, context, request)?,
        ChangeVolumes::Revert(id) => start_revert(state, context, *id)?,
        ChangeVolumes::Cancel(id) => {
            let volume = find(state, *id)?;
            let transfer = state.transfer_of(&volume.object, volume.slot).cloned();
            let transfer = transfer.ok_or_else(|| {
                refuse(
                    format!("{id} is not being moved or restored"),
                    "see `kelson volumes transfers`",
                )
            })?;
            fail(
                state,
                context,
                &transfer,
                &format!("{} cancelled it", context.principal),
            );
        }
        ChangeVolumes::StartEmpty(key) => {
            let held = Vec::from_iter(state.volumes_of(key).filter(|it| it.is_held()).cloned());
            if held.is_empty() {
                return Err(refuse(
                    format!("no volume of {key} waits for a restore"),
                    SEE_VOLUMES,
                ));
            }
            for volume in held {
                let message = format!("{} starts empty, without a restore", volume.id);
                state.push_event(context.event("VolumeStartsEmpty", Some(key), message));
                state.put_volume(Volume {
                    hold: None,
                    ..Volume::clone(&volume)
                });
            }
        }
    }
    if let Some(transfer) = state.active_transfer(context.index) {
        check_quota(state, transfer)?;
    }
    Ok(context.done(None))
}

fn check_quota(state: &State, transfer: &Transfer) -> Result<(), Refusal> {
    if let Some(why) = state.transfer_over_quota(transfer) {
        return Err(refuse(
            why,
            "raise the quota, or delete orphaned and lost volumes",
        ));
    }
    if transfer.created().next().is_some()
        && let Some(path) = state.copies_over_quota(&transfer.object.namespace)
    {
        return Err(refuse(
            format!(
                "the standby and replaced volumes of namespace {path} would exceed its disk quota"
            ),
            "delete replaced volumes, wait for other transfers, or raise the quota",
        ));
    }
    Ok(())
}

fn find(state: &State, id: VolumeId) -> Result<Arc<Volume>, Refusal> {
    let volume = state.volumes.get(&id).cloned();
    volume.ok_or_else(|| {
        refusal(
            Code::NoSuchVolume,
            format!("there is no volume {id}"),
            SEE_VOLUMES,
        )
    })
}

/// A transfer without volumes, unless another one has any of the slots.
fn begin(
    state: &State,
    context: &Context,
    object: &ObjectKey,
    slots: BTreeSet<SlotKey>,
) -> Result<Transfer, Refusal> {
    if let Some(other) = slots.iter().find_map(|it| state.transfer_of(&it.0, it.1)) {
        let message = format!("a {} of {} is in progress", other.operation(), other.object);
        return Err(refuse(
            message,
            "see `kelson volumes transfers`; `kelson volumes cancel VOLUME` ends it",
        ));
    }
    Ok(Transfer {
        id: context.index,
        object: object.clone(),
        slots: Vec::from_iter(slots),
        emptied: Vec::new(),
        parts: Vec::new(),
        needs: Vec::new(),
        phase: TransferPhase::Copying,
        progress: (Bytes(0), Bytes(0)),
        message: String::new(),
        started: context.wall,
        stopped: None,
        ended: None,
        emptied_dependencies: Vec::new(),
        replaced: Vec::new(),
        primaries: Vec::new(),
    })
}

/// Checks the chosen agent, and records what the tasks will need there.
fn admit(
    transfer: &mut Transfer,
    relocation: &Relocation<'_>,
    chosen: Result<AgentId, String>,
) -> Result<AgentId, Refusal> {
    let what = format!("cannot place the new volumes of {}", transfer.object);
    let agent = chosen.and_then(|it| relocation.check(it).map(|()| it));
    let agent = agent.map_err(|why| {
        refuse(
            format!("{what}: {why}"),
            "choose another agent, or add capacity; see `kelson agents`",
        )
    })?;

    transfer.needs.push((agent, relocation.needs_on(agent)));
    Ok(agent)
}

fn add_standby(
    state: &mut State,
    context: &Context,
    agent: AgentId,
    (label, source): (VolumeLabel, TransferSource),
) -> TransferPart {
    let volume = state.next_volume();
    let origin = match &source {
        TransferSource::Volume(id) | TransferSource::Replaced(id) => id.to_string(),
        TransferSource::Backup(_, id) => format!("backup {id:.8}"),
    };
    let message = format!(
        "{origin} is being copied to {volume} ({}, slot {}) on {agent}",
        label.name, label.slot
    );
    state.push_event(context.event("VolumeTransferStarted", Some(&label.object), message));
    state.put_volume(Volume {
        id: volume,
        role: VolumeRole::Standby,
        ..Volume::new(label, agent, context.wall)
    });
    TransferPart {
        source,
        volume,
        agent,
        commands: None,
    }
}

fn start_move(state: &mut State, context: &Context, request: &MoveVolume) -> Result<(), Refusal> {
    let named = find(state, request.volume)?;
    let (id, from) = (named.id, named.agent);
    let volumes = moving_with(state, &(named.object.clone(), named.slot), from);
    if !volumes.contains(&named) {
        return Err(refuse(
            format!("{id} is not the current volume of its slot"),
            SEE_VOLUMES,
        ));
    }
    if let Some(it) = volumes.iter().find(|it| it.state != VolumeState::Ready) {
        return Err(refuse(
            format!("{} has no data to move: it is {}", it.id, it.state.as_str()),
            SEE_VOLUMES,
        ));
    }
    if volumes.len() > MAX_MOVED {
        return Err(refuse(
            format!("mounts tie more than {MAX_MOVED} volumes to {id}"),
            "remove some of the mounts, and move the volumes separately",
        ));
    }
    if !state.is_agent_ready(from) {
        return Err(refuse(
            format!("{id} is on {from}, which cannot be reached"),
            "wait for the node, or use `kelson backup restore`",
        ));
    }
    if state
        .agents
        .get(&from)
        .is_none_or(|it| attribute(it, Capability::TEMPLATE_V4.attribute).is_none())
    {
        return Err(refuse(
            format!("{from} cannot send volumes"),
            "upgrade the agent",
        ));
    }
    let labels = Vec::from_iter(volumes.iter().map(|volume| {
        let mut requests = state.slot_requests(&volume.object, volume.slot).into_iter();
        let request = requests.find(|it| it.name == volume.name);
        let (size, is_enforced) = request.map_or((volume.size, volume.is_enforced), |it| {
            (it.size, it.enforce_size)
        });
        VolumeLabel {
            object: volume.object.clone(),
            size: size.max(volume.size),
            is_enforced,
            ..volume.label()
        }
    }));
    let converts = labels
        .iter()
        .zip(&volumes)
        .any(|it| it.0.is_enforced != it.1.is_enforced);
    if request.to == Some(from) && !converts {
        return Err(refuse(
            format!("{id} is already on {from}"),
            "choose another agent",
        ));
    }
    let slots = volumes
        .iter()
        .map(|it| (it.object.clone(), it.slot))
        .collect();
    let mut transfer = begin(state, context, &named.object, slots)?;
    let slots = transfer.slots.clone();
    let relocation = Relocation::new(state, &slots, &labels, Some(from));
    let chosen = request.to.map_or_else(
        || relocation.choose(Some(from), (!converts).then_some(from)),
        Ok,
    );
    let agent = admit(&mut transfer, &relocation, chosen)?;
    for new in labels
        .into_iter()
        .zip(volumes.iter().map(|it| TransferSource::Volume(it.id)))
    {
        transfer.parts.push(add_standby(state, context, agent, new));
    }
    state.put_transfer(transfer);
    Ok(())
}

/// Validates one volume of a restore, and describes its replacement.
fn restored_label(
    state: &State,
    request: &RestoreVolumes,
    key: &ObjectKey,
    volume: &RestoredVolume,
) -> Result<VolumeLabel, Refusal> {
    let RestoredVolume {
        slot,
        name,
        store,
        backup,
        ..
    } = volume;
    let spec = state
        .slot_requests(key, *slot)
        .into_iter()
        .find(|it| it.name == *name && *slot <= MAX_SLOT);
    let spec = spec.ok_or_else(|| {
        refuse(
            format!("{key} declares no volume '{name}' for slot {slot}"),
            "commit its manifest first",
        )
    })?;
    state
        .backup_store(&request.from, store)
        .map_err(|why| refuse(why, "see `kelson get BackupStore`"))?;
    if backup.len() != 64 || !backup.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err(refuse(
            "a backup ID has 64 hexadecimal digits".to_owned(),
            "see `kelson backup list -o json`",
        ));
    }
    if request.only_missing && state.has_data(key, *slot, name) {
        return Err(refuse(
            format!("volume '{name}' of slot {slot} of {key} has data"),
            "restore it by name to replace that data",
        ));
    }
    let old = state.volume_of(key, *slot, name);
    if let Some(agent) = state.awaited_for_volumes(old.map(|it| it.agent)) {
        return Err(refuse(
            format!("{agent} may have newer data of {key}"),
            &format!("rejoin it, or run `kelson agents gone {agent}`"),
        ));
    }
    let size = old.map_or(spec.size, |it| it.size.max(spec.size));
    Ok(VolumeLabel {
        id: VolumeId(0),
        object: key.clone(),
        slot: *slot,
        name: spec.name,
        size,
        is_enforced: spec.enforce_size,
    })
}

/// The commands of one volume of a restore, if its slot has a task to run them.
fn commands_of(
    state: &State,
    request: &RestoreVolumes,
    key: &ObjectKey,
    volume: &RestoredVolume,
) -> Result<Option<RestoreCommands>, Refusal> {
    let Some(origin) = &volume.origin else {
        return Ok(None);
    };
    if origin.object.namespace != request.from {
        return Err(refuse(
            format!(
                "{} has no backups in namespace {}",
                origin.object, request.from
            ),
            "submit the request of a preview",
        ));
    }
    let commands = state.restore_commands(key, &volume.name, origin).map_err(|why| {
        refuse(
            why,
            "commit `load: {command, args}`, which gets the dump on its standard input, or `loadAtStart: true` if the workload loads that file itself; `kelson backup cat` prints the dump",
        )
    })?;
    let is_idle = state
        .slot_groups(key)
        .is_some_and(|it| it.iter().all(|it| !it.contains(&volume.slot)));
    if commands.is_some() && is_idle && !state.is_shared_volume(key) {
        return Err(refuse(
            format!(
                "{key} has no task in slot {} to run `load` or `mask`",
                volume.slot
            ),
            "scale it up first",
        ));
    }
    Ok(commands)
}

fn check_restored_object(
    state: &State,
    request: &RestoreVolumes,
    RestoredObject {
        object,
        volumes,
        emptied,
    }: &RestoredObject,
) -> Result<(), Refusal> {
    let (count, key) = (volumes.len(), &request.object);
    let distinct = BTreeSet::from_iter(volumes.iter().map(|it| (it.slot, &it.name)));
    if count == 0 || count.max(emptied.len()) > MAX_RESTORED || distinct.len() != count {
        return Err(refuse(
            format!("a restore needs 1 to {MAX_RESTORED} different volumes"),
            "restore single slots with --slot",
        ));
    }
    let listed = request
        .dependencies
        .iter()
        .filter(|it| it.object == *object);
    let is_own = object == key || state.own_dependencies(key).contains(object);
    if !is_own || listed.count() != usize::from(object != key) {
        return Err(refuse(
            format!("{object} is listed twice, or is no dependency of {key}"),
            "submit the request of a preview",
        ));
    }
    Ok(())
}

fn start_restore(
    state: &mut State,
    context: &Context,
    request: &RestoreVolumes,
) -> Result<(), Refusal> {
    let objects = request.objects();
    let mut by_slot = BTreeMap::<SlotKey, (Vec<_>, Vec<_>)>::new();
    let (mut slots, mut before) = (BTreeSet::new(), BTreeMap::new());
    for restored in &objects {
        check_restored_object(state, request, restored)?;
        let key = &restored.object;
        for volume in &restored.volumes {
            let (labels, sources) = by_slot.entry((key.clone(), volume.slot)).or_default();
            labels.push(restored_label(state, request, key, volume)?);
            let store = ObjectKey::new(BACKUP_STORE, request.from.clone(), &volume.store);
            let source = TransferSource::Backup(store, volume.backup.clone());
            sources.push((source, commands_of(state, request, key, volume)?));
        }
        slots.extend(restored.emptied.iter().map(|it| (key.clone(), *it)));
        let existing = state.volumes_of(key).filter(|it| !it.is_held());
        before.extend(existing.map(|it| ((key.clone(), it.slot), it.agent)));
    }
    let of_dependencies = slots.iter().filter(|it| it.0 != request.object);
    let emptied_dependencies = Vec::from_iter(of_dependencies.cloned());
    slots.extend(by_slot.keys().cloned());
    let mut transfer = Transfer {
        emptied: request.emptied.clone(),
        emptied_dependencies,
        ..begin(state, context, &request.object, slots)?
    };
    state.put_transfer(transfer.clone());
    discard_held(state, context, &transfer.slots);
    for (place, (labels, sources)) in by_slot {
        let (slots, (key, slot)) = ([place.clone()], (&place.0, place.1));
        let home = state.volumes_of_slot(key, slot).next().map(|it| it.agent);
        let relocation = Relocation::new(state, &slots, &labels, home);
        let is_replaced = |old: &Volume| {
            let own = objects.iter().filter(|it| it.object == *key);
            let mut restored = own.flat_map(|it| &it.volumes);
            transfer.empties(key, old.slot)
                || restored.any(|it| (it.slot, &it.name) == (old.slot, &old.name))
        };
        let to = request.to.filter(|_| *key == request.object);
        let chosen = match (anchor(state, key, slot, is_replaced), to) {
            (anchor, Some(to)) => beside(anchor, to),
            (Some(it), None) => Ok(it.agent),
            (None, None) => relocation.choose(before.get(&place).copied(), None),
        };
        let agent = admit(&mut transfer, &relocation, chosen)?;
        for (label, (source, commands)) in labels.into_iter().zip(sources) {
            let part = add_standby(state, context, agent, (label, source));
            transfer.parts.push(TransferPart { commands, ..part });
        }
        state.put_transfer(transfer.clone());
    }
    Ok(())
}

/// Restores a slot from the volumes that one switch has replaced. If that switch also replaced
/// other members of its replicated group, they restart empty and copy this one.
fn start_revert(state: &mut State, context: &Context, id: VolumeId) -> Result<(), Refusal> {
    let named = find(state, id)?;
    let (key, slot, agent) = (&named.object, named.slot, named.agent);
    if (named.role, named.state) != (VolumeRole::Replaced, VolumeState::Ready) {
        return Err(refuse(
            format!("{id} is not a replaced volume with data"),
            SEE_VOLUMES,
        ));
    }
    if state
        .slot_requests(key, slot)
        .iter()
        .all(|it| it.name != named.name)
    {
        return Err(refuse(
            format!("{key} declares no volume '{}' for slot {slot}", named.name),
            "commit its manifest first",
        ));
    }
    let peers = Vec::from_iter(
        state
            .volumes
            .values()
            .filter(|it| {
                it.role == VolumeRole::Replaced
                    && it.object == *key
                    && it.orphaned == named.orphaned
            })
            .cloned(),
    );
    let own = peers
        .iter()
        .filter(|it| (it.slot, it.agent, it.state) == (slot, agent, VolumeState::Ready));
    let mut returning = BTreeMap::from_iter(own.map(|it| (&it.name, it.id)));
    returning.insert(&named.name, id);
    let (group, mut emptied) = (state.group_slots(key, slot), BTreeSet::new());
    let is_other_member = |it: &u32| *it != slot && group.contains(it);
    if state.is_replicated(key, slot) && peers.iter().any(|it| is_other_member(&it.slot)) {
        let members = state.volumes_of(key).chain(&peers).map(|it| it.slot);
        emptied.extend(members.filter(is_other_member));
    }
    let slots = emptied
        .iter()
        .copied()
        .chain([slot])
        .map(|it| (key.clone(), it));
    let mut transfer = begin(state, context, key, slots.collect())?;
    transfer.emptied.extend(&emptied);
    state.put_transfer(transfer.clone());
    discard_held(state, context, &transfer.slots);
    let is_replaced = |old: &Volume| {
        emptied.contains(&old.slot) || old.slot == slot && returning.contains_key(&old.name)
    };
    let chosen = beside(anchor(state, key, slot, is_replaced), agent);
    let home = state.volumes_of_slot(key, slot).next().map(|it| it.agent);
    let slots = [(key.clone(), slot)];
    admit(
        &mut transfer,
        &Relocation::new(state, &slots, &[], home),
        chosen,
    )?;
    transfer
        .parts
        .extend(returning.into_values().map(|volume| TransferPart {
            source: TransferSource::Replaced(volume),
            volume,
            agent,
            commands: None,
        }));
    state.put_transfer(transfer);
    Ok(())
}

/// `agent`, unless the slot's anchor is elsewhere.
fn beside(anchor: Option<&Arc<Volume>>, agent: AgentId) -> Result<AgentId, String> {
    match anchor.filter(|it| it.agent != agent) {
        Some(it) => Err(format!(
            "its tasks also need {} on {}; move that first",
            it.id, it.agent
        )),
        None => Ok(agent),
    }
}

/// A volume that the tasks of a restored slot will also mount, which decides their agent.
fn anchor<'a>(
    state: &'a State,
    key: &ObjectKey,
    slot: u32,
    is_replaced: impl Fn(&Volume) -> bool,
) -> Option<&'a Arc<Volume>> {
    let tied = companions(state, &(key.clone(), slot));
    let parts = state.active_transfers().flat_map(|it| &it.parts);
    let mut standby = parts.filter_map(|it| state.volumes.get(&it.volume));
    let is_kept = |volume: &&Arc<Volume>| {
        let is_replaced = volume.object == *key && is_replaced(volume);
        !is_replaced && volume.state != VolumeState::Missing && state.is_agent_ready(volume.agent)
    };
    let kept = tied
        .iter()
        .flat_map(|it| state.volumes_of_slot(&it.0, it.1))
        .find(is_kept);
    standby
        .find(|it| tied.contains(&(it.object.clone(), it.slot)))
        .or(kept)
}

/// Frees the capacity of held volumes and their tasks, which no agent has seen.
fn discard_held(state: &mut State, context: &Context, slots: &[SlotKey]) {
    let volumes = slots
        .iter()
        .flat_map(|it| state.volumes_of_slot(&it.0, it.1));
    let volumes = Vec::from_iter(volumes.filter(|it| it.is_held()).map(|it| it.id));
    let held = state
        .tasks_of_slots(slots)
        .into_iter()
        .filter(|it| state.volume_hold(*it).is_some());
    let held = Vec::from_iter(held.map(TaskRef::id));
    volumes.into_iter().for_each(|it| state.drop_volume(it));
    for id in held {
        order_stop(state, context, id, StopReason::Drained);
        if let Some(task) = state.tasks.get(id).map(TaskRef::draft) {
            finish_volume_creation(state, task.as_ref(), false);
            let exit = Exit {
                reason: "it starts again after the restore".to_owned(),
                by_agent: true,
                ..Exit::default()
            };
            terminate_task(state, context, task, TaskState::Killed, exit);
        }
    }
}
