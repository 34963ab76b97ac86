//! Updates the ledger from the task rows: the health of live tasks and the results of exited ones.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kelson_sdk::{AgentState, Backoff, Check, Endpoint, KillReason, Span, Task, TaskState, Work};

use crate::ledger::{
    CRASH_LOOP_THRESHOLD, FailureStreak, Launched, ObservedTask, StopCause, TaskRecord,
};
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, TaskType};

/// Maximum stored length of an exit description.
const MAX_EXIT_MESSAGE_CHARS: usize = 100;

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn read_rows(&mut self) {
        self.read_volume_nodes();
        let (spec, work) = (self.spec, &mut *self.work);
        let rows = Rc::clone(&work.tasks);
        let live = rows.iter().filter(|row| !row.state.is_terminal());
        let live: Vec<u64> = live.map(|row| row.id).collect();
        let mut endpoints: BTreeMap<u64, Vec<Endpoint>> = BTreeMap::new();
        for endpoint in work.turn.read.endpoints(&live) {
            endpoints.entry(endpoint.task).or_default().push(endpoint);
        }
        let mut known = BTreeSet::new();
        for (slot, member) in &mut self.ledger.members {
            let group = spec.group_of(*slot).map_or("", |group| &group.name);
            // Keep an in-sync follower's last row. A seat sees an agent only while it has a row
            // there, and the follower is awaited until its node is gone.
            let last = work.cluster.tasks_in(work.row.id, *slot).last();
            let is_hook_row = |row: &Task| {
                member
                    .launched()
                    .any(|it| it.is_hook && it.template == row.template)
            };
            let retained_row = last
                .filter(|row| member.is_in_sync && row.state.is_terminal() && !is_hook_row(row));
            if let Some(row) = retained_row {
                known.insert(row.id);
                let agent = work.cluster.agent(row.agent);
                member.is_lost |= agent.is_some_and(|it| it.state == AgentState::Gone);
            }
            for (name, record) in &mut member.tasks {
                let Some(launched) = &mut record.launched else {
                    continue;
                };
                let source = (launched.version.generation, launched.template);
                let own = work.cluster.tasks_in(work.row.id, *slot);
                let own = own.filter(|row| (row.generation, row.template) == source);
                let Some(row) = own.last() else {
                    // The kernel retains only the last few exited tasks of a slot.
                    record.launched = None;
                    continue;
                };
                known.insert(row.id);
                let task = spec.task(group, name);
                let has_run = matches!(row.state, TaskState::Running | TaskState::Finished);
                member.has_data |= has_run && task.is_some_and(TaskType::has_volumes);
                let is_long_running = task.is_some_and(|task| task.goal == Goal::Running);
                if !row.state.is_terminal() {
                    observe_task(launched, row, spec.min_healthy_time, work);
                    if let Some(how) = work.turn.read.end_of(row.id) {
                        record.failed = Some(FailureStreak {
                            times: row.attempts.saturating_sub(1),
                            late: true,
                            at: row.state_since,
                            content: launched.version.content,
                            how: how.chars().take(MAX_EXIT_MESSAGE_CHARS).collect(),
                        });
                    }
                    let failed = record.failed.as_ref();
                    launched.seen.may_crash_again = failed
                        .is_some_and(|it| it.late && it.times >= CRASH_LOOP_THRESHOLD)
                        && !work.has_proved(row, Span(Backoff::STEADY));
                    launched.seen.endpoints = endpoints.remove(&row.id).unwrap_or_default();
                    if let Some(endpoint) = launched
                        .seen
                        .endpoints
                        .first()
                        .filter(|_| !launched.is_hook)
                    {
                        member.host.clone_from(&endpoint.address);
                    }
                    let content = launched.version.content;
                    let is_wanted = record.wanted.is_some_and(|it| it.content == content);
                    if is_wanted && launched.seen.is_stable {
                        record.reached = Some(content);
                    }
                } else if retained_row.is_some_and(|it| it.id == row.id) || work.forget(row.id) {
                    let is_hook = launched.is_hook;
                    member.is_lost |= row.state == TaskState::Lost && !is_hook;
                    let has_succeeded =
                        record_exit(record, row, is_long_running, spec.min_healthy_time, work);
                    if let Some(hook) = member
                        .hook
                        .as_mut()
                        .filter(|it| is_hook && it.task == *name)
                    {
                        hook.has_succeeded = Some(has_succeeded);
                    }
                    let step = member.step.as_mut();
                    if let Some(step) = step.filter(|it| it.awaited.as_ref() == Some(name)) {
                        step.has_succeeded = has_succeeded;
                    }
                }
            }
        }
        for row in rows.iter().filter(|row| !known.contains(&row.id)) {
            if row.state.is_terminal() && work.forget(row.id) {
                continue;
            }
            self.untracked.insert(row.slot);
            if row.is_live() {
                work.kill(row.id, KillReason::Replaced);
            }
        }
    }

    /// Times unready members for the status. A step may take any time.
    pub(crate) fn track_unready_members(&mut self) {
        for (slot, member) in &mut self.ledger.members {
            if member.step.is_none() && self.spec.wants(*slot) && member.unready_task().is_some() {
                let since = *member.unready_since.get_or_insert(self.work.turn.now);
                self.work.has_passed(self.spec.ready_within(*slot), since);
            } else {
                member.unready_since = None;
            }
        }
    }

    fn read_volume_nodes(&mut self) {
        let (read, workload) = (self.work.turn.read, self.work.row.id);
        for group in &self.spec.groups {
            let tasks = self.spec.tasks.iter().zip(0..);
            let tasks = tasks.filter(|(task, _)| task.group == group.name && task.has_volumes());
            if let Some((_, template)) = tasks.min_by_key(|(task, _)| task.goal != Goal::Running) {
                let volumes = read.volumes(workload, self.ledger.generation, template);
                let own = volumes.range(self.spec.all_slots(&group.name));
                self.volume_nodes.extend(own);
            }
        }
    }
}

