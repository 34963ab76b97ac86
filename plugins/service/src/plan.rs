//! Plans one Service, as a pure function of its specification, its rows and the time.
//!
//! *Guarantees*:
//! - The same rows give the same plan, and an applied plan is followed by an empty one until
//!   something changes.
//! - At most `maxSurge` slots hold two tasks.
//! - An available task that is outdated or must move is stopped only if its replacement is
//!   available, or at least `instances` - `maxUnavailable` slots stay served. Rollouts, drains and
//!   preemption share that budget.
//! - A failing slot keeps its place in the surge, so a broken version is tried in no more slots
//!   than the surge allows.
//! - A task is stopped ahead of its successor only if the kernel expects that successor to fit.
//!
//! *Assumes*: rejected operations leave the rows unchanged, and so are planned again.

use kelson_sdk::{Backoff, BySlot, Check, Clearing, Fit, KillReason, Successors, Task, TaskState};

use crate::deadline::{OFFER_GRACE, RolloutClock};
use crate::scaling::{ACTIVATION_GRACE, fallback_slots, is_unproven};
use crate::slots::Slot;
use crate::spec::OnFailure;
use crate::status::{
    ServiceStatus, report_crash_loop, report_scale_up, report_unplaceable, set_missing_offers,
    status_of,
};
use crate::view::{SlotState, Start, View};

/// The actions to take for one Service now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Tasks to stop.
    pub kills: Vec<(u64, KillReason)>,
    /// Terminated tasks to forget.
    pub forgets: Vec<u64>,
    /// Slots to fill from offers, most urgent first; those without an offer are demand.
    pub starts: Vec<Start>,
    /// The slots that need a task of the good version, because the new one cannot serve yet.
    pub serving_starts: Vec<u32>,
    /// The first slot whose task keeps running because its successor cannot be placed.
    pub blocked: Option<u32>,
    /// When time alone would change the plan.
    pub wake_at: Option<u64>,
    /// Whether all slots that want the newest version have it, and there are instances.
    pub is_reached: bool,
    /// Whether a slot that a scale-up has added is not available yet.
    pub is_scaling_up: bool,
    /// Whether the newest generation has proved itself.
    pub is_good: bool,
    /// Whether the newest generation should be quarantined.
    pub should_roll_back: bool,
    /// The new start of the deadline if a task launches now, after a wait for capacity.
    pub counted_from: Option<u64>,
    /// The status to report, which is set last.
    pub status: Option<ServiceStatus>,
}

impl Plan {
    #[inline]
    fn wake(&mut self, at: u64) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Adds the plan for the tasks that serve during a traffic hold.
    pub(crate) fn include(&mut self, serving: Self) {
        self.kills.extend(serving.kills);
        self.forgets.extend(serving.forgets);
        self.is_scaling_up |= serving.is_scaling_up;
        self.serving_starts = serving.starts.iter().map(|it| it.slot).collect();
        self.wake_at = self.wake_at.into_iter().chain(serving.wake_at).min();
    }

    /// Whether it has no operations and no demand.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.kills.is_empty()
            && self.forgets.is_empty()
            && self.starts.is_empty()
            && !self.is_good
            && !self.should_roll_back
    }
}

/// Plans one Service. Its tasks come by slot and then by age.
pub fn plan_workload<'a>(view: &View<'_>, tasks: &'a [&'a Task]) -> Plan {
    let mut plan = Plan::default();
    let mut seats = Vec::with_capacity(usize::try_from(view.spec.instances).unwrap_or(0));
    let (all, mut tasks) = (tasks, BySlot(tasks));
    let mut has_stale = false;
    for number in view.roster.slots() {
        while let Some(surplus) = tasks.next_below(number) {
            clear_surplus(view, surplus, &mut plan);
        }
        let own = tasks.next_at(number);
        if let Some(seat) = simple_slot(view, number, own) {
            seats.push(seat);
        } else {
            let seat = prune_slot(view, Slot::new(view, number, own), &mut plan);
            has_stale |= seat.stale.is_some();
            seats.push(seat);
        }
    }
    clear_surplus(view, tasks.0, &mut plan);
    let clock = RolloutClock::new(view, &seats);
    if clock.is_overdue && may_roll_back(view) {
        plan.should_roll_back = true;
    }
    let may_replace = has_stale && !clock.is_paused;
    if may_replace {
        retire(view, &mut seats, &mut plan);
    }
    fill(view, &clock, &seats, &mut plan);
    if may_replace {
        surge(view, &clock, &seats, &mut plan);
    }
    plan.counted_from = clock.counted_from_now(view);
    conclude(view, &clock, (&seats, all), &mut plan);
    plan
}

