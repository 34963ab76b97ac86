//! The loop on a real member, with a third-party kind whose scheduler launches one task.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Redirect;
use axum::routing::any;
use kelson_model::config::ConfigValues;
use kelson_model::discovery::ScopedName;
use kelson_model::id::AgentId;
use kelson_model::load::{Load, LoadReport, ServiceLoad};
use kelson_model::object::DesiredObject;
use kelson_model::principal::Principal;
use kelson_proto::v1;
use kelson_state::object::ScaleState;
use kelson_testkit::PortRange;
use kelson_testkit::programs::Package;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::configuration::prometheus::Prometheus;
use crate::handle::load_reports::{AgentLoad, MemberLoad};
use crate::support::get;
use crate::support::session::{Session, attach};
use crate::support::text_host::{TextHost, accept, accept_in_parts, framework, key, workload};
use crate::support::trio::{Peer, Start, until};

async fn start() -> Peer {
    let start = Start {
        lease: Duration::from_secs(60),
        host: Arc::new(|| Arc::new(TextHost::default())),
    };
    let peer = start.found("a").await;
    let pools = framework(&peer.kernel, "pools", "autoscale Pool 1", json!({})).await;
    accept(&peer.kernel, vec![pools]).await;
    until("the kind is installed", async || {
        let state = peer.kernel.state();
        let namespace = key("Pool", "any").namespace;
        state.framework_for("Pool", &namespace).is_some()
    })
    .await;
    peer
}

fn pool(name: &str, count: u32, autoscale: Value) -> DesiredObject {
    let mut object = workload(key("Pool", name));
    let mut spec = object.spec.value();
    (spec["instances"], spec["autoscale"]) = (count.into(), autoscale);
    spec["resources"]["cpus"] = "0.1".into();
    spec["ports"] = json!([{"name": "http"}]);
    object.spec = spec.into();
    object
}

fn queue(name: &str, count: u32, server: &str, expr: &str) -> DesiredObject {
    let query = json!({"server": server, "expr": expr, "target": 10});
    pool(
        name,
        count,
        json!({"min": 0, "max": 9, "query": query, "scaleDownAfter": "1s"}),
    )
}

fn scale(peer: &Peer, name: &str) -> Arc<ScaleState> {
    peer.kernel.state().objects[&key("Pool", name)]
        .scale
        .clone()
        .unwrap()
}

async fn until_count(peer: &Peer, name: &str, count: u32) {
    until(&format!("{name} has {count}"), async || {
        scale(peer, name).count == count
    })
    .await;
}

async fn until_why(peer: &Peer, name: &str, text: &str) -> Value {
    let path = format!("/v1/why?kind=Pool&namespace=data&name={name}");
    until(text, async || {
        get(&peer.address, &path).await.body.contains(text)
    })
    .await;
    get(&peer.address, &path).await.json()
}

async fn configure(peer: &Peer, name: &str, fields: Value) -> String {
    let body = json!({"principal": Principal::kernel(), "kind": "prometheus", "name": name, "fields": fields});
    let tls = kelson_trust::ExternalTls::with_roots([]).unwrap();
    let (proxies, timeout) = (
        kelson_trust::Proxies::default(),
        std::time::Duration::from_secs(10),
    );
    let client = kelson_trust::outbound_client(&tls, &proxies, timeout)
        .build()
        .unwrap();
    let request = client.post(format!("http://{}/v1/config", peer.address));
    let response = request
        .header("content-type", "application/json")
        .body(body.to_string())
        .send();
    response.await.unwrap().text().await.unwrap()
}

async fn idle_workloads_cost_nothing(count: usize) {
    let peer = start().await;
    let policy = json!({"min": 0, "max": 9, "concurrency": 1, "scaleDownAfter": "1s"});
    let pools = (0..count).map(|it| pool(&format!("web-{it}"), 0, policy.clone()));
    accept_in_parts(&peer.kernel, pools.collect(), 100).await;
    assert_eq!(peer.kernel.state().autoscaled().count(), count);

    let service = ScopedName::from_key(&key("Pool", "web-7"));
    let total = Load {
        busy_micros: 50_000,
        in_flight: 50,
        begun: 50,
    };
    let services = vec![ServiceLoad {
        service,
        total,
        held: 50,
        tasks: Vec::new(),
    }];
    let report = LoadReport {
        window_millis: 1,
        services,
        ..LoadReport::default()
    };
    let agent = Session::attach(&peer.address, 0).await.0;
    let reports = vec![AgentLoad {
        agent: AgentId(1),
        report,
    }];
    assert!(peer.kernel.load_reports().deliver(
        1,
        MemberLoad {
            reports,
            ..MemberLoad::default()
        }
    ));
    until_count(&peer, "web-7", 1).await;
    report_ready(&peer, &agent).await;
    until_count(&peer, "web-7", 0).await;

    let metrics = peer.kernel.metrics().autoscaler();
    let work = || (metrics.passes.get(), peer.kernel.state().index);
    until("two ticks pass without work", async || {
        let before = work();
        tokio::time::sleep(Duration::from_millis(2100)).await;
        work() == before
    })
    .await;
    assert_eq!((metrics.decisions.get(), metrics.latest().len()), (2, 0));
}

