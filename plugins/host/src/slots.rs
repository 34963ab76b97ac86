//! Implements `tables.slot-plan` and `tables.slot-status` with the Rust SDK's planner.
//!
//! *Guarantees*: planning has no effect, reads only what the guest may read, and is charged to the
//! call's meter.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use kelson_scheduler_api::MAX_SLOT;
use kelson_sdk::planning::{Action, Lookups, SlotPlan, SlotPlanner, WorkloadView};
use kelson_sdk::template::Template;
use kelson_sdk::{Amount, Backoff, Cluster, Rolling, Span, SuitableColumns, Task};
use serde_json::Value;

use crate::bindings::clock::Host as _;
use crate::bindings::tables::{Host as _, SlotPlanColumns, SlotStatusColumns};
use crate::call_error::ApiViolation;
use crate::sandbox::Sandbox;
use crate::{limits, text};

/// Bits of `options`.
const PER_AGENT: u32 = 1;
const UNAVAILABLE_IS_PERCENT: u32 = 2;
const SURGE_IS_PERCENT: u32 = 4;
const HAS_VOLUMES: u32 = 8;
const HAS_FIXED_PORT: u32 = 16;
const ALL_OPTIONS: u32 = 31;
/// The `action` that is not a reason of `outcome.kill`.
const FORGET: u32 = 4;

/// Fuel for a slot, task or agent that planning visits.
const ROW_COST: u64 = 150;
/// Fuel for one multiplication of a restart delay.
const BACKOFF_STEP_COST: u64 = 8;
/// Fuel for parsing a byte of a specification.
const SPEC_BYTE_COST: u64 = 20;
/// The host's memory for each slot during planning.
const SLOT_BYTES: usize = 96;

/// The arguments of `slot-plan`.
pub(crate) struct SlotRequest {
    pub(crate) workload: u64,
    pub(crate) count: u32,
    pub(crate) options: u32,
    pub(crate) max_unavailable: u32,
    pub(crate) max_surge: u32,
    pub(crate) min_healthy: u64,
    pub(crate) backoff_initial: u64,
    /// In thousandths.
    pub(crate) backoff_factor: u32,
    pub(crate) backoff_max: u64,
}

impl SlotRequest {
    fn has(&self, option: u32) -> bool {
        self.options & option != 0
    }

    /// The number of slots, apart from those of agents.
    fn slots(&self) -> u32 {
        if self.has(PER_AGENT) { 0 } else { self.count }
    }

    fn planner(&self, view: &WorkloadView<'_>) -> SlotPlanner {
        let amount = |number, percent| match self.has(percent) {
            true => Amount::Percent(number),
            false => Amount::Count(number),
        };
        let mut planner = match self.has(PER_AGENT) {
            true => SlotPlanner::per_agent(view),
            false => SlotPlanner::count(self.count),
        };
        planner.rolling = Rolling {
            max_unavailable: amount(self.max_unavailable, UNAVAILABLE_IS_PERCENT),
            max_surge: amount(self.max_surge, SURGE_IS_PERCENT),
            min_healthy_time: Span(self.min_healthy),
        };
        planner.backoff = self.backoff();
        planner
    }

    fn backoff(&self) -> Backoff {
        Backoff {
            initial: Span(self.backoff_initial),
            factor: f64::from(self.backoff_factor) / 1000.0,
            // Above this, a multiplication can saturate, and `cost` would not bound the steps.
            max: Span(self.backoff_max.min(limits::MAX_SAFE_INTEGER)),
        }
    }

    /// The fuel for the slots and tasks. A restart delay takes a step for each attempt, until it
    /// has reached its maximum.
    fn cost(&self, tasks: &[&Task]) -> u64 {
        let growth = self.backoff_factor.saturating_sub(1000);
        let steps_to_double = 2000_u32.checked_div(growth).map_or(0, |steps| steps + 1);
        let max_steps = steps_to_double * (self.backoff_max.max(1).ilog2() + 1);
        let steps = tasks.iter().map(|task| task.attempts.min(max_steps));
        let tasks = steps.map(|steps| ROW_COST + BACKOFF_STEP_COST * u64::from(steps));
        tasks.fold(ROW_COST * u64::from(self.slots()), u64::saturating_add)
    }
}

