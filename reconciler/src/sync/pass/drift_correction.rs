//! The steps of a pass that record drift and revert manual changes.

use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::Reconciler;
use crate::apply::source_status::StatusUpdate;
use crate::revision::store::loaded;
use crate::sync::retry::PassError;

impl Reconciler {
    /// Records new and healed drift. The same rows are not scanned twice.
    pub(super) async fn scan_drift(
        &mut self,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        if self.drift.has_scanned(&self.mirror) && !self.tags.has_updates() {
            return Ok(());
        }
        let has_changes = !self.mirror.manually_changed().is_empty();
        let manifests = match &record.applied {
            Some(applied) if has_changes => {
                self.revisions.applied_state(applied, &self.mirror).await?
            }
            Some(_) | None => None,
        };
        let source = &self.reporter.source;
        let known = (loaded(manifests.as_ref()), &**self.mirror.kinds());
        self.reporter.persistent_errors = self
            .drift
            .record(
                source,
                &self.mirror,
                known,
                &mut self.tags,
                &mut self.submitter,
                now,
            )
            .await?;
        Ok(())
    }

    /// Reverts manual changes. Returns whether there were any.
    pub(super) async fn enforce(
        &mut self,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<bool, PassError> {
        let channels = (&mut self.submitter, &mut self.tip_watcher);
        let has_enforced = self
            .drift
            .enforce(&self.mirror, record, channels, now)
            .await?;
        self.is_dirty |= has_enforced;
        Ok(has_enforced)
    }

    /// Reverts manual changes or, if there are none, reports the source's status.
    pub(super) async fn enforce_or_report(
        &mut self,
        status: StatusUpdate,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        if self.enforce(record, now).await? {
            return Ok(());
        }
        self.report_status(status, record, now).await
    }
}
