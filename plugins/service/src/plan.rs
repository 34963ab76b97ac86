//! The whole decision about one Service: a pure function of its specification, its rows and the
//! time.
//!
//! *Guarantees*: the same rows give the same plan; a plan that was carried out is followed by an
//! empty one, until something happens. At most `maxSurge` slots hold two tasks; a working task of
//! an older version, or one that may not stay where it is, is ended only where its slot has a
//! proved new one, or where at least `instances` - `maxUnavailable` slots stay served: a rollout,
//! any number of drains and whatever gives way to others share one budget. A slot that keeps
//! failing holds its place in the surge, so a broken version is tried in as many slots as the surge
//! allows and in no more. *Assumes*: what was refused of a plan is seen as rows that did not
//! change, and so planned again.
//!
//! A task is stopped ahead of its successor only if the kernel expects that successor to fit.

use kelson_sdk::{Backoff, BySlot, Check, Clearing, Fit, KillReason, Successors, Task, TaskState};

use crate::pace::{PATIENCE, Pace};
use crate::slots::Slot;
use crate::spec::OnFailure;
use crate::status::{Said, say_crash_loop, say_missing_offers, say_unplaceable, status_of};
use crate::view::{Seat, Start, View};

/// What is to be done about one Service now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Tasks to end.
    pub kills: Vec<(u64, KillReason)>,
    /// Ended tasks that need not be seen any more.
    pub forgets: Vec<u64>,
    /// Slots to fill from offers, most urgent first; those without an offer are demand.
    pub starts: Vec<Start>,
    /// The first slot whose task keeps running because its successor cannot be placed.
    pub blocked: Option<u32>,
    /// When time alone would change the plan.
    pub wake_at: Option<u64>,
    /// Whether all slots that want the newest version have it, and there are instances.
    pub is_reached: bool,
    /// Whether the newest generation has proved itself.
    pub is_good: bool,
    /// Whether the newest generation is to be given up.
    pub is_given_up: bool,
    /// From when the deadline counts if something is started now, where it has waited for room.
    pub counted_from: Option<u64>,
    /// What is said about it; absent until all else is planned.
    pub status: Option<Said>,
}

impl Plan {
    #[inline]
    fn wake(&mut self, at: u64) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Whether nothing is to be done or asked for.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.kills.is_empty()
            && self.forgets.is_empty()
            && self.starts.is_empty()
            && !self.is_good
            && !self.is_given_up
    }
}

/// Plans one Service. Its tasks come by slot and then by age.
pub fn plan_workload<'a>(view: &View<'_>, tasks: &'a [&'a Task]) -> Plan {
    let mut plan = Plan::default();
    let mut seats = Vec::with_capacity(usize::try_from(view.spec.instances).unwrap_or(0));
    let mut tasks = BySlot(tasks);
    let mut has_stale = false;
    for number in view.roster.slots() {
        while let Some(surplus) = tasks.next_below(number) {
            clear(surplus, &mut plan);
        }
        let own = tasks.next_at(number);
        if let Some(seat) = plain(view, number, own) {
            seats.push(seat);
        } else {
            let seat = weed(view, Slot::of(view, number, own), &mut plan);
            has_stale |= seat.stale.is_some();
            seats.push(seat);
        }
    }
    clear(tasks.0, &mut plan);
    let pace = Pace::of(view, &seats);
    if pace.is_overdue && may_roll_back(view) {
        plan.is_given_up = true;
    }
    let may_replace = has_stale && !pace.is_paused;
    if may_replace {
        retire(view, &mut seats, &mut plan);
    }
    fill(view, &pace, &seats, &mut plan);
    if may_replace {
        surge(view, &pace, &seats, &mut plan);
    }
    plan.counted_from = pace.counted_from_now(view);
    conclude(view, &pace, &seats, &mut plan);
    plan
}

/// Ends and forgets the tasks of slots that are not wanted.
fn clear(surplus: &[&Task], plan: &mut Plan) {
    for task in surplus {
        match task.clearing() {
            Clearing::Kill => plan.kills.push((task.id, KillReason::ScaledDown)),
            Clearing::Wait => {}
            Clearing::Forget => plan.forgets.push(task.id),
        }
    }
}

/// Whether there is another version to go back to.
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

