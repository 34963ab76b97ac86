//! The manifest of a Service. Its doc comments become the schema descriptions that editors show.

use kelson_sdk::serde_json::Value;
use kelson_sdk::template::{self, Details, Template};
use kelson_sdk::{Amount, Backoff, Problem, Rolling, Span, field, read_spec};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::desired_slots::Selection;
use crate::lanes::SIDECARS;
use crate::sidecars::Sidecars;
use crate::spec::OnFailure;
use crate::steps::Step;

/// Keeps a number of tasks running, with health-checked rolling updates.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Service", rename_all = "camelCase")]
#[schemars(extend("x-kelson-restart-in-place" = {"templates": ["", "/sidecars/*"]}))]
#[schemars(extend("x-kelson-autoscale" = true))]
pub(crate) struct Manifest {
    /// Number of instances. With autoscale, only the initial number.
    #[serde(default = "one")]
    #[schemars(range(max = 20_000))]
    pub(crate) instances: u32,
    /// When and how quickly a task that exits is restarted.
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    pub(crate) restart: Restart,
    /// Rollout strategy.
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    pub(crate) update: Update,
    /// Which instances to stop first when scaling down, after unhealthy ones. Defaults to the
    /// highest slots.
    pub(crate) kill_selection: Option<Selection>,
    /// With ordered, a new instance starts once those in lower slots are ready. Defaults to
    /// parallel.
    pub(crate) start_order: Option<StartOrder>,
    /// Tasks that run on the same agent as each instance, and start and stop together with it.
    /// Changes trigger a rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = SIDECARS))]
    pub(crate) sidecars: Vec<Sidecar>,
    /// One-off tasks, run as rollout gates or by `kelson run`. `TARGET_<PORT>` and `TARGETS_<PORT>`
    /// hold the addresses of healthy instances. Changes replace no instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub(crate) actions: Vec<Action>,
    #[serde(skip)]
    pub(crate) template: Template,
    #[serde(skip)]
    pub(crate) task: Details,
    #[serde(skip)]
    pub(crate) lineup: Sidecars,
}

fn one() -> u32 {
    1
}

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Restart {
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    pub(crate) backoff: Backoff,
    /// With onFailure, an instance that exits with status 0 is complete and counts as healthy.
    /// Defaults to always.
    pub(crate) policy: Option<RestartPolicy>,
}

#[derive(PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum RestartPolicy {
    Always,
    OnFailure,
}

#[derive(PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StartOrder {
    Parallel,
    Ordered,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Update {
    /// Disruption budget shared by rollouts, drains and preemption: a number, or a percentage such
    /// as "25%". It is at least 1 if an old task must stop before its successor starts.
    pub(crate) max_unavailable: Amount,
    /// Extra tasks allowed during a rollout: a number, or a percentage such as "25%". A single
    /// instance that writes to a Volume surges only with another value than 1, such as "100%".
    pub(crate) max_surge: Amount,
    /// How long a new task must be healthy to count as available.
    pub(crate) min_healthy_time: Span,
    /// The rollout fails if no task becomes healthy for this long.
    pub(crate) progress_deadline: Span,
    /// Canary or blue-green steps. After the last step, all instances are updated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub(crate) steps: Vec<Step>,
    /// Whether to roll back or pause when the progress deadline passes, or a gate or an analysis
    /// fails.
    pub(crate) on_failure: OnFailure,
}

impl Update {
    /// Whether `maxSurge` allows a surge and is not the default. A stored specification does not
    /// show whether the default was written.
    pub(crate) fn has_explicit_surge(&self) -> bool {
        !matches!(self.max_surge, Amount::Count(0 | 1) | Amount::Percent(0))
    }

    /// Whether it asks for two versions of one instance to run side by side.
    pub(crate) fn asks_for_overlap(&self) -> bool {
        let needs_both = |step: &Step| step.keep_old || step.analysis.is_some();
        self.has_explicit_surge() || self.steps.iter().any(needs_both)
    }
}

impl Default for Update {
    fn default() -> Self {
        Self {
            max_unavailable: Amount::Count(0),
            max_surge: Amount::Count(1),
            min_healthy_time: Rolling::default().min_healthy_time,
            progress_deadline: ten_minutes(),
            steps: Vec::new(),
            on_failure: OnFailure::Rollback,
        }
    }
}

fn ten_minutes() -> Span {
    Span(600_000)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Sidecar {
    /// A unique name.
    #[schemars(extend("format" = "name"))]
    pub(crate) name: String,
    /// With onFailure, it is complete after an exit with status 0, until the instance is replaced.
    /// Defaults to always.
    #[serde(rename = "restartPolicy")]
    restart_policy: Option<RestartPolicy>,
    #[serde(skip)]
    pub(crate) template: Template,
    #[serde(skip)]
    pub(crate) task: Details,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Action {
    /// A unique name.
    #[schemars(extend("format" = "name"))]
    pub(crate) name: String,
    /// Time limit, after which the action is stopped and fails.
    #[serde(default = "ten_minutes")]
    pub(crate) timeout: Span,
    #[serde(skip)]
    pub(crate) template: Template,
    #[serde(skip)]
    pub(crate) task: Details,
}

impl Manifest {
    /// Parses a normalised specification. The SDK reads the templates in place, because flattened
    /// fields would be copied twice.
    pub(crate) fn read(whole: &Value) -> Result<Self, Problem> {
        let mut read: Self = read_spec(whole)?;
        let both = |task| (template::read(task), Details::read(task));
        (read.template, read.task) = both(whole);
        for (place, sidecar) in read.sidecars.iter_mut().enumerate() {
            let written = field!(sidecars[place]).of(whole);
            (sidecar.template, sidecar.task) = both(written);
            if sidecar.restart_policy == Some(RestartPolicy::OnFailure) {
                read.lineup.one_shots |= 1u32.checked_shl(read.lineup.count).unwrap_or(0);
            }
            read.lineup.add(written.clone());
        }
        for (place, action) in read.actions.iter_mut().enumerate() {
            (action.template, action.task) = both(field!(actions[place]).of(whole));
        }
        Ok(read)
    }

    /// The tasks of one instance.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Details> {
        self.sidecars.iter().map(|it| &it.task).chain([&self.task])
    }
}
