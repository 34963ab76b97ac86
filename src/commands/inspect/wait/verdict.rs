//! Evaluates a wait condition against a status report: satisfied, pending, or blocked until a user
//! intervenes.

use anyhow::Result;
use clap::ValueEnum;
use kelson_model::code::Code;
use kelson_model::declared::source_key;
use kelson_model::object::{Health, Namespace, ObjectKey, RolloutState, Sync};
use kelson_model::overrides::Order;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::report::{ObjectStatus, SourceStatus, Standing, StatusReport};
use kelson_model::source::{Fault, Held, Kept};
use kelson_reconciler::may_omit_kept;
use kelson_reconciler_core::manifest::FRAMEWORK;

use crate::commands::inspect::status::short_revision;
use crate::commands::options::target::Target;
use crate::exit::Failure;
use kelson_model::text::pluralize;

/// What to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Wanted {
    /// The object is healthy.
    Healthy,
    /// The object matches git.
    Synced,
    /// The object no longer exists.
    Gone,
}

impl Wanted {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Synced => "synced",
            Self::Gone => "gone",
        }
    }
}

/// The result of evaluating a wait condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The condition holds.
    Satisfied,
    /// It does not hold yet, for this reason.
    Pending(String),
    /// It cannot hold without user intervention.
    Failed(String),
    /// A user must release the revision first.
    Held(String, Option<String>),
    /// The required framework is held: the reason and a hint. The hold clears by itself if it only
    /// waits for terminating tasks; otherwise a user must follow the hint.
    FrameworkHeld(String, String),
    /// A final verdict that may be left from an earlier revision, after the reason to show until it
    /// has lasted long enough to count.
    Provisional(String, Box<Verdict>),
}

/// The condition to wait for, and its scope.
pub(super) struct WaitCondition<'a> {
    pub(super) target: Option<&'a Target>,
    pub(super) what: Wanted,
    pub(super) revision: Option<&'a str>,
    pub(super) namespace: Option<Namespace>,
    /// Whether a given revision contains the wanted one.
    pub(super) includes_revision: &'a dyn Fn(&str) -> bool,
}

impl WaitCondition<'_> {
    pub(super) fn covers(&self, key: &ObjectKey) -> bool {
        self.namespace
            .as_ref()
            .is_none_or(|it| key.namespace == *it)
            && self
                .target
                .is_none_or(|it| it.matches(&key.kind, &key.name))
    }
}

pub(super) fn evaluate(report: &StatusReport, condition: &WaitCondition<'_>) -> Result<Verdict> {
    let is_target = |object: &&ObjectStatus| {
        let is_in_scope = condition
            .namespace
            .as_ref()
            .is_none_or(|limit| object.namespace == limit.as_str());
        is_in_scope
            && condition
                .target
                .is_none_or(|target| target.matches(&object.kind, &object.name))
    };
    let objects: Vec<&ObjectStatus> = report.objects.iter().filter(is_target).collect();
    if let (Some(target), [_, _, ..]) = (condition.target, objects.as_slice()) {
        let names = objects.iter().take(5);
        let names = names.map(|it| format!("{} {}/{}", it.kind, it.namespace, it.name));
        let names = Vec::from_iter(names).join(", ");
        return Err(
            Failure::usage(format!("{target} matches several objects, such as {names}"))
                .with_hint("write KIND/NAME, and the namespace with -n")
                .into(),
        );
    }
    if let Some(verdict) = revision_verdict(report.source.as_ref(), &objects, condition) {
        return Ok(verdict);
    }
    if let Some(held) = held_deletion(report.source.as_ref(), &objects, condition) {
        return Ok(held);
    }
    // A framework whose component is still loading may provide the unhandled kinds.
    let is_framework_loading = report.objects.iter().any(|object| {
        let is_loading = object.health == Health::Progressing && object.standing.is_none();
        object.kind == FRAMEWORK && is_loading
    });
    let verdicts = objects
        .iter()
        .map(|object| object_verdict(object, condition.what, is_framework_loading));
    // A final verdict takes precedence.
    let mut pending = None;
    let mut failures = Vec::new();
    for verdict in verdicts {
        match verdict {
            Verdict::Satisfied => {}
            Verdict::Pending(why) => pending = pending.or(Some(why)),
            Verdict::Failed(why) => failures.push(why),
            held @ (Verdict::Held(..) | Verdict::FrameworkHeld(..) | Verdict::Provisional(..)) => {
                return Ok(held);
            }
        }
    }
    if !failures.is_empty() {
        failures.truncate(10);
        return Ok(Verdict::Failed(failures.join("; ")));
    }
    if let Some(held) = unconfirmed_deletion(report, &objects, condition) {
        return Ok(held);
    }
    let source = report.source.as_ref();
    let newer = source.and_then(|source| blocked_by_newer_revision(source, &objects, condition));
    if let Some(why) = pending {
        let newer = newer.filter(|_| source.is_some_and(is_superseded));
        return Ok(newer.unwrap_or(Verdict::Pending(why)));
    }
    let is_source_synced = source.is_some_and(|source| source.sync == Sync::Synced);
    if objects.is_empty() && condition.what != Wanted::Gone {
        if let Some(target) = condition.target {
            return Ok(Verdict::Pending(format!("\"{target}\" not found")));
        }
        // A revision without objects is complete once it is applied.
        let is_applied = source.is_some_and(|source| source.applied.is_some());
        if !(is_applied && is_source_synced) {
            return Ok(newer.unwrap_or(Verdict::Pending("there are no objects".to_owned())));
        }
        if let Some(waiting) =
            source.and_then(|source| waits_for_framework(source, &objects, condition))
        {
            return Ok(waiting);
        }
    }
    if condition.what == Wanted::Synced && condition.target.is_none() && !is_source_synced {
        return Ok(newer.unwrap_or(Verdict::Pending("the source is not synced".to_owned())));
    }
    Ok(Verdict::Satisfied)
}

