//! The records of an Environment's move between clusters. Each side stores its own, and reads the
//! other's. `decisions/0059-moves-between-clusters.md` has the protocol.

use core::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, Index, Revision, VolumeId};
use crate::object::{DesiredObject, ObjectKey};
use crate::quantity::Bytes;
use crate::resources::Resources;
use crate::secret::SecretName;
use crate::time::WallTime;
use crate::volume::VolumeLabel;

/// The path at which an owner previews a move.
pub const MOVE_PATH: &str = "/v1/plan/move";
/// The path at which a cluster answers what it lacks for an [`Inventory`].
pub const ARRIVAL_PATH: &str = "/v1/plan/arrival";

/// How far the source of a move is. It never returns to an earlier phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeparturePhase {
    /// It waits for the target to place the volumes.
    Offered,
    /// The volumes are copied while the tasks run.
    Copying,
    /// No task may start. Once all have exited, the final difference is copied.
    Stopping,
    /// The target may start the Environment, and the source may not.
    Released,
}

/// A move, as its source stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Departure {
    /// The source's log entry that began it. Another attempt has another ID.
    pub id: Index,
    /// The target's name.
    pub to: String,
    /// Its phase.
    pub phase: DeparturePhase,
    /// The volumes that move, with the current keys of their objects.
    pub volumes: Vec<VolumeLabel>,
    /// The senders, for the target's attempt that this names.
    pub link: Option<Link>,
    /// The bytes copied, and their total.
    pub progress: (u64, u64),
    /// From `Stopping` on: the revision that the target starts with.
    pub revision: Option<Revision>,
    /// Once it is released: what schedulers have recorded about the volumes' slots.
    pub notes: Vec<(VolumeId, Vec<u8>)>,
    /// Whether its CronJobs start no scheduled runs, so that those in progress can finish.
    pub is_paused: bool,
    /// From `Stopping` on: where the target continues the schedules of its CronJobs.
    pub schedules: Vec<(ObjectKey, ScheduleProgress)>,
}

/// How far a CronJob's schedule has been handled. These are fields of its scheduler's `progress`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleProgress {
    /// The wall time, in ms, up to which every scheduled time has been run or skipped.
    pub cursor: u64,
    /// The schedule and its time zone; absent while it has none, or is suspended.
    pub schedule: Option<String>,
}

impl Departure {
    /// Maximum number of volumes. Each takes a request stream on two agents, which limit those.
    pub const MAX_VOLUMES: usize = 24;

    /// Whether it can still be aborted.
    pub fn is_active(&self) -> bool {
        self.phase != DeparturePhase::Released
    }
}

/// A move, as its target stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Arrival {
    /// The ID of the source's [`Departure`].
    pub id: Index,
    /// The source's name.
    pub from: String,
    /// The target's log entry that began it.
    pub since: Index,
    /// Each of the source's volumes, in their order, with its standby volume here.
    pub volumes: Vec<(VolumeId, VolumeId)>,
    /// What the tasks will need on the agents of those volumes.
    pub needs: Vec<(AgentId, Resources)>,
    /// The receivers of the current attempt.
    pub link: Option<Link>,
    /// Whether all volumes are durable with their final content. The target can then no longer
    /// refuse the Environment.
    pub is_prepared: bool,
}

/// One side's agents in an attempt to copy the volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Link {
    /// The target's log entry that has published its receivers.
    pub attempt: Index,
    /// One for each volume.
    pub ends: Vec<LinkEnd>,
}

/// The agent at one end of a volume's connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkEnd {
    /// The receiver's host and port.
    pub address: (String, u16),
    /// The public certificate that this end has created for the connection.
    pub certificate: Vec<u8>,
}

/// The last failure of a move, which delays the next attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveFailure {
    /// The number of consecutive failures.
    pub count: u32,
    /// When it happened.
    pub at: WallTime,
    /// Its cause.
    pub message: String,
}

impl MoveFailure {
    /// When the next attempt may begin. An attempt can stop the tasks, so the delay doubles from 10
    /// seconds to about an hour and a half.
    pub fn retry_at(&self) -> WallTime {
        let delay = 10_000_u64 << self.count.saturating_sub(1).min(9);
        WallTime(self.at.0.saturating_add(delay))
    }
}

/// Whether the target's reconciler could apply the source's revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Preflight {
    /// The revision.
    pub revision: Revision,
    /// Why not; absent if it could.
    pub obstacle: Option<String>,
    /// Whether that needs a user's action.
    pub is_failure: bool,
}

/// What an Environment needs of the cluster that it moves to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// Its objects.
    pub objects: Vec<DesiredObject>,
    /// Its volumes.
    pub volumes: Vec<VolumeLabel>,
    /// The object, template and resources of each running task that no volume ties to a node.
    pub tasks: Vec<(ObjectKey, u32, Resources)>,
    /// Only in a plan: its secrets, each with its file as the repository has it.
    pub secrets: Vec<(SecretName, String)>,
    /// The ingress nodes that will forward its Routes, each with the ranges of its trusted proxies.
    pub ingresses: Vec<(IngressNode, Vec<String>)>,
}

/// A backup store that the target of a move must be able to use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MovingStore {
    /// Its BackupStore.
    pub key: ObjectKey,
    /// `file:///path` or `https://server/bucket/prefix`.
    pub location: String,
    /// The S3 region.
    pub region: Option<String>,
    /// PEM certificates that verify the server.
    pub ca: Option<String>,
    /// The ID of the repository, if the source has had a backup in it.
    pub repository: Option<String>,
    /// The source's volumes that are backed up to it.
    pub volumes: Vec<VolumeId>,
}

/// What a move would do, GET /v1/plan/move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MovePreview {
    /// The number of volumes.
    pub volumes: u64,
    /// The sum of their sizes, in bytes. Only the data in them is copied.
    pub bytes: u64,
    /// What the move would wait for, such as capacity or secrets that the target lacks.
    pub obstacles: Vec<String>,
}

impl MovePreview {
    /// Describes what is copied.
    pub fn describe_size(&self) -> String {
        let volumes = crate::text::pluralize(self.volumes, "volume");
        format!("{volumes} of up to {}", Bytes(self.bytes).humanize())
    }
}

/// An ingress node of a cluster, to which another forwards the Routes that have moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IngressNode {
    /// Its address.
    pub address: IpAddr,
    /// Its port for HTTP.
    pub http: Option<u16>,
    /// Its port for HTTPS.
    pub https: Option<u16>,
    /// The values of `ingressPool` whose Routes it serves.
    pub pools: Vec<String>,
}
