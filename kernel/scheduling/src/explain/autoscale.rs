//! Explains the count of an autoscaled workload.

use kelson_model::autoscale::{AutoscaleStatus, ScaleMetric};
use kelson_model::view::Explanation;
use kelson_state::report::line;

use crate::autoscale::{Evaluation, Hold};

/// The reason of the condition, and of the line, for metrics that cannot be measured.
pub const METRICS_MISSING: &str = "MetricsMissing";

/// Describes the bounds, the load, the last decision and what holds the count. An idle workload
/// has no `latest` evaluation.
pub fn explain_autoscale(
    status: &AutoscaleStatus,
    latest: Option<&Evaluation>,
) -> Vec<Explanation> {
    let AutoscaleStatus {
        min,
        max,
        count,
        since,
        ..
    } = status;
    let mut summary = vec![format!("the count is {count} (min {min}, max {max})")];
    summary.extend(
        latest
            .iter()
            .flat_map(|it| &it.inputs)
            .map(ToString::to_string),
    );
    let mut lines = vec![line("Autoscaled", summary.join("; "))];
    lines.extend(
        status
            .last_decision
            .iter()
            .map(|it| line("LastScaled", format!("at {since}, {it}"))),
    );
    let missing = match latest {
        Some(latest) => latest.missing.as_ref(),
        None => status.condition.as_ref().map(|it| &it.message),
    };
    lines.extend(missing.map(|it| line(METRICS_MISSING, format!("the count is held: {it}"))));
    let hold = latest.and_then(|it| it.hold);
    let hold = hold.filter(|it| missing.is_none() || !matches!(it, Hold::Uncertain(_)));
    lines.extend(hold.map(|it| explain_hold(it, *count)));
    lines
}

fn explain_hold(hold: Hold, count: u32) -> Explanation {
    match hold {
        Hold::AtMax(wanted) => line(
            "AtMax",
            format!("the load needs {wanted} tasks; raise spec.autoscale.max"),
        ),
        Hold::WaitingForTasks(ready) => line(
            "WaitingForTasks",
            format!("scaling waits for tasks to become ready ({ready} of {count})"),
        ),
        Hold::Backlog => line(
            "DrainingBacklog",
            "requests piled up while tasks were starting; the count rises unless they drain",
        ),
        Hold::Uncertain(ScaleMetric::Cpu) => line(
            "WarmingUp",
            "the CPU usage of new tasks does not count yet, since it may be start-up load",
        ),
        Hold::Uncertain(metric) => line(
            "WarmingUp",
            format!("waiting for the first value of {metric}"),
        ),
        Hold::Stabilizing(remaining) => {
            let seconds = remaining.0.div_ceil(1000).max(1);
            line(
                "ScaleDownPending",
                format!("the count drops in about {seconds} s if the load stays low"),
            )
        }
    }
}
