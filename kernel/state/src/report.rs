//! Builds the API's JSON reports from the state.

mod agent_pools;
mod autoscale;
mod backups;
mod conditions;
mod node_conditions;
mod promotion;
mod shared_volumes;
mod source_status;
pub mod transfers;
mod wording;
mod workload_record;

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::cluster::CLUSTER;
use kelson_model::declared;
use kelson_model::declared::{declares_source, is_for_reconciler};
use kelson_model::drift::{DriftItem, DriftState, Severity};
use kelson_model::feature::Feature;
use kelson_model::framework::FrameworkFailureCause;
use kelson_model::id::Digest;
use kelson_model::namespace::{NAMESPACE, declared_namespace};
use kelson_model::object::{Health, Namespace, ObjectKey, RolloutState, Sync};
use kelson_model::overrides::{Order, Override};
use kelson_model::reason::HoldReason;
use kelson_model::report::{
    API_VERSION, DriftReport, DriftRow, DriftSummary, ExitRow, LossReport, ObjectStatus, Rollout,
    SourceStatus, Standing, StatusReport, StopRow, TaskCounts, TaskRow, WORKLOADS_ISOLATED,
};
use kelson_model::resources::Resources;
use kelson_model::source::SourceRecord;
use kelson_model::task::{CheckState, TaskState};
use kelson_model::time::WallTime;
use kelson_model::view::Explanation;

pub use self::backups::explain_backups;
use self::conditions::{
    explain_failing_checks, explain_reservations, explain_undersized_volumes, explain_unready,
};
use crate::command::built_in_conflict;
use crate::lifecycle::{deletion_blocker, task_blocking_removal};
use crate::object::{Object, references_component};
use crate::policy::{
    explain_denied_client, explain_ineffective_rule, explain_pending_revocation,
    explain_unprotected,
};
use crate::state::{Losses, State, counts_first_only, desired_count};
use crate::tasks::TaskRef;

pub use self::agent_pools::pool_drift;
pub use self::conditions::{explain_overrides, explain_quota};
pub use self::node_conditions::{
    condition_row, explain_node_conditions, network_condition_of, node_conditions,
};
pub use self::promotion::{explain_promotion, next_promotion};
use self::source_status::{explain_cluster, source_status};
pub use self::wording::{describe_volume, line, short_list, short_object_list};
pub use self::workload_record::{
    HIGH_ERROR_RATE, explain_restarts, explain_rollback, explain_symptom, workload_record,
};
pub use crate::object::blame::with_blamed_release;

/// `GET /v1/status` for a namespace or all of them. The caller fills `objects` with a page of rows.
pub fn status_report(state: &State, namespace: Option<&Namespace>, now: WallTime) -> StatusReport {
    let sources: Vec<SourceStatus> = sources_with_sync(state, now)
        .filter(|(it, _)| namespace.is_none_or(|wanted| state.is_source_visible(&it.name, wanted)))
        .map(|(it, sync)| source_status(state, it, sync, now))
        .collect();
    StatusReport {
        api_version: API_VERSION.to_owned(),
        kind: "Status".to_owned(),
        index: state.index.0,
        source: sources.first().cloned(),
        sources,
        objects: Vec::new(),
        late: Vec::new(),
        members: Vec::new(),
        losses: loss_report(state),
        network_problems: network_problems(state).take(10).collect(),
        node_conditions: node_conditions(state)
            .chain(node_conditions::derived_conditions(state))
            .take(10)
            .collect(),
    }
}

/// Returns the problems that the proxies of ready agents report.
pub fn network_problems(state: &State) -> impl Iterator<Item = String> {
    let agents = state.agents.values();
    let ready = agents.filter(|it| it.state == kelson_model::agent::AgentState::Ready);
    ready.flat_map(|agent| {
        let problems = agent.proxy.iter().flat_map(|it| &it.problems);
        problems.map(move |it| format!("{} ({}): {it}", agent.id, agent.description.name))
    })
}

fn loss_report(state: &State) -> Option<LossReport> {
    let losses = state.losses();
    let message = losses.limit_message()?;
    let Losses {
        ready, away, most, ..
    } = losses;
    Some(LossReport {
        ready,
        away,
        most,
        message,
    })
}

