//! The index of Kubernetes objects, and the workload kinds.

use super::{container, services, storage};
use crate::text::{self, duration};
use crate::tree::Node;
use crate::workload::{Application, Workload};
use crate::yaml::{Yaml, map};

const WORKLOADS: &[&str] = &[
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
            .map_or(default.to_owned(), |it| text::name(&it));
        let hooks = metadata.get("annotations").key("helm.sh/hook").peek();
        if let Some(hooks) = hooks.filter(|it| !it.contains("install") && !it.contains("upgrade")) {
            node.reject(&format!(
                "{kind} {name}: a Helm {hooks} hook must not run on deployment"
            ));
            return;
        }
        if !WORKLOADS.contains(&kind.as_str()) {
            // A use by a workload withdraws this.
            let is_known = [
                "Service",
                "Ingress",
                "ConfigMap",
                "Secret",
                "PersistentVolumeClaim",
            ]
            .contains(&kind.as_str());
            let why = if kind == "Service" && !node.get("spec.selector").exists() {
                "without a selector, its name does not resolve; give its clients the external address"
            } else if is_known {
                "no imported workload uses it"
            } else {
                "this kind is not converted"
            };
            node.reject(&format!("{kind} {name}: {why}"));
        }
        self.0.push(Object {
            kind,
            name,
            namespace,
            node: node.clone(),
        });
    }

    pub(super) fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Object> {
        self.0.iter().filter(move |it| it.kind == kind)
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

fn job(spec: &Node, fields: &mut Yaml) {
    let completions = spec.get("completions").integer();
    let parallelism = spec.get("parallelism").integer();
    // With either at zero, Kubernetes starts no pod.
    let is_idle = [completions, parallelism].contains(&Some(0));
    let parallelism = parallelism.filter(|it| *it > 1);
    fields.set(
        "completions",
        completions.or(parallelism).filter(|it| *it > 1),
    );
    fields.set("parallelism", parallelism);
    fields.set(
        "retries",
        spec.get("backoffLimit").integer().unwrap_or(6).min(100),
    );
    fields.set(
        "deadline",
        spec.get("activeDeadlineSeconds").number().map(duration),
    );
    let is_suspended = spec.get("suspend").is_true() || is_idle;
    fields.set("suspend", is_suspended.then_some(true));
    spec.get("completionMode").is(&["NonIndexed", "Indexed"]);
}

fn cron_job(spec: &Node, fields: &mut Yaml) {
    let mut zone = spec.get("timeZone").text();
    let mut schedule = spec.get("schedule").text().unwrap_or_default();
    if let Some((prefix, rest)) = schedule.clone().split_once(' ')
        && let Some((_, name)) = prefix.split_once("TZ=")
    {
        (zone, schedule) = (Some(name.to_owned()), rest.to_owned());
    }
    fields.set(
        "schedule",
        schedule
            .replace('?', "*")
            .replace("@midnight", "@daily")
            .replace("@annually", "@yearly"),
    );
    fields.set("timeZone", zone);
    let policy = spec
        .get("concurrencyPolicy")
        .text()
        .map_or("allow".to_owned(), |it| it.to_ascii_lowercase());
    fields.set("concurrency", Some(policy).filter(|it| it != "forbid"));
    fields.set(
        "startingDeadline",
        spec.get("startingDeadlineSeconds").number().map(duration),
    );
    fields.set(
        "history",
        spec.get("successfulJobsHistoryLimit")
            .integer()
            .map(|it| it.min(50)),
    );
    fields.set("suspend", spec.get("suspend").is_true().then_some(true));
    job(&spec.get("jobTemplate.spec"), fields);
}

fn update(spec: &Node) -> Yaml {
    let strategy = spec.first(&["strategy", "updateStrategy"]);
    let amount = |key: &str| {
        let node = strategy.get("rollingUpdate").get(key);
        node.integer()
            .map_or_else(|| node.text().into(), Yaml::from)
    };
    strategy.get("type").is(&["RollingUpdate"]);
    let mut update =
        map! {"maxSurge" => amount("maxSurge"), "maxUnavailable" => amount("maxUnavailable")};
    if strategy.get("type").is(&["Recreate"]) {
        update = map! {"maxSurge" => 0u64, "maxUnavailable" => "100%"};
    }
    update.set(
        "minHealthyTime",
        spec.get("minReadySeconds")
            .number()
            .filter(|it| *it > 0.0)
            .map(duration),
    );
    update
}

fn attribute(label: &str) -> String {
    match label {
        "kubernetes.io/hostname" => "machine".to_owned(),
        other => text::base_name(other).to_owned(),
    }
}

fn placement(pod: &Node, labels: &Node, workload: &mut Workload, app: &mut Application) {
    for (label, value) in pod.get("nodeSelector").entries() {
        if label.ends_with("kubernetes.io/os") && value.is(&["linux"]) {
            continue;
        }
        let attribute = attribute(label);
        app.action(
            value,
            &format!(
                "{} runs only on agents with the attribute {attribute}",
                workload.name
            ),
        );
        workload
            .constraints
            .push(map! {"attribute" => attribute, "is" => value.text()});
    }
    workload.constraints.extend(
        pod.get("nodeName")
            .text()
            .map(|it| map! {"attribute" => "machine", "is" => it}),
    );
    for term in pod
        .get("affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution")
        .items()
    {
        if workload.kind == "Service"
            && services::selects(&term.get("labelSelector.matchLabels"), labels)
        {
            term.get("labelSelector.matchLabels").accept();
            let key = term.get("topologyKey").text();
            workload
                .constraints
                .extend(key.map(|it| map! {"attribute" => attribute(&it), "unique" => true}));
        }
    }
}

/// Converts a workload, and returns it with its pods' labels.
fn workload(object: &Object, objects: &Objects, app: &mut Application) -> Option<(Workload, Node)> {
    let spec = object.node.get("spec");
    let template = match object.kind.as_str() {
        "Pod" => object.node.clone(),
        "CronJob" => spec.get("jobTemplate.spec.template"),
        _ => spec.get("template"),
    };
    let (pod, labels) = (template.get("spec"), template.get("metadata.labels"));
    let is_sidecar = |it: &&Node| it.get("restartPolicy").is(&["Always"]);
    let (containers, init) = (pod.get("containers"), pod.get("initContainers"));
    let Some((first, others)) = containers
        .items()
        .split_first()
        .filter(|_| !object.name.is_empty())
    else {
        app.error(&object.node, &format!("the {} has no name or no containers; if it is a patch, render it first (kustomize build)", object.kind));
        return None;
    };
    let sidecars = Vec::from_iter(others.iter().chain(init.items().iter().filter(is_sidecar)));
    let kind = match object.kind.as_str() {
        "Job" => "Job",
        "CronJob" => "CronJob",
        "DaemonSet" => "Daemon",
        "StatefulSet" if sidecars.is_empty() => "Stateful",
        "Pod" if sidecars.is_empty() && pod.get("restartPolicy").is(&["Never", "OnFailure"]) => {
            "Job"
        }
        _ => "Service",
    };
    let context = container::Pod {
        object,
        objects,
        spec: &pod,
        labels: &labels,
        kind,
    };
    let mut main = context.task(first, false, app);
    (main.name, main.at) = (text::name(&object.name), object.node.clone());
    let mut workload = Workload::new(kind, &object.namespace, main);
    let mut nodes = vec![first.clone()];
    for node in sidecars {
        if kind == "Service" {
            workload.sidecars.push(context.task(node, false, app));
            nodes.push(node.clone());
        } else {
            node.reject(&format!("a {kind} has no sidecars"));
        }
    }
    for node in init.items().iter().filter(|it| !is_sidecar(it)) {
        workload.init.push(context.task(node, true, app));
        nodes.push(node.clone());
    }
    storage::mount(&context, &nodes, &mut workload, app);
    match kind {
        "Job" if object.kind == "Pod" => workload.fields.set(
            "retries",
            pod.get("restartPolicy").is(&["Never"]).then_some(0u64),
        ),
        "Job" => job(&spec, &mut workload.fields),
        "CronJob" => cron_job(&spec, &mut workload.fields),
        "Stateful" => {}
        _ => workload.fields.set("update", update(&spec)),
    }
    if object.kind == "StatefulSet" && kind == "Service" {
        app.action(&object.node, &format!("{} has sidecars, so it became a Service: it keeps its volumes, but not its pods' host names", object.name));
    }
    if matches!(kind, "Service" | "Stateful") {
        workload.instances = spec.get("replicas").integer();
    }
    pod.get("restartPolicy").is(if kind.ends_with("Job") {
        &["Never", "OnFailure"]
    } else {
        &["Always"]
    });
    pod.accept_defaults(&[
        ("dnsPolicy", "ClusterFirst"),
        ("schedulerName", "default-scheduler"),
        ("automountServiceAccountToken", "false"),
    ]);
    placement(&pod, &labels, &mut workload, app);
    // Selectors and pod labels are replaced by references by name.
    spec.get("selector").accept();
    labels.accept();
    template.get("metadata.name").accept();
    template.get("metadata.creationTimestamp").accept();
    Some((workload, labels))
}

pub(crate) fn convert(documents: &[Node], app: &mut Application) {
    let mut objects = Objects::default();
    documents
        .iter()
        .for_each(|it| objects.add(it, &app.namespace));
    let sources = Vec::from_iter(
        objects
            .0
            .iter()
            .filter(|it| WORKLOADS.contains(&it.kind.as_str())),
    );
    if !documents
        .first()
        .is_some_and(|it| app.has_capacity(sources.len(), it))
    {
        return;
    }
    let mut workloads = Vec::new();
    for object in sources {
        workloads.extend(workload(object, &objects, app));
    }
    services::connect(&objects, &mut workloads, app);
    workloads.into_iter().for_each(|it| app.push(it.0));
}
