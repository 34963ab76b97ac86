//! Adds the field `autoscale` to the schema of each kind that opts in.

use kelson_model::autoscale::{Autoscale, is_enabled};
use serde_json::{Value, json};

pub(super) fn add_field(kind: &mut Value) {
    if is_enabled(kind)
        && let Value::Object(kind) = kind
        && let Value::Object(fields) = kind.entry("properties").or_insert(json!({}))
    {
        fields.insert("autoscale".to_owned(), schema());
    }
}

fn schema() -> Value {
    let target = |description: &str| json!({"description": description, "type": "number", "minimum": 0, "maximum": 1_000_000_000_000_u64});
    json!({
        "description": "Sets the number of instances from the load. With several metrics, the highest count applies.",
        "type": "object",
        "additionalProperties": false,
        "required": ["max"],
        "properties": {
            "min": {
                "description": "The lowest count. 0 needs concurrency, requestsPerSecond or query.",
                "type": "integer", "minimum": 0, "maximum": Autoscale::MAX_COUNT, "default": 1,
            },
            "max": {
                "description": "The highest count.",
                "type": "integer", "minimum": 1, "maximum": Autoscale::MAX_COUNT,
            },
            "cpu": {
                "description": "Target CPU usage as a percentage of resources.cpus, such as 70%.",
                "type": "string", "examples": ["70%"],
            },
            "concurrency": target("Target number of requests or TCP connections in flight per instance."),
            "requestsPerSecond": target("Target number of requests or new TCP connections per second per instance."),
            "query": {
                "description": "A Prometheus query, such as the length of a queue.",
                "type": "object",
                "additionalProperties": false,
                "required": ["server", "expr", "target"],
                "properties": {
                    "server": {
                        "description": "The name of a Prometheus server in the cluster configuration.",
                        "type": "string", "format": "name",
                    },
                    "expr": {
                        "description": "A PromQL expression that returns one value.",
                        "type": "string", "minLength": 1, "maxLength": 4096,
                    },
                    "target": target("The share of that value that one instance handles."),
                },
            },
            "scaleDownAfter": {
                "description": "How long the load must stay lower before instances are stopped. Defaults to 15s.",
                "type": "string", "format": "duration",
            },
        },
    })
}