/// All sources in their order, each with whether it and its objects are in sync.
pub fn sources_with_sync(
    state: &State,
    now: WallTime,
) -> impl Iterator<Item = (&SourceRecord, Sync)> {
    let differing = state.unsynced_objects();
    let differing: BTreeSet<&str> = differing.filter_map(|it| it.source.as_deref()).collect();
    state.sources_in_order().map(move |record| {
        // A source counts as out of sync for as long as it is suspended or pinned.
        let is_manual = |it: &Override| matches!(it.order, Order::Suspend(_) | Order::Pin(_));
        let differs =
            differing.contains(&*record.name) || record.active_overrides(now).any(is_manual);
        match record.sync {
            Sync::Synced if differs => (record, Sync::OutOfSync),
            sync => (record, sync),
        }
    })
}

/// A Source or Environment has the health of its objects unless it is blocked. A Policy is always
/// healthy.
fn declared_health(
    state: &State,
    object: &Object,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    let reported =
        |health, reason: &str, message| (health, Some(reason.to_owned()), Some(message), None);
    if !declares_source(&object.key.kind) {
        return (Health::Healthy, None, None, None);
    }
    let Some(record) = state.sources.get(&declared::source_name(&object.key)) else {
        return reported(
            Health::Progressing,
            "Fetching",
            "nothing has been fetched yet".to_owned(),
        );
    };
    if let Some((health, it)) = explain_cluster(state, &record.name) {
        return reported(health, &it.reason, it.message);
    }
    if let Some(next) = state.unread_revision(record) {
        let message = format!("{} has not been read yet", next.short());
        return reported(Health::Progressing, "Updating", message);
    }
    if let Some(fault) = record.errors.iter().find(|it| it.is_blocking()) {
        let message = format!("{} {} {}", fault.file, fault.code, fault.message);
        return reported(Health::Degraded, "Invalid", message.trim_start().to_owned());
    }
    let health = record.health();
    let waiting = match record.applied {
        Some(_) => health,
        None => Health::Progressing,
    };
    let next = explain_promotion(state, &record.name);
    match (&record.held, next) {
        (Some(held), Some(next)) if held.reason == HoldReason::Promotion => {
            reported(waiting, &next.reason, next.message)
        }
        (Some(held), _) if held.reason.is_intentional() => {
            reported(waiting, held.reason.word(), held.message.clone())
        }
        (Some(held), _) => reported(Health::Degraded, held.reason.word(), held.message.clone()),
        (None, next) => match explain_overrides(record).next().or(next) {
            Some(first) => reported(health, &first.reason, first.message),
            None => (health, None, None, None),
        },
    }
}

/// The health that the leader has recorded for a Route.
fn route_health(
    state: &State,
    object: &Object,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    let status = &object.status;
    let (health, reason, message) = if !state.has(Feature::Routes) {
        let message = "Routes need cluster version 3; finish the upgrade of all members";
        (Health::Progressing, "ClusterVersion", message)
    } else if status.generation != object.generation {
        (
            Health::Progressing,
            "",
            "its backends have not been checked yet",
        )
    } else {
        (status.health, &*status.reason, &*status.message)
    };
    let present = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    (health, present(reason), present(message), None)
}

/// The sync status. An object with a change from git that is still waiting is out of sync too.
fn sync_of(state: &State, object: &Object) -> Sync {
    let source = object.source.as_ref().and_then(|it| state.sources.get(it));
    let mut kept = source.into_iter().flat_map(|it| &it.kept);
    match object.sync() {
        Sync::Synced if kept.any(|it| it.object == object.key && it.reason.is_waiting()) => {
            Sync::OutOfSync
        }
        sync => sync,
    }
}

