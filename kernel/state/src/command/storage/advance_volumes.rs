//! Records the leader's progress with transfers and holds. A step that does not apply any more has
//! no effect.

use kelson_model::id::{Index, VolumeId};
use kelson_model::quantity::Bytes;
use kelson_model::text;
use kelson_model::volume_transfer::TransferPhase;

use crate::context::Context;
use crate::lifecycle::loads;
use crate::lifecycle::transfers::{fail, stop, switch};
use crate::record::{Transfer, Volume};
use crate::reply::Reply;
use crate::state::State;

/// A step of a transfer, or a decision about a held volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdvanceVolumes {
    /// The bytes copied with their total, and what the transfer waits for.
    Report(Index, (Bytes, Bytes), String),
    /// The bulk of the data is copied, so the tasks are to stop.
    Stop(Index),
    /// All new volumes are complete.
    Switch(Index),
    /// The transfer is given up for this reason.
    Fail(Index, String),
    /// Why a volume stays held; `None` lifts the hold.
    Hold(VolumeId, Option<String>),
    /// All commands of a restore have succeeded.
    Loaded(Index),
}

variants!(AdvanceVolumes, "step of a transfer" {
    0 = Report(id, progress, message), 1 = Stop(id), 2 = Switch(id), 3 = Fail(id, message),
    4 = Hold(volume, reason), 5 = Loaded(id),
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &AdvanceVolumes) -> Reply {
    advance(state, context, command);
    context.done(None)
}

fn advance(state: &mut State, context: &Context, command: &AdvanceVolumes) -> Option<()> {
    let find = |state: &State, id: &Index| state.active_transfer(*id).map(|it| Transfer::clone(it));
    match command {
        AdvanceVolumes::Report(id, progress, message) => {
            state.put_transfer(Transfer {
                progress: *progress,
                message: text::message(message),
                // Its message is then the cause of the failure.
                ..find(state, id).filter(|it| it.phase != TransferPhase::Reverting)?
            });
        }
        AdvanceVolumes::Stop(id) => stop(state, context, &find(state, id)?),
        AdvanceVolumes::Switch(id) => switch(state, context, &find(state, id)?),
        AdvanceVolumes::Loaded(id) => loads::finish(state, context, &find(state, id)?),
        AdvanceVolumes::Fail(id, why) => fail(state, context, &find(state, id)?, why),
        AdvanceVolumes::Hold(id, reason) => {
            let volume = Volume::clone(state.volumes.get(id).filter(|it| it.is_held())?);
            state.resend_to_scheduler(&volume.object);
            state.put_volume(Volume {
                hold: reason.as_deref().map(text::message),
                ..volume
            });
        }
    }
    Some(())
}
