//! Explains why an object is not in its desired state, for `kelson why`. There is always an answer.

mod agents;
mod autoscale;
pub mod connection;
mod demand;
mod evictions;
mod fixes;
mod gangs;
mod quotas;
mod reservations;
mod seat_snapshot;
mod sources;
mod starts;
mod volumes;

use kelson_model::code::Code;
use kelson_model::declared::is_for_reconciler;
use kelson_model::framework::FrameworkFailureCause;
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Health, Namespace, ObjectKey, Sync};
use kelson_model::overrides::Order;
use kelson_model::pool::AGENT_POOL;
use kelson_model::reason::KeptReason;
use kelson_model::source::{Fault, Kept, SourceRecord};
use kelson_model::task::StopReason;
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::lifecycle::{deletion_blocker, is_in_ordered_removal};
use kelson_state::report::{explain_promotion, framework_failure, line, object_status, pool_drift};
use kelson_state::{State, TaskRef};

use self::agents::explain_agents;
use self::demand::explain_with;
use self::evictions::explain_evictions;
use self::gangs::explain_precedence;
use self::quotas::explain_enforcement;
use self::reservations::explain_reservation_holders;
use self::sources::explain_source;
use self::volumes::explain_volumes;
use crate::round::{RoundMemory, SeatBackoff, TurnEligibility};

pub use self::autoscale::{METRICS_MISSING, explain_autoscale};
pub use self::demand::{explain_demand, explain_waiting};
pub use self::seat_snapshot::SeatSnapshot;
pub use self::sources::explain_unhealthy;

pub use kelson_model::view::Explanation;

/// Maximum number of demands explained per object, because each scans the agents.
const MAX_DEMANDS: usize = 10;
/// Maximum number of per-task or per-agent lines of one kind.
const MAX_ALIKE: usize = 20;

/// Keeps the first lines, each about one `noun`, and counts the rest.
fn truncate_lines(mut lines: Vec<Explanation>, noun: &str) -> Vec<Explanation> {
    let rest = lines.split_off(lines.len().min(MAX_ALIKE));
    let count = u64::try_from(rest.len()).unwrap_or(u64::MAX);
    let more = pluralize(count, &format!("more {noun}"));
    let next = rest.first();
    lines.extend(next.map(|next| line(&next.reason, format!("and {more}"))));
    lines
}

/// Explains why an object is not in its desired state, or states in one line that it is.
pub fn explain_object(
    state: &State,
    memory: &RoundMemory,
    key: &ObjectKey,
    now: ClusterTime,
) -> Option<Vec<Explanation>> {
    explain_from_snapshot(
        state,
        &SeatSnapshot::capture(state, memory, key, now),
        key,
        now,
    )
}

