//! What manifests of both kinds say of a run: how many tasks, how often each is tried, and when the
//! run has succeeded.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Backoff, Field, Problem, Span, field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::after::Parent;

/// Most indexes of one run.
pub(crate) const MOST_COMPLETIONS: u32 = 50_000;
/// Most tasks of one workload at a time, of all its runs together.
pub(crate) const MOST_PARALLEL: u32 = 2000;
/// Most tasks that start together: their launches, with the variables of each, are one turn.
const MOST_TOGETHER: u32 = 1000;
/// Most records of a history.
pub(crate) const MOST_HISTORY: u32 = 50;
/// Most parameters of one run.
pub(crate) const MOST_PARAMETERS: usize = 24;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Policy {
    /// How many indexes a run has; each needs one task that ends with status 0, and finds its own
    /// number, from 0 on, in KELSON_INDEX.
    #[schemars(range(min = 1, max = MOST_COMPLETIONS))]
    pub(crate) completions: u32,
    /// How many tasks of a run there are at a time.
    #[schemars(range(min = 1, max = MOST_PARALLEL))]
    pub(crate) parallelism: u32,
    /// Whether the tasks that there are at a time, 1000 at the most, start all or none. When one is
    /// tried again, those that still run are ended and start again with it.
    pub(crate) together: bool,
    /// How often an index is tried again after a failure.
    #[schemars(range(max = 100))]
    pub(crate) retries: u32,
    /// The pauses before an index is tried again.
    pub(crate) backoff: Backoff,
    /// How long one task may run; then it is ended, and has failed.
    pub(crate) timeout: Option<Span>,
    /// How long a run may take, waiting for room included; then it has failed.
    pub(crate) deadline: Option<Span>,
    /// When a run has succeeded; without a word, when all its indexes have.
    pub(crate) success: Success,
    /// What follows from a task that has not succeeded: the first rule that fits. Without one, lost
    /// and stopped are ignored and all else is retried.
    #[schemars(length(max = 32))]
    pub(crate) on_failure: Vec<Rule>,
    /// Jobs and CronJobs of the same namespace, for all of which it waits.
    #[schemars(length(max = 32))]
    pub(crate) after: Vec<Parent>,
    /// How many runs `kelson jobs history` tells of.
    #[schemars(range(max = MOST_HISTORY))]
    pub(crate) history: u32,
    /// Holds it. A Job ends its tasks and goes on later where it was; a CronJob lets its runs end
    /// and leaves out what is due meanwhile.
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
    /// How many indexes must succeed: all, or none beside `indexes` where there are such.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MOST_COMPLETIONS))]
    pub(crate) at_least: Option<u32>,
    /// These must be among them. A change holds from the next run on.
    #[schemars(length(max = 100))]
    pub(crate) indexes: Vec<u32>,
    /// What becomes of the other indexes once the run has succeeded, or cannot any more: they are
    /// ended, or each is tried to its end.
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
    /// It fits a task that has exited with one of these.
    #[serde(default)]
    #[schemars(length(max = 255), inner(range(min = 1, max = 255)))]
    exit_codes: Vec<i32>,
    /// It fits a task that has ended so: by its own exit, a signal or a start that failed (crash),
    /// its memory limit, its timeout, its health check, the loss or drain of its machine or a
    /// higher priority (lost), `kelson stop` (stopped).
    #[serde(default)]
    #[schemars(length(max = 7))]
    causes: Vec<Cause>,
    /// It is tried again and uses up a retry, or uses up none (ignore); or its index has failed, or
    /// the whole run.
    then: Then,
}

/// Why a task has not succeeded.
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

/// What follows from that.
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
    /// How long it is waited for before its index is tried elsewhere, at least 10s, which needs
    /// `tasks: fence`; or never, where a person says that its agent is gone.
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
    /// What follows from a task that has ended so.
    pub(crate) fn then(&self, cause: Cause, exit_code: Option<i32>) -> Then {
        let code = exit_code.filter(|_| cause == Cause::Exit);
        let fits = |rule: &&Rule| {
            rule.causes.contains(&cause) || code.is_some_and(|it| rule.exit_codes.contains(&it))
        };
        let usual = match cause {
            Cause::Lost | Cause::Stopped => Then::Ignore,
            Cause::Exit | Cause::Crash | Cause::OutOfMemory | Cause::Timeout | Cause::Unhealthy => {
                Then::Retry
            }
        };
        self.on_failure
            .iter()
            .find(fits)
            .map_or(usual, |it| it.then)
    }

    /// How many tasks of a run there are at a time.
    pub(crate) fn width(&self) -> u32 {
        self.parallelism.min(self.completions)
    }

    /// The variables that its tasks are given.
    pub(crate) fn variables(&self) -> Vec<&str> {
        let outputs = self.after.iter().flat_map(|parent| &parent.outputs);
        let own = ["KELSON_INDEX", "KELSON_RUN", "KELSON_TRY"];
        own.into_iter().chain(outputs.map(String::as_str)).collect()
    }

    /// `whole`: the specification, with its task.
    pub(crate) fn problems(&self, whole: &Value) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            self.backoff.problem(&field!(backoff)).into_iter().collect();
        let mut wrong = |is_so: bool, at: Field, message: &str| {
            problems.extend(is_so.then(|| Problem::new(at, message)));
        };
        wrong(
            self.together && self.width() > MOST_TOGETHER,
            field!(parallelism),
            &format!("no more than {MOST_TOGETHER} tasks start together"),
        );
        let volumes = whole.get("volumes").and_then(Value::as_array);
        wrong(
            self.together && volumes.is_some_and(|it| !it.is_empty()),
            field!(together),
            "tasks with volumes each wait for their own agent: drop this, or the volumes",
        );
        let (success, completions) = (&self.success, self.completions);
        wrong(
            success.at_least > Some(completions),
            field!(success.atLeast),
            &format!("is more than the {completions} completions"),
        );
        for (place, index) in success.indexes.iter().enumerate() {
            wrong(
                *index >= completions,
                field!(success.indexes[place]),
                &format!("there is no such index: they begin at 0, and there are {completions}"),
            );
        }
        for (at, span) in [
            (field!(timeout), self.timeout),
            (field!(deadline), self.deadline),
        ] {
            let message = "must be longer than nothing; leave it out for no limit";
            wrong(span == Some(Span(0)), at, message);
        }
        for (place, rule) in self.on_failure.iter().enumerate() {
            wrong(
                rule.exit_codes.is_empty() && rule.causes.is_empty(),
                field!(onFailure[place]),
                "fits no task: give it exitCodes or causes",
            );
        }
        wrong(
            self.unreachable.replace_after != "never" && self.unreachable.tasks != "fence",
            field!(unreachable.replaceAfter),
            "an index would run twice while its first agent is only cut off: add `tasks: fence`, or leave this out",
        );
        let mut names = Vec::new();
        for (place, parent) in self.after.iter().enumerate() {
            let (kind, _) = parent.workload.split_once('/').unwrap_or_default();
            wrong(
                !matches!(kind, "Job" | "CronJob"),
                field!(after[place].workload),
                "only what ends can be waited for: Job/NAME or CronJob/NAME",
            );
            for (inner, name) in parent.outputs.iter().enumerate() {
                let at = field!(after[place].outputs[inner]);
                wrong(names.contains(&name), at.clone(), "is taken twice");
                wrong(!crate::outputs::is_name(name), at, crate::outputs::NAMES);
                names.push(name);
            }
        }
        let most = format!("takes more than {MOST_PARAMETERS} outputs");
        wrong(names.len() > MOST_PARAMETERS, field!(after), &most);
        problems
    }
}
