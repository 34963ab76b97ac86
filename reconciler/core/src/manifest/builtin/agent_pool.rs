//! The schema and the checks of the `AgentPool` kind.

use kelson_model::code::Code;
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use serde_json::{Value, json};

use crate::manifest::loading::commit::{LoadedCommit, diagnostic_at};

/// Rejects a pool that would hand out TLS keys by attributes, which any agent can claim.
pub fn check_pools(loaded: &mut LoadedCommit) {
    let pools = loaded
        .objects
        .iter()
        .filter(|it| it.desired.key.kind == AGENT_POOL);
    let faults = Vec::from_iter(pools.filter_map(|object| {
        let pool: PoolSpec = serde_json::from_str(object.desired.spec.text()).ok()?;
        let is_unverified = pool.ingress?.agents.is_none() && !pool.select.is_empty();
        let message = "spec.ingress.agents is missing: any agent could claim the attributes in spec.select, and receive all TLS keys";
        let hint = "list the ingress nodes' IDs from `kelson agents`, such as `agents: [agt_1, agt_2]`";
        is_unverified.then(|| diagnostic_at(object, "/spec/ingress", Code::MissingField, message.to_owned(), hint.to_owned()))
    }));
    loaded.reject(faults);
}

/// The JSON Schema of an AgentPool.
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
            "ingress": ingress_schema(),
            "atLeast": {
                "description": "Expected number of ready agents.",
                "type": "integer", "minimum": 0, "maximum": 1_000_000, "default": 0,
            },
        },
    })
}

fn ingress_schema() -> Value {
    json!({
        "description": "Lets the selected agents receive the TLS keys of all Routes.",
        "type": "object", "additionalProperties": false,
        "properties": {
            "agents": {
                "description": "Restricts this to these agent IDs, which an agent cannot choose. Required with `select`. Default: every agent.",
                "type": "array", "maxItems": 1000,
                "items": {"type": "string", "pattern": "^agt_[1-9][0-9]{0,17}$"},
            },
            "defaultCertificate": {
                "description": "A Route, as NAMESPACE/NAME. Its certificate serves clients without SNI, and hosts without a valid certificate of their own.",
                "type": "string", "maxLength": 512, "pattern": "^[a-z0-9-]+(/[a-z0-9-]+)+$",
            },
            "acme": {
                "description": "The CA for Routes with `tls.acme`. If several pools set it, the first by namespace and name applies.",
                "type": "object", "additionalProperties": false, "required": ["directory", "acceptTerms"],
                "properties": {
                    "directory": {"description": "The https URL of the ACME directory.", "type": "string", "maxLength": 1024, "pattern": "^https://([A-Za-z0-9.-]+|\\[[0-9a-fA-F:]+\\])(:[0-9]{1,5})?(/[A-Za-z0-9._~%/:=?&+-]*)?$"},
                    "acceptTerms": {"description": "Accept the CA's terms of service.", "type": "boolean"},
                    "email": {"description": "The contact address, sent when the account is created.", "type": "string", "minLength": 3, "maxLength": 254},
                    "profile": {"description": "The CA's certificate profile, such as `shortlived`. It applies from the next order. Default: the CA's.", "type": "string", "minLength": 1, "maxLength": 64},
                    "ca": {"description": "PEM roots to trust for the directory. Default: those of the leader's host.", "type": "string", "minLength": 1, "maxLength": 65536},
                },
            },
        },
    })
}