/// Like `explain_object`, for a caller that cannot hold the round memory for that long.
pub fn explain_from_snapshot(
    state: &State,
    snapshot: &SeatSnapshot,
    key: &ObjectKey,
    now: ClusterTime,
) -> Option<Vec<Explanation>> {
    let object = state.objects.get(key)?;
    let mut lines = Vec::new();
    for record in state.sources.values().filter(|record| {
        object
            .source
            .as_deref()
            .is_none_or(|source| source == record.name)
    }) {
        lines.extend(explain_holds(record));
        let overrides = record
            .active_overrides(state.wall_at(now))
            .filter(|it| match &it.order {
                Order::Suspend(Some(object)) => object == key,
                Order::Pin(_) => true,
                // The first is reported as a hold, and the others cause no difference from git.
                Order::Suspend(None) | Order::Promote(_) | Order::Approve(_) => false,
            });
        lines.extend(overrides.map(|it| line("Overridden", it.to_string())));
        for fault in record.errors.iter().filter(|fault| {
            object
                .origin
                .as_ref()
                .is_some_and(|origin| origin.file == fault.file)
                && (fault.code != Code::DownloadFailed
                    || record
                        .kept
                        .iter()
                        .any(|it| it.object == *key && is_cause(fault, it)))
        }) {
            lines.push(explain_error(fault));
        }
        // A rollback is explained below, with the generation that runs instead.
        let kept = record.kept.iter().filter(|kept| kept.object == *key);
        lines.extend(
            kept.filter(|kept| kept.reason != KeptReason::RolledBack)
                .map(|kept| line(kept.reason.word(), kept.message.clone())),
        );
        if object.revision != record.observed {
            lines.extend(explain_unlisted(record, &key.namespace, |it| it == key));
        }
    }
    if state.is_orphan(object) {
        let message =
            "its source is no longer declared; any source with a manifest for it adopts it";
        lines.push(line("Orphan", message));
    }
    if let Some(reason) = deletion_blocker(state, key) {
        lines.push(line(FrameworkFailureCause::Held.reason(), reason));
    } else if is_in_ordered_removal(state, key) {
        lines.push(line(
            "Removed",
            "its manifest was removed; its scheduler is stopping its tasks in order, and `kelson \
             stop` stops one immediately",
        ));
    } else if object.is_removed {
        lines.push(line(
            "Removed",
            "its manifest was removed; it is deleted once its tasks have stopped",
        ));
    }
    let active = object
        .quarantine
        .as_ref()
        .filter(|quarantine| quarantine.generation == object.generation);
    if let Some(quarantine) = active {
        let good = object.good_generation;
        lines.push(line(
            "RolledBack",
            format!(
                "generation {} is not retried until git has a new release: {}; generation {good} is running",
                quarantine.generation, quarantine.reason
            ),
        ));
    } else if let Some(rollback) = kelson_state::report::explain_rollback(object) {
        lines.push(rollback);
    } else if !object.is_removed {
        match object.sync() {
            Sync::Unknown => lines.push(line(
                "WordUnknown",
                "its last accepted specification from git is unknown until the next revision is \
                 accepted",
            )),
            Sync::OutOfSync => lines.push(line(
                "ChangedByHand",
                format!("{} changed it, so it differs from git", object.changed_by),
            )),
            Sync::Synced => {}
        }
    }
    if key.kind == AGENT_POOL && pool_drift(state, object).is_some() {
        let message = "its agents do not match its specification; see `kelson drift show`";
        lines.push(line("Drift", message));
    }
    match state.seat_of(key) {
        None if key.kind == NAMESPACE
            || is_for_reconciler(&key.kind)
            || state.is_route(key)
            || state.is_backup_store(key)
            || state.is_shared_volume(key) =>
        {
            let status = object_status(state, object);
            let detail = status.reason.zip(status.message);
            lines.extend(detail.map(|(reason, message)| line(&reason, message)));
            lines.extend(explain_enforcement(state, key).unwrap_or_default());
            let mut more = explain_source(state, key);
            more.retain(|it| !lines.contains(it));
            lines.extend(more);
        }
        None if key.kind != "Framework" => lines.push(line(
            "NoFramework",
            format!(
                "no framework handles kind {} in namespace {}",
                key.kind, key.namespace
            ),
        )),
        None => {
            let fault = framework_failure(state, key, |_, _| true);
            lines.extend(fault.map(|(cause, reason)| line(cause.reason(), reason)));
            let status = object_status(state, object);
            if status.gating_health() != status.health {
                let detail = status.reason.zip(status.message);
                lines.extend(detail.map(|(reason, message)| line(&reason, message)));
            }
        }
        Some(seat) => {
            if state.is_skipped(&seat, object) {
                lines.push(line(
                    kelson_state::report::SKIPPED,
                    kelson_state::report::WHY_SKIPPED,
                ));
            }
            if let Some(pause) = &snapshot.pause {
                lines.push(line(
                    "SchedulerPaused",
                    format!(
                        "the scheduler of {seat} has failed {} times in a row: {}",
                        pause.failures, pause.error
                    ),
                ));
            }
            if let Some(SeatBackoff { error: fault, .. }) = &snapshot.delivery_backoff {
                let message = format!(
                    "a call or a message is pending, because the scheduler of {seat} fails on it: {fault}"
                );
                lines.push(line("SchedulerDoesNotHear", message));
            }
            let demands = state
                .seats
                .get(&seat)
                .map(|seat| seat.demand.clone())
                .unwrap_or_default();
            let mut own = demands
                .iter()
                .filter(|demand| Some(demand.workload) == object.workload && demand.count > 0);
            let told = lines.len();
            let first = own.by_ref().take(MAX_DEMANDS);
            let declined = snapshot.declined.as_ref();
            lines.extend(first.map(|demand| {
                explain_with(state, demand, |agent| {
                    declined.is_some_and(|it| it.has(demand.key, agent))
                })
            }));
            if let more @ 1.. = own.count() {
                let more = pluralize(u64::try_from(more).unwrap_or(u64::MAX), "more demand");
                lines.push(line("Waiting", format!("its scheduler has {more} for it")));
            }
            if lines.len() > told {
                lines.extend(explain_precedence(state, snapshot, object, now));
            }
            let violation = state.explain_violation(object, object.generation);
            lines.extend(violation.filter(|it| !lines.contains(it)));
            lines.extend(starts::explain_unsupported(state, object));
            lines.extend(state.explain_start_hold(object));
            lines.extend(
                kelson_state::report::transfers::explain_transfer(state, object).map(|it| it.1),
            );
            lines.extend(explain_volumes(state, object));
            let workload = object.workload;
            lines.extend(
                workload
                    .into_iter()
                    .flat_map(|it| explain_agents(state, it, now)),
            );
            lines.extend(
                workload
                    .into_iter()
                    .flat_map(|it| truncate_lines(explain_evictions(state, it, now), "agent")),
            );
        }
    }
    if !matches!(object.status.health, Health::Healthy | Health::Unknown)
        && !object.status.message.is_empty()
        && !state.is_route(key)
    {
        lines.push(line(
            if object.status.reason.is_empty() {
                "Scheduler"
            } else {
                &object.status.reason
            },
            object.status.message.clone(),
        ));
    }
    lines.extend(kelson_state::report::explain_node_conditions(state, object));
    lines.extend(kelson_state::policy::explain_unprotected(state, object));
    lines.extend(state.explain_not_isolated(object));
    lines.extend(kelson_state::policy::explain_denied_client(state, object));
    let backups = kelson_state::report::explain_backups(state, &object.key);
    lines.extend(backups.filter(|_| object.workload.is_some()));
    lines.extend(kelson_state::policy::explain_pending_revocation(
        state, object,
    ));
    lines.extend(kelson_state::policy::explain_ineffective_rule(
        state, object,
    ));
    let is_settled =
        matches!(object.status.health, Health::Healthy | Health::Suspended) && !object.is_removed;
    let health = object_status(state, object).health;
    let as_it_should_be = || {
        line(
            "AsItShouldBe",
            format!("{key} is {} and {health}", object.sync()),
        )
    };
    let is_well = is_settled && lines.is_empty();
    if is_well {
        lines.push(as_it_should_be());
    }
    let waiting = object
        .workload
        .into_iter()
        .flat_map(|workload| state.tasks_of(workload));
    // Only the newest task of each slot is relevant.
    let is_newest = |task: &TaskRef<'_>| {
        let newest = state.newest_of_slot(task.workload(), task.slot());
        newest.is_some_and(|newest| newest.id() == task.id())
    };
    let mut of_tasks = Vec::new();
    for task in waiting
        .filter(|task| !task.is_forgotten())
        .filter(is_newest)
    {
        of_tasks.extend(starts::explain_restarts(task));
        let detail = match task.exit() {
            // A task that was stopped deliberately explains nothing.
            Some(_)
                if task
                    .stop()
                    .is_some_and(|stop| is_settled || stop.reason != StopReason::Unhealthy) =>
            {
                continue;
            }
            Some(exit) => exit.reason.clone(),
            None if task.message().is_empty() => continue,
            None => task.message().to_owned(),
        };
        of_tasks.push(line(
            if is_well && task.exit().is_some() {
                "Past"
            } else {
                "Task"
            },
            format!("{} ({}): {detail}", task.name(), task.id()),
        ));
    }
    lines.extend(truncate_lines(of_tasks, "task"));
    if let Some(seat) = state.seat_of(key).filter(|_| !is_settled) {
        if let Some(row) = &snapshot.refused {
            let (slot, reason) = (row.details.slot, &row.reason);
            let message =
                format!("within the last minute a launch of slot {slot} was refused: {reason}");
            lines.push(line("LaunchRefused", message));
        }
        lines.extend(explain_seat(snapshot, &seat, now));
    }
    if lines.is_empty() {
        lines.push(as_it_should_be());
    }
    lines.extend(explain_reservation_holders(state, key));
    let source = object.source.as_deref();
    lines.extend(source.and_then(|source| explain_promotion(state, source)));
    Some(lines)
}

