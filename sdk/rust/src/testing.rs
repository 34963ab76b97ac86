//! A fake kernel for native tests: put rows on the stage, run a turn, and inspect the operations
//! that the scheduler requested.

mod limits;
pub(crate) mod pages;
mod rows;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::budget::Row;
use crate::columns::{
    AgentColumns, CallColumns, DeviceColumns, EndpointColumns, MessageColumns, OfferColumns,
    OfferDemandColumns, RefusalColumns, RefusalDetailColumns, ResourceColumns, SuitableColumns,
    TaskColumns, VolumeColumns, WorkloadColumns,
};
use crate::operation_columns::{DemandColumns, EnvironmentColumns, LaunchColumns, SizeColumns};
use crate::rows::{Agent, Call, Endpoint, Message, Offer, Refusal, Task, Workload};
use crate::scheduler_api::SchedulerApi;
use crate::turn::Together;

pub use self::limits::TurnBytes;
use self::limits::{OPERATIONS, PRICES, STATE};
use self::pages::{
    of_agents, of_calls, of_devices, of_endpoints, of_messages, of_offer_demands, of_offers,
    of_refusal_details, of_refusals, of_resource, of_tasks, of_workloads,
};
pub use self::rows::{cluster_with, working_task};

/// A requested launch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Launched {
    /// The group.
    pub group: u32,
    /// The workload.
    pub workload: u64,
    /// The generation.
    pub generation: u64,
    /// Which template.
    pub template: u32,
    /// Which slot.
    pub slot: u32,
    /// From which offer.
    pub offer: u32,
    /// Variables for its task.
    pub environment: BTreeMap<String, String>,
    /// The resources of which the task takes less than its template requests.
    pub resources: BTreeMap<String, u64>,
}

/// A row of the declared demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stated {
    /// Its key in the scheduler API.
    pub key: u64,
    /// For which workload.
    pub workload: u64,
    /// Of which generation.
    pub generation: u64,
    /// From which template.
    pub template: u32,
    /// For how many tasks.
    pub count: u32,
    /// 0 spread, 1 pack.
    pub placement: u32,
    /// The only eligible agent.
    pub agent: Option<u32>,
    /// Among how many agents the scheduler wants to choose.
    pub choices: u32,
    /// Present if its tasks are a gang.
    pub together: Option<Together>,
    /// Whether its tasks must not preempt others.
    pub spares_others: bool,
}

/// A reported status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// About which workload.
    pub workload: u64,
    /// About which generation.
    pub generation: u64,
    /// 0 healthy, 1 progressing, 2 degraded, 3 suspended.
    pub health: u32,
    /// 0 progressing, 1 complete, 2 rolled back, 3 paused.
    pub rollout: u32,
    /// One word.
    pub reason: String,
    /// One sentence.
    pub message: String,
}

/// Everything that a turn requested.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Asked {
    /// Launches, in order.
    pub launches: Vec<Launched>,
    /// Task and reason.
    pub kills: Vec<(u64, u32)>,
    /// Tasks to forget.
    pub forgets: Vec<u64>,
    /// Statuses, in order.
    pub statuses: Vec<Said>,
    /// Workload and generation.
    pub good: Vec<(u64, u64)>,
    /// Workload and generation.
    pub quarantined: Vec<(u64, u64)>,
    /// The whole resulting demand, if the turn changed it.
    pub demand: Option<Vec<Stated>>,
    /// The earliest wake-up.
    pub wake_at: Option<u64>,
    /// The earliest one by wall time.
    pub wake_at_wall: Option<u64>,
    /// Notes, in order.
    pub notes: Vec<(u64, String)>,
    /// Answers, by call.
    pub replies: Vec<(u64, Result<String, String>)>,
    /// Messages to tasks, in order.
    pub sent: Vec<(u64, String)>,
    /// Lines of the log.
    pub log: Vec<(u32, String)>,
    /// Whether the turn exceeded its limits. This is then the part that the kernel accepts, and a
    /// new instance runs the next turn immediately. If that part is empty, the turn is aborted.
    pub is_full: bool,
}

/// An operation, which is committed together with its group.
#[derive(Debug)]
enum Operation {
    Launch(Launched),
    Kill(u64, u32),
    Forget(u64),
    Status(Said),
    Good(u64, u64),
    /// With the bytes of its reason.
    Quarantine(u64, u64, usize),
    Note(u64, String),
    Reply(u64, Result<String, String>),
    Send(u64, String),
    Pair(String, Option<Vec<u8>>),
}