/// The source's hold. That of a suspension outlasts `kelson resume` until the reconciler's next
/// report, so the override decides.
fn active_hold(source: &SourceStatus) -> Option<&Held> {
    let mut orders = source.overrides.iter().map(|it| &it.order);
    let is_suspended =
        orders.any(|it| *it == Order::Suspend(None)) || source.suspended_with.is_some();
    source
        .held
        .as_ref()
        .filter(|it| it.reason != HoldReason::Suspended || is_suspended)
}

/// Whether the applied revision is fully released and healthy, and a newer one was observed.
/// Waiting changes then belong to the newer one.
fn is_superseded(source: &SourceStatus) -> bool {
    source.observed != source.applied && source.health == Health::Healthy
}

/// The verdict if a held or invalid newer revision keeps the source out of sync, although the
/// wanted one is applied.
fn blocked_by_newer_revision(
    source: &SourceStatus,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    let wanted = condition
        .revision
        .filter(|_| condition.what == Wanted::Synced)?;
    // A revision is accepted before it is reported, so the observed one may still be older.
    let is_newer = |it: &&str| *it != wanted && (condition.includes_revision)(it);
    let newer = short_revision(source.observed.as_deref().filter(is_newer)?);
    if let Some(held) = active_hold(source) {
        let why = format!("the newer revision {newer} is held: {}", held.message);
        return Some(Verdict::Held(why, held.confirm.clone()));
    }
    let is_refused =
        source.errors.iter().any(Fault::is_blocking) && errors_affect(source, objects, condition);
    is_refused.then(|| Verdict::Failed(format!("the newer revision {newer} has errors")))
}

/// An awaited workload that a user has rolled back. It may be healthy, but not at the revision.
pub(super) fn rolled_back(report: &StatusReport, condition: &WaitCondition<'_>) -> Option<String> {
    let has_revision = |it: &&SourceStatus| {
        it.applied
            .as_deref()
            .is_some_and(condition.includes_revision)
    };
    report.objects.iter().find_map(|it| {
        let rollback = it.rollback.as_ref()?;
        report
            .sources
            .iter()
            .find(|source| it.source.as_ref() == Some(&source.name))
            .filter(has_revision)?;
        let key = ObjectKey::new(&it.kind, it.namespace.parse().ok()?, &it.name);
        condition
            .covers(&key)
            .then(|| format!("{key} was {rollback}"))
    })
}

/// Whether the wait covers all objects and there are none.
pub(super) fn has_nothing_to_await(report: &StatusReport, condition: &WaitCondition<'_>) -> bool {
    let is_in_scope = |object: &ObjectStatus| {
        let limit = condition.namespace.as_ref();
        limit.is_none_or(|limit| object.namespace == limit.as_str())
    };
    condition.target.is_none()
        && condition.what != Wanted::Gone
        && !report.objects.iter().any(is_in_scope)
}