/// Explains what the seat of an unsettled object is waiting for.
fn explain_seat(snapshot: &SeatSnapshot, seat: &SeatId, now: ClusterTime) -> Option<Explanation> {
    let seconds = |from: ClusterTime, to: ClusterTime| to.since(from).0.div_ceil(1000);
    Some(match snapshot.eligibility.clone()? {
        // The framework's failure or the backoff has already been reported.
        TurnEligibility::NoComponent | TurnEligibility::Paused { .. } => return None,
        TurnEligibility::Loading => line(
            "SchedulerLoading",
            format!("the leader is still loading the scheduler of {seat}"),
        ),
        TurnEligibility::InFlight { since } => line(
            "TurnUnderWay",
            format!(
                "a turn of the scheduler of {seat} has been running for {} s",
                seconds(since, now)
            ),
        ),
        TurnEligibility::Slowed { until } => line(
            "SchedulerPaced",
            format!(
                "the scheduler of {seat} keeps exceeding the output limit of a turn; its next \
                 turn is in {} s",
                seconds(now, until)
            ),
        ),
        TurnEligibility::RateLimited { until } => line(
            "SchedulerPaced",
            format!(
                "the scheduler of {seat} keeps requesting turns although nothing changed; its \
                 next turn is in {} s",
                seconds(now, until)
            ),
        ),
        TurnEligibility::Due(reasons) => line(
            "TurnDue",
            format!(
                "the scheduler of {seat} gets a turn next: {}",
                reasons.describe()
            ),
        ),
        TurnEligibility::Idle { until: Some(until) } => line(
            "WaitsForTime",
            format!(
                "the scheduler of {seat} is up to date, and runs again in {} s",
                seconds(now, until)
            ),
        ),
        TurnEligibility::Idle { until: None } => line(
            "WaitsForChange",
            format!("the scheduler of {seat} is up to date, and runs at the next change"),
        ),
    })
}

