//! Implements the `outcome` import, which validates columns and converts them to operations. An API
//! violation aborts the call immediately. Output beyond the turn's limits is dropped.

mod demand;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::StopReason;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::demand::{MAX_CHOICES, demand_changes};
use kelson_scheduler_api::turn_size::{RowCost, demand_bytes, operation_bytes, variable_bytes};
use kelson_scheduler_api::{
    CallAnswer, Demand, GangSpec, MAX_CALL_BYTES, MAX_MESSAGE_BYTES, NOT_OFFERED, Offer, Op,
    Operation,
};

use crate::bindings;
use crate::call_error::ApiViolation;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::text;
use crate::workload_demand::{DemandRequest, DemandRows};

use self::demand::{DemandColumns, check_count};

/// The output of a turn so far.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) operations: Vec<Operation>,
    pub(crate) demand: Option<Vec<Demand>>,
    pub(crate) demand_changes: Vec<Demand>,
    pub(crate) wake_at: Option<ClusterTime>,
    pub(crate) wake_at_wall: Option<WallTime>,
    /// The rows for the next `sync-demand` call.
    pub(crate) added_demand: DemandRows,
    /// The remaining number of tasks in each offer of this turn.
    capacity: Vec<u32>,
    /// The required agent for rows of the next `demand` call, by key.
    agents: BTreeMap<u64, AgentId>,
    /// The number of candidate agents that those rows request, by key.
    choices: BTreeMap<u64, u32>,
    /// The gang settings of those rows, by key.
    together: BTreeMap<u64, GangSpec>,
    /// The keys of those rows that must not preempt other tasks.
    sparing: BTreeSet<u64>,
    /// The environment variables for the next `launch` call, by row index.
    environments: BTreeMap<u32, BTreeMap<String, String>>,
    /// The resource overrides for that call, by row index.
    sizes: BTreeMap<u32, BTreeMap<String, u64>>,
    /// The workloads whose status this turn has set.
    status_set: BTreeSet<u64>,
    limit: usize,
}

impl Outcome {
    /// Begins a turn with these offers and at most `limit` operations.
    pub(crate) fn new(offers: &[Offer], limit: u32) -> Self {
        Self {
            capacity: offers.iter().map(|offer| offer.count).collect(),
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            ..Self::default()
        }
    }

    /// The number of operations that the turn may still add.
    fn operations_left(&self) -> u32 {
        let left = self.limit.saturating_sub(self.operations.len());
        u32::try_from(left).unwrap_or(u32::MAX)
    }
}

/// Checks that all columns have `rows` rows.
pub(crate) fn check_columns(
    function: &str,
    rows: usize,
    columns: &[usize],
) -> Result<(), ApiViolation> {
    if columns.iter().all(|column| *column == rows) {
        return Ok(());
    }
    Err(ApiViolation::malformed(format!(
        "{function}: columns of unequal length"
    )))
}

/// Checks that a `launch` call has consumed all per-row settings that preceded it.
fn check_rows<T>(function: &str, left: &BTreeMap<u32, T>) -> Result<(), ApiViolation> {
    match left.first_key_value() {
        Some((row, _)) => Err(ApiViolation::malformed(format!(
            "{function}: the launch after it has no row {row}"
        ))),
        None => Ok(()),
    }
}

fn stop_reason(number: u32) -> Result<StopReason, ApiViolation> {
    match number {
        0 => Ok(StopReason::Replaced),
        1 => Ok(StopReason::ScaledDown),
        2 => Ok(StopReason::Removed),
        3 => Ok(StopReason::Unhealthy),
        _ => Err(ApiViolation::malformed(format!(
            "kill: unknown reason {number}"
        ))),
    }
}

fn health(number: u32) -> Result<Health, ApiViolation> {
    match number {
        0 => Ok(Health::Healthy),
        1 => Ok(Health::Progressing),
        2 => Ok(Health::Degraded),
        3 => Ok(Health::Suspended),
        _ => Err(ApiViolation::malformed(format!(
            "set-status: unknown health {number}"
        ))),
    }
}

