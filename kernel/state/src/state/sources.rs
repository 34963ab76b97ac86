//! Stores sources and the deployment history, and answers queries about permissions and ownership.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kelson_model::declared;
use kelson_model::declared::{SourceSpec, Tenancy};
use kelson_model::feature::Feature;
use kelson_model::history::{Change, Happening, Outcome};
use kelson_model::id::{Digest, Revision};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::reason::KeptReason;
use kelson_model::source::SourceRecord;

use super::{RowKey, State};
use crate::context::Context;
use crate::object::Object;

impl State {
    /// A source's specification with the settings that it inherits, if it is declared.
    pub fn declaration(&self, source: &str) -> Option<SourceSpec> {
        let key = declared::source_key(source)?;
        declared::effective_spec(source, |it| {
            let inherits = self.has(Feature::SourceTracking);
            let object = self.objects.get(it).filter(|_| inherits || *it == key)?;
            Some((&object.spec, object.source.as_deref()))
        })
    }

    /// A source's permissions; `None` if it is no longer declared.
    pub fn tenancy(&self, source: &str) -> Option<Tenancy> {
        let tenancy = Tenancy::resolve(source, |key| {
            let object = self.objects.get(key)?;
            Some((&object.spec, object.source.as_deref()))
        })?;
        Some(crate::compat::restrict_tenancy(
            self.cluster_version,
            tenancy,
        ))
    }

    /// The digest of the directory and overlay that a source deploys.
    pub(crate) fn selection(&self, source: &str) -> Option<Digest> {
        declared::selection_digest(source, |key| {
            let object = self.objects.get(key)?;
            Some((&object.spec, object.source.as_deref()))
        })
    }

    /// The namespace whose operators may roll back a source: the one that it is declared in, if it
    /// may manage nothing else, and none of the kinds that restrict those operators.
    pub fn operator_namespace(&self, source: &str) -> Option<Namespace> {
        let tenancy = self
            .tenancy(source)
            .filter(|_| self.has(Feature::TeamOperators))?;
        let namespace = tenancy.confining_namespace()?;
        let kinds = self.declaration(source).map(|it| it.may.kinds);
        let restricts = |it: String| [NAMESPACE, declared::POLICY, "Framework"].contains(&&*it);
        (!kinds.into_iter().flatten().any(restricts)).then(|| namespace.clone())
    }

    /// Whether a source is visible to readers of a namespace.
    pub fn is_source_visible(&self, source: &str, namespace: &Namespace) -> bool {
        self.tenancy(source)
            .is_some_and(|it| it.concerns(namespace))
    }

    /// Whether an object's source is no longer declared.
    pub fn is_orphan(&self, object: &Object) -> bool {
        let declaring = object.source.as_deref().and_then(declared::source_key);
        declaring.is_some_and(|key| !self.objects.contains_key(&key))
    }

    /// All sources: those that members are started with, then the declared ones.
    pub fn sources_in_order(&self) -> impl Iterator<Item = &SourceRecord> {
        let some = |is_declared: bool| {
            let all = self.sources.values().map(Arc::as_ref);
            all.filter(move |it| declared::source_key(&it.name).is_some() == is_declared)
        };
        some(false).chain(some(true))
    }

    /// The objects that other sources claim and are permitted to own, each with the first such
    /// source. One that has applied the claiming revision precedes one that is held.
    pub(crate) fn transfer_targets(&self, of: &str) -> BTreeMap<ObjectKey, String> {
        let mut transfer_targets = BTreeMap::new();
        let mut others: Vec<&SourceRecord> = (self.sources.values().map(Arc::as_ref))
            .filter(|it| it.claims().next().is_some() && it.name != of)
            .collect();
        others.sort_by_key(|it| declared::source_key(&it.name).is_some());
        others.sort_by_key(|it| it.observed != it.applied);
        for other in others {
            let Some(tenancy) = other.claims().next().and(self.tenancy(&other.name)) else {
                continue;
            };
            let claims = other.claims();
            for key in claims.filter(|key| tenancy.key_denial(key).is_none()) {
                transfer_targets
                    .entry(key.clone())
                    .or_insert_with(|| other.name.clone());
            }
        }
        transfer_targets
    }

    /// The objects that sources declared before they were pinned, and are permitted to own.
    pub(crate) fn wanted_before_pins(&self) -> BTreeSet<ObjectKey> {
        let mut wanted = BTreeSet::new();
        for source in self.sources.values().filter(|it| !it.kept.is_empty()) {
            let Some(tenancy) = self.tenancy(&source.name) else {
                continue;
            };
            for kept in &source.kept {
                if kept.reason == KeptReason::WantedBeforePin
                    && tenancy.key_denial(&kept.object).is_none()
                {
                    wanted.insert(kept.object.clone());
                }
            }
        }
        wanted
    }

    /// Whether a source has applied a revision, as far as the history goes back.
    pub fn has_applied(&self, source: &str, revision: &Revision) -> bool {
        self.history.iter().any(|it| {
            it.outcome == Outcome::Applied
                && it.source == source
                && it.revision.as_ref() == Some(revision)
        })
    }

    pub(crate) fn put_source(&mut self, source: SourceRecord) {
        let at = self.records.index;
        self.journal.touch_source(at, &source.name);
        // The health of the declaring object is derived from it.
        let declaring = declared::source_key(&source.name);
        if let Some(key) = declaring.filter(|key| self.objects.contains_key(key)) {
            self.journal.touch_object(at, &key);
        }
        let sources = &mut self.records.sources;
        sources.insert(source.name.clone(), Arc::new(source));
    }

