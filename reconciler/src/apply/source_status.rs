//! Builds a source's status reports, truncated to one log entry and sent only when they change.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::object::Sync;
use kelson_model::outlook::Outlook;
use kelson_model::quantity::Millis;
use kelson_model::request::{Refusal, SourceReport};
use kelson_model::source::{Fault, Held, Kept, SourceRecord};
use kelson_model::time::WallTime;

use super::size_limits;
use crate::load::desired::DesiredState;
use crate::source::SourceError;

/// The maximum retry interval, in loop ticks: one hour.
const MAX_RETRY_TICKS: u32 = 120;

/// The status to report for a source.
#[derive(Debug, Default)]
pub(crate) struct StatusUpdate {
    pub(crate) observed: Option<Revision>,
    pub(crate) sync: Sync,
    pub(crate) holds: Vec<Held>,
    pub(crate) errors: Vec<Fault>,
    pub(crate) kept: Vec<Kept>,
    pub(crate) waiting_more: u32,
    /// Whether `observed` is blocked, so that the applied revision's release is the relevant one.
    pub(crate) is_stopped: bool,
    pub(crate) outlook: Outlook,
}

impl StatusUpdate {
    /// The status of a source with a single hold.
    pub(crate) fn held(observed: Option<Revision>, sync: Sync, held: Held) -> Self {
        Self {
            observed,
            sync,
            holds: vec![held],
            ..Self::default()
        }
    }

    /// Retains the source's claims and file errors while its files are unreadable, because other
    /// sources consult both before deleting an object. Also retains the waiting objects until the
    /// applied revision is fully released, so that it does not appear finished.
    pub(crate) fn retaining_claims(mut self, record: &SourceRecord, is_released: bool) -> Self {
        let stays = |it: &&Kept| it.reason.is_claim() || it.reason.is_waiting() && !is_released;
        self.kept = record.kept.iter().filter(stays).cloned().collect();
        if !self.kept.is_empty() {
            self.waiting_more = record.waiting_more;
        }
        if self.errors.is_empty() {
            self.errors = reported_errors(self.observed.as_ref(), record);
        }
        self
    }
}

/// The file errors last reported, if they were for this revision.
pub(crate) fn reported_errors(revision: Option<&Revision>, record: &SourceRecord) -> Vec<Fault> {
    let is_observed = record.observed.as_ref() == revision;
    let errors = record.errors.iter();
    let errors = errors.filter(|it| is_observed && !it.file.is_empty());
    errors.cloned().collect()
}

/// The git authors of the reported commits.
#[derive(Debug, Default)]
pub(crate) struct CommitAuthors {
    pub(crate) observed: Option<String>,
    pub(crate) applied: Option<String>,
}

/// The retry state of a revision that the kernel has refused.
#[derive(Debug, Default)]
struct Refused {
    /// The refusal. `None` allows a retry.
    fault: Option<Fault>,
    /// Refusals that affect individual files instead of the whole revision.
    file_errors: Vec<Fault>,
    /// The ticks since the first refusal.
    ticks: u32,
}

/// Builds the reports of one source and tracks the kernel's refusals.
#[derive(Debug)]
pub(crate) struct StatusReporter {
    pub(crate) source: String,
    pub(crate) branch: String,
    pub(crate) prune_window: Millis,
    /// Permanent refusals of the observed and the applied revision.
    refused: BTreeMap<Revision, Refused>,
    /// Errors independent of the revision: refusals of the loop's own requests.
    pub(crate) persistent_errors: Vec<Fault>,
}

impl StatusReporter {
    pub(crate) fn new(source: &str, prune_window: Millis) -> Self {
        Self {
            source: source.to_owned(),
            branch: String::new(),
            prune_window,
            refused: BTreeMap::new(),
            persistent_errors: Vec::new(),
        }
    }

    /// Records a permanent refusal of a revision.
    pub(crate) fn record_refusal(&mut self, revision: &Revision, refusal: Refusal) {
        self.refused.entry(revision.clone()).or_default().fault = Some(refusal_diagnostic(refusal));
    }

    /// Records refused files of a revision. Returns whether any error is new.
    pub(crate) fn record_file_errors(
        &mut self,
        revision: &Revision,
        mut faults: Vec<Fault>,
    ) -> bool {
        let known = &mut self
            .refused
            .entry(revision.clone())
            .or_default()
            .file_errors;
        faults.retain(|fault| !known.contains(fault));
        let is_new = !faults.is_empty();
        known.extend(faults);
        is_new
    }

    /// Adds the errors of refused files to a revision's desired state.
    pub(crate) fn with_refusals(&self, mut desired: Arc<DesiredState>) -> Arc<DesiredState> {
        let refused = desired
            .revision
            .as_ref()
            .and_then(|it| self.refused.get(it));
        if let Some(refused) = refused.filter(|it| !it.file_errors.is_empty()) {
            let faults = refused.file_errors.clone();
            Arc::make_mut(&mut desired).loaded.reject(faults);
        }
        desired
    }

