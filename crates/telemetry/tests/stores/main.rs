//! The history and the access log on a real file system, and what is derived from them.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod canary;
mod recommendation;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use kelson_model::object::ObjectKey;
use kelson_telemetry::access_log::{Search, Writer, stream_name};
use kelson_telemetry::history::{MAX_BYTES, Merged, Sample, Series, Store, Summary};
use kelson_telemetry::report::MetricsHistory;
use kelson_telemetry::{Requests, Scope, Usage, Window, unix_time};
use serde_json::json;
use tempfile::{TempDir, tempdir};

const START: u64 = 1_800_000_000;
const MINUTES: Window = Window {
    start: START,
    step: 60,
    points: 3,
};

fn key(kind: &str, namespace: &str) -> ObjectKey {
    ObjectKey::new(kind, namespace.parse().unwrap(), "web")
}

fn task(generation: u64, memory: u64) -> (Series, Sample) {
    let usage = Usage::from([1, 250_000, memory, memory, 0]);
    (
        Series::Tasks((key("Service", "shop"), Some(generation))),
        usage.into(),
    )
}

fn requests(namespace: &str, generation: u64, ok: u64, failed: u64) -> (Series, Sample) {
    let [route, service] = ["Route", "Service"].map(|it| Some(key(it, namespace)));
    let requests = Requests {
        outcomes: vec![ok, 0, 0, failed],
        latencies: vec![ok, failed],
        ..Requests::default()
    };
    (
        Series::Requests(route, service, Some(generation)),
        requests.into(),
    )
}

/// Records the same samples every ten seconds, as an agent and its ingress do.
fn record(node: &TempDir, seconds: std::ops::Range<u64>, samples: &[(Series, Sample)]) {
    let own = [
        (Series::Node, Usage::from([1; 5]).into()),
        (Series::Ingress, Requests::default().into()),
    ];
    for second in seconds.step_by(10) {
        Store::of(node.path())
            .append(START + second, &[samples, &own].concat())
            .unwrap();
    }
}

fn merged(nodes: &[&TempDir], scope: &Scope, window: Window) -> Merged {
    let mut merged = Merged::default();
    for node in nodes {
        let summary = Summary::read(&Store::of(node.path()), scope, window).unwrap();
        merged.add(serde_json::from_str(&json!(summary).to_string()).unwrap());
    }
    merged
}

fn web(nodes: &[&TempDir]) -> MetricsHistory {
    merged(nodes, &Scope::Object(key("Service", "shop")), MINUTES).finish(MINUTES, Vec::new())
}

fn size(directory: &Path) -> u64 {
    fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().metadata().unwrap().len())
        .sum()
}

#[test]
fn nodes_add_up_and_a_gap_differs_from_an_idle_step() {
    let (one, other) = (tempdir().unwrap(), tempdir().unwrap());
    record(&one, 0..30, &[task(1, 100), requests("shop", 1, 10, 0)]);
    record(&one, 30..60, &[task(2, 300), requests("shop", 2, 0, 10)]);
    // This agent was down for most of the minute.
    record(&other, 0..10, &[task(1, 100)]);
    record(&other, 120..180, &[]);
    let history = web(&[&one, &other]);
    let total = &history.total;
    assert_eq!(total.memory_bytes, [Some(300.0), None, None]);
    assert_eq!(
        (total.tasks[0], total.milli_cpus[0]),
        (Some(2.0), Some(500.0))
    );
    assert_eq!(total.requests_per_second, [Some(1.0), None, Some(0.0)]);
    assert_eq!(total.latency_p95_ms, [Some(2.35), None, None]);
    let errors = history
        .versions
        .iter()
        .map(|it| (it.generation, it.curves.errors[0]));
    assert_eq!(
        Vec::from_iter(errors),
        [(Some(1), Some(0.0)), (Some(2), Some(30.0))]
    );
}

#[test]
fn the_rate_does_not_dip_in_an_unfinished_step() {
    let node = tempdir().unwrap();
    record(&node, 0..80, &[requests("shop", 1, 10, 0)]);
    assert_eq!(
        web(&[&node]).total.requests_per_second,
        [Some(1.0), Some(1.0), None]
    );
}

#[test]
fn a_namespace_ranks_its_descendants_by_errors_and_finds_bursts_above_the_noise() {
    let nodes = [tempdir().unwrap(), tempdir().unwrap()];
    for node in &nodes {
        record(
            node,
            0..900,
            &[
                requests("shop", 1, 9000, 1),
                requests("shopping", 1, 0, 999),
            ],
        );
        record(node, 100..130, &[requests("shop/eu", 2, 0, 50)]);
        record(node, 590..610, &[requests("shop/eu", 2, 0, 50)]);
    }
    let window = Window {
        points: 15,
        ..MINUTES
    };
    let merged = merged(
        &nodes.each_ref(),
        &Scope::Namespace("shop".parse().unwrap()),
        window,
    );
    let bursts = Vec::from_iter(
        merged
            .bursts()
            .map(|it| (it.at.0 / 1000 - START, it.message[..10].to_owned())),
    );
    assert_eq!(
        bursts,
        [(100, "300 of 300".into()), (590, "200 of 200".into())]
    );
    let ranked = merged.finish(window, Vec::new()).workloads;
    assert_eq!(
        Vec::from_iter(
            ranked
                .iter()
                .map(|it| (it.workload.namespace.as_str(), it.errors))
        ),
        [("shop/eu", 500), ("shop", 180)]
    );
}