/// The hold that blocks the awaited deletion.
fn held_deletion(
    source: Option<&SourceStatus>,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    let source = source.filter(|_| condition.what == Wanted::Gone)?;
    let is_target = |key: &ObjectKey| objects.iter().any(|it| has_key(it, key));
    let mut holds = source.holds.iter().chain(&source.held);
    let held = holds.find(|held| held.objects.iter().any(is_target))?;
    Some(Verdict::Held(
        format!("it is held: {}", held.message),
        held.confirm.clone(),
    ))
}

fn has_key(object: &ObjectStatus, key: &ObjectKey) -> bool {
    object.kind == key.kind && object.name == key.name && object.namespace == key.namespace.as_str()
}

/// A `PruneConfirm` hold that the wait cannot outlast. The rest of its revision is applied, so it
/// only keeps its source and its objects out of sync, and the source's own object degraded.
fn unconfirmed_deletion(
    report: &StatusReport,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    let mut sources = report.source.iter().chain(&report.sources);
    sources.find_map(|source| {
        let mut holds = source.holds.iter().chain(&source.held);
        let held = holds.find(|it| it.reason == HoldReason::PruneConfirm)?;
        let observed = source.observed.as_deref()?;
        let assigned = source
            .instance
            .as_ref()
            .and_then(|it| it.revision.as_deref());
        let is_current = (condition.includes_revision)(observed) || assigned == Some(observed);
        let is_blocked = match condition.what {
            Wanted::Healthy => source_key(&source.name).is_some_and(|key| {
                objects.iter().any(|it| {
                    has_key(it, &key)
                        && it.health == Health::Degraded
                        && it.reason.as_deref() == Some(held.reason.word())
                })
            }),
            Wanted::Synced => {
                let is_selected = report.source.iter().any(|it| it.name == source.name);
                let is_deleted =
                    |it: &&ObjectStatus| held.objects.iter().any(|key| has_key(it, key));
                is_selected && condition.target.is_none() && source.sync != Sync::Synced
                    || objects
                        .iter()
                        .any(|it| it.sync != Sync::Synced && is_deleted(it))
            }
            Wanted::Gone => false,
        };
        (is_current && is_blocked).then(|| {
            let why = format!("{} is held: {}", source.name, held.message);
            Verdict::Held(why, held.confirm.clone())
        })
    })
}

/// The verdict if something blocks the wanted revision; `None` if it is applied or none was named.
fn revision_verdict(
    source: Option<&SourceStatus>,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    let wanted = condition.revision?;
    let Some(source) = source else {
        return Some(Verdict::Pending("no source has been read yet".to_owned()));
    };
    let is_applied = source
        .applied
        .as_deref()
        .is_some_and(condition.includes_revision);
    // The observed revision, if it is the wanted one or a descendant.
    let seen = source.observed.as_deref().filter(|observed| {
        *observed == wanted || (!is_applied && (condition.includes_revision)(observed))
    });
    // After a branch reset, a revision that was applied once can still be held.
    let is_current = source.applied.as_deref() == Some(wanted);
    // So can the applied revision if it has become destructive, for example under another overlay.
    if let (Some(seen), Some(held)) = (seen, active_hold(source))
        && (!is_applied || seen == wanted && (!is_current || held.reason.is_destructive()))
    {
        return Some(Verdict::Held(
            format!(
                "revision {} is held: {}",
                short_revision(seen),
                held.message
            ),
            held.confirm.clone(),
        ));
    }
    let errors = source.errors.iter().filter(|error| error.is_blocking());
    let count = u64::try_from(errors.count()).unwrap_or(u64::MAX);
    if let (Some(seen), 1..) = (seen, count) {
        // Errors are reported after the valid files are applied, so only the objects themselves are
        // left to wait for.
        let errors = pluralize(count, "error");
        return match condition.what {
            Wanted::Gone
                if objects
                    .iter()
                    .any(|object| object.standing != Some(Standing::Removed)) =>
            {
                Some(Verdict::Failed(format!(
                    "revision {} has {errors}, and is blocked until they are fixed",
                    short_revision(seen)
                )))
            }
            Wanted::Healthy | Wanted::Synced if errors_affect(source, objects, condition) => {
                let outcome = match source.applied.as_deref() == Some(seen) {
                    true => "only partly applied",
                    false => "refused",
                };
                Some(Verdict::Failed(format!(
                    "revision {} is {outcome}: it has {errors}",
                    short_revision(seen)
                )))
            }
            Wanted::Gone | Wanted::Healthy | Wanted::Synced => {
                waits_for_framework(source, objects, condition)
            }
        };
    }
    if is_applied
        && seen.is_some()
        && let Some(kept) = unpruned(source, condition)
    {
        return Some(Verdict::Failed(format!(
            "revision {} is only partly applied: {}",
            short_revision(wanted),
            kept.message
        )));
    }
    if is_applied && is_superseded(source) {
        return None;
    }
    if is_applied {
        let waiting = waits_for_framework(source, objects, condition)?;
        return Some(permanent_failure(source, objects, condition).unwrap_or(waiting));
    }
    Some(Verdict::Pending(format!(
        "revision {} is not applied; {} is",
        short_revision(wanted),
        source.applied.as_deref().map_or("none", short_revision)
    )))
}