impl Operation {
    /// Its size, by the kernel's rule.
    fn bytes(&self) -> u64 {
        let (row, texts) = match self {
            Self::Launch(_) => (Row::Launch, 0),
            Self::Kill(..) => (Row::Kill, 0),
            Self::Forget(_) => (Row::Forget, 0),
            Self::Status(said) => (Row::SetStatus, said.reason.len() + said.message.len()),
            Self::Good(..) => (Row::SetGoodGeneration, 0),
            Self::Quarantine(.., reason) => (Row::Quarantine, *reason),
            Self::Note(_, text) | Self::Reply(_, Ok(text) | Err(text)) | Self::Send(_, text) => {
                (Row::Note, text.len())
            }
            Self::Pair(key, value) => {
                let value = value.as_ref().map_or(0, Vec::len);
                (Row::Write, key.len() + value)
            }
        };
        bytes_of(row, texts)
    }
}

fn bytes_of(row: Row, texts: usize) -> u64 {
    let price = PRICES.get(row as usize).copied().unwrap_or(0);
    u64::from(price).saturating_add(u64::try_from(texts).unwrap_or(u64::MAX))
}

/// A turn's operations so far, as the kernel counts them.
#[derive(Debug, Default)]
struct Noted {
    recorded: Vec<(u32, Operation)>,
    bytes: u64,
    operations: u32,
    /// The groups that have a recorded operation, and those that have a dropped one.
    groups: BTreeSet<u32>,
    cut: BTreeSet<u32>,
    is_full: bool,
}

impl Noted {
    /// Counts an operation against the limits, and returns whether it is recorded.
    fn takes(&mut self, group: u32, bytes: u64, operations: u32, most: u64) -> bool {
        let said = self.bytes.saturating_add(bytes);
        let asked = self.operations.saturating_add(operations);
        if !self.is_full && said <= most && asked <= OPERATIONS {
            (self.bytes, self.operations) = (said, asked);
            self.groups.insert(group);
            return true;
        }
        self.is_full = true;
        if group != 0 && self.groups.contains(&group) {
            self.cut.insert(group);
        }
        false
    }

    /// The committed operations, by group. A full turn loses incomplete groups and lone writes.
    fn into_whole(mut self) -> impl Iterator<Item = Operation> {
        self.recorded.sort_by_key(|(group, _)| *group);
        let (is_full, cut) = (self.is_full, self.cut);
        let counts = move |(group, operation): &(u32, Operation)| {
            let is_alone = *group == 0 && matches!(operation, Operation::Pair(..));
            !(cut.contains(group) || is_full && is_alone)
        };
        let recorded = self.recorded.into_iter().filter(counts);
        recorded.map(|(_, operation)| operation)
    }
}

/// The kernel's side of the scheduler API, in memory. The tables hold what the next call sees.
#[derive(Debug, Default)]
pub struct Stage {
    /// Rows of the next call.
    pub workloads: Vec<Workload>,
    /// Rows of the next call; the flag says that the kernel has forgotten the task.
    pub tasks: Vec<(Task, bool)>,
    /// Rows of the next call.
    pub agents: Vec<Agent>,
    /// Offers of the next call.
    pub offers: Vec<Offer>,
    /// Refusals of the next call.
    pub refusals: Vec<Refusal>,
    /// The pending calls of the next turn.
    pub calls: Vec<Call>,
    /// The messages from tasks for the next turn.
    pub messages: Vec<Message>,
    /// Specifications by workload and generation.
    pub specs: BTreeMap<(u64, u64), String>,
    /// Names by workload.
    pub names: BTreeMap<u64, String>,
    /// The slots that have volumes, by workload, each with the agent that has them.
    pub volumes: BTreeMap<u64, BTreeMap<u32, Option<u32>>>,
    /// The eligible agents, each with whether it accepts tasks now.
    pub suitable: BTreeMap<u32, bool>,
    /// What is free of each gpu of an agent, in thousandths; their ids count from 0.
    pub gpus: BTreeMap<u32, Vec<u64>>,
    /// How tasks ended, by task.
    pub ends: BTreeMap<u64, String>,
    /// The tasks that can receive no message. Sending one is refused, with its group.
    pub deaf: BTreeSet<u64>,
    /// Where tasks can be reached.
    pub endpoints: Vec<Endpoint>,
    /// `spec.config` of the framework; empty: null.
    pub config: String,
    /// Wall time of the next call, in ms since 1970.
    pub wall: u64,
    /// The byte limit of a turn; the kernel's by default.
    pub turn_bytes: TurnBytes,
    /// Bytes of the state that count as used besides its entries, so that a test can fill it.
    pub ballast: u64,
    pairs: RefCell<BTreeMap<String, Vec<u8>>>,
    held: RefCell<BTreeMap<u64, Stated>>,
    /// The agents that the next rows of demand name, by their keys.
    named: RefCell<BTreeMap<u64, u32>>,
    /// Among how many agents these rows want to choose, by their keys.
    choosing: RefCell<BTreeMap<u64, u32>>,
    /// The gangs among these rows.
    together: RefCell<BTreeMap<u64, Together>>,
    /// The rows that must not preempt.
    sparing: RefCell<BTreeSet<u64>>,
    asked: RefCell<Asked>,
    noted: RefCell<Noted>,
    /// The variables of the next launches, by their index.
    environments: RefCell<BTreeMap<u32, BTreeMap<String, String>>>,
    /// Their resources, by the same index.
    sizes: RefCell<BTreeMap<u32, BTreeMap<String, u64>>>,
    /// The last status of each workload. Repeating it costs nothing.
    told: RefCell<BTreeMap<u64, Said>>,
}