impl Sandbox {
    /// Plans a workload's slots, and retains the counts for its status.
    pub(crate) fn plan_slots(
        &mut self,
        request: &SlotRequest,
    ) -> wasmtime::Result<SlotPlanColumns> {
        self.check_slot_request(request)?;
        self.tables.slot_tally = None;
        let used_before = self.meter.used();
        // The lookups borrow the whole sandbox.
        let mut slot_rows = self.slot_rows.take();
        let cluster = slot_rows.as_mut().map(|it| it.index(&self.tables.rows));
        let plan = cluster.map(|it| self.plan_from(it, request));
        self.slot_rows = slot_rows;
        let plan = match plan.transpose()?.flatten() {
            Some(mut plan) => {
                self.tables.slot_tally = Some((request.workload, std::mem::take(&mut plan.tally)));
                plan
            }
            None => SlotPlan::default(),
        };
        self.meter
            .charge(plan.actions.len() * 12 + plan.starts.len() * 8)?;
        let action = |(_, action): &(u64, Action)| match action {
            Action::Kill(reason) => *reason as u32,
            Action::Forget => FORGET,
        };
        let wake_at = plan.wake_at.map(|at| at.min(limits::MAX_SAFE_INTEGER));
        Ok(SlotPlanColumns {
            task: plan.actions.iter().map(|(task, _)| *task).collect(),
            action: plan.actions.iter().map(action).collect(),
            slot: plan.starts.iter().map(|start| start.slot).collect(),
            agent: plan.starts.iter().filter_map(|start| start.agent).collect(),
            wake_at: wake_at.into_iter().collect(),
            fuel: vec![self.meter.used() - used_before],
        })
    }

    fn check_slot_request(&mut self, request: &SlotRequest) -> Result<(), ApiViolation> {
        let malformed = |why: String| Err(ApiViolation::malformed(format!("slot-plan: {why}")));
        let (options, slots) = (request.options, request.slots());
        if options & !ALL_OPTIONS != 0 {
            return malformed(format!("unknown options {options}"));
        }
        if slots > MAX_SLOT + 1 {
            return malformed(format!("more than {} slots", MAX_SLOT + 1));
        }
        let bytes = usize::try_from(slots).map_or(usize::MAX, |it| it * SLOT_BYTES);
        if !self.memory.allows(bytes) {
            return malformed(format!(
                "{slots} slots exceed the memory limit; raise spec.limits.memory of the Framework"
            ));
        }
        Ok(())
    }

    /// Returns `None` if the workload is unknown or removed.
    fn plan_from(
        &mut self,
        cluster: &Cluster,
        request: &SlotRequest,
    ) -> wasmtime::Result<Option<SlotPlan>> {
        let Some(row) = cluster.workload(request.workload).filter(|it| !it.is_gone) else {
            return Ok(None);
        };
        let tasks: Vec<&Task> = cluster.tasks_of(row.id).collect();
        self.meter.charge_units(request.cost(&tasks))?;
        let now = self.now()?;
        let template = Template {
            has_volumes: request.has(HAS_VOLUMES),
            has_fixed_port: request.has(HAS_FIXED_PORT),
            ..Template::default()
        };
        let lookups = MeteredLookups {
            sandbox: RefCell::new(Ok(self)),
            suitable: OnceCell::new(),
        };
        let view = WorkloadView {
            row,
            tasks: &tasks,
            template: &template,
            cluster,
            now,
            lookups: &lookups,
        };
        let plan = request.planner(&view).plan(&view);
        lookups.sandbox.into_inner().map(|_| Some(plan))
    }

    /// The status that follows from the last plan, if that was for this workload.
    pub(crate) fn status_of_slots(
        &mut self,
        workload: u64,
        waiting: u32,
        shape: &str,
    ) -> wasmtime::Result<SlotStatusColumns> {
        let mut columns = SlotStatusColumns {
            health: Vec::new(),
            rollout: Vec::new(),
            reason: Vec::new(),
            message: Vec::new(),
            healthy: Vec::new(),
            stale: Vec::new(),
        };
        let name = self.workload_name(workload)?.unwrap_or_default();
        if let Some((planned, tally)) = &self.tables.slot_tally
            && *planned == workload
        {
            let shape = text::message(shape, limits::MESSAGE_BYTES);
            let status = tally.status(&name, &shape, usize::try_from(waiting)?);
            columns.health.push(status.health as u32);
            columns.rollout.push(status.rollout as u32);
            columns.reason.push(status.reason);
            columns.message.push(status.message);
            columns.healthy.push(u32::try_from(tally.proved)?);
            columns.stale.push(u32::try_from(tally.stale)?);
        }
        // Formatting a message costs about as much as copying one of the greatest length.
        self.meter.charge(shape.len() + limits::MESSAGE_BYTES * 4)?;
        Ok(columns)
    }
}

