//! Kubernetes' Horizontal Pod Autoscaler with its default settings, on an external metric.
//!
//! There are no nodes, so the benchmark counts a pod as ready as soon as the HPA asks for it.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::daemon::{DEADLINE, Daemon, post};
use super::kubernetes::{ControlPlane, SERVER};

const CONTROLLERS: &[&str] = &[
    "--kubeconfig=kubeconfig",
    "--secure-port=0",
    "--leader-elect=false",
    "--controllers=horizontal-pod-autoscaler-controller,replicaset-controller",
];
const REPLICA_SETS: &str = "apis/apps/v1/namespaces/default/replicasets";
const AUTOSCALERS: &str = "apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";

/// A control plane that scales one replica set, which starts at 1.
pub(crate) struct Hpa {
    _daemons: [Daemon; 2],
    plane: ControlPlane,
}

impl Hpa {
    /// Returns once the HPA has read its metric. `target` is the load per pod.
    pub(crate) fn start(
        binaries: &Path,
        scratch: &Path,
        target: usize,
        max: usize,
    ) -> Result<Self> {
        let plane = ControlPlane::start(binaries, scratch)?;
        let (client, directory) = (&plane.client, &plane.directory);
        fs::write(directory.path().join("metric"), "0")?;
        let script = ["-c", include_str!("external_metrics.py")];
        let metrics = Daemon::start(Path::new("/usr/bin"), "python3", &script, directory)?;
        for (path, name, spec) in objects(target, max) {
            let object = json!({"metadata": {"name": name}, "spec": spec});
            post(client, &format!("{SERVER}/{path}"), &object.to_string())?;
        }
        let api = format!("{SERVER}/apis/external.metrics.k8s.io/v1beta1");
        metrics.wait_until_ready(client, &api, |_| true)?;
        let manager = Daemon::start(binaries, "kube-controller-manager", CONTROLLERS, directory)?;
        let autoscaler = format!("{SERVER}/{AUTOSCALERS}/web");
        manager.wait_until_ready(client, &autoscaler, |it| it.contains("ValidMetricFound"))?;
        Ok(Self {
            _daemons: [metrics, manager],
            plane,
        })
    }

    /// Sets the total load that the HPA reads next.
    pub(crate) fn set_load(&self, load: usize) -> Result<()> {
        let [next, current] = ["next", "metric"].map(|it| self.plane.directory.path().join(it));
        fs::write(&next, load.to_string())?;
        Ok(fs::rename(next, current)?)
    }

    /// The count that it has asked for.
    pub(crate) fn replicas(&self) -> Result<usize> {
        let url = format!("{SERVER}/{REPLICA_SETS}/web/scale");
        let scale: Value = serde_json::from_str(&self.plane.client.get(&url, DEADLINE)?.body)?;
        let count = scale.pointer("/spec/replicas").and_then(Value::as_u64);
        Ok(count
            .with_context(|| format!("no count in {scale}"))?
            .try_into()?)
    }
}

/// Each object's collection, name and specification.
fn objects(target: usize, max: usize) -> [(&'static str, &'static str, Value); 4] {
    let service = json!({"type": "ExternalName", "externalName": "localhost"});
    let api = json!({
        "group": "external.metrics.k8s.io",
        "version": "v1beta1",
        "service": {"namespace": "default", "name": "metrics", "port": 6444},
        "insecureSkipTLSVerify": true,
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
    });
    let replica_set = json!({
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "main", "image": "serve"}]},
        },
    });
    let target = json!({"type": "AverageValue", "averageValue": target});
    let autoscaler = json!({
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web"},
        "maxReplicas": max,
        "metrics": [{"type": "External", "external": {"metric": {"name": "load"}, "target": target}}],
    });
    [
        ("api/v1/namespaces/default/services", "metrics", service),
        (
            "apis/apiregistration.k8s.io/v1/apiservices",
            "v1beta1.external.metrics.k8s.io",
            api,
        ),
        (REPLICA_SETS, "web", replica_set),
        (AUTOSCALERS, "web", autoscaler),
    ]
}
