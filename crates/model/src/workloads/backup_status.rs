//! Backups as the store lists them, and the status that the cluster keeps of them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup_test::BackupTestStatus;
use crate::id::Index;
use crate::object::ObjectKey;
use crate::quantity::{Bytes, Millis};
use crate::time::WallTime;

/// How a backup was taken, which decides how consistent it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BackupMethod {
    /// Files, copied while the workload could change them.
    Live,
    /// Files, copied after the workload's `before` command.
    Quiesced,
    /// The output of the workload's `dump` command.
    Dump,
    /// A snapshot of the control plane.
    Snapshot,
}

impl BackupMethod {
    /// Every method.
    pub const ALL: [Self; 4] = [Self::Live, Self::Quiesced, Self::Dump, Self::Snapshot];

    /// The machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Quiesced => "quiesced",
            Self::Dump => "dump",
            Self::Snapshot => "snapshot",
        }
    }
}

/// A backup in a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The ID of its restic snapshot.
    pub id: String,
    /// When it started.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub time: WallTime,
    /// The ID of the cluster that took it.
    pub cluster: String,
    /// The owner of the data.
    pub object: ObjectKey,
    /// The volume's name; empty for the control plane.
    pub volume: String,
    /// The volume's slot.
    pub slot: u32,
    /// Present if this member's data stands for its group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// How it was taken.
    pub method: BackupMethod,
    /// The size of its content, which restic records from version 0.17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// The name of its BackupStore.
    pub store: String,
    /// Whether this cluster took it after the last backup that it has verified.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unverified: bool,
    /// The name of the dump, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Present if it was taken together with backups of the task's other volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<BackupRun>,
}

/// The backups of one task's volumes that were taken between one `before` and its `after`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct BackupRun {
    /// Unique among the runs of a slot.
    pub id: String,
    /// The number of its backups.
    pub volumes: usize,
}

impl Backup {
    /// The prefix of its ID that restic shows.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

/// The response of GET /v1/backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The oldest first.
    pub items: Vec<Backup>,
    /// One message for each repository that could not be read completely.
    pub errors: Vec<String>,
}

/// The status of a series: the backups of one volume, replicated group or control plane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The owner of the data.
    pub object: ObjectKey,
    /// The volume's name; empty for the control plane.
    pub volume: String,
    /// Absent for a Volume, a group and the control plane.
    pub slot: Option<u32>,
    /// The name of its BackupStore.
    pub store: String,
    /// Empty: only on request.
    pub schedule: String,
    /// When the next backup is due, in Unix milliseconds. Only a success advances it.
    pub due: Option<WallTime>,
    /// The newest verified backup.
    pub last: Option<CompletedBackup>,
    /// Why the newest attempt failed.
    pub error: Option<String>,
    /// Why no backup is attempted.
    pub paused: Option<String>,
    /// Present while a backup runs.
    pub running: Option<BackupProgress>,
    /// Whether the due backup is overdue.
    pub late: bool,
    /// The log index of the newest request that it has answered.
    pub served: Index,
    /// Its restores and restore tests.
    #[serde(default)]
    pub test: BackupTestStatus,
}

impl BackupStatus {
    /// Why the dumps of a slot are paused that a healthy workload has scaled away.
    pub const WITHOUT_TASK: &str = "it has no task to run the dump";

    /// What it backs up within its object, such as `data of slot 0`.
    pub fn subject(&self) -> String {
        match self.slot {
            Some(slot) => format!("{} of slot {slot}", self.volume),
            None if self.volume.is_empty() => "the control plane".to_owned(),
            None => self.volume.clone(),
        }
    }

    /// The age of its newest backup.
    pub fn age(&self, now: WallTime) -> Option<Millis> {
        Some(Millis(now.0.saturating_sub(self.last.as_ref()?.time.0)))
    }
}

/// Describes the least recent of the last backups of some series.
pub fn describe_age<'a>(
    series: impl IntoIterator<Item = &'a BackupStatus>,
    now: WallTime,
) -> String {
    let ages: Vec<_> = series.into_iter().map(|it| it.age(now)).collect();
    let Some(oldest) = ages.iter().flatten().max() else {
        return "no backup".to_owned();
    };
    let partly = if ages.contains(&None) {
        ", but not of every volume"
    } else {
        ""
    };
    format!(
        "last backup {} ago{partly}",
        Millis(oldest.0.max(1000)).rounded()
    )
}

/// A backup that was verified in its store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompletedBackup {
    /// The short ID of its restic snapshot.
    pub id: String,
    /// When it started.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub time: WallTime,
    /// How long it took.
    pub duration: Millis,
    /// How it was taken.
    pub method: BackupMethod,
    /// The size of its content.
    pub size: Bytes,
    /// How much of that was new to the store, before compression.
    pub added: Bytes,
}

/// The progress of a backup or restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupProgress {
    /// Bytes processed.
    pub done: u64,
    /// Bytes in all; 0 if unknown.
    pub total: u64,
}

impl fmt::Display for BackupProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Bytes(self.done).humanize())?;
        match self.total {
            0 => Ok(()),
            total => write!(f, " of {}", Bytes(total).humanize()),
        }
    }
}

/// Asks for a backup of an object's data now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreateBackup {
    /// A workload, Volume or Cluster with `backup`.
    pub object: ObjectKey,
}