/// What [`weed`] would find in a slot with no task, or with one that is as it should be. Most are
/// such, and this takes far less fuel.
#[inline]
fn plain<'a>(view: &View<'_>, number: u32, tasks: &'a [&'a Task]) -> Option<Seat<'a>> {
    let fresh = match tasks {
        [] => None,
        [task] if task.is_live() && task.health != Check::Unhealthy && !view.is_stale(task) => {
            Some(*task)
        }
        _ => return None,
    };
    let working = fresh.filter(|task| view.cluster.is_working(task));
    let min_healthy = view.spec.update.min_healthy;
    Some(Seat {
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

/// Ends what no slot may hold: unhealthy tasks, seconds of a sort, and old ones that do not work.
/// Forgets what need not be seen.
fn weed<'a>(view: &View<'_>, mut slot: Slot<'a>, plan: &mut Plan) -> Seat<'a> {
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
    // What was tried before the task that is to give way was there says nothing of its successor.
    // Nor does a try beside it hold a place in a surge that is not allowed any more.
    let may_surge = view.leeway().surge > 0;
    let is_beside = |tried: &&Task| stale.is_none_or(|stale| may_surge && tried.id > stale.id);
    slot.last_try = slot.last_try.filter(is_beside);
    let is_fresh_working = fresh.is_some_and(works);
    Seat {
        slot,
        fresh,
        stale,
        is_fresh_working,
        is_fresh_proved: is_fresh_working
            && fresh.is_some_and(|task| task.has_proved(view.spec.update.min_healthy, view.now)),
        is_stale_working: stale.is_some_and(works),
    }
}

/// Whether a slot loses something with a task that is to give way: one of an older version has
/// become healthy, one of the wanted version may, and of one that is cut off nobody can tell.
fn is_worth_keeping(view: &View<'_>, task: &Task) -> bool {
    task.template_id == view.template_of(task.slot)
        || task.state == TaskState::Running && task.health == Check::Healthy
        || !view.cluster.is_reachable(task.agent)
}

/// Ends tasks that are to give way: those with a proved successor, and as many of the others as may
/// be away.
fn retire(view: &View<'_>, seats: &mut [Seat<'_>], plan: &mut Plan) {
    let end = |seat: &mut Seat<'_>, plan: &mut Plan| {
        if let Some(task) = seat.stale.take() {
            plan.kills.push((task.id, KillReason::Replaced));
            seat.is_stale_working = false;
        }
    };
    let is_replaced = |seat: &&mut Seat<'_>| seat.is_fresh_proved && !seat.is_done(view);
    for seat in seats.iter_mut().filter(is_replaced) {
        end(seat, plan);
    }
    let away = seats
        .iter()
        .filter(|seat| !seat.is_fresh_proved && seat.stale.is_none())
        .count();
    let unserved = seats.iter().filter(|seat| !seat.is_served()).count();
    let most = usize::try_from(view.leeway().away).unwrap_or(usize::MAX);
    // A working task may go while enough others serve; one that does not serve, while few enough
    // are on their way.
    let mut working_may_go = most.saturating_sub(unserved);
    let mut idle_may_go = most.saturating_sub(away);
    let vacant = || {
        seats
            .iter()
            .filter(|it| it.fresh.is_none() && it.stale.is_none())
    };
    let has_vacancy = away > 0 && vacant().next().is_some();
    let mut is_stopping = has_vacancy
        && vacant()
            .flat_map(|it| it.slot.tasks)
            .any(|it| !it.state.is_terminal());
    for seat in seats.iter_mut() {
        // A slot whose successor is on its way keeps its old task until that has proved itself.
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
            idle_may_go -= 1;
            end(seat, plan);
        }
    }
    // A replacement in progress may free the capacity.
    let is_held = |seat: &Seat<'_>| (view.is_homeless)(seat.slot.number) && seat.stale.is_some();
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
        // Nobody tells when an agent has more room.
        plan.wake(Successors::retry_at(view.now));
    }
}

/// Finds the slots that need a task now.
fn fill(view: &View<'_>, pace: &Pace, seats: &[Seat<'_>], plan: &mut Plan) {
    // Without a surge nothing begins beside a task that still ends, or is ended by this plan.
    let is_clear = |seat: &Seat<'_>| {
        let mut tasks = seat.slot.tasks.iter();
        view.spec.update.leeway.surge > 0 || tasks.all(|task| task.state.is_terminal())
    };
    for seat in seats
        .iter()
        .filter(|seat| seat.is_open() && seat.stale.is_none() && is_clear(seat))
    {
        start(view, pace, seat, plan);
    }
}

