//! Backs up as a unit the volumes of one task, and an object with its own dependencies.
//!
//! *Guarantees*: when one of a task's volumes is due, one job backs up all that have its store.
//! A backup of an object starts only after each of its dependencies has had one since it became
//! due, unless that has just failed or is paused. Both follow from the state, so they outlast a
//! leader.

use std::collections::BTreeSet;

use kelson_model::backup_status::CompletedBackup;
use kelson_model::capability::Capability;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::ObjectKey;
use kelson_model::time::WallTime;
use kelson_restic::Series;
use kelson_state::placement::attribute;
use kelson_state::record::SeriesName;
use kelson_state::{BackupTarget, State};

use super::{BackupJob, BackupPlanner, BackupWork, Queue, Subject, job_for};

fn backup_job(
    state: &State,
    owner: &ObjectKey,
    (name, target): (SeriesName, BackupTarget),
    request: Index,
    key: &str,
) -> BackupJob {
    let store = target.spec.store.clone();
    let work = BackupWork::Backup {
        series: Series {
            cluster: state.cluster.clone(),
            object: owner.clone(),
            volume: name.0.clone(),
            slot: name.1.unwrap_or(0),
            role: target.spec.role.clone(),
        },
        name,
        target: Box::new(target),
        request,
        key: key.to_owned(),
    };
    job_for(state, (owner, &store), work)
}

/// The backups of the other volumes that a job's task mounts.
pub(super) fn companions(state: &State, job: &BackupJob) -> Vec<BackupJob> {
    let BackupWork::Backup {
        name,
        series,
        target,
        request,
        key,
    } = &job.work
    else {
        return Vec::new();
    };
    let agent = job.agent.and_then(|it| state.agents.get(&it));
    let is_able =
        agent.is_some_and(|it| attribute(it, Capability::TEMPLATE_V5.attribute).is_some());
    if !state.has(Feature::DumpLoads) || !is_able {
        return Vec::new();
    }
    let slots = |it: &BackupTarget| BTreeSet::from_iter(it.volumes.iter().map(|it| it.slot));
    let all = state.backup_targets(&series.object).into_iter();
    all.filter(|(other_name, other)| {
        other_name != name
            && (&other.spec.store, &other.spec.role) == (&target.spec.store, &target.spec.role)
            && !slots(other).is_disjoint(&slots(target))
            && other.paused.is_none()
    })
    .map(|it| backup_job(state, &series.object, it, *request, key))
    .collect()
}

impl BackupPlanner {
    /// Replaces each backup that has to wait for dependencies with their backups.
    pub(super) fn put_dependencies_first(
        &self,
        state: &State,
        now: WallTime,
        queue: Queue,
    ) -> Queue {
        let mut ordered = Queue::new();
        for (since, job) in queue {
            let first = self.awaited_by(state, now, &job);
            match first.is_empty() {
                true => ordered.push((since, job)),
                false => ordered.extend(first.into_iter().map(|it| (since, it))),
            }
        }
        ordered
    }

    /// The missing backups of the first dependency that has any.
    fn awaited_by(&self, state: &State, now: WallTime, job: &BackupJob) -> Vec<BackupJob> {
        let BackupWork::Backup {
            name,
            series,
            request,
            key,
            ..
        } = &job.work
        else {
            return Vec::new();
        };
        let own = self
            .records
            .get(&series.object)
            .and_then(|it| it.series.get(name));
        // A request reaches the dependencies by itself, and a retry can precede the due time.
        let due = own.filter(|it| it.served >= *request).and_then(|it| it.due);
        let due = due.filter(|it| *it <= now);
        let missing = |dependency: &ObjectKey| {
            let record = self.records.get(dependency)?;
            let is_missing = |name: &SeriesName| {
                let subject = (dependency.clone(), Subject::Series(name.clone()));
                let has_just_failed = self.retries.get(&subject).is_some_and(|it| now < it.at);
                record.series.get(name).is_some_and(|status| {
                    let last = status.last.as_ref().map(|it| it.time);
                    let is_stale = due.is_some_and(|due| last.is_none_or(|it| it < due));
                    status.paused.is_none()
                        && (record.requested > status.served || is_stale && !has_just_failed)
                })
            };
            let targets = state.backup_targets(dependency).into_iter();
            let jobs = targets
                .filter(|it| is_missing(&it.0))
                .map(|it| backup_job(state, dependency, it, record.requested, key));
            Some(Vec::from_iter(jobs)).filter(|it| !it.is_empty())
        };
        let dependencies = state.own_dependencies(&series.object);
        dependencies.iter().find_map(missing).unwrap_or_default()
    }

    /// Takes the results of a job, and then of its companions.
    pub fn finish_unit(
        &mut self,
        job: &BackupJob,
        results: Result<Vec<CompletedBackup>, String>,
        now: WallTime,
    ) {
        for (index, part) in [job].into_iter().chain(&job.companions).enumerate() {
            let result = results.as_ref().map(|it| it.get(index).cloned());
            self.finish(part, result.map_err(String::clone), now);
        }
    }
}
