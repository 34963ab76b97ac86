//! Implements the `tables` import, which returns rows as columns, one page at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::task::{CheckState, TaskState};
use kelson_scheduler_api::{
    Availability, CallRow, Endpoint, Message, Offer, RefusalRow, SeatRows, SeatView, Suitable,
};
use kelson_sdk::planning::Tally;

use crate::bindings::tables::{
    AgentColumns, CallColumns, DeviceColumns, EndpointColumns, Host, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SlotPlanColumns,
    SlotStatusColumns, SuitableColumns, TaskColumns, VolumeColumns, WorkloadColumns,
};
use crate::call_error::ApiViolation;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::slots::SlotRequest;

/// The input tables of a call. Empty between calls and during `describe` and `validate`.
#[derive(Default)]
pub(crate) struct Tables {
    pub(crate) rows: SeatRows,
    pub(crate) offers: Vec<Offer>,
    pub(crate) refusals: Vec<RefusalRow>,
    pub(crate) calls: Vec<CallRow>,
    pub(crate) messages: Vec<Message>,
    pub(crate) view: Option<Arc<dyn SeatView>>,
    pub(crate) config: Option<Arc<str>>,
    /// The names of custom resources, computed on first use.
    pub(crate) resources: Option<Vec<Arc<str>>>,
    /// The workload of the last `slot-plan`, and the counts for its status.
    pub(crate) slot_tally: Option<(u64, Tally)>,
}

impl Tables {
    /// How many rows there are in all.
    pub(crate) fn row_count(&self) -> usize {
        self.row_counts().iter().sum()
    }

    /// The rows of each table, in the order of `tables.pages`.
    fn row_counts(&self) -> [usize; 7] {
        [
            self.rows.workloads.len(),
            self.rows.tasks.len(),
            self.rows.agents.len(),
            self.offers.len(),
            self.refusals.len(),
            self.calls.len(),
            self.messages.len(),
        ]
    }

    fn resources(&mut self) -> &[Arc<str>] {
        let agents = &self.rows.agents;
        self.resources.get_or_insert_with(|| {
            let others = agents.iter().flat_map(|row| row.total.custom.iter());
            let names: BTreeSet<Arc<str>> = others.map(|(name, _)| name.clone()).collect();
            names.into_iter().take(limits::RESOURCES).collect()
        })
    }
}

/// Whether to inject enum values and flags that the scheduler API does not list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnknownValues(pub(crate) bool);

impl UnknownValues {
    /// Replaces 0 with an unlisted value. In every column, an unlisted value must be treated like
    /// 0.
    fn number(self, number: u32) -> u32 {
        if self.0 && number == 0 { 99 } else { number }
    }

    fn flags(self, values: &[bool]) -> u32 {
        flags(values) | u32::from(self.0) << 30
    }
}

fn page<T>(rows: &[T], page: u32) -> &[T] {
    let first = usize::try_from(page)
        .unwrap_or(usize::MAX)
        .saturating_mul(limits::PAGE_ROWS)
        .min(rows.len());
    let last = first.saturating_add(limits::PAGE_ROWS).min(rows.len());
    rows.get(first..last).unwrap_or_default()
}

fn column<T, V>(rows: &[T], value: impl Fn(&T) -> V) -> Vec<V> {
    rows.iter().map(value).collect()
}

/// Packs booleans into bits, with the first as the lowest.
fn flags(values: &[bool]) -> u32 {
    values
        .iter()
        .rev()
        .fold(0, |bits, answer| bits << 1 | u32::from(*answer))
}

fn agent_number(id: AgentId) -> Result<u32, ApiViolation> {
    u32::try_from(id.0)
        .map_err(|_| ApiViolation::malformed(format!("{id} does not fit in 32 bits")))
}

fn agent_column<T>(rows: &[T], id: impl Fn(&T) -> AgentId) -> Result<Vec<u32>, ApiViolation> {
    rows.iter().map(|row| agent_number(id(row))).collect()
}

