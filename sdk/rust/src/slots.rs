//! Keeps one task running in each of a set of slots: restarts with backoff, rolls out new versions,
//! moves tasks off draining agents, and reports the status.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;
use crate::backoff::{Backoff, is_forgiven};
use crate::lane::Lane;
use crate::quantity::Span;
use crate::rows::{Task, TaskState};
use crate::rules::{BySlot, Leeway};
use crate::settled_slots::SettledSlots;
use crate::starts::Start;
use crate::successors::{Fit, Successors};
use crate::turn::{Health, KillReason, Rollout, Status};
use crate::work::Work;

/// The highest slot.
const LAST_SLOT: u32 = 1_000_000;

/// Rollout strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rolling {
    /// Maximum unavailable tasks: a number, or a percentage such as "25%". At least 1 without
    /// surge.
    pub max_unavailable: Amount,
    /// Extra tasks allowed during a rollout: a number or a percentage. Tasks with volumes or static
    /// ports do not surge.
    pub max_surge: Amount,
    /// How long a new task must be healthy to count as available.
    pub min_healthy_time: Span,
}

impl Default for Rolling {
    fn default() -> Self {
        Self {
            max_unavailable: Amount::Count(0),
            max_surge: Amount::Count(0),
            min_healthy_time: Span(5000),
        }
    }
}

/// Slots that are to have one task each. A working task is kept while its successor
/// [cannot be placed](Successors), and a crash loop is reported even if each task outlives the
/// minimum healthy time.
#[derive(Debug, Clone)]
pub struct Slots {
    /// In order, each with whether it can be acted on now.
    wanted: Rc<[(Start, bool)]>,
    is_per_agent: bool,
    /// Whether they depend only on the agents.
    is_lasting: bool,
    backoff: Backoff,
    rolling: Rolling,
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

/// The counts for the status.
#[derive(Default)]
struct Tally<'a> {
    open: usize,
    proved: usize,
    stale: usize,
    waiting: usize,
    failing: Option<&'a Task>,
    /// The first unavailable slot.
    away: Option<u32>,
    /// The first slot whose successor cannot be placed.
    blocked: Option<u32>,
}

impl Slots {
    /// The slots 0 to `count` - 1, on any agents. A turn's fuel is enough for 20,000.
    pub fn count(count: u32) -> Self {
        Self::of((0..count).map(|slot| (slot.into(), true)).collect())
    }