fn rollout(number: u32) -> Result<RolloutState, ApiViolation> {
    match number {
        0 => Ok(RolloutState::Progressing),
        1 => Ok(RolloutState::Complete),
        2 => Ok(RolloutState::RolledBack),
        3 => Ok(RolloutState::Paused),
        _ => Err(ApiViolation::malformed(format!(
            "set-status: unknown rollout {number}"
        ))),
    }
}

/// Converts a scheduler's reply to the answer for the caller.
fn call_answer(answer: Result<String, String>) -> CallAnswer {
    match answer.and_then(validate_answer) {
        Ok(text) => CallAnswer {
            is_done: true,
            text,
        },
        Err(why) => CallAnswer {
            is_done: false,
            text: text::message(&why, limits::MESSAGE_BYTES),
        },
    }
}

/// Checks that a reply is JSON and within the size limit.
fn validate_answer(answer: String) -> Result<String, String> {
    let bytes = answer.len();
    if bytes > MAX_CALL_BYTES {
        return Err(format!(
            "the scheduler's answer has {bytes} bytes, more than {MAX_CALL_BYTES}"
        ));
    }
    match serde_json::from_str::<serde::de::IgnoredAny>(&answer) {
        Ok(_) => Ok(answer),
        Err(error) => Err(format!("the scheduler's answer is not JSON: {error}")),
    }
}

/// Checks that a task message is JSON and within the size limit.
fn check_message(body: &str) -> Result<(), ApiViolation> {
    let bytes = body.len();
    if bytes > MAX_MESSAGE_BYTES {
        return Err(ApiViolation::malformed(format!(
            "send: {bytes} bytes, more than {MAX_MESSAGE_BYTES}"
        )));
    }
    let read = serde_json::from_str::<serde::de::IgnoredAny>(body);
    let not_json =
        |error| ApiViolation::malformed(format!("send: the message is not JSON: {error}"));
    read.map(drop).map_err(not_json)
}

impl Sandbox {
    /// Records an operation and counts its size, if it fits in the turn.
    fn record(&mut self, group: u32, op: Op) {
        let limit = self.outcome.limit;
        if self.outcome.operations.len() >= limit {
            self.output_size.mark_full(group, || {
                format!("more than {limit} operations, the limit per turn")
            });
            return;
        }
        let operation = Operation { group, op };
        if self.output_size.try_add(group, operation_bytes(&operation)) {
            self.outcome.operations.push(operation);
        }
    }

    /// Consumes one task's capacity from an offer and returns its agent. Returns `NOT_OFFERED` if
    /// the offer is for another template or is exhausted.
    fn take_offer(
        &mut self,
        number: u32,
        workload: WorkloadId,
        generation: u64,
        template: u32,
    ) -> Result<AgentId, ApiViolation> {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        let (Some(offer), Some(capacity)) = (
            self.tables.offers.get(index),
            self.outcome.capacity.get_mut(index),
        ) else {
            return Err(ApiViolation::malformed(format!(
                "launch: offer {number} does not belong to this turn"
            )));
        };
        let wanted = (workload, generation, template);
        let matches_offer = (offer.workload, offer.generation, offer.template) == wanted;
        let Some(left) = capacity.checked_sub(1).filter(|_| matches_offer) else {
            return Ok(NOT_OFFERED);
        };
        *capacity = left;
        Ok(offer.agent)
    }
}

impl bindings::outcome::Host for Sandbox {
    fn launch(
        &mut self,
        group: Vec<u32>,
        workload: Vec<u64>,
        generation: Vec<u64>,
        template: Vec<u32>,
        slot: Vec<u32>,
        offer: Vec<u32>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.launch")?;
        self.meter.charge(group.len() * 32)?;
        let columns = [
            workload.len(),
            generation.len(),
            template.len(),
            slot.len(),
            offer.len(),
        ];
        check_columns("launch", group.len(), &columns)?;
        let mut environments = std::mem::take(&mut self.outcome.environments);
        let mut sizes = std::mem::take(&mut self.outcome.sizes);
        let rows = (0_u32..).zip(group).zip(workload).zip(generation);
        let rest = template.into_iter().zip(slot).zip(offer);
        for ((((row, group), workload), generation), ((template, slot), offer)) in rows.zip(rest) {
            let workload = WorkloadId(workload);
            let agent = self.take_offer(offer, workload, generation, template)?;
            self.record(
                group,
                Op::Launch {
                    workload,
                    generation,
                    template,
                    slot,
                    agent,
                    environment: environments.remove(&row).unwrap_or_default(),
                    resources: sizes.remove(&row).unwrap_or_default(),
                },
            );
        }
        check_rows("launch-environment", &environments)?;
        check_rows("launch-resources", &sizes)?;
        Ok(())
    }