impl Stage {
    /// Ends a turn: returns its committed operations, and clears the tables.
    pub fn take(&mut self) -> Asked {
        self.workloads.clear();
        self.tasks.clear();
        self.agents.clear();
        self.offers.clear();
        self.refusals.clear();
        self.calls.clear();
        self.messages.clear();
        let mut asked = std::mem::take(self.asked.get_mut());
        let noted = std::mem::take(self.noted.get_mut());
        asked.is_full = noted.is_full;
        let (pairs, told) = (self.pairs.get_mut(), self.told.get_mut());
        for operation in noted.into_whole() {
            match operation {
                Operation::Launch(launch) => asked.launches.push(launch),
                Operation::Kill(task, reason) => asked.kills.push((task, reason)),
                Operation::Forget(task) => asked.forgets.push(task),
                Operation::Status(said) => {
                    told.insert(said.workload, said.clone());
                    asked.statuses.push(said);
                }
                Operation::Good(workload, generation) => asked.good.push((workload, generation)),
                Operation::Quarantine(workload, generation, _) => {
                    asked.quarantined.push((workload, generation));
                }
                Operation::Note(workload, text) => asked.notes.push((workload, text)),
                Operation::Reply(call, answer) => asked.replies.push((call, answer)),
                Operation::Send(task, body) => asked.sent.push((task, body)),
                Operation::Pair(key, Some(value)) => drop(pairs.insert(key, value)),
                Operation::Pair(key, None) => drop(pairs.remove(&key)),
            }
        }
        asked
    }

    /// An entry of the seat's state, including the turn's writes.
    pub fn pair(&self, key: &str) -> Option<Vec<u8>> {
        let noted = self.noted.borrow();
        let mut writes = noted.recorded.iter().rev();
        let written = writes.find_map(|(_, operation)| match operation {
            Operation::Pair(own, value) if own == key => Some(value.clone()),
            _ => None,
        });
        written.unwrap_or_else(|| self.pairs.borrow().get(key).cloned())
    }

    /// All keys of the state, including the turn's writes.
    fn keys(&self) -> BTreeSet<String> {
        let mut keys: BTreeSet<String> = self.pairs.borrow().keys().cloned().collect();
        for (_, operation) in &self.noted.borrow().recorded {
            match operation {
                Operation::Pair(key, Some(_)) => drop(keys.insert(key.clone())),
                Operation::Pair(key, None) => drop(keys.remove(key)),
                _ => {}
            }
        }
        keys
    }

    fn record(&self, group: u32, operation: Operation) {
        let mut noted = self.noted.borrow_mut();
        let operations = u32::from(!matches!(operation, Operation::Pair(..)));
        if noted.takes(group, operation.bytes(), operations, self.turn_bytes.0) {
            noted.recorded.push((group, operation));
        }
    }
}

