//! Keeps one task running in each of a set of slots: restarts with backoff, rolls out new versions,
//! moves tasks off draining agents, and reports the status.

use std::collections::BTreeSet;
use std::rc::Rc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;
use crate::backoff::Backoff;
use crate::lane::Lane;
use crate::quantity::Span;
use crate::rules::Leeway;
use crate::settled_slots::SettledSlots;
use crate::slot_plan::{Action, SlotPlan};
use crate::slot_planner::{Scope, SlotPlanner};
use crate::work::Work;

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
    planner: SlotPlanner,
    /// Whether they depend only on the agents.
    is_lasting: bool,
}

impl Slots {
    /// The slots 0 to `count` - 1, on any agents. A turn's fuel is enough for 20,000.
    pub fn count(count: u32) -> Self {
        Self {
            planner: SlotPlanner::count(count),
            is_lasting: false,
        }
    }

    /// A slot on each eligible agent, for a kind with [`IS_PER_AGENT`](crate::Spec::IS_PER_AGENT).
    /// The slot has the agent's number, if that is at most a million.
    pub fn per_agent(work: &Work<'_, '_>) -> Self {
        if let Some(settled) = &work.settled {
            return Self {
                planner: SlotPlanner::of(Rc::clone(&settled.wanted), true),
                is_lasting: true,
            };
        }
        let planner = SlotPlanner::per_agent(&work.view());
        Self {
            is_lasting: planner.is_numbered_by_agent() && !work.template.follows_others,
            planner,
        }
    }

    /// Sets the delays before a slot is retried.
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.planner.backoff = backoff;
        self
    }

    /// Sets the rollout strategy. A version that does not work halts the rollout once the maximum
    /// number of tasks is unavailable.
    #[must_use]
    pub fn rolling(mut self, rolling: Rolling) -> Self {
        self.planner.rolling = rolling;
        self
    }

    /// Sets how long a task must be healthy to count as available.
    #[must_use]
    pub fn healthy_after(mut self, span: Span) -> Self {
        self.planner.rolling.min_healthy_time = span;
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
        work.spend(self.planner.wanted.len().saturating_sub(work.tasks.len()));
        let (mut settled, due) = self.settled(work);
        let (mut wanted, mut tasks) = (Rc::clone(&self.planner.wanted), Rc::clone(&work.tasks));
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
        let scope = Scope {
            wanted: &wanted,
            tasks: &tasks,
            open: settled.open,
            queued: settled.queued.len(),
        };
        let plan = self.planner.plan_scope(&scope, &work.view());
        apply(&plan, work);
        let is_held = plan.tally.blocked.is_some();
        if is_held && wanted.len() < self.planner.wanted.len() {
            // A slot further down the queue may have capacity.
            work.wake_at(work.turn.now);
        }
        if self.is_lasting && !is_held {
            // Building a set is faster than extending it.
            match settled.queued.is_empty() {
                true => settled.queued = BTreeSet::from_iter(plan.queued),
                false => settled.queued.extend(plan.queued),
            }
            settled.busy = BTreeSet::from_iter(plan.busy);
            work.settled = Some(settled);
        }
        work.turn.set_group(group);
    }

    /// The cache of settled slots, and the slots to check; `None` for all.
    fn settled(&self, work: &mut Work<'_, '_>) -> (SettledSlots, Option<BTreeSet<u32>>) {
        let terms = (work.row.template_id, self.planner.rolling);
        let Leeway { away, surge } = self.planner.leeway(&work.view());
        let next = usize::try_from(away.saturating_add(surge)).unwrap_or(usize::MAX);
        if let Some(mut settled) = work.settled.take()
            && settled.terms == terms
            && Rc::ptr_eq(&settled.wanted, &self.planner.wanted)
            && let Some(due) = settled.take_due(next)
        {
            return (settled, Some(due));
        }
        let settled = SettledSlots {
            wanted: Rc::clone(&self.planner.wanted),
            terms,
            open: self.planner.open(),
            queued: BTreeSet::new(),
            busy: BTreeSet::new(),
        };
        (settled, None)
    }
}

/// Requests the steps of a plan, as far as the turn's budget allows, and sets the status.
fn apply(plan: &SlotPlan, work: &mut Work<'_, '_>) {
    for (task, action) in &plan.actions {
        let has_room = match action {
            Action::Kill(reason) => work.kill(*task, *reason),
            Action::Forget => work.forget(*task),
        };
        if !has_room {
            break;
        }
    }
    if let Some(at) = plan.wake_at {
        work.wake_at(at);
    }
    let waiting = work.start(work.row.generation, &plan.starts).slots.len();
    let status = plan
        .tally
        .status(work.name(), &work.template.shape, waiting);
    work.say(status);
}
