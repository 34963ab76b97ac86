//! Deletes a volume at a user's request, or with the branch that it belongs to.

use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::request::{DeleteVolume, Refusal};
use kelson_model::task::StopReason;
use kelson_model::volume::VolumeState;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::{clear_notes, mark_lost, order_stop};
use crate::record::Volume;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(DeleteVolume { volume, owned });

impl ClientCommand for DeleteVolume {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_volume(state, self.volume))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.volume.to_string())
    }

    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        Vec::from_iter(state.volumes.get(&self.volume).map(|it| &it.object))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &DeleteVolume,
) -> Result<Reply, Refusal> {
    let id = command.volume;
    let Some(volume) = state.volumes.get(&id).cloned() else {
        return Err(refusal(
            Code::NoSuchVolume,
            format!("there is no volume {id}"),
            "see `kelson volumes -A`",
        ));
    };
    let agent = state.agents.get(&volume.agent).map(|agent| agent.state);
    let may_come_back = matches!(agent, Some(AgentState::Ready | AgentState::Unreachable));
    if volume.state == VolumeState::Going && may_come_back {
        return Ok(context.done(None));
    }
    if volume.orphaned.is_none() && !command.owned {
        return Err(refusal(
            Code::VolumeOwned,
            format!(
                "{id} ({}) belongs to slot {} of {}",
                volume.name, volume.slot, volume.object
            ),
            format!("`kelson volumes delete {id} --yes` deletes it and its data"),
        ));
    }
    let users: Vec<TaskId> = state.users_of(&volume).map(|task| task.id()).collect();
    if let Some(task) = users
        .first()
        .filter(|_| !command.owned && state.serves_shared_volume(&volume.object))
    {
        return Err(refusal(
            Code::VolumeOwned,
            format!("{task} still uses {id} ({})", volume.name),
            format!("`kelson volumes delete {id} --yes` stops its users and deletes its data"),
        ));
    }
    for task in users {
        // A task that cannot be stopped is marked lost instead of awaited.
        if agent == Some(AgentState::Ready) {
            order_stop(state, context, task, StopReason::ByHand);
        } else {
            mark_lost(
                state,
                context,
                task,
                &format!("its volume {id} was deleted"),
            );
        }
    }
    let message = format!(
        "{id} ({}, slot {}) on {} is deleted with its data",
        volume.name, volume.slot, volume.agent
    );
    state.push_event(context.event("VolumeDeleted", Some(&volume.object), message));
    if may_come_back {
        state.put_volume(Volume {
            state: VolumeState::Going,
            ..Volume::clone(&volume)
        });
        // Makes the agent's session send the deletion.
        state.touch_agent(volume.agent);
    } else {
        state.drop_volume(id);
    }
    clear_notes(state, &volume.object, Some(volume.slot));
    state.resend_to_scheduler(&volume.object);
    touch_successors(state, &volume.object);
    Ok(context.done(None))
}

/// An object's row reports whether volumes remain under its former name, so it changes with the
/// last one.
fn touch_successors(state: &mut State, former: &ObjectKey) {
    if state.objects.contains_key(former) || state.volumes_of(former).next().is_some() {
        return;
    }
    let all = state.objects.values();
    let successors = all.filter(|it| it.lifecycle.previous_key(&it.key).as_ref() == Some(former));
    for key in successors.map(|it| it.key.clone()).collect::<Vec<_>>() {
        state.resend_to_scheduler(&key);
    }
}
