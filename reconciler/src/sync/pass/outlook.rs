//! Reads revisions that are not applied now, to find what a promotion, an unpin or a resume would
//! change. The kernel refuses an unpin or a resume unless this has found it harmless.

use std::sync::Arc;

use kelson_model::declared::SourceSpec;
use kelson_model::drift::is_within;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::outlook::{Outlook, RollbackCause, WaitingRevision};
use kelson_model::overrides::{Automatic, Order, SetOverride};
use kelson_model::reason::HoldReason;
use kelson_model::source::{Held, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::diff::{Difference, diff_manual_changes};
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit, LoadedObject};
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{Plan, SkipReason, is_owned_by};

use super::Reconciler;
use crate::load::desired::DesiredState;
use crate::sync::retry::PassError;

impl Reconciler {
    /// The automatic promotion that is due, if any.
    pub(super) async fn due_promotion(
        &mut self,
        record: &SourceRecord,
        spec: &SourceSpec,
        now: WallTime,
    ) -> Result<Option<SetOverride>, PassError> {
        let mut due = self
            .selector
            .promotion(record, spec, &self.mirror, now)
            .await;
        if let Some(due) = &mut due
            && let Order::Promote(next) = &due.order
            && self.is_promoted_content(next, record, now).await?
        {
            due.automatic = Some(Automatic::Revision);
        }
        Ok(due)
    }

    /// The source's new selection, if the plan of its applied revision has nothing left to do.
    pub(super) fn settled_selection(
        &self,
        revision: &Revision,
        desired: &DesiredState,
        plan: &Plan,
        record: &SourceRecord,
    ) -> Option<Digest> {
        let mut skipped = plan.report.iter().map(|it| &it.why);
        let is_settled = record.applied.as_ref() == Some(revision)
            && desired.loaded.faults.is_empty()
            && plan.steps.is_empty()
            && !skipped.any(|it| *it == SkipReason::Suspended || it.reason().is_waiting());
        let is_new = || self.mirror.has_new_selection(record);
        self.selection.clone().filter(|_| is_settled && is_new())
    }

    /// Adds to an outlook what depends on other revisions.
    pub(super) async fn look_ahead(
        &mut self,
        outlook: &mut Outlook,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        let spec = self.mirror.declaration(&record.name);
        let before = spec.preceding_environment(&record.name);
        if let Some(before) = &before
            && let Some(next) =
                (self.mirror.source(before)).and_then(|it| it.as_deployed().applied.clone())
            && record.promoted(now) != Some(&next)
            && self.is_promoted_content(&next, record, now).await?
        {
            outlook.unchanged = Some(next);
        }
        let unpinned = match before {
            Some(_) => record.promoted(now).or(record.applied.as_ref()).cloned(),
            None => self.tip.clone(),
        };
        let pinned = record.pinned(now).and(record.pin(now)).map(|it| it.0);
        if let Some((pinned, next)) = pinned.zip(unpinned.as_ref()) {
            outlook.waiting = self
                .waiting_revision(next, pinned, record)
                .await?
                .map(Box::new);
        }
        let is_suspended = self.mirror.suspension(record, now).is_some();
        let is_protected = |it: &&ObservedObject| {
            is_owned_by(it, &record.name)
                && (is_suspended || record.suspension(Some(&it.key), now).is_some())
        };
        let changed = self.mirror.manually_changed().clone();
        let changed = Vec::from_iter(changed.values().filter(is_protected));
        let resumed = match is_suspended {
            true => pinned.or(unpinned.as_ref()),
            false => record.applied.as_ref(),
        };
        if let Some(resumed) = resumed.filter(|_| !changed.is_empty())
            && let Some(resumed) = self.preview(resumed).await?
        {
            let kinds = self.mirror.kinds();
            let committed = changed
                .iter()
                .filter(|it| is_committed(it, &resumed.loaded, kinds));
            let committed = committed.map(|it| (it.key.clone(), it.generation));
            outlook.committed = committed.take(Outlook::MAX_COMMITTED).collect();
        }
        Ok(())
    }