    /// A slot on each eligible agent, for a kind with [`IS_PER_AGENT`](crate::Spec::IS_PER_AGENT).
    /// The slot has the agent's number, if that is at most a million.
    pub fn per_agent(work: &Work<'_, '_>) -> Self {
        if let Some(settled) = &work.settled {
            return Self {
                is_per_agent: true,
                is_lasting: true,
                ..Self::of(Rc::clone(&settled.wanted))
            };
        }
        let agents = work.turn.read.suitable(work.row.id, work.row.generation);
        let mut own = BTreeMap::new();
        let mut taken = BTreeSet::new();
        let are_slots = agents.last().is_none_or(|(agent, _)| *agent <= LAST_SLOT);
        if !are_slots {
            let homes = work.turn.read.volumes(work.row.id, work.row.generation, 0);
            own.extend(
                homes
                    .iter()
                    .filter_map(|(slot, agent)| Some(((*agent)?, *slot))),
            );
            taken.extend(homes.into_keys());
            own.extend(work.tasks.iter().map(|task| (task.agent, task.slot)));
            taken.extend(work.tasks.iter().map(|task| task.slot));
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
        Self {
            is_per_agent: true,
            is_lasting: are_slots && !work.template.follows_others,
            ..Self::of(wanted.into())
        }
    }

    fn of(wanted: Rc<[(Start, bool)]>) -> Self {
        Self {
            wanted,
            is_per_agent: false,
            is_lasting: false,
            backoff: Backoff::default(),
            rolling: Rolling::default(),
        }
    }

    /// Sets the delays before a slot is retried.
    #[must_use]
    pub fn backoff(self, backoff: Backoff) -> Self {
        Self { backoff, ..self }
    }

    /// Sets the rollout strategy. A version that does not work halts the rollout once the maximum
    /// number of tasks is unavailable.
    #[must_use]
    pub fn rolling(self, rolling: Rolling) -> Self {
        Self { rolling, ..self }
    }

    /// Sets how long a task must be healthy to count as available.
    #[must_use]
    pub fn healthy_after(mut self, span: Span) -> Self {
        self.rolling.min_healthy_time = span;
        self
    }

    /// Changes nothing: slots are always guarded.
    #[must_use]
    pub fn guarded(self) -> Self {
        self
    }

    /// Reconciles these slots, stops the tasks of all others, and sets the status. Its operations
    /// are independent, so a refused one blocks no other.
    pub fn keep(&self, work: &mut Work<'_, '_>) {
        let group = work.turn.set_group(0);
        work.memo.has_slots = true;
        work.spend(self.wanted.len().saturating_sub(work.tasks.len()));
        let (mut settled, due) = self.settled(work);
        let (mut wanted, mut tasks) = (Rc::clone(&self.wanted), Rc::clone(&work.tasks));
        if let Some(due) = due {
            let place = |slot| wanted.binary_search_by_key(slot, |(it, _)| it.slot).ok();
            wanted = due
                .iter()
                .filter_map(|slot| wanted.get(place(slot)?).copied())
                .collect();
            tasks = due
                .iter()
                .flat_map(|slot| Lane::first(u32::MAX).tasks_at(*slot, &work.tasks))
                .copied()
                .collect();
        }
        let (queued, busy, is_held) = self.reconcile(&wanted, &tasks, &settled, work);
        if is_held && wanted.len() < self.wanted.len() {
            // A slot further down the queue may have capacity.
            work.wake_at(work.turn.now);
        }
        if self.is_lasting && !is_held {
            // Building a set is faster than extending it.
            match settled.queued.is_empty() {
                true => settled.queued = BTreeSet::from_iter(queued),
                false => settled.queued.extend(queued),
            }
            settled.busy = BTreeSet::from_iter(busy);
            work.settled = Some(settled);
        }
        work.turn.set_group(group);
    }

    /// The cache of settled slots, and the slots to check; `None` for all.
    fn settled(&self, work: &mut Work<'_, '_>) -> (SettledSlots, Option<BTreeSet<u32>>) {
        let terms = (work.row.template_id, self.rolling);
        let Leeway { away, surge } = self.leeway(work);
        let next = usize::try_from(away.saturating_add(surge)).unwrap_or(usize::MAX);
        if let Some(mut settled) = work.settled.take()
            && settled.terms == terms
            && Rc::ptr_eq(&settled.wanted, &self.wanted)
            && let Some(due) = settled.take_due(next)
        {
            return (settled, Some(due));
        }
        let settled = SettledSlots {
            wanted: Rc::clone(&self.wanted),
            terms,
            open: self.wanted.iter().filter(|(_, is_open)| *is_open).count(),
            queued: BTreeSet::new(),
            busy: BTreeSet::new(),
        };
        (settled, None)
    }

    /// Reconciles these slots and tasks; all others are settled. Returns the queued slots, the busy
    /// ones, and whether a successor cannot be placed.
    fn reconcile(
        &self,
        wanted: &[(Start, bool)],
        tasks: &[&Task],
        settled: &SettledSlots,
        work: &mut Work<'_, '_>,
    ) -> (Vec<u32>, Vec<u32>, bool) {
        let (mut queued, mut busy) = (Vec::new(), Vec::new());
        let mut slots = BySlot(tasks);
        let mut open = Vec::with_capacity(wanted.len());
        // They count as unavailable, since the new version may have cut their agents off.
        let mut silent = Vec::new();
        let slot_of = |tasks: &[&Task]| tasks.first().map(|task| task.slot);
        for (start, is_open) in wanted {
            while let Some(others) = slots.next_below(start.slot) {
                busy.extend(slot_of(others));
                work.clear(others, KillReason::ScaledDown);
            }
            let own = slots.next_at(start.slot);
            if *is_open {
                let held = self.remove_surplus(*start, own, work);
                match own {
                    [_] if held.is_proved && held.last_try.is_none() => {}
                    [_] if held.is_stale_working => queued.push(start.slot),
                    _ => busy.push(start.slot),
                }
                open.push((*start, held));
            } else {
                let is_cut_off = |task: &&Task| {
                    task.state == TaskState::Lost
                        || task.is_live() && !work.cluster.is_reachable(task.agent)
                };
                let mut own = own.iter().copied();
                let new = own.rfind(|task| task.template_id == work.row.template_id);
                silent.extend(new.filter(is_cut_off));
            }
        }
        for others in slots {
            busy.extend(slot_of(others));
            work.clear(others, KillReason::ScaledDown);
        }
        busy.extend(silent.iter().map(|task| task.slot));
        let (starts, blocked) = self.roll(&open, silent.len(), work);
        let mut tally = Tally {
            blocked,
            open: settled.open,
            proved: settled
                .open
                .saturating_sub(open.len() + settled.queued.len()),
            stale: settled.queued.len(),
            away: silent.first().map(|task| task.slot),
            waiting: work.start(work.row.generation, &starts).slots.len(),
            ..Tally::default()
        };
        for (start, held) in &open {
            tally.away = tally.away.or(held.is_away().then_some(start.slot));
            tally.proved += usize::from(held.is_proved);
            tally.stale += usize::from(held.stale.is_some());
            let is_looping = |task: &&Task| task.attempts >= Backoff::LOOP && !is_forgiven(task, 0);
            let failed = held.last_try.filter(is_looping);
            tally.failing = tally.failing.or(failed);
        }
        work.say(self.status(&tally, work));
        (queued, busy, blocked.is_some())
    }

    /// Stops surplus tasks, and forgets terminated ones that are no longer needed.
    fn remove_surplus<'a>(
        &self,
        start: Start,
        tasks: &[&'a Task],
        work: &mut Work<'_, '_>,
    ) -> Held<'a> {
        let mut held = Held {
            has_tasks: !tasks.is_empty(),
            ..Held::default()
        };
        let cluster = work.cluster;
        let mut ended = None;
        for task in tasks.iter().rev().copied() {
            let is_current = task.template_id == work.row.template_id;
            if task.state.is_terminal() {
                if ended.get_or_insert(task).id != task.id {
                    work.forget(task.id);
                }
                continue;
            }
            let has_to_go = start.agent.is_none() && cluster.is_to_move(task, &work.template);
            let place = match is_current && !has_to_go {
                true => &mut held.fresh,
                false => &mut held.stale,
            };
            if !task.is_live() {
                held.is_ending = true;
            } else if cluster.is_unhealthy(task) {
                work.kill(task.id, KillReason::Unhealthy);
                held.is_ending = true;
            } else if let Some(younger) = *place {
                // The one that works stays.
                let is_better = task.is_working() && !younger.is_working();
                let (stays, goes) = if is_better {
                    (task, younger)
                } else {
                    (younger, task)
                };
                work.kill(goes.id, KillReason::Replaced);
                (*place, held.is_ending) = (Some(stays), true);
            } else {
                *place = Some(task);
            }
        }
        let long = self.rolling.min_healthy_time;
        held.is_proved = held.fresh.is_some_and(|task| work.has_proved(task, long));
        held.is_stale_working = held.stale.is_some_and(|task| cluster.is_working(task));
        let may_crash_again = ended.is_some_and(|task| task.had_proved(long.0))
            && held.fresh.is_some_and(|task| {
                task.attempts > Backoff::LOOP && !work.has_proved(task, Span(Backoff::STEADY))
            });
        if let Some(task) = ended.take_if(|_| held.is_proved && !may_crash_again) {
            work.forget(task.id);
        }
        held.last_try = ended.filter(|task| task.template_id == work.row.template_id);
        if let Some(task) = held.fresh
            && task.attempts > Backoff::LOOP
            && is_restarted(task, work)
            && !work.has_proved(task, Span(Backoff::STEADY))
        {
            held.last_try = Some(task);
        }
        held
    }