/// Maximum number of a revision's errors reported for a missing object.
const MAX_ERRORS: usize = 20;

/// The explanation of an object that was never accepted or has been removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Absent {
    /// The object's key, as far as it is known.
    pub key: ObjectKey,
    /// Its status in a source, and whatever blocks a revision that may contain it.
    pub lines: Vec<Explanation>,
}

/// Explains why an object does not exist. `kind` is optional and case-insensitive. Returns `None`
/// if no source lists it, the history has no removal of it, and all newest revisions are fully
/// accepted.
pub fn explain_absent(
    state: &State,
    kind: Option<&str>,
    namespace: &Namespace,
    name: &str,
) -> Option<Absent> {
    let is_target = |key: &ObjectKey| {
        let is_kind = kind.is_none_or(|kind| key.kind.eq_ignore_ascii_case(kind));
        is_kind && key.namespace == *namespace && key.name == name
    };
    let mut key = ObjectKey::new(kind.unwrap_or_default(), namespace.clone(), name);
    let all = state.sources.values();
    let told: Vec<_> = all
        .filter(|it| state.is_source_visible(&it.name, namespace))
        .collect();
    let is_named = told
        .iter()
        .flat_map(|it| &it.kept)
        .any(|kept| is_target(&kept.object));
    let removal = last_removal(state, is_target).filter(|_| !is_named);
    let mut lines = Vec::new();
    for record in told {
        for kept in record.kept.iter().filter(|kept| is_target(&kept.object)) {
            key = kept.object.clone();
            lines.push(line(kept.reason.word(), kept.message.clone()));
        }
        lines.extend(explain_unlisted(record, namespace, is_target));
        if removal.is_some_and(|(row, _)| row.source != record.name) {
            // Nothing links this source to the object.
            continue;
        }
        let Some(observed) = &record.observed else {
            // There is no revision yet that could contain it.
            continue;
        };
        lines.extend(explain_holds(record));
        let errors = || record.errors.iter().filter(|fault| fault.is_blocking());
        let kept = record.kept.iter().find(|it| is_target(&it.object));
        let causes: Vec<&Fault> = match kept {
            Some(kept) => causes_of(kept, errors().collect()),
            None if is_named => continue,
            // It may be in a file that cannot be parsed.
            None => errors()
                .filter(|it| it.code != Code::DownloadFailed)
                .collect(),
        };
        if causes.iter().any(|it| it.code != Code::DownloadFailed) {
            let count = errors().count();
            let noun = if count == 1 { "error" } else { "errors" };
            lines.push(line(
                "NotAccepted",
                format!(
                    "revision {} has {count} {noun}; files with errors are not applied",
                    observed.short()
                ),
            ));
        } else if record.applied.as_ref() != Some(observed) && record.held.is_none() {
            lines.push(line(
                "NotAccepted",
                format!("revision {} is not applied yet", observed.short()),
            ));
        }
        lines.extend(causes.into_iter().take(MAX_ERRORS).map(explain_error));
    }
    if let Some((row, change)) = removal {
        key = change.object.clone();
        lines.insert(0, explain_removal(row));
    } else if !is_named && !lines.is_empty() {
        let message =
            "no object has this name; it may be in the newest revision, which is not fully applied";
        lines.insert(0, line("NotKnown", message));
    }
    (!lines.is_empty()).then_some(Absent { key, lines })
}

