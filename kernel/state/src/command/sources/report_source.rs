//! Records the reconciler's status of a source.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::feature::Feature;
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::object::{Health, Sync};
use kelson_model::overrides::Order;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::{Refusal, SourceReport};
use kelson_model::source::{Fault, Held, HeldDeletion, Kept, SourceRecord};

use super::set_override::expire_overrides;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Maximum number of errors stored per revision.
const MAX_ERRORS: usize = 1000;
/// Maximum number of holds per revision. There are fewer kinds of holds.
const MAX_HOLDS: usize = 8;

form!(SourceReport {
    source as Name, branch as Name, observed, sync, held, holds, errors, prune_window, kept,
    waiting_more, observed_by as Name, applied_by as Name, outlook since 5,
});

impl ClientCommand for SourceReport {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        None
    }
}

/// Prefixes an event message with its source, if that is a declared one.
pub(crate) fn with_source_prefix(source: &str, message: String) -> String {
    match declared::source_key(source) {
        Some(_) => format!("{source}: {message}"),
        None => message,
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SourceReport,
) -> Result<Reply, Refusal> {
    let (source, observed) = (&command.source, command.observed.as_ref());
    if state.tenancy(source).is_none() {
        let message = format!("the source {source} is no longer declared");
        return Err(refusal(Code::StalePlan, message, "refresh and retry"));
    }
    expire_overrides(state, context, source);
    let before = state
        .sources
        .get(&command.source)
        .map(|record| SourceRecord::clone(record))
        .unwrap_or_default();
    let holds: Vec<Held> = match command.holds.as_slice() {
        [] => command.held.iter().cloned().collect(),
        holds => holds.iter().take(MAX_HOLDS).cloned().collect(),
    };
    let mut released = before.released.clone();
    if before.observed == command.observed {
        // A confirmation covers what the user saw. A hold whose content has changed needs a new
        // one.
        released.retain(|release| {
            !holds.iter().any(|held| {
                held.reason == release.reason && held.digest.as_ref() != Some(&release.digest)
            })
        });
    } else {
        released.clear();
    }
    let mut after = SourceRecord {
        name: command.source.clone(),
        branch: command.branch.clone(),
        observed: command.observed.clone(),
        sync: command.sync,
        held: holds.first().cloned(),
        holds,
        released,
        errors: command.errors.iter().take(MAX_ERRORS).cloned().collect(),
        prune_window: command.prune_window.or(before.prune_window),
        kept: command
            .kept
            .iter()
            .take(SourceRecord::MAX_KEPT)
            .cloned()
            .collect(),
        waiting_more: command.waiting_more,
        observed_by: command.observed_by.clone(),
        applied_by: command.applied_by.clone(),
        ..before.clone()
    };
    if state.has(Feature::HeldDeletions) {
        after.held_deletion = held_deletion(&after);
    }
    if state.has(Feature::SourceTracking) {
        after.outlook = command.outlook.clone();
        update_baselines(&mut after);
        let selection = &command.outlook.selection;
        if selection.is_some() && *selection == state.selection(source) {
            after.selection.clone_from(selection);
        }
    }
    if after == before {
        return Ok(context.done(None));
    }
    let revision = match observed {
        Some(revision) => format!("revision {} ", revision.short()),
        None => "the source ".to_owned(),
    };
    let blocking_errors = |record: &SourceRecord| -> Vec<Fault> {
        record
            .errors
            .iter()
            .filter(|it| it.is_blocking())
            .cloned()
            .collect()
    };
    let errors = blocking_errors(&after);
    let is_new_revision = before.observed != after.observed;
    let has_changed = is_new_revision || errors != blocking_errors(&before);
    if let Some(first) = errors.first().filter(|_| has_changed) {
        let count = errors.len();
        let noun = if count == 1 { "error" } else { "errors" };
        let message = format!("{revision}has {count} {noun}; running tasks are unaffected");
        // The choice of a rollback target looks for the file in this message.
        let detail = format!("{message}: {} {} {}", first.file, first.code, first.message);
        state.push_history(context.history_row(source, observed, Outcome::Refused, &detail));
        state.push_event(context.event(
            "RevisionRefused",
            None,
            with_source_prefix(source, message),
        ));
    }
    // A revision that already has an outcome is not waiting: the hold belongs to its source.
    // Otherwise a forge would show the commit as pending, and no later row would correct that.
    let has_outcome = after.fate.is_some_and(|it| it.settled != Health::Unknown);
    let waiting = observed.filter(|_| !has_outcome || after.observed != after.applied);
    // The same applies to an earlier revision seen in a repository that is behind.
    let is_behind = after.holds.iter().any(|it| it.reason == HoldReason::Behind);
    let waiting = waiting.filter(|_| !is_behind);
    for held in after
        .holds
        .iter()
        .filter(|held| is_new_revision || !before.holds.contains(held))
    {
        let message = format!("{revision}is held ({}): {}", held.reason, held.message);
        let is_approval = held.reason == HoldReason::Approval;
        let plan = held.digest.clone().filter(|_| is_approval);
        let row = context.history_row(source, waiting, Outcome::Held, &message);
        state.push_history(Happening { plan, ..row });
        state.push_event(context.event("RevisionHeld", None, with_source_prefix(source, message)));
    }
    let changes = completed_transfers(state, &before, &after);
    if !changes.is_empty() && after.applied.is_some() && after.applied == after.observed {
        let message = format!("{revision}has taken over from another source");
        let row = context.history_row(source, observed, Outcome::Applied, &message);
        state.push_history(Happening { changes, ..row });
        // The recorded health does not cover the transferred objects.
        after.soak = state.stored_soak(&after);
        after.fate = None;
    }
    state.put_source(after);
    Ok(context.done(None))
}

/// The deletion that awaits a decision after a report. It counts as reverted once a later revision
/// is applied that neither deletes those objects nor merely postpones that.
fn held_deletion(record: &SourceRecord) -> Option<HeldDeletion> {
    let hold = record.prune_hold()?;
    if record.holds.contains(hold) {
        let (hold, applied) = (hold.clone(), record.applied.clone());
        return Some(HeldDeletion { hold, applied });
    }
    let known = record.held_deletion.as_ref()?;
    let is_postponed = postpones_decision(record, |it| hold.objects.contains(&it.object));
    // A repository that lags shows the old revision again, which reverts nothing.
    let has_advanced = record.observed == record.applied && record.applied != known.applied;
    (!has_advanced || is_postponed).then(|| known.clone())
}

/// Whether a report may omit a destructive change that is still in git. `is_concerned` selects the
/// skipped objects that it may affect.
fn postpones_decision(record: &SourceRecord, is_concerned: impl Fn(&Kept) -> bool) -> bool {
    let (mut overrides, mut holds) = (record.overrides.iter(), record.holds.iter());
    overrides.any(|it| matches!(it.order, Order::Pin(_)))
        || record.sync == Sync::Unknown
        || record.errors.iter().any(Fault::is_blocking)
        || holds.any(|it| it.reason != HoldReason::PruneConfirm)
        || record.kept.len() == SourceRecord::MAX_KEPT
        || record.kept.iter().any(is_concerned)
}

/// Remembers the applied revision when a hold begins, and forgets it once a revision without the
/// destructive change is applied in full.
fn update_baselines(record: &mut SourceRecord) {
    let is_held = |is: fn(&HoldReason) -> bool| record.holds.iter().any(|it| is(&it.reason));
    let (history, changes) = (
        is_held(HoldReason::is_history),
        is_held(HoldReason::is_destructive),
    );
    if history {
        record.baselines.history = record.history_baseline().cloned();
    }
    let is_skipped = |it: &Kept| it.reason == KeptReason::Suspended || it.reason.is_waiting();
    if changes {
        record.baselines.changes = record.changes_baseline().cloned();
    } else if record.observed == record.applied && !postpones_decision(record, is_skipped) {
        record.baselines.changes = None;
    }
}

/// The objects that a source no longer claims because it now owns them. They are changes of its
/// revision that no accept of its own need record, and rollback relies on recorded changes.
fn completed_transfers(state: &State, before: &SourceRecord, after: &SourceRecord) -> Vec<Change> {
    let claimed = before.claims().filter_map(|key| state.objects.get(key));
    let own = claimed.filter(|it| it.source.as_ref() == Some(&after.name));
    let settled = own.filter(|it| !after.claims().any(|key| *key == it.key));
    let changes = settled.map(|it| Change {
        object: it.key.clone(),
        operation: Operation::Transferred,
        generation: it.generation,
        fields: Vec::new(),
        release: 0,
        commit: None,
    });
    changes.collect()
}
