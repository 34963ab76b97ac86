//! Creates, grows, orphans and adopts the persistent volumes of slots. A volume is created with its
//! first task, survives replacements, and is deleted only on a user's request or with its branch.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, VolumeId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::template::{TaskTemplate, VolumeSpec};
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeLabel, VolumeState};

use super::volume_notes::{clear_notes, return_notes, take_notes};
use crate::context::Context;
use crate::placement::{attribute, can_enforce};
use crate::port_allocation::RememberedPorts;
use crate::record::Volume;
use crate::state::{State, reserved_from};
use crate::tasks::TaskRef;

/// A slot that a task is launched in.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlotPlacement<'a> {
    pub(super) object: &'a ObjectKey,
    pub(super) slot: u32,
    pub(super) agent: AgentId,
}

/// Validates a launch's volumes, and returns the disk that the new ones need.
///
/// # Errors
/// The reason why the slot's volumes prevent the launch.
pub(super) fn check_volumes(
    state: &State,
    place: SlotPlacement<'_>,
    requests: &[VolumeSpec],
) -> Result<Resources, String> {
    if state.is_frozen(place.object, place.slot) {
        return Err("its volumes are being moved or restored".to_owned());
    }
    if requests.is_empty() {
        return Ok(Resources::default());
    }
    if !state.has(Feature::Volumes) {
        let since = Feature::Volumes.since();
        return Err(format!("volumes require cluster version {since}"));
    }
    if requests.len() > TaskTemplate::MAX_VOLUMES {
        let max = TaskTemplate::MAX_VOLUMES;
        return Err(format!("a task has at most {max} volumes"));
    }
    let host = state.agents.get(&place.agent);
    if host.is_none_or(|host| attribute(host, VOLUMES_ATTRIBUTE).is_none()) {
        return Err(format!("{} does not support volumes", place.agent));
    }
    let mut known = state.volumes_of_slot(place.object, place.slot);
    let home = known.next().map(|volume| volume.agent);
    if let Some(agent) = state.awaited_for_volumes(home) {
        return Err(format!(
            "{agent} may have its volumes, and has not reported them yet"
        ));
    }
    let mut new = 0_u64;
    for request in requests {
        let Some(volume) = state.volume_of(place.object, place.slot, &request.name) else {
            if request.enforce_size && !host.is_some_and(|it| can_enforce(it)) {
                return Err(format!("{} cannot enforce volume sizes", place.agent));
            }
            new = new.saturating_add(request.size.0);
            continue;
        };
        let Volume { id, agent, .. } = **volume;
        if agent != place.agent {
            return Err(format!("its volume {id} is on {agent}"));
        }
        if volume.state == VolumeState::Missing {
            return Err(format!("{agent} no longer has its volume {id}"));
        }
        if let Some(task) = state.users_of(volume).next() {
            return Err(format!("{} still uses its volume {id}", task.id()));
        }
    }
    Ok(Volume::disk(Bytes(new)))
}

/// Creates a slot's missing volumes and adopts its orphaned ones.
pub(super) fn attach_volumes(
    state: &mut State,
    context: &Context,
    place: SlotPlacement<'_>,
    requests: &[VolumeSpec],
) {
    let SlotPlacement {
        object,
        slot,
        agent,
    } = place;
    for request in requests {
        let known = state.volume_of(object, slot, &request.name).cloned();
        let Some(volume) = known else {
            let id = state.next_volume();
            let label = VolumeLabel {
                id,
                object: object.clone(),
                slot,
                name: request.name.clone(),
                size: request.size,
                is_enforced: request.enforce_size,
            };
            let is_held = state.has(Feature::SharedVolumes)
                && (state.slot_backup(object, slot, &request.name).is_some()
                    || state.seed_of(object).is_some());
            state.put_volume(Volume {
                hold: is_held.then(String::new),
                ..Volume::new(label, agent, context.wall)
            });
            let size = request.size.humanize();
            let message = format!(
                "{id} ({}, {size}) of slot {slot} is created on {agent}",
                request.name
            );
            state.push_event(context.event("VolumeMade", Some(object), message));
            continue;
        };
        adopt(state, context, &volume);
        grow(state, context, volume.id, request.size);
    }
}