/// One row of the status report.
pub fn object_status(state: &State, object: &Object) -> ObjectStatus {
    let reported = |text: &String| (!text.is_empty()).then(|| text.clone());
    let (health, reason, message, rollout) = if object.key.kind == "Framework" {
        framework_health(state, object)
    } else if object.key.kind == NAMESPACE {
        namespace_health(state, object)
    } else if object.key.kind == CLUSTER {
        state.cluster_health(object)
    } else if is_for_reconciler(&object.key.kind) {
        declared_health(state, object)
    } else if state.serves_shared_volume(&object.key) {
        shared_volumes::volume_health(state, object)
    } else if state.serves_backup_store(&object.key) {
        backups::store_health(state, &object.key)
    } else if state.is_route(&object.key) {
        route_health(state, object)
    } else if object.is_removed {
        let (health, message) = match task_blocking_removal(state, &object.key) {
            Some(task) => (
                Health::Degraded,
                format!(
                    "its other tasks are waiting for {} to stop, but its agent {} cannot be reached",
                    task.name(),
                    task.agent()
                ),
            ),
            None if is_isolated(state, object) => (Health::Degraded, object.status.message.clone()),
            None => (Health::Progressing, "its tasks are stopping".to_owned()),
        };
        (health, Some("Removed".to_owned()), Some(message), None)
    } else if is_unhandled(state, object) {
        let message = format!("no framework handles kind {}", object.key.kind);
        (
            Health::Unknown,
            Some("NoFramework".to_owned()),
            Some(message),
            None,
        )
    } else if is_skipped(state, object) {
        let reported = (Some(SKIPPED.to_owned()), Some(WHY_SKIPPED.to_owned()));
        (Health::Suspended, reported.0, reported.1, None)
    } else if let Some((health, it)) =
        transfers::explain_transfer(state, object).filter(|it| it.0 != Health::Healthy)
    {
        (
            health,
            Some(it.reason),
            Some(it.message),
            Some(RolloutState::Progressing),
        )
    } else if let Some(it) = state
        .explain_violation(object, object.generation)
        .or_else(|| shared_volumes::explain_unmountable(state, object))
        .or_else(|| explain_unprotected(state, object))
        .or_else(|| explain_denied_client(state, object))
    {
        (Health::Degraded, Some(it.reason), Some(it.message), None)
    } else if let Some(it) = state.explain_start_hold(object) {
        let health = if object.status.health == Health::Degraded {
            Health::Degraded
        } else {
            Health::Progressing
        };
        (
            health,
            Some(it.reason),
            Some(it.message),
            Some(RolloutState::Progressing),
        )
    } else if object.status.generation != object.generation {
        let message = "its scheduler has not processed it yet".to_owned();
        (
            Health::Progressing,
            None,
            Some(message),
            Some(RolloutState::Progressing),
        )
    } else if object.status.health == Health::Healthy
        && let Some(it) = node_conditions::explain_unreachable(state, object)
    {
        let rollout = Some(object.status.rollout);
        (Health::Degraded, Some(it.reason), Some(it.message), rollout)
    } else if object.status.health == Health::Healthy
        && let Some(it) = explain_failing_checks(state, object)
    {
        // Not Degraded: the task may recover before it reaches its threshold.
        let rollout = Some(object.status.rollout);
        (
            Health::Progressing,
            Some(it.reason),
            Some(it.message),
            rollout,
        )
    } else if object.status.health == Health::Healthy
        && object.status.reason.is_empty()
        && let Some(Explanation { reason, message }) = explain_undersized_volumes(state, object)
            .or_else(|| Some(transfers::explain_transfer(state, object)?.1))
            .or_else(|| transfers::explain_unconverted(state, object))
            .or_else(|| explain_ineffective_rule(state, object))
    {
        // Its tasks work, so it must not block anything that waits for it to be healthy.
        let rollout = Some(object.status.rollout);
        (Health::Healthy, Some(reason), Some(message), rollout)
    } else if let Some(it) = explain_unready(state, object) {
        let rollout = Some(object.status.rollout);
        (
            object.status.health,
            Some(it.reason),
            Some(it.message),
            rollout,
        )
    } else {
        (
            object.status.health,
            reported(&object.status.reason),
            reported(&object.status.message),
            Some(object.status.rollout),
        )
    };
    // Its scheduler sees no failure, because the kernel has taken over the rollback.
    let rollback = object.rollback.as_ref().map(|it| &it.status);
    let (health, reason, rollout) = match rollback {
        Some(it) if it.is_automatic() && !object.is_removed => (
            Health::Degraded,
            reason.filter(|_| health == Health::Degraded),
            Some(RolloutState::RolledBack),
        ),
        Some(_) | None => (health, reason, rollout),
    };
    // They matter most when a rollout has failed, so no other reason hides them.
    let notes = [
        explain_rollback(object),
        explain_pending_revocation(state, object),
        explain_backups(state, &object.key),
        autoscale::explain_condition(object),
        // It must not pass for the cause of a wait or a failure.
        (state.explain_not_isolated(object)).filter(|_| health == Health::Healthy),
    ];
    let (reason, message) =
        notes
            .into_iter()
            .flatten()
            .fold((reason, message), |(reason, message), it| {
                let parts = Vec::from_iter(message.into_iter().chain([it.message]));
                (reason.or(Some(it.reason)), Some(parts.join("; ")))
            });
    ObjectStatus {
        kind: object.key.kind.clone(),
        namespace: object.key.namespace.to_string(),
        name: object.key.name.clone(),
        generation: object.generation,
        revision: object.revision.as_ref().map(ToString::to_string),
        source: object.source.clone(),
        is_orphan: state.is_orphan(object),
        labels: object.labels.clone(),
        sync: sync_of(state, object),
        health,
        reason,
        message,
        origin: object.origin.clone(),
        tasks: task_counts(state, object),
        rollout: rollout.map(|state| Rollout {
            state,
            step: wording::rollout_step(object),
        }),
        standing: kernel_condition(state, object),
        total_restarts: state.total_restarts(object),
        autoscale: autoscale::status(state, object),
        release: object.release_ref(),
        rollback: rollback.cloned(),
    }
}