    /// Allows a retry of everything refused, because the source's permissions may have changed.
    pub(crate) fn clear_refusals(&mut self) {
        self.refused.clear();
    }

    /// Allows a retry of refusals caused by a leftover volume, since no watched row shows its
    /// deletion. Backs off exponentially, because each refusal adds an audit record.
    pub(crate) fn tick(&mut self) {
        for it in self.refused.values_mut() {
            it.ticks = it.ticks.wrapping_add(1);
            if it.ticks.is_power_of_two() || it.ticks.is_multiple_of(MAX_RETRY_TICKS) {
                it.fault.take_if(|fault| fault.code == Code::VolumeOwned);
                it.file_errors.clear();
            }
        }
    }

    /// Whether the kernel has permanently refused this revision.
    pub(crate) fn is_refused(&self, revision: &Revision) -> bool {
        self.refusal(revision).is_some()
    }

    fn refusal(&self, revision: &Revision) -> Option<&Fault> {
        self.refused.get(revision)?.fault.as_ref()
    }

    /// Builds the report, or returns `None` if the kernel's record is already up to date.
    pub(crate) fn report(
        &mut self,
        record: &SourceRecord,
        update: StatusUpdate,
        authors: CommitAuthors,
        now: WallTime,
    ) -> Option<SourceReport> {
        let StatusUpdate {
            observed,
            mut sync,
            mut holds,
            mut errors,
            kept,
            waiting_more,
            is_stopped,
            outlook,
        } = update;
        // Keep the applied revision's refusal too. Otherwise its release would resume behind the
        // newer revision and be refused on every pass.
        self.refused
            .retain(|of, _| [observed.as_ref(), record.applied.as_ref()].contains(&Some(of)));
        if let Some(fault) = observed.as_ref().and_then(|it| self.refusal(it)) {
            errors.push(fault.clone());
            sync = Sync::OutOfSync;
        }
        if let Some(applied) = &record.applied
            && is_stopped
            && observed != record.applied
            && let Some(fault) = self.refusal(applied)
        {
            let (applied, why) = (applied.short(), &fault.message);
            errors.push(Fault {
                message: format!(
                    "the release of the applied revision {applied} was rejected: {why}"
                ),
                ..fault.clone()
            });
        }
        errors.extend(self.persistent_errors.iter().cloned());
        size_limits::truncate_report(&mut holds, &mut errors);
        let prune_window = Some(self.prune_window);
        // A report makes the kernel drop expired overrides and announce that.
        let is_known = record.name == self.source
            && record.overrides.iter().all(|it| it.is_active(now))
            && record.branch == self.branch
            && record.observed == observed
            && record.sync == sync
            && record.holds == holds
            && record.prune_window == prune_window
            && record.errors == errors
            && record.kept == kept
            && record.outlook == outlook
            && record.waiting_more == waiting_more
            && record.observed_by == authors.observed
            && record.applied_by == authors.applied;
        (!is_known).then(|| SourceReport {
            source: self.source.clone(),
            branch: self.branch.clone(),
            observed,
            sync,
            held: None,
            holds,
            errors,
            prune_window,
            kept,
            waiting_more,
            observed_by: authors.observed,
            applied_by: authors.applied,
            outlook,
        })
    }
}

/// Converts a kernel refusal to a diagnostic without a file.
pub(crate) fn refusal_diagnostic(refusal: Refusal) -> Fault {
    Fault::for_file(refusal.code, "", refusal.message, refusal.hint)
}

/// Converts an error of the whole source to a diagnostic without a file.
pub(crate) fn source_diagnostic(error: &SourceError) -> Fault {
    unreadable(error.to_string(), "check the repository with `git fsck`")
}

/// The diagnostic for an unreadable repository.
pub(crate) fn unreadable(message: String, hint: &str) -> Fault {
    Fault::for_file(Code::UnreadableFile, "", message, hint)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_volume_refusal_is_retried_soon_and_then_about_hourly() {
        let mut voice = StatusReporter::new("dev", Millis(0));
        let mut tries = |digit: &str, code: Code, ticks| {
            let revision: Revision = digit.repeat(40).parse().unwrap();
            let is_tried = |_: &u32| {
                let refusal = Refusal {
                    code: code.into(),
                    message: String::new(),
                    hint: String::new(),
                };
                voice.record_refusal(&revision, refusal);
                voice.tick();
                !voice.is_refused(&revision)
            };
            (0..ticks).filter(is_tried).count()
        };
        let a_day = 24 * 120;
        assert_eq!(tries("a", Code::VolumeOwned, a_day), 12 + 24);
        assert_eq!(tries("b", Code::VolumeOwned, 2), 2);
        assert_eq!(tries("c", Code::TooBig, a_day), 0);
    }
}
