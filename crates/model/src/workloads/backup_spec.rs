//! What manifests say about backups: `kind: BackupStore`, and the field `backup`.

use serde::{Deserialize, Serialize};

use crate::backup_test::BackupTestSpec;
use crate::cluster::CLUSTER;
use crate::quantity::Millis;
use crate::secret::SecretRef;
use crate::spec::Spec;

/// The kind that names a place for the backups of its namespace.
pub const BACKUP_STORE: &str = "BackupStore";
/// The cluster version that adds backups.
pub const BACKUPS_SINCE: u32 = 4;
/// The cluster version that loads dumps, masks data and treats volumes as units.
pub const LOADS_SINCE: u32 = 5;
/// The path of `backup` in the registry of template fields.
pub const TEMPLATE_FIELD: &str = "volumes.*.backup";

/// The JSON pointers at which a built-in kind references the secrets of backups.
pub fn secret_pointers(kind: &str) -> &'static [&'static str] {
    match kind {
        BACKUP_STORE => &[
            "/password",
            "/credentials/accessKey",
            "/credentials/secretKey",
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

/// The specification of a BackupStore.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreSpec {
    /// `s3://bucket/prefix` or `file:///path`.
    pub url: String,
    /// The S3 server.
    pub endpoint: Option<String>,
    /// The S3 region.
    pub region: Option<String>,
    /// PEM certificates that replace the system's roots.
    pub ca: Option<String>,
    /// The S3 keys.
    pub credentials: Option<StoreCredentials>,
    /// The password of the namespace's repository.
    pub password: SecretRef,
    /// Whether this cluster only lists and restores.
    #[serde(default)]
    pub read_only: bool,
}

/// The keys of an S3 store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreCredentials {
    /// The access key ID.
    pub access_key: SecretRef,
    /// The secret access key.
    pub secret_key: SecretRef,
}

/// An invalid field of a store: its name, and the rest of a sentence that starts with it.
pub type StoreError = (&'static str, &'static str);

impl StoreSpec {
    /// Reads a normalized specification.
    pub fn from_spec(spec: &Spec) -> Option<Self> {
        serde_json::from_str(spec.text()).ok()
    }

    /// See [`store_location`].
    ///
    /// # Errors
    /// The fields do not describe a store.
    pub fn location(&self) -> Result<String, StoreError> {
        let location = store_location(&self.url, self.endpoint.as_deref())?;
        match (self.is_directory(), &self.credentials) {
            (false, None) => Err(("credentials", "is required for an s3:// URL")),
            (true, Some(_)) => Err(("credentials", "applies only to an s3:// URL")),
            _ => Ok(location),
        }
    }

    /// Whether it is a path of the nodes.
    pub fn is_directory(&self) -> bool {
        self.url.starts_with("file://")
    }
}

/// The full address of a store: `file:///path` or `https://server/bucket/prefix`. It has no part
/// that a client would normalize, so a grant can compare prefixes.
///
/// # Errors
/// The URL or the endpoint is invalid.
pub fn store_location(url: &str, endpoint: Option<&str>) -> Result<String, StoreError> {
    let consists_of = |text: &str, others: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || others.contains(it))
    };
    let url = url.trim_end_matches('/');
    let path = url.strip_prefix("s3://").or(url.strip_prefix("file:///"));
    let path = path.ok_or(("url", "must be s3://BUCKET/PREFIX or file:///PATH"))?;
    if !path
        .split('/')
        .all(|it| consists_of(it, "._-+=@~") && !matches!(it, "." | ".."))
    {
        return Err((
            "url",
            "must have a path of letters, digits and ._-+=@~, without . or .. parts",
        ));
    }
    let endpoint = match (url.starts_with("s3"), endpoint) {
        (false, None) => return Ok(url.to_owned()),
        (false, Some(_)) => return Err(("endpoint", "applies only to an s3:// URL")),
        (true, None) => return Err(("endpoint", "is required for an s3:// URL")),
        (true, Some(endpoint)) => endpoint.trim_end_matches('/'),
    };
    let host = endpoint
        .strip_prefix("https://")
        .or(endpoint.strip_prefix("http://"));
    if !host.is_some_and(|it| consists_of(it, ".-_:[]")) {
        return Err((
            "endpoint",
            "must be https://HOST or http://HOST, with an optional port",
        ));
    }
    Ok(format!("{endpoint}/{path}"))
}
