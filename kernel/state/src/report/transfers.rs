//! The status of moves, restores and volumes that wait for a restore.

use kelson_model::object::{Health, ObjectKey};
use kelson_model::time::WallTime;
use kelson_model::view::Explanation;
use kelson_model::volume::VOLUME;
use kelson_model::volume_transfer::{TransferView, TransferredVolume};

use super::wording::{describe_volume, line};
use crate::object::Object;
use crate::record::{Transfer, TransferSource};
use crate::state::State;

/// Explains a transfer or hold of the volumes that an object owns or mounts. The health is
/// `Healthy` if its tasks are not affected yet.
pub fn explain_transfer(state: &State, object: &Object) -> Option<(Health, Explanation)> {
    let is_own = |key: &ObjectKey| {
        *key == object.key
            || key.kind == VOLUME
                && key.namespace == object.key.namespace
                && object.shared_volumes().any(|it| it == key.name)
    };
    let transfers = state
        .active_transfers()
        .filter(|it| it.slots.iter().any(|it| is_own(&it.0)));
    let transfers = transfers.map(|it| {
        let is_frozen = it.slots.iter().any(|it| state.is_frozen(&it.0, it.1));
        (is_frozen || it.phase.is_provisional(), it)
    });
    if let Some((is_down, transfer)) = transfers.max_by_key(|it| it.0) {
        let reason = if transfer.is_move() {
            "VolumeMoving"
        } else {
            "VolumeRestoring"
        };
        let detail = match transfer.message.as_str() {
            "" => transfer.phase.as_str(),
            message => message,
        };
        let message = format!(
            "a {} is in progress ({detail}); see `kelson volumes transfers`",
            transfer.operation()
        );
        let health = if is_down {
            Health::Progressing
        } else {
            Health::Healthy
        };
        return Some((health, line(reason, message)));
    }
    let volume = state
        .held_volumes()
        .find(|it| is_own(&it.object) && state.users_of(it).next().is_some())?;
    let (
        which,
        ObjectKey {
            kind,
            namespace,
            name,
        },
    ) = (describe_volume(volume), &volume.object);
    Some(match volume.hold.as_deref()? {
        "" => (
            Health::Progressing,
            line(
                "BackupLookup",
                format!("looking for backups of the new {which}"),
            ),
        ),
        why => {
            let message = format!(
                "{which} is empty, and {why}; run `kelson backup restore {kind}/{name} -n {namespace}`, or add --empty to start without data"
            );
            (Health::Degraded, line("RestoreAwaited", message))
        }
    })
}

/// Explains that `enforceSize` has changed since a volume was created.
pub(super) fn explain_unconverted(state: &State, object: &Object) -> Option<Explanation> {
    let is_requested = object.spec.text().contains("\"enforceSize\"");
    let mut volumes = state
        .volumes_of(&object.key)
        .filter(|it| is_requested || it.is_enforced);
    let volume = volumes.find(|volume| {
        let requests = state.slot_requests(&object.key, volume.slot);
        requests
            .iter()
            .any(|it| it.name == volume.name && it.enforce_size != volume.is_enforced)
    })?;
    let message = format!(
        "`enforceSize` changed after {} was created; `kelson volumes move {}` converts it",
        describe_volume(volume),
        volume.id
    );
    Some(line("VolumeUnconverted", message))
}

/// A transfer as the API shows it.
pub fn transfer_view(transfer: &Transfer) -> TransferView {
    let between =
        |from: Option<WallTime>, to: Option<WallTime>| Some(to?.0.saturating_sub(from?.0));
    let volumes = transfer.parts.iter().map(|part| TransferredVolume {
        source: match &part.source {
            TransferSource::Volume(id) | TransferSource::Replaced(id) => id.to_string(),
            TransferSource::Backup(_, id) => id.clone(),
        },
        volume: part.volume.to_string(),
        agent: part.agent.to_string(),
    });
    TransferView {
        id: transfer.id.0,
        operation: transfer.operation().to_owned(),
        object: transfer.object.clone(),
        phase: transfer.phase,
        volumes: volumes.collect(),
        done_bytes: transfer.progress.0.0,
        total_bytes: transfer.progress.1.0,
        message: transfer.message.clone(),
        started_at: transfer.started.to_string(),
        copy_millis: between(Some(transfer.started), transfer.stopped),
        switch_millis: between(transfer.stopped, transfer.ended),
    }
}
