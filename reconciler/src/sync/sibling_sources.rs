//! Other sources of the same repository: a commit that takes an object from this one may give it to
//! one of them, so that a deletion waits until they have looked.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::overrides::Order;
use kelson_model::quantity::Millis;
use kelson_model::request::{AskFetch, Request};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Plan, StepKind};

use super::retry::{Trouble, blocking};
use crate::apply::submit::Submitter;
use crate::observed::mirror::Mirror;
use crate::source::GitSource;

/// How long a revision waits for sources that may, or may not, follow the same branch.
const PATIENCE: Millis = Millis(10_000);

/// What the loop remembers of the others.
#[derive(Debug, Default)]
pub(crate) struct Others {
    /// A revision, and whether theirs come before it.
    before: Option<(Revision, BTreeMap<Revision, bool>)>,
    /// The revision for which they were asked to look.
    asked: Option<Revision>,
    /// Until when a revision waits that leads away from this one.
    patience: Option<(Revision, WallTime)>,
}

impl Others {
    /// The sources whose newest revision comes before this one, where its plan deletes something.
    pub(crate) async fn earlier(
        &mut self,
        (revision, plan): (&Revision, &Plan),
        record: &SourceRecord,
        mirror: &Mirror,
        git: &Arc<GitSource>,
    ) -> Result<Vec<String>, Trouble> {
        if !plan.all_steps().any(|it| it.kind == StepKind::Delete) {
            return Ok(Vec::new());
        }
        let known = self.before.take().filter(|(of, _)| of == revision);
        let known = known.map(|(_, known)| known).unwrap_or_default();
        // A pin or a promotion may lead back, and nobody follows it there.
        let is_chosen = (record.overrides.iter())
            .any(|it| matches!(&it.order, Order::Pin(to) | Order::Promote(to) if to == revision));
        let mut before = BTreeMap::new();
        let mut earlier = Vec::new();
        for other in mirror.sources().filter(|it| it.name != record.name) {
            let Some(theirs) = other.observed.as_ref().filter(|it| *it != revision) else {
                continue;
            };
            let is_earlier = match known.get(theirs).or(before.get(theirs)) {
                Some(is_earlier) => *is_earlier,
                // Also where history was rewritten since.
                None if !is_chosen && record.applied.as_ref() == Some(theirs) => true,
                None => {
                    let (git, old, new) = (Arc::clone(git), theirs.clone(), revision.clone());
                    // Where history cannot be read, it may be so.
                    blocking(move || git.is_ancestor(&old, &new).unwrap_or(true)).await?
                }
            };
            before.insert(theirs.clone(), is_earlier);
            earlier.extend(is_earlier.then(|| other.name.clone()));
        }
        self.before = Some((revision.clone(), before));
        Ok(earlier)
    }

    /// Asks those of them to look that may follow the same branch. Says until when a revision that
    /// is not applied yet waits for that as a whole.
    pub(crate) async fn ask(
        &mut self,
        (revision, earlier): (&Revision, &[String]),
        record: &SourceRecord,
        mirror: &Mirror,
        submitter: &mut Submitter,
        now: WallTime,
    ) -> Result<Option<WallTime>, Trouble> {
        let others = earlier.iter().filter_map(|name| mirror.source(name));
        let others = others.filter(|other| {
            let looks = other.held.as_ref().is_none_or(|it| it.reason.is_planned());
            let is_near = other.observed == record.applied || other.branch == record.branch;
            looks && is_near && other.pin(now).is_none()
        });
        let others: Vec<String> = others.map(|other| other.name.clone()).collect();
        if others.is_empty() {
            return Ok(None);
        }
        if self.asked.as_ref() != Some(revision) {
            for source in others {
                // One that cannot be asked looks at its interval.
                let _ = submitter
                    .change(Request::AskFetch(AskFetch { source }))
                    .await?;
            }
            self.asked = Some(revision.clone());
        }
        let Some(left) = record.applied.as_ref().filter(|it| *it != revision) else {
            return Ok(None);
        };
        // From the first revision that waited, so that steady commits do not prolong it.
        let known = self.patience.take().filter(|(from, _)| from == left);
        let until = known.map_or(WallTime(now.0.saturating_add(PATIENCE.0)), |it| it.1);
        self.patience = Some((left.clone(), until));
        Ok(Some(until).filter(|until| now < *until))
    }
}
