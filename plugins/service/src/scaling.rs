//! How a Service follows the count that the autoscaler gives it.
//!
//! *Guarantees*: a slot that a scale-up has added is not a lack of health or progress, until its
//! task fails or the progress deadline passes. An unproven version runs even at a count of 0.

use std::collections::BTreeMap;

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Check, Task, TaskState, Workload};
use serde::{Deserialize, Serialize};

use crate::spec::Spec;
use crate::steps::Step;
use crate::view::{SlotState, TargetVersion, View};

/// How long a Service that starts from zero is healthy without a ready task, in ms.
pub(crate) const ACTIVATION_GRACE: u64 = 60_000;

/// The autoscaler's input, which the kernel writes into the specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Autoscale {
    pub(crate) count: u32,
    pub(crate) max: u32,
    /// By task ID. The least busy task has the highest value.
    idleness: BTreeMap<u64, u64>,
}

impl Autoscale {
    pub(crate) fn read(spec: &Value, count: u32) -> Option<Self> {
        let policy = spec.get("autoscale")?;
        let tasks = policy["stopFirst"].as_array().into_iter().flatten();
        Some(Self {
            count,
            max: u32::try_from(policy["max"].as_u64()?).ok()?,
            idleness: tasks.rev().filter_map(Value::as_u64).zip(1..).collect(),
        })
    }

    /// A scale-down stops the tasks with the highest value first.
    pub(crate) fn idleness_of(&self, task: &Task) -> u64 {
        self.idleness.get(&task.id).copied().unwrap_or(0)
    }

    /// The instances to run. A rollout gets enough of them for the good version to keep serving.
    pub(crate) fn instances(
        &self,
        row: &Workload,
        max_unavailable: u32,
        step: Option<&Step>,
    ) -> u32 {
        let floor = match step {
            Some(step) if step.is_partial() || step.analysis.is_some() => 2,
            _ if !is_unproven(row) => 0,
            _ if self.count == 0 || row.good_template_id.is_none() => 1,
            _ => max_unavailable.min(self.count) + 1,
        };
        self.count.max(floor).min(self.max)
    }
}

/// Whether the target version has yet to complete a rollout.
pub(crate) fn is_unproven(row: &Workload) -> bool {
    row.good_template_id != Some(TargetVersion::for_workload(row).template_id)
}

/// The stored state of an autoscaled Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Scaling {
    /// The count in the last pass.
    count: u32,
    pub(crate) scale_up: Option<ScaleUp>,
}

/// One or more increases of the count whose tasks are not all available yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScaleUp {
    /// The ID of the newest task at the first increase.
    first_after: u64,
    /// The ID of the newest task at the last increase.
    last_after: u64,
    /// The cluster time of the last increase.
    pub(crate) at: u64,
}

impl Scaling {
    /// The state for this pass; `None` if the Service is not autoscaled.
    pub(crate) fn next(
        before: Option<Self>,
        spec: &Spec,
        tasks: &[&Task],
        now: u64,
    ) -> Option<Self> {
        let count = spec.autoscale.as_ref()?.count;
        let mut scale_up = before
            .and_then(|it| it.scale_up)
            .filter(|it| now < it.expiry(spec));
        if before.is_some_and(|it| it.count < count) {
            let newest = tasks.iter().map(|it| it.id).max().unwrap_or(0);
            scale_up = Some(ScaleUp {
                first_after: scale_up.map_or(newest, |it| it.first_after),
                last_after: newest,
                at: now,
            });
        }
        Some(Self { count, scale_up })
    }
}

impl ScaleUp {
    pub(crate) fn expiry(self, spec: &Spec) -> u64 {
        self.at.saturating_add(spec.update.deadline)
    }

    /// Whether a task is left over from a scale-down, so that its slot need not wait for it.
    pub(crate) fn supersedes(self, task: &Task) -> bool {
        task.id <= self.last_after && is_stopped_as_planned(task)
    }
}

fn is_stopped_as_planned(task: &Task) -> bool {
    task.is_stop_asked && task.health != Check::Unhealthy && task.state != TaskState::Failed
}

impl SlotState<'_> {
    /// Whether a scale-up has added it, and its first task is on its way.
    pub(crate) fn is_being_added(&self, view: &View<'_>) -> bool {
        let Some(scale_up) = view.scale_up else {
            return false;
        };
        let is_first_attempt = |it: &Task| {
            it.id > scale_up.first_after
                && it.attempts <= 1
                && it.health != Check::Unhealthy
                && !view.is_stale(it)
                && view.cluster.is_reachable(it.agent)
                && (view.restart_of)(it.id).is_none()
        };
        !self.is_fresh_proved
            && !self.slot.is_fresh_ending
            && self.slot.last_try.is_none()
            && self.slot.live().all(is_first_attempt)
    }

    /// Whether the target version has been started in it.
    fn is_attempted(&self) -> bool {
        !self.is_open() || self.slot.last_try.is_some()
    }
}

/// The unserved slots that get the good version, because the new one has no available task yet
/// and may be broken. The value says whether the new version is attempted there too.
pub(crate) fn fallback_slots(view: &View<'_>, seats: &[SlotState<'_>]) -> BTreeMap<u32, bool> {
    let applies = view.spec.autoscale.as_ref().is_some_and(|it| it.count > 0)
        && view.reach.is_none_or(|reach| {
            !reach.is_standby() && seats.iter().all(|it| reach.has(it.slot.number))
        })
        && view.row.good_template_id.is_some()
        && is_unproven(view.row)
        && !seats.iter().any(|it| it.is_fresh_proved);
    if !applies {
        return BTreeMap::new();
    }
    let leeway = view.leeway();
    let mut unserved = Vec::from_iter(seats.iter().filter(|it| it.stale.is_none()));
    unserved.sort_by_key(|it| !it.is_attempted());
    let mut needs_attempt = leeway.away == 0
        && !seats
            .iter()
            .any(|it| it.is_attempted() || it.stale.is_some());
    let has_failed = |it: &&Task| {
        Some(it.template_id) == view.row.good_template_id && !is_stopped_as_planned(it)
    };
    // `maxUnavailable` slots are left to the rollout, which would only empty them again.
    let others = unserved
        .into_iter()
        .skip(usize::try_from(leeway.away).unwrap_or(usize::MAX));
    others
        .filter(|it| !it.is_fresh_working && !it.slot.tasks.iter().any(has_failed))
        .filter(|it| leeway.surge > 0 || it.slot.tasks.is_empty())
        .map(|it| {
            (
                it.slot.number,
                it.is_attempted() || std::mem::take(&mut needs_attempt),
            )
        })
        .collect()
}