/// Waits for the only task, and makes it ready.
async fn report_ready(peer: &Peer, agent: &Session) {
    until("a task", async || peer.kernel.state().tasks.len() == 1).await;
    let statuses = vec![v1::TaskStatus {
        task: 1,
        sequence: 1,
        state: v1::TaskState::Running.into(),
        ready: true,
        ..v1::TaskStatus::default()
    }];
    let message = Some(v1::agent_message::Message::Statuses(v1::StatusUpdates {
        statuses,
    }));
    agent.up.send(v1::AgentMessage { message }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_wakes_its_workload_and_idle_ones_cost_nothing() {
    idle_workloads_cost_nothing(100).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn slow_autoscale_ten_thousand_idle_workloads_cost_nothing() {
    idle_workloads_cost_nothing(10_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cpu_usage_comes_from_the_agent_and_is_missing_without_it() {
    let peer = start().await;
    let (agent, _) = Session::attach_as(
        &peer.address,
        v1::Attach {
            serves_streams: true,
            ..attach(0)
        },
    )
    .await;
    accept(
        &peer.kernel,
        vec![pool("web", 1, json!({"max": 9, "cpu": "50%"}))],
    )
    .await;
    report_ready(&peer, &agent).await;
    let agent =
        tokio::spawn(agent.serve_cpu_usage([900, 10].into_iter().chain(std::iter::repeat(200))));
    let why = until_why(&peer, "web", "scaled from 1 to 4").await;
    let input = json!([{"metric": "cpu", "value": 200, "target": 50, "wanted": 4}]);
    assert_eq!(why["autoscale"]["lastDecision"]["inputs"], input);
    assert_eq!(why["scaleInputs"], input);
    agent.abort();
    until_why(&peer, "web", "the count is held: cpu").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_sets_the_count_and_each_bad_result_holds_it() {
    let Some(package) = Package::find("prometheus").unwrap() else {
        return;
    };
    let (folder, ports) = (tempfile::tempdir().unwrap(), PortRange::take().unwrap());
    let address = format!("127.0.0.1:{}", ports.nth(0));
    let _server = tokio::process::Command::new(package.file("usr/bin/prometheus"))
        .args([
            "--config.file=/dev/null",
            "--storage.tsdb.path=data",
            "--log.level=warn",
        ])
        .arg(format!("--web.listen-address={address}"))
        .current_dir(folder.path())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (peer, silent) = (
        start().await,
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let slow = silent.local_addr().unwrap().to_string();
    for (name, address, namespaces) in [
        ("main", &address, "data"),
        ("other", &address, "dat"),
        ("slow", &slow, "*"),
    ] {
        let answer = configure(
            &peer,
            name,
            json!({"url": format!("http://{address}"), "namespaces": namespaces}),
        )
        .await;
        assert!(answer.contains("true"), "{answer}");
    }
    let bad = [
        ("empty", "main", "no_such_metric", "returned no series"),
        ("nan", "main", "0 / 0", "returned NaN"),
        ("infinite", "main", "vector(1) / 0", "returned inf"),
        ("negative", "main", "-2", "returned -2"),
        (
            "two",
            "main",
            "vector(1) or absent(up{a='b'})",
            "returned 2 series",
        ),
        ("range", "main", "up[1m]", "not a range"),
        ("syntax", "main", "sum(", "parse error"),
        ("unknown", "mian", "1", "is not configured"),
        ("denied", "other", "1", "may not query it"),
        ("slow", "slow", "1", "no answer within 5s"),
    ];
    let mut objects = Vec::from_iter(bad.map(|it| queue(it.0, 3, it.1, it.2)));
    objects.extend([
        queue("full", 0, "main", "vector(40) + 5"),
        queue("drained", 3, "main", "0"),
    ]);
    accept(&peer.kernel, objects).await;
    until_count(&peer, "full", 5).await;
    // Without an agent, no task has become ready.
    until_count(&peer, "drained", 1).await;
    for (name, _, _, message) in bad {
        assert_eq!(
            until_why(&peer, name, message).await["autoscale"]["count"],
            3
        );
    }
    until("the condition is recorded", async || {
        scale(&peer, "denied").condition.is_some()
    })
    .await;
    let page = get(&peer.address, "/metrics").await.body;
    assert!(page.contains(
        r#"kelson_autoscale_metrics_missing{namespace="data",kind="Pool",workload="denied"} 1"#
    ));
    configure(&peer, "other", json!({"namespaces": "data"})).await;
    until_count(&peer, "denied", 1).await;
    until("the condition is cleared", async || {
        scale(&peer, "denied").condition.is_none()
    })
    .await;
}

fn client(fields: Value) -> Result<Prometheus, String> {
    Prometheus::new(&ConfigValues {
        fields: serde_json::from_value(fields).unwrap(),
        error: None,
    })
}

#[tokio::test]
async fn a_query_follows_no_redirect_reads_a_bounded_response_and_quotes_no_credentials() {
    let echo = |headers: HeaderMap| async move {
        json!({"error": headers["authorization"].to_str().unwrap()}).to_string()
    };
    let tenant = |headers: HeaderMap| async move {
        let is_named = headers.get("x-scope-orgid").is_some_and(|it| it == "shop");
        (
            StatusCode::UNAUTHORIZED,
            if is_named {
                "shop is unknown"
            } else {
                "no org id"
            },
        )
    };
    let flagged = json!({"isPartial": true, "data": {"resultType": "scalar", "result": [0, "0"]}});
    let partial =
        json!({"warnings": ["down"], "data": {"resultType": "scalar", "result": [0, "1"]}});
    let routes = axum::Router::new()
        .route("/echo/api/v1/query", any(echo))
        .route(
            "/moved/api/v1/query",
            any(Redirect::temporary("/echo/api/v1/query")),
        )
        .route("/large/api/v1/query", any("x".repeat(100_000)))
        .route("/partial/api/v1/query", any(partial.to_string()))
        .route("/flagged/api/v1/query", any(flagged.to_string()))
        .route("/tenant/api/v1/query", any(tenant))
        .route("/page/api/v1/query", any("<html>"))
        .route("/login/api/v1/query", any(StatusCode::UNAUTHORIZED));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes).into_future());
    for (path, mut fields, expected) in [
        ("echo", json!({"token": "secret"}), "failed: Bearer …"),
        (
            "echo/",
            json!({"username": "a", "password": "secret"}),
            "failed: Basic …",
        ),
        (
            "echo",
            json!({"aws-region": "eu-west-1", "aws-access-key": "id", "aws-secret-key": "key"}),
            "/eu-west-1/aps/aws4_request, SignedHeaders=",
        ),
        ("moved", json!({}), "redirects are not followed"),
        ("large", json!({}), "exceeds 65536 bytes"),
        ("partial", json!({}), "may be partial"),
        ("flagged?extra_label=a", json!({}), "is partial"),
        ("tenant", json!({}), "401 Unauthorized: no org id"),
        (
            "tenant",
            json!({"headers": "X-Scope-OrgID: shop"}),
            ": … is unknown",
        ),
        ("page", json!({}), "not a query result"),
        ("login", json!({}), "check its credentials"),
    ] {
        (fields["url"], fields["namespaces"]) =
            (format!("http://{address}/{path}").into(), "*".into());
        let error = client(fields).unwrap().query("up").await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_invalid_server_entry_names_its_field() {
    for (fields, expected) in [
        (json!({"url": "localhost:9090"}), "`url` must be"),
        (
            json!({"url": "http://a:b@localhost"}),
            "`url` is not encrypted",
        ),
        (
            json!({"url": "http://localhost", "password": "b"}),
            "both `username`",
        ),
        (
            json!({"url": "http://localhost", "aws-region": "eu-west-1"}),
            "to sign queries",
        ),
        (
            json!({"url": "http://localhost"}),
            "`namespaces` is required",
        ),
    ] {
        assert!(
            client(fields).is_err_and(|it| it.contains(expected)),
            "{expected}"
        );
    }
}
