//! The messages with which the kernel has an agent test backups.

use std::net::Ipv4Addr;

use kelson_model::backup_spec::BackupHook;
use kelson_model::backup_status::Backup;
use kelson_model::backup_test::BackupTestSpec;
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::quantity::{Bytes, Millis};
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::error::{Error, ErrorKind};
use crate::repository::Repository;

/// Backups to restore together, and the task to start on them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreTest {
    /// The backups.
    pub volumes: Vec<TestedVolume>,
    /// The disk space that the test is expected to take.
    pub disk: Bytes,
    /// Whether restic has the lowest CPU and I/O priority.
    pub is_low_priority: bool,
    /// The task to copy, or why the files are only restored.
    pub copy: Result<TaskCopy, String>,
}

/// One backup of a test.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TestedVolume {
    /// The volume whose place it takes in the copy of the task.
    pub volume: VolumeId,
    /// Its repository.
    pub access: Access,
    /// A prefix of its ID.
    pub backup: String,
    /// Loads a dump into the running copy. Without it, the volume gets the backup's files.
    pub load: Option<BackupHook>,
    /// The limit of `load`.
    pub timeout: Millis,
}

/// How the copy of a task is started and judged.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskCopy {
    /// The original, whose secrets and files the agent may fetch.
    pub task: TaskId,
    /// The address of the original's node, which the copy has on its loopback interface.
    pub address: Ipv4Addr,
    /// The manifest's settings.
    pub spec: BackupTestSpec,
    /// Whether other instances have the same volumes, so that restored data may wait for them.
    pub has_peers: bool,
    /// Whether a copy of this version has passed its checks before.
    pub has_passed: bool,
    /// Whether it has the lowest CPU and I/O priority.
    pub is_low_priority: bool,
}

/// The result of a test that has run to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TestVerdict {
    /// The application accepts the data. The note says what is missing from that judgement.
    Passed(Option<String>),
    /// The files were restored, and for this reason no application has judged them.
    FilesOnly(String),
    /// The backup cannot be restored, or the application rejects it.
    Failed(String),
}

impl TestVerdict {
    /// The verdict on a backup that could not be restored.
    ///
    /// # Errors
    /// The cause is the node or its connection, so the backup has not been judged.
    pub fn of_error(backup: &str, error: &Error) -> Result<Self, String> {
        let is_local = matches!(
            error.kind,
            ErrorKind::Unreachable | ErrorKind::TargetFull | ErrorKind::NotInstalled
        );
        match is_local {
            true => Err(error.to_string()),
            false => Ok(Self::Failed(format!(
                "backup {backup} cannot be restored: {error}"
            ))),
        }
    }
}

impl Repository {
    /// Finds a backup by a prefix of its ID.
    ///
    /// # Errors
    /// The repository cannot be listed, or has no such readable backup.
    pub async fn find(&self, id: &str) -> Result<Backup, Error> {
        let mut list = self.list().await?;
        let found = list.items.into_iter().find(|it| it.id.starts_with(id));
        found.ok_or_else(|| {
            let why = list.errors.pop();
            Error::failed(why.as_deref().unwrap_or("the store no longer has it"))
        })
    }
}
