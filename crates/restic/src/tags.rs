//! The tags of snapshots. They are a stored format: they let any cluster list and restore backups.

use kelson_model::backup_status::{Backup, BackupMethod, BackupRun};
use kelson_model::object::{ObjectKey, is_valid_name};
use kelson_model::quantity::Bytes;
use kelson_model::time::rfc3339;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::Access;

/// Marks the snapshots that Kelson has taken.
pub(crate) const OURS: &str = "kelson";

/// The origin of a backup. Retention applies to each series separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    /// The cluster's ID. No cluster expires the backups of another.
    pub cluster: String,
    /// The owner of the data.
    pub object: ObjectKey,
    /// The volume's name.
    pub volume: String,
    /// Its slot.
    pub slot: u32,
    /// Present if the series follows a role from slot to slot.
    pub role: Option<String>,
}

impl Series {
    pub(crate) fn of(backup: &Backup) -> Self {
        Self {
            cluster: backup.cluster.clone(),
            object: backup.object.clone(),
            volume: backup.volume.clone(),
            slot: backup.slot,
            role: backup.role.clone(),
        }
    }

    /// The tags that all of its snapshots have.
    pub(crate) fn selector(&self) -> String {
        let Self {
            cluster,
            object,
            volume,
            slot,
            role,
        } = self;
        let member = role
            .as_ref()
            .map_or(format!("slot={slot}"), |it| format!("role={it}"));
        format!(
            "{OURS},cluster={cluster},object={}/{},volume={volume},{member}",
            object.kind, object.name
        )
    }

    /// Whether a backup has the tags of [`Self::selector`].
    pub(crate) fn contains(&self, backup: &Backup) -> bool {
        (&backup.cluster, &backup.object) == (&self.cluster, &self.object)
            && (&backup.volume, &backup.role) == (&self.volume, &self.role)
            && (self.role.is_some() || backup.slot == self.slot)
    }

    /// The tags of a new snapshot.
    pub(crate) fn tags(&self, method: BackupMethod) -> String {
        let slot = self.role.as_ref().map(|_| format!(",slot={}", self.slot));
        format!(
            "{}{},method={}",
            self.selector(),
            slot.unwrap_or_default(),
            method.as_str()
        )
    }
}

/// Reads an item of `restic snapshots --json`. Anyone with the password can write any tag, so the
/// namespace is the repository's.
pub(crate) fn backup_of(snapshot: &Value, access: &Access) -> Option<Backup> {
    let tags = snapshot.get("tags")?.as_array()?;
    let tag = |name: &str| {
        let value = tags
            .iter()
            .find_map(|it| it.as_str()?.strip_prefix(name)?.strip_prefix('='));
        value.filter(|it| it.len() < 128 && it.bytes().all(|byte| byte.is_ascii_graphic()))
    };
    let (kind, name) = tag("object")?
        .split_once('/')
        .filter(|it| is_valid_name(it.1))?;
    let run = tag("run").and_then(|it| {
        let (id, volumes) = it.split_once('/')?;
        Some(BackupRun {
            id: id.to_owned(),
            volumes: volumes.parse().ok()?,
        })
    });
    let path = snapshot.pointer("/paths/0").and_then(Value::as_str);
    let file = path.filter(|_| tag("method") == Some(BackupMethod::Dump.as_str()));
    Some(Backup {
        file: file.and_then(|it| it.rsplit('/').next()).map(str::to_owned),
        run,
        id: snapshot.get("id")?.as_str()?.to_owned(),
        time: rfc3339::deserialize(snapshot.get("time")?).ok()?,
        cluster: tag("cluster")?.to_owned(),
        object: ObjectKey::new(kind, access.namespace.clone(), name),
        volume: tag("volume")?.to_owned(),
        slot: tag("slot")?.parse().ok()?,
        role: tag("role").map(str::to_owned),
        method: BackupMethod::ALL
            .into_iter()
            .find(|it| tag("method") == Some(it.as_str()))?,
        size: snapshot
            .pointer("/summary/total_bytes_processed")
            .and_then(Value::as_u64)
            .map(Bytes),
        store: access.store.clone(),
        unverified: false,
    })
}
