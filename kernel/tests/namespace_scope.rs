//! What a caller sees who may read in one namespace only.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::code::Code as ErrorCode;
use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::object::{DriftPolicy, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::request::{DriftReportUpdate, Request, Submission};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::Reply;
use kelson_trust::Protocol;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::access::Stage;
use crate::support::text_host::{accept, workload};

/// A manual change of an object in a namespace.
fn drift_in(namespace: &str) -> DriftItem {
    DriftItem {
        object: ObjectKey::new("Service", namespace.parse().unwrap(), "web"),
        task: None,
        plane: Plane::Specification,
        state: DriftState::Open,
        policy: DriftPolicy::Report,
        origin: None,
        fields: vec![FieldDrift {
            path: "/spec/instances".to_owned(),
            op: "changed".to_owned(),
            desired: json!(1),
            live: json!(2),
            changed_by: None,
        }],
        changed_by: Principal::new("bob", "cli"),
        first_seen: WallTime(1),
        healed_at: None,
        count: 1,
    }
}

#[tokio::test]
async fn the_errors_and_holds_of_a_shared_source_show_nothing_of_other_namespaces() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let vault = json!({"kind": "Service", "namespace": "bank", "name": "vault"});
    let report = json!({"source": "dev", "branch": "main", "observed": "a".repeat(40),
        "sync": "OutOfSync",
        "held": {"reason": "PruneConfirm", "confirm": null, "message": "it waits", "objects": [vault]},
        "kept": [{"object": vault, "reason": "BadFile", "message": "it stays"}],
        "errors": [kelson_model::source::Fault::for_file(ErrorCode::Syntax, "bank/vault.yaml", "a tab", "")]});
    let submission = Submission {
        client: "test".to_owned(),
        sequence: 1,
        since: ClusterTime(0),
        principal: Principal::new("reconciler", "test"),
        request: Request::ReportSource(serde_json::from_value(report).unwrap()),
    };
    let reply = stage.kernel.submit(submission).await.unwrap();
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    for (namespace, is_reported) in [(json!("shop"), false), (Value::Null, true)] {
        let asked =
            json!({"role": "reader", "namespace": namespace, "name": "", "ttl": "60s", "uses": 0});
        let (_, token) = stage.token(asked).await;
        let (_, status) = stage
            .get_by_token(&token, "/v1/status?namespace=shop")
            .await;
        assert_eq!(
            status.to_string().contains("vault"),
            is_reported,
            "{status}"
        );
        assert_eq!(
            status["source"]["errors"][0]["code"],
            ErrorCode::Syntax.id()
        );
        let (_, why) = stage
            .get_by_token(&token, "/v1/why?namespace=shop&name=web")
            .await;
        assert_eq!(why["lines"][0]["reason"], "NotKnown", "{why}");
        assert_eq!(why.to_string().contains("vault"), is_reported, "{why}");
    }
}

#[tokio::test]
async fn a_reader_of_one_namespace_sees_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let update = DriftReportUpdate {
        source: "dev".to_owned(),
        items: ["shop", "data"].map(drift_in).to_vec(),
        is_delta: false,
    };
    let submission = Submission {
        client: "test".to_owned(),
        sequence: 1,
        since: ClusterTime(0),
        principal: Principal::new("reconciler", "test"),
        request: Request::RecordDrift(update),
    };
    let reply = stage.kernel.submit(submission).await.unwrap();
    assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    let asked = json!({"role": "reader", "namespace": "shop", "name": "alice",
        "ttl": "60s", "uses": 0});
    let (_, token) = stage.token(asked).await;
    for path in ["/v1/drift", "/v1/events", "/v1/watch"] {
        for elsewhere in ["", "?namespace=data"] {
            let path = format!("{path}{elsewhere}");
            assert_eq!(stage.get_by_token(&token, &path).await.0, 403, "{path}");
        }
    }
    for path in ["/v1/drift", "/v1/events"] {
        let path = format!("{path}?namespace=shop");
        let (number, list) = stage.get_by_token(&token, &path).await;
        let items = list["items"].as_array().map(Vec::len);
        assert_eq!((number, items), (200, Some(1)), "{path} {list}");
        assert_eq!(list["items"][0]["object"]["namespace"], "shop");
    }
    let (mut stream, _) = stage.dialer(None, Protocol::Http1).connect().await.unwrap();
    let request = format!(
        "GET /v1/watch?namespace=shop HTTP/1.0\r\nHost: one.example\r\nAuthorization: Bearer {token}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let batch = loop {
        let line = lines.next_line().await.unwrap().unwrap();
        if line.starts_with('{') {
            break serde_json::from_str::<Value>(&line).unwrap();
        }
    };
    let rows = batch["rows"].as_array().unwrap();
    let kinds: Vec<&str> = rows.iter().filter_map(|row| row["kind"].as_str()).collect();
    assert_eq!(kinds, ["drift", "event"], "{batch}");
    assert_eq!(rows[0]["json"].as_array().map(Vec::len), Some(1));
    assert_eq!(rows[1]["json"]["object"]["namespace"], "shop");
}

