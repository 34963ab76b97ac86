//! Explains what the next promotion to an environment is waiting for.

use std::borrow::Cow;

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::overrides::Order;
use kelson_model::ownership::ClusterRole;
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::repository::NextPromotion;
use kelson_model::source::SourceRecord;
use kelson_model::view::Explanation;

use super::wording::line;
use crate::state::State;

/// An environment whose predecessor runs something that it does not have yet.
struct Pending<'a> {
    record: &'a SourceRecord,
    before: Cow<'a, SourceRecord>,
    /// The predecessor's revision.
    newest: Revision,
    soak: Millis,
}

impl<'a> Pending<'a> {
    fn of(state: &'a State, source: &str) -> Option<Self> {
        let spec = state.declaration(source)?;
        let before = state.sources.get(&spec.preceding_environment(source)?)?;
        let before = before.as_deployed();
        let pending = Self {
            record: promoted_here(state, source)?,
            newest: before.applied.clone()?,
            before,
            soak: spec.soak.unwrap_or(Millis(0)),
        };
        (!pending.has(&pending.newest)).then_some(pending)
    }

    /// Whether this revision is promoted, or one with the same content.
    fn has(&self, revision: &Revision) -> bool {
        let mut overrides = self.record.overrides.iter();
        self.record.outlook.unchanged.as_ref() == Some(revision)
            || overrides.any(|it| matches!(&it.order, Order::Promote(it) if it == revision))
    }

    fn next(&self) -> Option<NextPromotion> {
        let soak = self.before.soak();
        let due = Vec::from_iter(soak.due(self.soak));
        let passed = due.iter().rposition(|(it, _)| self.has(it));
        let mut later = due.iter().skip(passed.map_or(0, |it| it + 1));
        // The versions that were complete when the clock started have been promoted or skipped.
        let start = soak.clock?.wall;
        let soaking = later.clone().find(|(_, due)| *due > start);
        let (revision, due) = soaking.or(later.next_back())?;
        Some(NextPromotion {
            revision: (*revision).clone(),
            due: *due,
        })
    }
}

/// The record of a source, unless its promotions are another cluster's business.
fn promoted_here<'a>(state: &'a State, source: &str) -> Option<&'a SourceRecord> {
    let role = state.ownership(source).map(|it| it.role);
    let is_here = !matches!(role, Some(ClusterRole::Elsewhere | ClusterRole::Leaving));
    state
        .sources
        .get(source)
        .filter(|_| is_here)
        .map(|it| &**it)
}

/// Explains that the state of a source's predecessor is unknown, because another cluster has it.
fn explain_unknown(state: &State, source: &str) -> Option<Explanation> {
    promoted_here(state, source)?;
    let name = state.declaration(source)?.preceding_environment(source)?;
    let before = state.sources.get(&name)?;
    let is_unknown = before.is_remote() && before.remote().is_none();
    let why = &before
        .ownership
        .as_ref()
        .filter(|_| is_unknown)?
        .observation
        .message;
    let message = format!("nothing is promoted while the state of {name} is unknown: {why}");
    Some(line(HoldReason::Promotion.word(), message))
}

/// The next automatic promotion to a source, if a version is soaking for it.
pub fn next_promotion(state: &State, source: &str) -> Option<NextPromotion> {
    Pending::of(state, source)?.next()
}

/// The revision that is next to be promoted to a source and when, or why none is.
pub fn explain_promotion(state: &State, source: &str) -> Option<Explanation> {
    let Some(pending) = Pending::of(state, source) else {
        return explain_unknown(state, source);
    };
    // Only git knows which of two commits is older.
    let mut errors = pending.record.errors.iter();
    if let Some(older) = errors.find(|it| it.code == Code::OlderNotPromoted) {
        return Some(line(HoldReason::Promotion.word(), older.message.clone()));
    }
    let before = &*pending.before;
    let (short, name) = (pending.newest.short(), &before.name);
    let mut orders = before.overrides.iter().map(|it| &it.order);
    let is_stopped = orders.any(|it| matches!(it, Order::Pin(_) | Order::Suspend(None)));
    let message = if let Some(NextPromotion { revision, due }) = pending.next() {
        let advice = match revision == pending.newest {
            true => "`kelson promote` does not wait".to_owned(),
            false => format!(
                "{short} has replaced it there: to skip it, revert its change or run `kelson promote`"
            ),
        };
        let next = revision.short();
        format!("{next} is promoted at {due} if it stays healthy in {name}; {advice}")
    } else if is_stopped || before.deviates_from_branch() {
        let reason = SourceRecord::deviation_reason(&before.overrides);
        format!("nothing is promoted while {name} {reason}")
    } else if let Some((by, _)) = state.rolled_back_in_chain(name, &pending.newest) {
        format!("{short} is not promoted: one of its releases was rolled back in {by}")
    } else {
        let health = before.health();
        format!("{short} is not promoted while it is {health} in {name}")
    };
    Some(line(HoldReason::Promotion.word(), message))
}
