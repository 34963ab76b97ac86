//! The schema of the `Cluster` kind. The kernel validates the binaries, because it knows which
//! versions are running.

use kelson_model::cluster::{CLUSTER, ClusterSpec};
use kelson_model::code::Code;
use kelson_model::task_network::NetworkSettings;
use serde_json::{Value, json};

use super::backup::cluster_backup_schema;
use crate::manifest::loading::commit::{LoadedCommit, diagnostic_at};

/// The JSON Schema of a Cluster.
pub(crate) fn cluster_schema() -> Value {
    let binary = |description: &str| {
        json!({
            "description": description,
            "type": "object", "additionalProperties": false, "required": ["version", "digest"],
            "properties": {
                "version": {
                    "description": "The version that the binary reports.",
                    "type": "string", "maxLength": 64,
                    "pattern": "^[0-9]+\\.[0-9]+\\.[0-9]+([-+][0-9A-Za-z.+-]+)?$",
                },
                "digest": {"description": "SHA-256 of the binary.", "type": "string", "format": "digest"},
            },
        })
    };
    let duration = |description: &str, default: &str| json!({"description": description, "type": "string", "format": "duration", "default": default});
    json!({
        "title": "Cluster",
        "description": "The Kelson binaries that members and agents run, the task network, and the control plane's backups. Only one Cluster can set the binaries or the network.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "kernel": binary("The members' binary, uploaded with `kelson cluster upload`."),
            "agents": binary("The agents' binary, no newer than the members'. Default: the same."),
            "network": network_schema(),
            "backup": cluster_backup_schema(),
            "agentsAtOnce": {
                "description": "Number of agents to upgrade at a time, after the first.",
                "type": "integer", "minimum": 1, "maximum": ClusterSpec::MAX_AGENTS_AT_ONCE, "default": 1,
            },
            "deadline": duration("Timeout for a node to download the binary, and again to restart.", "5m"),
            "minHealthyTime": duration("How long a node must stay up to count as upgraded.", "15s"),
            "soak": duration("How long rollback remains possible after all nodes are upgraded.", "1h"),
        },
    })
}

fn network_schema() -> Value {
    let default = NetworkSettings::default();
    json!({
        "description": "The task network. A change restarts no task.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "taskAddresses": {
                "description": "Give each new container an address that other containers reach.",
                "type": "boolean", "default": default.task_addresses,
            },
            "range": {
                "description": "A private IPv4 network from /10 to /24. Each node leases at least one /24.",
                "type": "string", "default": default.range,
            },
            "tunnelPort": {
                "description": "The UDP port of the tunnel between nodes.",
                "type": "integer", "minimum": 1, "maximum": 65535, "default": default.tunnel_port,
            },
            "encryption": {
                "description": "Encrypt task traffic between nodes. wireguard needs root agents and the kernel module.",
                "type": "string", "enum": ["none", "wireguard"], "default": default.encryption,
            },
            "mtu": {
                "description": "The MTU between nodes. Default: that of each node's interface.",
                "type": "integer", "minimum": 1000, "maximum": 65535,
            },
        },
    })
}

/// Rejects a Cluster that sets nothing, or whose network settings are invalid in any cluster.
pub fn check_clusters(loaded: &mut LoadedCommit) {
    let clusters = loaded
        .objects
        .iter()
        .filter(|it| it.desired.key.kind == CLUSTER);
    let faults = clusters.filter_map(|object| {
        let has = |field| object.desired.spec.pointer(field).is_some();
        let (at, code, why, hint) = match NetworkSettings::from_spec(&object.desired.spec) {
            Err(why) => (
                "/spec/network",
                Code::BadNetwork,
                why,
                "see `kelson explain Cluster`",
            ),
            Ok(network)
                if !has("/kernel") && (network.is_none() && !has("/backup") || has("/agents")) =>
            {
                (
                    "/spec",
                    Code::MissingField,
                    "spec.kernel is missing".to_owned(),
                    "add it, or set only spec.network or spec.backup",
                )
            }
            Ok(_) => return None,
        };
        Some(diagnostic_at(object, at, code, why, hint.to_owned()))
    });
    let faults = Vec::from_iter(faults);
    loaded.reject(faults);
}
