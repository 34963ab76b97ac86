//! The kernel's functions as a trait. A component implements it with the sandbox's imports, and a
//! native test with a stage.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::bindings::generated::kelson::scheduler::{clock, limits, log, outcome, state, tables};
use crate::columns::{
    self, AgentColumns, CallColumns, DeviceColumns, EndpointColumns, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SuitableColumns,
    TaskColumns, VolumeColumns, WorkloadColumns,
};
use crate::draft::Draft;
use crate::operation_columns::{DemandColumns, EnvironmentColumns, LaunchColumns, SizeColumns};
use crate::rows::Endpoint;

/// The most tasks or agents in one call.
const MOST_AT_ONCE: usize = 4096;

/// The imported functions of `wit/`, which documents them. It omits those of `clock` whose results
/// `turn` receives as arguments.
#[expect(missing_docs, reason = "each function is documented in wit/")]
pub trait SchedulerApi {
    fn workloads(&self, page: u32) -> WorkloadColumns;
    fn workload_spec(&self, workload: u64, generation: u64) -> Option<String>;
    fn workload_name(&self, workload: u64) -> Option<String>;
    fn tasks(&self, page: u32) -> TaskColumns;
    fn task_deadlines(&self, page: u32) -> Vec<u64>;
    fn task_end(&self, task: u64) -> Option<String>;
    fn task_endpoints(&self, task: &[u64]) -> EndpointColumns;
    fn agents(&self, page: u32) -> AgentColumns;
    fn agent_attributes(&self, agent: u32) -> Option<Vec<(String, String)>>;
    fn resource_names(&self) -> Vec<String>;
    fn agent_resource(&self, page: u32, place: u32) -> ResourceColumns;
    fn agent_devices(&self, agent: &[u32], name: &str) -> DeviceColumns;
    fn agent_device_ids(&self, agent: &[u32], name: &str) -> Vec<String>;
    fn volumes(&self, workload: u64, generation: u64, template: u32, page: u32) -> VolumeColumns;
    fn suitable_agents(
        &self,
        workload: u64,
        generation: u64,
        template: u32,
        after: u32,
    ) -> SuitableColumns;
    fn offers(&self, page: u32) -> OfferColumns;
    fn offer_demands(&self, page: u32) -> OfferDemandColumns;
    fn refusals(&self, page: u32) -> RefusalColumns;
    fn refusal_details(&self, page: u32) -> RefusalDetailColumns;
    fn calls(&self, page: u32) -> CallColumns;
    fn call_arguments(&self, call: u64) -> Option<String>;
    fn messages(&self, page: u32) -> MessageColumns;
    fn config(&self) -> String;

    fn launch(&self, columns: &LaunchColumns);
    fn launch_environment(&self, columns: &EnvironmentColumns);
    fn launch_resources(&self, columns: &SizeColumns);
    fn kill(&self, group: &[u32], task: &[u64], reason: &[u32]);
    fn forget(&self, group: &[u32], task: &[u64]);
    #[expect(clippy::too_many_arguments, reason = "as in the scheduler API")]
    fn set_status(
        &self,
        group: u32,
        workload: u64,
        generation: u64,
        health: u32,
        rollout: u32,
        reason: &str,
        message: &str,
    );
    fn set_good_generation(&self, group: u32, workload: u64, generation: u64);
    fn quarantine(&self, group: u32, workload: u64, generation: u64, reason: &str);
    fn reply(&self, group: u32, call: u64, answer: Result<&str, &str>);
    fn send(&self, group: u32, task: u64, body: &str);
    fn demand(&self, columns: &DemandColumns);
    fn change_demand(&self, columns: &DemandColumns);
    fn demand_agent(&self, key: &[u64], agent: &[u32]);
    fn demand_choices(&self, key: &[u64], most: &[u32]);
    fn demand_together(&self, key: &[u64], min: &[u32], until: &[u64]);
    fn demand_sparing(&self, key: &[u64]);
    fn bytes_left(&self) -> u64;
    fn operations_left(&self) -> u32;
    fn prices(&self) -> Vec<u32>;
    fn wake_at(&self, at: u64);
    fn wake_at_wall(&self, at: u64);
    fn note(&self, workload: u64, text: &str);

