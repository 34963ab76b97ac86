//! The step of a pass that executes a plan.

use kelson_model::id::Revision;
use kelson_model::object::Sync;
use kelson_model::reason::KeptReason;
use kelson_model::source::{Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::Plan;

use super::Reconciler;
use crate::apply::renames::refused_renames;
use crate::apply::source_status::{StatusUpdate, reported_errors};
use crate::apply::{execute, size_limits};
use crate::load::desired::DesiredState;
use crate::revision::blame::blame;
use crate::revision::revision_health::Progress;
use crate::sync::retry::PassError;

impl Reconciler {
    /// Whether a plan must be executed: it is unblocked, and either has steps or advances the
    /// applied revision. A revision with errors counts as applied only if something of it is
    /// accepted.
    pub(super) fn has_work(
        &self,
        revision: &Revision,
        desired: &DesiredState,
        plan: &Plan,
        record: &SourceRecord,
    ) -> bool {
        let advances =
            record.applied.as_ref() != Some(revision) && desired.loaded.faults.is_empty();
        let can_apply = !plan.is_blocked && !self.reporter.is_refused(revision);
        can_apply && (!plan.is_empty() || advances)
    }

    pub(super) async fn apply(
        &mut self,
        revision: &Revision,
        desired: &DesiredState,
        plan: &Plan,
        record: &SourceRecord,
        should_report: bool,
        now: WallTime,
    ) -> Result<(), PassError> {
        let missing = execute::missing_files(plan, desired, &self.submitter).await?;
        let (kept, waiting_more) = size_limits::kept(plan);
        let is_new = |it: &Kept| {
            let is_unpruned =
                it.reason == KeptReason::FaultsElsewhere && desired.loaded.faults.is_empty();
            (it.reason.is_waiting() || it.reason == KeptReason::OtherSource || is_unpruned)
                && !record.kept.contains(it)
        };
        let has_updates = kept.iter().any(is_new) || waiting_more > record.waiting_more;
        let previous = record.applied.as_ref();
        // Clear the previous revision's refusal, which would look like an error of this one.
        let ends_refusal = previous.is_some_and(|it| self.reporter.is_refused(it));
        if !missing.is_empty() || has_updates || ends_refusal {
            // Report first, so that users see what a slow upload is for, and do not consider
            // waiting objects done once the revision is applied.
            let status = StatusUpdate {
                observed: Some(revision.clone()),
                // Errors are reported only after the valid files are applied, because they mark a
                // revision as finished. Until then, `Unknown` keeps other sources from assuming
                // that it has none.
                sync: match desired.loaded.faults.is_empty() {
                    true => Sync::OutOfSync,
                    false => Sync::Unknown,
                },
                errors: reported_errors(Some(revision), record),
                holds: plan.holds.clone(),
                kept,
                waiting_more,
                ..StatusUpdate::default()
            };
            // An object of an applied revision must stay listed as waiting until it has changed.
            let is_later_step =
                previous == Some(revision) && record.kept.iter().any(|it| it.reason.is_waiting());
            if should_report && !is_later_step {
                self.report_status(status, record, now).await?;
            }
            let (submitter, tip_watcher) = (&self.submitter, &mut self.tip_watcher);
            execute::upload(
                &self.git,
                revision,
                desired,
                missing,
                submitter,
                tip_watcher,
            )
            .await?;
        }
        let loaded = (revision, &desired.loaded);
        let mut blame = blame(&self.git, loaded, plan, &record.name, &self.mirror).await?;
        if blame.author.is_none() {
            blame.author = self.authors.author_of(&self.git, Some(revision)).await?;
        }
        let channels = (&mut self.submitter, &mut self.tip_watcher);
        let mirror = &self.mirror;
        let done =
            execute::execute_plan(plan, revision, previous, desired, mirror, blame, channels)
                .await?;
        if done.is_ok() {
            self.drift.record_reverts(plan, now);
        }
        match done {
            // The next pass reports the refusal.
            Err(refusal) => {
                let faults = refused_renames(&refusal, plan, &desired.loaded, mirror.objects());
                if !self.reporter.record_file_errors(revision, faults) {
                    self.reporter.record_refusal(revision, refusal);
                } else if previous == Some(revision) {
                    // A retry must not change the revision's reported health.
                    self.health.progress = Some((revision.clone(), Progress::Invalid));
                }
            }
            Ok(()) if previous != Some(revision) => {
                // A commit that restarts no step of a fleet leaves its release as it was.
                let restarts = !self.is_fleet() || !plan.is_empty();
                if self.is_releasing.replace(plan.waits_for_others()) == Some(true) && restarts {
                    self.selector.record_superseded();
                }
                self.has_failure_hook = plan.stands_by;
            }
            Ok(()) => {}
        }
        self.mark_dirty();
        Ok(())
    }
}