/// Reads through the functions of `tables`, so that planning pays what the guest would.
struct MeteredLookups<'a> {
    /// After an error, all reads are empty and the plan is discarded.
    sandbox: RefCell<wasmtime::Result<&'a mut Sandbox>>,
    /// All eligible agents with their flags. A plan concerns one template, so they are read once.
    suitable: OnceCell<Vec<(u32, u32)>>,
}

impl MeteredLookups<'_> {
    fn read<T: Default>(&self, read: impl FnOnce(&mut Sandbox) -> wasmtime::Result<T>) -> T {
        let mut state = self.sandbox.borrow_mut();
        let Ok(sandbox) = &mut *state else {
            return T::default();
        };
        read(sandbox).unwrap_or_else(|error| {
            *state = Err(error);
            T::default()
        })
    }

    fn agents(&self, workload: u64, generation: u64) -> &[(u32, u32)] {
        self.suitable.get_or_init(|| {
            self.read(|sandbox| {
                let mut agents: Vec<(u32, u32)> = Vec::new();
                loop {
                    let after = agents.last().map_or(0, |(agent, _)| *agent);
                    let page = sandbox.suitable_agents(workload, generation, 0, after)?;
                    if page.agent.is_empty() {
                        return Ok(agents);
                    }
                    sandbox.meter.charge_each(page.agent.len(), ROW_COST)?;
                    agents.extend(page.agent.into_iter().zip(page.suitable_flags));
                }
            })
        })
    }
}

impl Lookups for MeteredLookups<'_> {
    fn name(&self, workload: u64) -> String {
        let name = self.read(|sandbox| sandbox.workload_name(workload));
        name.unwrap_or_default()
    }

    fn suitable(&self, workload: u64, generation: u64) -> Vec<(u32, bool)> {
        let agents = self.agents(workload, generation).iter();
        agents.map(|(id, flags)| (*id, flags & 1 != 0)).collect()
    }

    fn suitable_after(
        &self,
        workload: u64,
        generation: u64,
        _: u32,
        after: u32,
    ) -> SuitableColumns {
        let agents = self.agents(workload, generation).iter().copied();
        let (agent, suitable_flags) = agents.filter(|(id, _)| *id > after).unzip();
        SuitableColumns {
            agent,
            suitable_flags,
        }
    }

    fn volumes(&self, workload: u64, generation: u64) -> BTreeMap<u32, Option<u32>> {
        self.read(|sandbox| {
            let mut homes = BTreeMap::new();
            for number in 0.. {
                let page = sandbox.volumes(workload, generation, 0, number)?;
                if page.slot.is_empty() {
                    break;
                }
                sandbox.meter.charge_each(page.slot.len(), ROW_COST)?;
                let agents = page.agent.into_iter().map(|id| (id != 0).then_some(id));
                homes.extend(page.slot.into_iter().zip(agents));
            }
            Ok(homes)
        })
    }

    fn end_of(&self, task: u64) -> Option<String> {
        self.read(|sandbox| sandbox.task_end(task))
    }

    fn spec(&self, workload: u64, generation: u64) -> Option<Value> {
        self.read(|sandbox| {
            let text = sandbox.workload_spec(workload, generation)?;
            let text = text.unwrap_or_default();
            sandbox.meter.charge_each(text.len(), SPEC_BYTE_COST)?;
            Ok(serde_json::from_str(&text).ok())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_restart_delay_reaches_its_maximum_within_the_charged_steps() {
        let request = SlotRequest {
            workload: 1,
            count: 0,
            options: 0,
            max_unavailable: 0,
            max_surge: 0,
            min_healthy: 0,
            backoff_initial: 1 << 60,
            backoff_factor: 2000,
            backoff_max: u64::MAX,
        };
        let backoff = request.backoff();
        assert_eq!(backoff.pause(64), backoff.max.0);
    }
}
