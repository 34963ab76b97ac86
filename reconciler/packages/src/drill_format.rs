//! `spec.drill` of a PackageTest: the faults and operations that a package must survive.

use kelson_model::quantity::Millis;
use serde::{Deserialize, Serialize};

use crate::options::Values;

/// What the episodes need to know about a package. One whose field is absent is not played.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Drill {
    /// One replica of each role. Faults hit the first, and each is drained.
    pub roles: Vec<Role>,
    /// The longest allowed time between two acknowledged writes.
    pub max_pause: Millis,
    /// How near the start of a fault an acknowledged write may be lost.
    #[serde(default)]
    pub loss_window: Millis,
    /// Where the servers export metrics.
    #[serde(default)]
    pub metrics: Option<MetricsEndpoint>,
    /// The ports that clients outside the cluster use.
    #[serde(default)]
    pub outside: Vec<OutsidePort>,
    /// How to add and remove replicas.
    #[serde(default)]
    pub scale: Option<Scale>,
    /// Options that are changed, and restored by reverting the commit.
    #[serde(default)]
    pub setting: Values,
    /// Options that select a newer version of the software.
    #[serde(default)]
    pub upgrade: Values,
    /// The workloads whose backups hold the data.
    #[serde(default)]
    pub restore: Vec<String>,
    /// Episodes that the package does not support.
    #[serde(default)]
    pub omit: Vec<Episode>,
}

/// Selects the replica that has a role.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    /// `KIND/NAME`.
    pub workload: String,
    /// Its slot.
    #[serde(default)]
    pub slot: Option<u32>,
    /// A subset, such as `primary`, whose first slot is meant.
    #[serde(default)]
    pub subset: Option<String>,
    /// A role that only the servers know. The client prints its slot.
    #[serde(default)]
    pub locate: Option<String>,
}

/// An entry of a Route's `tcp`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutsidePort {
    /// The port on the ingress node.
    pub listen: u16,
    /// The name of a workload.
    pub service: String,
    /// The name of its port.
    pub port: String,
    /// Limits the backends to this subset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
}

/// A port that serves Prometheus metrics over plain HTTP.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetricsEndpoint {
    /// `KIND/NAME`.
    pub workload: String,
    /// The port's name.
    pub port: String,
    /// The path of the request.
    #[serde(default = "metrics_path")]
    pub path: String,
}

fn metrics_path() -> String {
    "/metrics".to_owned()
}

/// The options that add replicas, and those that remove them again.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scale {
    /// The number of nodes to add first.
    #[serde(default)]
    pub agents: u16,
    /// Options for more replicas.
    pub up: Values,
    /// Options for fewer.
    pub down: Values,
}

/// One part of a drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Episode {
    /// Authentication, TLS and metrics.
    Security,
    /// A node loses power, and an empty one replaces it.
    NodeLoss,
    /// A replica's processes are stopped.
    Hang,
    /// A node reaches only the client.
    Partition,
    /// The only kernel member loses power.
    ControlPlaneOutage,
    /// The node of each role is drained and rebooted.
    Drain,
    /// Replicas are added and removed.
    Scale,
    /// Each secret and the workload CA are replaced.
    Rotate,
    /// A setting is changed and reverted.
    Setting,
    /// The software is upgraded.
    Upgrade,
    /// All nodes are lost, and a backup is restored on new ones.
    Restore,
}

impl Episode {
    /// All of them, in the order in which they are played.
    pub const ALL: [Self; 11] = [
        Self::Security,
        Self::NodeLoss,
        Self::Hang,
        Self::Partition,
        Self::ControlPlaneOutage,
        Self::Drain,
        Self::Scale,
        Self::Rotate,
        Self::Setting,
        Self::Upgrade,
        Self::Restore,
    ];

    /// Its name.
    pub fn word(self) -> &'static str {
        match self {
            Self::Security => "security",
            Self::NodeLoss => "node-loss",
            Self::Hang => "hang",
            Self::Partition => "partition",
            Self::ControlPlaneOutage => "control-plane-outage",
            Self::Drain => "drain",
            Self::Scale => "scale",
            Self::Rotate => "rotate",
            Self::Setting => "setting",
            Self::Upgrade => "upgrade",
            Self::Restore => "restore",
        }
    }
}

impl Drill {
    /// The episodes that it plays, in order.
    pub fn episodes(&self) -> Vec<Episode> {
        let is_described = |it: &Episode| match it {
            Episode::Security => self.metrics.is_some(),
            Episode::Scale => self.scale.is_some(),
            Episode::Setting => !self.setting.is_empty(),
            Episode::Upgrade => !self.upgrade.is_empty(),
            Episode::Restore => !self.restore.is_empty(),
            Episode::NodeLoss
            | Episode::Hang
            | Episode::Partition
            | Episode::ControlPlaneOutage
            | Episode::Drain
            | Episode::Rotate => true,
        };
        let all = Episode::ALL.into_iter().filter(is_described);
        all.filter(|it| !self.omit.contains(it)).collect()
    }

    /// The options that its episodes change, in order, by their pointers in the drill.
    pub(crate) fn changes(&self) -> Vec<(&'static str, &Values)> {
        let scale = self.scale.iter();
        let scale = scale.flat_map(|it| [("scale/up", &it.up), ("scale/down", &it.down)]);
        let others = [("setting", &self.setting), ("upgrade", &self.upgrade)];
        scale.chain(others).collect()
    }

    /// The workloads that it names with their ports, by their pointers in the drill.
    pub(crate) fn workloads(&self) -> Vec<(String, &str, Option<&str>)> {
        let roles = self.roles.iter().enumerate();
        let mut all =
            Vec::from_iter(roles.map(|(at, it)| (format!("roles/{at}"), &*it.workload, None)));
        let restored = self.restore.iter().enumerate();
        all.extend(restored.map(|(at, it)| (format!("restore/{at}"), it.as_str(), None)));
        let metrics = self.metrics.iter();
        all.extend(metrics.map(|it| ("metrics".to_owned(), &*it.workload, Some(&*it.port))));
        all
    }
}