/// Stops and forgets the tasks of surplus slots.
fn clear_surplus(view: &View<'_>, surplus: &[&Task], plan: &mut Plan) {
    // At a count of 0, no other task has the logs of a version that was rolled back.
    let keeps_failed = view.want.is_rollback && view.spec.autoscale.is_some();
    for task in surplus {
        match task.clearing() {
            Clearing::Kill => plan.kills.push((task.id, KillReason::ScaledDown)),
            Clearing::Wait => {}
            Clearing::Forget if keeps_failed && task.template_id == view.row.template_id => {}
            Clearing::Forget => plan.forgets.push(task.id),
        }
    }
}

/// Whether there is another version to roll back to.
fn may_roll_back(view: &View<'_>) -> bool {
    view.spec.update.on_failure == OnFailure::Rollback
        && !view.want.is_rollback
        && view
            .row
            .good_generation
            .is_some_and(|good| good != view.row.generation)
        && view
            .row
            .good_template_id
            .is_some_and(|good| good != view.row.template_id)
}

/// A fast path for [`prune_slot`] if a slot is empty or has one up-to-date task. Most are, and this
/// uses far less fuel.
#[inline]
fn simple_slot<'a>(view: &View<'_>, number: u32, tasks: &'a [&'a Task]) -> Option<SlotState<'a>> {
    let fresh = match tasks {
        [] => None,
        [task] if task.is_live() && task.health != Check::Unhealthy && !view.is_stale(task) => {
            Some(*task)
        }
        _ => return None,
    };
    let working = fresh.filter(|task| view.cluster.is_working(task));
    let min_healthy = view.spec.update.min_healthy;
    Some(SlotState {
        slot: Slot {
            number,
            tasks,
            moved_at: fresh.map_or(0, |task| task.state_since),
            ..Slot::default()
        },
        fresh,
        stale: None,
        is_fresh_working: working.is_some(),
        is_fresh_proved: working.is_some_and(|task| task.has_proved(min_healthy, view.now)),
        is_stale_working: false,
    })
}

/// Stops a slot's unhealthy tasks, duplicates and outdated tasks that do not work, and forgets
/// those no longer needed.
fn prune_slot<'a>(view: &View<'_>, mut slot: Slot<'a>, plan: &mut Plan) -> SlotState<'a> {
    plan.forgets.extend(slot.forgettable().map(|task| task.id));
    let works = |task: &Task| view.cluster.is_working(task);
    let mut keep = |is_stale: bool| -> Option<&'a Task> {
        let is_kept = |task: &&'a Task| {
            !view.cluster.is_unhealthy(task) && (!is_stale || is_worth_keeping(view, task))
        };
        let live = || slot.live().filter(|task| view.is_stale(task) == is_stale);
        // The oldest of those that work, else the oldest.
        let kept = live()
            .filter(is_kept)
            .min_by_key(|task| (!works(task), task.id));
        for task in live() {
            if Some(task.id) != kept.map(|task| task.id) {
                let reason = if task.health == Check::Unhealthy {
                    KillReason::Unhealthy
                } else {
                    KillReason::Replaced
                };
                plan.kills.push((task.id, reason));
            }
        }
        kept
    };
    let (fresh, stale) = (keep(false), keep(true));
    // An attempt older than the stale task is no evidence about its successor. Nor does an attempt
    // hold a place in a surge that is no longer allowed.
    let may_surge = view.leeway().surge > 0;
    let is_beside = |tried: &&Task| {
        let is_current = tried.generation == view.want.generation;
        stale.is_none_or(|stale| {
            may_surge && (tried.id > stale.id || is_current && may_be_fallback(view, stale))
        })
    };
    slot.last_try = slot.last_try.filter(is_beside);
    let is_fresh_working = fresh.is_some_and(works);
    let is_complete = view.spec.is_success_final
        && fresh.is_none()
        && slot.tasks.last().is_some_and(|it| {
            it.state == TaskState::Finished && it.template_id == view.template_of(it.slot)
        });
    SlotState {
        slot,
        fresh,
        stale,
        is_fresh_working,
        is_fresh_proved: is_complete
            || is_fresh_working
                && fresh
                    .is_some_and(|task| task.has_proved(view.spec.update.min_healthy, view.now)),
        is_stale_working: stale.is_some_and(works),
    }
}

