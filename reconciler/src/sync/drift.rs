//! Detects, records and reverts drift in the sync loop.
//!
//! The kernel's objects contain their accepted state, so none of this needs git. It continues while
//! a newer revision is refused or held, while the repository is unavailable, and after git has lost
//! the applied revision. Git only supplies file positions.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::drift::DriftItem;
use kelson_model::id::Revision;
use kelson_model::object::{DesiredObject, DriftPolicy, ObjectKey};
use kelson_model::reason::KeptReason;
use kelson_model::request::{DriftReportUpdate, Request};
use kelson_model::source::{Fault, Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::drift::{ScanInput, ScanResult, Unlisted, scan};
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit};
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{Plan, is_owned_by};

use super::retry::PassError;
use super::revert_backoff::RevertBackoff;
use crate::apply::size_limits;
use crate::apply::source_status::StatusUpdate;
use crate::apply::submit::{RevisionSwitch, Submitter};
use crate::images::tag_watch::TagWatch;
use crate::observed::mirror::Mirror;
use crate::revision::tip::TipWatcher;

/// Maximum number of objects with a paused revert that the source's status lists.
const MAX_PAUSE_WARNINGS: usize = 20;

/// The drift state of one sync loop.
#[derive(Debug, Default)]
pub(crate) struct DriftController {
    /// The mirror version of the last scan that left nothing to record.
    scanned: Option<u64>,
    /// The mirror version at which the kernel refused a revert.
    refused: Option<u64>,
    reverts: RevertBackoff,
    /// The objects whose revert is paused, and until when.
    paused: BTreeMap<ObjectKey, WallTime>,
}

impl DriftController {
    /// Clears the recorded versions when all rows are reloaded.
    pub(crate) fn reset(&mut self) {
        (self.scanned, self.refused) = (None, None);
    }

    /// Finds the objects whose reverts are backing off. Returns when the first is due.
    pub(crate) fn update_pauses(
        &mut self,
        mirror: &Mirror,
        record: &SourceRecord,
        now: WallTime,
    ) -> Option<WallTime> {
        self.reverts.expire(now);
        let paused = enforced(record, mirror, now)
            .into_iter()
            .filter_map(|live| {
                Some((live.key.clone(), self.reverts.paused_until(&live.key, now)?))
            });
        self.paused = paused.collect();
        self.paused.values().min().copied()
    }

    /// Whether any revert is paused.
    pub(crate) fn is_pausing(&self) -> bool {
        !self.paused.is_empty()
    }

    /// Removes paused reverts from a plan. Changes from a commit never wait.
    pub(crate) fn without_paused(&self, mut plan: Plan) -> Plan {
        plan.steps
            .retain(|step| !(step.is_drift && self.paused.contains_key(&step.object)));
        plan
    }

    /// Records the reverts of an executed plan.
    pub(crate) fn record_reverts(&mut self, plan: &Plan, now: WallTime) {
        for step in plan.steps.iter().filter(|step| step.is_drift) {
            self.reverts.record(&step.object, now);
        }
    }

    /// Adds the paused reverts to the source's status. They are not part of a plan, because a pause
    /// also applies when there is none.
    pub(crate) fn report_pauses(&self, mirror: &Mirror, status: &mut StatusUpdate) {
        for (key, due) in self.paused.iter().take(MAX_PAUSE_WARNINGS) {
            let live = mirror.manually_changed().get(key);
            status
                .errors
                .extend(live.map(|live| keeps_drifting(live, *due)));
            status.kept.push(Kept {
                object: key.clone(),
                reason: KeptReason::DriftPaused,
                message: format!("it keeps being changed, so it is not reverted before {due}"),
            });
        }
        status.kept.truncate(SourceRecord::MAX_KEPT);
    }

    /// Whether these rows have already been scanned.
    pub(crate) fn has_scanned(&self, mirror: &Mirror) -> bool {
        self.scanned == Some(mirror.version())
    }

    /// Records new and healed drift in the kernel. Returns diagnostics for items that could not be
    /// recorded.
    pub(crate) async fn record(
        &mut self,
        source: &str,
        mirror: &Mirror,
        (manifests, kinds): (Option<&LoadedCommit>, &Kinds),
        tags: &mut TagWatch,
        submitter: &mut Submitter,
        now: WallTime,
    ) -> Result<Vec<Fault>, PassError> {
        let ledger = mirror.ledger();
        let tasks = mirror.tasks_of_interest(now);
        let ScanResult {
            updates, unlisted, ..
        } = scan(ScanInput {
            source,
            manifests,
            kinds: Some(kinds),
            // An object that is missing here counts as deleted, and any source may heal its items.
            observed: mirror.all_objects(),
            manually_changed: mirror.manually_changed(),
            tasks: &tasks,
            agents: &[],
            moved_tags: &tags.moved(source, mirror, &ledger),
            ledger: &ledger,
            now,
        });
        self.scanned = updates.is_empty().then(|| mirror.version());
        let mut errors = overflow_warnings(unlisted);
        for items in size_limits::pages(updates) {
            let update = Request::RecordDrift(DriftReportUpdate {
                source: source.to_owned(),
                items,
                is_delta: true,
            });
            if let Err(refusal) = submitter.change(update).await? {
                // A retry with the same rows would be refused again, but other pages may be
                // accepted.
                self.scanned = Some(mirror.version());
                let fault = Fault::for_file(Code::TooMuchDrift, "", refusal.message, refusal.hint);
                if !errors.contains(&fault) {
                    errors.push(fault);
                }
            }
        }
        Ok(errors)
    }

