//! The index of Kubernetes objects.

use crate::text;
use crate::tree::Node;

pub(super) const WORKLOADS: &[&str] = &[
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "CronJob",
    "Pod",
];

pub(super) struct Object {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) node: Node,
}

impl Object {
    /// The pod, or the template of the pods.
    pub(super) fn template(&self) -> Node {
        match self.kind.as_str() {
            "Pod" => self.node.clone(),
            "CronJob" => self.node.get("spec.jobTemplate.spec.template"),
            _ => self.node.get("spec.template"),
        }
    }

    pub(super) fn pod_labels(&self) -> Node {
        self.template().get("metadata.labels")
    }

    pub(super) fn annotation(&self, key: &str) -> Node {
        self.node.get("metadata.annotations").key(key)
    }

    /// The API group; empty for the core group.
    pub(super) fn group(&self) -> String {
        let version = self.node.get("apiVersion").peek().unwrap_or_default();
        version.split_once('/').unwrap_or_default().0.to_owned()
    }

    pub(super) fn is_custom(&self) -> bool {
        let group = self.group();
        group.contains('.')
            && (!group.ends_with(".k8s.io") || group.ends_with(".networking.k8s.io"))
    }
}

/// Marks the annotations that are addressed to deployment tools.
pub(super) fn accept_metadata(metadata: &Node) {
    metadata.get("labels").accept();
    metadata.get("finalizers").accept();
    for (key, value) in metadata.get("annotations").entries() {
        let tools = [
            "checksum",
            "-hash",
            "helm.sh/",
            "kubectl.kubernetes.io/",
            "kompose.",
            "deployment.kubernetes.io/",
        ];
        if tools.iter().any(|it| key.contains(it)) {
            value.accept();
        }
    }
}

#[derive(Default)]
pub(super) struct Objects(pub(super) Vec<Object>);

impl Objects {
    pub(super) fn add(&mut self, node: &Node, default: &str) {
        let kind = node.get("kind").text().unwrap_or_default();
        node.get("apiVersion").accept();
        let metadata = node.get("metadata");
        // The API server writes these; they are not desired state.
        for key in [
            "creationTimestamp",
            "resourceVersion",
            "uid",
            "generation",
            "managedFields",
            "selfLink",
        ] {
            metadata.get(key).accept();
        }
        accept_metadata(&metadata);
        node.get("status").accept();
        if kind.ends_with("List") {
            node.get("items")
                .items()
                .iter()
                .for_each(|it| self.add(it, default));
            return;
        }
        let name = metadata
            .first(&["name", "generateName"])
            .text()
            .unwrap_or_default();
        let namespace = metadata
            .get("namespace")
            .text()
            .filter(|it| !it.is_empty())
            .map_or(default.to_owned(), |it| text::name(&it));
        let hooks = metadata.get("annotations").key("helm.sh/hook").peek();
        if let Some(hooks) = hooks.filter(|it| !it.contains("install") && !it.contains("upgrade")) {
            node.reject(&format!(
                "{kind} {name}: a Helm {hooks} hook must not run on deployment"
            ));
            return;
        }
        let object = Object {
            kind,
            name,
            namespace,
            node: node.clone(),
        };
        let Object { kind, name, .. } = &object;
        if !WORKLOADS.contains(&kind.as_str()) || object.is_custom() {
            let converted = [
                "Service",
                "Ingress",
                "ConfigMap",
                "Secret",
                "PersistentVolumeClaim",
                "NetworkPolicy",
                "PodDisruptionBudget",
                "HorizontalPodAutoscaler",
            ];
            let why = if converted.contains(&kind.as_str()) && !object.is_custom() {
                "no imported workload uses it"
            } else {
                "this kind is not converted"
            };
            // A use by a workload withdraws this.
            node.reject(&format!("{kind} {name}: {why}"));
        }
        self.0.push(object);
    }

    pub(super) fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Object> {
        self.0
            .iter()
            .filter(move |it| it.kind == kind && !it.is_custom())
    }

    /// Finds an object, and marks it as used.
    pub(super) fn take(&self, kind: &str, namespace: &str, name: &str) -> Option<Node> {
        let object = self
            .of_kind(kind)
            .find(|it| it.name == name && it.namespace == namespace)?;
        object.node.reject("");
        Some(object.node.clone())
    }
}

/// The keys of a ConfigMap or Secret, with their unread values.
pub(super) fn data(object: &Node) -> Vec<(String, Node, Option<Vec<u8>>)> {
    let is_secret = object.get("kind").peek().as_deref() == Some("Secret");
    object.get("type").accept();
    object.get("immutable").accept();
    let mut all: Vec<(String, Node, Option<Vec<u8>>)> = Vec::new();
    for (field, is_encoded) in [
        ("data", is_secret),
        ("binaryData", true),
        ("stringData", false),
    ] {
        for (key, node) in object.get(field).entries() {
            let text = node.peek().unwrap_or_default();
            all.retain(|it| it.0 != *key);
            all.push((
                key.clone(),
                node.clone(),
                if is_encoded {
                    text::base64(&text)
                } else {
                    Some(text.into_bytes())
                },
            ));
        }
    }
    all
}