    fn get(&self, key: &str) -> Option<Vec<u8>>;
    fn set(&self, group: u32, key: &str, value: &[u8]);
    fn delete(&self, group: u32, key: &str);
    fn state_left(&self) -> u64;
    fn list(&self, prefix: &str, after: &str) -> Vec<String>;

    fn wall(&self) -> u64;
    fn limits(&self) -> Vec<(String, u64)>;

    fn log(&self, level: u32, line: &str);
}

/// The sandbox's imports. Outside a component each of them aborts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Imports;

impl SchedulerApi for Imports {
    fn workloads(&self, page: u32) -> WorkloadColumns {
        tables::workloads(page)
    }
    fn workload_spec(&self, workload: u64, generation: u64) -> Option<String> {
        tables::workload_spec(workload, generation)
    }
    fn workload_name(&self, workload: u64) -> Option<String> {
        tables::workload_name(workload)
    }
    fn tasks(&self, page: u32) -> TaskColumns {
        tables::tasks(page)
    }
    fn task_deadlines(&self, page: u32) -> Vec<u64> {
        tables::task_deadlines(page)
    }
    fn task_end(&self, task: u64) -> Option<String> {
        tables::task_end(task)
    }
    fn task_endpoints(&self, task: &[u64]) -> EndpointColumns {
        tables::task_endpoints(task)
    }
    fn agents(&self, page: u32) -> AgentColumns {
        tables::agents(page)
    }
    fn agent_attributes(&self, agent: u32) -> Option<Vec<(String, String)>> {
        tables::agent_attributes(agent)
    }
    fn resource_names(&self) -> Vec<String> {
        tables::resource_names()
    }
    fn agent_resource(&self, page: u32, place: u32) -> ResourceColumns {
        tables::agent_resource(page, place)
    }
    fn agent_devices(&self, agent: &[u32], name: &str) -> DeviceColumns {
        tables::agent_devices(agent, name)
    }
    fn agent_device_ids(&self, agent: &[u32], name: &str) -> Vec<String> {
        tables::agent_device_ids(agent, name)
    }
    fn volumes(&self, workload: u64, generation: u64, template: u32, page: u32) -> VolumeColumns {
        tables::volumes(workload, generation, template, page)
    }
    fn suitable_agents(
        &self,
        workload: u64,
        generation: u64,
        template: u32,
        after: u32,
    ) -> SuitableColumns {
        tables::suitable_agents(workload, generation, template, after)
    }
    fn offers(&self, page: u32) -> OfferColumns {
        tables::offers(page)
    }
    fn offer_demands(&self, page: u32) -> OfferDemandColumns {
        tables::offer_demands(page)
    }
    fn refusals(&self, page: u32) -> RefusalColumns {
        tables::refusals(page)
    }
    fn refusal_details(&self, page: u32) -> RefusalDetailColumns {
        tables::refusal_details(page)
    }
    fn calls(&self, page: u32) -> CallColumns {
        tables::calls(page)
    }
    fn call_arguments(&self, call: u64) -> Option<String> {
        tables::call_arguments(call)
    }
    fn messages(&self, page: u32) -> MessageColumns {
        tables::messages(page)
    }
    fn config(&self) -> String {
        tables::config()
    }
    fn launch(&self, columns: &LaunchColumns) {
        outcome::launch(
            &columns.group,
            &columns.workload,
            &columns.generation,
            &columns.template,
            &columns.slot,
            &columns.offer,
        );
    }
    fn launch_environment(&self, columns: &EnvironmentColumns) {
        outcome::launch_environment(&columns.row, &columns.name, &columns.value);
    }
    fn launch_resources(&self, columns: &SizeColumns) {
        outcome::launch_resources(&columns.row, &columns.name, &columns.amount);
    }
    fn kill(&self, group: &[u32], task: &[u64], reason: &[u32]) {
        outcome::kill(group, task, reason);
    }
    fn forget(&self, group: &[u32], task: &[u64]) {
        outcome::forget(group, task);
    }
    fn set_status(
        &self,
        group: u32,
        workload: u64,
        generation: u64,
        health: u32,
        rollout: u32,
        reason: &str,
        message: &str,
    ) {
        outcome::set_status(
            group, workload, generation, health, rollout, reason, message,
        );
    }
    fn set_good_generation(&self, group: u32, workload: u64, generation: u64) {
        outcome::set_good_generation(group, workload, generation);
    }
    fn quarantine(&self, group: u32, workload: u64, generation: u64, reason: &str) {
        outcome::quarantine(group, workload, generation, reason);
    }
    fn reply(&self, group: u32, call: u64, answer: Result<&str, &str>) {
        outcome::reply(group, call, answer);
    }
    fn send(&self, group: u32, task: u64, body: &str) {
        outcome::send(group, task, body);
    }
    fn demand(&self, columns: &DemandColumns) {
        outcome::demand(
            &columns.key,
            &columns.workload,
            &columns.generation,
            &columns.template,
            &columns.count,
            &columns.placement,
            &columns.priority,
        );
    }
    fn change_demand(&self, columns: &DemandColumns) {
        outcome::change_demand(
            &columns.key,
            &columns.workload,
            &columns.generation,
            &columns.template,
            &columns.count,
            &columns.placement,
            &columns.priority,
        );
    }
    fn demand_agent(&self, key: &[u64], agent: &[u32]) {
        outcome::demand_agent(key, agent);
    }
    fn demand_choices(&self, key: &[u64], most: &[u32]) {
        outcome::demand_choices(key, most);
    }
    fn demand_together(&self, key: &[u64], min: &[u32], until: &[u64]) {
        outcome::demand_together(key, min, until);
    }
    fn demand_sparing(&self, key: &[u64]) {
        outcome::demand_sparing(key);
    }
    fn bytes_left(&self) -> u64 {
        outcome::bytes_left()
    }
    fn operations_left(&self) -> u32 {
        outcome::operations_left()
    }
    fn prices(&self) -> Vec<u32> {
        outcome::prices()
    }
    fn wake_at(&self, at: u64) {
        outcome::wake_at(at);
    }
    fn wake_at_wall(&self, at: u64) {
        outcome::wake_at_wall(at);
    }
    fn note(&self, workload: u64, text: &str) {
        outcome::note(workload, text);
    }
    fn get(&self, key: &str) -> Option<Vec<u8>> {
        state::get(key)
    }
    fn set(&self, group: u32, key: &str, value: &[u8]) {
        state::set(group, key, value);
    }
    fn delete(&self, group: u32, key: &str) {
        state::delete(group, key);
    }
    fn state_left(&self) -> u64 {
        state::bytes_left()
    }
    fn list(&self, prefix: &str, after: &str) -> Vec<String> {
        state::list(prefix, after)
    }
    fn wall(&self) -> u64 {
        clock::wall()
    }
    fn limits(&self) -> Vec<(String, u64)> {
        limits::all()
    }
    fn log(&self, level: u32, line: &str) {
        log::write(level, line);
    }
}