    /// Reverts manually changed objects to their accepted state. Returns whether there were any.
    pub(crate) async fn enforce(
        &mut self,
        mirror: &Mirror,
        record: &SourceRecord,
        (submitter, tip_watcher): (&mut Submitter, &mut TipWatcher),
        now: WallTime,
    ) -> Result<bool, PassError> {
        let version = mirror.version();
        let Some(applied) = record
            .applied
            .as_ref()
            .filter(|_| self.refused != Some(version))
        else {
            return Ok(false);
        };
        let mut due = enforced(record, mirror, now);
        due.retain(|live| !self.paused.contains_key(&live.key));
        let objects: Vec<DesiredObject> = due.iter().map(|live| live.as_accepted()).collect();
        if objects.is_empty() {
            return Ok(false);
        }
        tracing::info!(objects = objects.len(), "reverting manual changes");
        let switch = RevisionSwitch {
            consent: record.consent.clone(),
            ..revert_switch(applied, objects, mirror)
        };
        if submitter
            .switch_revision(switch, tip_watcher)
            .await?
            .is_err()
        {
            self.refused = Some(version);
            return Ok(false);
        }
        for live in due {
            self.reverts.record(&live.key, now);
        }
        Ok(true)
    }
}

fn revert_switch<'a>(
    applied: &'a Revision,
    objects: Vec<DesiredObject>,
    mirror: &Mirror,
) -> RevisionSwitch<'a> {
    RevisionSwitch {
        revision: applied,
        previous: Some(applied.clone()),
        manual_changes: mirror.manual_changes_digest(objects.iter().map(|object| &object.key)),
        objects,
        prune: Vec::new(),
        released: Vec::new(),
        consent: None,
        transfers: 0,
        unfinished: None,
        author: None,
        is_cancellable: false,
    }
}

/// The manually changed objects that this source must revert.
fn enforced<'a>(
    record: &SourceRecord,
    mirror: &'a Mirror,
    now: WallTime,
) -> Vec<&'a ObservedObject> {
    let tenancy = mirror.tenancy(&record.name);
    let Some(tenancy) = tenancy.filter(|_| mirror.suspension(record, now).is_none()) else {
        return Vec::new();
    };
    let is_enforced = |live: &&ObservedObject| {
        !live.is_word_unknown
            && live.lifecycle.drift == DriftPolicy::Enforce
            && is_owned_by(live, &record.name)
            && record.suspension(Some(&live.key), now).is_none()
            && tenancy
                .object_denial(&live.key, live.accepted_spec())
                .is_none()
    };
    mirror
        .manually_changed()
        .values()
        .filter(is_enforced)
        .collect()
}

fn keeps_drifting(live: &ObservedObject, due: WallTime) -> Fault {
    let last = live.by_hand.as_ref().and_then(|it| it.fields.last());
    let by = last.map_or_else(|| "somebody".to_owned(), |field| field.by.to_string());
    let key = &live.key;
    let message = format!("{key} keeps being changed, last by {by}; it is next reverted at {due}");
    let hint = "assign the field to its writer with `lifecycle.ignore` and an `owner`, or keep the \
         change temporarily with `kelson suspend`; `kelson drift revert` reverts it now";
    Fault::for_file(Code::RepeatedDrift, "", message, hint)
}

/// Diagnostics for the items that exceed each limit of the ledger.
fn overflow_warnings(unlisted: Unlisted) -> Vec<Fault> {
    let by_number = format!("has at most {} items", DriftItem::MAX_OPEN);
    let by_size = format!("holds at most {} bytes", DriftItem::MAX_OPEN_BYTES);
    let limits = [(unlisted.by_count, by_number), (unlisted.by_size, by_size)];
    let beyond = limits.into_iter().filter(|(count, _)| *count > 0);
    let fault = |(count, limit): (usize, String)| {
        let message = format!("{count} more drift items are not listed; the list {limit}");
        let hint = "`kelson status` shows every object that is out of sync";
        Fault::for_file(Code::TooMuchDrift, "", message, hint)
    };
    beyond.map(fault).collect()
}