fn availability(state: Availability) -> u32 {
    match state {
        Availability::Ready => 0,
        Availability::Draining => 1,
        Availability::Unreachable => 2,
        Availability::Gone => 3,
    }
}

fn task_state(state: TaskState) -> u32 {
    match state {
        TaskState::Staging => 0,
        TaskState::Starting => 1,
        TaskState::Running => 2,
        TaskState::Stopping => 3,
        TaskState::Finished => 4,
        TaskState::Failed => 5,
        TaskState::Killed => 6,
        TaskState::Lost => 7,
    }
}

fn health(state: CheckState) -> u32 {
    match state {
        CheckState::Unknown => 0,
        CheckState::Healthy => 1,
        CheckState::Unhealthy => 2,
    }
}

impl Host for Sandbox {
    fn pages(&mut self, table: u32) -> wasmtime::Result<u32> {
        self.meter.charge(0)?;
        let counts = self.tables.row_counts();
        let rows = counts.get(usize::try_from(table)?).unwrap_or(&0);
        Ok(u32::try_from(rows.div_ceil(limits::PAGE_ROWS))?)
    }

    fn workloads(&mut self, number: u32) -> wasmtime::Result<WorkloadColumns> {
        let rows = page(&self.tables.rows.workloads, number);
        self.meter.charge(rows.len() * 64)?;
        Ok(WorkloadColumns {
            id: column(rows, |row| row.id.0),
            generation: column(rows, |row| row.generation),
            good_generation: column(rows, |row| row.good_generation),
            quarantined_generation: column(rows, |row| row.quarantined_generation),
            template_id: column(rows, |row| row.template_id),
            good_template_id: column(rows, |row| row.good_template_id),
            generation_since: column(rows, |row| row.generation_since.0),
            kind: column(rows, |row| row.kind),
            workload_flags: column(rows, |row| self.unknown.flags(&[row.is_gone])),
        })
    }

    fn workload_spec(
        &mut self,
        workload: u64,
        generation: u64,
    ) -> wasmtime::Result<Option<String>> {
        let view = self.tables.view.as_ref();
        let spec = view.and_then(|view| view.spec(WorkloadId(workload), generation));
        self.meter.charge(spec.as_ref().map_or(0, String::len))?;
        Ok(spec)
    }

    fn workload_name(&mut self, workload: u64) -> wasmtime::Result<Option<String>> {
        let view = self.tables.view.as_ref();
        let name = view.and_then(|view| view.name(WorkloadId(workload)));
        self.meter.charge(name.as_ref().map_or(0, String::len))?;
        Ok(name)
    }

    fn tasks(&mut self, number: u32) -> wasmtime::Result<TaskColumns> {
        let rows = page(&self.tables.rows.tasks, number);
        self.meter.charge(rows.len() * 84)?;
        Ok(TaskColumns {
            id: column(rows, |row| row.id.0),
            workload: column(rows, |row| row.workload.0),
            generation: column(rows, |row| row.generation),
            template: column(rows, |row| row.template),
            template_id: column(rows, |row| row.template_id),
            slot: column(rows, |row| row.slot),
            agent: agent_column(rows, |row| row.agent)?,
            task_state: column(rows, |row| self.unknown.number(task_state(row.state))),
            health: column(rows, |row| self.unknown.number(health(row.health))),
            task_flags: column(rows, |row| {
                self.unknown.flags(&[
                    row.is_ready,
                    row.is_stop_requested,
                    row.is_stopped_manually,
                    row.is_out_of_memory,
                    row.is_gone,
                    row.is_agent_lost,
                    row.is_port_taken,
                    row.is_node_unfit,
                ])
            }),
            state_since: column(rows, |row| row.state_since.0),
            healthy_since: column(rows, |row| row.healthy_since.map_or(0, |time| time.0)),
            exit_code: column(rows, |row| row.exit_code.unwrap_or(-1)),
            attempts: column(rows, |row| row.attempts),
        })
    }

