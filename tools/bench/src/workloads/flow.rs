//! `flow`: what a task costs a kernel on its way from demand to running, by stage.
//!
//! All in this process and on one thread, without log, agents or network: rounds are planned, the
//! built-in scheduler takes its turns, each entry is written, read and applied as a member does it
//! and its state is published; then agents report each task as starting, and as running. After each
//! entry the reconciler processes the changes, as it does in every cluster. The cost of a client
//! that watches all tasks is measured separately, since it is optional. Only processor time counts,
//! so a busy host has little effect. Connections and syncs come on top: `c1m` includes them. The
//! reference, in the same run: the same with the scheduler compiled natively, without a sandbox.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Duration;

use crate::{Bar, Crowd, Measure, Native, Options, Plot, Report, Series, cpu_time, peak_memory};
use anyhow::{Context, Result, bail, ensure};
use kelson_model::id::{AgentId, Digest, Index, TaskId};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::task::{CheckState, TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_scheduler_api::{SchedulerHost, TurnOutcome, TurnRequest};
use kelson_scheduling::round::{RoundMemory, is_no_op, plan_round};
use kelson_state::assignment::assignment;
use kelson_state::codec::{decode_entry, encode_entry};
use kelson_state::command::{AgentBatch, AgentCommand, Command, RecordStatuses, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, Reply, RowKey, State, apply_versioned, report};
use serde_json::json;

/// The number of agents whose updates share an entry.
const TOGETHER: usize = 1000;
/// The interval between steps, in cluster time.
const STEP: Millis = Millis(10);
/// The maximum number of steps without progress.
const PATIENCE: u32 = 1000;
/// How long a call of the scheduler may take.
const GUARD: Duration = Duration::from_secs(600);

/// A stage between demand and running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Round,
    Guest,
    Form,
    Apply,
    Dispatch,
    Statuses,
    Watch,
    Client,
}

impl Stage {
    const ALL: [Stage; 8] = [
        Self::Round,
        Self::Guest,
        Self::Form,
        Self::Apply,
        Self::Dispatch,
        Self::Statuses,
        Self::Watch,
        Self::Client,
    ];

    /// Its name, and its budget in µs per task; `None` for an optional stage.
    fn described(self) -> (&'static str, Option<f64>) {
        match self {
            Self::Round => ("offer generation and round bookkeeping", Some(2.0)),
            Self::Guest => ("the scheduler's turns", Some(8.0)),
            Self::Form => ("log entry encoding and decoding", Some(4.0)),
            Self::Apply => ("applying and publishing launches", Some(5.0)),
            Self::Dispatch => ("building assignments", Some(4.0)),
            Self::Statuses => ("applying and publishing two statuses", Some(12.0)),
            Self::Watch => ("reconciler change processing", Some(2.0)),
            Self::Client => ("separately, a client that watches all tasks", None),
        }
    }
}

/// The time that each stage has taken so far, and for how much.
#[derive(Debug, Default)]
struct Stages {
    taken: BTreeMap<Stage, Duration>,
    turns: u64,
    entries: u64,
}

impl Stages {
    fn time<T>(&mut self, stage: Stage, work: impl FnOnce() -> T) -> T {
        let begun = cpu_time();
        let done = work();
        *self.taken.entry(stage).or_default() += cpu_time().saturating_sub(begun);
        done
    }

    fn taken(&self, stage: Stage) -> Duration {
        self.taken.get(&stage).copied().unwrap_or_default()
    }

    /// The total time of the required stages.
    fn of_way(&self) -> Duration {
        let stages = Stage::ALL.into_iter();
        let of_way = stages.filter(|stage| stage.described().1.is_some());
        of_way.map(|stage| self.taken(stage)).sum()
    }
}

/// Takes a turn of the scheduler.
type Turns = Box<dyn FnMut(&TurnRequest) -> Result<TurnOutcome>>;

