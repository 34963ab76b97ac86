//! A Job: one run for each version of its work.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Call, Message, Problem, Reads, Spec, Turn, Work, Workload};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::after::{Hold, circle};
use crate::ledger::{KEPT_BYTES, Look};
use crate::policy::Policy;
use crate::run::{Outcome, Reason};
use crate::verbs::{self, Beside};
use crate::{outputs, status};

/// Under which name it is kept what was run last.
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

/// What makes a run another one. All else of a manifest says how it is run, and holds at once.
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
        let mut look = Look::open(work, &self.policy)?;
        let version = Version {
            template_id: look.work.row.template_id,
            completions: self.policy.completions,
            trigger: self.trigger.clone(),
        };
        let is_done = done.as_ref() == Some(&version);
        let is_suspended = look.suspended_by().is_some();
        let is_replaced = !is_done && (is_suspended || look.may_replace());
        for run in &mut look.ledger.runs {
            run.pause(is_suspended, look.work.turn.now);
            if is_done {
                run.width = self.policy.width();
                run.is_together = self.policy.together;
            } else if is_replaced {
                run.judge(&self.policy, look.work);
                run.end(Outcome::Replaced, "the Job has changed");
                // Should git go back to that version, it is still to be done.
                look.work.turn.discard(look.work.row.id, DONE);
            }
        }
        look.close_runs();
        let mut hold = None;
        if look.ledger.runs.is_empty() && (!is_done || look.ledger.asked.is_some()) {
            hold = self.hold(&mut look);
            if hold.is_none() {
                let by_git = || Reason {
                    by: "git".to_owned(),
                    ..Reason::default()
                };
                let reason = look.ledger.asked.take().unwrap_or_else(by_git);
                look.begin(reason);
                look.work.keep(DONE, &version);
            }
        }
        let doing = look.finish(hold.clone());
        let status = status::of_job(&look, hold, &doing);
        look.work.say(status);
        Ok(())
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        self.policy.problems(whole)
    }

    fn variables(&self) -> Vec<&str> {
        self.policy.variables()
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, said: &[Message]) {
        outputs::hear(workload, turn, said);
    }

    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        verbs::call(&self.policy, Beside::Job, row, turn, call)
    }

    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
        verbs::query(row, read, verb)
    }
}

impl Job {
    /// Why a run that is due does not begin. One that a person has asked for waits for nobody.
    fn hold(&self, look: &mut Look<'_, '_, '_>) -> Option<Hold> {
        if look.suspended_by().is_some() {
            return Some(Hold::Suspended);
        }
        let parents = self
            .policy
            .after
            .iter()
            .filter(|_| look.ledger.asked.is_none());
        let hold = parents.filter_map(|parent| parent.hold(look.work)).max()?;
        circle(&self.policy, look.work).or(Some(hold))
    }
}