    fn task_deadlines(&mut self, number: u32) -> wasmtime::Result<Vec<u64>> {
        let rows = page(&self.tables.rows.tasks, number);
        if rows.iter().all(|row| row.deadline.is_none()) {
            self.meter.charge(0)?;
            return Ok(Vec::new());
        }
        self.meter.charge(rows.len() * 8)?;
        Ok(column(rows, |row| row.deadline.map_or(0, |at| at.0)))
    }

    fn task_end(&mut self, task: u64) -> wasmtime::Result<Option<String>> {
        let view = self.tables.view.as_ref();
        let end = view.and_then(|view| view.exit_reason(TaskId(task)));
        self.meter.charge(end.as_ref().map_or(0, String::len))?;
        Ok(end)
    }

    fn task_endpoints(&mut self, tasks: Vec<u64>) -> wasmtime::Result<EndpointColumns> {
        const MAX_IDS: usize = limits::PAGE_ROWS;
        if tasks.len() > MAX_IDS {
            let message = format!("task-endpoints: more than {MAX_IDS} tasks at once");
            return Err(ApiViolation::malformed(message).into());
        }
        self.meter.charge(tasks.len() * 100)?;
        let mut columns = EndpointColumns {
            task: Vec::new(),
            address: Vec::new(),
            port_name: Vec::new(),
            port: Vec::new(),
        };
        let view = self.tables.view.as_ref();
        for task in tasks {
            let endpoint = view.and_then(|view| view.endpoint(TaskId(task)));
            let Some(Endpoint { address, mut ports }) = endpoint else {
                continue;
            };
            if ports.is_empty() {
                ports.insert(String::new(), 0);
            }
            for (name, port) in ports {
                self.meter.charge(100 + address.len() + name.len())?;
                columns.task.push(task);
                columns.address.push(address.clone());
                columns.port_name.push(name);
                columns.port.push(port.into());
            }
        }
        Ok(columns)
    }

    fn agents(&mut self, number: u32) -> wasmtime::Result<AgentColumns> {
        let rows = page(&self.tables.rows.agents, number);
        self.meter.charge(rows.len() * 32)?;
        Ok(AgentColumns {
            agent: agent_column(rows, |row| row.id)?,
            agent_state: column(rows, |row| self.unknown.number(availability(row.state))),
            agent_since: column(rows, |row| row.since.0),
            agent_deadline: column(rows, |row| row.deadline.map_or(0, |at| at.0)),
            free_cpus: column(rows, |row| row.free.cpus.0),
            free_memory: column(rows, |row| row.free.memory.0),
            free_disk: column(rows, |row| row.free.disk.0),
        })
    }

    fn agent_attributes(&mut self, agent: u32) -> wasmtime::Result<Option<Vec<(String, String)>>> {
        let view = self.tables.view.as_ref();
        let Some(attributes) = view.and_then(|view| view.attributes(AgentId(agent.into()))) else {
            self.meter.charge(0)?;
            return Ok(None);
        };
        let bytes = |(name, value): &(String, String)| 100 + name.len() + value.len();
        self.meter.charge(attributes.iter().map(bytes).sum())?;
        Ok(Some(attributes.as_ref().clone()))
    }

    fn resource_names(&mut self) -> wasmtime::Result<Vec<String>> {
        let names = self.tables.resources().iter();
        let names: Vec<String> = names.map(|name| (**name).to_owned()).collect();
        let bytes = names.iter().map(|name| 100 + name.len()).sum();
        self.meter.charge(bytes)?;
        Ok(names)
    }

    fn agent_resource(&mut self, number: u32, index: u32) -> wasmtime::Result<ResourceColumns> {
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let name = self.tables.resources().get(index).cloned();
        let agents = name
            .as_ref()
            .map(|_| page(&self.tables.rows.agents, number));
        let (name, rows) = (name.unwrap_or_default(), agents.unwrap_or_default());
        self.meter.charge(rows.len() * 16)?;
        Ok(ResourceColumns {
            total: column(rows, |row| row.total.custom.get(&name).0),
            free: column(rows, |row| row.free.custom.get(&name).0),
        })
    }