/// Whether a task may have been started for [`fallback_slots`].
fn may_be_fallback(view: &View<'_>, task: &Task) -> bool {
    view.spec.autoscale.is_some()
        && is_unproven(view.row)
        && view.row.good_template_id == Some(task.template_id)
}

/// Whether a stale task has value: an older version is healthy, the target version may become so,
/// it restarts in place, or its agent is unreachable and its health unknown.
fn is_worth_keeping(view: &View<'_>, task: &Task) -> bool {
    task.template_id == view.template_of(task.slot)
        || task.state == TaskState::Running && task.health == Check::Healthy
        || !view.cluster.is_reachable(task.agent)
        || may_be_fallback(view, task)
        || (view.restart_of)(task.id).is_some()
}

/// Stops stale tasks: those with an available successor, and as many others as the budget allows.
fn retire(view: &View<'_>, seats: &mut [SlotState<'_>], plan: &mut Plan) {
    let end = |seat: &mut SlotState<'_>, plan: &mut Plan| {
        if let Some(task) = seat.stale.take() {
            plan.kills.push((task.id, KillReason::Replaced));
            seat.is_stale_working = false;
        }
    };
    let is_replaced = |seat: &&mut SlotState<'_>| seat.is_fresh_proved && !seat.is_done(view);
    for seat in seats.iter_mut().filter(is_replaced) {
        end(seat, plan);
    }
    let away = seats
        .iter()
        .filter(|seat| !seat.is_fresh_proved && seat.stale.is_none())
        .count();
    let unserved = seats.iter().filter(|seat| !seat.is_served()).count();
    let max_unavailable = usize::try_from(view.leeway().away).unwrap_or(usize::MAX);
    // A serving task may stop while enough others serve, and a non-serving one while few enough
    // slots are being replaced.
    let mut working_may_go = max_unavailable.saturating_sub(unserved);
    let mut idle_may_go = max_unavailable.saturating_sub(away);
    let vacant = || {
        seats
            .iter()
            .filter(|it| it.fresh.is_none() && it.stale.is_none() && !it.is_fresh_proved)
    };
    let has_vacancy = away > 0 && vacant().next().is_some();
    let mut is_stopping = has_vacancy
        && vacant()
            .flat_map(|it| it.slot.tasks)
            .any(|it| !it.state.is_terminal());
    for seat in seats.iter_mut() {
        // A slot with a pending successor keeps its old task until the successor is available.
        let is_untried = seat.fresh.is_none() && seat.slot.last_try.is_none();
        let may_go = |task: &&Task| is_untried && !view.is_stuck(task);
        let Some(stale) = seat.stale.filter(may_go) else {
            continue;
        };
        if seat.is_stale_working {
            if working_may_go == 0 || idle_may_go == 0 {
                continue;
            }
            match (view.fit_after)(stale) {
                Fit::Nowhere => plan.blocked = plan.blocked.or(Some(stale.slot)),
                Fit::Alone if is_stopping || has_vacancy && (view.has_free_capacity)() => {}
                Fit::Alone | Fit::Always => {
                    working_may_go -= 1;
                    idle_may_go -= 1;
                    is_stopping = true;
                    end(seat, plan);
                }
            }
        } else if idle_may_go > 0 && view.cluster.is_reachable(stale.agent) {
            if (view.restart_of)(stale.id).is_some() && (view.fit_after)(stale) == Fit::Nowhere {
                plan.blocked = plan.blocked.or(Some(stale.slot));
                continue;
            }
            idle_may_go -= 1;
            end(seat, plan);
        }
    }
    // A replacement in progress may free the capacity.
    let is_held =
        |seat: &SlotState<'_>| (view.is_volume_blocked)(seat.slot.number) && seat.stale.is_some();
    let mut working = seats.iter().filter(|it| it.is_stale_working);
    let stuck = working.find_map(|it| {
        it.stale
            .filter(|task| is_held(it) && !view.cluster.has_to_go(task))
    });
    plan.blocked = plan
        .blocked
        .or(stuck.map(|it| it.slot))
        .filter(|_| !is_stopping);
    if plan.blocked.is_some() || seats.iter().any(is_held) {
        // No event signals that an agent has more capacity.
        plan.wake(Successors::retry_at(view.now));
    }
}

