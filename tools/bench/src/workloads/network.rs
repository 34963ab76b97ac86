//! `network`: DNS, virtual IPs and the ingress of one real agent, beside CoreDNS, Traefik and
//! nginx, in a network namespace of its own. Simulated agents run the other services.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use hickory_proto::rr::RecordType;
use kelson_load_generator::Plan;
use kelson_model::object::{DesiredObject, Namespace};
use kelson_testkit::traffic::page;
use kelson_testkit::{Members, containers, processes};
use serde_json::json;

use crate::traffic::dns::Lookup;
use crate::traffic::peers::{self, Peer};
use crate::traffic::wrk;
use crate::{Cluster, Measure, Options, Report, Series, memory_of, object, service_with};

const NAME: &str = "web.default.kelson.internal.";
const DNS: u16 = 5300;
const COREDNS: u16 = 5301;
const BACKEND: SocketAddr = loopback(8000);
const INGRESS: SocketAddr = loopback(8001);
const TRAEFIK: SocketAddr = loopback(8002);
const NGINX: SocketAddr = loopback(8003);
/// The length of one throughput sample.
const LOAD: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(120);

const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("services", 10_000, 100),
        ("runs", 5, 1),
        ("changes", 100, 10),
    ];
    let (options, [services, runs, changes]) = Options::with_sizes(sizes)?;
    containers::isolate_process()?;
    let folder = tempfile::tempdir()?;
    let mut members = Members::raise_in(tempfile::tempdir_in(options.scratch()?)?, 1)?;
    // Its one CPU fits only the backend.
    let flags = format!(
        "--cpus 1 --resource real=1 --dns 127.0.0.1:{DNS} --dns-upstream none --ingress {INGRESS}"
    );
    members.join_agent(&flags.split(' ').collect::<Vec<_>>())?;
    let mut cluster = Cluster::with(members, Plan::new(services.div_ceil(250), 20))?;
    fs::write(folder.path().join("ready"), "")?;
    cluster
        .client
        .accept(&cluster.address()?, &site(folder.path())?)?;
    until("the ingress answers", || page(INGRESS).is_ok())?;
    let virtual_ip = SocketAddr::new(Lookup::new(DNS, NAME, RecordType::A)?.address()?, 80);

    let what = format!(
        "one nginx task among {services} other services; {runs} alternating runs; {changes} readiness changes"
    );
    let mut report = Report::new("network", what, options);
    let growth = Series::from_iter([add_services(&mut cluster, options, services)?]);
    let growth = Measure::of_unit("memory of agent and proxy for the services", "MiB", &growth);
    report.measures.push(growth.p50_at_most(30.0));
    report
        .measures
        .extend(propagation(folder.path(), virtual_ip, changes)?);
    throughput(&mut report, folder.path(), virtual_ip, runs)?;
    report.publish_times()
}

/// A Route to an nginx that is ready while `ready` exists, and logs when it answered each probe.
fn site(folder: &Path) -> Result<[DesiredObject; 2]> {
    let folder = folder.display();
    let http = format!(
        "log_format probe '$status $msec'; server {{ listen {BACKEND} backlog=4096;
            location / {{ return 200 hello; }}
            location /ready {{ root {folder}; log_not_found off; access_log {folder}/probes probe; }}
        }}"
    );
    let file = json!({"path": "nginx.conf", "content": peers::nginx_settings("1", &http)});
    let web = json!({
        "run": {"command": peers::nginx()?, "args": peers::NGINX_ARGUMENTS, "files": [file]},
        "resources": {"cpus": "1", "memory": "256Mi", "real": "1"},
        "ports": [{"name": "http", "port": BACKEND.port(), "servicePort": 80}],
        "readiness": {"http": {"port": "http", "path": "/ready"}, "interval": "100ms", "failures": 1},
    });
    let route =
        json!({"hosts": ["localhost"], "rules": [{"path": "/", "service": "web", "port": "http"}]});
    let home = Namespace::default_namespace;
    Ok([
        service_with(home(), "web", 1, &web),
        object("Route", home(), "site", route),
    ])
}

