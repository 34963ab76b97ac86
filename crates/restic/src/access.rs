//! The address and the secrets of one repository.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::text::trim_input;
use kelson_model::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::error::{Error, ErrorKind};
use crate::user::User;

/// The only file in a backup of the control plane.
pub const CONTROL_PLANE_FILE: &str = "cluster.kelson";
/// The folder of a namespace's repository that holds the repositories of its volumes.
pub(crate) const VOLUMES: &str = "volumes";

/// Everything that opens a repository.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Access {
    /// The namespace of the BackupStore.
    pub namespace: Namespace,
    /// Its name.
    pub store: String,
    /// Its location: `file:///path` or `https://server/bucket/prefix`.
    pub location: String,
    /// Whether this is the control plane's repository, and not the namespace's.
    pub is_control_plane: bool,
    /// Whether a volume without backups gets a repository of its own.
    #[serde(default)]
    pub separates_volumes: bool,
    /// The folder of a volume, if this is its repository. Only this crate sets it.
    #[serde(skip)]
    pub volume: Option<String>,
    /// Whether the repository has had a backup, and so must exist.
    pub is_used: bool,
    /// Whether a reader may rebuild a damaged index. It is false for a `readOnly` store.
    #[serde(default)]
    pub is_writable: bool,
    /// Whether the last scrub or a restore test has met damage, which a new backup could share.
    #[serde(default)]
    pub has_known_damage: bool,
    /// What else the cluster knows of the repository.
    #[serde(default)]
    pub expected: Expected,
    /// The leader's time. New snapshots are dated by it, so that no node's clock reorders them.
    #[serde(default)]
    pub time: Option<WallTime>,
    /// The S3 region.
    pub region: Option<String>,
    /// PEM certificates that verify the server.
    pub ca: Option<String>,
    /// The repository's password. Whitespace around a secret is ignored.
    pub password: String,
    /// The S3 access key ID.
    pub access_key: String,
    /// The S3 secret key.
    pub secret_key: String,
    /// The S3 session token of temporary credentials.
    #[serde(default)]
    pub session_token: Option<String>,
    /// The user who accesses the store; absent for this process's. Only the node itself sets it.
    #[serde(skip)]
    pub user: Option<Arc<dyn User>>,
}

/// What tells a lost, replaced or mistyped repository from a new one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Expected {
    /// The ID that the repository must have.
    pub id: Option<String>,
    /// Where the store had its repository, if its URL has changed since.
    pub former_location: Option<String>,
    /// The locations of the cluster's stores. A repository there is no sign of a mistake.
    pub declared: Vec<String>,
    /// Whether a user has accepted that the repository is new.
    pub is_accepted: bool,
    /// The log index of the last acceptance.
    pub acceptance: Index,
    /// The arguments with which `kelson backup accept` names the repository.
    pub owner: String,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.repository())
    }
}

impl Access {
    /// Access to the repository of a namespace, without S3 keys.
    pub fn new(namespace: Namespace, location: String, password: String) -> Self {
        Self {
            namespace,
            store: String::new(),
            location,
            is_control_plane: false,
            separates_volumes: false,
            volume: None,
            is_used: false,
            is_writable: false,
            has_known_damage: false,
            expected: Expected::default(),
            time: None,
            session_token: None,
            region: None,
            ca: None,
            password,
            access_key: String::new(),
            secret_key: String::new(),
            user: None,
        }
    }

    /// The repository's folder below the location. No namespace has an underscore, so the folders
    /// of namespaces are distinct, and none lies inside another.
    pub(crate) fn folder(&self) -> String {
        let namespace = self.namespace.as_str().replace('/', "_");
        match &self.volume {
            _ if self.is_control_plane => "_control-plane".to_owned(),
            Some(volume) => format!("{namespace}/{VOLUMES}/{volume}"),
            None => namespace,
        }
    }

    /// The repository's address, as in restic's `--repo`.
    pub fn repository(&self) -> String {
        let folder = self.folder();
        match self.location.strip_prefix("file://") {
            Some(path) => format!("{path}/{folder}"),
            None => format!("s3:{}/{folder}", self.location),
        }
    }

    pub(crate) fn directory(&self) -> Option<PathBuf> {
        self.location
            .starts_with("file://")
            .then(|| self.repository().into())
    }

    /// Adds the exact fix to an error about the permissions of a directory. Members and agents run
    /// as different users, and restic creates missing directories for its own user only.
    pub fn explain_denial(&self, error: Error) -> Error {
        let is_denied = error.kind == ErrorKind::Denied
            && error.message.to_lowercase().contains("permission denied");
        let Some(store) = self.location.strip_prefix("file://").filter(|_| is_denied) else {
            return error;
        };
        let (user, nodes) = match self.is_control_plane {
            true => ("kelson", "members"),
            false => ("kelson-agent", "agents"),
        };
        let (folder, cause) = (self.repository(), error.message);
        Error {
            kind: ErrorKind::Failed,
            message: format!(
                "the store denies access; if {nodes} run as {user}, run \
                 `mkdir -p {folder} && chown -R {user} {folder} && chmod a+x {store}` as root, \
                 and the same chmod on any private parent directory ({cause})"
            ),
        }
    }

    /// `HOST:PORT` of an S3 server.
    pub(crate) fn server(&self) -> Option<String> {
        let (scheme, rest) = self
            .location
            .split_once("://")
            .filter(|it| it.0 != "file")?;
        let host = rest.split('/').next()?;
        Some(match scheme {
            _ if host.contains(':') && !host.ends_with(']') => host.to_owned(),
            "http" => format!("{host}:80"),
            _ => format!("{host}:443"),
        })
    }

    /// The variables with the secrets. With an empty key, restic would look for one elsewhere.
    pub(crate) fn secrets(&self) -> Result<Vec<(&'static str, &str)>, Error> {
        let mut all = vec![("RESTIC_PASSWORD", "password", &self.password)];
        if self.directory().is_none() {
            all.push(("AWS_ACCESS_KEY_ID", "access key", &self.access_key));
            all.push(("AWS_SECRET_ACCESS_KEY", "secret key", &self.secret_key));
            let token = self.session_token.as_ref();
            all.extend(token.map(|it| ("AWS_SESSION_TOKEN", "session token", it)));
        }
        let checked = all.into_iter().map(|(variable, name, value)| {
            let value = trim_input(value);
            match value.is_empty() || value.contains('\0') {
                true => Err(Error::new(
                    ErrorKind::Failed,
                    format!("the store's {name} is empty or not text"),
                )),
                false => Ok((variable, value)),
            }
        });
        checked.collect()
    }
}
