//! Hands the schedules of an Environment's CronJobs to another cluster.
//!
//! *Flow*: while a run is in progress, the source pauses the schedules and waits. The entry that
//! stops the Environment records each schedule's progress, and the target's scheduler starts there.
//!
//! *Guarantees*: no run is stopped. A run's tasks are launched no earlier than its cursor is
//! stored, and never after the stop, so no scheduled time runs in both clusters. The stop waits
//! until each dependent has seen the last runs of its dependencies, so none that is due is skipped.
//!
//! *Caveats*: finished runs stay behind, so a dependent that still waits for some of its
//! dependencies needs a new run of all of them in the target.
//!
//! *Assumes*: the stored values below have the names and fields that `plugins/batch` gives them.

use kelson_model::cluster_move::ScheduleProgress;
use kelson_model::id::WorkloadId;
use kelson_model::object::ObjectKey;
use serde::Deserialize;

use super::State;
use crate::object::Object;

const CRON_JOB: &str = "CronJob";
/// Whether the schedule is paused. Only the kernel writes it.
const PAUSED: &str = "kelson.paused";
const PROGRESS: &str = "progress";
const PUBLISHED: &str = "published";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Published {
    /// Whether a run is active or queued. It may have no task, such as before a retry.
    is_busy: bool,
    last: Option<LastRun>,
}

#[derive(Deserialize)]
struct LastRun {
    /// The number of finished runs.
    count: u64,
}

#[derive(Deserialize)]
struct Dependencies {
    /// The ID of each, and how many of its finished runs the dependent has seen.
    observed: Vec<(u64, u64)>,
}

impl State {
    fn cron_jobs_of<'a>(&'a self, source: &'a str) -> impl Iterator<Item = &'a Object> {
        let all = self
            .objects_of_kind(CRON_JOB)
            .map(|it| -> &'a Object { it.1 });
        all.filter(move |it| !it.is_removed && it.source.as_deref() == Some(source))
    }

    /// Whether a dependency of a CronJob has finished a run since the CronJob's last pass.
    fn has_unseen_run(&self, object: &Object) -> bool {
        let finished = |id: u64| {
            let parent = self.object_of(WorkloadId(id)).filter(|it| !it.is_removed)?;
            let published: Published = self.scheduler_value(parent, PUBLISHED)?;
            Some(published.last?.count)
        };
        let dependencies = self.scheduler_value::<Dependencies>(object, PROGRESS);
        let mut observed = dependencies.into_iter().flat_map(|it| it.observed);
        observed.any(|(id, seen)| finished(id).is_some_and(|count| count > seen))
    }

    /// A CronJob of an Environment that has a run in progress, or that `after` may have made due.
    pub fn running_cron_job(&self, source: &str) -> Option<ObjectKey> {
        let running = self.cron_jobs_of(source).find(|object| {
            let published = self.scheduler_value::<Published>(object, PUBLISHED);
            let has_task = |id| self.live_tasks_of(id).next().is_some();
            published.is_some_and(|it| it.is_busy)
                || object.workload.is_some_and(has_task)
                || self.has_unseen_run(object)
        });
        running.map(|it| it.key.clone())
    }

    /// The progress of an Environment's schedules.
    pub(crate) fn schedules_of(&self, source: &str) -> Vec<(ObjectKey, ScheduleProgress)> {
        let all = self.cron_jobs_of(source);
        all.filter_map(|it| Some((it.key.clone(), self.scheduler_value(it, PROGRESS)?)))
            .collect()
    }

    /// Tells the scheduler of a CronJob whether its Environment has paused it, and where its
    /// schedule continues if it has just arrived. Other objects are ignored.
    pub(crate) fn note_schedule(&mut self, key: &ObjectKey) -> Option<()> {
        let object = self.objects.get(key).filter(|_| key.kind == CRON_JOB)?;
        let (workload, ownership) = (object.workload?, self.ownership(object.source.as_deref()?)?);
        let is_paused = ownership.is_paused();
        let arrived = ownership.schedules.iter().find(|it| it.0 == *key);
        let arrived = arrived.map(|it| it.1.clone());
        self.update_scheduler_note(workload, PAUSED, |old: Option<bool>| {
            (old.unwrap_or(false) != is_paused).then_some(is_paused)
        });
        self.update_scheduler_note(workload, PROGRESS, |old: Option<ScheduleProgress>| {
            arrived.filter(|_| old.is_none())
        });
        Some(())
    }
}