    fn leeway(&self, work: &Work<'_, '_>) -> Leeway {
        let all = u32::try_from(self.wanted.len()).unwrap_or(u32::MAX);
        let leeway = Leeway::of(self.rolling.max_unavailable, self.rolling.max_surge, all);
        match work.template.has_volumes || work.template.has_fixed_port {
            true => leeway.without_surge(),
            false => leeway,
        }
    }

    /// Stops the tasks that may be replaced now. Returns the slots that need a new one, and the
    /// first whose successor cannot be placed.
    fn roll(
        &self,
        open: &[(Start, Held<'_>)],
        silent: usize,
        work: &mut Work<'_, '_>,
    ) -> (Vec<Start>, Option<u32>) {
        let Leeway {
            mut away,
            mut surge,
        } = self.leeway(work);
        let silent = u32::try_from(silent).unwrap_or(u32::MAX);
        (away, surge) = (away.saturating_sub(silent), surge.saturating_sub(silent));
        for (_, held) in open {
            away = away.saturating_sub(held.is_away().into());
            let tasks = [held.fresh.is_some(), held.stale.is_some(), held.is_ending];
            let has_two = tasks.into_iter().filter(|is| *is).count() > 1;
            surge = surge.saturating_sub(has_two.into());
        }
        let take = |left: &mut u32| left.checked_sub(1).map(|less| *left = less).is_some();
        let (mut starts, mut blocked) = (Vec::new(), None);
        let mut successors = Successors::new(work.row.generation, vec![0]);
        let mut homes = None;
        let mut is_pending = open.iter().any(|(_, it)| {
            it.is_away()
                && it.fresh.is_none()
                && !it.stale.is_some_and(|task| is_restarted(task, work))
        });
        let mut may_stop = |task: &Task, work: &Work<'_, '_>| {
            let read = || work.turn.read.volumes(work.row.id, work.row.generation, 0);
            let fit = match homes.get_or_insert_with(read).get(&task.slot) {
                Some(None) => Fit::Nowhere,
                None if !self.is_per_agent => successors.anywhere(work, task),
                _ => successors.in_place(work, task),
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
                Some(task) if !work.cluster.is_reachable(task.agent) => false,
                Some(task)
                    if !held.is_proved
                        && !held.is_stale_working
                        && is_restarted(task, work)
                        && (is_on_trial || !may_stop(task, work)) =>
                {
                    is_empty && take(&mut surge)
                }
                Some(task)
                    if held.is_proved
                        || !held.is_stale_working
                        || is_empty && away > 0 && may_stop(task, work) && take(&mut away) =>
                {
                    work.kill(task.id, KillReason::Replaced);
                    false
                }
                Some(_) => is_empty && take(&mut surge),
            };
            let healthy = self.rolling.min_healthy_time.0;
            let retry_at = |ended| self.backoff.retry_at(ended, healthy);
            if is_due && work.has_passed(Span(0), held.last_try.map_or(0, retry_at)) {
                starts.push(*start);
            }
        }
        if blocked.is_some() {
            work.wake_at(Successors::retry_at(work.turn.now));
        }
        (starts, blocked)
    }

    fn status(&self, tally: &Tally<'_>, work: &Work<'_, '_>) -> Status {
        let Tally { open, proved, .. } = *tally;
        let mut message = format!("{proved} of {open} tasks are healthy");
        if tally.stale > 0 {
            message += &format!(", {} to be replaced", tally.stale);
            if let Some(slot) = tally.away {
                message += &format!(" once {}.{slot} is healthy", work.name());
            }
        }
        if tally.waiting > 0 {
            let shape = &work.template.shape;
            message += &format!(", {} waiting for {shape}", tally.waiting);
        }
        if self.wanted.len() > open {
            let others = self.wanted.len() - open;
            message += &format!("; unreachable or draining agents skipped: {others}");
        }
        let (health, reason) = if let Some(task) = tally.failing {
            let end = work.turn.read.end_of(task.id).unwrap_or_default();
            let (name, slot, tries) = (
                work.name(),
                task.slot,
                task.attempts - u32::from(task.is_live()),
            );
            let what = if task.state == TaskState::Finished {
                "ended"
            } else {
                "failed"
            };
            message += &format!("; {name}.{slot} has {what} {tries} times in a row: {end}");
            (Health::Degraded, "CrashLoop")
        } else if let Some(slot) = tally.blocked {
            let (name, shape) = (work.name(), &work.template.shape);
            message +=
                &format!("; {name}.{slot} keeps running: no capacity for a successor of {shape}");
            (Health::Degraded, "Unplaceable")
        } else if tally.waiting > 0 {
            (Health::Progressing, "Waiting")
        } else if proved < open || tally.stale > 0 {
            (Health::Progressing, "Starting")
        } else if open == 0 && !self.wanted.is_empty() {
            (Health::Progressing, "NoAgent")
        } else if open == 0 && self.is_per_agent {
            message = "no agent is eligible".to_owned();
            (Health::Healthy, "NoAgent")
        } else {
            (Health::Healthy, "")
        };
        Status {
            generation: work.row.generation,
            health,
            rollout: match health {
                Health::Healthy => Rollout::Complete,
                Health::Progressing | Health::Degraded | Health::Suspended => Rollout::Progressing,
            },
            reason: reason.to_owned(),
            message,
        }
    }
}

/// Whether a live task has been restarted in place.
fn is_restarted(task: &Task, work: &Work<'_, '_>) -> bool {
    work.turn.read.end_of(task.id).is_some()
}
