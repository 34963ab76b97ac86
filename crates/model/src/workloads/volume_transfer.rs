//! Transfers: moves and restores, which fill new volumes and then switch their users to them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backup_spec::BackupHook;
use crate::backup_status::Backup;
use crate::id::{AgentId, TaskId, VolumeId};
use crate::object::{Namespace, ObjectKey};
use crate::quantity::{Bytes, Millis};
use crate::volume::VolumeLabel;

/// Starts or ends a transfer. The index in the answer identifies a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ChangeVolumes {
    /// Moves a volume, and all that must share a node with it.
    Move(MoveVolume),
    /// Restores backups into new volumes.
    Restore(Box<RestoreVolumes>),
    /// Cancels the transfer that fills or replaces this volume.
    Cancel(VolumeId),
    /// Lets the volumes of this object that wait for a restore start empty.
    StartEmpty(ObjectKey),
    /// Puts a volume that a restore has replaced back in use.
    Revert(VolumeId),
}

/// A move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MoveVolume {
    /// The volume.
    pub volume: VolumeId,
    /// Its new agent. By default the kernel chooses one.
    pub to: Option<AgentId>,
}

/// A restore, as its preview returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreVolumes {
    /// The object that gets the data.
    pub object: ObjectKey,
    /// The namespace of the stores.
    pub from: Namespace,
    /// The agent of the new volumes. By default the kernel chooses.
    pub to: Option<AgentId>,
    /// The volumes to fill.
    pub volumes: Vec<RestoredVolume>,
    /// The slots whose other volumes are replaced by empty ones.
    pub emptied: Vec<u32>,
    /// Whether the request is refused if one of `volumes` has data.
    pub only_missing: bool,
    /// The object's own dependencies, whose volumes switch together with these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<RestoredObject>,
}

impl RestoreVolumes {
    /// The objects that get data: the named one, and then its dependencies.
    pub fn objects(&self) -> Vec<RestoredObject> {
        let own = RestoredObject {
            object: self.object.clone(),
            volumes: self.volumes.clone(),
            emptied: self.emptied.clone(),
        };
        Vec::from_iter([own].into_iter().chain(self.dependencies.iter().cloned()))
    }
}

/// One object of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoredObject {
    /// Its key.
    pub object: ObjectKey,
    /// The volumes to fill.
    pub volumes: Vec<RestoredVolume>,
    /// The slots whose other volumes are replaced by empty ones.
    pub emptied: Vec<u32>,
}

/// One volume of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoredVolume {
    /// Its slot.
    pub slot: u32,
    /// Its name.
    pub name: String,
    /// The BackupStore's name.
    pub store: String,
    /// The backup's full ID.
    pub backup: String,
    /// What the backup is of. Without it, its files are restored and no command runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<BackupOrigin>,
}

/// What decides the commands that the restore of a backup runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupOrigin {
    /// The object that was backed up.
    pub object: ObjectKey,
    /// The name of its volume.
    pub volume: String,
    /// The name of the dump, if the backup is one.
    pub dump: Option<String>,
    /// Whether masks run. By default, they do if the backup is of another namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<bool>,
}

impl From<&Backup> for BackupOrigin {
    fn from(backup: &Backup) -> Self {
        Self {
            object: backup.object.clone(),
            volume: backup.volume.clone(),
            dump: backup.file.clone(),
            mask: None,
        }
    }
}

/// The commands that complete the restore of a volume, inside its task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreCommands {
    /// Reads the dump. The volume then starts empty.
    pub load: Option<BackupHook>,
    /// Run after it, in order.
    pub masks: Vec<BackupHook>,
    /// For a Volume: `KIND/NAME` of the workload that runs them.
    pub workload: Option<String>,
    /// The limit of each.
    pub timeout: Millis,
}

/// Selects the backups of a restore. The default is the newest of each volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RestoreQuery {
    /// The kind of the object whose backups to use, in any case.
    pub from_kind: Option<String>,
    /// Its name.
    pub from_name: Option<String>,
    /// Its namespace, which is also that of the store.
    pub from_namespace: Option<Namespace>,
    /// The BackupStore's name.
    pub store: Option<String>,
    /// The start of a backup's ID.
    pub backup: Option<String>,
    /// The only slot to restore.
    pub slot: Option<u32>,
    /// The only volume name to restore.
    pub volume: Option<String>,
    /// The agent of the new volumes.
    pub to: Option<AgentId>,
    /// Whether to leave out volumes that have data.
    pub only_missing: bool,
    /// Whether to leave out the object's own dependencies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_dependencies: bool,
    /// Whether masks run. By default, they do for the backups of another namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mask: Option<bool>,
}