/// The reason shown for a skipped workload.
pub const SKIPPED: &str = "Skipped";
/// The message that accompanies [`SKIPPED`].
pub const WHY_SKIPPED: &str = "it is skipped: its tasks are not replaced until it changes or you \
     run `kelson frameworks skip --undo`";

fn is_isolated(state: &State, object: &Object) -> bool {
    let both = state.seat_of(&object.key).zip(object.workload);
    both.is_some_and(|(seat, workload)| state.is_isolated(&seat, workload))
}

fn is_skipped(state: &State, object: &Object) -> bool {
    let seat = state.seat_of(&object.key);
    seat.is_some_and(|seat| state.is_skipped(&seat, object))
}

/// The condition of an object that the kernel determines without its scheduler.
fn kernel_condition(state: &State, object: &Object) -> Option<Standing> {
    if object.is_removed {
        return Some(Standing::Removed);
    }
    if object.key.kind == "Framework" {
        let (cause, _) = current_failure(state, object)?;
        return (!cause.is_transient()).then_some(Standing::Refused);
    }
    is_unhandled(state, object).then_some(Standing::Unhandled)
}

/// Whether no active framework handles the object's kind, even if one did earlier.
fn is_unhandled(state: &State, object: &Object) -> bool {
    let (kind, namespace) = (&object.key.kind, &object.key.namespace);
    kind != NAMESPACE
        && !is_for_reconciler(kind)
        && !state.serves_shared_volume(&object.key)
        && !state.serves_backup_store(&object.key)
        && !state.is_route(&object.key)
        && (object.workload.is_none() || state.framework_for(kind, namespace).is_none())
}

/// A namespace is healthy unless it or an ancestor exceeds its quota, or its reservations are not
/// met.
fn namespace_health(
    state: &State,
    object: &Object,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    let namespace = declared_namespace(&object.key);
    let Some(namespace) = namespace.filter(|it| state.declared(it.as_str()).is_some()) else {
        let message = "it takes effect once every member runs a version that supports its kind";
        return (Health::Progressing, None, Some(message.to_owned()), None);
    };
    let limit = explain_quota(state, &namespace, &Resources::default());
    let limit = limit.map(|limit| (Health::Degraded, limit));
    let rule = || explain_ineffective_rule(state, object).map(|it| (Health::Healthy, it));
    match limit
        .or_else(|| explain_reservations(state, &namespace))
        .or_else(rule)
    {
        Some((health, Explanation { reason, message })) => {
            (health, Some(reason), Some(message), None)
        }
        None => (Health::Healthy, None, None, None),
    }
}

