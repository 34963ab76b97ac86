//! Reports the status of the source at the end of a pass.

use kelson_model::id::Revision;
use kelson_model::request::Request;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::Reconciler;
use crate::apply::size_limits;
use crate::apply::source_status::{Makers, Verdict};
use crate::sync::retry::Trouble;

impl Reconciler {
    /// Who has made a commit, and who has signed it where that is known.
    async fn maker(&mut self, revision: Option<&Revision>) -> Result<Option<String>, Trouble> {
        let author = self.authors.of(&self.git, revision).await?;
        Ok(author.map(|author| match self.aiming.signer(revision) {
            Some(signer) => format!("{author}, signed by {signer}"),
            None => author,
        }))
    }

    /// Says what the source shows, unless the kernel knows that already.
    pub(super) async fn say(
        &mut self,
        mut verdict: Verdict,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), Trouble> {
        verdict.errors.extend(self.aiming.passed_over.clone());
        size_limits::wanted_before_pin(&mut verdict.kept, record, self.mirror.objects(), now);
        self.drifting.tell_pauses(&self.mirror, &mut verdict);
        let makers = Makers {
            observed: self.maker(verdict.observed.as_ref()).await?,
            applied: match self.maker(record.applied.as_ref()).await? {
                // A new leader may not have the commit.
                None if self.aiming.upstream.is_some() => record.applied_by.clone(),
                maker => maker,
            },
        };
        if let Some(report) = self.voice.report(record, verdict, makers, now) {
            // A refusal has been logged, and the next pass tries again.
            let _ = self.submitter.change(Request::ReportSource(report)).await?;
        }
        Ok(())
    }
}
