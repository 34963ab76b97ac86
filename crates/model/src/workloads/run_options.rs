//! The structured options of a program: Linux capabilities, devices, host entries, hooks and
//! certificates.

use serde::{Deserialize, Serialize};

use crate::grants::{ALL, CAPABILITIES, is_default_capability};
use crate::quantity::Millis;
use crate::template::HttpCheck;

/// Changes to a container's default Linux capabilities, named without `CAP_`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LinuxCapabilities {
    /// Names to add, or `ALL`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<String>,
    /// Names to remove, or `ALL`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<String>,
}

impl LinuxCapabilities {
    pub(super) fn is_empty(&self) -> bool {
        self.add.is_empty() && self.drop.is_empty()
    }

    /// The resulting set. A name overrides `ALL`, and otherwise `add` overrides `drop`.
    pub fn effective(&self) -> impl Iterator<Item = &'static str> {
        let has = |list: &[String], name: &str| list.iter().any(|it| it == name);
        CAPABILITIES.iter().copied().filter(move |name| {
            let by_default = is_default_capability(name) && !has(&self.drop, ALL);
            has(&self.add, name) || !has(&self.drop, name) && (by_default || has(&self.add, ALL))
        })
    }
}

/// A device of the node, or a directory of devices, that a container can open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HostDevice {
    /// Its path on the node.
    pub host_path: String,
    /// Its path in the container; by default the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A subset of `rwm`; by default all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<String>,
}

/// A line of a container's `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostEntry {
    /// The host name.
    pub name: String,
    /// An IP address, [`Self::NODE`] or [`Self::OWN`].
    pub address: String,
}

impl HostEntry {
    /// Stands for the address of the container's node.
    pub const NODE: &str = "host-gateway";
    /// Stands for the container's own address.
    pub const OWN: &str = "self";
}

/// A post-start or pre-stop hook: one of `command`, `http` and `sleep`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TaskHook {
    /// A program that runs inside the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Its arguments, as in `run.args`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// A GET request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCheck>,
    /// A delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Millis>,
}

/// A certificate from the workload CA, which the agent renews in place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskCertificate {
    /// The directory of its files.
    pub path: String,
    /// The name of a signal that the program gets after they were replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
}
