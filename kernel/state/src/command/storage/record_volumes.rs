//! Records differences between an agent's volumes and those in the state.

use kelson_model::id::{AgentId, VolumeId};
use kelson_model::request::Refusal;
use kelson_model::text;
use kelson_model::volume::{VolumeLabel, VolumeState};

use crate::command::agents::session::reject_stale_incarnation;
use crate::context::Context;
use crate::record::Volume;
use crate::reply::Reply;
use crate::state::State;

/// The volumes that an agent has found or is missing. An unknown volume belongs to the slot in its
/// label. An empty report confirms that all of the agent's volumes are known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordVolumes {
    /// The reporting agent.
    pub agent: AgentId,
    /// Its current incarnation.
    pub incarnation: u64,
    /// Volumes that it has.
    pub found: Vec<VolumeLabel>,
    /// Volumes that it does not have.
    pub missing: Vec<VolumeId>,
}

impl RecordVolumes {
    /// Maximum number of volumes per entry.
    pub const MAX_PER_ENTRY: usize = 500;
}

form!(RecordVolumes {
    agent,
    incarnation,
    found,
    missing
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordVolumes,
) -> Result<Reply, Refusal> {
    let agent = command.agent;
    if let Some(over) = reject_stale_incarnation(state, agent, command.incarnation) {
        return Ok(over);
    }
    if command.missing.is_empty() && command.found.is_empty() {
        state.mark_volumes_reported(agent);
    }
    for id in &command.missing {
        record_missing(state, context, agent, *id);
    }
    for label in &command.found {
        record_found(state, context, agent, label);
    }
    Ok(context.done(None))
}

/// Handles a volume that the agent lacks: it was either deleted as ordered or lost.
fn record_missing(state: &mut State, context: &Context, agent: AgentId, id: VolumeId) {
    let known = state.volumes.get(&id).cloned();
    let Some(volume) = known.filter(|volume| volume.agent == agent) else {
        return;
    };
    match volume.state {
        VolumeState::Going => state.drop_volume(id),
        VolumeState::Ready => {
            let message = format!(
                "{agent} no longer has {id} ({}, slot {})",
                volume.name, volume.slot
            );
            state.push_event(context.event("VolumeMissing", Some(&volume.object), message));
            state.put_volume(Volume {
                state: VolumeState::Missing,
                ..Volume::clone(&volume)
            });
            state.resend_to_scheduler(&volume.object);
        }
        VolumeState::Creating | VolumeState::Missing => {}
    }
}

/// Handles a volume that the agent has and that was missing or unknown.
fn record_found(state: &mut State, context: &Context, agent: AgentId, label: &VolumeLabel) {
    let VolumeLabel {
        id,
        object,
        slot,
        name,
        ..
    } = label;
    let (volume, message) = match state.volumes.get(id) {
        Some(known)
            if known.agent == agent
                && known.state == VolumeState::Missing
                && known.label().is_same(label) =>
        {
            let volume = Volume {
                state: VolumeState::Ready,
                ..Volume::clone(known)
            };
            (
                volume,
                format!("{agent} has {id} ({name}, slot {slot}) again"),
            )
        }
        Some(_) => return,
        None => {
            let volume = Volume {
                name: text::truncate(name, 63),
                state: VolumeState::Ready,
                orphaned: Some(context.wall),
                ..Volume::new(label.clone(), agent, context.wall)
            };
            let message = format!(
                "{agent} reported the unknown volume {id} ({}, slot {slot}); it is retained",
                volume.name
            );
            (volume, message)
        }
    };
    state.push_event(context.event("VolumeFound", Some(object), message));
    state.skip_volume_id(*id);
    state.put_volume(volume);
    state.resend_to_scheduler(object);
}
