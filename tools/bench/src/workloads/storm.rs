//! `storm`: agents are full of best-effort tasks, and as many tasks of a higher priority arrive
//! together: all of the first are preempted.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one. A
//! watch there reports when each task has been given notice; it then has 10 s, and its agent
//! reports when it has stopped. The clock starts when the revision with the new tasks is submitted.
//! The reference, in the same run: the first tasks, which found all agents empty.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::{
    Bar, Cluster, Measure, Options, Plot, Report, Series, Watch, peak_memory, service_with,
};
use anyhow::Result;
use kelson_load_generator::Plan;
use kelson_model::object::DesiredObject;
use kelson_testkit::{Look, http, wait_for};
use serde_json::{Value, json};

/// Agents that share a connection.
const EACH: usize = 20;
/// Tasks that fill an agent: each takes a whole cpu.
const ON_AN_AGENT: usize = 8;
/// Tasks of one Service.
const TASKS: usize = 1000;
/// The timeout for a lack of progress.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) fn main() -> Result<()> {
    let (options, [agents]) = Options::with_sizes([("agents", 5_000, 250)])?;
    let tasks = agents * ON_AN_AGENT;
    let all = tasks as u64;
    let mut cluster = Cluster::raise(options, Plan::new(agents, EACH))?;
    let address = cluster.address()?;
    let first = cluster.place(&services("leftovers", tasks, -1)?, all)?;
    cluster.rest(options)?;

    let http = http::Client::with_credentials(&cluster.members.credentials())?;
    let query = "kinds=task&namespace=leftovers";
    let watch = Watch::open(&http, &format!("https://{address}"), query)?;
    while !watch.next(PATIENCE)?.is_current {}
    let urgent = services("shop", tasks, 0)?;
    let stopped = |cluster: &Cluster| cluster.fleet.board().tally(Instant::now()).stopped;
    let before = stopped(&cluster);
    let (mut reported, mut ended) = (Duration::ZERO, Duration::ZERO);
    let placed = cluster.wait_for(all, |cluster| {
        let since = cluster.client.accept(&address, &urgent)?;
        let mut leaving: BTreeSet<String> = BTreeSet::new();
        while leaving.len() < tasks {
            let batch = watch.next(PATIENCE)?;
            let rows = batch.rows_of("task").filter(|task| has_notice(task));
            leaving.extend(rows.filter_map(|task| Some(task.get("id")?.as_str()?.to_owned())));
            reported = batch.at.saturating_duration_since(since);
        }
        wait_for("all of them have ended", PATIENCE, || {
            let count = stopped(cluster) - before;
            Ok(if count >= all {
                Look::Found(())
            } else {
                Look::NotYet(format!("{count} of {all} have"))
            })
        })?;
        ended = since.elapsed();
        Ok(since)
    })?;

    let once = |name: &str, took: Duration| {
        let mut series = Series::default();
        series.push(took);
        Measure::of(name, &series)
    };
    let reference = once("as many tasks on empty agents", first.took());
    let what = format!(
        "{tasks} tasks of priority -1 on {agents} simulated agents, {EACH} per connection, are preempted by as many of priority 0; {options}, over TLS; timed from the request to accept the revision; peak memory is the member's"
    );
    let mut report = Report::new("storm", what, options);
    let again = placed.took().saturating_sub(ended);
    report.measures = vec![
        once("until all preemption notices are issued", reported).p50_at_most(2000.0),
        once("from the last exit until all preempting tasks run", again)
            .p50_at_most(5000.0)
            .against(&reference),
    ];
    report.breakdown = vec![
        once("until the last preempted task exits", ended),
        once("until all preempting tasks run", placed.took()),
    ];
    report.reference = vec![reference];
    report.peak_memory = peak_memory(cluster.pid()?);
    report.note(
        "preempted tasks have a 10 s notice period, and their agents then stop them immediately",
    );
    let all = report.measures.iter().chain(&report.breakdown);
    let bars: Vec<Bar> = all.map(Bar::from).collect();
    let title = format!("storm: {tasks} tasks are preempted by as many");
    let plot = Plot::new(&title, "red: goal").bars("times", "ms", &bars);
    report.publish(&plot)
}

/// So many tasks of this priority, which take a whole cpu each.
fn services(namespace: &str, tasks: usize, priority: i32) -> Result<Vec<DesiredObject>> {
    let resources = json!({"cpus": "1", "memory": "1Gi", "disk": "0"});
    let fields = json!({"priority": priority, "resources": resources});
    let services = (0..tasks).step_by(TASKS).map(|first| {
        let name = format!("service-{}", first / TASKS);
        let tasks = TASKS.min(tasks - first) as u64;
        anyhow::Ok(service_with(namespace.parse()?, &name, tasks, &fields))
    });
    services.collect()
}

/// Whether the row of a task shows a preemption notice.
fn has_notice(task: &Value) -> bool {
    let message = task.get("message").and_then(Value::as_str);
    let reason = task.pointer("/stop/reason").and_then(Value::as_str);
    message.is_some_and(|message| message.starts_with("is preempted"))
        || reason == Some("preempted")
}
