//! The Job kind, which runs once for each version of its work.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Call, Message, Problem, Reads, Spec, Turn, Work, Workload};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::commands::{self, WorkloadKind};
use crate::dependencies::{Hold, find_cycle};
use crate::ledger::{KEPT_BYTES, ReconcilePass};
use crate::policy::Policy;
use crate::run::{Outcome, Reason};
use crate::{outputs, status};

/// The storage key of the version that was last run.
const DONE: &str = "done";

/// Runs tasks to completion once. Runs again when its template, `completions` or `trigger` changes.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Job {
    /// An arbitrary string. Changing it runs the Job again.
    #[serde(default)]
    #[schemars(length(max = 256))]
    trigger: String,
    #[serde(flatten)]
    policy: Policy,
}

/// The fields whose change starts a new run. All others apply immediately to the current one.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    template_id: u64,
    completions: u32,
    trigger: String,
}

impl Spec for Job {
    const KEPT_BYTES: u64 = KEPT_BYTES;

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let done = work.kept::<Version>(DONE)?;
        let mut pass = ReconcilePass::open(work, &self.policy)?;
        let version = Version {
            template_id: pass.work.row.template_id,
            completions: self.policy.completions,
            trigger: self.trigger.clone(),
        };
        let is_done = done.as_ref() == Some(&version);
        let is_suspended = pass.suspended_by().is_some();
        let is_replaced = !is_done && (is_suspended || pass.may_replace());
        for run in &mut pass.ledger.runs {
            run.pause(is_suspended, pass.work.turn.now);
            if is_done {
                run.width = self.policy.width();
                run.is_together = self.policy.together;
            } else if is_replaced {
                run.evaluate(&self.policy, pass.work);
                run.end(Outcome::Replaced, "the Job has changed");
                // If git reverts to the interrupted version, it must run again.
                pass.work.turn.discard(pass.work.row.id, DONE);
            }
        }
        pass.close_runs();
        let mut hold = None;
        if pass.ledger.runs.is_empty() && (!is_done || pass.ledger.asked.is_some()) {
            hold = self.hold(&mut pass);
            if hold.is_none() {
                let by_git = || Reason {
                    by: "git".to_owned(),
                    ..Reason::default()
                };
                let reason = pass.ledger.asked.take().unwrap_or_else(by_git);
                pass.begin(reason);
                pass.work.keep(DONE, &version);
            }
        }
        let activity = pass.finish(hold.clone());
        let status = status::job_status(&pass, hold, &activity);
        pass.work.say(status);
        Ok(())
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        self.policy.problems(whole)
    }

    fn variables(&self) -> Vec<&str> {
        self.policy.variables()
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, messages: &[Message]) {
        outputs::record(workload, turn, messages);
    }

    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        commands::call(&self.policy, WorkloadKind::Job, row, turn, call)
    }

    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
        commands::query(row, read, verb)
    }
}

impl Job {
    /// Why a due run cannot start. A manually requested run ignores dependencies.
    fn hold(&self, pass: &mut ReconcilePass<'_, '_, '_>) -> Option<Hold> {
        if pass.suspended_by().is_some() {
            return Some(Hold::Suspended);
        }
        let parents = self
            .policy
            .after
            .iter()
            .filter(|_| pass.ledger.asked.is_none());
        let hold = parents.filter_map(|parent| parent.hold(pass.work)).max()?;
        find_cycle(&self.policy, pass.work).or(Some(hold))
    }
}
