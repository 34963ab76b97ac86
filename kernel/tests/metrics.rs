//! What a member measures, as a scraper reads it.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests"
)]

use crate::support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::code::Code;
use kelson_model::metrics;
use kelson_model::request::Request;
use kelson_model::source::Fault;
use kelson_state::Reply;
use serde_json::json;

use support::session::Session;
use support::text_host::{TextHost, accept, framework, key, workload};
use support::trio::{Peer, Start, until};
use support::{Answer, get, get_with, serve};

/// Asks as Prometheus does.
async fn scrape(address: &str) -> Answer {
    let accept = "Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5\r\n";
    get_with(address, "/metrics", accept).await
}

/// Parses a page strictly by OpenMetrics 1.0: a scraper discards all of it for one invalid line.
fn samples(page: &str) -> BTreeMap<String, f64> {
    let body = page.strip_suffix("# EOF\n").unwrap();
    let mut families = BTreeSet::new();
    let mut samples = BTreeMap::new();
    let mut buckets: BTreeMap<&str, Vec<(f64, f64)>> = BTreeMap::new();
    // The current family: its samples are contiguous, after its help and its type.
    let (mut family, mut kind) = ("", "");
    for line in body.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            let (name, help) = described.split_once(' ').unwrap();
            assert!(name.starts_with("kelson_") && is_name(name), "{line}");
            assert!(families.insert(name), "{name} is described twice");
            assert!(help.len() > 1, "{line}");
            (family, kind) = (name, "");
            continue;
        }
        if let Some(described) = line.strip_prefix("# TYPE ") {
            assert_eq!(kind, "", "{line}");
            kind = described.strip_prefix(family).unwrap().trim_start();
            continue;
        }
        // There is no time behind the number: the scraper has its own.
        let (sample, value) = line.rsplit_once(' ').unwrap();
        let value: f64 = value.parse().unwrap();
        let (name, labels) = match sample.split_once('{') {
            Some((name, rest)) => (name, labels(rest.strip_suffix('}').unwrap())),
            None => (sample, BTreeMap::new()),
        };
        let definition = metrics::find(family).unwrap();
        assert_eq!(kind, definition.kind.as_str(), "{line}");
        let defined: BTreeSet<&str> = definition.labels.iter().copied().collect();
        let found: BTreeSet<&str> = labels.keys().copied().filter(|it| *it != "le").collect();
        assert_eq!(found, defined, "{line}");
        let bound = labels.get("le");
        let ending = name.strip_prefix(family);
        match (kind, ending.unwrap_or("of another family")) {
            ("gauge", "") | ("counter", "_total") | ("histogram", "_count" | "_sum") => {
                assert_eq!(bound, None, "{line}");
            }
            ("histogram", "_bucket") => {
                let bound = bound.unwrap().parse().unwrap();
                buckets.entry(family).or_default().push((bound, value));
            }
            _ => panic!("{line} is no sample of the {kind} {family}"),
        }
        assert!(value.is_finite() && value >= 0.0, "{line}");
        let twice = samples.insert(sample.to_owned(), value);
        assert_eq!(twice, None, "{sample} comes twice");
    }
    for (family, buckets) in buckets {
        let grow = |pair: &[(f64, f64)]| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1;
        assert!(buckets.windows(2).all(grow), "{family}: {buckets:?}");
        let all = samples[&format!("{family}_count")];
        assert_eq!(buckets.last(), Some(&(f64::INFINITY, all)), "{family}");
    }
    samples
}

fn is_name(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.bytes().all(is_part) && !text.starts_with(|first: char| first.is_ascii_digit())
}

/// The labels between braces, each once; a value ends at the first unescaped quote.
fn labels(text: &str) -> BTreeMap<&str, String> {
    let mut labels = BTreeMap::new();
    let mut rest = text;
    loop {
        let (name, quoted) = rest.split_once("=\"").unwrap();
        assert!(!name.is_empty() && is_name(name), "{text}");
        let (mut value, mut letters) = (String::new(), quoted.chars());
        loop {
            match letters.next().unwrap() {
                '"' => break,
                '\\' => match letters.next().unwrap() {
                    'n' => value.push('\n'),
                    letter @ ('\\' | '"') => value.push(letter),
                    other => panic!("\\{other} in {text}"),
                },
                letter => value.push(letter),
            }
        }
        assert_eq!(labels.insert(name, value), None, "{text}");
        rest = match letters.as_str() {
            "" => return labels,
            more => more.strip_prefix(',').unwrap(),
        };
    }
}

