//! The kind `Cluster`: its schema. What it names is judged by the kernel, which knows what runs.

use kelson_model::cluster::ClusterSpec;
use serde_json::{Value, json};

/// The JSON Schema of a Cluster.
pub(crate) fn cluster_schema() -> Value {
    let program = |description: &str| {
        json!({
            "description": description,
            "type": "object", "additionalProperties": false, "required": ["version", "digest"],
            "properties": {
                "version": {
                    "description": "What `kelson version` of that program says.",
                    "type": "string", "maxLength": 64,
                    "pattern": "^[0-9]+\\.[0-9]+\\.[0-9]+([-+][0-9A-Za-z.+-]+)?$",
                },
                "digest": {"description": "The sha256 of its file.", "type": "string", "format": "digest"},
            },
        })
    };
    let duration = |description: &str, default: &str| json!({"description": description, "type": "string", "format": "duration", "default": default});
    json!({
        "title": "Cluster",
        "description": "The programs that members and agents run. A cluster has one such object at the most.",
        "type": "object", "additionalProperties": false, "required": ["kernel"],
        "properties": {
            "kernel": program("What members run: a program that `kelson cluster upload` has given them."),
            "agents": program("What agents run, which is never newer. Without it: the same."),
            "agentsAtOnce": {
                "description": "How many agents are replaced at a time, once the first has been.",
                "type": "integer", "minimum": 1, "maximum": ClusterSpec::MOST_AT_ONCE, "default": 1,
            },
            "deadline": duration("How long a machine may take to fetch the program, and again to come back with it.", "5m"),
            "minHealthyTime": duration("How long it has to stay before its turn is over.", "15s"),
            "soak": duration("How long the way back stays open once all are replaced.", "1h"),
        },
    })
}