fn framework_health(
    state: &State,
    object: &Object,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    if let Some(reason) = deletion_blocker(state, &object.key) {
        let held = FrameworkFailureCause::Held.reason().to_owned();
        return (Health::Progressing, Some(held), Some(reason), None);
    }
    if let Some((cause, reason)) = current_failure(state, object) {
        return (
            Health::Degraded,
            Some(cause.reason().to_owned()),
            Some(reason),
            None,
        );
    }
    let framework = state.frameworks.get(&object.key);
    let component = framework.and_then(|framework| framework.component.as_ref());
    if component.is_some_and(|digest| references_component(object, digest)) {
        if let Some(seat) = state.untried_seat(&object.key) {
            let message = format!(
                "its component is on probation, and no turn of {seat} has been committed yet"
            );
            return (Health::Progressing, None, Some(message), None);
        }
        let seats = state.seats_of(&object.key);
        let mut isolated = seats.flat_map(|seat| state.isolated_in(seat));
        if let Some((first, _)) = isolated.next() {
            let message = match isolated.count() {
                0 => format!("it fails on {first}, which is isolated"),
                more => format!("it fails on {first} and {more} more, which are isolated"),
            };
            let reason = WORKLOADS_ISOLATED.to_owned();
            return (Health::Degraded, Some(reason), Some(message), None);
        }
        let probation = state.probations.get(&object.key).map(|it| {
            let until = state.wall_at(it.until);
            format!("its component is on probation until {until}")
        });
        return (Health::Healthy, None, probation, None);
    }
    (
        Health::Progressing,
        None,
        Some("its component is being loaded".to_owned()),
        None,
    )
}

/// Why the component that a Framework currently references is not active.
fn current_failure(state: &State, object: &Object) -> Option<(FrameworkFailureCause, String)> {
    let generation = Some(object.generation);
    framework_failure(state, &object.key, |digest, of| match of {
        Some(_) => of == generation,
        // If the object references no loadable component, the failure has the digest of empty
        // content.
        None => references_component(object, digest) || *digest == Digest::of(b""),
    })
}

/// Why the framework of an object from git is not active. A recorded failure counts only if
/// `is_relevant` accepts its component and, where known, its generation.
pub fn framework_failure(
    state: &State,
    key: &ObjectKey,
    is_relevant: impl Fn(&Digest, Option<u64>) -> bool,
) -> Option<(FrameworkFailureCause, String)> {
    if let Some(reason) = built_in_conflict(state, key) {
        return Some((FrameworkFailureCause::NotAllowed, reason));
    }
    let framework = state.frameworks.get(key)?;
    let (digest, reason) = framework.fault.as_ref()?;
    is_relevant(digest, framework.fault_generation).then(|| (framework.cause, reason.clone()))
}

fn task_counts(state: &State, object: &Object) -> TaskCounts {
    let mut counts = TaskCounts::default();
    if !object.is_removed {
        counts.desired = desired_count(state, object).unwrap_or(0);
    }
    if let Some(workload) = object.workload {
        let known = state.counts_of(workload);
        (counts.running, counts.healthy) = (known.running, known.healthy);
        counts.finished = known.finished;
        if known.others_running > 0 && counts_first_only(state, object) {
            counts.running = known.running.saturating_sub(known.others_running);
            counts.healthy = known.healthy.saturating_sub(known.others_healthy);
        }
    }
    counts
}

/// The state that reports show: a live task with a stop order is stopping.
pub fn shown_state(task: TaskRef<'_>) -> TaskState {
    match task.state() {
        state if task.stop().is_some() && !state.is_terminal() => TaskState::Stopping,
        state => state,
    }
}

