//! The `analysis` of a rollout step, and its validation. `analysis_run.rs` runs it.

use kelson_sdk::{Amount, Problem, Span, field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::spec::Ports;

/// The soak of a step that has an analysis and sets none.
pub(crate) const DEFAULT_SOAK: Span = Span(60_000);

/// How the new version is compared with the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(description = "")]
pub struct Analysis {
    /// Tolerated increase of the error rate, in percentage points: "0.5%".
    pub max_error_rate_increase: String,
    /// Tolerated increase of the mean latency, relative to the old version's. 10ms more is always
    /// tolerated.
    pub max_latency_increase: String,
    /// Requests that each version needs before the step can pass.
    #[schemars(range(min = 20))]
    pub min_requests: u32,
    /// How long requests are ignored after the new tasks have become available.
    pub warm_up: Span,
}

impl Default for Analysis {
    fn default() -> Self {
        Self {
            max_error_rate_increase: "1%".to_owned(),
            max_latency_increase: "50%".to_owned(),
            min_requests: 100,
            warm_up: Span(10_000),
        }
    }
}

/// Parses a percentage with up to two decimals, in parts per million.
pub(crate) fn parse_ppm(text: &str) -> Option<u32> {
    let number = text.strip_suffix('%')?;
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let ppm = format!("{whole}{decimals:0<4}").parse().ok();
    ppm.filter(|_| decimals.len() <= 2)
}

/// Checks the tolerances, that each analysis has two versions with traffic to compare, and that
/// each canary fits within `max`, the autoscaler's upper bound.
pub(crate) fn check(spec: &Manifest, max: Option<u64>, problems: &mut Vec<Problem>) {
    let is_zero = |amount| matches!(amount, Amount::Count(0) | Amount::Percent(0));
    let is_exclusive = spec.template.has_volumes
        || !Ports::from_manifest(spec).fixed.is_empty()
        || is_zero(spec.update.max_surge);
    let has_ports =
        !spec.task.ports.is_empty() || spec.sidecars.iter().any(|it| !it.task.ports.is_empty());
    let mut is_replaced = false;
    for (place, step) in spec.update.steps.iter().enumerate() {
        is_replaced |= step.share == Amount::Percent(100) && !step.keep_old;
        let is_split = step.is_partial() && !is_zero(step.share) && !step.keep_old;
        if max == Some(1) && (is_split || step.analysis.is_some()) {
            let message = "this step needs an instance of each version, but autoscale.max is 1: \
                           raise max to 2, or remove the step";
            problems.push(Problem::new(field!(update.steps[place]), message));
        }
        let Some(analysis) = &step.analysis else {
            continue;
        };
        let at = field!(update.steps[place].analysis);
        for (name, text, max) in [
            (
                field!(maxErrorRateIncrease),
                &analysis.max_error_rate_increase,
                100,
            ),
            (
                field!(maxLatencyIncrease),
                &analysis.max_latency_increase,
                10_000,
            ),
        ] {
            if !parse_ppm(text).is_some_and(|it| (1..=max * 10_000).contains(&it)) {
                let message =
                    format!("must be a percentage from 0.01% to {max}%, with at most two decimals");
                problems.push(Problem::new(name, message).within(&at));
            }
        }
        let obstacle = if !has_ports {
            "a Service without ports gets no requests to compare: use gates instead"
        } else if step.hold_traffic == Some(true) {
            "with holdTraffic, the new version gets no requests to compare: move the analysis to \
             a following step with keepOld"
        } else if is_zero(step.share) {
            "a share of 0 starts no new task to compare: raise it"
        } else if is_replaced {
            "a share of 100% leaves no old task to compare with: lower it, or add keepOld"
        } else if is_exclusive && max.is_none() && spec.instances == 1 {
            "with volumes, a fixed port or maxSurge: 0, one instance cannot run both versions: \
             add an instance, or use gates instead"
        } else {
            continue;
        };
        problems.push(Problem::new(at, obstacle));
    }
}
