//! The schema of the `Cluster` kind. The kernel validates the binaries, because it knows which
//! versions are running.

use kelson_model::cluster::ClusterSpec;
use serde_json::{Value, json};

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
        "description": "The Kelson binaries that members and agents run. At most one per cluster.",
        "type": "object", "additionalProperties": false, "required": ["kernel"],
        "properties": {
            "kernel": binary("The members' binary, uploaded with `kelson cluster upload`."),
            "agents": binary("The agents' binary, no newer than the members'. Default: the same."),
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
