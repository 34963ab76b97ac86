//! Decides a count from readings.
//!
//! *Flow:* the count rises immediately to what the highest metric needs, and falls to the peak need
//! of the last `scaleDownAfter`. *Guarantees:* both directions use the same signal, so a load whose
//! peak recurs within that window causes no decisions. Time without complete readings counts as
//! needing every task. *Assumes:* an evaluation after each sample, and about once per second.

use std::collections::VecDeque;

use kelson_model::autoscale::{Autoscale, ScaleDecision, ScaleInput, ScaleMetric, ScaleReason};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

use super::growth::GrowthLimit;
use super::reading::Reading;

/// The window of a policy that sets none.
pub const DEFAULT_SCALE_DOWN_AFTER: Millis = Millis(15_000);
/// A shorter window could fall between two samples.
const MIN_WINDOW: Millis = Millis(1000);
/// A reduction by less than a quarter is probably noise, and waits for this many windows.
const SMALL_STEP_WINDOWS: u64 = 3;
/// A longer time between two evaluations counts as unobserved.
const MAX_PAUSE: Millis = Millis(5000);

/// A workload at one moment.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// Its count, which is within the policy's bounds.
    pub count: u32,
    /// Its ready tasks on reachable nodes, of all versions.
    pub ready: u32,
    /// Its tasks on unreachable nodes. They use up the count, but may serve nothing.
    pub unreachable: u32,
    /// One for each metric.
    pub readings: Vec<Reading>,
}

/// Why the count differs from what the metrics call for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// The load needs this many tasks, which exceeds `max`.
    AtMax(u32),
    /// Only this many tasks are ready.
    WaitingForTasks(u32),
    /// Requests that piled up while tasks were missing may still be draining.
    Backlog,
    /// The load may be higher than this metric shows.
    Uncertain(ScaleMetric),
    /// The count drops after this time, if the load stays as it is.
    Stabilizing(Millis),
}

/// The result of one evaluation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evaluation {
    /// The change to make. The inputs of a scale-down are those of the window's peak.
    pub decision: Option<ScaleDecision>,
    /// Why the count does not change further.
    pub hold: Option<Hold>,
    /// The current values.
    pub inputs: Vec<ScaleInput>,
    /// Which metrics are missing, and why.
    pub missing: Option<String>,
}

/// The last time that a count was needed.
#[derive(Debug)]
struct Peak {
    at: ClusterTime,
    count: u32,
    inputs: Vec<ScaleInput>,
}

/// The history behind one workload's decisions. A new one observes a whole window before it
/// scales down.
#[derive(Debug, Default)]
pub struct Scaler {
    /// Oldest first, with strictly decreasing counts.
    peaks: VecDeque<Peak>,
    growth: GrowthLimit,
}

