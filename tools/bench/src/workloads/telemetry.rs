//! `telemetry`: what request metrics and the access log cost the ingress, and what a day of history
//! costs a node. Three real agents, which differ only in `--ingress-telemetry`, share one backend.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_telemetry::history::{self, Store};
use kelson_telemetry::report::MetricsHistory;
use kelson_telemetry::{Requests, Usage, unix_time};
use kelson_testkit::traffic::page;
use kelson_testkit::{Look, Members, containers, http, processes, wait_for};
use serde_json::json;

use crate::traffic::{peers, wrk};
use crate::{
    Bar, Client, Measure, Options, Plot, Report, Series, cpu_time_of, memory_of, object,
    service_with,
};

/// The value of `--ingress-telemetry` and the ingress port of each agent.
const CONTENDERS: [(&str, u16); 3] = [
    ("none", 8001),
    ("metrics", 8002),
    ("metrics,access-log,request-id", 8003),
];
/// The agent with the default settings, which also runs the tasks.
const DEFAULT: usize = 2;
const BACKEND: u16 = 8000;
const METRICS: &str = "127.0.0.1:8004";
const LOAD: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(180);
const MIB: f64 = (1 << 20) as f64;

pub(super) fn main() -> Result<()> {
    let (options, [runs, tasks]) = Options::with_sizes([("runs", 27, 3), ("tasks", 200, 10)])?;
    containers::isolate_process()?;
    let mut members = Members::raise_in(tempfile::tempdir_in(options.scratch()?)?, 1)?;
    for (agent, (features, port)) in CONTENDERS.into_iter().enumerate() {
        let mut flags = format!(
            "--dns-upstream none --ingress {} --ingress-telemetry {features}",
            local(port)
        );
        if agent == DEFAULT {
            flags += &format!(" --resource real={} --proxy-metrics {METRICS}", tasks + 1);
        }
        members.join_agent(&Vec::from_iter(flags.split(' ')))?;
    }
    let mut client = Client::begin(&members)?;
    client.accept(members.address(0)?, &[backend()?, route("site", "/")])?;
    until("each ingress answers", || {
        Ok(CONTENDERS.iter().all(|it| page(local(it.1)).is_ok()))
    })?;

    let what =
        format!("{runs} alternating runs to one nginx task; a day of {tasks} workloads and Routes");
    let mut report = Report::new("telemetry", what, options);
    throughput(&mut report, &members, runs)?;
    memory(&mut report, &members, &mut client, tasks)?;
    drop(members);
    crate::log_shipping::measure(options, &mut report)?;
    let bars = |unit| {
        Vec::from_iter(
            report
                .measures
                .iter()
                .filter(|it| it.unit == unit)
                .map(Bar::from),
        )
    };
    let plot = Plot::new("telemetry", "bar: median; red: goal")
        .bars("ingress", "%", &bars("%"))
        .bars("history", "MiB", &bars("MiB"));
    report.publish(&plot)
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn backend() -> Result<DesiredObject> {
    let server = format!(
        "server {{ listen {} backlog=4096; location / {{ return 200 hello; }} }}",
        local(BACKEND)
    );
    let file = json!({"path": "nginx.conf", "content": peers::nginx_settings("1", &server)});
    let fields = json!({
        "run": {"command": peers::nginx()?, "args": peers::NGINX_ARGUMENTS, "files": [file]},
        "resources": {"cpus": "1", "memory": "256Mi", "real": "1"},
        "ports": [{"name": "http", "port": BACKEND}],
    });
    Ok(service_with(
        Namespace::default_namespace(),
        "web",
        1,
        &fields,
    ))
}

fn route(name: &str, path: &str) -> DesiredObject {
    let rule = json!({"path": path, "service": "web", "port": "http"});
    object(
        "Route",
        Namespace::default_namespace(),
        name,
        json!({"hosts": ["localhost"], "rules": [rule]}),
    )
}

fn proxy_pid(members: &Members, agent: usize) -> Result<u32> {
    let mut own = processes::belonging_to(members.agent_dir(agent)?).into_iter();
    Ok(own
        .find(|it| it.is_kelson("network-proxy"))
        .context("no proxy runs")?
        .pid)
}

/// Compares within each run, so that a drift of the host's speed cancels out.
fn throughput(report: &mut Report, members: &Members, runs: usize) -> Result<()> {
    let mut results = <[(Series, Series); 3]>::default();
    for run in 0..=runs {
        let mut order = Vec::from_iter(CONTENDERS.iter().zip(&mut results).enumerate());
        order.rotate_left(run % CONTENDERS.len());
        for (agent, ((_, port), (rates, cpu))) in order {
            let pid = proxy_pid(members, agent)?;
            let used = || cpu_time_of(pid).context("the proxy has exited");
            let (before, begun) = (used()?, Instant::now());
            let rate = wrk::rate(local(*port), "keep-alive", LOAD)?;
            // The first run opens the connections to the backend.
            if run > 0 {
                rates.push_value(rate);
                cpu.push_value((used()? - before).div_duration_f64(begun.elapsed()) * 1e6 / rate);
            }
        }
    }
    let scraped = http::get(&format!("http://{METRICS}/metrics"), DEADLINE)?.body;
    ensure!(
        scraped.contains("workload=\"web\",generation=\"1\""),
        "no request was counted"
    );
    if !scraped.contains("kelson_ingress_access_log_dropped_total 0\n") {
        report.note("the access log dropped lines, so its cost is understated");
    }
    let [(baseline, _), (metrics, _), (all, _)] = &results;
    let loss = |name: &str, rates: &Series| {
        let pairs = rates.values().iter().zip(baseline.values());
        Measure::of_unit(
            name,
            "%",
            &pairs
                .map(|(rate, base)| (1.0 - rate / base) * 100.0)
                .collect(),
        )
    };
    report
        .measures
        .push(loss("throughput lost to metrics", metrics).p50_at_most(5.0));
    report.measures.push(loss(
        "throughput lost to metrics, access log and request IDs",
        all,
    ));
    for ((name, _), (rates, cpu)) in CONTENDERS.iter().zip(&results) {
        report.breakdown.push(Measure::of_unit(
            format!("requests with {name}"),
            "/s",
            rates,
        ));
        report.breakdown.push(Measure::of_unit(
            format!("proxy CPU per request with {name}"),
            "µs",
            cpu,
        ));
    }
    Ok(())
}

/// The peak growth of the agent and its proxy while they record, compact and serve a full day.
fn memory(report: &mut Report, members: &Members, client: &mut Client, tasks: usize) -> Result<()> {
    let pids = [
        members.agent_pid(DEFAULT).context("no agent runs")?,
        proxy_pid(members, DEFAULT)?,
    ];
    let held = move || pids.map(|it| memory_of(it).unwrap_or(0));
    let (address, idle) = (members.address(0)?, held());
    let fields = json!({
        "run": {"command": "sleep", "args": ["3600"]},
        "resources": {"cpus": "0.001", "memory": "4Mi", "real": "1"},
        "ports": [],
    });
    let names = Vec::from_iter((0..tasks).map(|it| format!("s{it}")));
    let objects = names.iter().flat_map(|name| {
        [
            service_with(Namespace::default_namespace(), name, 1, &fields),
            route(name, &format!("/{name}")),
        ]
    });
    client.accept(address, &Vec::from_iter(objects))?;
    until("all tasks run", || {
        let all = members.cli().tasks()?;
        Ok(all
            .iter()
            .filter(|it| it.get("state") == Some(&json!("running")))
            .count()
            > tasks)
    })?;
    let (before, directory) = (held(), members.agent_dir(DEFAULT)?.join("history"));
    let uncompacted = backfill(&directory, &names)?;
    let (mut peak, mut times) = (before, <[Series; 2]>::default());
    let mut work = || {
        for name in &names {
            http::get(
                &format!("http://localhost:{}/{name}", CONTENDERS[DEFAULT].1),
                DEADLINE,
            )?;
        }
        until("a segment is compacted", || {
            Ok(!directory.join(&uncompacted).exists())
        })?;
        for (scope, times) in ["", "&kind=Service&name=s0"].iter().zip(&mut times) {
            for _ in 0..5 {
                let (path, begun) = (
                    format!("/v1/metrics/history?since=24h{scope}"),
                    Instant::now(),
                );
                let day: MetricsHistory =
                    serde_json::from_value(client.admin_client().ask(address, "GET", &path, "")?)?;
                times.push(begun.elapsed());
                let measured = day.total.tasks.iter().flatten().count() as u64;
                ensure!(
                    measured + 3 >= day.points,
                    "{measured} of {} points: {:?}",
                    day.points,
                    day.missing
                );
            }
        }
        Ok(())
    };
    let (working, is_done) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let peak = &mut peak;
        scope.spawn(move || {
            while is_done.recv_timeout(Duration::from_millis(5))
                == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                peak.iter_mut()
                    .zip(held())
                    .for_each(|(peak, now)| *peak = now.max(*peak));
            }
        });
        let _working = working;
        work()
    })?;
    let mib =
        |name, bytes: u64| Measure::of_unit(name, "MiB", &Series::from_iter([bytes as f64 / MIB]));
    let growth = |from: [u64; 2]| {
        peak.iter()
            .zip(from)
            .map(|(peak, from)| peak.saturating_sub(from))
            .sum()
    };
    let stored = fs::read_dir(&directory)?.filter_map(|it| Some(it.ok()?.metadata().ok()?.len()));
    let [cluster, workload] = &times;
    report
        .measures
        .push(mib("peak memory for history", growth(before)).p50_at_most(20.0));
    report.breakdown.extend([
        mib(
            "the same, with starting and supervising the tasks",
            growth(idle),
        ),
        mib("history on disk", stored.sum()),
        Measure::of("query of a day of all workloads", cluster),
        Measure::of("query of a day of one workload", workload),
    ]);
    Ok(())
}

