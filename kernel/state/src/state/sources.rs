//! Sources: what each may touch, whose an object is, and the history of all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kelson_model::declared;
use kelson_model::declared::{SourceSpec, Tenancy};
use kelson_model::history::{Change, Happening, Outcome};
use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::reason::KeptReason;
use kelson_model::source::SourceRecord;

use super::{RowKey, State};
use crate::context::Context;
use crate::object::Object;

/// The cluster version since which members keep a history.
const KNOWN_SINCE: u32 = 2;

impl State {
    /// What the object says that declares a source, where one does.
    pub fn declaration(&self, source: &str) -> Option<SourceSpec> {
        let object = self.objects.get(&declared::key_of(source)?)?;
        SourceSpec::from_spec(&object.spec).ok()
    }

    /// What a source may touch; `None`: it is declared no more.
    pub fn tenancy(&self, source: &str) -> Option<Tenancy> {
        Tenancy::of(source, |key| {
            let object = self.objects.get(key)?;
            Some((&object.spec, object.source.as_deref()))
        })
    }

    /// Whether whoever may read a namespace is told of a source.
    pub fn is_told_of(&self, source: &str, namespace: &Namespace) -> bool {
        self.tenancy(source)
            .is_some_and(|it| it.concerns(namespace))
    }

    /// Whether the source that had an object is declared no more.
    pub fn is_orphan(&self, object: &Object) -> bool {
        let declaring = object.source.as_deref().and_then(declared::key_of);
        declaring.is_some_and(|key| !self.objects.contains_key(&key))
    }

    /// All sources: those that members are started with, then the declared ones.
    pub fn sources_in_order(&self) -> impl Iterator<Item = &SourceRecord> {
        let some = |is_declared: bool| {
            let all = self.sources.values().map(Arc::as_ref);
            all.filter(move |it| declared::key_of(&it.name).is_some() == is_declared)
        };
        some(false).chain(some(true))
    }

    /// The objects that other sources want and may have, each with the first of those; one that has
    /// applied the revision which wants it comes before one that is held.
    pub(crate) fn heirs(&self, of: &str) -> BTreeMap<ObjectKey, String> {
        let mut heirs = BTreeMap::new();
        let mut others: Vec<_> = self.sources_in_order().filter(|it| it.name != of).collect();
        others.sort_by_key(|it| it.observed != it.applied);
        for other in others {
            let Some(tenancy) = other.claims().next().and(self.tenancy(&other.name)) else {
                continue;
            };
            let claims = other.claims();
            for key in claims.filter(|key| tenancy.objection_to_key(key).is_none()) {
                heirs
                    .entry(key.clone())
                    .or_insert_with(|| other.name.clone());
            }
        }
        heirs
    }

    /// The objects that sources wanted before they were pinned, and may have.
    pub(crate) fn wanted_before_pins(&self) -> BTreeSet<ObjectKey> {
        let mut wanted = BTreeSet::new();
        for source in self.sources.values() {
            let Some(tenancy) = self.tenancy(&source.name) else {
                continue;
            };
            for kept in &source.kept {
                if kept.reason == KeptReason::WantedBeforePin
                    && tenancy.objection_to_key(&kept.object).is_none()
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
        // How its object does is read from it.
        let declaring = declared::key_of(&source.name);
        if let Some(key) = declaring.filter(|key| self.objects.contains_key(key)) {
            self.journal.touch_object(at, &key);
        }
        let sources = &mut self.records.sources;
        sources.insert(source.name.clone(), Arc::new(source));
    }

    pub(crate) fn drop_source(&mut self, name: &str) {
        self.drop_staged(name);
        if self.records.sources.remove(name).is_some() {
            self.bury(RowKey::Source(Arc::new(name.to_owned())));
        }
    }

    /// Adds a row to the history, and makes room for it.
    pub(crate) fn push_history(&mut self, mut row: Happening) {
        if self.cluster_version < KNOWN_SINCE {
            return;
        }
        row.number = self.history.back().map_or(0, |last| last.number) + 1;
        let surplus = row.changes.len().saturating_sub(Happening::MAX_CHANGES);
        row.more = u64::try_from(surplus).unwrap_or(u64::MAX);
        row.changes.truncate(Happening::MAX_CHANGES);
        row.changes.shrink_to_fit();
        let going = self.in_the_way_of(&row);
        let history = &mut self.records.history;
        if !going.is_empty() {
            let staying = history.iter().filter(|it| !going.contains(&it.number));
            *history = staying.cloned().collect();
        }
        history.push_back(Arc::new(row));
    }

    /// Adds a row for what a person has done to an object, to the history of its source.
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
                ..context.happening(&source, None, Outcome::Edited, message)
            });
        }
    }

    /// Receivers are done with the history up to a row.
    pub(crate) fn put_told(&mut self, number: u64) {
        self.records.told = self.told.max(number);
    }

    /// The numbers of the rows that go for a new one: the oldest of whichever source has most of
    /// what there is too much of, so that none takes the way back of another. All sources that are
    /// gone count as one. What people do by hand counts apart from its source: whoever operates one
    /// namespace could push out the rows that rollbacks and pins go by.
    fn in_the_way_of(&self, new: &Happening) -> BTreeSet<u64> {
        let named: usize = self.history.iter().map(|row| row.named()).sum();
        let (mut rows, mut changes) = (self.history.len() + 1, named + new.named());
        let is_over = |rows: usize, changes: usize| {
            rows > Happening::KEPT || changes > Happening::KEPT_CHANGES
        };
        let mut going = BTreeSet::new();
        if !is_over(rows, changes) {
            return going;
        }
        let mut shares: BTreeMap<(Option<&str>, bool), Share<'_>> = BTreeMap::new();
        for row in &self.history {
            let source = Some(row.source.as_str()).filter(|it| self.sources.contains_key(*it));
            let is_by_hand = matches!(
                row.outcome,
                Outcome::Edited | Outcome::Restored | Outcome::Overridden | Outcome::Lifted
            );
            let share = shares.entry((source, is_by_hand)).or_default();
            share.rows.push_back(row.as_ref());
            share.changes += row.named();
        }
        while is_over(rows, changes) {
            let most = match rows > Happening::KEPT {
                true => shares.values_mut().max_by_key(|it| it.rows.len()),
                false => shares.values_mut().max_by_key(|it| it.changes),
            };
            let Some(oldest) = most.and_then(|it| it.take_oldest()) else {
                break;
            };
            (rows, changes) = (rows - 1, changes - oldest.named());
            going.insert(oldest.number);
        }
        going
    }
}

/// What one source has of the history.
#[derive(Default)]
struct Share<'a> {
    /// The oldest first.
    rows: VecDeque<&'a Happening>,
    /// How many they name together.
    changes: usize,
}

impl<'a> Share<'a> {
    fn take_oldest(&mut self) -> Option<&'a Happening> {
        let oldest = self.rows.pop_front()?;
        self.changes -= oldest.named();
        Some(oldest)
    }
}

impl Context {
    /// A row of the history that touches no object.
    pub(crate) fn happening(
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
        }
    }
}
