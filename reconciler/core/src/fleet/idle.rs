//! Makes the routed Services of a preview scale to zero.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::spec::Spec;
use serde_json::{Value, json};

use crate::manifest::{Kinds, LoadedCommit, LoadedObject, routes};

/// The requests in flight per task, so that most previews need one.
const CONCURRENCY: u32 = 100;
/// The lowest valid `scaleDownAfter`.
const MIN_IDLE: Millis = Millis(1000);

/// Gives `autoscale` to each Service that a Route forwards to, unless it has its own or cannot have
/// one. Other workloads keep running, because no request would wake them.
pub fn scale_to_zero(loaded: &mut LoadedCommit, kinds: &Kinds, idle_after: Millis) {
    let mut routed = BTreeSet::new();
    for (route, spec) in routes(loaded, kinds) {
        let namespace = &route.desired.key.namespace;
        let backends = spec.backends().map(|it| it.1.service);
        routed.extend(backends.map(|it| ObjectKey::new("Service", namespace.clone(), &it)));
    }
    for key in routed {
        let Some(object) = loaded.object(&key) else {
            continue;
        };
        let mut spec = object.desired.spec.value();
        let Some((policy, fields)) = policy(&spec, idle_after).zip(spec.as_object_mut()) else {
            continue;
        };
        let mut object = LoadedObject::clone(object);
        // A change of the policy must count as a change of the manifest.
        let written = object.desired.written.take();
        object.desired.written = written.map(|it| Digest::of(format!("{it}{policy}").as_bytes()));
        fields.insert("autoscale".to_owned(), policy);
        object.desired.spec = Spec::from(spec);
        if kinds.is_autoscaled(&key.kind, &object.desired.spec) {
            loaded.objects.insert(Arc::new(object));
        }
    }
}

/// The policy for a Service, if one is valid. It never runs more tasks than the manifest asks for,
/// except that a canary needs two.
fn policy(spec: &Value, idle_after: Millis) -> Option<Value> {
    let lists = ["sidecars", "actions"].map(|it| spec.get(it).and_then(Value::as_array));
    let templates = || lists.into_iter().flatten().flatten().chain([spec]);
    let ports = templates().filter_map(|it| it.get("ports")?.as_array());
    let is_tcp = |port: &Value| port.get("protocol").is_none_or(|it| it != "udp");
    let instances = spec.get("instances").map_or(Some(1), Value::as_u64)?;
    let is_valid = instances > 0
        && spec.get("autoscale").is_none()
        && spec.pointer("/network/headless") != Some(&Value::Bool(true))
        && templates().all(|it| it.pointer("/volumes/0").is_none())
        && ports.flatten().any(is_tcp);
    let max = instances.max(1 + u64::from(spec.pointer("/update/steps/0").is_some()));
    let after = idle_after.max(MIN_IDLE).to_string();
    is_valid
        .then(|| json!({"min": 0, "max": max, "concurrency": CONCURRENCY, "scaleDownAfter": after}))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use kelson_model::autoscale::Autoscale;

    use super::*;

    #[test]
    fn a_service_gets_a_policy_only_if_a_request_can_wake_it() {
        let max = |field: &str, value: Value| {
            let mut spec = json!({"instances": 1, "ports": [{"name": "http"}]});
            spec[field] = value;
            let policy = Autoscale::parse(&policy(&spec, Millis(5000))?).unwrap();
            assert_eq!(
                (policy.min, policy.scale_down_after),
                (0, Some(Millis(5000)))
            );
            Some(policy.max)
        };
        assert_eq!(max("instances", json!(3)), Some(3));
        assert_eq!(max("update", json!({"steps": [{"share": "50%"}]})), Some(2));
        for (field, value) in [
            ("instances", json!(0)),
            ("autoscale", json!({"min": 1, "max": 2})),
            ("network", json!({"headless": true})),
            ("volumes", json!([{"name": "data"}])),
            ("sidecars", json!([{"volumes": [{"name": "data"}]}])),
            ("ports", json!([{"name": "dns", "protocol": "udp"}])),
        ] {
            assert_eq!(max(field, value), None, "{field}");
        }
    }
}