/// A kernel without its shell.
struct Flow {
    crowd: Crowd,
    scheduler: Turns,
    memory: RoundMemory,
    now: ClusterTime,
    /// The published state.
    shown: State,
    /// The entry up to which the client has received tasks.
    client_index: Index,
    stages: Stages,
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 5_000, 500),
        ("services", 200, 10),
        ("instances", 1_000, 1_000),
    ];
    let (options, [agents, services, instances]) = Options::with_sizes(sizes)?;
    let tasks = services * instances;
    let cache = tempfile::tempdir_in(options.scratch()?)?;
    let mut config = HostConfig::new(cache.path());
    config.turn_cpu_limit = GUARD;
    config.restore_cpu_limit = GUARD;
    let host = WasmHost::new(config)?;
    let component = kelson_plugins_bundle::component("service").context("no service")?;
    let digest = Digest::of(component);
    let description = host.load(&digest, component, &Crowd::limits())?;
    let run = |scheduler: Turns| -> Result<Stages> {
        let crowd = Crowd::new(
            agents as u64,
            services as u64,
            instances as u64,
            digest.clone(),
            description.clone(),
        )?;
        let mut flow = Flow::new(crowd, scheduler)?;
        flow.run(tasks)?;
        Ok(flow.stages)
    };
    let stages = run(Box::new(move |request: &TurnRequest| {
        anyhow::Ok(host.turn(request)?)
    }))?;
    let mut native = Native::default();
    let natively = run(Box::new(move |request: &TurnRequest| native.turn(request)))?;

    let what = format!(
        "{services} Services of {instances} tasks on {agents} agents; CPU time for each task; one thread, no log, no agents, no network"
    );
    let mut report = Report::new("flow", what, options);
    let each = |took: Duration| -> Series {
        let micros = took.as_secs_f64() * 1e6 / tasks as f64;
        [micros].into_iter().collect()
    };
    let reference = "total, with a native scheduler";
    let reference = Measure::of_unit(reference, "µs", &each(natively.of_way()));
    let all = Measure::of_unit("CPU time per task", "µs", &each(stages.of_way())).p50_at_most(37.0);
    let more = 100.0 * (all.p50 / reference.p50 - 1.0);
    let more = Series::from_iter([more]);
    report.measures = vec![
        all.against(&reference),
        Measure::of_unit("sandbox overhead", "%", &more).p50_at_most(5.0),
    ];
    report.reference = vec![reference];
    let by_stage = Stage::ALL.into_iter().map(|stage| {
        let (name, goal) = stage.described();
        let measure = Measure::of_unit(name, "µs", &each(stages.taken(stage)));
        match goal {
            Some(goal) => measure.p50_at_most(goal),
            None => measure,
        }
    });
    report.breakdown = by_stage.collect();
    report.details = json!({"turns": stages.turns, "entries": stages.entries});
    report.peak_memory = peak_memory(std::process::id());
    let bars: Vec<Bar> = report.breakdown.iter().map(Bar::from).collect();
    let plot = Plot::new(
        &format!("flow: {tasks} tasks"),
        "bar: CPU time for each task; red: goal",
    )
    .bars("by stage", "µs", &bars);
    report.publish(&plot)
}

impl Flow {
    fn new(mut crowd: Crowd, scheduler: Turns) -> Result<Flow> {
        let version = CLUSTER_VERSION;
        crowd.put(Command::SetClusterVersion(SetClusterVersion { version }))?;
        Ok(Flow {
            now: crowd.state.time,
            shown: crowd.state.clone(),
            client_index: crowd.state.index,
            crowd,
            scheduler,
            memory: RoundMemory::unpaced(),
            stages: Stages::default(),
        })
    }

    /// Lets rounds and agents take turns until so many tasks run.
    fn run(&mut self, tasks: usize) -> Result<()> {
        let (mut running, mut idle) = (0, 0);
        while running < tasks {
            let last = self.crowd.state.last_task;
            let turns = self.round()?;
            let started = self.start(TaskId(last.0 + 1))?;
            self.update_client();
            running += started;
            idle = if turns + started > 0 { 0 } else { idle + 1 };
            ensure!(idle < PATIENCE, "only {running} of {tasks} tasks run");
            self.now = self.now.after(STEP);
        }
        Ok(())
    }

    /// Plans a round and commits its turns; returns how many there were.
    fn round(&mut self) -> Result<usize> {
        let now = self.now;
        let round = self.stages.time(Stage::Round, || {
            plan_round(&self.crowd.state, &mut self.memory, now)
        });
        let turns = round.turns.len();
        for turn in round.turns {
            self.stages.turns += 1;
            let outcome = self
                .stages
                .time(Stage::Guest, || (self.scheduler)(&turn.request))?;
            let is_full = outcome.is_full;
            let command = self.stages.time(Stage::Round, || {
                let (state, memory) = (&self.crowd.state, &mut self.memory);
                memory.record_outcome(&turn, &outcome);
                if is_no_op(state, &turn.request.seat, &outcome, now) {
                    memory.turn_succeeded(&turn, state);
                    return None;
                }
                Some(turn.commit(outcome, memory))
            });
            let Some(command) = command else {
                continue;
            };
            let reply = self.carry(command, Stage::Apply)?;
            self.stages.time(Stage::Round, || {
                let (state, memory) = (&self.crowd.state, &mut self.memory);
                memory.turn_committed(&turn, state, is_full, &reply, now);
            });
        }
        Ok(turns)
    }

