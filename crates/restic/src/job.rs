//! The messages with which the kernel has an agent operate on a repository.

use kelson_model::backup_spec::{BackupSpec, Retention};
use kelson_model::backup_status::{Backup, BackupMethod, BackupProgress};
use kelson_model::id::{TaskId, VolumeId};
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::error::Error;
use crate::output::Summary;
use crate::tags::Series;

/// A request to an agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Job {
    /// Backs up one of its volumes.
    Backup(Access, Box<VolumeBackup>),
    /// Backs up several volumes of one slot as a run: all of them, or none.
    Unit(Access, Vec<VolumeBackup>),
    /// Sends a dump. The messages are its content, and the stream's end has the outcome.
    Dump(Access, Box<Backup>),
    /// Operates on the repository alone.
    Run(Access, Operation),
}

/// What to back up.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// The volume.
    pub volume: VolumeId,
    /// The task that runs the commands of `spec`. Without one, the files are copied as they are.
    pub task: Option<TaskId>,
    /// The settings.
    pub spec: BackupSpec,
    /// The tags.
    pub series: Series,
}

impl VolumeBackup {
    /// How it is taken.
    pub fn method(&self) -> BackupMethod {
        match (&self.spec.dump, &self.spec.before, self.task) {
            (Some(_), ..) => BackupMethod::Dump,
            (None, Some(_), Some(_)) => BackupMethod::Quiesced,
            _ => BackupMethod::Live,
        }
    }
}

/// An operation that needs no volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Checks that the repository can be opened, or does not exist yet.
    Probe,
    /// Lists the backups.
    List,
    /// Removes the snapshots of a series that are not retained.
    Expire(Series, Retention),
    /// Reads back the part of the data with this number, then deletes data that no snapshot uses.
    Scrub(u32),
}

/// A message of the agent. The last one is `Done`, `Saved`, `SavedUnit` or `Failed`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Report {
    /// A backup is under way.
    Progress(BackupProgress),
    /// A part of a list.
    Backups(Vec<Backup>),
    /// Why the list lacks a snapshot.
    Unreadable(String),
    /// The operation has succeeded.
    Done,
    /// The backup is verified.
    Saved(Summary),
    /// The backups of a run are verified. They are in the order of the job.
    SavedUnit(Vec<Summary>),
    /// The job has failed.
    Failed(Error),
}
