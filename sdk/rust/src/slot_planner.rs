//! Plans restarts, rollouts and drains for a set of slots. It is the only implementation of
//! `Slots`: Rust schedulers contain it, and the host runs it for the SDKs of other languages.
//!
//! *Guarantees*: a plan is a function of the settings and the [`WorkloadView`]. *Caveats*: a change
//! here also changes the decisions of built components that call `tables.slot-plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::backoff::{Backoff, is_forgiven};
use crate::rows::{Task, TaskState};
use crate::rules::{BySlot, Leeway};
use crate::slot_plan::{SlotPlan, describe_crash_loop};
use crate::slots::Rolling;
use crate::starts::Start;
use crate::successors::{Fit, Successors};
use crate::turn::KillReason;
use crate::workload_view::WorkloadView;

/// The highest slot.
const LAST_SLOT: u32 = 1_000_000;

/// The wanted slots of a workload, and their settings.
#[derive(Debug, Clone)]
pub struct SlotPlanner {
    /// The delays before a slot is retried.
    pub backoff: Backoff,
    /// The rollout strategy.
    pub rolling: Rolling,
    /// In order, each with whether it can be acted on now.
    pub(crate) wanted: Rc<[(Start, bool)]>,
    is_per_agent: bool,
}

/// The slots that a plan checks. Each other open slot has one working task.
pub(crate) struct Scope<'a> {
    pub(crate) wanted: &'a [(Start, bool)],
    pub(crate) tasks: &'a [&'a Task],
    /// The number of open slots, including the unchecked ones.
    pub(crate) open: usize,
    /// The number of unchecked slots whose task waits to be replaced.
    pub(crate) queued: usize,
}

/// What one slot holds.
#[derive(Default)]
struct Held<'a> {
    /// An up-to-date task, and one that must be replaced.
    fresh: Option<&'a Task>,
    stale: Option<&'a Task>,
    is_ending: bool,
    /// The newest terminated task, if it ran the wanted version; or the live task while it keeps
    /// restarting in place.
    last_try: Option<&'a Task>,
    is_proved: bool,
    is_stale_working: bool,
    has_tasks: bool,
}

impl Held<'_> {
    /// Whether it counts as unavailable. A slot that was never placed does not.
    fn is_away(&self) -> bool {
        self.has_tasks && !self.is_proved && !self.is_stale_working
    }
}

impl SlotPlanner {
    /// The slots 0 to `count` - 1, on any agents.
    pub fn count(count: u32) -> Self {
        Self::of((0..count).map(|slot| (slot.into(), true)).collect(), false)
    }

    /// A slot on each eligible agent. The slot has the agent's number, if that is at most a
    /// million.
    pub fn per_agent(view: &WorkloadView<'_>) -> Self {
        let agents = view.lookups.suitable(view.row.id, view.row.generation);
        let mut own = BTreeMap::new();
        let mut taken = BTreeSet::new();
        if agents.last().is_some_and(|(agent, _)| *agent > LAST_SLOT) {
            let homes = view.homes();
            own.extend(
                homes
                    .iter()
                    .filter_map(|(slot, agent)| Some(((*agent)?, *slot))),
            );
            taken.extend(homes.into_keys());
            own.extend(view.tasks.iter().map(|task| (task.agent, task.slot)));
            taken.extend(view.tasks.iter().map(|task| task.slot));
            taken.extend(agents.iter().map(|(agent, _)| *agent));
        }
        let mut free = (0..=LAST_SLOT).rev().filter(|slot| !taken.contains(slot));
        let wanted = agents.into_iter().filter_map(|(agent, is_open)| {
            let slot = match agent {
                ..=LAST_SLOT => agent,
                _ => own.get(&agent).copied().or_else(|| free.next())?,
            };
            let agent = Some(agent);
            Some((Start { slot, agent }, is_open))
        });
        let mut wanted: Vec<(Start, bool)> = wanted.collect();
        wanted.sort_by_key(|(start, _)| start.slot);
        Self::of(wanted.into(), true)
    }

    pub(crate) fn of(wanted: Rc<[(Start, bool)]>, is_per_agent: bool) -> Self {
        Self {
            backoff: Backoff::default(),
            rolling: Rolling::default(),
            wanted,
            is_per_agent,
        }
    }

    /// Whether each slot has its agent's number.
    pub(crate) fn is_numbered_by_agent(&self) -> bool {
        self.wanted.iter().all(|(it, _)| it.agent == Some(it.slot))
    }