/// Records the state of a live task.
fn observe_task(
    launched: &mut Launched,
    row: &Task,
    min_healthy_time: Span,
    work: &mut Work<'_, '_>,
) {
    let cluster = work.cluster;
    let is_reachable = cluster.is_reachable(row.agent);
    let is_working = row.is_live() && cluster.is_working(row);
    launched.task = Some(row.id);
    launched.seen = ObservedTask {
        agent: Some(row.agent).filter(|_| !launched.is_hook),
        is_live: row.is_live(),
        is_staging: row.state == TaskState::Staging,
        is_working,
        is_stable: is_working && work.has_proved(row, min_healthy_time),
        is_unready: is_reachable && row.is_live() && row.state == TaskState::Running && !is_working,
        is_unreachable: !is_reachable,
        is_fenced: fence_has_elapsed(launched, row, work),
        has_to_move: cluster.has_to_go(row) && !launched.is_hook,
        may_crash_again: false,
        endpoints: Vec::new(),
    };
    if cluster.is_unhealthy(row) {
        launched.request_stop(StopCause::Unhealthy);
    }
}

/// Whether fencing has stopped a task on an unreachable node.
pub(crate) fn fence_has_elapsed(launched: &Launched, row: &Task, work: &mut Work<'_, '_>) -> bool {
    let cluster = work.cluster;
    let is_reachable = cluster.is_reachable(row.agent);
    let unreachable = cluster.agent(row.agent).filter(|_| !is_reachable);
    let fence = launched.fenced_after.zip(unreachable);
    fence.is_some_and(|(span, agent)| work.has_passed(span, agent.since))
}

/// Records a task's exit and returns whether it reached its goal. The kernel's attempt count is not
/// enough, because it retains only the last few tasks of a slot.
fn record_exit(
    record: &mut TaskRecord,
    row: &Task,
    is_long_running: bool,
    min_healthy: Span,
    work: &Work<'_, '_>,
) -> bool {
    let Some(launched) = record.launched.take() else {
        return false;
    };
    let (content, before) = (launched.version.content, record.failed.take());
    if !is_long_running && row.state == TaskState::Finished {
        record.reached = Some(content);
        return true;
    }
    // The kernel stops an unhealthy task whose restart it declines.
    let was_unhealthy = launched
        .ending
        .map_or(row.health == Check::Unhealthy, |it| {
            it == StopCause::Unhealthy
        });
    let was_requested = row.is_stop_asked && !was_unhealthy;
    if !was_requested && !row.is_agent_lost {
        let lived = |since: u64| row.state_since.saturating_sub(since);
        let was_steady = is_long_running
            && row
                .healthy_since
                .is_some_and(|it| lived(it) >= Backoff::STEADY);
        let before = before.filter(|it| it.content == content && !was_steady);
        let how = work.turn.read.end_of(row.id).unwrap_or_default();
        record.failed = Some(FailureStreak {
            // As in the kernel, a failure after a steady run resets the count and is not in it.
            times: before
                .map_or(0, |it| it.times)
                .saturating_add(u32::from(!was_steady)),
            late: is_long_running && row.had_proved(min_healthy.0),
            at: row.state_since,
            content,
            how: how.chars().take(MAX_EXIT_MESSAGE_CHARS).collect(),
        });
    }
    false
}
