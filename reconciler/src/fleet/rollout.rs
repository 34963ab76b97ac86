//! Follows the instances of a fleet of files, and defers the updates that `steps` does not allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::declared::source_name;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::{Fleet, Member, Standing, schedule};
use kelson_reconciler_core::manifest::LoadedCommit;
use kelson_reconciler_core::plan::{Plan, ReportLine, SkipReason, Step, StepKind};

use super::assignment::Assigner;
use crate::observed::mirror::{InstanceRow, Mirror};

/// How an instance fares with the declaration that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Updating,
    Healthy,
    Failed,
    Exempt,
}

/// An instance's progress, and the rows that it was derived from.
struct Observation {
    row: Arc<InstanceRow>,
    record: Option<Arc<SourceRecord>>,
    progress: Progress,
}

/// The state of a fleet's release.
///
/// *Assumes*: [`Self::observe`] has seen the current rows.
///
/// *Caveats*: which commit changed an instance is not stored. A new leader therefore treats all
/// instances as part of the release in progress, so that an earlier failure can stop it.
#[derive(Default)]
pub(crate) struct Rollout {
    observations: BTreeMap<String, Observation>,
    /// The outdated instances, each with the number of the first change that it lacks.
    outdated: BTreeMap<ObjectKey, u64>,
}

impl Rollout {
    /// Updates the progress of the instances whose rows have changed.
    pub(crate) fn observe(&mut self, source: &str, mirror: &Mirror, now: WallTime) {
        let mut count = 0;
        for (name, row) in mirror.instances_of(source) {
            count += 1;
            let record = mirror.shared_source(name);
            let is_same = |it: &Observation| {
                Arc::ptr_eq(&it.row, row)
                    && it.record.as_ref().map(Arc::as_ptr) == record.map(Arc::as_ptr)
            };
            if !self.observations.get(name).is_some_and(is_same) {
                let observation = Observation {
                    row: Arc::clone(row),
                    record: record.cloned(),
                    progress: record
                        .map_or(Progress::Updating, |it| progress(row, it, mirror, now)),
                };
                self.observations.insert(name.clone(), observation);
            }
        }
        if self.observations.len() > count {
            let is_own = |name: &str| mirror.instance(name).is_some_and(|it| it.fleet == source);
            self.observations.retain(|name, _| is_own(name));
        }
    }

    /// The health of the least healthy instance, with its key; `None` if all are healthy.
    pub(crate) fn least_healthy(&self) -> Option<(Health, ObjectKey)> {
        let first = |progress: Progress, health: Health| {
            let found = self
                .observations
                .values()
                .find(|it| it.progress == progress);
            found.map(|it| (health, it.row.key.clone()))
        };
        first(Progress::Failed, Health::Degraded)
            .or_else(|| first(Progress::Updating, Health::Progressing))
    }