    /// The number of wanted slots that can be acted on now.
    pub(crate) fn open(&self) -> usize {
        self.wanted.iter().filter(|(_, is_open)| *is_open).count()
    }

    /// Plans all wanted slots, and the removal of the tasks in other slots.
    pub fn plan(&self, view: &WorkloadView<'_>) -> SlotPlan {
        let all = Scope {
            wanted: &self.wanted,
            tasks: view.tasks,
            open: self.open(),
            queued: 0,
        };
        self.plan_scope(&all, view)
    }

    pub(crate) fn plan_scope(&self, scope: &Scope<'_>, view: &WorkloadView<'_>) -> SlotPlan {
        let mut plan = SlotPlan::default();
        let mut slots = BySlot(scope.tasks);
        let mut open = Vec::with_capacity(scope.wanted.len());
        // They count as unavailable, since the new version may have cut their agents off.
        let mut silent = Vec::new();
        for (start, is_open) in scope.wanted {
            while let Some(others) = slots.next_below(start.slot) {
                plan.clear(others);
            }
            let own = slots.next_at(start.slot);
            if *is_open {
                let held = self.remove_surplus(*start, own, view, &mut plan);
                match own {
                    [_] if held.is_proved && held.last_try.is_none() => {}
                    [_] if held.is_stale_working => plan.queued.push(start.slot),
                    _ => plan.busy.push(start.slot),
                }
                open.push((*start, held));
            } else {
                let is_cut_off = |task: &&Task| {
                    task.state == TaskState::Lost
                        || task.is_live() && !view.cluster.is_reachable(task.agent)
                };
                let mut own = own.iter().copied();
                let new = own.rfind(|task| task.template_id == view.row.template_id);
                silent.extend(new.filter(is_cut_off));
            }
        }
        for others in slots {
            plan.clear(others);
        }
        plan.busy.extend(silent.iter().map(|task| task.slot));
        self.roll(&open, silent.len(), view, &mut plan);

        let tally = &mut plan.tally;
        tally.generation = view.row.generation;
        tally.is_per_agent = self.is_per_agent;
        tally.wanted = self.wanted.len();
        tally.open = scope.open;
        tally.proved = scope.open.saturating_sub(open.len() + scope.queued);
        tally.stale = scope.queued;
        tally.away = silent.first().map(|task| task.slot);
        let mut failing = None;
        for (start, held) in &open {
            tally.away = tally.away.or(held.is_away().then_some(start.slot));
            tally.proved += usize::from(held.is_proved);
            tally.stale += usize::from(held.stale.is_some());
            let is_looping = |task: &&Task| task.attempts >= Backoff::LOOP && !is_forgiven(task, 0);
            failing = failing.or(held.last_try.filter(is_looping));
        }
        tally.crash_loop = failing.map(|task| describe_crash_loop(view, task));
        plan
    }