    fn launch_environment(
        &mut self,
        row: Vec<u32>,
        name: Vec<String>,
        value: Vec<String>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.launch-environment")?;
        let lengths = name.iter().chain(&value).map(String::len);
        self.meter
            .charge(row.len() * 100 + lengths.sum::<usize>())?;
        check_columns("launch-environment", row.len(), &[name.len(), value.len()])?;
        for ((row, name), value) in row.into_iter().zip(name).zip(value) {
            // If the variable does not fit, the turn is full and its launch is dropped too.
            if !self.output_size.try_add(0, variable_bytes(&name, &value)) {
                break;
            }
            let environment = self.outcome.environments.entry(row).or_default();
            environment.insert(name, value);
        }
        Ok(())
    }

    fn launch_resources(
        &mut self,
        row: Vec<u32>,
        name: Vec<String>,
        amount: Vec<u64>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.launch-resources")?;
        let lengths = name.iter().map(String::len);
        self.meter
            .charge(row.len() * 100 + lengths.sum::<usize>())?;
        check_columns("launch-resources", row.len(), &[name.len(), amount.len()])?;
        for ((row, name), amount) in row.into_iter().zip(name).zip(amount) {
            // As with variables, the launch is then dropped too.
            if !self.output_size.try_add(0, variable_bytes(&name, "")) {
                break;
            }
            self.outcome
                .sizes
                .entry(row)
                .or_default()
                .insert(name, amount);
        }
        Ok(())
    }

    fn kill(&mut self, group: Vec<u32>, task: Vec<u64>, reason: Vec<u32>) -> wasmtime::Result<()> {
        self.require_turn("outcome.kill")?;
        self.meter.charge(group.len() * 16)?;
        check_columns("kill", group.len(), &[task.len(), reason.len()])?;
        for ((group, task), reason) in group.into_iter().zip(task).zip(reason) {
            let op = Op::Kill {
                task: TaskId(task),
                reason: stop_reason(reason)?,
            };
            self.record(group, op);
        }
        Ok(())
    }

    fn forget(&mut self, group: Vec<u32>, task: Vec<u64>) -> wasmtime::Result<()> {
        self.require_turn("outcome.forget")?;
        self.meter.charge(group.len() * 12)?;
        check_columns("forget", group.len(), &[task.len()])?;
        for (group, task) in group.into_iter().zip(task) {
            self.record(group, Op::Forget { task: TaskId(task) });
        }
        Ok(())
    }

    fn set_status(
        &mut self,
        group: u32,
        workload: u64,
        generation: u64,
        health_number: u32,
        rollout_number: u32,
        reason: String,
        message: String,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.set-status")?;
        self.meter.charge(reason.len() + message.len())?;
        let op = Op::SetStatus {
            workload: WorkloadId(workload),
            generation,
            health: health(health_number)?,
            rollout: rollout(rollout_number)?,
            reason: text::first_word(&reason, limits::REASON_BYTES),
            message: text::message(&message, limits::MESSAGE_BYTES),
        };
        // An unchanged status is skipped, so that a scheduler that repeats all statuses in every
        // turn still makes progress.
        let view = self.tables.view.as_ref();
        let is_known = !self.outcome.status_set.contains(&workload)
            && view.is_some_and(|view| view.is_status_unchanged(&op));
        if !is_known {
            self.outcome.status_set.insert(workload);
            self.record(group, op);
        }
        Ok(())
    }