/// Finds the slots that need a task now.
fn fill(view: &View<'_>, clock: &RolloutClock, seats: &[SlotState<'_>], plan: &mut Plan) {
    // Without a surge, nothing starts next to a task that is stopping or that this plan stops.
    // A scale-up does not wait for the long drain of a scale-down, unless that task holds data.
    let is_replicated = view.spec.autoscale.as_ref().is_some_and(|it| it.max > 1);
    let scale_up = view
        .scale_up
        .filter(|_| is_replicated && !view.spec.template.has_volumes);
    let is_clear = |seat: &SlotState<'_>| {
        let is_gone = |task: &&Task| {
            task.state.is_terminal()
                || task.template_id == view.template_of(task.slot)
                    && scale_up.is_some_and(|it| it.supersedes(task))
        };
        view.spec.update.leeway.surge > 0 || seat.slot.tasks.iter().all(is_gone)
    };
    // A slot that has run before never waits: the lower ones may need it for their quorum.
    let is_unready = |it: &&SlotState<'_>| !it.is_served() && !it.is_fresh_working;
    let first_unready = view
        .spec
        .is_start_ordered
        .then(|| seats.iter().find(is_unready));
    let last_due = first_unready
        .flatten()
        .map_or(u32::MAX, |it| it.slot.number);
    let fallbacks = fallback_slots(view, seats);
    plan.serving_starts
        .extend(fallbacks.keys().filter(|it| **it <= last_due));
    for seat in seats
        .iter()
        .filter(|seat| seat.is_open() && seat.stale.is_none() && is_clear(seat))
        .filter(|seat| fallbacks.is_empty() || fallbacks.get(&seat.slot.number) != Some(&false))
        .filter(|seat| seat.slot.number <= last_due || !seat.slot.tasks.is_empty())
    {
        start(view, clock, seat, plan);
    }
}

/// Finds the slots that get a surge task next to their stale one.
fn surge(view: &View<'_>, clock: &RolloutClock, seats: &[SlotState<'_>], plan: &mut Plan) {
    // A slot that was tried before keeps its place in the surge, even during backoff.
    let mut surge_left = view.leeway().surge;
    let held = |seat: &&SlotState<'_>| !seat.is_open() || seat.slot.last_try.is_some();
    let surging = seats.iter().filter(|seat| seat.stale.is_some());
    let (started, waiting): (Vec<_>, Vec<_>) = surging.partition(held);
    for seat in started {
        surge_left = surge_left.saturating_sub(1);
        if seat.is_open() {
            start(view, clock, seat, plan);
        }
    }
    let next = usize::try_from(surge_left).unwrap_or(usize::MAX);
    for seat in waiting.into_iter().take(next) {
        start(view, clock, seat, plan);
    }
}

/// Starts an open slot, or schedules a wake-up for the end of its backoff.
#[inline]
fn start(view: &View<'_>, clock: &RolloutClock, seat: &SlotState<'_>, plan: &mut Plan) {
    let retry_at = view.retry_at(seat).unwrap_or(0);
    if retry_at > view.now {
        plan.wake(retry_at);
        return;
    }
    let added_at = view.scale_up.map_or(0, |it| it.at);
    plan.starts.push(Start {
        slot: seat.slot.number,
        since: seat
            .slot
            .moved_at
            .max(clock.from)
            .max(retry_at)
            .max(added_at),
    });
}

