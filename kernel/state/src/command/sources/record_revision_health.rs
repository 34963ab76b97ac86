//! RecordFate: how the applied revision of a source has turned out.

use kelson_model::history::Outcome;
use kelson_model::object::Health;
use kelson_model::request::RecordFate;
use kelson_model::source::{Fate, SourceRecord};

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordFate) -> Reply {
    let RecordFate {
        source,
        revision,
        health,
        message,
    } = command;
    let record = state.sources.get(source).filter(|record| {
        record.applied.as_ref() == Some(revision)
            && record.fate.is_none_or(|fate| fate.health != *health)
    });
    let Some(record) = record else {
        return context.done(None);
    };
    let mut record = SourceRecord::clone(record);
    let before = record.fate.map_or(Health::Unknown, |fate| fate.settled);
    let (outcome, settled) = match health {
        // One that is off trial does well too.
        Health::Healthy | Health::Suspended => (Some(Outcome::Healthy), Health::Healthy),
        Health::Degraded => (Some(Outcome::Degraded), Health::Degraded),
        Health::Progressing | Health::Missing | Health::Unknown => (None, before),
    };
    // A task that is replaced makes no row.
    if let Some(outcome) = outcome.filter(|_| before != settled) {
        state.push_history(context.happening(source, Some(revision), outcome, message));
    }
    record.fate = Some(Fate {
        health: *health,
        since: context.wall,
        settled,
    });
    state.put_source(record);
    context.done(None)
}
