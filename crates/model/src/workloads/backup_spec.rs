//! What manifests say about backups in the field `backup`.

use serde::{Deserialize, Serialize};

use crate::backup_test::BackupTestSpec;
use crate::cluster::CLUSTER;
use crate::quantity::Millis;
use crate::secret::SecretRef;
use crate::spec::Spec;

/// The kind that names a place for the backups of its namespace.
pub const BACKUP_STORE: &str = "BackupStore";
/// The path of `backup` in the registry of template fields.
pub const TEMPLATE_FIELD: &str = "volumes.*.backup";

/// The JSON pointers at which a built-in kind references the secrets of backups.
pub fn secret_pointers(kind: &str) -> &'static [&'static str] {
    match kind {
        BACKUP_STORE => &[
            "/password",
            "/credentials/accessKey",
            "/credentials/secretKey",
            "/credentials/sessionToken",
        ],
        CLUSTER => &["/backup/password"],
        _ => &[],
    }
}

/// How a volume or the control plane is backed up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSpec {
    /// A BackupStore of the namespace. Empty: backups are off.
    pub store: String,
    /// Empty: daily. See [`crate::backup_schedule::MANUAL`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// Stored templates have 0 for a count that the manifest omits, so retention follows
    /// [`Retention::declared`] instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Retention>,
    /// Absent: [`Self::DEFAULT_TIMEOUT`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
    /// Patterns of files to leave out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// Quiesces the workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<BackupHook>,
    /// Resumes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<BackupHook>,
    /// Produces the backup in place of the volume's files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dump: Option<Dump>,
    /// Removes sensitive data after a restore into another namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mask: Option<BackupHook>,
    /// The role of the one member that stands for a replicated group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// For a Volume: `KIND/NAME` of the workload that runs the commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// For a Cluster: the password of the control plane's repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretRef>,
    /// How its backups are tested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub test: Option<BackupTestSpec>,
}

impl BackupSpec {
    /// How long a backup may take by default.
    pub const DEFAULT_TIMEOUT: Millis = Millis(6 * 3_600_000);

    /// Reads `backup` of a Volume or Cluster.
    pub fn of_object(spec: &Spec) -> Option<Self> {
        let field = spec
            .text()
            .contains("\"backup\"")
            .then(|| spec.pointer("/backup"))??;
        serde_json::from_value(field).ok()
    }

    /// Whether it names a store.
    pub fn is_on(&self) -> bool {
        !self.store.is_empty()
    }

    /// Whether it runs commands inside a task.
    pub fn needs_task(&self) -> bool {
        self.before.is_some() || self.after.is_some() || self.dump.is_some()
    }
}

/// A command that runs inside a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHook {
    /// The executable.
    pub command: String,
    /// Its literal arguments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
}

/// A command whose standard output is the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dump {
    /// The command.
    #[serde(flatten)]
    pub run: BackupHook,
    /// The name of the output in the backup.
    pub file: String,
    /// Reads the dump from its standard input, in a task that has started on an empty volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<BackupHook>,
    /// Whether the workload loads `file` from its volume when it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_at_start: Option<bool>,
}

/// How many backups are kept: the newest ones, and the newest of as many periods that have one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retention {
    /// The newest. At least one is kept.
    pub last: u32,
    /// Hours.
    pub hourly: u32,
    /// Days.
    pub daily: u32,
    /// Weeks.
    pub weekly: u32,
    /// Months.
    pub monthly: u32,
    /// Years.
    pub yearly: u32,
}

impl Retention {
    /// The default of each count.
    pub const STANDARD: Self = Self {
        last: 10,
        hourly: 24,
        daily: 7,
        weekly: 4,
        monthly: 6,
        yearly: 0,
    };

    /// The retention of a `backup` as a manifest has it. An omitted count keeps its default.
    pub fn declared(backup: &serde_json::Value) -> Self {
        let count = |name: &str, default: u32| {
            let written = backup.get("keep").and_then(|it| it.get(name)?.as_u64());
            written.map_or(default, |it| u32::try_from(it).unwrap_or(u32::MAX))
        };
        let default = Self::STANDARD;
        Self {
            last: count("last", default.last),
            hourly: count("hourly", default.hourly),
            daily: count("daily", default.daily),
            weekly: count("weekly", default.weekly),
            monthly: count("monthly", default.monthly),
            yearly: count("yearly", default.yearly),
        }
    }
}