/// One row of the task list.
pub fn task_row(state: &State, task: TaskRef<'_>) -> TaskRow {
    let reported = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let is_ended = task.state().is_terminal();
    let agent = state.agents.get(&task.agent());
    TaskRow {
        id: task.id().to_string(),
        name: task.name(),
        workload: task.object().clone(),
        generation: task.generation(),
        run: task.run(),
        agent: task.agent().to_string(),
        agent_name: agent.map(|agent| agent.description.name.clone()),
        state: shown_state(task),
        health: if is_ended {
            CheckState::Unknown
        } else {
            task.health()
        },
        ready: task.is_ready(),
        pid: task.pid().filter(|_| !is_ended),
        address: agent.map(|agent| agent.description.address.clone()),
        ports: task.ports(),
        task_address: state.task_address(task.id()),
        resources: Some(task.resources().clone()),
        started_at: task.started_at().map(|at| at.to_string()),
        exit: task.exit().map_or_else(ExitRow::default, |exit| ExitRow {
            code: exit.code,
            signal: exit.signal,
            oom: exit.oom,
            reason: reported(&exit.reason),
        }),
        restarts: task.restart_count(),
        total_restarts: task.total_restarts(),
        last_restart: task.last_restart().map(str::to_owned),
        exit_by_agent: task.exit().is_some_and(|exit| exit.by_agent),
        is_ended,
        stop: task.stop().map(|stop| StopRow {
            reason: stop.reason,
            by: stop.by.clone(),
        }),
        isolation: reported(task.isolation()),
        message: unreachable_message(state, task)
            .or_else(|| reported(task.message()))
            .or_else(|| eviction_message(state, task)),
    }
}

/// Explains that a task's status is stale because its agent is unreachable.
fn unreachable_message(state: &State, task: TaskRef<'_>) -> Option<String> {
    let agent = state.agents.get(&task.agent())?;
    (agent.state == AgentState::Unreachable && !task.state().is_terminal()).then(|| {
        format!(
            "{} cannot be reached; this is its last known status",
            agent.id
        )
    })
}

/// Explains why a task is being evicted: preemption, a quota or rebalancing.
fn eviction_message(state: &State, task: TaskRef<'_>) -> Option<String> {
    let claim = state.claim_on(task)?;
    if claim.is_for_quota() {
        let namespace = state.namespace_over_quota(task)?;
        return Some(format!("is evicted for the quota of namespace {namespace}"));
    }
    let Some(workload) = claim.workload else {
        return Some("moves for rebalancing".to_owned());
    };
    let key = state.workloads.get(&workload)?;
    Some(format!("is preempted by {}", state.display_name(key)))
}

/// `GET /v1/drift`; `namespace` absent: all.
pub fn drift_report(state: &State, namespace: Option<&Namespace>) -> DriftReport {
    let of_pools = crate::report::agent_pools::drift(state, namespace);
    let (mut open, mut healed): (Vec<&DriftItem>, Vec<&DriftItem>) = state
        .drift
        .iter()
        .map(AsRef::as_ref)
        .chain(&of_pools)
        .filter(|item| namespace.is_none_or(|wanted| item.object.namespace == *wanted))
        .partition(|item| item.state == DriftState::Open);
    open.sort_by_key(|item| std::cmp::Reverse(item.first_seen));
    healed.sort_by_key(|item| std::cmp::Reverse(item.healed_at));
    let count = |items: &Vec<&DriftItem>| u64::try_from(items.len()).unwrap_or(u64::MAX);
    DriftReport {
        api_version: API_VERSION.to_owned(),
        kind: "DriftReport".to_owned(),
        revision: state
            .sources_in_order()
            .next()
            .and_then(|record| record.applied.as_ref())
            .map(ToString::to_string),
        summary: DriftSummary {
            open: count(&open),
            healed: count(&healed),
        },
        items: open.into_iter().chain(healed).map(drift_row).collect(),
    }
}

/// The severity of each item that is open in [`drift_report`].
pub fn open_drift(state: &State) -> Vec<Severity> {
    let of_pools = crate::report::agent_pools::drift(state, None);
    let all = state.drift.iter().map(AsRef::as_ref).chain(&of_pools);
    all.filter(|item: &&DriftItem| item.state == DriftState::Open)
        .map(DriftItem::severity)
        .collect()
}

fn drift_row(item: &DriftItem) -> DriftRow {
    DriftRow {
        object: item.object.clone(),
        task: item.task.map(|task| task.to_string()),
        plane: item.plane,
        severity: item.severity(),
        state: item.state,
        policy: item.policy,
        origin: item.origin.clone(),
        fields: item.fields.clone(),
        changed_by: item.changed_by.clone(),
        first_seen: item.first_seen.to_string(),
        healed_at: item.healed_at.map(|at| at.to_string()),
        count: item.count,
    }
}
