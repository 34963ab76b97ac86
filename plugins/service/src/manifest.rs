//! The manifest of a Service, as people write it. Its doc comments are the sentences for editors.

use kelson_sdk::serde_json::Value;
use kelson_sdk::template::{self, Details, Template};
use kelson_sdk::{Amount, Backoff, Problem, Rolling, Span, field, read_spec};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::lanes::SIDECARS;
use crate::roster::Selection;
use crate::sidecars::Sidecars;
use crate::spec::OnFailure;
use crate::steps::Step;

/// Keeps a number of tasks running, and rolls new versions out with their health in view.
#[derive(Deserialize, JsonSchema)]
#[serde(rename = "Service", rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// How many tasks run.
    #[serde(default = "one")]
    #[schemars(range(max = 20_000))]
    pub(crate) instances: u32,
    /// How a task that ended is replaced.
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    pub(crate) restart: Restart,
    /// How a new version is rolled out.
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    pub(crate) update: Update,
    /// Which instances go first when fewer are wanted, after those that do not work: the youngest
    /// or the oldest. Without it, those with the highest slots.
    pub(crate) kill_selection: Option<Selection>,
    /// Tasks that run beside each instance, on its agent: they start together or not at all, and
    /// where one ends, all do. A change is rolled out like a new version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = SIDECARS))]
    pub(crate) sidecars: Vec<Sidecar>,
    /// Tasks that end: run as the gates of a step, or by `kelson run`. They find working instances
    /// in TARGET_<PORT> and TARGETS_<PORT>. A change replaces no instance.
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
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Update {
    /// How many instances may be away for rollouts, drains and higher priorities together: a
    /// number, or a percentage such as "25%". 1 where the old version may hold a port that the new
    /// one asks for by its number.
    pub(crate) max_unavailable: Amount,
    /// How many tasks there may be beyond instances meanwhile: a number, or a percentage such as
    /// "25%".
    pub(crate) max_surge: Amount,
    /// How long a new task must be healthy to count.
    pub(crate) min_healthy_time: Span,
    /// How long the rollout may go on without a task that becomes healthy.
    pub(crate) progress_deadline: Span,
    /// Where a new version waits on its way: canaries, or blue and green. Behind the last it goes
    /// to all instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub(crate) steps: Vec<Step>,
    /// What happens then, or where a gate fails: back to the version before, or stop and wait for a
    /// person.
    pub(crate) on_failure: OnFailure,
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
    /// Tells it from the others.
    #[schemars(extend("format" = "name"))]
    pub(crate) name: String,
    #[serde(skip)]
    pub(crate) template: Template,
    #[serde(skip)]
    pub(crate) task: Details,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Action {
    /// Tells it from the others.
    #[schemars(extend("format" = "name"))]
    pub(crate) name: String,
    /// After which it is ended, and has failed.
    #[serde(default = "ten_minutes")]
    pub(crate) timeout: Span,
    #[serde(skip)]
    pub(crate) template: Template,
    #[serde(skip)]
    pub(crate) task: Details,
}

impl Manifest {
    /// Reads a normalised specification. The SDK reads its templates where they stand: flattened
    /// fields would be copied twice.
    pub(crate) fn read(whole: &Value) -> Result<Self, Problem> {
        let mut read: Self = read_spec(whole)?;
        let both = |task| (template::read(task), Details::read(task));
        (read.template, read.task) = both(whole);
        for (place, sidecar) in read.sidecars.iter_mut().enumerate() {
            let written = field!(sidecars[place]).of(whole);
            (sidecar.template, sidecar.task) = both(written);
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