/// Decides whether the generation is good, and sets the status and the next wake-up.
fn conclude(
    view: &View<'_>,
    clock: &RolloutClock,
    (seats, tasks): (&[SlotState<'_>], &[&Task]),
    plan: &mut Plan,
) {
    let is_scaling_down =
        |it: &(u64, KillReason)| view.spec.autoscale.is_some() && it.1 == KillReason::ScaledDown;
    let is_quiet = plan.kills.iter().all(is_scaling_down);
    let is_done = is_quiet && seats.iter().all(|seat| seat.is_done(view));
    plan.is_scaling_up = view.scale_up.is_some() && seats.iter().any(|it| it.is_being_added(view));
    let targeted = || {
        seats
            .iter()
            .filter(|it| view.reach.is_none_or(|reach| reach.has(it.slot.number)))
    };
    let is_only_scaling =
        plan.is_scaling_up && targeted().all(|it| it.is_done(view) || it.is_being_added(view));
    let is_otherwise_done = is_only_scaling && targeted().any(|it| it.is_done(view));
    // With zero instances, a version is unproven unless it was good before.
    let has_run = !seats.is_empty() || view.row.good_template_id == Some(view.row.template_id);
    plan.is_reached = clock.is_done && !seats.is_empty() || is_otherwise_done;
    plan.is_good = (is_done || is_quiet && is_otherwise_done)
        && view.reach.is_none()
        && has_run
        && !view.want.is_rollback
        && view.row.good_generation != Some(view.row.generation);
    // Between two crashes, a version must not replace the rollback target.
    if plan.is_good
        && may_roll_back(view)
        && let Some(until) = seats.iter().find_map(|it| view.unstable_until(it))
    {
        plan.is_good = false;
        plan.wake(until);
    }
    for seat in seats
        .iter()
        .filter(|seat| seat.is_fresh_working && !seat.is_fresh_proved)
    {
        let min_healthy = view.spec.update.min_healthy;
        if let Some(at) = seat.fresh.and_then(|task| task.proved_at(min_healthy)) {
            plan.wake(at);
        }
    }
    if let Some(deadline) = clock
        .deadline(view)
        .filter(|_| !is_done && (view.reach.is_none() || !clock.is_done))
    {
        plan.wake(deadline);
    }
    let mut status = status_of(view, clock, seats, tasks, &plan.starts, is_done);
    if let Some(scale_up) = view.scale_up.filter(|_| plan.is_scaling_up) {
        plan.wake(scale_up.expiry(view.spec));
        let until = match seats.iter().any(|it| it.is_fresh_working) {
            true => scale_up.expiry(view.spec),
            false => scale_up.at.saturating_add(ACTIVATION_GRACE),
        };
        if is_quiet && is_only_scaling && !is_unproven(view.row) && view.now < until {
            report_scale_up(&mut status);
            plan.wake(until);
        }
    }
    for seat in seats.iter().filter(|seat| seat.is_fresh_proved) {
        let min_healthy = view.spec.update.min_healthy;
        if let Some(task) = seat.fresh.filter(|task| task.attempts > Backoff::LOOP)
            && seat
                .slot
                .last_try
                .is_none_or(|it| it.had_proved(min_healthy) || (view.restart_of)(task.id).is_some())
            && let Some(at) = task.proved_at(Backoff::STEADY).filter(|at| *at > view.now)
        {
            report_crash_loop(&mut status, view, task, seat.slot.last_try);
            plan.wake(at);
            break;
        }
    }
    // With a surge, the unmet demand already reports it.
    plan.blocked = plan
        .blocked
        .filter(|_| plan.starts.is_empty() && view.leeway().surge == 0);
    if let Some(slot) = plan.blocked {
        report_unplaceable(&mut status, view, slot);
    }
    plan.status = Some(status);
}

impl Plan {
    /// Reports missing offers once demand has been unmet for a while, or schedules a wake-up for
    /// then.
    pub(crate) fn report_missing_offers(&mut self, unmet: &[Start], shape: &str, now: u64) {
        let Some(since) = unmet.iter().map(|start| start.since).min() else {
            return;
        };
        let late = since.saturating_add(OFFER_GRACE);
        if now < late {
            self.wake(late);
        } else if let Some(status) = &mut self.status {
            set_missing_offers(status, unmet.len(), shape);
        }
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