/// The data that is read on demand, unlike the rows.
#[derive(Clone, Copy)]
pub struct Reads<'a> {
    pub(crate) api: &'a dyn SchedulerApi,
    pub(crate) draft: Option<&'a Draft>,
}

impl std::fmt::Debug for Reads<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reads")
    }
}

impl<'a> Reads<'a> {
    /// Reads through the given functions.
    pub fn new(api: &'a dyn SchedulerApi) -> Self {
        Self { api, draft: None }
    }

    /// The normalized specification of one of the last ten generations.
    pub fn spec(&self, workload: u64, generation: u64) -> Option<Value> {
        let text = self.api.workload_spec(workload, generation)?;
        serde_json::from_str(&text).ok()
    }

    /// Whether the kernel still knows the workload.
    pub fn is_known(&self, workload: u64) -> bool {
        self.api.workload_name(workload).is_some()
    }

    /// The workload's name, for messages; its number if it is no longer known.
    pub fn name(&self, workload: u64) -> String {
        self.api
            .workload_name(workload)
            .unwrap_or_else(|| format!("wkl_{workload}"))
    }

    /// How a task ended, for messages: `exited with status 1`.
    pub fn end_of(&self, task: u64) -> Option<String> {
        self.api.task_end(task)
    }

    /// The endpoints of tasks, one per port, ordered by task and port name. They are known from a
    /// task's launch until it terminates.
    pub fn endpoints(&self, tasks: &[u64]) -> Vec<Endpoint> {
        let parts = tasks.chunks(MOST_AT_ONCE);
        let parts = parts.map(|tasks| self.api.task_endpoints(tasks));
        parts.flat_map(columns::endpoints).collect()
    }

