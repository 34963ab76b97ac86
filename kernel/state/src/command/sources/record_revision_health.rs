//! Records the health of a source's applied revision, which starts or pauses its soak.

use kelson_model::access::Role;
use kelson_model::history::Outcome;
use kelson_model::object::Health;
use kelson_model::request::RecordFate;
use kelson_model::source::{RevisionHealth, SourceRecord};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::object::blame::with_blamed_release;
use crate::reply::Reply;
use crate::state::State;

form!(RecordFate { source as Name, revision, health, message, object since 5 });

impl ClientCommand for RecordFate {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        None
    }
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordFate) -> Reply {
    let RecordFate {
        source,
        revision,
        health,
        message,
        object,
    } = command;
    let record = state.sources.get(source);
    if record.is_none_or(|it| it.applied.as_ref() != Some(revision)) {
        return context.done(None);
    }
    if *health == Health::Healthy {
        state.continue_soak(context, source, revision);
    } else {
        state.update_soak(source, |soak| {
            soak.pause(context.soak_clock());
            object.iter().for_each(|it| soak.end_failed(it, true));
        });
    }
    let record = state.sources.get(source);
    let Some(record) = record.filter(|it| it.fate.is_none_or(|fate| fate.health != *health)) else {
        return context.done(None);
    };
    let mut record = SourceRecord::clone(record);
    let before = record.fate.map_or(Health::Unknown, |fate| fate.settled);
    let (outcome, settled) = match health {
        // A revision whose evaluation is suspended counts as healthy too.
        Health::Healthy | Health::Suspended => (Some(Outcome::Healthy), Health::Healthy),
        Health::Degraded => (Some(Outcome::Degraded), Health::Degraded),
        Health::Progressing | Health::Missing | Health::Unknown => (None, before),
    };
    // A temporary change, such as a task replacement, adds no history row.
    if let Some(outcome) = outcome.filter(|_| before != settled) {
        let failed = object.as_ref().and_then(|it| state.objects.get(it));
        let message = failed.map_or(message.clone(), |it| with_blamed_release(it, message));
        state.push_history(context.history_row(source, Some(revision), outcome, &message));
    }
    record.fate = Some(RevisionHealth {
        health: *health,
        since: context.wall,
        settled,
    });
    state.put_source(record);
    context.done(None)
}