impl Stage {
    /// The rows of these columns, with the options that preceded them.
    fn rows_of(&self, columns: &DemandColumns) -> Vec<Stated> {
        let (mut agents, mut choices) = (self.named.take(), self.choosing.take());
        let (mut together, mut sparing) = (self.together.take(), self.sparing.take());
        let names = columns.key.iter().zip(&columns.workload);
        let what = columns.generation.iter().zip(&columns.template);
        let operation = columns.count.iter().zip(&columns.placement);
        let rows = names.zip(what).zip(operation);
        rows.map(
            |(((key, workload), (generation, template)), (count, placement))| Stated {
                key: *key,
                workload: *workload,
                generation: *generation,
                template: *template,
                count: *count,
                placement: *placement,
                agent: agents.remove(key),
                choices: choices.remove(key).unwrap_or(0),
                together: together.remove(key),
                spares_others: sparing.remove(key),
            },
        )
        .collect()
    }

    /// Records the rows that fit the budget.
    fn change_rows(&self, rows: impl IntoIterator<Item = Stated>) {
        let (mut held, mut noted) = (self.held.borrow_mut(), self.noted.borrow_mut());
        for row in rows {
            if !noted.takes(0, row.bytes(), 0, self.turn_bytes.0) {
                break;
            }
            match row.count {
                0 => held.remove(&row.key),
                _ => held.insert(row.key, row),
            };
        }
        self.asked.borrow_mut().demand = Some(held.values().copied().collect());
    }

    /// Replaces the whole demand, or only the rows that differ if it exceeds the budget.
    fn replace_rows(&self, rows: Vec<Stated>) {
        let bytes: u64 = rows.iter().map(Stated::bytes).sum();
        let held: BTreeMap<u64, Stated> = self.held.borrow().clone();
        if bytes <= self.bytes_left() {
            self.held.borrow_mut().clear();
            self.change_rows(rows);
            return;
        }
        let keys: BTreeSet<u64> = rows.iter().map(|row| row.key).collect();
        let over = held.values().filter(|row| !keys.contains(&row.key));
        let over = over.map(|row| Stated { count: 0, ..*row });
        let differs = rows.iter().filter(|row| held.get(&row.key) != Some(row));
        self.change_rows(over.chain(differs.copied()));
    }
}

impl Stated {
    /// Its size, by the kernel's rule.
    fn bytes(&self) -> u64 {
        let together = self.together.map_or(0, |_| bytes_of(Row::Write, 0));
        bytes_of(Row::Demand, 0).saturating_add(together)
    }
}

fn page_of<T>(rows: &[T], page: u32) -> &[T] {
    if page == 0 { rows } else { &[] }
}