    /// Defers the updates that must wait. New instances never do, because they have nothing to
    /// break, and neither do those that a rollback restores. Returns when a soak ends.
    pub(crate) fn defer(
        &mut self,
        plan: &mut Plan,
        (fleet, assigner): (&Fleet, &Assigner),
        (loaded, mirror): (&LoadedCommit, &Mirror),
        is_restored: impl Fn(&ObjectKey) -> bool,
        now: WallTime,
    ) -> Option<WallTime> {
        let is_update = |it: &Step| it.kind == StepKind::Update && !it.is_drift;
        let updated = plan.all_steps().filter(|it| is_update(it));
        let updated: BTreeSet<&ObjectKey> = updated.map(|it| &it.object).collect();
        self.outdated.retain(|key, _| updated.contains(key));
        for key in updated {
            (self.outdated.entry(key.clone())).or_insert_with(|| assigner.changed(key));
        }
        if fleet.steps.is_empty() || self.outdated.is_empty() || plan.is_blocked {
            return None;
        }
        let valid = loaded.objects.iter().map(|it| &it.desired).map(|object| {
            let step = fleet.step_of(&object.labels);
            Member {
                name: &object.key.name,
                step,
                standing: self.standing(&object.key, fleet, step),
                changed: assigner.changed(&object.key),
            }
        });
        let invalid = loaded.in_invalid_files.keys().filter_map(|key| {
            Some(Member {
                name: &key.name,
                step: fleet.step_of(&mirror.objects().get(key)?.labels),
                standing: Standing::Exempt,
                changed: u64::MAX,
            })
        });
        let members = Vec::from_iter(valid.chain(invalid));
        let result = schedule(&fleet.steps, &members, now);
        let unknown = self.unknown_instance().unwrap_or_default();
        for step in std::mem::take(&mut plan.steps) {
            let why = result.waiting.get(step.object.name.as_str());
            let Some(message) = why.filter(|_| is_update(&step) && !is_restored(&step.object))
            else {
                plan.steps.push(step);
                continue;
            };
            let is_stopped = result.stopped.contains(step.object.name.as_str());
            plan.is_stuck |= is_stopped;
            plan.report.push(ReportLine {
                object: step.object.clone(),
                why: match is_stopped {
                    true => SkipReason::StepStopped,
                    false => SkipReason::WaitsForOthers,
                },
                message: format!("{message}{unknown}"),
            });
            plan.later.push(step);
        }
        plan.report.sort();
        result.wake
    }

    /// Describes an updated instance whose cluster has not reported it, as a clause to append.
    fn unknown_instance(&self) -> Option<String> {
        self.observations.values().find_map(|it| {
            let record = it.record.as_ref().filter(|it| it.is_remote())?;
            let is_unknown = record.remote().is_none() && !self.outdated.contains_key(&it.row.key);
            let why = &record.ownership.as_ref()?.observation.message;
            is_unknown.then(|| format!("; the state of {} is unknown: {why}", it.row.key.name))
        })
    }

    fn standing(&self, key: &ObjectKey, fleet: &Fleet, step: usize) -> Standing {
        let observation = self.observations.get(&source_name(key));
        let progress = observation.map_or(Progress::Updating, |it| it.progress);
        if let Some(&since) = self.outdated.get(key) {
            let has_failed = progress == Progress::Failed;
            return Standing::Outdated { since, has_failed };
        }
        match (progress, fleet.steps.get(step).and_then(|it| it.soak)) {
            (Progress::Updating, _) => Standing::Updating,
            (Progress::Failed, _) => Standing::Failed,
            (Progress::Exempt, _) => Standing::Exempt,
            (Progress::Healthy, None) => Standing::Healthy(WallTime(0)),
            (Progress::Healthy, Some(soak)) => {
                let record = observation.and_then(|it| it.record.as_ref());
                let due = record.and_then(|record| {
                    let deployed = record.as_deployed();
                    let (versions, applied) = (deployed.soak(), deployed.applied.as_ref());
                    let (_, due) = versions.due(soak).find(|it| Some(it.0) == applied)?;
                    // Only another cluster's own report completes a soak there.
                    match record.remote() {
                        Some(it) => (due <= it.deployment.soaked_until).then_some(WallTime(0)),
                        None => Some(due),
                    }
                });
                due.map_or(Standing::Updating, Standing::Healthy)
            }
        }
    }
}

/// An instance in another cluster is updating until that reports the same content, so a step waits
/// for a cluster that does not answer.
fn progress(row: &InstanceRow, record: &SourceRecord, mirror: &Mirror, now: WallTime) -> Progress {
    let health = if record.is_remote() {
        let reported = record
            .remote()
            .and_then(|it| it.deployment.instance.as_ref());
        let reported = reported.filter(|it| Some(&it.0) == row.instance.content.as_ref());
        reported.map_or(Health::Progressing, |it| it.1)
    } else {
        let target = row.instance.revision.as_ref();
        record.instance_health(target, || mirror.has_new_selection(record), now)
    };
    match health {
        Health::Healthy => Progress::Healthy,
        Health::Degraded => Progress::Failed,
        Health::Suspended => Progress::Exempt,
        Health::Progressing | Health::Missing | Health::Unknown => Progress::Updating,
    }
}