impl Scaler {
    /// Evaluates an observation. A decision takes effect through the count of a later one, so it
    /// can be lost without harm.
    pub fn evaluate(
        &mut self,
        now: ClusterTime,
        policy: &Autoscale,
        seen: &Observation,
    ) -> Evaluation {
        let (count, ready) = (seen.count, seen.ready);
        let inputs = Vec::from_iter(seen.readings.iter().filter_map(Reading::input));
        let (need, hold) = self.need(now, policy, seen, &inputs);
        let need = match need {
            0 => 0,
            _ => policy.clamp(need.saturating_add(seen.unreachable)),
        };
        let window = policy
            .scale_down_after
            .unwrap_or(DEFAULT_SCALE_DOWN_AFTER)
            .max(MIN_WINDOW);
        let delay = |to: u32| match u64::from(to) * 4 > u64::from(count) * 3 {
            true => Millis(window.0.saturating_mul(SMALL_STEP_WINDOWS)),
            false => window,
        };
        let is_observed = self
            .peaks
            .back()
            .is_some_and(|it| now.since(it.at) <= MAX_PAUSE);
        let kept = if is_observed { need } else { need.max(count) };
        self.peaks
            .retain(|it| it.count > kept && now.since(it.at).0 / SMALL_STEP_WINDOWS < window.0);
        self.peaks.push_back(Peak {
            at: now,
            count: kept,
            inputs: inputs.clone(),
        });

        let peak_of = |span: Millis| self.peaks.iter().find(|it| now.since(it.at) < span);
        let basis = match need > count {
            true => self.peaks.back(),
            false => peak_of(window)
                .and_then(|it| peak_of(delay(it.count)))
                .filter(|it| it.count < count),
        };
        let decision = basis.map(|it| ScaleDecision {
            from: count,
            to: it.count,
            reason: reason(seen, it.count),
            ready,
            inputs: it.inputs.clone(),
        });
        let to = basis.map_or(count, |it| it.count);
        let last_needed = self
            .peaks
            .iter()
            .rfind(|it| it.count >= to)
            .filter(|_| need < to);
        let remaining =
            last_needed.map(|it| Millis(delay(need).0.saturating_sub(now.since(it.at).0)));
        let describe = |it: &Reading| Some(format!("{}: {}", it.metric, it.error.as_ref()?));
        let errors = Vec::from_iter(seen.readings.iter().filter_map(describe));
        Evaluation {
            decision,
            hold: remaining.map(Hold::Stabilizing).or(hold),
            inputs,
            missing: (!errors.is_empty()).then(|| errors.join("; ")),
        }
    }

    /// The reachable tasks that this moment alone calls for.
    fn need(
        &mut self,
        now: ClusterTime,
        policy: &Autoscale,
        seen: &Observation,
        inputs: &[ScaleInput],
    ) -> (u32, Option<Hold>) {
        let (count, ready) = (seen.count.saturating_sub(seen.unreachable), seen.ready);
        let concurrency = inputs
            .iter()
            .find(|it| it.metric == ScaleMetric::Concurrency);
        self.growth
            .observe(now, count, ready, concurrency.map_or(0, |it| it.value));
        let limited = |it: &ScaleInput| {
            it.wanted
                .min(self.growth.limit(now, it.metric, count, ready))
        };
        // An idle task uses some CPU too, which must not keep the last one running.
        let is_load = |it: &&ScaleInput| !is_idle_cpu(it.metric, it.value, it.target);
        let need = policy.clamp(
            inputs
                .iter()
                .filter(is_load)
                .map(limited)
                .max()
                .unwrap_or(0),
        );
        let wanted = inputs
            .iter()
            .filter(is_load)
            .map(|it| it.wanted)
            .max()
            .unwrap_or(0);
        let possible = seen
            .readings
            .iter()
            .filter(|it| !is_idle_cpu(it.metric, it.upper_bound, it.target))
            .map(|it| (it.tasks_for(it.upper_bound), it.metric));
        if wanted > need {
            let hold = match (need == policy.max, ready < need) {
                (true, _) => Hold::AtMax(wanted),
                (false, true) => Hold::WaitingForTasks(ready),
                (false, false) => Hold::Backlog,
            };
            (need, Some(hold))
        } else if let Some((most, metric)) = possible.max().filter(|it| it.0 > need) {
            // If every task is unreachable, one takes over and restores the measurement.
            let held = count.max(seen.count.min(1));
            (need.max(most.min(held)), Some(Hold::Uncertain(metric)))
        } else if need == 0 && count > 0 && ready == 0 {
            // At zero it would be reported as healthy, although it may be unable to start.
            (1, Some(Hold::WaitingForTasks(ready)))
        } else {
            (need, None)
        }
    }
}

fn is_idle_cpu(metric: ScaleMetric, value: u64, target: u64) -> bool {
    metric == ScaleMetric::Cpu && value <= target / 2
}

fn reason(seen: &Observation, to: u32) -> ScaleReason {
    let from = seen.count;
    match (from, to) {
        (0, _) => ScaleReason::Activation,
        (_, 0) => ScaleReason::Idle,
        _ if to > from && to - from <= seen.unreachable => ScaleReason::Unreachable,
        _ if to > from.saturating_mul(2) => ScaleReason::Burst,
        _ => ScaleReason::Load,
    }
}
