//! Delays deletions until other sources of the same repository have fetched the commit, which may
//! move the objects to one of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::overrides::Order;
use kelson_model::quantity::Millis;
use kelson_model::request::{AskFetch, Request};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Plan, StepKind};

use super::retry::{PassError, blocking};
use crate::apply::submit::Submitter;
use crate::observed::mirror::Mirror;
use crate::source::GitSource;

/// How long a revision waits for sources that may track the same branch.
const FETCH_WAIT: Millis = Millis(10_000);

/// The loop's cached state about other sources.
#[derive(Debug, Default)]
pub(crate) struct SiblingSources {
    /// A revision, and whether each of theirs is its ancestor.
    before: Option<(Revision, BTreeMap<Revision, bool>)>,
    /// The revision for which they were asked to fetch.
    requested: Option<Revision>,
    /// An applied revision, and the deadline until which its successors wait.
    deadline: Option<(Revision, WallTime)>,
}

impl SiblingSources {
    /// The sources whose newest revision precedes this one, if its plan deletes anything.
    pub(crate) async fn earlier(
        &mut self,
        (revision, plan): (&Revision, &Plan),
        record: &SourceRecord,
        mirror: &Mirror,
        git: &Arc<GitSource>,
    ) -> Result<Vec<String>, PassError> {
        // An instance gets its revision from its fleet, and never by a fetch.
        let fetches = |source: &str| mirror.instance(source).is_none();
        if !fetches(&record.name) || !plan.all_steps().any(|it| it.kind == StepKind::Delete) {
            return Ok(Vec::new());
        }
        let known = self.before.take().filter(|(of, _)| of == revision);
        let known = known.map(|(_, known)| known).unwrap_or_default();
        // A pin or a promotion may move backwards, and other sources will not follow.
        let is_chosen = (record.overrides.iter())
            .any(|it| matches!(&it.order, Order::Pin(to) | Order::Promote(to) if to == revision));
        let mut before = BTreeMap::new();
        let mut earlier = Vec::new();
        let others = mirror.sources();
        for other in others.filter(|it| it.name != record.name && fetches(&it.name)) {
            let Some(theirs) = other.observed.as_ref().filter(|it| *it != revision) else {
                continue;
            };
            let is_earlier = match known.get(theirs).or(before.get(theirs)) {
                Some(is_earlier) => *is_earlier,
                // The applied revision counts as earlier even if history was rewritten since.
                None if !is_chosen && record.applied.as_ref() == Some(theirs) => true,
                None => {
                    let (git, old, new) = (Arc::clone(git), theirs.clone(), revision.clone());
                    // If the history is unreadable, assume that it is earlier.
                    blocking(move || git.is_ancestor(&old, &new).unwrap_or(true)).await?
                }
            };
            before.insert(theirs.clone(), is_earlier);
            earlier.extend(is_earlier.then(|| other.name.clone()));
        }
        self.before = Some((revision.clone(), before));
        Ok(earlier)
    }

    /// Requests a fetch from those that may track the same branch. Returns until when an unapplied
    /// revision waits for them.
    pub(crate) async fn request_fetches(
        &mut self,
        (revision, earlier): (&Revision, &[String]),
        record: &SourceRecord,
        mirror: &Mirror,
        submitter: &mut Submitter,
        now: WallTime,
    ) -> Result<Option<WallTime>, PassError> {
        let others = earlier.iter().filter_map(|name| mirror.source(name));
        let others = others.filter(|other| {
            let can_fetch = other
                .held
                .as_ref()
                .is_none_or(|it| it.reason.is_intentional());
            let is_near = other.observed == record.applied || other.branch == record.branch;
            can_fetch && is_near && other.pin(now).is_none()
        });
        let others: Vec<String> = others.map(|other| other.name.clone()).collect();
        if others.is_empty() {
            return Ok(None);
        }
        if self.requested.as_ref() != Some(revision) {
            for source in others {
                // If the request is refused, the source still fetches at its interval.
                let _ = submitter
                    .change(Request::AskFetch(AskFetch { source }))
                    .await?;
            }
            self.requested = Some(revision.clone());
        }
        let Some(applied) = record.applied.as_ref().filter(|it| *it != revision) else {
            return Ok(None);
        };
        // The deadline counts from the first revision that waited, so that frequent commits do not
        // extend it.
        let known = self.deadline.take().filter(|(from, _)| from == applied);
        let until = known.map_or(WallTime(now.0.saturating_add(FETCH_WAIT.0)), |it| it.1);
        self.deadline = Some((applied.clone(), until));
        Ok(Some(until).filter(|until| now < *until))
    }
}