/// An object in question that is not pruned although its revision has no error, for example because
/// of a symbolic link.
fn unpruned<'a>(source: &'a SourceStatus, condition: &WaitCondition<'_>) -> Option<&'a Kept> {
    // While it is unknown, errors may still be reported.
    let mut kept = source.kept.iter().filter(|_| source.sync != Sync::Unknown);
    kept.find(|it| it.reason == KeptReason::FaultsElsewhere && condition.covers(&it.object))
}

/// A permanent failure in a release, which makes waiting for the changes behind it pointless. An
/// object whose own change is still pending is excluded, since that may fix it, unless the change
/// is in a held revision.
fn permanent_failure(
    source: &SourceStatus,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    let is_newer_held = source.observed != source.applied && active_hold(source).is_some();
    let is_settled = |it: &&&ObjectStatus| {
        source.waiting_more == 0 && it.sync == Sync::Synced
            || is_newer_held && it.revision == source.applied
            // Those of instances that have yet to apply the revision are not among the objects.
            || source.is_fleet && it.source.as_ref() != Some(&source.name)
    };
    let verdicts = objects.iter().filter(is_settled);
    let mut verdicts = verdicts.map(|object| object_verdict(object, condition.what, true));
    verdicts.find(|verdict| matches!(verdict, Verdict::Failed(_)))
}

/// The hint for a held framework.
const FRAMEWORK_HOLD_HINT: &str =
    "commit the fix that the message describes, then check `kelson why Framework/NAME`";