    pub(crate) fn drop_source(&mut self, name: &str) {
        self.drop_staged(name);
        if self.records.sources.remove(name).is_some() {
            self.add_tombstone(RowKey::Source(Arc::new(name.to_owned())));
        }
    }

    /// Appends a history row, evicting others if needed.
    pub(crate) fn push_history(&mut self, mut row: Happening) {
        if !self.has(Feature::SourceHistory) {
            return;
        }
        row.number = self.history.back().map_or(0, |last| last.number) + 1;
        let surplus = row.changes.len().saturating_sub(Happening::MAX_CHANGES);
        row.more = u64::try_from(surplus).unwrap_or(u64::MAX);
        row.changes.truncate(Happening::MAX_CHANGES);
        row.changes.shrink_to_fit();
        let evicted = self.rows_to_evict(&row);
        let history = &mut self.records.history;
        if !evicted.is_empty() {
            let staying = history.iter().filter(|it| !evicted.contains(&it.number));
            *history = staying.cloned().collect();
        }
        history.push_back(Arc::new(row));
    }

    /// Records a manual action on an object in its source's history.
    pub(crate) fn push_edit(
        &mut self,
        context: &Context,
        key: &ObjectKey,
        change: Option<Change>,
        message: &str,
    ) {
        if let Some(source) = self.objects.get(key).and_then(|it| it.source.clone()) {
            self.push_history(Happening {
                changes: change.into_iter().collect(),
                ..context.history_row(&source, None, Outcome::Edited, message)
            });
        }
    }

    /// Advances the notification cursor.
    pub(crate) fn set_notified(&mut self, number: u64) {
        self.records.notified_through = self.notified_through.max(number);
    }

    /// The rows to evict for a new one: the oldest of the source that uses most of the exceeded
    /// limit, so that no source evicts another's rollback history. All deleted sources count as
    /// one. Manual actions and alerts count separately from their source, or one namespace
    /// could evict the rows that rollbacks and pins rely on. The instances of a fleet count as one
    /// source too, within which the same rule applies.
    fn rows_to_evict(&self, new: &Happening) -> BTreeSet<u64> {
        let named: usize = self.history.iter().map(|row| row.change_count()).sum();
        let (mut rows, mut changes) = (self.history.len() + 1, named + new.change_count());
        let is_over = |rows: usize, changes: usize| {
            rows > Happening::MAX_ROWS || changes > Happening::MAX_TOTAL_CHANGES
        };
        let mut evicted = BTreeSet::new();
        if !is_over(rows, changes) {
            return evicted;
        }
        let mut shares: BTreeMap<_, Share<'_>> = BTreeMap::new();
        for row in &self.history {
            let source = Some(row.source.as_str()).filter(|it| self.sources.contains_key(*it));
            let is_manual = matches!(
                row.outcome,
                Outcome::Edited | Outcome::Restored | Outcome::Overridden | Outcome::Lifted
            );
            let is_alert = row.alert.is_some();
            let share = shares.entry((source, is_manual, is_alert)).or_default();
            share.rows.push_back(row.as_ref());
            share.changes += row.change_count();
        }
        let mut fleets: BTreeMap<&str, bool> = BTreeMap::new();
        let mut groups: BTreeMap<_, Vec<Share<'_>>> = BTreeMap::new();
        for ((source, is_manual, is_alert), share) in shares {
            let owner = source.and_then(|it| self.declaring_object(it)?.source.as_deref());
            let fleet = owner.filter(|it| *fleets.entry(*it).or_insert_with(|| self.is_fleet(it)));
            let group = (fleet.or(source), is_manual, is_alert, fleet.is_some());
            groups.entry(group).or_default().push(share);
        }
        while is_over(rows, changes) {
            let size = |share: &Share<'_>| match rows > Happening::MAX_ROWS {
                true => share.rows.len(),
                false => share.changes,
            };
            let group = groups
                .values_mut()
                .max_by_key(|it| it.iter().map(size).sum::<usize>());
            let largest = group.and_then(|it| it.iter_mut().max_by_key(|it| size(it)));
            let Some(oldest) = largest.and_then(|it| it.take_oldest()) else {
                break;
            };
            (rows, changes) = (rows - 1, changes - oldest.change_count());
            evicted.insert(oldest.number);
        }
        evicted
    }
}

/// One source's share of the history.
#[derive(Default)]
struct Share<'a> {
    /// The oldest first.
    rows: VecDeque<&'a Happening>,
    /// The total number of changes in those rows.
    changes: usize,
}

impl<'a> Share<'a> {
    fn take_oldest(&mut self) -> Option<&'a Happening> {
        let oldest = self.rows.pop_front()?;
        self.changes -= oldest.change_count();
        Some(oldest)
    }
}

impl Context {
    /// A row of the history that touches no object.
    pub(crate) fn history_row(
        &self,
        source: &str,
        revision: Option<&Revision>,
        outcome: Outcome,
        message: &str,
    ) -> Happening {
        Happening {
            number: 0,
            index: self.index,
            at: self.wall,
            by: self.principal.clone(),
            source: source.to_owned(),
            revision: revision.cloned(),
            outcome,
            message: message.chars().take(Happening::MAX_MESSAGE).collect(),
            changes: Vec::new(),
            more: 0,
            plan: None,
            alert: None,
        }
    }
}