#[test]
fn compaction_keeps_the_figures_and_pruning_keeps_a_day_within_the_budget() {
    let node = tempdir().unwrap();
    let (store, directory) = (Store::of(node.path()), node.path().join("history"));
    record(&node, 0..1200, &[task(1, 100), requests("shop", 1, 9, 1)]);
    let (before, bytes) = (json!(web(&[&node])), size(&directory));
    store.compact(START + 3600).unwrap();
    assert_eq!(size(&directory), bytes);
    for now in [0, START + 24 * 3600] {
        store.compact(now).unwrap();
        store.prune(now, MAX_BYTES).unwrap();
        assert_eq!(json!(web(&[&node])), before);
    }
    let compacted = size(&directory);
    assert!(compacted < bytes / 6);
    store.prune(START + 1200, compacted - 1).unwrap();
    assert_eq!(
        (web(&[&node]).total.tasks[0], size(&directory)),
        (None, compacted / 2)
    );
    store.prune(START + 26 * 3600, MAX_BYTES).unwrap();
    assert_eq!(size(&directory), 0);
}

#[test]
fn the_stored_format_is_read_around_torn_and_unknown_lines() {
    const STORED: &str = r#"
{"requests":[null,{"kind":"Service","namespace":"shop","name":"web"},1]}|[[10,{"r":{"o":[5,0,0,2],"l":[7],"s":70,"f":1800000012000}}]]
{"tasks":[{"kind":"Service","namespace":"shop","name":"web"},1]}|[[10,{"u":[1,2000,300,300,0],"later":1}]]
"later"|[[10,{}]]
"node"|[[10,{"u":[1,"#;
    let node = tempdir().unwrap();
    record(&node, 0..10, &[]);
    let mut file = fs::File::options()
        .append(true)
        .open(node.path().join("history/01800000000.fine"))
        .unwrap();
    file.write_all(&[STORED.replace('|', "\t").as_bytes(), b"\0\xff"].concat())
        .unwrap();
    record(&node, 60..70, &[requests("shop", 1, 0, 3)]);
    let total = web(&[&node]).total;
    assert_eq!(total.errors, [Some(2.0), Some(3.0), None]);
    assert_eq!(
        (total.milli_cpus[0], total.memory_bytes[0]),
        (Some(2.0), Some(300.0))
    );
}

#[test]
fn a_window_is_never_finer_than_what_is_stored() {
    let step = |ago: u64, length: u64| {
        Window::covering(START - ago, START - ago + length, 120, START).step
    };
    assert_eq!(
        [
            step(60, 60),
            step(3600, 3600),
            step(7200, 60),
            step(86_400, 86_400)
        ],
        [10, 30, 60, 720]
    );
}

#[test]
fn a_busy_route_erases_neither_a_quiet_one_nor_its_own_failures() {
    const BUDGET: u64 = 1 << 20;
    let node = tempdir().unwrap();
    let mut writer = Writer::new(node.path().to_owned(), BUDGET);
    let mut log = |namespace: &str, outcome: &str, time: u64| {
        let line = format!(
            "{{\"unixMicros\":{time},\"namespace\":{namespace:?},\"route\":\"web\",\"protocol\":\"http\",\"path\":\"/{time:0900}\",\"outcome\":{outcome:?},\"bytes\":0,\"latencyMicros\":0,\"durationMicros\":0}}\n"
        );
        let stream = stream_name(Some(&key("Route", namespace)), outcome != "ok");
        writer.append(&stream, line.as_bytes()).unwrap();
    };
    log("shop/quiet", "ok", 1);
    log("shopping", "timeout", 2);
    (3..5000).for_each(|it| log("shopping", "ok", it));
    assert!((BUDGET / 2..=BUDGET).contains(&size(node.path())));
    let find = |scope, only_failures, text: &str| {
        let search = Search {
            scope,
            since: 0,
            until: 4998,
            only_failures,
            text: text.to_owned(),
            limit: 2,
        };
        Vec::from_iter(
            search
                .run(node.path())
                .unwrap()
                .iter()
                .map(|it| it.unix_micros),
        )
    };
    assert_eq!(
        find(Scope::Namespace("shop".parse().unwrap()), false, ""),
        [1]
    );
    assert_eq!(find(Scope::Object(key("Route", "shopping")), true, ""), [2]);
    assert_eq!(find(Scope::Cluster, false, ""), [4997, 4998]);
    assert_eq!(find(Scope::Cluster, false, "04567"), [4567]);
    writer
        .prune(unix_time() + Duration::from_hours(8 * 24))
        .unwrap();
    fs::remove_file(node.path().join("unqueued-bytes")).unwrap();
    assert_eq!(size(node.path()), 0);
}
