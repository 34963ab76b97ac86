//! Runs scenarios in Kelson's simulated cluster against a native build of a scheduler.
//!
//! It starts `kelson framework test --serve`, with the binary in `KELSON_BIN` or on `PATH`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::columns::{
    AgentColumns, CallColumns, DeviceColumns, EndpointColumns, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SuitableColumns,
    TaskColumns, VolumeColumns, WorkloadColumns,
};
use crate::operation_columns::{DemandColumns, EnvironmentColumns, LaunchColumns, SizeColumns};
use crate::runner::Runner;
use crate::scheduler::Scheduler;
use crate::scheduler_api::SchedulerApi;

/// The simulated cluster, in a child process that exits when this is dropped.
#[derive(Debug)]
pub struct Harness {
    child: RefCell<Child>,
    answers: RefCell<BufReader<ChildStdout>>,
}

impl Harness {
    /// Starts it.
    ///
    /// # Errors
    /// There is no `kelson`.
    pub fn start() -> Result<Self, String> {
        let program = std::env::var_os("KELSON_BIN").unwrap_or_else(|| OsString::from("kelson"));
        Self::start_with(Command::new(program))
    }

    /// Starts it with this `kelson`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_with(mut kelson: Command) -> Result<Self, String> {
        kelson.args(["framework", "test", "--serve"]);
        let child = kelson.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| {
            format!("cannot start kelson: {error}; put it on PATH, or set KELSON_BIN")
        })?;
        let answers = child.stdout.take().ok_or("cannot open kelson's stdout")?;
        Ok(Self {
            child: RefCell::new(child),
            answers: RefCell::new(BufReader::new(answers)),
        })
    }

    /// Runs the scenario in a file, and returns its transcript.
    ///
    /// # Errors
    /// The scenario fails. The message has the step and the cause.
    pub fn play_file<S: Scheduler>(&self, file: impl AsRef<Path>) -> Result<String, String> {
        self.serve::<S>(json!({"file": file.as_ref()}))
    }

    /// Runs a scenario that is given as JSON.
    ///
    /// # Errors
    /// The scenario fails. The message has the step and the cause.
    pub fn play<S: Scheduler>(&self, scenario: &Value) -> Result<String, String> {
        self.serve::<S>(json!({"scenario": scenario}))
    }

    fn serve<S: Scheduler>(&self, mut said: Value) -> Result<String, String> {
        let mut instances: BTreeMap<u64, Runner<S>> = BTreeMap::new();
        loop {
            let heard = self.exchange(&said)?;
            let Some(export) = heard.get("export").and_then(Value::as_str) else {
                return match field(&heard, "failure")? {
                    Some(failure) => Err(failure),
                    None => field(&heard, "transcript"),
                };
            };
            for dropped in field::<Vec<u64>>(&heard, "dropped")? {
                instances.remove(&dropped);
            }
            let runner = instances.entry(field(&heard, "instance")?).or_default();
            said = match catch_unwind(AssertUnwindSafe(|| self.call(runner, export, &heard))) {
                Ok(Ok(answer)) => json!({"ok": answer}),
                Ok(Err(error)) => json!({"err": error}),
                Err(panic) => {
                    let text = panic.downcast_ref::<String>().map(String::as_str);
                    json!({"trap": text.or(panic.downcast_ref().copied()).unwrap_or("it panicked")})
                }
            };
        }
    }

    fn call<S: Scheduler>(
        &self,
        runner: &mut Runner<S>,
        export: &str,
        heard: &Value,
    ) -> Result<Option<String>, String> {
        match export {
            "ask" => {
                let (question, about): (String, String) = field(heard, "arguments")?;
                runner.ask(self, &question, &about).map(Some)
            }
            "restore" => runner.restore(self).map(|()| None),
            _ => {
                let (now, seed, number) = field(heard, "arguments")?;
                runner.turn(self, now, seed, number).map(|()| None)
            }
        }
    }

    /// Writes one line, and reads the reply.
    fn exchange(&self, said: &Value) -> Result<Value, String> {
        let mut line = String::new();
        let mut child = self.child.borrow_mut();
        let input = child.stdin.as_mut().ok_or("cannot open kelson's stdin")?;
        let heard = input
            .write_all(format!("{said}\n").as_bytes())
            .and_then(|()| self.answers.borrow_mut().read_line(&mut line));
        match heard {
            Ok(1..) => serde_json::from_str(&line).map_err(|error| error.to_string()),
            Ok(0) | Err(_) => Err("kelson exited; see its stderr for the cause".to_owned()),
        }
    }

    /// Calls a function of the scheduler API. It unwinds where a component would trap.
    fn import<T: DeserializeOwned>(&self, name: &str, arguments: Value) -> T {
        let heard = self.exchange(&json!({"import": name, "arguments": arguments}));
        let result = heard.and_then(|mut heard| {
            if let Some(Value::Object(fields)) = heard.get_mut("result") {
                let theirs = std::mem::take(fields).into_iter();
                fields.extend(theirs.map(|(name, column)| (name.replace('-', "_"), column)));
            }
            field(&heard, "result")
        });
        result.unwrap_or_else(|why| resume_unwind(Box::new(why)))
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        // Waiting closes its input, at which it ends.
        let _ended = self.child.get_mut().wait();
    }
}