    /// Stops surplus tasks, and forgets terminated ones that are no longer needed.
    fn remove_surplus<'a>(
        &self,
        start: Start,
        tasks: &[&'a Task],
        view: &WorkloadView<'_>,
        plan: &mut SlotPlan,
    ) -> Held<'a> {
        let mut held = Held {
            has_tasks: !tasks.is_empty(),
            ..Held::default()
        };
        let cluster = view.cluster;
        let mut ended = None;
        for task in tasks.iter().rev().copied() {
            let is_current = task.template_id == view.row.template_id;
            if task.state.is_terminal() {
                if ended.get_or_insert(task).id != task.id {
                    plan.forget(task);
                }
                continue;
            }
            let has_to_go = start.agent.is_none() && cluster.is_to_move(task, view.template);
            let place = match is_current && !has_to_go {
                true => &mut held.fresh,
                false => &mut held.stale,
            };
            if !task.is_live() {
                held.is_ending = true;
            } else if cluster.is_unhealthy(task) {
                plan.kill(task, KillReason::Unhealthy);
                held.is_ending = true;
            } else if let Some(younger) = *place {
                // The one that works stays.
                let is_better = task.is_working() && !younger.is_working();
                let (stays, goes) = if is_better {
                    (task, younger)
                } else {
                    (younger, task)
                };
                plan.kill(goes, KillReason::Replaced);
                (*place, held.is_ending) = (Some(stays), true);
            } else {
                *place = Some(task);
            }
        }
        let long = self.rolling.min_healthy_time.0;
        held.is_proved = held
            .fresh
            .is_some_and(|task| plan.has_proved(view, task, long));
        held.is_stale_working = held.stale.is_some_and(|task| cluster.is_working(task));
        let may_crash_again = ended.is_some_and(|task| task.had_proved(long))
            && held.fresh.is_some_and(|task| {
                task.attempts > Backoff::LOOP && !plan.has_proved(view, task, Backoff::STEADY)
            });
        if let Some(task) = ended.take_if(|_| held.is_proved && !may_crash_again) {
            plan.forget(task);
        }
        held.last_try = ended.filter(|task| task.template_id == view.row.template_id);
        if let Some(task) = held.fresh
            && task.attempts > Backoff::LOOP
            && view.is_restarted(task)
            && !plan.has_proved(view, task, Backoff::STEADY)
        {
            held.last_try = Some(task);
        }
        held
    }

    pub(crate) fn leeway(&self, view: &WorkloadView<'_>) -> Leeway {
        let all = u32::try_from(self.wanted.len()).unwrap_or(u32::MAX);
        let leeway = Leeway::of(self.rolling.max_unavailable, self.rolling.max_surge, all);
        match view.template.has_volumes || view.template.has_fixed_port {
            true => leeway.without_surge(),
            false => leeway,
        }
    }

    /// Stops the tasks that may be replaced now, and lists the slots that need a new one.
    fn roll(
        &self,
        open: &[(Start, Held<'_>)],
        silent: usize,
        view: &WorkloadView<'_>,
        plan: &mut SlotPlan,
    ) {
        let Leeway {
            mut away,
            mut surge,
        } = self.leeway(view);
        let silent = u32::try_from(silent).unwrap_or(u32::MAX);
        (away, surge) = (away.saturating_sub(silent), surge.saturating_sub(silent));
        for (_, held) in open {
            away = away.saturating_sub(held.is_away().into());
            let tasks = [held.fresh.is_some(), held.stale.is_some(), held.is_ending];
            let has_two = tasks.into_iter().filter(|is| *is).count() > 1;
            surge = surge.saturating_sub(has_two.into());
        }
        let take = |left: &mut u32| left.checked_sub(1).map(|less| *left = less).is_some();
        let mut blocked = None;
        let mut successors = Successors::new(view.row.generation, vec![0]);
        let mut homes = None;
        let mut is_pending = open.iter().any(|(_, it)| {
            it.is_away()
                && it.fresh.is_none()
                && !it.stale.is_some_and(|task| view.is_restarted(task))
        });
        let mut may_stop = |task: &Task| {
            let fit = match homes.get_or_insert_with(|| view.homes()).get(&task.slot) {
                Some(None) => Fit::Nowhere,
                None if !self.is_per_agent => successors.fit_anywhere(view, task),
                _ => successors.fit_in_place(view, task),
            };
            blocked = blocked.or((fit == Fit::Nowhere).then_some(task.slot));
            let may_stop = fit == Fit::Always || fit == Fit::Alone && !is_pending;
            is_pending |= may_stop;
            may_stop
        };
        // A task that restarts in place is not replaced by a version that has not worked yet.
        let is_on_trial = open
            .iter()
            .any(|(_, it)| !it.is_proved && it.fresh.or(it.last_try).is_some());
        for (start, held) in open {
            let is_empty = held.fresh.is_none() && !held.is_ending;
            let is_due = match held.stale {
                None => is_empty,
                Some(task) if !view.cluster.is_reachable(task.agent) => false,
                Some(task)
                    if !held.is_proved
                        && !held.is_stale_working
                        && view.is_restarted(task)
                        && (is_on_trial || !may_stop(task)) =>
                {
                    is_empty && take(&mut surge)
                }
                Some(task)
                    if held.is_proved
                        || !held.is_stale_working
                        || is_empty && away > 0 && may_stop(task) && take(&mut away) =>
                {
                    plan.kill(task, KillReason::Replaced);
                    false
                }
                Some(_) => is_empty && take(&mut surge),
            };
            let healthy = self.rolling.min_healthy_time.0;
            let retry_at = |ended| self.backoff.retry_at(ended, healthy);
            if is_due && plan.has_come(view, held.last_try.map_or(0, retry_at)) {
                plan.starts.push(*start);
            }
        }
        if blocked.is_some() {
            plan.wake(Successors::retry_at(view.now));
        }
        plan.tally.blocked = blocked;
    }
}
