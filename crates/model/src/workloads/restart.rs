//! Restarts in place: which tasks an agent may restart, and what it reports about them.
//!
//! *Flow*: the kernel sends a [`RestartPolicy`] with a task. When the task fails, its agent
//! *proposes* a restart. The kernel accepts, or declines so that the scheduler replaces the task.
//! An agent that gets no answer restarts the task anyway.
//!
//! *Guarantees*: a declined task terminates only when its agent says so. A lost answer therefore
//! cannot cause both a restart and a replacement.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::framework::KindDescription;
use crate::quantity::Millis;
use crate::spec::find;
use crate::template::{list_pointer, template_pointers};

/// The schema annotation by which a kind opts in.
const ANNOTATION: &str = "x-kelson-restart-in-place";

/// Selects the tasks of a kind that restart in place. The default selects all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RestartRule {
    /// Entries of the kind's `templates`; absent for all.
    pub templates: Option<Vec<String>>,
    /// Values that fields of the template must have.
    pub if_fields: BTreeMap<String, Value>,
    /// Launch variables that exclude a task.
    pub unless_variables: BTreeMap<String, String>,
    /// See [`RestartPolicy::upstream`].
    pub upstream: String,
}

impl RestartRule {
    /// The rule of a kind, if it opts in.
    ///
    /// # Errors
    /// The annotation is malformed.
    pub fn of(kind: &KindDescription) -> Result<Option<Self>, String> {
        let rule = match kind.schema.get(ANNOTATION) {
            None | Some(Value::Bool(false)) => return Ok(None),
            Some(Value::Bool(true)) => Self::default(),
            Some(rule) => Self::deserialize(rule).map_err(|it| format!("{ANNOTATION}: {it}"))?,
        };
        let mut named = rule.templates.iter().flatten();
        if let Some(unknown) = named.find(|it| !kind.templates.contains(it)) {
            return Err(format!(
                "{ANNOTATION}: \"{unknown}\" is not in the kind's templates"
            ));
        }
        Ok(Some(rule))
    }

    /// Whether it selects the template with this index in a specification.
    pub fn selects(&self, kind: &KindDescription, spec: &Value, index: usize) -> bool {
        let pointers = template_pointers(&kind.templates, spec);
        let Some(pointer) = pointers.get(index) else {
            return false;
        };
        let matches = |entry: &String| match list_pointer(entry) {
            Some(list) => pointer.rsplit_once('/').is_some_and(|it| it.0 == list),
            None => entry == pointer,
        };
        let field = |name: &String| find(spec, pointer)?.get(name);
        self.templates
            .as_ref()
            .is_none_or(|it| it.iter().any(matches))
            && self
                .if_fields
                .iter()
                .all(|(name, it)| field(name) == Some(it))
    }
}

/// The delays between consecutive restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestartBackoff {
    /// The first delay.
    pub initial: Millis,
    /// The multiplier, in thousandths.
    pub factor: u64,
    /// The longest delay.
    pub max: Millis,
}

impl Default for RestartBackoff {
    fn default() -> Self {
        Self {
            initial: Millis(1000),
            factor: 1150,
            max: Millis(300_000),
        }
    }
}

impl RestartBackoff {
    /// A run that is healthy for this long resets the backoff.
    pub const RESET_AFTER: Millis = Millis(60_000);
    /// Keeps a backoff of zero from becoming a busy loop.
    const MIN: Millis = Millis(100);

    /// Reads the value of `restart.backoff`, with defaults for what it lacks.
    pub fn read(backoff: &Value) -> Self {
        let duration = |name: &str| backoff.get(name)?.as_str()?.parse::<Millis>().ok();
        let factor = backoff.get("factor").and_then(|it| {
            let text = it.to_string();
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            format!("{whole}{fraction:0<3.3}").parse().ok()
        });
        let default = Self::default();
        Self {
            initial: duration("initial").unwrap_or(default.initial),
            factor: factor.unwrap_or(default.factor),
            max: duration("max").unwrap_or(default.max),
        }
    }

    /// The delay after this many consecutive failures.
    pub fn delay(self, failures: u32) -> Millis {
        if failures == 0 {
            return Millis(0);
        }
        let mut delay = self.initial.max(Self::MIN);
        for _ in 1..failures {
            if delay >= self.max || self.factor <= 1000 {
                break;
            }
            delay = Millis(delay.0.saturating_mul(self.factor).div_ceil(1000));
        }
        delay.min(self.max).max(Self::MIN)
    }
}

/// The kernel's permission to restart one task, with its answer to the last proposal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestartPolicy {
    /// The delays.
    pub backoff: RestartBackoff,
    /// Whether a duplicate is harmless, so that it restarts after a reboot without an answer.
    pub is_replica: bool,
    /// Whether its namespace now forbids running as root.
    pub forbids_root: bool,
    /// If the task has the variables `<upstream>_HOST` and `<upstream>_PORT_*`, it restarts only
    /// while one of those ports accepts a connection.
    pub upstream: String,
    /// The [`Restarts::count`] that the kernel has answered.
    pub answered: u32,
    /// Whether the kernel declined that restart.
    pub is_declined: bool,
    /// Whether an exit with status 0 ends the task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_success_final: bool,
}

/// The status of a task's latest restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestartStage {
    /// The agent has not begun it. The rest of the status describes the failure.
    Proposed,
    /// The kernel has accepted it, or the agent has begun it.
    #[default]
    Accepted,
    /// The kernel wants the task to terminate instead.
    Declined,
}

/// The restarts in place of one task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restarts {
    /// Their number, including the latest.
    pub count: u32,
    /// The number of failures since the backoff was last reset.
    pub streak: u32,
    /// The status of the latest.
    pub stage: RestartStage,
    /// Its cause, such as `exited with status 1`.
    pub reason: String,
}

impl Restarts {
    /// Their number, without a declined one.
    pub fn accepted(&self) -> u32 {
        self.count
            .saturating_sub((self.stage == RestartStage::Declined).into())
    }
}