fn field<T: DeserializeOwned>(heard: &Value, name: &str) -> Result<T, String> {
    let value = heard.get(name);
    let value = value.ok_or_else(|| format!("unexpected reply: {heard}"))?;
    T::deserialize(value).map_err(|error| format!("invalid {name} from kelson: {error}"))
}

/// Functions whose arguments are passed unchanged.
macro_rules! imports {
    ($($name:literal $method:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $method(&self, $($argument: $type),*) $(-> $result)? {
            self.import($name, json!([$($argument),*]))
        })*
    };
}

/// Functions whose arguments are the fields of one struct.
macro_rules! columns {
    ($($name:literal $method:ident($type:ty: $($column:ident),*);)*) => {
        $(fn $method(&self, columns: &$type) {
            self.import($name, json!([$(columns.$column),*]))
        })*
    };
}

impl SchedulerApi for Harness {
    imports! {
        "tables.workloads" workloads(page: u32) -> WorkloadColumns;
        "tables.workload-spec" workload_spec(workload: u64, generation: u64) -> Option<String>;
        "tables.workload-name" workload_name(workload: u64) -> Option<String>;
        "tables.tasks" tasks(page: u32) -> TaskColumns;
        "tables.task-deadlines" task_deadlines(page: u32) -> Vec<u64>;
        "tables.task-end" task_end(task: u64) -> Option<String>;
        "tables.task-endpoints" task_endpoints(task: &[u64]) -> EndpointColumns;
        "tables.agents" agents(page: u32) -> AgentColumns;
        "tables.agent-attributes" agent_attributes(agent: u32) -> Option<Vec<(String, String)>>;
        "tables.resource-names" resource_names() -> Vec<String>;
        "tables.agent-resource" agent_resource(page: u32, place: u32) -> ResourceColumns;
        "tables.agent-devices" agent_devices(agent: &[u32], name: &str) -> DeviceColumns;
        "tables.agent-device-ids" agent_device_ids(agent: &[u32], name: &str) -> Vec<String>;
        "tables.volumes" volumes(workload: u64, generation: u64, template: u32, page: u32)
            -> VolumeColumns;
        "tables.suitable-agents"
            suitable_agents(workload: u64, generation: u64, template: u32, after: u32)
            -> SuitableColumns;
        "tables.offers" offers(page: u32) -> OfferColumns;
        "tables.offer-demands" offer_demands(page: u32) -> OfferDemandColumns;
        "tables.refusals" refusals(page: u32) -> RefusalColumns;
        "tables.refusal-details" refusal_details(page: u32) -> RefusalDetailColumns;
        "tables.calls" calls(page: u32) -> CallColumns;
        "tables.call-arguments" call_arguments(call: u64) -> Option<String>;
        "tables.messages" messages(page: u32) -> MessageColumns;
        "tables.config" config() -> String;
        "outcome.kill" kill(group: &[u32], task: &[u64], reason: &[u32]);
        "outcome.forget" forget(group: &[u32], task: &[u64]);
        "outcome.set-status" set_status(group: u32, workload: u64, generation: u64, health: u32,
            rollout: u32, reason: &str, message: &str);
        "outcome.set-good-generation"
            set_good_generation(group: u32, workload: u64, generation: u64);
        "outcome.quarantine" quarantine(group: u32, workload: u64, generation: u64, reason: &str);
        "outcome.send" send(group: u32, task: u64, body: &str);
        "outcome.demand-agent" demand_agent(key: &[u64], agent: &[u32]);
        "outcome.demand-choices" demand_choices(key: &[u64], most: &[u32]);
        "outcome.demand-together" demand_together(key: &[u64], min: &[u32], until: &[u64]);
        "outcome.demand-sparing" demand_sparing(key: &[u64]);
        "outcome.bytes-left" bytes_left() -> u64;
        "outcome.operations-left" operations_left() -> u32;
        "outcome.prices" prices() -> Vec<u32>;
        "outcome.wake-at" wake_at(at: u64);
        "outcome.wake-at-wall" wake_at_wall(at: u64);
        "outcome.note" note(workload: u64, text: &str);
        "state.get" get(key: &str) -> Option<Vec<u8>>;
        "state.set" set(group: u32, key: &str, value: &[u8]);
        "state.delete" delete(group: u32, key: &str);
        "state.bytes-left" state_left() -> u64;
        "state.list" list(prefix: &str, after: &str) -> Vec<String>;
        "clock.wall" wall() -> u64;
        "limits.all" limits() -> Vec<(String, u64)>;
        "log.write" log(level: u32, line: &str);
    }

    columns! {
        "outcome.launch" launch(LaunchColumns: group, workload, generation, template, slot, offer);
        "outcome.launch-environment" launch_environment(EnvironmentColumns: row, name, value);
        "outcome.launch-resources" launch_resources(SizeColumns: row, name, amount);
        "outcome.demand"
            demand(DemandColumns: key, workload, generation, template, count, placement, priority);
        "outcome.change-demand" change_demand(DemandColumns: key, workload, generation, template,
            count, placement, priority);
    }

    fn reply(&self, group: u32, call: u64, answer: Result<&str, &str>) {
        let answer = answer.map_or_else(|why| json!({"err": why}), |it| json!({"ok": it}));
        self.import("outcome.reply", json!([group, call, answer]))
    }
}
