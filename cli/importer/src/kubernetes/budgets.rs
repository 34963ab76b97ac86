//! PodDisruptionBudgets. A Service has one budget for rollouts, drains and preemption.

use super::objects::{Object, Objects};
use super::selector;
use crate::workload::{Application, Workload};
use crate::yaml::{Fields, Yaml};

/// A number of tasks, or a percentage of `total` that is rounded up.
fn count(text: &str, total: u64) -> Option<u64> {
    match text.strip_suffix('%') {
        Some(percent) => Some(total.saturating_mul(percent.parse().ok()?).div_ceil(100)),
        None => text.parse().ok(),
    }
}

/// Lowers `update.maxUnavailable` to what the workload's budgets allow.
pub(super) fn apply(
    object: &Object,
    objects: &Objects,
    workload: &mut Workload,
    app: &mut Application,
) {
    let total = workload.instances.unwrap_or(1);
    for budget in objects.of_kind("PodDisruptionBudget") {
        let (spec, pods) = (budget.node.get("spec"), budget.node.get("spec.selector"));
        if budget.namespace != object.namespace
            || !pods.exists()
            || !selector::matches(&pods, &object.pod_labels())
        {
            continue;
        }
        budget.node.reject("");
        let read = |key| spec.get(key).read(|it| count(it, total));
        let allowed = read("maxUnavailable")
            .unwrap_or_else(|| total.saturating_sub(read("minAvailable").unwrap_or(0)));
        let current = match workload.fields.field("update").field("maxUnavailable") {
            Yaml::Number(number) => count(&number.to_string(), total).unwrap_or(total),
            Yaml::String(text) => count(&text, total).unwrap_or(total),
            _ => 0,
        };
        if current.min(total) <= allowed {
            continue;
        }
        if allowed == 0 || object.node.get("spec.strategy.type").is(&["Recreate"]) {
            let message = format!(
                "rollouts of {} exceed its disruption budget of {allowed}, and so can drains and preemption; check update.maxUnavailable",
                workload.name
            );
            app.action(&spec, &message);
        } else {
            workload.fields.set_in("update", "maxUnavailable", allowed);
        }
    }
}