    fn set_good_generation(
        &mut self,
        group: u32,
        workload: u64,
        generation: u64,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.set-good-generation")?;
        self.meter.charge(0)?;
        let workload = WorkloadId(workload);
        self.record(
            group,
            Op::SetGoodGeneration {
                workload,
                generation,
            },
        );
        Ok(())
    }

    fn quarantine(
        &mut self,
        group: u32,
        workload: u64,
        generation: u64,
        reason: String,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.quarantine")?;
        self.meter.charge(reason.len())?;
        let op = Op::Quarantine {
            workload: WorkloadId(workload),
            generation,
            reason: text::message(&reason, limits::MESSAGE_BYTES),
        };
        self.record(group, op);
        Ok(())
    }

    fn reply(
        &mut self,
        group: u32,
        call: u64,
        answer: Result<String, String>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.reply")?;
        let (Ok(text) | Err(text)) = &answer;
        self.meter.charge(text.len())?;
        let op = Op::Reply {
            call: Index(call),
            answer: call_answer(answer),
        };
        self.record(group, op);
        Ok(())
    }

    fn send(&mut self, group: u32, task: u64, body: String) -> wasmtime::Result<()> {
        self.require_turn("outcome.send")?;
        self.meter.charge(body.len())?;
        check_message(&body)?;
        let task = TaskId(task);
        self.record(group, Op::Send { task, body });
        Ok(())
    }

    fn demand(
        &mut self,
        key: Vec<u64>,
        workload: Vec<u64>,
        generation: Vec<u64>,
        template: Vec<u32>,
        count: Vec<u32>,
        placement: Vec<u32>,
        priority: Vec<i32>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.demand")?;
        self.meter.charge(key.len() * 40)?;
        let columns = DemandColumns {
            key,
            workload,
            generation,
            template,
            count,
            placement,
            priority,
        };
        let mut rows = columns.rows("demand")?;
        self.apply_row_settings(&mut rows)?;
        if self.output_size.full().is_some() {
            return Ok(());
        }
        self.outcome.demand_changes.clear();
        let bytes = demand_bytes(&rows);
        if bytes <= self.output_size.remaining() && self.output_size.try_add(0, bytes) {
            self.outcome.demand = Some(rows);
            return Ok(());
        }
        // Demand that does not fit in a turn is recorded incrementally, as changes to the current
        // demand.
        let current = match &self.outcome.demand {
            Some(recorded) => Arc::new(recorded.clone()),
            None => {
                let view = self.tables.view.as_ref();
                view.map(|view| view.demand()).unwrap_or_default()
            }
        };
        self.record_demand_changes(demand_changes(&current, &rows));
        Ok(())
    }

    fn change_demand(
        &mut self,
        key: Vec<u64>,
        workload: Vec<u64>,
        generation: Vec<u64>,
        template: Vec<u32>,
        count: Vec<u32>,
        placement: Vec<u32>,
        priority: Vec<i32>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.change-demand")?;
        self.meter.charge(key.len() * 40)?;
        let columns = DemandColumns {
            key,
            workload,
            generation,
            template,
            count,
            placement,
            priority,
        };
        let mut rows = columns.rows("change-demand")?;
        self.apply_row_settings(&mut rows)?;
        self.record_demand_changes(rows);
        Ok(())
    }

    fn demand_agent(&mut self, key: Vec<u64>, agent: Vec<u32>) -> wasmtime::Result<()> {
        self.require_turn("outcome.demand-agent")?;
        self.meter.charge(key.len() * 12)?;
        check_columns("demand-agent", key.len(), &[agent.len()])?;
        check_count("demand-agent", self.outcome.agents.len() + key.len())?;
        let agents = agent.into_iter().map(|agent| AgentId(agent.into()));
        self.outcome.agents.extend(key.into_iter().zip(agents));
        Ok(())
    }