/// Whether the reason for keeping an object back refers to this error. A failed download, unlike
/// other errors, does not affect the rest of its file.
fn is_cause(fault: &Fault, kept: &Kept) -> bool {
    if fault.code == Code::DownloadFailed {
        return kept.message.contains(&fault.message);
    }
    let mut words = kept.message.split([' ', ',', ';', ':']);
    fault.file.is_empty() || words.any(|it| it == fault.file)
}

/// The errors that keep a new object back.
fn causes_of<'a>(kept: &Kept, mut errors: Vec<&'a Fault>) -> Vec<&'a Fault> {
    // The error may be in an overlay, or in the manifest of its framework.
    let is_elsewhere = matches!(
        kept.reason,
        KeptReason::BadFile | KeptReason::WaitsForFramework
    ) && !errors.iter().any(|it| is_cause(it, kept));
    errors.retain(|it| is_elsewhere || is_cause(it, kept));
    errors
}

/// An object's last history row, if that is its removal.
fn last_removal(
    state: &State,
    is_target: impl Fn(&ObjectKey) -> bool,
) -> Option<(&Happening, &Change)> {
    for row in state.history.iter().rev() {
        let row: &Happening = row;
        if let Some(change) = row.changes.iter().find(|it| is_target(&it.object)) {
            return (change.operation == Operation::Removed).then_some((row, change));
        }
    }
    None
}

fn explain_removal(row: &Happening) -> Explanation {
    let (at, source) = (row.at, &row.source);
    let revision = row
        .revision
        .as_ref()
        .filter(|_| row.outcome == Outcome::Applied);
    let how = match revision {
        Some(revision) => format!("by revision {} of {source}", revision.short()),
        None => "manually, or with its source".to_owned(),
    };
    line("Removed", format!("it was removed at {at} {how}"))
}

/// Explains that an object may be waiting although its source's truncated list omits it, with the
/// causes for its namespace.
fn explain_unlisted(
    record: &SourceRecord,
    namespace: &Namespace,
    is_target: impl Fn(&ObjectKey) -> bool,
) -> Vec<Explanation> {
    let (source, more) = (&record.name, record.waiting_more);
    if more == 0 || record.kept.iter().any(|kept| is_target(&kept.object)) {
        return Vec::new();
    }
    let message = format!(
        "more objects of {source} wait than it lists ({more} more), and this may be one of them; \
         `kelson plan --source {source}` has the chain of each"
    );
    let mut lines = vec![line("MayWait", message)];
    for kept in &record.kept {
        if kept.reason == KeptReason::WaitsWithOthers && kept.object.namespace == *namespace {
            lines.push(line(kept.reason.word(), kept.message.clone()));
        }
    }
    lines
}

fn explain_holds(record: &SourceRecord) -> impl Iterator<Item = Explanation> + '_ {
    let only = record.held.iter().filter(|_| record.holds.is_empty());
    record.holds.iter().chain(only).map(|held| {
        let hint = held
            .confirm
            .as_ref()
            .map(|confirm| format!("; `{confirm}` releases it"))
            .unwrap_or_default();
        line(
            held.reason.word(),
            format!("the newest revision is held: {}{hint}", held.message),
        )
    })
}

fn explain_error(fault: &Fault) -> Explanation {
    let place = match (fault.file.is_empty(), fault.line) {
        (true, _) => String::new(),
        (false, 0) => format!("{}: ", fault.file),
        (false, line) => format!("{}:{line}:{}: ", fault.file, fault.column),
    };
    line(
        "Invalid",
        format!("{place}{} {}", fault.code, fault.message),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::object;
    use serde_json::json;

    #[test]
    fn an_unknown_desired_state_is_explained() {
        let mut records = kelson_state::Records::default();
        let mut unknown = object(json!({"instances": 1}).into());
        unknown.desired = None;
        let key = unknown.key.clone();
        records.objects.insert(key.clone(), unknown.into());
        let state = State::from(records);
        let lines = explain_object(&state, &RoundMemory::default(), &key, ClusterTime(0));
        let first = lines.into_iter().flatten().next();
        assert_eq!(
            first.map(|line| line.reason).as_deref(),
            Some("WordUnknown")
        );
    }
}
