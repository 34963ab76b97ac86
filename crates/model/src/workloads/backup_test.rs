//! Restore tests: the field `backup.test`, and what the cluster records of restores.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, Index, TaskId};
use crate::object::ObjectKey;
use crate::quantity::Millis;
use crate::time::WallTime;

/// How the backups of a volume or of the control plane are tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupTestSpec {
    /// Empty: a week after the previous test.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// Judges the restored data in place of the task's checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Its literal arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// How long the copy of the task has to pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
}

/// The restores and restore tests of a series.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTestStatus {
    /// The last successful restore, by a test or by `backup restore`.
    pub last: Option<CompletedRestore>,
    /// Why the newest test failed.
    pub error: Option<String>,
    /// `backup.test.schedule`.
    pub schedule: String,
    /// When the next test is due, in Unix milliseconds.
    pub due: Option<WallTime>,
    /// Why a due test has not run.
    pub waiting: Option<String>,
    /// Whether it has waited for too long.
    pub late: bool,
    /// Present while a test runs.
    pub running: Option<RunningTest>,
    /// The generation of the workload whose copy last passed its checks; 0 if none has.
    pub passed_generation: u64,
    /// The log index of the newest request that it has answered.
    pub served: Index,
}

/// A test in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunningTest {
    /// Absent for the control plane, which the leader tests.
    pub agent: Option<AgentId>,
    /// The task that is copied. The agent may fetch its files, secrets and certificate.
    pub task: Option<TaskId>,
}

/// A successful restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompletedRestore {
    /// The short ID of the backup.
    pub backup: String,
    /// When it ended.
    #[serde(with = "crate::time::rfc3339")]
    #[schemars(with = "String")]
    pub time: WallTime,
    /// What it has shown.
    pub result: RestoreResult,
    /// Why a test has shown less than that the workload runs on the data.
    pub note: Option<String>,
}

/// What a successful restore has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RestoreResult {
    /// `backup restore` put the data into use.
    Restored,
    /// A copy of the task passed on the data, or the control plane's backup was decoded.
    Passed,
    /// All data was restored and authenticated, but no application has judged it.
    FilesOnly,
}

impl RestoreResult {
    /// The name in tables.
    pub fn label(self) -> &'static str {
        match self {
            Self::Restored => "restored",
            Self::Passed => "passed",
            Self::FilesOnly => "files only",
        }
    }
}

/// Asks for a test of an object's newest backups now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TestBackup {
    /// A workload, Volume or Cluster that has a backup.
    pub object: ObjectKey,
}