/// What a restore would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestorePreview {
    /// The request to submit, unless it has no volumes.
    pub request: RestoreVolumes,
    /// The backup of each of its volumes, and then of those of its dependencies.
    pub backups: Vec<Backup>,
    /// The agent of each of its volumes.
    pub agents: Vec<String>,
    /// The volumes that become orphans.
    pub replaced: Vec<String>,
    /// The tasks that stop.
    pub stopped: Vec<String>,
    /// What happens to dumps, and which masks run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
}

/// How far a transfer is. It never returns to an earlier phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TransferPhase {
    /// The new volumes are filled while the tasks run.
    Copying,
    /// The tasks stop, and a move copies the final difference.
    Switching,
    /// The tasks run on the new volumes without traffic, while dumps are loaded and masks run.
    Loading,
    /// That has failed, and the tasks stop to return to the old volumes.
    Reverting,
    /// The new volumes are in use.
    Complete,
    /// The old volumes are in use, and the new ones are deleted.
    Failed,
}

impl TransferPhase {
    /// The machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Switching => "switching",
            Self::Loading => "loading",
            Self::Reverting => "reverting",
            Self::Complete => "complete",
            Self::Failed => "failed",
        }
    }

    /// Whether the new volumes are mounted, but no client may see them.
    pub fn is_provisional(self) -> bool {
        matches!(self, Self::Loading | Self::Reverting)
    }

    /// Whether it is complete or has failed.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Complete | Self::Failed)
    }
}

/// One transfer, GET /v1/volumes/transfers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TransferView {
    /// The index of the entry that started it.
    pub id: u64,
    /// `move` or `restore`.
    pub operation: String,
    /// The object that it was requested for.
    pub object: ObjectKey,
    /// Its phase.
    pub phase: TransferPhase,
    /// The volumes that it fills.
    pub volumes: Vec<TransferredVolume>,
    /// The bytes copied so far.
    pub done_bytes: u64,
    /// The bytes to copy; 0 while unknown.
    pub total_bytes: u64,
    /// Why it waits or has failed.
    pub message: String,
    /// Its start, as RFC 3339.
    pub started_at: String,
    /// Milliseconds from its start until the tasks were told to stop.
    pub copy_millis: Option<u64>,
    /// Milliseconds from then until its end.
    pub switch_millis: Option<u64>,
}

/// One volume of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TransferredVolume {
    /// The ID of the old volume or of the backup.
    pub source: String,
    /// The new volume's ID.
    pub volume: String,
    /// The new volume's agent.
    pub agent: String,
}

/// A message of the leader on a transfer's request stream. It has no `Debug`, because `access`
/// contains keys.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TransferOrder {
    /// First message: prepare to send this volume.
    Send(VolumeLabel),
    /// First message: prepare to receive a volume.
    Receive {
        /// The new volume.
        label: VolumeLabel,
        /// The agent's address.
        host: String,
        /// The ports to try.
        ports: Vec<u16>,
    },
    /// Only message: fill a volume from a backup.
    Restore {
        /// The new volume.
        label: VolumeLabel,
        /// The repository and its keys.
        access: Value,
        /// The backup.
        backup: Box<Backup>,
    },
    /// Only message: create a volume without content.
    CreateEmpty(VolumeLabel),
    /// Only message: run the commands of a restored volume, unless that has been started before.
    Load {
        /// The new volume.
        volume: VolumeId,
        /// The task that mounts it.
        task: TaskId,
        /// The commands.
        commands: Box<RestoreCommands>,
        /// The repository and its keys.
        access: Value,
        /// The backup.
        backup: Box<Backup>,
    },
    /// Connect the two sides.
    Pair {
        /// The receiver's address.
        address: (String, u16),
        /// The other side's certificate.
        certificate: Vec<u8>,
    },
    /// Send what has changed.
    Pass {
        /// Whether the volume's users have exited.
        is_final: bool,
    },
}

/// A message of an agent on that stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TransferReport {
    /// It waits for [`TransferOrder::Pair`].
    Ready {
        /// The certificate that it has created for this connection.
        certificate: Vec<u8>,
        /// The receiver's port.
        port: u16,
    },
    /// The bytes done, and their total.
    Progress(Bytes, Bytes),
    /// The receiver has synced a pass.
    Passed,
    /// The new volume is complete and durable.
    Filled,
}
