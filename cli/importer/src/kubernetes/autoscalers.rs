//! HorizontalPodAutoscalers of `autoscaling/v1`, `v2` and its beta versions.

use kelson_model::autoscale::Autoscale;

use super::objects::{Object, Objects};
use crate::text;
use crate::tree::Node;
use crate::workload::{Application, Workload};
use crate::yaml::{Fields, Yaml, map};

/// The target of an autoscaler without metrics.
const DEFAULT_CPU_PERCENT: u64 = 80;
const MAX_CPU_PERCENT: u64 = 9999;
const DEFAULT_STABILIZATION_SECONDS: f64 = 300.0;

/// A metric's target in percent of the main container's CPU request.
fn cpu_percent(metric: &Node, workload: &Workload) -> Option<u64> {
    let source = metric.first(&["resource", "containerResource"]);
    let container = source.get("container").peek();
    let is_sidecar = container.is_some_and(|name| {
        workload
            .sidecars
            .iter()
            .any(|it| it.name == text::name(&name))
    });
    if is_sidecar || !source.get("name").is(&["cpu"]) {
        return None;
    }
    let percent = source
        .first(&["target.averageUtilization", "targetAverageUtilization"])
        .integer();
    percent.or_else(|| {
        let cpus = source
            .first(&["target.averageValue", "targetAverageValue"])
            .read(text::quantity)?;
        Some((cpus * 100.0 / workload.main.cpus?).round() as u64)
    })
}

/// The lowest CPU target. Reports the other metrics.
fn cpu_target(scaler: &Object, workload: &Workload, app: &mut Application) -> Option<u64> {
    let is_valid = |percent: &u64| (1..=MAX_CPU_PERCENT).contains(percent);
    let listed = scaler.node.get("spec.metrics");
    // Version 1 has its other metrics in an annotation.
    let annotated = scaler.annotation("autoscaling.alpha.kubernetes.io/metrics");
    let metrics = [listed.one_or_many(), annotated.one_or_many()].concat();
    let own = scaler.node.get("spec.targetCPUUtilizationPercentage");
    let default = (metrics.is_empty() && !own.exists()).then_some(DEFAULT_CPU_PERCENT);
    let mut targets = Vec::from_iter(own.integer().or(default).filter(is_valid));
    for metric in metrics {
        metric.accept();
        match cpu_percent(&metric, workload).filter(is_valid) {
            Some(percent) => targets.push(percent),
            None => {
                let message = format!(
                    "{} does not scale on this metric; replace it with autoscale.concurrency, requestsPerSecond or query",
                    workload.name
                );
                app.action(&metric, &message);
            }
        }
    }
    targets.into_iter().min()
}

/// The value of `autoscale`, or why there is none.
fn policy(
    scaler: &Object,
    min: u64,
    workload: &Workload,
    app: &mut Application,
) -> Result<Yaml, &'static str> {
    let spec = scaler.node.get("spec");
    let max = spec.get("maxReplicas").integer();
    let max = max.filter(|it| (min..=Autoscale::MAX_COUNT.into()).contains(it));
    let max = max.ok_or("maxReplicas is missing or out of range")?;
    if workload.instances == Some(0) {
        return Err("it has no replicas");
    }
    if workload
        .sidecars
        .iter()
        .chain([&workload.main])
        .any(|it| !it.volumes.is_empty())
    {
        return Err("each of its tasks has its own volume");
    }
    if spec
        .get("behavior.scaleDown.selectPolicy")
        .is(&["Disabled"])
        || spec.get("behavior.scaleUp.selectPolicy").is(&["Disabled"])
    {
        return Err("scaling cannot be disabled in one direction");
    }
    let cpu = cpu_target(scaler, workload, app).ok_or("only a CPU target can be converted")?;
    if workload.main.cpus.is_none_or(|it| it <= 0.0) {
        return Err("it has no CPU request");
    }
    if !workload.sidecars.is_empty() {
        app.note(
            &spec,
            &format!(
                "{} scales on the CPU usage of its main container alone",
                workload.name
            ),
        );
    }
    let window = spec
        .get("behavior.scaleDown.stabilizationWindowSeconds")
        .number();
    Ok(map! {
        "min" => min,
        "max" => max,
        "cpu" => format!("{cpu}%"),
        "scaleDownAfter" => text::duration(window.unwrap_or(DEFAULT_STABILIZATION_SECONDS).max(1.0)),
    })
}

/// Sets the initial count of a Service, and its `autoscale`.
pub(super) fn apply(
    object: &Object,
    objects: &Objects,
    workload: &mut Workload,
    app: &mut Application,
) {
    workload.instances = object.node.get("spec.replicas").integer();
    let scaler = objects.of_kind("HorizontalPodAutoscaler").find(|it| {
        let target = it.node.get("spec.scaleTargetRef");
        it.namespace == object.namespace
            && target.get("kind").is(&[&object.kind])
            && target.get("name").is(&[&object.name])
    });
    let Some(scaler) = scaler else {
        return;
    };
    scaler.node.reject("");
    scaler.node.get("spec.scaleTargetRef").accept();
    // CPU usage cannot scale from zero, so a minimum of 0 stays unconverted.
    let min = scaler
        .node
        .get("spec.minReplicas")
        .read(|it| it.parse::<u64>().ok().filter(|it| *it > 0))
        .unwrap_or(1);
    let count = workload
        .instances
        .map_or(min, |it| if it == 0 { 0 } else { it.max(min) });
    workload.instances = Some(count);
    match policy(scaler, min, workload, app) {
        Ok(policy) => workload.fields.set("autoscale", policy),
        Err(reason) => {
            scaler.node.accept();
            let message = format!(
                "{} is not autoscaled, because {reason}; check that `instances: {count}` is enough",
                workload.name
            );
            app.action(&scaler.node, &message);
        }
    }
}

/// Whether a workload can have more than one task.
pub(super) fn is_replicated(workload: &Workload) -> bool {
    workload.instances > Some(1) || workload.fields.field("autoscale") != Yaml::Null
}