    /// The agent's attributes, name and value.
    pub fn attributes(&self, agent: u32) -> Vec<(String, String)> {
        self.api.agent_attributes(agent).unwrap_or_default()
    }

    /// What is free of each device of a resource on these agents, such as `gpus`, in thousandths.
    /// Agents without such devices are left out.
    pub fn devices(&self, agents: &[u32], name: &str) -> BTreeMap<u32, Vec<u64>> {
        let mut devices: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for agents in agents.chunks(MOST_AT_ONCE) {
            let rows = self.api.agent_devices(agents, name);
            for (agent, free) in rows.agent.into_iter().zip(rows.free) {
                devices.entry(agent).or_default().push(free);
            }
        }
        devices
    }

    /// The IDs of the same devices, in the same order, as tasks receive them.
    pub fn device_ids(&self, agents: &[u32], name: &str) -> BTreeMap<u32, Vec<String>> {
        let mut ids: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for agents in agents.chunks(MOST_AT_ONCE) {
            let whose = self.api.agent_devices(agents, name).agent;
            let told = self.api.agent_device_ids(agents, name);
            for (agent, id) in whose.into_iter().zip(told) {
                ids.entry(agent).or_default().push(id);
            }
        }
        ids
    }

    /// The slots of a workload that have the volumes of a template, each with the only agent that
    /// its task can use, or none for now. Demand for such a slot names that agent.
    pub fn volumes(
        &self,
        workload: u64,
        generation: u64,
        template: u32,
    ) -> BTreeMap<u32, Option<u32>> {
        let mut slots = BTreeMap::new();
        for page in 0.. {
            let rows = self.api.volumes(workload, generation, template, page);
            if rows.slot.is_empty() {
                break;
            }
            let agents = rows.agent.into_iter();
            let agents = agents.map(|agent| (agent != 0).then_some(agent));
            slots.extend(rows.slot.into_iter().zip(agents));
        }
        slots
    }

    /// The eligible agents for a workload's first template, in order, each with whether it accepts
    /// tasks now.
    pub fn suitable(&self, workload: u64, generation: u64) -> Vec<(u32, bool)> {
        let mut agents: Vec<(u32, bool)> = Vec::new();
        loop {
            let after = agents.last().map_or(0, |(agent, _)| *agent);
            let rows = self.api.suitable_agents(workload, generation, 0, after);
            if rows.agent.is_empty() {
                return agents;
            }
            let are_open = rows.suitable_flags.into_iter().map(|flags| flags & 1 != 0);
            agents.extend(rows.agent.into_iter().zip(are_open));
        }
    }

    /// Whether an agent is eligible for one of a workload's templates, and accepts tasks now.
    pub fn takes(&self, agent: u32, workload: u64, generation: u64, template: u32) -> bool {
        let before = agent.saturating_sub(1);
        let rows = self
            .api
            .suitable_agents(workload, generation, template, before);
        rows.agent.first() == Some(&agent)
            && rows.suitable_flags.first().is_some_and(|it| it & 1 != 0)
    }

    /// The framework's `spec.config`; null if there is none.
    pub fn config(&self) -> Value {
        serde_json::from_str(&self.api.config()).unwrap_or(Value::Null)
    }

    /// An entry of the seat's state, including the writes of this turn.
    pub fn state(&self, key: &str) -> Option<Vec<u8>> {
        let held = self.draft.and_then(|draft| draft.get(key));
        held.unwrap_or_else(|| self.api.get(key))
    }

    /// Up to 1,024 keys of the seat's state that begin with `prefix`, in order, after `after`.
    pub fn keys(&self, prefix: &str, after: &str) -> Vec<String> {
        match self.draft {
            Some(draft) => draft.list(self.api, prefix, after),
            None => self.api.list(prefix, after),
        }
    }

    /// The free bytes of the seat's state. Writes beyond them are refused.
    pub fn state_left(&self) -> u64 {
        self.api.state_left()
    }

    /// One of the kernel's limits by its name, such as `operations`; `wit/limits.wit` lists them.
    pub fn limit(&self, name: &str) -> Option<u64> {
        let mut limits = self.api.limits().into_iter();
        limits.find_map(|(other, limit)| (other == name).then_some(limit))
    }

    /// Wall time in ms since 1970-01-01 UTC, for calendars; it may go back.
    pub fn wall(&self) -> u64 {
        self.api.wall()
    }
}
