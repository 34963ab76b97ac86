//! Refuses a change of an override that is based on an outdated view, or would undo a repair.

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::object::{DriftPolicy, ObjectKey};
use kelson_model::outlook::{RollbackCause, RolledBack};
use kelson_model::overrides::{Order, Override, SetOverride};
use kelson_model::request::Refusal;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use crate::reply::refusal;
use crate::state::State;

/// Maximum number of objects that a refusal names.
const MAX_NAMED: usize = 5;

/// Checks that the override to lift is the one that the user saw.
pub(super) fn check_seen(command: &SetOverride, lifted: &Override) -> Result<(), Refusal> {
    if command.order == lifted.order && command.seen.is_none_or(|at| at == lifted.at) {
        return Ok(());
    }
    let message = format!("the override of {} has changed: {lifted}", command.source);
    Err(refusal(Code::StalePlan, message, "review it, and retry"))
}

/// Checks that the revision behind a lifted pin has none of the releases that the pin rolled back.
pub(super) fn check_unpin(
    record: &SourceRecord,
    pinned: &Revision,
    now: WallTime,
) -> Result<(), Refusal> {
    // The source has accepted nothing since the cluster began to record rollbacks.
    let is_unrecorded = record.unfinished.is_none() && record.applied.as_ref() == Some(pinned);
    let waiting = record.outlook.waiting.as_ref();
    if !record.rolled_back.iter().any(|it| it.is_under_pin) {
        if !is_unrecorded || waiting.is_none_or(|it| it.revision == *pinned) {
            return Ok(());
        }
        let name = &record.name;
        let message =
            format!("{name} was pinned before the upgrade, so what that rolled back is unknown");
        return Err(would_undo(
            message,
            "check the waiting revision with `kelson plan`",
        ));
    }
    let (name, promoted) = (&record.name, record.promoted(now));
    let Some(waiting) = waiting.filter(|it| promoted.is_none_or(|to| *to == it.revision)) else {
        let message = format!("{name} has not read the revision that unpinning would apply");
        return Err(would_undo(message, "run `kelson source fetch` and retry"));
    };
    if waiting.restores.is_empty() {
        return Ok(());
    }
    let message = format!(
        "unpinning returns {name} to {}, which still has the rolled-back release of {}",
        waiting.revision.short(),
        list(&waiting.restores)
    );
    let remedy = match promoted {
        Some(_) => "promote the fix first, with `kelson promote`",
        None => "push the fix and run `kelson source fetch` first",
    };
    Err(would_undo(message, remedy))
}

/// Checks that a revision to pin has no release that its source has rolled back.
pub(super) fn check_pin(
    state: &State,
    record: &SourceRecord,
    revision: &Revision,
) -> Result<(), Refusal> {
    // A workload that is still rolled back stays so.
    let returns = |it: &&RolledBack| it.until.is_some() && it.cause != RollbackCause::Replaced;
    let applied = state.rolled_back_in(&record.name, revision).find(returns);
    // The history lacks a revision that was never applied.
    let waiting = record
        .outlook
        .waiting
        .as_ref()
        .filter(|it| it.revision == *revision);
    let mut known = record.rolled_back.iter().filter(returns);
    match applied
        .or_else(|| known.find(|it| waiting.is_some_and(|next| next.restores.contains(&it.object))))
    {
        Some(release) => Err(contains(revision, &record.name, release)),
        None => Ok(()),
    }
}

/// Checks that a revision to promote has no release that this environment or an earlier one has
/// rolled back.
pub(super) fn check_promoted(
    state: &State,
    source: &str,
    revision: &Revision,
) -> Result<(), Refusal> {
    match state.rolled_back_in_chain(source, revision) {
        Some((source, release)) => Err(contains(revision, &source, release)),
        None => Ok(()),
    }
}

/// The suspended objects with manual changes that git has not taken up, and would revert.
pub(super) fn protected_changes(state: &State, now: WallTime) -> Vec<ObjectKey> {
    let changed = state.objects.values().filter(|it| {
        let record = || state.sources.get(it.source.as_ref()?);
        let is_committed = |record: &SourceRecord| {
            let mut committed = record.outlook.committed.iter();
            committed.any(|(key, generation)| *key == it.key && *generation == it.generation)
        };
        it.by_hand.is_some()
            && !it.is_removed
            && it.lifecycle.drift == DriftPolicy::Enforce
            && state.suspension_of(it, now).is_some()
            && record().is_some_and(|it| !is_committed(it))
    });
    changed.map(|it| it.key.clone()).collect()
}

/// Checks that the [`protected_changes`] from before a resume are all still suspended.
pub(super) fn check_resumed(
    state: &State,
    mut protected: Vec<ObjectKey>,
    now: WallTime,
) -> Result<(), Refusal> {
    let object = |key: &ObjectKey| state.objects.get(key);
    protected.retain(|key| object(key).is_some_and(|it| state.suspension_of(it, now).is_none()));
    let Some(first) = protected.first().and_then(object) else {
        return Ok(());
    };
    let record = first.source.as_ref().and_then(|it| state.sources.get(it));
    let remedy = match record.and_then(|it| it.pin(now)).map(|(_, by)| &by.order) {
        Some(Order::Promote(_)) => "commit the change and run `kelson promote` first",
        Some(_) => "commit the change and run `kelson unpin` first",
        None => "commit the patch from `kelson drift accept` and push it first",
    };
    let message = format!(
        "resuming reverts the manual change to {}, which is not in git yet",
        list(&protected)
    );
    Err(would_undo(message, remedy))
}

fn contains(revision: &Revision, source: &str, release: &RolledBack) -> Refusal {
    let message = format!(
        "{} has a release of {} that was rolled back in {source}",
        revision.short(),
        release.object
    );
    would_undo(message, "choose a revision without it")
}

fn would_undo(message: String, remedy: &str) -> Refusal {
    let hint = format!("{remedy}, or add --anyway");
    refusal(Code::WouldUndo, message, &hint)
}

fn list(objects: &[ObjectKey]) -> String {
    let mut named = Vec::from_iter(objects.iter().take(MAX_NAMED).map(ToString::to_string));
    if objects.len() > MAX_NAMED {
        named.push(format!("{} more", objects.len() - MAX_NAMED));
    }
    named.join(", ")
}
