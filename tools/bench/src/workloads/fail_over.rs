//! `fail-over`: three members serve 40,000 agents with 400,000 tasks of 200 seats, and the leader
//! is killed; how long until a change is answered, a task is placed, and all agents are attached.
//! Before that, nothing goes wrong for half an hour of full load, and nobody is to be elected.
//!
//! Three `kelson kernel` processes on loopback, over TLS, each with a log of its own on the same
//! disk, and simulated agents in this process. Once the killed process is gone, a member that
//! lives is asked for a task more of one seat; the request waits there for the next leader. A watch
//! at the same member tells when the task is placed. The killed member comes back before the
//! next round. The reference, in the same run: a change while everybody lives.

use std::time::{Duration, Instant};

use crate::{
    Bar, Client, Fleet, Histogram, Measure, Options, Plot, Report, Series, Watch, peak_memory,
    service,
};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::request::{Request, SetField, SetNamespace};
use kelson_testkit::{Look, Members, http, wait_for};
use rustix::process::nice;
use serde_json::{Value, json};

/// How many members there are.
const MEMBERS: usize = 3;
/// Tasks of one Service.
const TASKS: usize = 100;
/// Changes that are asked for in peace before each kill.
const CHANGES: u32 = 10;
/// How long all tasks may take until they run.
const RAISING: Duration = Duration::from_secs(3600);
/// How long a task may take until it is placed.
const PATIENCE: Duration = Duration::from_secs(60);
/// By how much the nice value of the agents is below that of the members.
const AHEAD: i32 = 10;

