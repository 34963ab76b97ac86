//! `hostile`: a client requests one more task among well-behaved schedulers, and then again among
//! misbehaving ones: one loops, one allocates without end, one requests a hundred thousand
//! operations in each turn, and one takes whatever it is offered.
//!
//! One member as a process, over TLS, with its log on disk, and simulated agents in this one.
//! The neighbours are namespaces with a Service each, whose tasks end after a while and are
//! replaced. The bad schedulers are those of the tests, and come as frameworks from git do, with
//! the limits of any other. The reference, in the same run: the same without them.

use std::time::Duration;

use crate::{
    Bar, Cluster, Measure, Newcomer, Options, Plot, Report, Series, lasting_service, peak_memory,
    timed,
};
use anyhow::{Result, ensure};
use kelson_load_generator::{Plan, Script};
use kelson_model::object::DesiredObject;
use kelson_sim_components::{Components, guest};
use kelson_simulator::object;
use serde_json::json;

/// Agents that share a connection.
const EACH: usize = 20;
/// The schedulers that misbehave, each with the kind that it handles.
const HOSTILE: [(&str, &str); 4] = [
    ("endless-loop", "Loop"),
    ("memory-hog", "Hog"),
    ("too-many-operations", "Flood"),
    ("birds", "Flock"),
];
/// Where they are.
const PLACE: &str = "hostile";
/// How many tasks the last of them wants.
const BIRDS: u64 = 1000;

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("agents", 1_000, 100),
        ("seats", 100, 10),
        ("tasks", 100, 20),
    ];
    let (options, [agents, seats, tasks]) = Options::with_sizes(sizes)?;
    let samples = options.pick(500, 20);
    let (mut components, mut objects) = (Vec::new(), Vec::new());
    let mut turns = Series::default();
    for (name, kind) in HOSTILE {
        let component = guest(&format!("kelson-test-{name}"))?;
        let resources = json!({"cpus": "0.02", "memory": "15Mi", "disk": "0"});
        let run = json!({"command": "serve", "args": []});
        let spec = json!({"run": run, "resources": resources, "birds": BIRDS});
        let wanted = object(kind, PLACE, name, spec)?;
        turns.push(turn_of(name, &component, wanted.clone())?);
        components.push((name, component));
        objects.push(wanted);
    }

    let run = options.pick("20s..40s", "1s..3s");
    let script = Script {
        run: Some(run.parse()?),
        ..Script::default()
    };
    let plan = Plan {
        script,
        ..Plan::new(agents, EACH)
    };
    let mut newcomer = Newcomer::new(Cluster::raise(options, plan)?, 2 * samples)?;
    let cluster = &mut newcomer.cluster;
    let address = cluster.address()?;
    let mut frameworks = Vec::new();
    for (name, component) in components {
        let digest = cluster
            .client
            .admin_client()
            .store(&cluster.members, component)?;
        let spec = json!({"component": {"path": format!("{name}.wasm")}, "digest": digest});
        frameworks.push(object("Framework", PLACE, name, spec)?);
    }
    cluster.client.accept(&address, &frameworks)?;
    for (_, kind) in HOSTILE {
        cluster.client.wait_for_kind(&address, kind)?;
    }
    let good = (0..seats).map(|seat| {
        let namespace = format!("seat-{seat}").parse()?;
        anyhow::Ok(lasting_service(namespace, "web", tasks as u64))
    });
    let good: Vec<DesiredObject> = good.collect::<Result<_>>()?;
    cluster.place(&good, (seats * tasks) as u64)?;
    // By then their ends are spread.
    std::thread::sleep(options.pick(Duration::from_secs(60), Duration::from_secs(3)));

    let unloaded = newcomer.take(samples)?;
    newcomer.cluster.client.accept(&address, &objects)?;
    let beside = newcomer.take(samples)?;

    let unloaded = Measure::of(
        "one extra task, with only well-behaved schedulers",
        &unloaded,
    );
    let what = format!(
        "one extra task is requested {samples} times alongside {seats} namespaces of {tasks} tasks on {agents} simulated agents ({EACH} per connection), each of which runs for {run} and is replaced, then again after adding {} misbehaving schedulers; {options}, over TLS; peak memory is the member's",
        HOSTILE.len()
    );
    let mut report = Report::new("hostile", what, options);
    report.measures = vec![
        Measure::of("one extra task, request to running", &beside)
            .p99_at_most(1.1 * unloaded.p99)
            .against(&unloaded),
    ];
    report.breakdown = vec![Measure::of(
        "duration of a misbehaving turn in isolation",
        &turns,
    )];
    report.reference = vec![unloaded];
    report.peak_memory = peak_memory(newcomer.cluster.pid()?);
    report.note("a scheduler whose turns are aborted is retried with backoff, up to one minute");
    let all = report.measures.iter().chain(&report.reference);
    let bars: Vec<Bar> = all.chain(&report.breakdown).map(Bar::from).collect();
    let title = "hostile: with misbehaving schedulers";
    let plot = Plot::new(title, "bar: median; line: 99th percentile").bars("times", "ms", &bars);
    report.publish(&plot)
}

/// How long the first turn of a scheduler takes about an object, alone in the sandbox.
fn turn_of(name: &str, component: &[u8], wanted: DesiredObject) -> Result<Duration> {
    let components = Components::new()?;
    let mut cluster = kelson_simulator::Cluster::new(components.host.clone());
    cluster.install(name, component)?;
    cluster.accept(vec![wanted], Vec::new())?;
    let (turns, took, _) = timed(|| cluster.quick_round());
    ensure!(turns == 1, "{name} had {turns} turns");
    Ok(took)
}