    fn demand_choices(&mut self, key: Vec<u64>, max: Vec<u32>) -> wasmtime::Result<()> {
        self.require_turn("outcome.demand-choices")?;
        self.meter.charge(key.len() * 12)?;
        check_columns("demand-choices", key.len(), &[max.len()])?;
        check_count("demand-choices", self.outcome.choices.len() + key.len())?;
        if let Some(max) = max.iter().find(|max| **max > MAX_CHOICES) {
            let message = format!("demand-choices: {max} agents exceed the limit of {MAX_CHOICES}");
            return Err(ApiViolation::malformed(message).into());
        }
        self.outcome.choices.extend(key.into_iter().zip(max));
        Ok(())
    }

    fn demand_together(
        &mut self,
        key: Vec<u64>,
        min: Vec<u32>,
        until: Vec<u64>,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.demand-together")?;
        self.meter.charge(key.len() * 20)?;
        check_columns("demand-together", key.len(), &[min.len(), until.len()])?;
        check_count("demand-together", self.outcome.together.len() + key.len())?;
        let until = until.into_iter().map(ClusterTime);
        let together = min.into_iter().zip(until);
        let together = together.map(|(min, until)| GangSpec { min, until });
        self.outcome.together.extend(key.into_iter().zip(together));
        Ok(())
    }

    fn demand_sparing(&mut self, key: Vec<u64>) -> wasmtime::Result<()> {
        self.require_turn("outcome.demand-sparing")?;
        self.meter.charge(key.len() * 8)?;
        check_count("demand-sparing", self.outcome.sparing.len() + key.len())?;
        self.outcome.sparing.extend(key);
        Ok(())
    }

    fn add_demand(
        &mut self,
        workload: u64,
        generation: u64,
        tag: u32,
        agent: Vec<u32>,
        count: Vec<u32>,
        options: u32,
        priority: i32,
        choices: u32,
        min: u32,
        until: u64,
    ) -> wasmtime::Result<()> {
        self.require_turn("outcome.add-demand")?;
        let request = DemandRequest {
            workload,
            generation,
            tag,
            options,
            priority,
            choices,
            min,
            until,
        };
        Ok(self.add_demand_rows(&request, &agent, &count)?)
    }

    fn sync_demand(&mut self, workload: Vec<u64>) -> wasmtime::Result<()> {
        self.require_turn("outcome.sync-demand")?;
        self.sync_workload_demand(workload)
    }

    fn bytes_left(&mut self) -> wasmtime::Result<u64> {
        self.require_turn("outcome.bytes-left")?;
        self.meter.charge(0)?;
        Ok(self.output_size.remaining())
    }

    fn operations_left(&mut self) -> wasmtime::Result<u32> {
        self.require_turn("outcome.operations-left")?;
        self.meter.charge(0)?;
        Ok(match self.output_size.full() {
            Some(_) => 0,
            None => self.outcome.operations_left(),
        })
    }

    fn prices(&mut self) -> wasmtime::Result<Vec<u32>> {
        self.require_turn("outcome.prices")?;
        self.meter.charge(0)?;
        Ok(RowCost::ALL.iter().map(|price| price.bytes()).collect())
    }

    fn wake_at(&mut self, at: u64) -> wasmtime::Result<()> {
        self.require_turn("outcome.wake-at")?;
        self.meter.charge(0)?;
        let at = ClusterTime(at);
        self.outcome.wake_at = Some(self.outcome.wake_at.map_or(at, |before| before.min(at)));
        Ok(())
    }

    fn wake_at_wall(&mut self, at: u64) -> wasmtime::Result<()> {
        self.require_turn("outcome.wake-at-wall")?;
        self.meter.charge(0)?;
        let (at, before) = (WallTime(at), self.outcome.wake_at_wall);
        self.outcome.wake_at_wall = Some(before.map_or(at, |before| before.min(at)));
        Ok(())
    }

    fn note(&mut self, workload: u64, note: String) -> wasmtime::Result<()> {
        self.require_turn("outcome.note")?;
        self.meter.charge(note.len())?;
        let op = Op::Note {
            workload: WorkloadId(workload),
            text: text::message(&note, limits::MESSAGE_BYTES),
        };
        self.record(0, op);
        Ok(())
    }
}