    fn agent_devices(&mut self, agents: Vec<u32>, name: String) -> wasmtime::Result<DeviceColumns> {
        const MAX_IDS: usize = limits::PAGE_ROWS;
        if agents.len() > MAX_IDS {
            let message = format!("agent-devices: more than {MAX_IDS} agents at once");
            return Err(ApiViolation::malformed(message).into());
        }
        self.meter.charge(agents.len() * 100)?;
        let mut columns = DeviceColumns {
            agent: Vec::new(),
            free: Vec::new(),
        };
        let view = self.tables.view.as_ref();
        for agent in agents {
            let free = view.map(|view| view.devices(AgentId(agent.into()), &name));
            let free = free.unwrap_or_default();
            self.meter.charge(free.len() * 100)?;
            columns.agent.extend(free.iter().map(|_| agent));
            columns.free.extend(free.iter().map(|share| share.0));
        }
        Ok(columns)
    }

    fn agent_device_ids(
        &mut self,
        agents: Vec<u32>,
        name: String,
    ) -> wasmtime::Result<Vec<String>> {
        const MAX_IDS: usize = limits::PAGE_ROWS;
        if agents.len() > MAX_IDS {
            let message = format!("agent-device-ids: more than {MAX_IDS} agents at once");
            return Err(ApiViolation::malformed(message).into());
        }
        self.meter.charge(agents.len() * 100)?;
        let mut column = Vec::new();
        let view = self.tables.view.as_ref();
        for agent in agents {
            let ids = view.map(|view| view.device_ids(AgentId(agent.into()), &name));
            let ids = ids.unwrap_or_default();
            let bytes = ids.iter().map(|id| 100 + id.len()).sum();
            self.meter.charge(bytes)?;
            column.extend(ids);
        }
        Ok(column)
    }

    fn volumes(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        number: u32,
    ) -> wasmtime::Result<VolumeColumns> {
        let view = self.tables.view.as_ref();
        let rows = view.map(|view| view.volumes(WorkloadId(workload), generation, template));
        let rows = rows.unwrap_or_default();
        // All rows were scanned, not just this page.
        self.meter.charge(rows.len() * 8)?;
        let rows = page(&rows, number);
        Ok(VolumeColumns {
            slot: column(rows, |(slot, _)| *slot),
            agent: agent_column(rows, |(_, agent)| agent.unwrap_or(AgentId(0)))?,
        })
    }

    fn suitable_agents(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        after: u32,
    ) -> wasmtime::Result<SuitableColumns> {
        let query = Suitable {
            workload: WorkloadId(workload),
            generation,
            template,
            after: AgentId(after.into()),
            most: limits::PAGE_ROWS,
        };
        let view = self.tables.view.as_ref();
        let rows = view.map(|view| view.suitable_agents(query));
        let rows = rows.unwrap_or_default();
        let mut suitable_flags = column(&rows, |(_, is_open)| self.unknown.flags(&[*is_open]));
        let capacity = view.map(|view| view.capacity_flags(query, &rows));
        for (bits, more) in suitable_flags.iter_mut().zip(capacity.unwrap_or_default()) {
            *bits |= more;
        }
        // The scan may have visited many more agents than it returns.
        self.meter.charge(limits::PAGE_ROWS * 8)?;
        Ok(SuitableColumns {
            agent: agent_column(&rows, |(agent, _)| *agent)?,
            suitable_flags,
        })
    }

    fn slot_plan(
        &mut self,
        workload: u64,
        count: u32,
        options: u32,
        max_unavailable: u32,
        max_surge: u32,
        min_healthy: u64,
        backoff_initial: u64,
        backoff_factor: u32,
        backoff_max: u64,
    ) -> wasmtime::Result<SlotPlanColumns> {
        self.plan_slots(&SlotRequest {
            workload,
            count,
            options,
            max_unavailable,
            max_surge,
            min_healthy,
            backoff_initial,
            backoff_factor,
            backoff_max,
        })
    }

    fn slot_status(
        &mut self,
        workload: u64,
        waiting: u32,
        shape: String,
    ) -> wasmtime::Result<SlotStatusColumns> {
        self.status_of_slots(workload, waiting, &shape)
    }

