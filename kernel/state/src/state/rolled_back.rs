//! Remembers the releases that were rolled back, and which revisions contain them.
//!
//! *Guarantees:* a revision with such a release soaks neither in its environment nor in a later
//! one, and its promotion is withdrawn unless it is applied. A release is forgotten once it runs
//! again. *Caveats:* revisions are known from the history, so one that was never applied or whose
//! rows have expired contains nothing.

use std::sync::Arc;

use kelson_model::declared::MAX_SOURCES;
use kelson_model::feature::Feature;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::{Digest, Digester, Index, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::outlook::{RollbackCause, RolledBack};
use kelson_model::overrides::Order;
use kelson_model::soak::{ObjectChange, ObjectContent};
use kelson_model::source::SourceRecord;
use kelson_model::spec::Spec;

use super::State;
use crate::context::Context;
use crate::object::Object;

/// An object's key, and the object before a revision was accepted.
pub(crate) type Replaced = (ObjectKey, Option<Arc<Object>>);

impl State {
    /// A release in `revision` that this source has rolled back.
    pub(crate) fn rolled_back_in<'a>(
        &'a self,
        source: &str,
        revision: &'a Revision,
    ) -> impl Iterator<Item = &'a RolledBack> + use<'a> {
        let releases = self.sources.get(source).map(|it| it.rolled_back.as_slice());
        let releases = releases.unwrap_or_default();
        let applied: Vec<Index> = match releases.is_empty() {
            true => Vec::new(),
            false => {
                let rows = self.applied_rows(source);
                let rows = rows.filter(|it| it.revision.as_ref() == Some(revision));
                rows.map(|it| it.index).collect()
            }
        };
        let remote = self.sources.get(source).and_then(|it| it.remote());
        let reported = remote.into_iter().flat_map(|it| &it.deployment.rolled_back);
        let own = releases.iter().filter(move |release| {
            // The earlier waves of the replacing revision precede the replacement.
            let is_before_end = |index: Index| {
                let until = release.until.as_ref();
                until.is_none_or(|(end, by)| index < *end && by != revision)
            };
            let mut applied = applied.iter();
            applied.any(|index| *index >= release.from && is_before_end(*index))
        });
        own.chain(reported.filter(move |it| it.revision == *revision))
    }

    /// A release in `revision` that this environment or a preceding one has rolled back, with the
    /// name of that environment.
    pub(crate) fn rolled_back_in_chain<'a>(
        &'a self,
        source: &str,
        revision: &'a Revision,
    ) -> Option<(String, &'a RolledBack)> {
        let before = |it: &String| self.declaration(it)?.preceding_environment(it);
        let chain = std::iter::successors(Some(source.to_owned()), before);
        chain.take(MAX_SOURCES).find_map(|name| {
            let release = self.rolled_back_in(&name, revision).next()?;
            Some((name, release))
        })
    }

    fn applied_rows<'a>(
        &'a self,
        source: &'a str,
    ) -> impl DoubleEndedIterator<Item = &'a Happening> {
        let rows = self.history.iter().map(AsRef::as_ref);
        rows.filter(move |it: &&Happening| it.outcome == Outcome::Applied && it.source == source)
    }

    /// The digest of the release in an object's specification.
    pub(super) fn release_of(&self, key: &ObjectKey, spec: &Spec) -> Digest {
        self.template_reader(key).release_digest(spec)
    }

    fn content_of(&self, object: &Object) -> ObjectContent {
        let spec = object.spec_in_git();
        let mut all = Digester::default();
        all.update(&serde_json::to_vec(&(&object.labels, &object.lifecycle)).unwrap_or_default());
        all.update(spec.text().as_bytes());
        ObjectContent {
            all: all.finish(),
            release: self.release_of(&object.key, spec),
        }
    }

    /// The release that git declares for a workload, if a rollback runs another.
    fn rejected_release(&self, object: &Object) -> Option<Digest> {
        let declared = self.release_of(&object.key, object.spec_in_git());
        // The failure of a manual edit says nothing about git.
        let is_edit = || self.release_of(&object.key, &object.spec) != declared;
        let running = match (&object.rollback, &object.quarantine) {
            (Some(_), _) => object.accepted_spec(),
            (None, Some(_)) if !is_edit() => &object.generation_of(object.good_generation)?.spec,
            (None, Some(_) | None) => return None,
        };
        (declared != self.release_of(&object.key, running)).then_some(declared)
    }

    /// Records the start of a workload's rollback, and forgets one that is taken back.
    pub(super) fn track_workload_rollback(
        &mut self,
        source: &str,
        before: &Object,
        after: &Object,
    ) {
        let is_same = before.rollback == after.rollback && before.quarantine == after.quarantine;
        if is_same {
            return;
        }
        let key = &after.key;
        match (self.rejected_release(before), self.rejected_release(after)) {
            (was, Some(release)) if was.as_ref() != Some(&release) => {
                let Some((from, revision)) = self.start_of_release(source, key, Some(after)) else {
                    return;
                };
                let rolled_back = RolledBack {
                    object: key.clone(),
                    release: Some(release),
                    revision,
                    from,
                    until: None,
                    cause: RollbackCause::Workload,
                    is_under_pin: false,
                };
                self.update_rolled_back(source, |all| insert(all, rolled_back));
                self.end_soaks_with(before, after.spec_in_git());
                self.withdraw_rolled_back(source);
            }
            (Some(was), None) if was == self.release_of(key, &after.spec) => {
                let is_back = |it: &RolledBack| it.object == *key && it.until.is_none();
                self.update_rolled_back(source, |all| all.retain(|it| !is_back(it)));
            }
            (Some(_), Some(_)) => self.track_repeated_undo(source, before, after),
            (Some(_) | None, _) => {}
        }
    }

    /// Records the undo of a release that an earlier rollback had restored, and forgets such a
    /// record of the release that now runs.
    fn track_repeated_undo(&mut self, source: &str, before: &Object, after: &Object) {
        let (key, number) = (&after.key, before.release());
        let Some(undone) = before.start_of(number) else {
            return;
        };
        let [release, restored] = [&undone.spec, &after.spec].map(|it| self.release_of(key, it));
        if after.rollback.is_none() || release == restored {
            return;
        }
        let changes = self.applied_rows(source).filter_map(|row| {
            let change = row.changes.iter().find(|it| it.object == *key)?;
            Some((row.index, row.revision.clone()?, change.release))
        });
        let mut changes = changes.skip_while(|it| it.2 != number);
        let range = changes.next().zip(changes.find(|it| it.2 != number));
        drop(changes);
        let rolled_back = range.map(|((from, revision, _), (end, by, _))| RolledBack {
            object: key.clone(),
            release: Some(release),
            revision,
            from,
            until: Some((end, by)),
            cause: RollbackCause::Workload,
            is_under_pin: false,
        });
        self.update_rolled_back(source, |all| {
            all.retain(|it| it.object != *key || it.release.as_ref() != Some(&restored));
            rolled_back.into_iter().for_each(|it| insert(all, it));
        });
        self.end_soaks_with(before, &undone.spec);
        self.withdraw_rolled_back(source);
    }

    /// The log entry and revision that introduced an object's release, or deleted it. Rows of the
    /// current entry are ignored.
    fn start_of_release(
        &self,
        source: &str,
        key: &ObjectKey,
        object: Option<&Object>,
    ) -> Option<(Index, Revision)> {
        let rows = || self.applied_rows(source).filter(|it| it.index < self.index);
        let mut changes = rows().rev().filter_map(|row| {
            let change = row.changes.iter().find(|it| it.object == *key)?;
            Some((row, change.generation))
        });
        let newest = changes.next().map(|(row, _)| row);
        let row = match object {
            None => newest,
            Some(object) => {
                let release = self.release_of(key, object.spec_in_git());
                let same = changes.take_while(|(_, generation)| {
                    let generation = object.generation_of(*generation);
                    generation.is_some_and(|it| self.release_of(key, &it.spec) == release)
                });
                // A row lists a limited number of objects.
                let unlisted = || rows().find(|it| it.revision == object.revision);
                let oldest = same.last().map(|(row, _)| row);
                oldest.or(newest).or_else(unlisted)
            }
        };
        match row {
            Some(row) => Some((row.index, row.revision.clone()?)),
            None => Some((Index(0), object?.revision.clone()?)),
        }
    }

    /// Records what an accepted revision has changed, for soaks and rollbacks.
    pub(crate) fn track_accepted(
        &mut self,
        context: &Context,
        (source, revision): (&str, &Revision),
        is_new: bool,
        replaced: Vec<Replaced>,
    ) {
        let record = self.sources.get(source);
        let Some(record) = record.filter(|_| self.has(Feature::SourceTracking)) else {
            return;
        };
        let mut record = SourceRecord::clone(record);
        let is_pinned = record.pinned(context.wall).is_some();
        if is_new && !is_pinned {
            (record.rolled_back.iter_mut()).for_each(|it| it.is_under_pin = false);
        }
        // Only such a source can roll back or revert anything.
        let is_tracked = is_pinned || record.soak.is_some() || !record.rolled_back.is_empty();
        let is_own = |it: &&Arc<Object>| !it.is_removed && it.source.as_deref() == Some(source);
        let mut added = 0;
        for (key, before) in replaced.iter().filter(|_| is_tracked) {
            let before = before.as_ref().filter(is_own).map(AsRef::as_ref);
            let after = self.objects.get(key).filter(is_own);
            let new = after.map(|it| self.content_of(it));
            let old = before.map(|it| self.content_of(it));
            if old == new {
                continue;
            }
            let [released, release] = [&old, &new].map(|it| Some(it.as_ref()?.release.clone()));
            let change = ObjectChange {
                object: key.clone(),
                index: context.index,
                before: old,
                is_release: released != release,
            };
            let until = Some((context.index, revision.clone()));
            let mut is_requested = false;
            if change.is_release {
                record.rolled_back.retain_mut(|it| {
                    let is_back = it.object == *key && it.release == release;
                    is_requested |= is_back && it.cause == RollbackCause::Pin;
                    if it.object == *key && it.until.is_none() {
                        it.until.clone_from(&until);
                    }
                    !is_back
                });
            }
            let has_run = || {
                let mut generations = before.into_iter().flat_map(|it| &it.history);
                generations.any(|it| Some(self.release_of(key, &it.spec)) == release)
            };
            // Returning to what a pin rolled back does not condemn the pinned revision.
            let soak = record.soak.as_mut().filter(|_| !is_requested);
            let reverted = soak.and_then(|it| it.end_reverted(&change, new.as_ref(), has_run));
            let reverted = reverted.filter(|it| it.is_release).map(|it| it.index);
            if change.is_release
                && !is_requested
                // A hook runs again for any content, and leaves nothing running.
                && before.or(after.map(AsRef::as_ref)).is_some_and(|it| it.lifecycle.hook.is_none())
                && (is_pinned || reverted.is_some())
                && added < RolledBack::MAX_PER_SOURCE
                && let Some((from, containing)) = self.start_of_release(source, key, before)
            {
                if let Some((soak, released)) = record.soak.as_mut().zip(released.as_ref()) {
                    soak.end_release(key, released, released);
                }
                let skipped = self.first_change_after(source, key, revision, from);
                let skipped = skipped.filter(|_| is_pinned);
                let rolled_back = RolledBack {
                    object: key.clone(),
                    release: released,
                    revision: containing,
                    from: skipped.into_iter().chain(reverted).fold(from, Index::min),
                    until,
                    cause: skipped.map_or(RollbackCause::Replaced, |_| RollbackCause::Pin),
                    is_under_pin: is_pinned,
                };
                insert(&mut record.rolled_back, rolled_back);
                added += 1;
            }
            if let Some(soak) = &mut record.soak {
                soak.record_change(change);
            }
        }
        if added > 0 {
            // The reconciler has yet to look for these releases in the waiting revision.
            record.outlook.waiting = None;
        }
        self.put_source(record);
        if added > 0 {
            self.withdraw_rolled_back(source);
        }
    }

    /// Gives a renamed workload's rollbacks and soaking changes its new key.
    pub(crate) fn track_rename(&mut self, source: &str, former: &ObjectKey, key: &ObjectKey) {
        if !self.has(Feature::SourceTracking) {
            return;
        }
        self.update_rolled_back(source, |all| {
            let renamed = all.iter_mut().filter(|it| it.object == *former);
            renamed.for_each(|it| it.object = key.clone());
        });
        self.update_soak(source, |soak| soak.rename(former, key));
    }

    /// The first log entry that changed an object after `revision`, if that was applied before the
    /// entry `limit`.
    fn first_change_after(
        &self,
        source: &str,
        key: &ObjectKey,
        revision: &Revision,
        limit: Index,
    ) -> Option<Index> {
        let rows = || self.applied_rows(source).filter(|it| it.index < limit);
        let last = rows().rfind(|it| it.revision.as_ref() == Some(revision))?;
        let mut later = rows().filter(|it| it.index > last.index);
        let first = later.find(|it| it.changes.iter().any(|it| it.object == *key));
        Some(first.map_or(limit, |it| it.index))
    }

    fn update_rolled_back(&mut self, source: &str, change: impl FnOnce(&mut Vec<RolledBack>)) {
        if let Some(mut record) = self.sources.get(source).map(|it| SourceRecord::clone(it)) {
            change(&mut record.rolled_back);
            self.put_source(record);
        }
    }

    /// Ends the soaks of the revisions that contain a release which `source` has rolled back, and
    /// takes back their promotions that are not applied yet.
    pub(crate) fn withdraw_rolled_back(&mut self, source: &str) {
        let (mut open, mut visited) = (vec![source.to_owned()], Vec::new());
        while let Some(name) = open.pop() {
            let next = self.next_environments(&name).into_iter().map(|it| it.0);
            open.extend(next.filter(|it| it != source && !visited.contains(it)));
            if let Some(known) = self.sources.get(&name) {
                let mut record = SourceRecord::clone(known);
                let is_bad = |it: &Revision| self.rolled_back_in(source, it).next().is_some();
                record.soak = self.stored_soak(&record);
                for version in record.soak.iter_mut().flat_map(|it| &mut it.versions) {
                    version.soaked.take_if(|_| is_bad(&version.revision));
                }
                if name != source {
                    withdraw_promotion(&mut record, source, is_bad);
                }
                if record != **known {
                    self.put_source(record);
                }
            }
            visited.push(name);
        }
    }
}

/// Returns an environment to its applied revision, if it waits to apply a bad one.
fn withdraw_promotion(record: &mut SourceRecord, by: &str, is_bad: impl Fn(&Revision) -> bool) {
    let applied = &record.applied;
    record.overrides.retain_mut(|it| match &mut it.order {
        Order::Promote(promoted) if Some(&*promoted) != applied.as_ref() && is_bad(promoted) => {
            it.reason = format!("{} was rolled back in {by}", promoted.short());
            applied
                .as_ref()
                .inspect(|it| promoted.clone_from(it))
                .is_some()
        }
        Order::Promote(_) | Order::Pin(_) | Order::Suspend(_) | Order::Approve(_) => true,
    });
}

fn insert(all: &mut Vec<RolledBack>, mut new: RolledBack) {
    let is_same = |it: &RolledBack| it.object == new.object && it.release == new.release;
    if let Some(known) = all.iter().position(is_same).map(|it| all.remove(it))
        && new.cause == RollbackCause::Replaced
    {
        new.cause = known.cause;
    }
    all.push(new);
    let surplus = all.len().saturating_sub(RolledBack::MAX_PER_SOURCE);
    all.drain(..surplus);
}