#[tokio::test]
async fn a_preview_covers_its_own_namespace_and_its_errors_reveal_nothing_of_others() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let key = |space: &str, name: &str| ObjectKey::new("Flock", space.parse().unwrap(), name);
    accept(&stage.kernel, vec![workload(key("bank", "vault"))]).await;
    let asked = json!({"role": "reader", "namespace": "shop", "name": "", "ttl": "60s", "uses": 0});
    let (_, token) = stage.token(asked).await;
    let own = json!({"source": "dev", "objects": [workload(key("shop", "web"))]});
    for path in [
        "/v1/plan",
        "/v1/plan?namespace=bank",
        "/v1/plan/loss?namespace=shop",
    ] {
        assert_eq!(stage.post_by_token(&token, path, own.clone()).await.0, 403);
    }
    let path = "/v1/plan?namespace=shop";
    let (number, preview) = stage.post_by_token(&token, path, own).await;
    assert_eq!(number, 200, "{preview}");
    assert_eq!(preview["waiting"][0]["workload"]["name"], "web");
    let mut refusals = Vec::new();
    for request in [
        json!({"source": "dev", "objects": [workload(key("bank", "vault"))]}),
        json!({"source": "dev", "objects": [], "prune": [key("bank", "vault")]}),
        json!({"source": "dev", "objects": [], "prune": [key("bank", "none")]}),
        json!({"source": "Source/bank/own", "objects": []}),
    ] {
        refusals.push(stage.post_by_token(&token, path, request).await);
    }
    refusals.dedup();
    assert!(matches!(refusals[..], [(403, _)]), "{refusals:?}");
}

#[tokio::test]
async fn a_reader_cannot_have_a_pull_secret_sent_to_a_new_registry() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let digest = kelson_model::id::Digest::of(b"");
    let request = json!({
        "query": {"image": "no reference", "secret": "db", "secretDigest": digest},
        "files": {digest.to_string(): []},
    });
    for (role, expected) in [
        ("reader", "only an operator"),
        ("operator", "cannot decrypt"),
    ] {
        let asked = json!({"role": role, "namespace": "shop", "name": "", "ttl": "60s", "uses": 0});
        let (_, token) = stage.token(asked).await;
        let ask = |path| stage.post_by_token(&token, path, request.clone());
        assert_eq!(ask("/v1/images/resolve?namespace=bank").await.0, 403);
        assert_eq!(ask("/v1/images/resolve").await.0, 403);
        let (_, answer) = ask("/v1/images/resolve?namespace=shop").await;
        assert!(answer.to_string().contains(expected), "{answer}");
    }
}

#[tokio::test]
async fn a_team_sees_and_rolls_back_its_child_namespaces_and_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let key = |namespace: &str| ObjectKey::new("Flock", namespace.parse().unwrap(), "web");
    // No framework handles them, so each is a problem.
    accept(
        &stage.kernel,
        ["shop/pay", "shopping"].map(key).map(workload).to_vec(),
    )
    .await;
    let role =
        json!({"role": "operator", "namespace": "shop", "name": "", "ttl": "600s", "uses": 0});
    let (_, token) = stage.token(role).await;
    let get = async |path: &str| stage.get_by_token(&token, &format!("/v1/{path}")).await;
    let (_, overview) = get("overview?namespace=shop").await;
    assert_eq!(overview["problemCount"], 0);
    assert_eq!(
        overview["childProblems"],
        json!([{"namespace": "shop/pay", "problemCount": 1}])
    );
    for (route, field) in [
        ("overview", "problems"),
        ("status", "objects"),
        ("objects", "items"),
        ("events", "items"),
    ] {
        for (children, count) in [(false, 0), (true, 1)] {
            let (_, answer) = get(&format!("{route}?namespace=shop&children={children}")).await;
            assert_eq!(answer[field].as_array().unwrap().len(), count, "{answer}");
            assert!(!answer.to_string().contains("shopping"), "{answer}");
        }
    }
    let history = get("history?namespace=shop").await.1.to_string();
    assert!(
        history.contains("shop/pay") && !history.contains("shopping"),
        "{history}"
    );
    for path in [
        "history",
        "history?namespace=shopping",
        "history/rollback?namespace=shop&source=dev",
        "object/record?kind=Flock&namespace=shopping&name=web",
        "plan/undo?kind=Flock&namespace=shopping&name=web",
    ] {
        assert_eq!(get(path).await.0, 403, "{path}");
    }
    for (namespace, code) in [
        ("shop/pay", ErrorCode::RollbackRefused),
        ("shopping", ErrorCode::Denied),
    ] {
        let undo = json!({"undoRollout": {"object": key(namespace), "generation": 1, "to": 1}});
        let body = json!({"client": namespace, "sequence": 1, "since": 0, "principal": {"actor": "a", "via": "test"}, "request": undo});
        let (_, answer) = stage.post_by_token(&token, "/v1/requests", body).await;
        assert!(answer.to_string().contains(code.id()), "{answer}");
    }
}
