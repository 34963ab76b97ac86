//! A cluster of three members with simulated agents, whose leader a benchmark kills.

use std::time::{Duration, Instant};

use anyhow::Result;
use kelson_load_generator::{FleetSummary, Plan};
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::request::{Request, SetField, SetNamespace};
use kelson_testkit::{Look, Members, http, wait_for};
use rustix::process::nice;
use serde_json::{Value, json};

use crate::{Client, Fleet, Options, Series, Watch, service};

/// How many members there are.
pub(crate) const MEMBERS: usize = 3;
/// Changes that are asked for in peace before each kill.
const CHANGES: u32 = 10;
/// How long all tasks may take until they run.
const RAISING: Duration = Duration::from_secs(3600);
/// How long a task may take until it is placed.
const PATIENCE: Duration = Duration::from_secs(60);
/// By how much the nice value of the agents is below that of the members.
const AHEAD: i32 = 10;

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
pub(crate) struct Found {
    pub(crate) unloaded: Series,
    pub(crate) answered: Series,
    pub(crate) placed: Series,
    pub(crate) attached: Series,
    pub(crate) agents: Series,
    pub(crate) moved: Vec<usize>,
}

pub(crate) struct Cluster {
    client: Client,
    http: http::Client,
    seats: usize,
    service_tasks: usize,
    begun: Instant,
    /// The time until all agents had first attached.
    pub(crate) attached: Duration,
    fleet: Fleet,
    pub(crate) members: Members,
}

impl Cluster {
    /// Starts the members, and waits until all agents are attached.
    pub(crate) fn start(
        options: Options,
        plan: Plan,
        seats: usize,
        service_tasks: usize,
    ) -> Result<Cluster> {
        let folder = tempfile::tempdir_in(options.scratch()?)?;
        let members = Members::raise_in(folder, MEMBERS)?;
        let (begun, agents) = (Instant::now(), plan.agents);
        let fleet = ahead(|| Fleet::join(&members, plan))?;
        fleet.settle(Instant::now())?;
        let attached = begun.elapsed();
        eprintln!("{agents} agents are attached after {attached:?}");
        Ok(Cluster {
            client: Client::begin(&members)?,
            http: http::Client::with_credentials(&members.credentials())?,
            seats: seats.max(1),
            service_tasks,
            begun,
            attached,
            members,
            fleet,
        })
    }

    /// What the agents have seen since the start.
    pub(crate) fn tally(&self) -> FleetSummary {
        self.fleet.board().tally(self.begun)
    }

    /// Starts all tasks and waits until nothing is in progress. Returns how long the tasks took.
    pub(crate) fn raise(&mut self, tasks: usize, kills: usize) -> Result<Duration> {
        let leader = self.members.address(self.members.settle()?)?;
        let mut objects = self.services(tasks, self.service_tasks)?;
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
        self.client.admin_client().rest(leader)?;
        Ok(took)
    }

    /// The Services that have all tasks, each with so many at the most.
    fn services(&self, tasks: usize, most: usize) -> Result<Vec<DesiredObject>> {
        let all = (0..tasks).step_by(self.service_tasks).enumerate();
        let services = all.map(|(number, first)| {
            let instances = u64::try_from(most.min(tasks - first))?;
            let name = format!("service-{number}");
            Ok(service(self.seat(number)?, &name, instances))
        });
        services.collect()
    }

    /// Takes a tenth of all tasks away and gives it back, again and again for a while, and lets
    /// nothing go wrong; gives how many elections there were.
    pub(crate) fn burden(&mut self, tasks: usize, span: Duration) -> Result<f64> {
        let member = self.members.address(self.members.settle()?)?;
        let term = |client: &Client| client.admin_client().measured(member, "kelson_raft_term");
        let (before, begun) = (term(&self.client)?, Instant::now());
        for most in [
            self.service_tasks - self.service_tasks / 10,
            self.service_tasks,
        ]
        .into_iter()
        .cycle()
        {
            // The next member to be killed has all tasks.
            if begun.elapsed() >= span && most < self.service_tasks {
                break;
            }
            let objects = self.services(tasks, most)?;
            self.client.accept(member, &objects)?;
        }
        let elections = term(&self.client)? - before;
        self.client.admin_client().rest(member)?;
        Ok(elections)
    }

    /// The namespace of a seat; they are taken in turns.
    fn seat(&self, number: usize) -> Result<Namespace> {
        Ok(format!("seat-{}", number % self.seats).parse()?)
    }

    pub(crate) fn kill(&mut self, round: usize, found: &mut Found) -> Result<()> {
        let leader = self.fleet.rest(&self.members)?;
        let other = self.members.address((leader + 1) % MEMBERS)?.to_owned();
        for weight in 1..=CHANGES {
            let namespace = "bench".parse()?;
            let change = Request::SetNamespace(SetNamespace { namespace, weight });
            found.unloaded.push(self.client.change(&other, change)?);
        }
        let index = self.client.admin_client().applied(&other)?;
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
