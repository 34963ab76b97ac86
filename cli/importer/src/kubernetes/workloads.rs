//! The workload kinds, and the order of the conversion.

use std::collections::BTreeSet;

use super::container::Pod;
use super::objects::{Object, Objects, WORKLOADS, accept_metadata};
use super::{
    autoscalers, budgets, placement, policy, probes, security, selector, services, storage,
    unsupported,
};
use crate::text::{self, duration};
use crate::tree::Node;
use crate::workload::{Application, Dependency, Workload};
use crate::yaml::{Fields, IntoYaml, Yaml, map};

/// A workload with its source.
pub(super) type Converted<'a> = (Workload, &'a Object);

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
    spec.get("ttlSecondsAfterFinished").accept();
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
            .map_or_else(|| node.text().into_yaml(), Yaml::from)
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

/// A StatefulSet never runs two pods of one name, and never rolls back by itself.
fn stateful_set(spec: &Node, workload: &mut Workload, app: &mut Application) {
    let partition = spec.get("updateStrategy.rollingUpdate.partition").integer();
    if spec.get("updateStrategy.type").is(&["OnDelete"]) || partition.is_some_and(|it| it > 0) {
        let message = format!(
            "a change of {} restarts its tasks one at a time; to wait for you, add update.steps",
            workload.name
        );
        app.note(&spec.get("updateStrategy"), &message);
    }
    if spec.get("replicas").integer() > Some(1) {
        let message = format!(
            "the tasks of {} dial each other by address, which needs root agents across nodes",
            workload.name
        );
        app.note(&spec.get("replicas"), &message);
    }
    let mut rollout = map! {"maxSurge" => 0u64, "maxUnavailable" => 1u64, "onFailure" => "pause"};
    rollout.extend(&update(spec));
    let is_parallel = spec.get("podManagementPolicy").text().as_deref() == Some("Parallel");
    workload.fields.extend(&map! {
        "update" => rollout,
        "startOrder" => (!is_parallel).then_some("ordered"),
        "unreachable" => map! {"replaceAfter" => "never"},
    });
    spec.get("persistentVolumeClaimRetentionPolicy")
        .accept_defaults(&[("whenDeleted", "Retain"), ("whenScaled", "Retain")]);
}

/// Converts the containers. `running` starts with the main one.
fn tasks(
    pod: &Pod<'_>,
    running: &[Node],
    steps: &[Node],
    app: &mut Application,
) -> Option<Workload> {
    let (first, sidecars) = running.split_first()?;
    let mut main = pod.task(first, app);
    (main.name, main.at) = (pod.name.to_owned(), pod.object.node.clone());
    let mut workload = Workload::new(pod.kind, &pod.object.namespace, main);
    workload.sidecars = sidecars.iter().map(|it| pod.task(it, app)).collect();
    workload.init = steps.iter().map(|it| pod.task(it, app)).collect();
    // Init steps run within the main task's limit.
    let largest = workload
        .init
        .iter()
        .filter_map(|it| it.limits?.memory)
        .max();
    if let Some(limit) = workload
        .main
        .limits
        .as_mut()
        .and_then(|it| it.memory.as_mut())
    {
        *limit = largest.unwrap_or(0).max(*limit);
    }
    probes::convert(pod, running, &mut workload);
    storage::mount(pod, &[running, steps].concat(), &mut workload, app);
    Some(workload)
}

fn workload(
    object: &Object,
    name: &str,
    objects: &Objects,
    app: &mut Application,
) -> Option<Workload> {
    let (spec, template) = (object.node.get("spec"), object.template());
    let pod = template.get("spec");
    let mut running = pod.get("containers").items().to_vec();
    if running.is_empty() || object.name.is_empty() {
        app.error(&object.node, &format!("the {} has no name or no containers; if it is a patch, render it first (kustomize build)", object.kind));
        return None;
    }
    let kind = match object.kind.as_str() {
        "Job" => "Job",
        "CronJob" => "CronJob",
        "DaemonSet" => "Daemon",
        "Pod" if pod.get("restartPolicy").is(&["Never", "OnFailure"]) => "Job",
        _ => "Service",
    };
    if !kind.ends_with("Job") {
        running.sort_by_key(|it| it.get("ports").items().is_empty());
    }
    let (mut steps, regular) = (Vec::new(), running.len());
    for node in pod.get("initContainers").items() {
        if node.get("restartPolicy").is(&["Always"]) {
            running.push(node.clone());
        } else if !security::tunes_node(node, name, app) {
            if running.len() > regular {
                app.action(node, &format!("{name}: sidecars start after all init steps; check that this step needs none"));
            }
            steps.push(node.clone());
        }
    }
    if kind != "Service" {
        for node in running.split_off(1) {
            let container = node.get("name").text().unwrap_or_default();
            node.accept();
            app.hold(&object.namespace, name, &node, &format!("a {kind} has no sidecars, so the container {container} is left out; make it a workload of its own"));
        }
    }
    let slot = if running.len() > 1 {
        "${SERVICE_SLOT}"
    } else {
        "${KELSON_SLOT}"
    };
    let context = Pod {
        object,
        objects,
        spec: &pod,
        name,
        kind,
        slot,
    };
    let mut workload = tasks(&context, &running, &steps, app)?;
    match kind {
        "Job" if object.kind == "Pod" => workload.fields.set(
            "retries",
            pod.get("restartPolicy").is(&["Never"]).then_some(0u64),
        ),
        "Job" => job(&spec, &mut workload.fields),
        "CronJob" => cron_job(&spec, &mut workload.fields),
        _ if object.kind == "StatefulSet" => stateful_set(&spec, &mut workload, app),
        _ => {
            let mut rollout = update(&spec);
            rollout.set(
                "progressDeadline",
                spec.get("progressDeadlineSeconds").number().map(duration),
            );
            // Two servers must not open the same files.
            if storage::has_exclusive_claim(&context)
                && !spec.get("strategy.type").is(&["Recreate"])
            {
                rollout.extend(&map! {"maxSurge" => 0u64, "maxUnavailable" => 1u64});
            }
            workload.fields.set("update", rollout);
        }
    }
    if kind == "Service" {
        autoscalers::apply(object, objects, &mut workload, app);
        budgets::apply(object, objects, &mut workload, app);
    }
    pod.get("restartPolicy").is(if kind.ends_with("Job") {
        &["Never", "OnFailure"]
    } else {
        &["Always"]
    });
    pod.get("dnsPolicy")
        .is(&["ClusterFirst", "ClusterFirstWithHostNet"]);
    pod.accept_defaults(&[("schedulerName", "default-scheduler"), ("os.name", "linux")]);
    security::pod(&context, &mut workload, app);
    accept_metadata(&template.get("metadata"));
    for node in [
        spec.get("selector"),
        spec.get("revisionHistoryLimit"),
        pod.get("enableServiceLinks"),
        template.get("metadata.name"),
        template.get("metadata.creationTimestamp"),
    ] {
        node.accept();
    }
    Some(workload)
}

