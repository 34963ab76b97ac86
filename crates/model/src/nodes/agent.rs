//! An agent's description, state, ports and devices.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resources::{Resources, check_resource_name};

/// The state of the proxy process that serves DNS, virtual IPs and Routes on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyReport {
    /// The address of the DNS server, as `HOST:PORT`.
    pub dns: Option<String>,
    /// The address of the ingress.
    pub ingress: Option<String>,
    /// The address of the ingress for TLS.
    pub ingress_tls: Option<String>,
    /// What does not work at present.
    pub problems: Vec<String>,
    /// How often this process has restored changed firewall rules.
    pub repairs: u64,
}

/// The attribute of agents that `kelson simulate` runs.
pub const SIMULATED: &str = "kelson.simulated";
/// Its value if they were asked to take tasks even beside real agents.
pub const TAKES_TASKS: &str = "take-tasks";

/// The attribute of agents that leave the cluster when their node shuts down or vanishes. Its value
/// is `true`.
pub const EPHEMERAL: &str = "kelson.ephemeral";
/// The attribute with which an ephemeral agent announces its shutdown. Its value is the duration
/// after which it stops its remaining tasks.
pub const DEPARTING: &str = "kelson.departing";

/// The attribute with the ranges of `--ingress-trusted-proxy`, separated by commas.
pub const TRUSTED_PROXIES: &str = "kelson.ingress.trusted-proxy";
/// The same for `--ingress-proxy-protocol`.
pub const PROXY_PROTOCOL: &str = "kelson.ingress.proxy-protocol";

/// The inclusive range of ports that an agent allocates to tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PortRange {
    /// The first.
    pub first: u16,
    /// The last.
    pub last: u16,
}

impl PortRange {
    /// How many ports there are.
    pub fn count(&self) -> u32 {
        u32::from(self.last.saturating_sub(self.first)) + 1
    }
}

/// Whether an agent can be reached and takes tasks.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum AgentState {
    /// Its session is alive.
    #[default]
    Ready,
    /// Its session has ended. It is no longer offered, but its tasks are left alone for now.
    Unreachable,
    /// It will not come back; its tasks are lost.
    Gone,
}

/// Device IDs by resource name.
pub type Devices = BTreeMap<String, Vec<String>>;

/// Maximum number of devices per agent.
pub const MAX_DEVICES: usize = 256;

/// Validates the devices that an agent declares.
///
/// # Errors
/// There are more than [`MAX_DEVICES`], a resource name is invalid, or an ID is invalid or repeated
/// within its resource. An ID has 1 to 128 visible ASCII characters and no comma, since tasks
/// receive comma-separated lists.
pub fn check_devices(devices: &Devices) -> Result<(), String> {
    let count: usize = devices.values().map(Vec::len).sum();
    if count > MAX_DEVICES {
        return Err(format!(
            "an agent can have at most {MAX_DEVICES} devices, not {count}"
        ));
    }
    let is_visible = |byte: u8| byte.is_ascii_graphic() && byte != b',';
    for (resource, ids) in devices {
        check_resource_name(resource)?;
        let mut known = BTreeSet::new();
        for id in ids {
            if id.is_empty() || id.len() > 128 || !id.bytes().all(is_visible) {
                return Err(format!(
                    "invalid device ID '{id}' for {resource}: use 1 to 128 characters, no spaces or commas"
                ));
            }
            if !known.insert(id) {
                return Err(format!("'{id}' is listed twice for {resource}"));
            }
        }
    }
    Ok(())
}

/// The description that an agent sends when it attaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentDescription {
    /// The node's name.
    pub name: String,
    /// The address under which its tasks are reached.
    pub address: String,
    /// Its allocatable resources.
    pub resources: Resources,
    /// The devices that make up some of these.
    #[serde(default)]
    pub devices: Devices,
    /// Its port range for tasks.
    pub ports: PortRange,
    /// Labels, among them what isolation is enforced: `isolation.memory: enforced(cgroup-v1)`.
    pub attributes: BTreeMap<String, String>,
    /// The agent's PID, for display.
    pub pid: u32,
    /// Its version, for display.
    pub version: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_ids_are_unique_and_their_number_is_limited() {
        let check = |resource: &str, ids: &[&str]| {
            let ids = ids.iter().map(|id| (*id).to_owned()).collect();
            check_devices(&Devices::from([(resource.to_owned(), ids)]))
        };
        assert_eq!(check("gpus", &["GPU-5a5ba4b9", "0000:07:00.0"]), Ok(()));
        let wrong: [(&str, &[&str], &str); 5] = [
            ("gpus", &["a", "a"], "'a' is listed twice"),
            ("gpus", &["a,b"], "no spaces or commas"),
            ("gpus", &[""], "1 to 128"),
            ("cpus", &["a"], "cpus is built in"),
            ("gpus", &["a"; 257], "at most 256 devices"),
        ];
        for (resource, ids, word) in wrong {
            let found = check(resource, ids);
            assert!(
                found.as_ref().is_err_and(|text| text.contains(word)),
                "{found:?}"
            );
        }
    }
}