/// Creates the data of a Volume for its first task, or adopts what an agent has reported.
pub(super) fn attach_shared_volume(
    state: &mut State,
    context: &Context,
    key: &ObjectKey,
    agent: AgentId,
) {
    if let Some(volume) = state.volume_of(key, 0, &key.name).cloned() {
        return adopt(state, context, &volume);
    }
    let (place, requests) = (
        SlotPlacement {
            object: key,
            slot: 0,
            agent,
        },
        state.volume_requests(key),
    );
    attach_volumes(state, context, place, &requests);
}

/// Stores the host ports of a new task with its volumes.
pub(super) fn remember_ports(state: &mut State, task: TaskRef<'_>, requests: &[VolumeSpec]) {
    if !state.has(Feature::RememberedPorts) || task.port_numbers().is_empty() {
        return;
    }
    for request in requests {
        let (volume, ports) = (
            state.volume_of(task.object(), task.slot(), &request.name),
            task.ports(),
        );
        if let Some(volume) = volume.filter(|it| it.ports != ports).cloned() {
            state.put_volume(Volume {
                ports,
                ..Arc::unwrap_or_clone(volume)
            });
        }
    }
}

/// The host ports that volumes tie to this slot, and to the others of its agent.
pub(super) fn remembered_ports(
    state: &State,
    workload: WorkloadId,
    place: SlotPlacement<'_>,
    template: &TaskTemplate,
) -> RememberedPorts {
    let mut ports = RememberedPorts::default();
    if state.has(Feature::RoleChecks) {
        // The agent serves the results of role checks there.
        ports.all.extend(
            state
                .agents
                .get(&place.agent)
                .map(|it| it.description.ports.last),
        );
    }
    if !state.has(Feature::RememberedPorts) || template.ports.is_empty() || state.volumes.is_empty()
    {
        return ports;
    }
    for volume in state.volumes_on(place.agent) {
        ports.all.extend(volume.ports.values());
    }
    for request in &template.volumes {
        match state.volume_of(place.object, place.slot, &request.name) {
            // Its last task was launched under an older cluster version.
            Some(volume) if volume.ports.is_empty() => {
                ports.own.extend(
                    state
                        .newest_of_slot(workload, place.slot)
                        .into_iter()
                        .flat_map(TaskRef::ports),
                );
            }
            Some(volume) => ports.own.extend(volume.ports.clone()),
            None => {}
        }
    }
    ports
}

/// Grows an object's volumes to the sizes in its newest generation. Their tasks keep running.
pub(crate) fn grow_volumes(state: &mut State, context: &Context, key: &ObjectKey) {
    let Some(object) = state.objects.get(key).cloned() else {
        return;
    };
    let requests = state.volume_requests(key);
    if requests.is_empty() {
        return;
    }
    let all: Vec<Arc<Volume>> = state.volumes_of(key).cloned().collect();
    let mut has_grown = false;
    for volume in all {
        if let Some(request) = requests.iter().find(|request| request.name == volume.name) {
            has_grown |= grow(state, context, volume.id, request.size);
        }
    }
    if !has_grown {
        return;
    }
    let shared = state
        .volumes_of(key)
        .filter(|_| state.serves_shared_volume(key));
    let users = shared
        .flat_map(|it| state.users_of(it))
        .map(TaskRef::workload);
    for workload in BTreeSet::from_iter(users.chain(object.workload)) {
        state.reassign_workload(workload);
    }
}

/// Grows a volume if the agent's free disk and the namespace's quota allow it. Otherwise the next
/// launch retries. A volume never shrinks.
fn grow(state: &mut State, context: &Context, id: VolumeId, wanted: Bytes) -> bool {
    let Some(volume) = state.volumes.get(&id).cloned() else {
        return false;
    };
    let more = wanted.0.saturating_sub(volume.size.0);
    let is_limited = || {
        let limit = state.exceeded_quota(&volume.object.namespace, &Volume::disk(Bytes(more)));
        limit.is_some()
    };
    let left = free_disk_on(state, volume.agent, &volume.object.namespace);
    if more == 0 || more > left.0 || is_limited() {
        return false;
    }
    let (from, to) = (volume.size.humanize(), wanted.humanize());
    let message = format!("{id} ({}) grows from {from} to {to}", volume.name);
    state.push_event(context.event("VolumeGrown", Some(&volume.object), message));
    state.put_volume(Volume {
        size: wanted,
        ..Arc::unwrap_or_clone(volume)
    });
    true
}