/// Adds the past day to a history. Returns the name of a segment that is due for compaction.
fn backfill(directory: &Path, names: &[String]) -> Result<std::ffi::OsString> {
    let staging = tempfile::tempdir_in(directory.parent().context("no data directory")?)?;
    let (store, now) = (Store::of(staging.path()), unix_time().as_secs());
    let key = |kind, name| ObjectKey::new(kind, Namespace::default_namespace(), name);
    let usage = Usage::from([1, 123_456, 123_456_789, 123_456_789, 0]);
    let requests = Requests {
        outcomes: vec![980, 19, 0, 1],
        latencies: vec![100; 10],
        latency_micros: 98_765_432,
        first_failure: Some(now * 1000),
    };
    let mut samples = vec![(history::Series::Node, usage.into())];
    for name in names {
        let (route, service) = (key("Route", name), key("Service", name));
        samples.push((
            history::Series::Tasks((service.clone(), Some(1))),
            usage.into(),
        ));
        samples.push((
            history::Series::Requests(Some(route), Some(service), Some(1)),
            requests.clone().into(),
        ));
    }
    let recent = now - 2 * history::FINE_RETENTION;
    let old = (now - 24 * 3600..recent).step_by(history::COARSE_STEP as usize);
    for time in old.chain((recent..now).step_by(history::FINE_STEP as usize)) {
        store.append(time, &samples)?;
    }
    store.compact(now - 700)?;
    let mut fine = Vec::new();
    for entry in fs::read_dir(staging.path().join("history"))? {
        let (name, path) = entry.map(|it| (it.file_name(), it.path()))?;
        if !directory.join(&name).exists() {
            fs::rename(&path, directory.join(&name))?;
            fine.extend(
                path.extension()
                    .is_some_and(|it| it == "fine")
                    .then_some(name),
            );
        }
    }
    fine.into_iter()
        .min()
        .context("no segment is left to compact")
}

fn until(what: &str, is_so: impl Fn() -> Result<bool>) -> Result<()> {
    wait_for(what, DEADLINE, || {
        Ok(if is_so()? {
            Look::Found(())
        } else {
            Look::NotYet(String::new())
        })
    })
}
