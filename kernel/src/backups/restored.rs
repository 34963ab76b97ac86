//! Finds the last backup of a restored volume in its store.
//!
//! The status of a series ends with its volumes, and a restored control plane has an outdated one.

use std::collections::BTreeMap;

use kelson_model::backup_status::{Backup, BackupStatus, CompletedBackup};
use kelson_model::id::VolumeId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::time::WallTime;
use kelson_model::volume_transfer::TransferPhase;
use kelson_state::record::{SeriesName, TransferSource};
use kelson_state::{BackupTarget, State};

/// For each restored volume, the ID of its backup and the end of the restore.
pub(super) type Restores<'a> = BTreeMap<VolumeId, (&'a str, WallTime)>;

pub(super) fn completed_restores(state: &State) -> Restores<'_> {
    let mut restores = Restores::new();
    for transfer in state
        .transfers
        .values()
        .filter(|it| it.phase == TransferPhase::Complete)
    {
        for part in &transfer.parts {
            if let (TransferSource::Backup(_, id), Some(ended)) = (&part.source, transfer.ended) {
                restores.insert(part.volume, (id, ended));
            }
        }
    }
    restores
}

/// A series that has had no backup since its restore.
#[derive(Debug, Clone)]
pub struct RestoredSeries {
    pub(super) object: ObjectKey,
    pub(super) name: SeriesName,
    pub(super) volume: VolumeId,
    /// The ID of the restored backup.
    backup: String,
}

impl RestoredSeries {
    pub(super) fn find(
        restores: &Restores<'_>,
        status: &BackupStatus,
        target: &BackupTarget,
    ) -> Option<Self> {
        let restored = target
            .volumes
            .iter()
            .filter_map(|it| restores.get_key_value(&it.id));
        let (volume, (backup, ended)) = restored.max()?;
        status
            .last
            .as_ref()
            .is_none_or(|it| it.time <= *ended)
            .then(|| Self {
                object: status.object.clone(),
                name: (status.volume.clone(), status.slot),
                volume: *volume,
                backup: (*backup).to_owned(),
            })
    }

    /// Its newest backup among those of `store`, which need not be the restored one. An unverified
    /// backup, or one of an unrelated cluster, counts only if it was restored.
    pub fn last_backup(
        &self,
        state: &State,
        store: &ObjectKey,
        backups: &[Backup],
    ) -> Option<CompletedBackup> {
        let rank = |it: &Backup| state.backup_origin_rank(store, &it.cluster);
        let own = backups.iter().filter(|it| {
            state.owns_backup(&self.object, &it.object)
                && it.volume == self.name.0
                && self.name.1.is_none_or(|slot| slot == it.slot)
                && (it.id == self.backup || rank(it).is_some() && !it.unverified)
        });
        own.max_by_key(|it| (rank(it), it.time))
            .map(|it| CompletedBackup {
                id: it.short_id().to_owned(),
                time: it.time,
                duration: Millis(0),
                method: it.method,
                size: it.size.unwrap_or_default(),
                added: Bytes(0),
            })
    }
}
