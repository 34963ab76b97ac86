//! Keeps the soak of each environment up to date with its objects.

use kelson_model::declared::{self, ENVIRONMENT, SourceSpec};
use kelson_model::feature::Feature;
use kelson_model::id::Revision;
use kelson_model::lifecycle::Hook;
use kelson_model::object::Health;
use kelson_model::quantity::Millis;
use kelson_model::soak::{Soak, SoakClock};
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;
use kelson_model::task::StopReason;
use kelson_model::time::WallTime;
use kelson_model::workload_record::{FailureCause, TaskFailure};

use super::{RestartPolicies, State};
use crate::context::Context;
use crate::object::Object;
use crate::tasks::TaskRef;

impl Context {
    pub(crate) fn soak_clock(&self) -> SoakClock {
        SoakClock {
            wall: self.wall,
            cluster: self.now,
        }
    }
}

impl State {
    /// The soak to store for a source; `None` unless it is an environment.
    pub(crate) fn stored_soak(&self, record: &SourceRecord) -> Option<Soak> {
        let key = declared::source_key(&record.name)?;
        let is_tracked = key.kind == ENVIRONMENT && self.has(Feature::SourceTracking);
        is_tracked.then(|| record.soak().into_owned())
    }

    /// Changes an environment's soak.
    pub(crate) fn update_soak<T>(
        &mut self,
        source: &str,
        change: impl FnOnce(&mut Soak) -> T,
    ) -> Option<T> {
        let record = self.sources.get(source)?;
        let mut soak = self.stored_soak(record)?;
        let result = change(&mut soak);
        if record.soak.as_ref() != Some(&soak) {
            self.put_source(SourceRecord {
                soak: Some(soak),
                ..SourceRecord::clone(record)
            });
        }
        Some(result)
    }

    /// The environments that take their revisions directly from this one.
    pub(super) fn next_environments(&self, source: &str) -> Vec<(String, SourceSpec)> {
        let all = self.directory.environments.promoted.iter();
        let all = all.filter_map(|key| {
            let spec = SourceSpec::from_spec(&self.objects.get(key)?.spec).ok()?;
            Some((declared::source_name(key), spec))
        });
        all.filter(|(name, spec)| spec.preceding_environment(name).as_deref() == Some(source))
            .collect()
    }

    /// Starts or continues the soak of an environment that is healthy at `revision`.
    pub(crate) fn continue_soak(&mut self, context: &Context, source: &str, revision: &Revision) {
        let next = self.next_environments(source).into_iter();
        let longest = next.filter_map(|(_, spec)| spec.soak).max();
        let may_soak = self.rolled_back_in_chain(source, revision).is_none();
        self.update_soak(source, |soak| {
            let longest = longest.unwrap_or(Millis(0));
            soak.record_healthy(revision, may_soak, longest, context.soak_clock());
        });
    }

    /// Handles a write of an object that fails or is rolled back, or was before.
    pub(super) fn track_release(&mut self, object: &Object) {
        let Some(known) = self.objects.get(&object.key) else {
            return;
        };
        let is_concerned = |it: &Object| has_failed(it) || it.rollback.is_some();
        if !self.has(Feature::SourceTracking) || !is_concerned(object) && !is_concerned(known) {
            return;
        }
        let (known, Some(source)) = (known.clone(), &object.source) else {
            return;
        };
        if has_failed(object) && !has_failed(&known) {
            self.update_soak(source, |soak| soak.end_failed(&object.key, true));
            self.end_soaks_with(&known, &object.spec);
        }
        self.track_workload_rollback(source, &known, object);
    }

    /// Handles the failure of a task, which restarts a soak, and pauses it during a crash loop.
    pub(crate) fn track_crash(&mut self, context: &Context, failure: &TaskFailure) {
        let Some(task) = self.tasks.get(failure.task) else {
            return;
        };
        let Some(object) = self.object_of(task.workload()).cloned() else {
            return;
        };
        let until = self.crash_loop_end(&object, task, failure);
        let is_crash = |_: &&String| {
            failure.cause != FailureCause::NodeLost
                && !task.is_refused()
                && self.is_long_running(task)
        };
        let Some(source) = object.source.as_ref().filter(is_crash) else {
            return;
        };
        let (newest, task_generation) = (object.history.last(), task.generation());
        let is_newest = newest.is_some_and(|it| it.template_ids.contains(&task.template_id()));
        self.update_soak(source, |soak| {
            soak.end_failed(&object.key, is_newest);
            if let Some(until) = until.filter(|_| is_newest) {
                soak.pause_for_crash(&object.key, until, context.soak_clock());
            }
        });
        if let Some(crashed) = object.generation_of(task_generation) {
            self.end_soaks_with(&object, &crashed.spec);
        }
    }

    /// Ends the soak of the versions in which an object has the release of `spec`.
    pub(super) fn end_soaks_with(&mut self, object: &Object, spec: &Spec) {
        let (key, Some(source)) = (&object.key, &object.source) else {
            return;
        };
        let [release, declared] = [spec, object.spec_in_git()].map(|it| self.release_of(key, it));
        self.update_soak(source, |soak| soak.end_release(key, &release, &declared));
    }

    /// When a workload counts as recovered, if a failure of this task is part of a crash loop.
    pub(crate) fn crash_loop_end(
        &self,
        object: &Object,
        task: TaskRef<'_>,
        failure: &TaskFailure,
    ) -> Option<WallTime> {
        let mut earlier = self.failures_of(object).iter().rev();
        let previous = earlier.find(|it| it.slot == failure.slot && it.index < failure.index);
        let until = failure.crash_loop_end(previous.map(AsRef::as_ref))?;
        self.is_long_running(task).then_some(until)
    }

    /// Whether a task should keep running, unlike one that a Job retries.
    fn is_long_running(&self, task: TaskRef<'_>) -> bool {
        // A task that is being stopped has no policy.
        let stop = task.stop().map(|it| it.reason);
        stop == Some(StopReason::Unhealthy) || RestartPolicies::default().of(self, task).is_some()
    }
}

/// Whether a workload's scheduler reports that its newest generation has failed.
fn has_failed(object: &Object) -> bool {
    let status = &object.status;
    let is_degraded = status.health == Health::Degraded && status.generation == object.generation;
    (is_degraded || object.quarantine.is_some())
        && object.workload.is_some()
        && object.lifecycle.hook != Some(Hook::OnFailure)
}