    /// Sends agents the tasks from this one on, and starts them; returns how many there are.
    fn start(&mut self, first: TaskId) -> Result<usize> {
        let state = &self.shown;
        self.stages.time(Stage::Dispatch, || {
            for task in state.tasks.since(first) {
                black_box(assignment(state, task));
            }
        });
        let mut by_agent: BTreeMap<AgentId, Vec<TaskId>> = BTreeMap::new();
        for task in state.tasks.since(first) {
            by_agent.entry(task.agent()).or_default().push(task.id());
        }
        for (sequence, stands) in [(1, TaskState::Starting), (2, TaskState::Running)] {
            let reported = by_agent.iter().map(|(agent, tasks)| {
                let statuses = tasks.iter().map(|task| status(*task, sequence, stands));
                AgentCommand::Statuses(RecordStatuses {
                    agent: *agent,
                    incarnation: 1,
                    statuses: statuses.collect(),
                })
            });
            let reported: Vec<AgentCommand> = reported.collect();
            for commands in reported.chunks(TOGETHER) {
                let commands = commands.to_vec();
                self.carry(
                    Command::AgentBatch(AgentBatch { commands }),
                    Stage::Statuses,
                )?;
            }
        }
        Ok(by_agent.values().map(Vec::len).sum())
    }

    /// Builds the rows of all tasks that have changed since the client's last batch. That happens
    /// once in a step and not after each entry: a watch pauses after a large batch, and coalesces
    /// the changes meanwhile.
    fn update_client(&mut self) {
        let state = &self.shown;
        self.stages.time(Stage::Client, || {
            for key in state.changed_since(self.client_index).unwrap_or_default() {
                if let RowKey::Task(id) = key
                    && let Some(task) = state.tasks.get(id)
                {
                    let row = report::task_row(state, task);
                    let _ = black_box(serde_json::to_string(&row));
                }
            }
        });
        self.client_index = state.index;
    }

    /// Has a command written as an entry, read, applied and shown, as a member does it.
    fn carry(&mut self, command: Command, applied: Stage) -> Result<Reply> {
        self.stages.entries += 1;
        let index = Index(self.crowd.state.index.0 + 1);
        let entry = Entry {
            principal: Principal::kernel(),
            at: self.now,
            wall: WallTime(self.now.0),
            term: 1,
            client: None,
            since: None,
            asked: None,
            command,
        };
        let read = self.stages.time(Stage::Form, || {
            let bytes = encode_entry(&entry, CLUSTER_VERSION)?;
            decode_entry(&bytes)
        })?;
        let before = self.shown.index;
        let reply = self.stages.time(applied, || {
            let reply = apply_versioned(&mut self.crowd.state, index, &read.entry, read.since);
            self.shown = self.crowd.state.clone();
            reply
        });
        if let Reply::Void { reason } = &reply {
            bail!("a turn was aborted: {reason}");
        }
        if let Reply::Refused(refusal) = &reply {
            bail!("{refusal}");
        }
        self.stages.time(Stage::Watch, || {
            for key in self.shown.changed_since(before).unwrap_or_default() {
                if let RowKey::Task(id) = key
                    && let Some(task) = self.shown.tasks.get(id)
                {
                    let (workload, slot) = (task.workload(), task.slot());
                    black_box(
                        self.shown
                            .tasks_of_manually_stopped_slot(workload, slot)
                            .count(),
                    );
                }
            }
        });
        Ok(reply)
    }
}

fn status(task: TaskId, sequence: u64, state: TaskState) -> TaskStatus {
    let is_running = state == TaskState::Running;
    TaskStatus {
        task,
        sequence,
        state,
        health: if is_running {
            CheckState::Healthy
        } else {
            CheckState::Unknown
        },
        ready: is_running,
        pid: is_running.then_some(4711),
        started_at: None,
        healthy_for: 0,
        exit: None,
        isolation: String::new(),
        message: String::new(),
        restarts: None,
    }
}
