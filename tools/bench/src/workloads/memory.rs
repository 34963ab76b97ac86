//! `memory`: memory per task in a kernel's state, and how long the state is held up to be shown.
//!
//! The state is made as a member makes it, by applying commands: agents, workloads, turns that
//! launch, statuses until every task runs. After each entry it is published as a member publishes
//! it: others hold a clone, and the one before is let go. Then the built-in scheduler takes the
//! first turn of a new leader, on a fresh instance. Then a clone is kept, as a snapshot that is
//! being written keeps it, while a tenth of the tasks change. Memory is what the process holds,
//! minus what it held without tasks.

use std::time::{Duration, Instant};

use crate::{Bar, Crowd, Measure, Options, Plot, Report, Series, memory, peak_memory};
use anyhow::{Context, Result};
use kelson_model::id::{Digest, TaskId};
use kelson_model::task::TaskState;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_scheduler_api::{Op, SchedulerHost};
use kelson_scheduling::round::{RoundMemory, plan_round};
use kelson_state::State;

/// Tasks whose statuses are made at a time.
const AT_A_TIME: u64 = 50_000;
/// How long a call of the scheduler may take.
const GUARD: Duration = Duration::from_secs(600);

pub(super) fn main() -> Result<()> {
    let options = Options::from_arguments()?;
    let tasks: u64 = options.pick(1_000_000, 100_000);
    let scratch = options.scratch()?;
    let cache = tempfile::tempdir_in(&scratch)?;
    let mut config = HostConfig::new(cache.path());
    config.turn_cpu_limit = GUARD;
    config.restore_cpu_limit = GUARD;
    let host = WasmHost::new(config)?;
    let component = kelson_plugins_bundle::component("service").context("no service")?;
    let digest = Digest::of(component);
    let description = host.load(&digest, component, &Crowd::limits())?;
    let workloads = 1000;
    let mut crowd = Crowd::new(5000, workloads, tasks / workloads, digest, description)?;
    let empty = held()?;
    let per_task = |what: &str| -> Result<Measure> {
        let mut series = Series::default();
        series.push_value(held()?.saturating_sub(empty) as f64 / tasks as f64);
        Ok(Measure::of_unit(what, "B", &series))
    };
    let mut shown = Shown::default();
    let begun = Instant::now();
    crowd.launch(tasks, |state| shown.publish(state))?;
    let launched = begun.elapsed();
    let begun = Instant::now();
    for (sequence, state) in [(1, TaskState::Starting), (2, TaskState::Running)] {
        report_states(&mut crowd, tasks, 1, sequence, state, &mut shown)?;
    }
    let elapsed = begun.elapsed();
    let running = per_task("a running task")?;

    // As a new leader: everything is news to a seat that has no instance yet.
    let now = crowd.state.time;
    let mut rounds = RoundMemory::default();
    let begun = Instant::now();
    let round = plan_round(&crowd.state, &mut rounds, now);
    let planned = begun.elapsed();
    let begun = Instant::now();
    for turn in round.turns {
        let outcome = host.turn(&turn.request)?;
        let moves = |op: &Op| matches!(op, Op::Launch { .. } | Op::Kill { .. });
        let mut operations = outcome.operations.iter();
        let moved = operations.find(|operation| moves(&operation.op));
        anyhow::ensure!(moved.is_none(), "all runs, and {moved:?} is asked for");
        rounds.turn_succeeded(&turn, &crowd.state);
    }
    let restored = begun.elapsed();
    let with_guest = per_task("the same with the scheduler's instance")?;

    let snapshot = crowd.state.clone();
    report_states(&mut crowd, tasks, 10, 3, TaskState::Running, &mut shown)?;
    let beside = per_task("the same while a snapshot is written and a tenth changes")?;
    let begun = Instant::now();
    drop(snapshot);
    let dropped = begun.elapsed();
    let index = crowd.state.index;
    let begun = Instant::now();
    let changed = crowd.state.changed_since(index).map(|rows| rows.len());
    let asked = begun.elapsed();
    anyhow::ensure!(changed == Some(0), "nothing has changed since");

    let what = format!(
        "{tasks} tasks of 1,000 workloads on 5,000 agents, in the state of a member, and the built-in scheduler's instance; no log, no agents"
    );
    let once = |name: &str, took: Duration| {
        let mut series = Series::default();
        series.push(took);
        Measure::of(name, &series)
    };
    let mut each = Series::default();
    each.push(launched / u32::try_from(tasks)?);
    let mut status = Series::default();
    status.push(elapsed / u32::try_from(2 * tasks)?);
    let mut report = Report::new("memory", what, options);
    let mut most = Series::default();
    let peak = peak_memory(std::process::id()).context("no peak")?;
    most.push_value(peak.saturating_sub(empty) as f64 / tasks as f64);
    report.measures = vec![
        running.p50_at_most(1024.0),
        with_guest.p50_at_most(1024.0),
        beside.p50_at_most(1024.0),
        Measure::of_unit("peak", "B", &most).p50_at_most(1024.0),
    ];
    report.breakdown = vec![
        Measure::of("a launch, applied", &each),
        Measure::of("a status, applied", &status),
        Measure::of("publishing the state after an entry", &shown.took),
        once("the first round of a new leader, planned", planned),
        once("its turn, on a fresh instance", restored),
        once("dropping a snapshot's clone", dropped),
        once("diffing an unchanged state", asked),
    ];
    report.peak_memory = Some(peak);
    let bars: Vec<Bar> = report.measures.iter().map(Bar::from).collect();
    let plot = Plot::new(
        &format!("memory: {tasks} tasks"),
        "bar: bytes per task; red: goal of the whole kernel",
    )
    .bars("memory per task", "B", &bars);
    report.publish(&plot)
}

fn held() -> Result<u64> {
    memory().context("the system does not say how much memory is held")
}

/// Every `step`th task gets an update.
fn report_states(
    crowd: &mut Crowd,
    tasks: u64,
    step: u64,
    sequence: u64,
    state: TaskState,
    shown: &mut Shown,
) -> Result<()> {
    for first in (1..=tasks).step_by(usize::try_from(AT_A_TIME)?) {
        let ids = first..=tasks.min(first + AT_A_TIME - 1);
        let ids = ids.filter(|id| id % step == 0).map(TaskId);
        crowd.report_states(ids, sequence, state, |state| shown.publish(state))?;
    }
    Ok(())
}

/// The published state.
#[derive(Default)]
struct Shown {
    state: State,
    took: Series,
}

impl Shown {
    fn publish(&mut self, state: &State) {
        let begun = Instant::now();
        self.state = state.clone();
        self.took.push(begun.elapsed());
    }
}