#[tokio::test]
async fn a_scraper_reads_what_a_member_does() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let answer = scrape(&address).await;
    let form = "content-type: application/openmetrics-text; version=1.0.0; charset=utf-8";
    assert!(answer.head.contains(form), "{}", answer.head);
    let before = samples(&answer.body);
    assert_eq!(before["kelson_raft_is_leader"], 1.0);
    assert!(before["kelson_process_resident_bytes"] > 1e6);

    support::write(&kernel, 1..2).await;
    for path in ["/v1/info", "/nobody", "/knows/this"] {
        get(&address, path).await;
    }
    let after = samples(&scrape(&address).await.body);
    let grown = |name: &str| after[name] - before.get(name).copied().unwrap_or_default();
    assert_eq!(
        grown(r#"kelson_entries_applied_total{command="setNamespace"}"#),
        1.0
    );
    assert_eq!(grown(r#"kelson_proposals_total{outcome="applied"}"#), 1.0);
    assert_eq!(grown("kelson_proposal_seconds_count"), 1.0);
    assert!(grown("kelson_log_write_seconds_count") >= 1.0);
    assert_eq!(grown("kelson_raft_applied_index"), 1.0);
    let answers = |route: &str, status: u16| {
        grown(&format!(
            r#"kelson_api_requests_total{{route="{route}",status="{status}"}}"#
        ))
    };
    assert_eq!(answers("/v1/info", 200), 1.0);
    // Unknown paths of unauthenticated clients create no label value.
    assert_eq!(answers("none", 404), 2.0);
    assert_eq!(get(&address, "/healthz").await.body, "ok\n");
}

#[tokio::test]
async fn a_scraper_reads_what_keeps_a_source_back_for_as_long_as_it_does() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let after = async |sequence: u64, request: Request| {
        let mut submission = support::weight(sequence);
        submission.request = request;
        let reply = kernel.submit(submission).await.unwrap();
        assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
        samples(&scrape(&address).await.body)
    };
    let report = |sync: &str, held: serde_json::Value, errors: Vec<Fault>| {
        let report = json!({"source": "dev", "branch": "main", "observed": "a".repeat(40),
            "sync": sync, "held": held, "errors": errors});
        Request::ReportSource(serde_json::from_value(report).unwrap())
    };
    let held = r#"kelson_source_held{source="dev",reason="BadCredentials",planned="false"}"#;
    let faults = r#"kelson_source_faults{source="dev"}"#;
    let out_of_sync = r#"kelson_source_sync{source="dev",sync="OutOfSync"}"#;

    let hold = json!({"reason": "BadCredentials", "confirm": null, "message": "it waits"});
    let fault = Fault::for_file(Code::Syntax, "web.yaml", "a tab", "");
    let page = after(1, report("OutOfSync", hold, vec![fault])).await;
    for one in [held, faults, out_of_sync] {
        assert_eq!(page.get(one), Some(&1.0), "{one}");
    }
    assert_eq!(page[r#"kelson_drift_open{severity="high"}"#], 0.0);

    let page = after(2, report("Synced", json!(null), Vec::new())).await;
    assert_eq!(
        page[r#"kelson_source_sync{source="dev",sync="Synced"}"#],
        1.0
    );
    assert_eq!(page[faults], 0.0);
    assert!(!page.contains_key(held) && !page.contains_key(out_of_sync));

    let suspend = json!({"source": "dev", "order": {"suspend": null}});
    let page = after(
        3,
        Request::SetOverride(serde_json::from_value(suspend).unwrap()),
    )
    .await;
    assert_eq!(
        page[r#"kelson_source_overrides{source="dev",kind="suspend"}"#],
        1.0
    );
    assert_eq!(page[out_of_sync], 1.0);
}

/// A member whose scheduler has placed a task on an agent.
async fn at_work() -> Peer {
    let start = Start {
        lease: Duration::from_secs(60),
        host: Arc::new(|| Arc::new(TextHost::default())),
    };
    let peer = start.found("a").await;
    let (agent, _) = Session::attach(&peer.address, 0).await;
    tokio::spawn(agent.beat());
    let birds = framework(&peer.kernel, "birds", "describe Bird 1", json!({})).await;
    accept(&peer.kernel, vec![birds, workload(key("Bird", "bird"))]).await;
    until("a task", async || peer.kernel.state().tasks.len() == 1).await;
    peer
}

#[tokio::test(flavor = "multi_thread")]
async fn rounds_turns_and_sessions_are_measured() {
    let peer = at_work().await;
    let read = async || samples(&scrape(&peer.address).await.body);
    // One has declared its demand, and one has launched it.
    until("two turns count", async || {
        read().await.get(r#"kelson_turns_total{outcome="counted"}"#) >= Some(&2.0)
    })
    .await;
    let now = read().await;
    assert!(now["kelson_round_seconds_count"] >= 2.0);
    assert!(now["kelson_turn_seconds_count"] >= 2.0);
    for one in [
        "agent_sessions",
        r#"agents{state="ready"}"#,
        "seats",
        "tasks",
    ] {
        assert_eq!(now[&format!("kelson_{one}")], 1.0, "{one}");
    }
}
