//! The manifest, validation and reconciliation of a Daemon.

use std::rc::Rc;

use kelson_sdk::serde_json::Value;
use kelson_sdk::template::{self, Constraint, Details};
use kelson_sdk::{Amount, Backoff, Problem, Rolling, Slots, Span, Spec, Work, field, read_spec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::rollback;

const DEFAULT_PROGRESS_DEADLINE: Span = Span(600_000);

/// Runs one task on each matching agent and updates them agent by agent. During a drain, its task
/// stops last.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Daemon {
    /// Restart backoff for tasks that exit.
    #[serde(default)]
    restart: Restart,
    #[serde(default)]
    update: Update,
    #[serde(default)]
    #[expect(dead_code, reason = "the kernel reads it; here it gets its default")]
    unreachable: Unreachable,
}

/// Rollout strategy.
// The optional fields have no schema default, which would change stored specifications.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct Update {
    /// Maximum unavailable tasks: a number, or a percentage such as "25%". At least 1 without
    /// surge.
    max_unavailable: Amount,
    /// Extra tasks allowed during a rollout: a number or a percentage. Tasks with volumes or static
    /// ports do not surge.
    max_surge: Amount,
    /// How long a new task must be healthy to count as available.
    min_healthy_time: Span,
    /// Whether to roll back (the default) or pause when a task of a new version fails three times
    /// in a row, or the progress deadline passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    on_failure: Option<OnFailure>,
    /// How long a new task may take to become healthy while no other does, before the rollback;
    /// 10m by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress_deadline: Option<Span>,
}

#[derive(PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
enum OnFailure {
    Rollback,
    Pause,
}

impl Default for Update {
    fn default() -> Self {
        let Rolling {
            max_unavailable,
            max_surge,
            min_healthy_time,
        } = Rolling::default();
        Self {
            max_unavailable,
            max_surge,
            min_healthy_time,
            on_failure: None,
            progress_deadline: None,
        }
    }
}

impl Update {
    fn rolling(&self) -> Rolling {
        Rolling {
            max_unavailable: self.max_unavailable,
            max_surge: self.max_surge,
            min_healthy_time: self.min_healthy_time,
        }
    }

    fn rolls_back(&self) -> bool {
        self.on_failure != Some(OnFailure::Pause)
    }

    fn problem(&self) -> Option<Problem> {
        let message = match self.progress_deadline? {
            Span(0) => "must be greater than zero, such as 10m",
            _ if !self.rolls_back() => "has no effect with onFailure: pause",
            _ => return None,
        };
        Some(Problem::new(field!(update.progressDeadline), message))
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Restart {
    #[serde(default)]
    backoff: Backoff,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct Unreachable {
    /// Delay before the task counts as lost, at least 10s. A lost task is restarted when its agent
    /// returns. With never, it keeps running.
    replace_after: String,
}

impl Default for Unreachable {
    fn default() -> Self {
        Self {
            replace_after: "never".to_owned(),
        }
    }
}

impl Daemon {
    fn run(&self, work: &mut Work<'_, '_>) {
        let slots = Slots::per_agent(work).backoff(self.restart.backoff);
        slots.rolling(self.update.rolling()).keep(work);
    }

    /// Runs the good generation, under its own placement and update policy.
    fn run_good_version(work: &mut Work<'_, '_>) -> Result<(), String> {
        let missing = "the specification of its good generation is missing";
        let failed = work.row.generation;
        let good = work.row.good_generation.zip(work.row.good_template_id);
        let (generation, template_id) = good.ok_or(missing)?;
        let spec = work
            .turn
            .read
            .spec(work.row.id, generation)
            .ok_or(missing)?;
        let daemon: Self = read_spec(&spec).map_err(|it| it.message)?;
        (work.row.generation, work.row.template_id) = (generation, template_id);
        work.template = Rc::new(template::read(&spec));
        daemon.run(work);
        rollback::report(work, failed);
        Ok(())
    }
}

impl Spec for Daemon {
    const IS_PER_AGENT: bool = true;
    const RESTARTS_IN_PLACE: bool = true;

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        if work.row.quarantined_generation == Some(work.row.generation) {
            return Self::run_good_version(work);
        }
        if self.update.rolls_back() {
            rollback::adopt_running_version(work, self.update.min_healthy_time);
            let deadline = self
                .update
                .progress_deadline
                .unwrap_or(DEFAULT_PROGRESS_DEADLINE);
            if rollback::quarantine_if_failed(work, deadline) {
                // The changed row causes the next turn, which rolls back.
                return Ok(());
            }
        }
        self.run(work);
        // Once there is a good generation, `kelson rollout undo` skips versions that never were.
        if self.update.rolls_back() || work.row.good_generation.is_some() {
            rollback::record_good_generation(work);
        }
        Ok(())
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        let constraints = Details::read(whole).constraints.into_iter().enumerate();
        let others = constraints.filter(|(_, it)| *it != Constraint::Agent);
        let others = others.map(|(place, _)| {
            Problem::new(
                field!(placement.constraints[place]),
                "a Daemon runs on every eligible agent: select agents with is, like or unlike",
            )
        });
        let backoff = self.restart.backoff.problem(&field!(restart.backoff));
        others.chain(backoff).chain(self.update.problem()).collect()
    }
}