/// The free disk of an agent that is not reserved for other namespaces.
pub fn free_disk_on(state: &State, agent: AgentId, namespace: &Namespace) -> Bytes {
    let Some(agent) = state.agents.get(&agent) else {
        return Bytes(0);
    };
    let left = agent.description.resources.minus(&agent.used);
    let kept = reserved_from(&agent.reservations, &left, Some(namespace));
    left.minus(&kept).disk
}

/// Resolves the volumes being created for a task. If its process has run, they exist. If it never
/// ran, they are empty and are deleted, so the slot may move. A Volume is never deleted that way,
/// because another task may have written to it.
pub(crate) fn finish_volume_creation(state: &mut State, task: TaskRef<'_>, has_run: bool) {
    // A stopped task may have mounted the deleted predecessor of a Volume.
    if has_run && task.stop().is_none() {
        let shared = state.shared_volumes_of(task).into_iter();
        for volume in Vec::from_iter(
            shared
                .filter(|it| it.state == VolumeState::Creating)
                .cloned(),
        ) {
            state.put_volume(Volume {
                state: VolumeState::Ready,
                ..Arc::unwrap_or_clone(volume)
            });
        }
    }
    let own = state.volumes_of_slot(task.object(), task.slot());
    let made =
        own.filter(|volume| volume.agent == task.agent() && volume.state == VolumeState::Creating);
    // Another task of the slot says nothing about a volume whose own task is held.
    let is_settled =
        |it: &&Arc<Volume>| !it.is_held() || state.users_of(it).any(|it| it.id() == task.id());
    let made: Vec<Arc<Volume>> = made.filter(is_settled).cloned().collect();
    if made.is_empty() {
        return;
    }
    let settled = match has_run {
        true => VolumeState::Ready,
        false => VolumeState::Going,
    };
    for volume in made {
        state.put_volume(Volume {
            state: settled,
            ..Arc::unwrap_or_clone(volume)
        });
    }
    if !has_run {
        // Makes the agent's session send the deletion.
        state.touch_agent(task.agent());
        state.resend_to_scheduler(task.object());
    }
}

/// Orphans the volumes of a deleted object, retaining them for the next object of that name.
pub(crate) fn orphan_volumes(state: &mut State, context: &Context, key: &ObjectKey) {
    let notes = take_notes(state, key);
    let own: Vec<Arc<Volume>> = state.volumes_of(key).cloned().collect();
    for volume in own.into_iter().filter(|volume| volume.orphaned.is_none()) {
        state.put_volume(Volume {
            orphaned: Some(context.wall),
            note: notes.get(&volume.slot).cloned(),
            ..Arc::unwrap_or_clone(volume)
        });
    }
}

/// Gives a new object the orphaned volumes that its templates name, with their notes. One that a
/// task of its predecessor still uses stays an orphan until it is mounted again.
pub(super) fn adopt_volumes(state: &mut State, context: &Context, key: &ObjectKey) {
    if !state.has(Feature::VolumeAdoption) {
        return;
    }
    let requests = state.volume_requests(key);
    let wanted = state.volumes_of(key).filter(|volume| {
        let current = state.volume_of(key, volume.slot, &volume.name);
        current.is_some_and(|it| it.id == volume.id)
            && requests.iter().any(|it| it.name == volume.name)
    });
    let wanted: Vec<Arc<Volume>> = wanted.cloned().collect();
    return_notes(state, key, &wanted);
    for volume in wanted {
        if state.serves_shared_volume(key) || state.users_of(&volume).next().is_none() {
            adopt(state, context, &volume);
        }
    }
    clear_notes(state, key, None);
}

fn adopt(state: &mut State, context: &Context, volume: &Volume) {
    if volume.orphaned.is_some() {
        let message = format!(
            "{} ({}) has slot {} again",
            volume.id, volume.name, volume.slot
        );
        state.push_event(context.event("VolumeTaken", Some(&volume.object), message));
        state.put_volume(Volume {
            orphaned: None,
            ..volume.clone()
        });
    }
}