/// Helm runs the hooks of each phase by weight, and installs the rest after `pre-install`.
fn order_hooks(all: &mut [Converted<'_>], app: &mut Application) {
    let phases = |it: &Converted<'_>| {
        it.1.annotation("helm.sh/hook")
            .peek()
            .filter(|_| it.0.kind == "Job")
    };
    let rank = |it: &Converted<'_>| {
        let weight =
            it.1.annotation("helm.sh/hook-weight")
                .read(|it| it.parse::<i64>().ok());
        let phases = phases(it).filter(|it| it.contains("install"))?;
        Some((
            !phases.contains("pre-install"),
            weight.unwrap_or(0),
            it.0.name.clone(),
            it.0.namespace.clone(),
        ))
    };
    let hooks = BTreeSet::from_iter(all.iter().filter_map(rank));
    for it in all {
        if phases(it).is_some() && rank(it).is_none() {
            it.0.fields.set("suspend", true);
            app.action(
                &it.1.node,
                &format!(
                    "{} is suspended, because Helm runs it only in an upgrade; resume it for one",
                    it.0.name
                ),
            );
        }
        let previous = match rank(it) {
            Some(own) => hooks.range(..own).next_back(),
            None if it.1.annotation("helm.sh/hook").exists() => None,
            None => hooks.iter().rfind(|(is_after, ..)| !is_after),
        };
        if let Some((_, _, name, namespace)) = previous.cloned() {
            it.0.dependencies.push(Dependency {
                namespace,
                name,
                needs_health: true,
                at: it.1.node.clone(),
            });
        }
    }
}

/// A workload's name is a DNS name, so it yields to another kind or another workload's Service.
fn name_of(
    object: &Object,
    earlier: &[Converted<'_>],
    objects: &Objects,
    app: &mut Application,
) -> String {
    let is_namesake = |it: &&Object| it.name == object.name && it.namespace == object.namespace;
    let is_foreign = |service: &Object| {
        let is_selected =
            |it: &Object| selector::selects(&service.node.get("spec.selector"), &it.pod_labels());
        !is_selected(object) && objects.0.iter().any(is_selected)
    };
    if !earlier
        .iter()
        .any(|it| is_namesake(&it.1) && it.1.kind != object.kind)
        && !objects
            .of_kind("Service")
            .filter(is_namesake)
            .any(is_foreign)
    {
        return text::name(&object.name);
    }
    let name = text::name(&format!("{:.50}-{}", object.name, object.kind));
    app.note(
        &object.node,
        &format!(
            "{} {} is named {name}, because its name is taken",
            object.kind, object.name
        ),
    );
    name
}

pub(crate) fn convert(documents: &[Node], app: &mut Application) {
    let mut objects = Objects::default();
    documents
        .iter()
        .for_each(|it| objects.add(it, &app.namespace));
    let sources = Vec::from_iter(WORKLOADS.iter().flat_map(|it| objects.of_kind(it)));
    if !documents
        .first()
        .is_some_and(|it| app.has_capacity(sources.len(), it))
    {
        return;
    }
    let mut all = Vec::new();
    for object in sources {
        let name = name_of(object, &all, &objects, app);
        all.extend(workload(object, &name, &objects, app).map(|it| (it, object)));
    }
    order_hooks(&mut all, app);
    placement::convert(&mut all, app);
    services::connect(&objects, &mut all, app);
    policy::convert(&objects, &mut all, app);
    unsupported::report(&objects, &all, app);
    all.into_iter().for_each(|it| app.push(it.0));
}
