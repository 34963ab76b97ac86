//! The response of `GET /v1/metrics/recommendations`, and the rules that propose requests.
//!
//! *Guarantees*: a proposed memory request is never below the observed peak, and no proposal
//! exceeds an explicit limit.

use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::template::TaskTemplate;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::history::Profile;
use crate::report::MissingNode;

const CPU_HEADROOM_PERCENT: u64 = 15;
const CPU_UNIT: u64 = 10;
const MEMORY_HEADROOM_PERCENT: u64 = 25;
const OOM_HEADROOM_PERCENT: u64 = 50;
const MEMORY_UNIT: u64 = 16 << 20;
/// Leaves room for start-up, command checks and `kelson exec`, which samples rarely catch.
const MIN_MEMORY: u64 = 32 << 20;

/// Proposed requests.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Recommendations {
    /// One for each task template.
    pub items: Vec<Recommendation>,
    /// The nodes whose history is not included.
    pub missing: Vec<MissingNode>,
}

/// The requests that one task template should have, with the evidence.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Recommendation {
    /// The workload.
    pub workload: ObjectKey,
    /// The source that manages it.
    pub source: Option<String>,
    /// The template's JSON pointer in the manifest: `/spec` or `/spec/sidecars/0`.
    pub path: String,
    /// The name of a sidecar, action or group.
    pub name: Option<String>,
    /// For how long its tasks were observed.
    pub history_seconds: u64,
    /// The number of measurements.
    pub samples: u64,
    /// CPU, in thousandths of a core.
    pub milli_cpus: RequestAdvice,
    /// Memory.
    pub memory_bytes: RequestAdvice,
    /// Why a request does not follow the usage.
    pub notes: Vec<String>,
}

/// The advice for one resource.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct RequestAdvice {
    /// The current request.
    pub requested: u64,
    /// The usage of one task: the 95th percentile of CPU, or the peak of memory.
    pub observed: u64,
    /// Null if the request should stay.
    pub recommended: Option<u64>,
}

/// What is known about a template besides its usage.
#[derive(Debug, Clone, Copy, Default)]
pub struct Constraints {
    /// The history that a proposal needs.
    pub min_seconds: u64,
    /// Whether some node's history is missing.
    pub is_partial: bool,
    /// Whether an autoscaler's target is relative to the CPU request.
    pub scales_on_cpu: bool,
    /// Why the samples may have missed the memory peak.
    pub hidden_peak: Option<&'static str>,
    /// The highest memory limit at which one of its tasks was killed.
    pub oom_limit: Option<u64>,
}

/// Returns the advice for CPU and for memory, and the notes.
pub fn advise(
    template: &TaskTemplate,
    profile: &Profile,
    constraints: Constraints,
) -> ([RequestAdvice; 2], Vec<String>) {
    let mut notes = Vec::new();
    let mut cpu = RequestAdvice::new(template.resources.cpus.0, profile.cpu_p95());
    let mut memory = RequestAdvice::new(template.resources.memory.0, profile.peak_memory());
    if profile.samples() == 0 || profile.seconds() < constraints.min_seconds {
        let [has, needs] =
            [profile.seconds(), constraints.min_seconds].map(|it| Millis(it.saturating_mul(1000)));
        notes.push(format!(
            "the history is too short: {has} of the required {needs}"
        ));
    } else {
        cpu.propose(padded(cpu.observed, CPU_HEADROOM_PERCENT, CPU_UNIT).max(CPU_UNIT));
        memory
            .propose(padded(memory.observed, MEMORY_HEADROOM_PERCENT, MEMORY_UNIT).max(MIN_MEMORY));
    }
    if constraints.scales_on_cpu && cpu.recommended.take().is_some() {
        notes.push("cpus stays, because the target of autoscale.cpu is relative to it".to_owned());
    }
    if let Some(limit) = constraints.oom_limit {
        notes.push(format!("a task ran out of memory at {}", Bytes(limit)));
        memory.cancel_decrease();
        if template.memory_limit().is_some_and(|it| it.0 <= limit) {
            let needed = limit.max(memory.observed);
            memory.propose(padded(needed, OOM_HEADROOM_PERCENT, MEMORY_UNIT));
        }
    }
    if let Some(why) = constraints.hidden_peak
        && memory.cancel_decrease()
    {
        notes.push(format!("memory is not lowered, because {why}"));
    }
    if constraints.is_partial && [cpu.cancel_decrease(), memory.cancel_decrease()].contains(&true) {
        notes.push("nothing is lowered, because a node's history is missing".to_owned());
    }
    if let Some(wanted) = cpu.cancel_above(template.cpu_limit().map(|it| it.0)) {
        notes.push(format!(
            "raise limits.cpus to at least {}",
            MilliCpus(wanted)
        ));
    }
    let limit = template.limits.memory.and(template.memory_limit());
    if let Some(wanted) = memory.cancel_above(limit.map(|it| it.0)) {
        notes.push(format!("raise limits.memory to at least {}", Bytes(wanted)));
    }
    ([cpu, memory], notes)
}

fn padded(amount: u64, percent: u64, unit: u64) -> u64 {
    amount
        .saturating_mul(100 + percent)
        .div_ceil(100)
        .next_multiple_of(unit)
}

impl RequestAdvice {
    fn new(requested: u64, observed: u64) -> Self {
        Self {
            requested,
            observed,
            recommended: None,
        }
    }

    /// A change of up to a tenth is not worth a rollout.
    fn propose(&mut self, amount: u64) {
        self.recommended =
            (amount.abs_diff(self.requested) > self.requested / 10).then_some(amount);
    }

    fn cancel_decrease(&mut self) -> bool {
        self.recommended
            .take_if(|it| *it < self.requested)
            .is_some()
    }

    fn cancel_above(&mut self, limit: Option<u64>) -> Option<u64> {
        self.recommended
            .take_if(|it| limit.is_some_and(|limit| *it > limit))
    }
}
