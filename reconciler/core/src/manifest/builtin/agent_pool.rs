//! The kind `AgentPool`.

use serde_json::{Value, json};

/// Its JSON Schema.
pub(crate) fn pool_schema() -> Value {
    let patterns = |description: &str| {
        json!({
            "description": description, "type": "object", "default": {}, "maxProperties": 32,
            "propertyNames": {"minLength": 1, "maxLength": 256},
            "additionalProperties": {"type": "string", "minLength": 1, "maxLength": 1024},
        })
    };
    json!({
        "title": "AgentPool",
        "description": "The expected state of a group of agents. Differences are reported as drift, not corrected.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "select": patterns("Selects agents that match all these attribute patterns, such as `machine: gpu-*`. `*` is a wildcard and | separates alternatives."),
            "attributes": patterns("Expected attribute patterns."),
            "atLeast": {
                "description": "Expected number of ready agents.",
                "type": "integer", "minimum": 0, "maximum": 1_000_000, "default": 0,
            },
        },
    })
}