pub(super) fn main() -> Result<()> {
    let (options, [agents, connections, tasks, seats, seconds, kills]) = Options::with_sizes([
        ("agents", 40_000, 1_000),
        ("connections", 2_000, 50),
        ("tasks", 400_000, 5_000),
        ("seats", 200, 5),
        ("seconds", 1_800, 5),
        ("kills", 20, 2),
    ])?;
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let members = Members::raise_in(folder, MEMBERS)?;
    let begun = Instant::now();
    let plan = Plan::new(agents, agents / connections.max(1));
    let fleet = ahead(|| Fleet::join(&members, plan))?;
    fleet.settle(Instant::now())?;
    let attached = begun.elapsed();
    eprintln!("{agents} agents are attached after {attached:?}");
    let mut cluster = Cluster {
        client: Client::begin(&members)?,
        http: http::Client::with_credentials(&members.credentials())?,
        seats: seats.max(1),
        members,
        fleet,
    };
    let raised = cluster.raise(tasks, kills)?;
    let placed = cluster.fleet.board().tally(begun);
    eprintln!(
        "{tasks} tasks run after {raised:?}; {} leases have lapsed",
        placed.lapsed
    );

    let elections = cluster.burden(tasks, Duration::from_secs(u64::try_from(seconds)?))?;
    let loaded = cluster.fleet.board().tally(begun);
    let replaced = loaded.started - placed.started;
    eprintln!(
        "{elections} elections in {seconds} s of full load, in which {replaced} tasks started; {} leases have lapsed",
        loaded.lapsed
    );

    let mut found = Found::default();
    for round in 0..kills {
        cluster.kill(round, &mut found)?;
    }
    cluster.members.settle()?;
    let peaks = (0..MEMBERS).filter_map(|member| peak_memory(cluster.members.pid(member)?));
    let peak_memory = peaks.max();
    let tally = cluster.fleet.board().tally(begun);

    let reference = Measure::of("a write through a follower, without failure", &found.calm);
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
    report.peak_memory = peak_memory;
    report.details = json!({
        "attachedInMs": attached.as_millis(),
        "tasksRunAfterMs": raised.as_millis(),
        "attachesAfterEachKill": found.moved,
        "leasesThatLapsed": tally.lapsed,
        "leasesThatLapsedBeforeAnyKill": loaded.lapsed,
        "tasksThatStartedUnderFullLoad": replaced,
        "tasksThatWereStarted": tally.started,
    });
    let bars: Vec<Bar> = report.measures.iter().map(Bar::from).collect();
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

/// Lets the threads that this starts go before the members. Real agents have processors of their
/// own; these are two threads beside dozens, and would be late for their own heartbeats.
fn ahead<T>(start: impl FnOnce() -> Result<T>) -> Result<T> {
    if let Err(error) = nice(-AHEAD) {
        eprintln!("the agents cannot go before the members ({error}): on few cores leases lapse");
        return start();
    }
    let started = start();
    nice(AHEAD)?;
    started
}

/// What came of all kills.
#[derive(Default)]
struct Found {
    calm: Series,
    answered: Series,
    placed: Series,
    attached: Series,
    agents: Series,
    moved: Vec<usize>,
}

struct Cluster {
    client: Client,
    http: http::Client,
    seats: usize,
    fleet: Fleet,
    members: Members,
}

impl Cluster {
    /// Has all tasks run, and waits until nothing is under way any more; gives how long the tasks
    /// took.
    fn raise(&mut self, tasks: usize, kills: usize) -> Result<Duration> {
        let leader = self.members.address(self.members.settle()?)?;
        let mut objects = self.services(tasks, TASKS)?;
        for round in 0..kills {
            objects.push(service(self.seat(round)?, &probe(round), 0));
        }
        let begun = Instant::now();
        self.client.accept(leader, &objects)?;
        let wanted = u64::try_from(tasks)?;
        wait_for("all tasks run", RAISING, || {
            let started = self.fleet.board().tally(begun).started;
            Ok(if started >= wanted {
                Look::Found(())
            } else {
                Look::NotYet(format!("{started} run"))
            })
        })?;
        let took = begun.elapsed();
        self.client.way().rest(leader)?;
        Ok(took)
    }

    /// The Services that have all tasks, each with so many at the most.
    fn services(&self, tasks: usize, most: usize) -> Result<Vec<DesiredObject>> {
        let all = (0..tasks).step_by(TASKS).enumerate();
        let services = all.map(|(number, first)| {
            let instances = u64::try_from(most.min(tasks - first))?;
            let name = format!("service-{number}");
            Ok(service(self.seat(number)?, &name, instances))
        });
        services.collect()
    }

    /// Takes a tenth of all tasks away and gives it back, again and again for a while, and lets
    /// nothing go wrong; gives how many elections there were.
    fn burden(&mut self, tasks: usize, span: Duration) -> Result<f64> {
        let member = self.members.address(self.members.settle()?)?;
        let term = |client: &Client| client.way().measured(member, "kelson_raft_term");
        let (before, begun) = (term(&self.client)?, Instant::now());
        for most in [TASKS - TASKS / 10, TASKS].into_iter().cycle() {
            // Whoever is killed next finds all tasks there.
            if begun.elapsed() >= span && most < TASKS {
                break;
            }
            let objects = self.services(tasks, most)?;
            self.client.accept(member, &objects)?;
        }
        let elections = term(&self.client)? - before;
        self.client.way().rest(member)?;
        Ok(elections)
    }

    /// The namespace of a seat; they are taken in turns.
    fn seat(&self, number: usize) -> Result<Namespace> {
        Ok(format!("seat-{}", number % self.seats).parse()?)
    }

    fn kill(&mut self, round: usize, found: &mut Found) -> Result<()> {
        let leader = self.fleet.rest(&self.members)?;
        let other = self.members.address((leader + 1) % MEMBERS)?.to_owned();
        for weight in 1..=CHANGES {
            let namespace = "bench".parse()?;
            let change = Request::SetNamespace(SetNamespace { namespace, weight });
            found.calm.push(self.client.change(&other, change)?);
        }
        let index = self.client.way().applied(&other)?;
        let query = format!("kinds=task&resume={index}");
        let watch = Watch::open(&self.http, &format!("https://{other}"), &query)?;
        let one_more = Request::SetField(SetField {
            object: ObjectKey::new("Service", self.seat(round)?, &probe(round)),
            path: "/spec/instances".to_owned(),
            value: json!(1),
        });

        let killed = Instant::now();
        self.members.kill(leader)?;
        self.client.change(&other, one_more)?;
        found.answered.push(killed.elapsed());
        let name = Value::from(probe(round));
        let is_placed = |task: &Value| task.pointer("/workload/name") == Some(&name);
        let placed = loop {
            let batch = watch.next(PATIENCE)?;
            if batch.rows_of("task").any(is_placed) {
                break batch.at;
            }
        };
        found.placed.push(placed.saturating_duration_since(killed));
        self.fleet.settle(killed)?;
        found.attached.push(killed.elapsed());
        let agents = self.fleet.board().attaches(killed).into_iter();
        let (placed, moved) = (placed.saturating_duration_since(killed), agents.len());
        eprintln!(
            "placed after {placed:?}; {moved} attached again after {:?}",
            killed.elapsed()
        );
        found.moved.push(moved);
        agents.for_each(|after| found.agents.push(after));
        self.members.run(leader)
    }
}

/// The Service that gets a task in this round.
fn probe(round: usize) -> String {
    format!("probe-{round}")
}