/// The verdict if an object of the accepted revision still waits for its framework or for its turn,
/// which does not come while the sync windows are closed.
fn waits_for_framework(
    source: &SourceStatus,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> Option<Verdict> {
    if condition.what == Wanted::Gone {
        return None;
    }
    let mut holds = source.holds.iter();
    let window = holds.find(|held| held.reason == HoldReason::Window);
    // Otherwise it is the hold of a newer revision.
    let window = window.filter(|_| source.observed == source.applied);
    let pending = |why: String| match window {
        Some(held) => Verdict::Held(format!("the release is held: {}", held.message), None),
        None => Verdict::Pending(why),
    };
    let mut waiting = source.kept.iter().filter(|kept| kept.reason.is_waiting());
    if let Some(kept) = waiting.find(|it| condition.covers(&it.object)) {
        let why = format!("{}: {}", kept.object, kept.message);
        return Some(match kept.reason {
            KeptReason::FrameworkHeld => {
                Verdict::FrameworkHeld(why, FRAMEWORK_HOLD_HINT.to_owned())
            }
            _ => pending(why),
        });
    }
    // The list is truncated, so any object that is not at the wanted revision may be waiting.
    let is_in = |object: &&ObjectStatus| {
        object
            .revision
            .as_deref()
            .is_some_and(condition.includes_revision)
    };
    let may_be = objects.is_empty() || !objects.iter().all(is_in);
    (source.waiting_more > 0 && may_be).then(|| {
        let more = source.waiting_more;
        pending(format!("{more} more objects are waiting"))
    })
}

/// Whether a source's errors affect the awaited objects. Errors in their own files do, and errors
/// without a file block everything.
fn errors_affect(
    source: &SourceStatus,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> bool {
    let is_global = |error: &Fault| {
        error.file.is_empty() && error.code != Code::TooManyErrors && error.is_blocking()
    };
    // A failed download does not affect the other objects of its file.
    let may_wait =
        source.waiting_more > 0 || source.kept.iter().any(|it| condition.covers(&it.object));
    let is_in = |file: &str| {
        let mut errors = source.errors.iter();
        errors.any(|it| it.file == file && (may_wait || it.code != Code::DownloadFailed))
    };
    condition.target.is_none()
        || objects.is_empty()
        || source.errors.iter().any(is_global)
        || is_skipped_for_errors(source, objects, condition)
        || objects
            .iter()
            .filter_map(|object| object.origin.as_ref())
            .any(|origin| is_in(&origin.file))
}

/// Whether an error kept an awaited object from being applied. It can be in any file that the
/// object depends on, such as another file of its overlay or package.
fn is_skipped_for_errors(
    source: &SourceStatus,
    objects: &[&ObjectStatus],
    condition: &WaitCondition<'_>,
) -> bool {
    let is_rejected =
        |it: &Kept| matches!(it.reason, KeptReason::BadFile | KeptReason::FaultsElsewhere);
    // These are sorted by key, so a truncated list says nothing about later objects.
    let last = source
        .kept
        .last()
        .filter(|it| !it.reason.is_waiting() && may_omit_kept(&source.kept));
    let may_be_omitted = |it: &&ObjectStatus| {
        let key = it
            .namespace
            .parse()
            .map(|namespace| ObjectKey::new(&it.kind, namespace, &it.name));
        it.revision != source.observed
            && last
                .zip(key.ok())
                .is_some_and(|(last, key)| last.object < key)
    };
    source
        .kept
        .iter()
        .any(|it| is_rejected(it) && condition.covers(&it.object))
        || objects.iter().any(may_be_omitted)
}

fn object_verdict(object: &ObjectStatus, what: Wanted, is_framework_loading: bool) -> Verdict {
    let name = format!("{} {}/{}", object.kind, object.namespace, object.name);
    let because = [object.reason.as_deref(), object.message.as_deref()]
        .into_iter()
        .flatten()
        .map(|part| format!(": {part}"))
        .collect::<String>();
    let is = |what: &str| format!("{name} is {what}{because}");
    if what == Wanted::Gone {
        return Verdict::Pending(is("still present"));
    }
    if what == Wanted::Synced && object.rollback.is_some() {
        return Verdict::Failed(is("rolled back"));
    }
    match object.standing {
        Some(Standing::Refused) => return Verdict::Failed(is("not active")),
        Some(Standing::Unhandled) if !is_framework_loading => {
            return Verdict::Failed(is("unhandled"));
        }
        // A removed framework stays active for as long as it has objects.
        Some(Standing::Removed) if object.kind == FRAMEWORK => return Verdict::Satisfied,
        Some(Standing::Unhandled | Standing::Removed) | None => {}
    }
    match object.rollout.map(|rollout| rollout.state) {
        Some(RolloutState::RolledBack) => return Verdict::Failed(is("rolled back")),
        Some(RolloutState::Paused) => {
            return Verdict::Failed(is("paused, and needs a manual step"));
        }
        Some(RolloutState::Progressing | RolloutState::Complete) | None => {}
    }
    let is_satisfied = match what {
        // A suspended workload with a complete rollout is in its desired state.
        Wanted::Healthy => match object.rollout.map(|rollout| rollout.state) {
            Some(RolloutState::Complete) if object.health == Health::Suspended => true,
            // So is an Environment that another cluster deploys.
            None if object.health == Health::Suspended
                && object.reason.as_deref() == Some(HoldReason::OtherCluster.word()) =>
            {
                true
            }
            _ => object.gating_health() == Health::Healthy,
        },
        Wanted::Synced => object.sync == Sync::Synced,
        Wanted::Gone => false,
    };
    if is_satisfied {
        Verdict::Satisfied
    } else {
        let health = object.health.to_string();
        Verdict::Pending(is(&format!("{health} and {}", object.sync)))
    }
}

#[cfg(test)]
#[path = "verdict_tests.rs"]
mod tests;
