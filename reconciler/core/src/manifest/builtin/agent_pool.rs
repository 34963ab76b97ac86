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
        "description": "What is expected of some machines. It sets nothing: what differs is drift.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "select": patterns("Which agents are meant: those whose attributes are like all of these, such as machine: gpu-*. * stands for any characters, | between alternatives."),
            "attributes": patterns("What their attributes are to be like."),
            "atLeast": {
                "description": "How many of them are to be ready.",
                "type": "integer", "minimum": 0, "maximum": 1_000_000, "default": 0,
            },
        },
    })
}
