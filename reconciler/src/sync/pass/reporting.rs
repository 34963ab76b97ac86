//! Reports the status of the source at the end of a pass.

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::request::Request;
use kelson_model::source::{Fault, SourceRecord};
use kelson_model::time::WallTime;

use super::Reconciler;
use super::ownership::report_departure;
use crate::apply::size_limits;
use crate::apply::source_status::{CommitAuthors, StatusUpdate};
use crate::sync::retry::PassError;

const RECEIVER_HINT: &str =
    "correct the receiver with `kelson config set`; this clears with its next delivery";

impl Reconciler {
    /// Replaces the warnings about failing receivers, which a status may carry over.
    fn report_receivers(&self, status: &mut StatusUpdate) {
        status.errors.retain(|it| it.hint != RECEIVER_HINT);
        let failures = self.receiver_failures.borrow();
        let own = failures
            .iter()
            .filter(|it| it.source == self.reporter.source);
        status.errors.extend(own.map(|it| {
            let message = format!("the receiver {} is failing: {}", it.receiver, it.error);
            Fault::for_file(Code::SuspiciousValue, "", message, RECEIVER_HINT)
        }));
    }

    /// Likewise replaces the warnings about tracked images.
    fn report_images(&self, status: &mut StatusUpdate) {
        status.errors.retain(|it| it.code != Code::ImageNotUpdated);
        let all = self.image_warnings.borrow();
        let own = all.get(&self.reporter.source).into_iter().flatten();
        status.errors.extend(own.cloned());
    }

    /// A commit's author and, if known, its signer.
    async fn attribution(
        &mut self,
        revision: Option<&Revision>,
    ) -> Result<Option<String>, PassError> {
        let author = self.authors.author_of(&self.git, revision).await?;
        Ok(author.map(|author| match self.selector.signer(revision) {
            Some(signer) => format!("{author}, signed by {signer}"),
            None => author,
        }))
    }

    /// Reports the source's status, unless the kernel's record is up to date.
    pub(super) async fn report_status(
        &mut self,
        mut status: StatusUpdate,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        status
            .errors
            .extend(self.selector.skipped_promotion.clone());
        self.report_receivers(&mut status);
        self.report_images(&mut status);
        report_departure(&mut status, record);
        self.look_ahead(&mut status.outlook, record, now).await?;
        size_limits::add_claims_before_pin(&mut status.kept, record, self.mirror.objects(), now);
        self.drift.report_pauses(&self.mirror, &mut status);
        let authors = CommitAuthors {
            observed: self.attribution(status.observed.as_ref()).await?,
            applied: match self.attribution(record.applied.as_ref()).await? {
                // A new leader may not have the commit.
                None if self.selector.upstream.is_some() => record.applied_by.clone(),
                author => author,
            },
        };
        if let Some(report) = self.reporter.report(record, status, authors, now) {
            // A refusal has been logged, and the next pass tries again.
            let _ = self.submitter.change(Request::ReportSource(report)).await?;
        }
        Ok(())
    }
}