/// Finds the slots that get a task beside the one that is to give way.
fn surge(view: &View<'_>, pace: &Pace, seats: &[Seat<'_>], plan: &mut Plan) {
    // A slot that was tried before holds its place in the surge, also while it pauses.
    let mut room = view.leeway().surge;
    let held = |seat: &&Seat<'_>| !seat.is_open() || seat.slot.last_try.is_some();
    let surging = seats.iter().filter(|seat| seat.stale.is_some());
    let (started, waiting): (Vec<_>, Vec<_>) = surging.partition(held);
    for seat in started {
        room = room.saturating_sub(1);
        if seat.is_open() {
            start(view, pace, seat, plan);
        }
    }
    let next = usize::try_from(room).unwrap_or(usize::MAX);
    for seat in waiting.into_iter().take(next) {
        start(view, pace, seat, plan);
    }
}

/// Starts an open slot, or looks again when its pause is over.
#[inline]
fn start(view: &View<'_>, pace: &Pace, seat: &Seat<'_>, plan: &mut Plan) {
    let retry_at = view.retry_at(seat).unwrap_or(0);
    if retry_at > view.now {
        plan.wake(retry_at);
        return;
    }
    plan.starts.push(Start {
        slot: seat.slot.number,
        since: seat.slot.moved_at.max(pace.from).max(retry_at),
    });
}

/// Finds out whether the Service is good, says how it does, and when to look again.
fn conclude(view: &View<'_>, pace: &Pace, seats: &[Seat<'_>], plan: &mut Plan) {
    let is_done = plan.kills.is_empty() && seats.iter().all(|seat| seat.is_done(view));
    // Where nothing is wanted, nothing has shown that the version works, unless it did before.
    let has_run = !seats.is_empty() || view.row.good_template_id == Some(view.row.template_id);
    plan.is_reached = pace.is_done && !seats.is_empty();
    plan.is_good = is_done
        && view.reach.is_none()
        && has_run
        && !view.want.is_rollback
        && view.row.good_generation != Some(view.row.generation);
    for seat in seats
        .iter()
        .filter(|seat| seat.is_fresh_working && !seat.is_fresh_proved)
    {
        let min_healthy = view.spec.update.min_healthy;
        if let Some(at) = seat.fresh.and_then(|task| task.proved_at(min_healthy)) {
            plan.wake(at);
        }
    }
    if let Some(deadline) = pace
        .deadline(view)
        .filter(|_| !is_done && (view.reach.is_none() || !pace.is_done))
    {
        plan.wake(deadline);
    }
    let mut status = status_of(view, pace, seats, &plan.starts, is_done);
    for seat in seats.iter().filter(|seat| seat.is_fresh_proved) {
        let min_healthy = view.spec.update.min_healthy;
        if let Some(task) = seat.fresh.filter(|task| task.attempts > Backoff::LOOP)
            && seat
                .slot
                .last_try
                .is_none_or(|it| it.had_proved(min_healthy))
            && let Some(at) = task.proved_at(Backoff::STEADY).filter(|at| *at > view.now)
        {
            say_crash_loop(&mut status, view, task, seat.slot.last_try);
            plan.wake(at);
            break;
        }
    }
    // With a surge, the unmet demand already reports it.
    plan.blocked = plan
        .blocked
        .filter(|_| plan.starts.is_empty() && view.leeway().surge == 0);
    if let Some(slot) = plan.blocked {
        say_unplaceable(&mut status, view, slot);
    }
    plan.status = Some(status);
}

impl Plan {
    /// Says that offers are missing where demand has stood for a while; else looks again when it
    /// would have.
    pub(crate) fn miss_offers(&mut self, unmet: &[Start], shape: &str, now: u64) {
        let Some(since) = unmet.iter().map(|start| start.since).min() else {
            return;
        };
        let late = since.saturating_add(PATIENCE);
        if now < late {
            self.wake(late);
        } else if let Some(status) = &mut self.status {
            say_missing_offers(status, unmet.len(), shape);
        }
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