    /// Holds a revision that would bring back what an expired pin has rolled back.
    pub(super) async fn hold_rolled_back(
        &mut self,
        plan: &mut Plan,
        revision: &Revision,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<(), PassError> {
        let releases = record.rolled_back.iter();
        let releases = releases.filter(|it| it.is_under_pin && it.cause != RollbackCause::Replaced);
        let mut objects = Vec::from_iter(releases.map(|it| it.object.clone()));
        let is_unpinned = !objects.is_empty() && record.pinned(now).is_none();
        let Some(applied) = record
            .applied
            .as_ref()
            .filter(|it| is_unpinned && *it != revision)
        else {
            return Ok(());
        };
        if let Some(next) = self.waiting_revision(revision, applied, record).await? {
            objects.retain(|it| next.restores.contains(it));
        }
        objects.sort();
        objects.dedup();
        let Some(first) = objects.first() else {
            return Ok(());
        };
        let (reason, source) = (HoldReason::RolledBack, &record.name);
        let digest = Held::digest_of(&reason, revision, &objects);
        if record.released.iter().any(|it| it.digest == digest) {
            plan.released.push(digest);
            return Ok(());
        }
        plan.is_blocked = true;
        plan.holds.push(Held {
            confirm: Some(format!("kelson confirm {revision} --source {source} --hold {reason}")),
            message: format!(
                "its pin has expired, but it still has the rolled-back release of {first}; commit a fix"
            ),
            reason,
            objects,
            more: 0,
            digest: Some(digest),
        });
        Ok(())
    }

    async fn preview(
        &mut self,
        revision: &Revision,
    ) -> Result<Option<Arc<DesiredState>>, PassError> {
        match self.selector.may_read(revision).await {
            true => self.revisions.preview(revision, &self.mirror).await,
            false => Ok(None),
        }
    }

    /// Whether a revision renders the same objects as the promoted one.
    async fn is_promoted_content(
        &mut self,
        revision: &Revision,
        record: &SourceRecord,
        now: WallTime,
    ) -> Result<bool, PassError> {
        let Some(promoted) = record.promoted(now) else {
            return Ok(false);
        };
        let both = (self.preview(promoted).await?).zip(self.preview(revision).await?);
        Ok(both.is_some_and(|(one, other)| has_same_content(&one.loaded, &other.loaded)))
    }

    /// Describes the revision behind a pin; `None` if it cannot be read.
    async fn waiting_revision(
        &mut self,
        revision: &Revision,
        pinned: &Revision,
        record: &SourceRecord,
    ) -> Result<Option<WaitingRevision>, PassError> {
        let Some(waiting) = self.preview(revision).await? else {
            return Ok(None);
        };
        let running = self.preview(pinned).await?;
        let mut rolled_back =
            Vec::from_iter(record.rolled_back.iter().filter(|it| it.is_under_pin));
        rolled_back.sort_by_key(|it| it.from);
        let mut restores = Vec::new();
        for same in rolled_back.chunk_by(|one, other| one.revision == other.revision) {
            let Some(first) = same.first() else { continue };
            let bad = self.preview(&first.revision).await?;
            let kinds = self.mirror.kinds();
            let has_release_of = |other: &DesiredState, key: &ObjectKey| {
                match (successor(&waiting.loaded, key), other.loaded.object(key)) {
                    (Some(one), Some(other)) => {
                        let release = |it| kinds.release_digest(&key.kind, it);
                        release(&one.desired.spec) == release(&other.desired.spec)
                    }
                    // An error may hide the object, until a later commit corrects it.
                    (None, other) => other.is_none() || !waiting.loaded.faults.is_empty(),
                    (Some(_), None) => false,
                }
            };
            let returns = |key: &&ObjectKey| {
                let is_hidden = successor(&waiting.loaded, key).is_none();
                let is_running = running.as_ref().is_some_and(|it| has_release_of(it, key));
                let is_running = is_running && (!is_hidden || waiting.loaded.faults.is_empty());
                !is_running && bad.as_ref().is_none_or(|it| has_release_of(it, key))
            };
            restores.extend(same.iter().map(|it| &it.object).filter(returns).cloned());
        }
        restores.sort();
        restores.dedup();
        Ok(Some(WaitingRevision {
            revision: revision.clone(),
            by: self.authors.author_of(&self.git, Some(revision)).await?,
            restores,
        }))
    }
}

/// The object with a key, or the one that it was renamed to.
fn successor<'a>(commit: &'a LoadedCommit, key: &ObjectKey) -> Option<&'a LoadedObject> {
    commit.object(key).or_else(|| {
        let mut objects = commit.objects.iter().map(AsRef::as_ref);
        objects.find(|it: &&LoadedObject| {
            it.desired.lifecycle.previous_key(&it.desired.key).as_ref() == Some(key)
        })
    })
}

/// Whether two valid commits declare the same objects, wherever their manifests are.
fn has_same_content(one: &LoadedCommit, other: &LoadedCommit) -> bool {
    let is_complete = |it: &LoadedCommit| it.faults.is_empty() && it.waiting.is_empty();
    let mut pairs = one.objects.iter().zip(other.objects.iter());
    is_complete(one)
        && is_complete(other)
        && one.objects.len() == other.objects.len()
        && pairs.all(|(one, other)| {
            let [one, other] = [&one.desired, &other.desired]
                .map(|it| (&it.key, &it.spec, &it.labels, &it.lifecycle));
            one == other
        })
}

/// Whether a commit has a new value for every field of an object that was changed manually.
fn is_committed(live: &ObservedObject, commit: &LoadedCommit, kinds: &Kinds) -> bool {
    let Some(desired) = commit.object(&live.key) else {
        return commit.faults.is_empty() && commit.waiting.iter().all(|it| it.key != live.key);
    };
    // The other differences are those of a rollback.
    let is_manual = |it: &Difference| {
        let mut fields = live.by_hand.iter().flat_map(|it| &it.fields);
        fields.any(|field| is_within(&it.path, &field.path) || is_within(&field.path, &it.path))
    };
    let is_reverted = |it: &Difference| {
        let path = it.path.strip_prefix("/spec").unwrap_or_default();
        let in_git = desired.desired.spec.pointer(path);
        in_git != it.live && in_git == it.desired
    };
    let differences = diff_manual_changes(live, Some(kinds));
    !differences
        .iter()
        .any(|it| is_manual(it) && is_reverted(it))
}