    fn offers(&mut self, number: u32) -> wasmtime::Result<OfferColumns> {
        let rows = page(&self.tables.offers, number);
        self.meter.charge(rows.len() * 20)?;
        let first = number.saturating_mul(u32::try_from(limits::PAGE_ROWS).unwrap_or(u32::MAX));
        Ok(OfferColumns {
            offer: (first..).take(rows.len()).collect(),
            key: column(rows, |row| row.key),
            agent: agent_column(rows, |row| row.agent)?,
            count: column(rows, |row| row.count),
        })
    }

    fn offer_demands(&mut self, number: u32) -> wasmtime::Result<OfferDemandColumns> {
        let rows = page(&self.tables.offers, number);
        self.meter.charge(rows.len() * 20)?;
        Ok(OfferDemandColumns {
            workload: column(rows, |row| row.workload.0),
            generation: column(rows, |row| row.generation),
            template: column(rows, |row| row.template),
        })
    }

    fn refusals(&mut self, number: u32) -> wasmtime::Result<RefusalColumns> {
        let rows = page(&self.tables.refusals, number);
        let bytes = rows.iter().map(|row| 100 + row.reason.len()).sum();
        self.meter.charge(bytes)?;
        Ok(RefusalColumns {
            group: column(rows, |row| row.group),
            subject: column(rows, |row| row.subject),
            reason: column(rows, |row| row.reason.clone()),
        })
    }

    fn refusal_details(&mut self, number: u32) -> wasmtime::Result<RefusalDetailColumns> {
        let rows = page(&self.tables.refusals, number);
        self.meter.charge(rows.len() * 12)?;
        Ok(RefusalDetailColumns {
            operation: column(rows, |row| row.details.kind as u32),
            code: column(rows, |row| row.details.code as u32),
            slot: column(rows, |row| row.details.slot),
        })
    }

    fn calls(&mut self, number: u32) -> wasmtime::Result<CallColumns> {
        let rows = page(&self.tables.calls, number);
        let bytes = rows
            .iter()
            .map(|row| 200 + row.verb.len() + row.caller.len());
        self.meter.charge(bytes.sum())?;
        Ok(CallColumns {
            call: column(rows, |row| row.id.0),
            call_since: column(rows, |row| row.since.0),
            verb: column(rows, |row| row.verb.clone()),
            caller: column(rows, |row| row.caller.clone()),
        })
    }

    fn call_arguments(&mut self, call: u64) -> wasmtime::Result<Option<String>> {
        let row = self.tables.calls.iter().find(|row| row.id.0 == call);
        let arguments = row.map(|row| row.arguments.to_string());
        self.meter
            .charge(arguments.as_ref().map_or(0, String::len))?;
        Ok(arguments)
    }

    fn messages(&mut self, number: u32) -> wasmtime::Result<MessageColumns> {
        let rows = page(&self.tables.messages, number);
        let bytes = rows.iter().map(|row| 100 + row.body.len()).sum();
        self.meter.charge(bytes)?;
        Ok(MessageColumns {
            task: column(rows, |row| row.task.0),
            message: column(rows, |row| row.number),
            body: column(rows, |row| row.body.to_string()),
        })
    }

    fn config(&mut self) -> wasmtime::Result<String> {
        let config = self.tables.config.as_deref().unwrap_or("null");
        self.meter.charge(config.len())?;
        Ok(config.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_after_the_last_is_empty() {
        let rows: Vec<usize> = (0..limits::PAGE_ROWS + 1).collect();
        assert_eq!(page(&rows, 0).len(), limits::PAGE_ROWS);
        assert_eq!(page(&rows, 1), &[limits::PAGE_ROWS]);
        assert!(page(&rows, 2).is_empty());
        assert!(page(&rows, u32::MAX).is_empty());
    }

    #[test]
    fn flags_begin_with_the_lowest_bit() {
        assert_eq!(flags(&[true, false, true]), 0b101);
        assert_eq!(flags(&[]), 0);
    }
}
