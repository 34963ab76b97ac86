//! Objects, as a revision asks for them.

use std::collections::BTreeMap;

use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin};
use serde_json::{Value, json};

/// A Service of small tasks.
#[must_use]
pub fn service(namespace: Namespace, name: &str, instances: u64) -> DesiredObject {
    service_with(namespace, name, instances, &json!({}))
}

/// The same, but a task that has exited is replaced immediately.
#[must_use]
pub fn lasting_service(namespace: Namespace, name: &str, instances: u64) -> DesiredObject {
    let restart = json!({"backoff": {"initial": "1ms", "factor": 1, "max": "1ms"}});
    service_with(namespace, name, instances, &json!({"restart": restart}))
}

/// A Service of small tasks, with other values of these fields of its specification.
#[must_use]
pub fn service_with(
    namespace: Namespace,
    name: &str,
    instances: u64,
    fields: &Value,
) -> DesiredObject {
    let mut spec = json!({
        "instances": instances,
        "run": {"command": "serve", "args": ["--port", "${PORT_HTTP}"], "env": {}, "workdir": ".", "files": []},
        "resources": {"cpus": "0.02", "memory": "15Mi", "disk": "0"},
        "ports": [{"name": "http"}],
        "stop": {"signal": "SIGTERM", "grace": "10s"},
        "restart": {"backoff": {"initial": "1s", "factor": 1.15, "max": "5m"}},
        "update": {"maxUnavailable": 0, "maxSurge": 1, "minHealthyTime": "5s", "progressDeadline": "10m", "onFailure": "rollback"},
    });
    if let (Some(spec), Some(fields)) = (spec.as_object_mut(), fields.as_object()) {
        spec.extend(fields.clone());
    }
    object("Service", namespace, name, spec)
}

/// An object of any kind, with its complete specification.
#[must_use]
pub fn object(kind: &str, namespace: Namespace, name: &str, spec: Value) -> DesiredObject {
    DesiredObject {
        key: ObjectKey::new(kind, namespace, name),
        labels: BTreeMap::new(),
        lifecycle: Lifecycle::default(),
        spec: spec.into(),
        origin: Origin {
            file: format!("services/{name}.yaml"),
            line: 1,
            column: None,
        },
        written: None,
        commits: Vec::new(),
    }
}
