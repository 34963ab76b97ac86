//! Implements `after`: the state that each workload publishes, and how it gates its dependents.

use kelson_sdk::Work;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::outputs::{self, MAX_PARAMETER_BYTES, Values};
use crate::policy::{MAX_PARAMETERS, Policy};
use crate::run::{Outcome, Verdict};

/// Maximum ancestors searched for a dependency cycle.
const MAX_ANCESTORS: usize = 32;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Parent {
    /// The dependency, such as Job/extract or CronJob/nightly.
    #[schemars(extend("format" = "workload"))]
    pub(crate) workload: String,
    /// The required result of its latest run.
    #[serde(default)]
    pub(crate) when: When,
    /// Outputs of that run to pass to tasks as environment variables of the same names.
    #[serde(default)]
    #[schemars(length(max = MAX_PARAMETERS), inner(length(max = 64)))]
    pub(crate) outputs: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum When {
    #[default]
    Succeeded,
    Failed,
    Ended,
}

/// The state that dependents can read.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PublishedState {
    /// The generation that it describes.
    pub(crate) generation: u64,
    /// Whether a run is active or queued. The kernel reads it before a move between clusters.
    pub(crate) is_busy: bool,
    /// Whether a run requested by a CronJob's `trigger` is active or queued.
    #[serde(default)]
    pub(crate) is_triggered: bool,
    pub(crate) hold: Option<Hold>,
    /// The dependencies in its manifest.
    pub(crate) after: Vec<String>,
    pub(crate) last: Option<LastRun>,
}

/// The last finished run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LastRun {
    /// The number of finished runs, including this one.
    pub(crate) count: u64,
    pub(crate) run: u64,
    pub(crate) template_id: u64,
    pub(crate) verdict: Verdict,
    pub(crate) outputs: Values,
}

/// Why a run has not started, with the dependency concerned. Later variants take precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Hold {
    Suspended,
    Waits(String),
    /// The dependency does not exist.
    Misses(String),
    /// The dependency did not fail, but its outcome does not match `when`.
    Skipped(String),
    /// The dependency has failed.
    Blocked(String),
    /// The dependency is part of a cycle.
    Circle(String),
}

impl Parent {
    /// Returns the dependency's ID, its number of finished runs and whether the last matches
    /// `when`. `None` if it does not exist.
    pub(crate) fn runs(&self, work: &mut Work<'_, '_>) -> Option<(u64, u64, bool)> {
        let (row, published) = work.published::<PublishedState>(&self.workload)?;
        let Some(last) = published.and_then(|it| it.last) else {
            return Some((row.id, 0, false));
        };
        let fits = match self.when {
            When::Succeeded => last.verdict.outcome == Outcome::Succeeded,
            When::Failed => last.verdict.outcome != Outcome::Succeeded,
            When::Ended => true,
        };
        Some((row.id, last.count, fits))
    }

    /// Why this dependency keeps a Job from starting, if it does.
    pub(crate) fn hold(&self, work: &mut Work<'_, '_>) -> Option<Hold> {
        let name = self.workload.clone();
        let Some((row, published)) = work.published::<PublishedState>(&name) else {
            return Some(Hold::Misses(name));
        };
        // Ignore an older generation's state, since it may be about to run again.
        let published = published.filter(|it| it.generation == row.generation);
        if !name.starts_with("Job/") {
            // A CronJob may run again, so it never blocks for good. Wait for a run that git
            // triggered.
            let is_over = published.is_some_and(|it| !it.is_triggered);
            let fits = is_over && self.runs(work).is_some_and(|(.., fits)| fits);
            return (!fits).then_some(Hold::Waits(name));
        }
        let published = published.filter(|it| !it.is_busy);
        let has_succeeded = match published.map(|it| (it.hold, it.last)) {
            Some((None, Some(last))) => Some(last.verdict.outcome == Outcome::Succeeded),
            Some((Some(Hold::Blocked(_)), _)) => Some(false),
            Some((Some(Hold::Skipped(_)), _)) => None,
            Some((
                Some(Hold::Suspended | Hold::Waits(_) | Hold::Misses(_) | Hold::Circle(_)) | None,
                _,
            ))
            | None => {
                return Some(Hold::Waits(name));
            }
        };
        match (self.when, has_succeeded) {
            (When::Ended, _) | (When::Succeeded, Some(true)) | (When::Failed, Some(false)) => None,
            (When::Succeeded, Some(false)) => Some(Hold::Blocked(name)),
            (When::Succeeded | When::Failed, _) => Some(Hold::Skipped(name)),
        }
    }
}

/// Finds an ancestor that depends on this workload.
pub(crate) fn find_cycle(policy: &Policy, work: &mut Work<'_, '_>) -> Option<Hold> {
    let parents = policy
        .after
        .iter()
        .map(|it| (it.workload.clone(), it.workload.clone()));
    // Each ancestor with the workload that names it.
    let mut all: Vec<(String, String)> = parents.collect();
    for index in 0..MAX_ANCESTORS {
        let (name, named_by) = all.get(index)?.clone();
        let Some((row, published)) = work.published::<PublishedState>(&name) else {
            continue;
        };
        if row.id == work.row.id {
            return Some(Hold::Circle(named_by));
        }
        for next in published.into_iter().flat_map(|it| it.after) {
            if all.len() < MAX_ANCESTORS && all.iter().all(|(known, _)| *known != next) {
                all.push((next, name.clone()));
            }
        }
    }
    None
}

/// Adds the dependencies' outputs to a run's parameters. Explicit parameters take precedence.
///
/// # Errors
/// An output is missing, or the parameters exceed their limits.
pub(crate) fn take_outputs(
    parameters: &mut Values,
    policy: &Policy,
    work: &mut Work<'_, '_>,
) -> Result<(), String> {
    for parent in policy.after.iter().filter(|it| !it.outputs.is_empty()) {
        let published = work.published::<PublishedState>(&parent.workload);
        let last = published.and_then(|(_, published)| published?.last);
        let mut available = last.map(|last| last.outputs).unwrap_or_default();
        for name in &parent.outputs {
            let value = parameters.remove(name).or_else(|| available.remove(name));
            let missing = || format!("{} has no output {name}", parent.workload);
            parameters.insert(name.clone(), value.ok_or_else(missing)?);
        }
    }
    check_size(parameters)
}

/// # Errors
/// The parameters exceed a run's count or size limit.
pub(crate) fn check_size(parameters: &Values) -> Result<(), String> {
    if parameters.len() > MAX_PARAMETERS || outputs::bytes_of(parameters) > MAX_PARAMETER_BYTES {
        return Err(format!(
            "a run can have at most {MAX_PARAMETERS} parameters, of {MAX_PARAMETER_BYTES} \
             bytes in total"
        ));
    }
    Ok(())
}
