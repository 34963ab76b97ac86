//! `fail-over`: three members serve 40,000 agents with 400,000 tasks of 200 seats, and the leader
//! is killed; how long until a change is answered, a task is placed, and all agents are attached.
//! Before that, half an hour of full load without faults must cause no election.
//!
//! Three `kelson kernel` processes on loopback, over TLS, each with a log of its own on the same
//! disk, and simulated agents in this process. Once the killed process is gone, a surviving member
//! is asked for one more task of one seat; the request waits there for the next leader. A watch at
//! the same member reports when the task is placed. The killed member returns before the next
//! round. The reference, in the same run: a change while all members are up.

use std::time::Duration;

use anyhow::Result;
use kelson_load_generator::Plan;
use serde_json::json;

use crate::leader_kills::{Cluster, Found, MEMBERS};
use crate::{Bar, Histogram, Measure, Options, Plot, Report, Series, peak_memory};

/// Tasks of one Service.
const TASKS: usize = 100;

pub(super) fn main() -> Result<()> {
    let (options, [agents, connections, tasks, seats, seconds, kills]) = Options::with_sizes([
        ("agents", 40_000, 1_000),
        ("connections", 2_000, 50),
        ("tasks", 400_000, 5_000),
        ("seats", 200, 5),
        ("seconds", 1_800, 5),
        ("kills", 20, 2),
    ])?;
    let plan = Plan::new(agents, agents / connections.max(1));
    let mut cluster = Cluster::start(options, plan, seats, TASKS)?;
    let raised = cluster.raise(tasks, kills)?;
    let placed = cluster.tally();
    eprintln!(
        "{tasks} tasks run after {raised:?}; {} leases have lapsed",
        placed.lapsed
    );

    let elections = cluster.burden(tasks, Duration::from_secs(u64::try_from(seconds)?))?;
    let loaded = cluster.tally();
    let replaced = loaded.started - placed.started;
    eprintln!(
        "{elections} elections in {seconds} s of full load, in which {replaced} tasks started; {} leases have lapsed",
        loaded.lapsed
    );

    let mut found = Found::default();
    let peak_of = |cluster: &Cluster| {
        let members = (0..MEMBERS).filter_map(|member| cluster.members.pid(member));
        members.filter_map(peak_memory).max()
    };
    let mut peak = None;
    for round in 0..kills {
        // A killed member takes its peak with it.
        peak = peak.max(peak_of(&cluster));
        cluster.kill(round, &mut found)?;
    }
    cluster.members.settle()?;
    let peak_memory = peak.max(peak_of(&cluster));
    let tally = cluster.tally();

    let reference = Measure::of(
        "a write through a follower, without failure",
        &found.unloaded,
    );
    let what = format!(
        "{MEMBERS} members as processes on loopback, {agents} simulated agents on {connections} connections, {tasks} tasks of {seats} seats; {seconds} s of full load, then the leader is killed {kills} times with SIGKILL; peak memory is of one member"
    );
    let mut report = Report::new("fail-over", what, options);
    report.measures = vec![
        Measure::of(
            "leader failure to the next acknowledged write",
            &found.answered,
        )
        .p99_at_most(1_000.0)
        .against(&reference),
        Measure::of("to the first new placement", &found.placed).p99_at_most(1_000.0),
        Measure::of("to all agents attached", &found.attached).p99_at_most(5_000.0),
    ];
    let elections: Series = [elections].into_iter().collect();
    report.breakdown = vec![
        Measure::of("to each agent's reattachment", &found.agents),
        Measure::of_unit("under full load, without failure", "elections", &elections)
            .p50_at_most(0.0),
    ];
    report.reference = vec![reference];
    let bars: Vec<Bar> = report.measures.iter().map(Bar::from).collect();
    let expired = Series::from_iter([tally.lapsed as f64]);
    let expired = Measure::of_unit("expired", "leases", &expired);
    report.measures.push(expired.p50_at_most(0.0));
    report.peak_memory = peak_memory;
    report.details = json!({
        "attachedInMs": cluster.attached.as_millis(),
        "tasksRunAfterMs": raised.as_millis(),
        "attachesAfterEachKill": found.moved,
        "leasesThatLapsed": tally.lapsed,
        "leasesThatLapsedBeforeAnyKill": loaded.lapsed,
        "tasksThatStartedUnderFullLoad": replaced,
        "tasksThatWereStarted": tally.started,
    });
    let title = format!("fail-over: {agents} agents, {tasks} tasks, {kills} kills");
    let mut plot = Plot::new(&title, "ms from the kill").bars("until", "ms", &bars);
    for (title, series) in [
        ("the first new placement, each kill", &found.placed),
        ("all agents attached, each kill", &found.attached),
    ] {
        plot = plot.histogram(&Histogram {
            title: title.to_owned(),
            unit: "ms".to_owned(),
            values: series.values().to_vec(),
            marks: Vec::new(),
        });
    }
    report.publish(&plot)
}
