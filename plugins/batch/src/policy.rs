//! The run policy that Jobs and CronJobs share: parallelism, retries and success criteria.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Backoff, Field, Problem, Span, field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::dependencies::Parent;

/// Maximum indexes in a run.
pub(crate) const MAX_COMPLETIONS: u32 = 50_000;
/// Maximum concurrent tasks of a workload, over all its runs.
pub(crate) const MAX_PARALLEL: u32 = 2000;
/// Maximum size of a gang, whose launches and variables must fit in one turn.
const MAX_GANG_SIZE: u32 = 1000;
/// Maximum records in a history.
pub(crate) const MAX_HISTORY: u32 = 50;
/// Maximum parameters of a run.
pub(crate) const MAX_PARAMETERS: usize = 24;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Policy {
    /// Number of indexes in a run. Each needs one task to exit with status 0. KELSON_INDEX holds
    /// the zero-based index.
    #[schemars(range(min = 1, max = MAX_COMPLETIONS))]
    pub(crate) completions: u32,
    /// Maximum number of concurrent tasks in a run.
    #[schemars(range(min = 1, max = MAX_PARALLEL))]
    pub(crate) parallelism: u32,
    /// Gang-schedules the concurrent tasks, at most 1000. Retrying one also restarts those still
    /// running.
    pub(crate) together: bool,
    /// Number of retries for each index.
    #[schemars(range(max = 100))]
    pub(crate) retries: u32,
    /// Delays between retries.
    pub(crate) backoff: Backoff,
    /// Time limit for one task, after which it is stopped and fails.
    pub(crate) timeout: Option<Span>,
    /// Time limit for a run, including time spent pending.
    pub(crate) deadline: Option<Span>,
    /// Success criteria for a run. By default, all indexes must succeed.
    pub(crate) success: Success,
    /// Rules for failed tasks; the first match applies. By default, lost and stopped are ignored
    /// and other failures are retried.
    #[schemars(length(max = 32))]
    pub(crate) on_failure: Vec<Rule>,
    /// Jobs and CronJobs in the same namespace to wait for.
    #[schemars(length(max = 32))]
    pub(crate) after: Vec<Parent>,
    /// Number of runs kept for `kelson jobs history`.
    #[schemars(range(max = MAX_HISTORY))]
    pub(crate) history: u32,
    /// Suspends the workload. A Job stops its tasks and keeps its progress. A CronJob finishes
    /// active runs and skips new ones.
    pub(crate) suspend: bool,
    pub(crate) unreachable: Unreachable,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            completions: 1,
            parallelism: 1,
            together: false,
            retries: 3,
            backoff: Backoff::default(),
            timeout: None,
            deadline: None,
            success: Success::default(),
            on_failure: Vec::new(),
            after: Vec::new(),
            history: 10,
            suspend: false,
            unreachable: Unreachable::default(),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Success {
    /// Number of indexes that must succeed. Defaults to all, or only those in `indexes` if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_COMPLETIONS))]
    pub(crate) at_least: Option<u32>,
    /// Indexes that must succeed. Changes apply from the next run.
    #[schemars(length(max = 100))]
    pub(crate) indexes: Vec<u32>,
    /// Whether remaining indexes are stopped or run to completion once the run's result is decided.
    pub(crate) others: Others,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Others {
    #[default]
    End,
    Finish,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rule {
    /// Matches any of these exit codes.
    #[serde(default)]
    #[schemars(length(max = 255), inner(range(min = 1, max = 255)))]
    exit_codes: Vec<i32>,
    /// Matches any of these causes: exit, signal or failed start (crash), memory limit, timeout,
    /// health check, node loss, drain or preemption (lost), `kelson stop` (stopped).
    #[serde(default)]
    #[schemars(length(max = 7))]
    causes: Vec<Cause>,
    /// The action: retry, retry without counting the attempt (ignore), fail the index, or fail the
    /// run.
    then: Then,
}

/// The cause of a task failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Cause {
    Exit,
    Crash,
    OutOfMemory,
    Timeout,
    Unhealthy,
    Lost,
    Stopped,
}

/// The action to take after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Then {
    Retry,
    Ignore,
    FailIndex,
    FailRun,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Unreachable {
    /// Delay before retrying the index elsewhere: at least 10s, which requires `tasks: fence`, or
    /// never, to wait for `kelson agents gone`.
    replace_after: String,
    tasks: String,
}

impl Default for Unreachable {
    fn default() -> Self {
        Self {
            replace_after: "never".to_owned(),
            tasks: "keep".to_owned(),
        }
    }
}

impl Policy {
    /// The action for a task that failed with this cause and exit code.
    pub(crate) fn action_for(&self, cause: Cause, exit_code: Option<i32>) -> Then {
        let code = exit_code.filter(|_| cause == Cause::Exit);
        let fits = |rule: &&Rule| {
            rule.causes.contains(&cause) || code.is_some_and(|it| rule.exit_codes.contains(&it))
        };
        let default_action = match cause {
            Cause::Lost | Cause::Stopped => Then::Ignore,
            Cause::Exit | Cause::Crash | Cause::OutOfMemory | Cause::Timeout | Cause::Unhealthy => {
                Then::Retry
            }
        };
        self.on_failure
            .iter()
            .find(fits)
            .map_or(default_action, |it| it.then)
    }

    /// Maximum number of concurrent tasks in a run.
    pub(crate) fn width(&self) -> u32 {
        self.parallelism.min(self.completions)
    }

    /// The environment variables that its tasks receive.
    pub(crate) fn variables(&self) -> Vec<&str> {
        let outputs = self.after.iter().flat_map(|parent| &parent.outputs);
        let own = ["KELSON_INDEX", "KELSON_RUN", "KELSON_TRY"];
        own.into_iter().chain(outputs.map(String::as_str)).collect()
    }

    /// Validates the policy. `whole` is the full specification, including the task.
    pub(crate) fn problems(&self, whole: &Value) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            self.backoff.problem(&field!(backoff)).into_iter().collect();
        let mut check = |is_invalid: bool, at: Field, message: &str| {
            problems.extend(is_invalid.then(|| Problem::new(at, message)));
        };
        check(
            self.together && self.width() > MAX_GANG_SIZE,
            field!(parallelism),
            &format!("at most {MAX_GANG_SIZE} tasks can start together"),
        );
        let volumes = whole.get("volumes").and_then(Value::as_array);
        check(
            self.together && volumes.is_some_and(|it| !it.is_empty()),
            field!(together),
            "tasks with volumes cannot be gang-scheduled, because each waits for its own agent: \
             remove this, or the volumes",
        );
        let (success, completions) = (&self.success, self.completions);
        check(
            success.at_least > Some(completions),
            field!(success.atLeast),
            &format!("is more than the {completions} completions"),
        );
        for (place, index) in success.indexes.iter().enumerate() {
            check(
                *index >= completions,
                field!(success.indexes[place]),
                &format!("index out of range: indexes start at 0, and there are {completions}"),
            );
        }
        for (at, span) in [
            (field!(timeout), self.timeout),
            (field!(deadline), self.deadline),
        ] {
            let message = "must be greater than zero; omit it for no limit";
            check(span == Some(Span(0)), at, message);
        }
        for (place, rule) in self.on_failure.iter().enumerate() {
            check(
                rule.exit_codes.is_empty() && rule.causes.is_empty(),
                field!(onFailure[place]),
                "matches no task: set exitCodes or causes",
            );
        }
        check(
            self.unreachable.replace_after != "never" && self.unreachable.tasks != "fence",
            field!(unreachable.replaceAfter),
            "an index could run twice while its first agent is unreachable: add `tasks: fence`, \
             or remove this",
        );
        let mut names = Vec::new();
        for (place, parent) in self.after.iter().enumerate() {
            let (kind, _) = parent.workload.split_once('/').unwrap_or_default();
            check(
                !matches!(kind, "Job" | "CronJob"),
                field!(after[place].workload),
                "must be Job/NAME or CronJob/NAME",
            );
            for (inner, name) in parent.outputs.iter().enumerate() {
                let at = field!(after[place].outputs[inner]);
                check(names.contains(&name), at.clone(), "is listed twice");
                check(
                    !crate::outputs::is_name(name),
                    at,
                    crate::outputs::NAME_RULE,
                );
                names.push(name);
            }
        }
        let limit_message = format!("takes more than {MAX_PARAMETERS} outputs");
        check(names.len() > MAX_PARAMETERS, field!(after), &limit_message);
        problems
    }
}