impl SchedulerApi for Stage {
    fn workloads(&self, page: u32) -> WorkloadColumns {
        of_workloads(page_of(&self.workloads, page))
    }
    fn workload_spec(&self, workload: u64, generation: u64) -> Option<String> {
        self.specs.get(&(workload, generation)).cloned()
    }
    fn workload_name(&self, workload: u64) -> Option<String> {
        self.names.get(&workload).cloned()
    }
    fn tasks(&self, page: u32) -> TaskColumns {
        of_tasks(page_of(&self.tasks, page))
    }
    fn task_deadlines(&self, page: u32) -> Vec<u64> {
        let rows = page_of(&self.tasks, page).iter();
        rows.map(|(row, _)| row.deadline.unwrap_or(0)).collect()
    }
    fn task_end(&self, task: u64) -> Option<String> {
        self.ends.get(&task).cloned()
    }
    fn task_endpoints(&self, task: &[u64]) -> EndpointColumns {
        let of_task = |task: &u64| {
            let task = *task;
            self.endpoints.iter().filter(move |row| row.task == task)
        };
        let rows: Vec<&Endpoint> = task.iter().flat_map(of_task).collect();
        of_endpoints(&rows)
    }
    fn agents(&self, page: u32) -> AgentColumns {
        of_agents(page_of(&self.agents, page))
    }
    fn agent_attributes(&self, _agent: u32) -> Option<Vec<(String, String)>> {
        None
    }
    fn resource_names(&self) -> Vec<String> {
        let names = self.agents.iter().flat_map(|row| row.others.keys());
        let names: BTreeSet<&String> = names.collect();
        names.into_iter().cloned().collect()
    }
    fn agent_resource(&self, page: u32, place: u32) -> ResourceColumns {
        let names = self.resource_names();
        let name = usize::try_from(place).ok().and_then(|at| names.get(at));
        name.map_or_else(
            || of_resource(&[], ""),
            |name| of_resource(page_of(&self.agents, page), name),
        )
    }
    fn agent_devices(&self, agent: &[u32], name: &str) -> DeviceColumns {
        of_devices(&self.gpus, agent, name).0
    }
    fn agent_device_ids(&self, agent: &[u32], name: &str) -> Vec<String> {
        of_devices(&self.gpus, agent, name).1
    }
    fn volumes(&self, workload: u64, _: u64, _: u32, page: u32) -> VolumeColumns {
        let slots = self.volumes.get(&workload).filter(|_| page == 0);
        let slots = || slots.into_iter().flatten();
        VolumeColumns {
            slot: slots().map(|(slot, _)| *slot).collect(),
            agent: slots().map(|(_, agent)| agent.unwrap_or(0)).collect(),
        }
    }
    fn suitable_agents(&self, _: u64, _: u64, _: u32, after: u32) -> SuitableColumns {
        let rows = self.suitable.range(after.saturating_add(1)..);
        let (agent, suitable_flags) = rows.map(|(id, is)| (*id, u32::from(*is))).unzip();
        SuitableColumns {
            agent,
            suitable_flags,
        }
    }
    fn offers(&self, page: u32) -> OfferColumns {
        of_offers(page_of(&self.offers, page))
    }
    fn offer_demands(&self, page: u32) -> OfferDemandColumns {
        of_offer_demands(page_of(&self.offers, page))
    }
    fn refusals(&self, page: u32) -> RefusalColumns {
        of_refusals(page_of(&self.refusals, page))
    }
    fn refusal_details(&self, page: u32) -> RefusalDetailColumns {
        of_refusal_details(page_of(&self.refusals, page))
    }
    fn calls(&self, page: u32) -> CallColumns {
        of_calls(page_of(&self.calls, page))
    }
    fn call_arguments(&self, call: u64) -> Option<String> {
        let mut calls = self.calls.iter();
        let found = calls.find(|row| row.id == call);
        found.map(|row| row.arguments.to_string())
    }
    fn messages(&self, page: u32) -> MessageColumns {
        of_messages(page_of(&self.messages, page))
    }
    fn config(&self) -> String {
        if self.config.is_empty() {
            "null".to_owned()
        } else {
            self.config.clone()
        }
    }
    fn launch(&self, columns: &LaunchColumns) {
        let names = columns.group.iter().zip(&columns.workload);
        let what = columns.generation.iter().zip(&columns.template);
        let rest = columns.slot.iter().zip(&columns.offer);
        let (mut environments, mut sizes) = (self.environments.take(), self.sizes.take());
        for (row, (((group, workload), (generation, template)), (slot, offer))) in
            (0_u32..).zip(names.zip(what).zip(rest))
        {
            let launched = Launched {
                group: *group,
                workload: *workload,
                generation: *generation,
                template: *template,
                slot: *slot,
                offer: *offer,
                environment: environments.remove(&row).unwrap_or_default(),
                resources: sizes.remove(&row).unwrap_or_default(),
            };
            self.record(*group, Operation::Launch(launched));
        }
    }
    fn launch_environment(&self, columns: &EnvironmentColumns) {
        let variables = columns.name.iter().zip(&columns.value);
        for (row, (name, value)) in columns.row.iter().zip(variables) {
            let bytes = bytes_of(Row::Write, name.len() + value.len());
            let mut noted = self.noted.borrow_mut();
            if !noted.takes(0, bytes, 0, self.turn_bytes.0) {
                break;
            }
            let mut environments = self.environments.borrow_mut();
            let environment = environments.entry(*row).or_default();
            environment.insert(name.clone(), value.clone());
        }
    }
    fn launch_resources(&self, columns: &SizeColumns) {
        let amounts = columns.name.iter().zip(&columns.amount);
        for (row, (name, amount)) in columns.row.iter().zip(amounts) {
            let bytes = bytes_of(Row::Write, name.len());
            let mut noted = self.noted.borrow_mut();
            if !noted.takes(0, bytes, 0, self.turn_bytes.0) {
                break;
            }
            let mut sizes = self.sizes.borrow_mut();
            sizes.entry(*row).or_default().insert(name.clone(), *amount);
        }
    }
    fn kill(&self, group: &[u32], task: &[u64], reason: &[u32]) {
        for ((group, task), reason) in group.iter().zip(task).zip(reason) {
            self.record(*group, Operation::Kill(*task, *reason));
        }
    }
    fn forget(&self, group: &[u32], task: &[u64]) {
        for (group, task) in group.iter().zip(task) {
            self.record(*group, Operation::Forget(*task));
        }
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
        let said = Said {
            workload,
            generation,
            health,
            rollout,
            reason: reason.to_owned(),
            message: message.to_owned(),
        };
        if self.told.borrow().get(&workload) == Some(&said) {
            self.noted
                .borrow_mut()
                .recorded
                .push((0, Operation::Status(said)));
        } else {
            self.record(group, Operation::Status(said));
        }
    }
    fn set_good_generation(&self, group: u32, workload: u64, generation: u64) {
        self.record(group, Operation::Good(workload, generation));
    }
    fn quarantine(&self, group: u32, workload: u64, generation: u64, reason: &str) {
        self.record(
            group,
            Operation::Quarantine(workload, generation, reason.len()),
        );
    }
    fn reply(&self, group: u32, call: u64, answer: Result<&str, &str>) {
        let answer = answer.map(str::to_owned).map_err(str::to_owned);
        self.record(group, Operation::Reply(call, answer));
    }
    fn send(&self, group: u32, task: u64, body: &str) {
        if !self.deaf.contains(&task) {
            self.record(group, Operation::Send(task, body.to_owned()));
        } else if group != 0 {
            self.noted.borrow_mut().cut.insert(group);
        }
    }
    fn demand(&self, columns: &DemandColumns) {
        let rows = self.rows_of(columns);
        self.replace_rows(rows);
    }
    fn change_demand(&self, columns: &DemandColumns) {
        let rows = self.rows_of(columns);
        self.change_rows(rows);
    }
    fn demand_agent(&self, key: &[u64], agent: &[u32]) {
        let named = key.iter().copied().zip(agent.iter().copied());
        self.named.borrow_mut().extend(named);
    }
    fn demand_choices(&self, key: &[u64], most: &[u32]) {
        let choosing = key.iter().copied().zip(most.iter().copied());
        self.choosing.borrow_mut().extend(choosing);
    }
    fn demand_together(&self, key: &[u64], min: &[u32], until: &[u64]) {
        let together = min.iter().zip(until).map(|(min, until)| Together {
            min: *min,
            until: *until,
        });
        let together = key.iter().copied().zip(together);
        self.together.borrow_mut().extend(together);
    }
    fn demand_sparing(&self, key: &[u64]) {
        self.sparing.borrow_mut().extend(key);
    }
    fn bytes_left(&self) -> u64 {
        let noted = self.noted.borrow();
        match noted.is_full {
            true => 0,
            false => self.turn_bytes.0.saturating_sub(noted.bytes),
        }
    }
    fn operations_left(&self) -> u32 {
        let noted = self.noted.borrow();
        match noted.is_full {
            true => 0,
            false => OPERATIONS.saturating_sub(noted.operations),
        }
    }
    fn prices(&self) -> Vec<u32> {
        PRICES.to_vec()
    }
    fn wake_at(&self, at: u64) {
        let mut asked = self.asked.borrow_mut();
        asked.wake_at = Some(asked.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
    fn wake_at_wall(&self, at: u64) {
        let mut asked = self.asked.borrow_mut();
        asked.wake_at_wall = Some(asked.wake_at_wall.map_or(at, |earlier| earlier.min(at)));
    }
    fn note(&self, workload: u64, text: &str) {
        self.record(0, Operation::Note(workload, text.to_owned()));
    }
    fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.pair(key)
    }
    fn set(&self, group: u32, key: &str, value: &[u8]) {
        self.record(group, Operation::Pair(key.to_owned(), Some(value.to_vec())));
    }
    fn delete(&self, group: u32, key: &str) {
        self.record(group, Operation::Pair(key.to_owned(), None));
    }
    fn state_left(&self) -> u64 {
        let size = |key: &String| key.len() + self.pair(key).map_or(0, |value| value.len());
        let held: usize = self.keys().iter().map(size).sum();
        let most = STATE.saturating_sub(self.ballast);
        most.saturating_sub(u64::try_from(held).unwrap_or(u64::MAX))
    }
    fn list(&self, prefix: &str, after: &str) -> Vec<String> {
        let keys = self.keys().into_iter();
        keys.filter(|key| key.starts_with(prefix) && key.as_str() > after)
            .take(1024)
            .collect()
    }
    fn wall(&self) -> u64 {
        self.wall
    }
    fn limits(&self) -> Vec<(String, u64)> {
        limits::all(self.turn_bytes)
    }
    fn log(&self, level: u32, line: &str) {
        self.asked.borrow_mut().log.push((level, line.to_owned()));
    }
}