/// Starts and resolves the services. Returns the growth of the agent's processes in MiB.
fn add_services(cluster: &mut Cluster, options: Options, count: usize) -> Result<f64> {
    let own = processes::belonging_to(cluster.members.agent_dir(0)?);
    let memory = || own.iter().filter_map(|it| memory_of(it.pid)).sum::<u64>();
    let (before, ports) = (
        memory(),
        json!({"ports": [{"name": "http", "servicePort": 80}]}),
    );
    let service = |it| service_with(Namespace::default_namespace(), &format!("s{it}"), 1, &ports);
    cluster.place(&(0..count).map(service).collect::<Vec<_>>(), count as u64)?;
    cluster.rest(options)?;
    for number in 0..count {
        Lookup::new(
            DNS,
            &format!("s{number}.default.kelson.internal."),
            RecordType::A,
        )?
        .address()?;
    }
    Ok(memory().saturating_sub(before) as f64 / f64::from(1 << 20))
}

/// The time from the first successful probe until each path leads to the task.
fn propagation(folder: &Path, virtual_ip: SocketAddr, changes: usize) -> Result<Vec<Measure>> {
    let srv = Lookup::new(DNS, &format!("_http._tcp.{NAME}"), RecordType::SRV)?;
    let paths: [(&str, &dyn Fn() -> bool); 3] = [
        ("DNS", &|| srv.answers().is_ok_and(|it| !it.is_empty())),
        ("the ingress", &|| page(INGRESS).is_ok()),
        ("the virtual IP", &|| page(virtual_ip).is_ok()),
    ];
    let mut times = <[Series; 3]>::default();
    for _ in 0..changes {
        fs::remove_file(folder.join("ready"))?;
        until("no path works", || paths.iter().all(|(_, works)| !works()))?;
        fs::write(folder.join("probes"), "")?;
        fs::write(folder.join("ready"), "")?;
        for ((name, works), times) in paths.iter().zip(&mut times) {
            until(name, works)?;
            let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
            let probes = fs::read_to_string(folder.join("probes"))?;
            let ready = probes.lines().find_map(|it| it.strip_prefix("200 "));
            times.push_value((now - ready.context("no probe passed")?.parse::<f64>()?) * 1e3);
        }
    }
    let named = paths.iter().zip(&times);
    Ok(named
        .map(|((name, _), it)| Measure::of(format!("readiness to {name}"), it).p99_at_most(100.0))
        .collect())
}

fn throughput(
    report: &mut Report,
    folder: &Path,
    virtual_ip: SocketAddr,
    runs: usize,
) -> Result<()> {
    let _peers = [
        Peer::coredns(folder, COREDNS, NAME)?,
        Peer::traefik(folder, TRAEFIK, BACKEND)?,
        Peer::nginx(folder, NGINX, BACKEND)?,
    ];
    let lookup = |port| Lookup::new(port, NAME, RecordType::A);
    until("the peers answer", || {
        page(TRAEFIK).is_ok()
            && page(NGINX).is_ok()
            && lookup(COREDNS).and_then(|it| it.address()).is_ok()
    })?;
    let mut compare = |name: &str, peer: &str, goal: f64, sample: &dyn Fn() -> Result<[f64; 2]>| {
        let pairs = (0..runs).map(|_| sample()).collect::<Result<Vec<_>>>()?;
        let peer = Measure::of_unit(peer, "/s", &pairs.iter().map(|[_, it]| *it).collect());
        let ours = Measure::of_unit(name, "/s", &pairs.iter().map(|[it, _]| *it).collect());
        let ours = ours.against(&peer);
        report.measures.push(ours.ratio_at_least(goal));
        report.reference.push(peer);
        anyhow::Ok(())
    };
    compare("DNS", "CoreDNS", 2.0, &|| {
        Ok([lookup(DNS)?.rate(LOAD)?, lookup(COREDNS)?.rate(LOAD)?])
    })?;
    for (name, ours, peer, theirs, connection, goal) in [
        ("ingress", INGRESS, "Traefik", TRAEFIK, "keep-alive", 1.5),
        ("ingress", INGRESS, "nginx", NGINX, "keep-alive", 1.0),
        (
            "virtual IP",
            virtual_ip,
            "direct",
            BACKEND,
            "keep-alive",
            0.95,
        ),
        (
            "virtual IP, new connections",
            virtual_ip,
            "direct, new connections",
            BACKEND,
            "close",
            0.95,
        ),
    ] {
        let rate = |server| wrk::rate(server, connection, LOAD);
        compare(name, peer, goal, &|| Ok([rate(ours)?, rate(theirs)?]))?;
    }
    Ok(())
}

fn until(what: &str, is_so: impl Fn() -> bool) -> Result<()> {
    let begun = Instant::now();
    while !is_so() {
        ensure!(begun.elapsed() < DEADLINE, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}
