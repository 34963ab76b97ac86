//! Filters, sorting and paging; search and change notification.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::object::ObjectKey;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::access::Stage;
use crate::sessions::with_task;
use crate::support::text_host::{accept, workload};
use crate::support::{self, get};

async fn with_objects() -> (TempDir, Stage, String) {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let objects = [
        ("bank", "cobweb", json!({"tier": "db"})),
        ("shop", "web-10", json!({"tier": "front", "canary": "yes"})),
        ("shop", "web-2", json!({"tier": "front"})),
        ("shop/eu", "web", json!({})),
    ];
    let objects = objects.map(|(namespace, name, labels)| {
        let mut object = workload(ObjectKey::new("Flock", namespace.parse().unwrap(), name));
        object.labels = serde_json::from_value(labels).unwrap();
        object
    });
    accept(&stage.kernel, objects.into()).await;
    let address = support::serve(&stage.kernel).await;
    (folder, stage, address)
}

fn names(rows: &Value) -> String {
    let rows = rows.as_array().unwrap().iter();
    rows.map(|it| it["name"].as_str().unwrap())
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn objects_are_filtered_then_sorted_then_paged() {
    let (_folder, _stage, address) = with_objects().await;
    for (query, expected, total) in [
        ("", "cobweb web-10 web-2 web", None),
        ("sort=name", "cobweb web web-2 web-10", None),
        ("sort=-name&offset=1&limit=2", "web-2 web", Some(4)),
        ("sort=kind&limit=2", "cobweb web-10", Some(4)),
        ("sort=kind&offset=2", "web-2 web", Some(4)),
        ("sort=name&offset=18446744073709551615&limit=9", "", Some(4)),
        ("sort=name&limit=0", "", Some(4)),
        ("q=SHOP+web-&limit=1", "web-10", Some(2)),
        ("kind=job,flock&namespace=bank", "cobweb", None),
        ("health=Healthy,Degraded", "", None),
        ("health=Unknown&source=dev&name=web", "web", None),
        ("name=web&namespace=shop", "", None),
        ("name=web&namespace=shop&children=true", "web", None),
        ("name=web-2&namespace=shop&kind=flock", "web-2", None),
        ("after=Flock/shop/web-10&limit=1", "web-2", None),
        ("after=flock/shop/web-10", "web-2 web", None),
        ("after=Flock/shop/eu/deleted", "web", None),
        ("selector=tier=front,!canary", "web-2", None),
        ("selector=tier==db", "cobweb", None),
        ("selector=tier!=front", "cobweb web", None),
        ("selector=tier+in+(db,+front),canary", "web-10", None),
        ("selector=tier+notin+(db,front)", "web", None),
    ] {
        let status = get(&address, &format!("/v1/status?{query}")).await.json();
        assert_eq!(names(&status["objects"]), expected, "{query}");
        assert_eq!(status["total"].as_u64(), total, "{query}");
        let objects = get(&address, &format!("/v1/objects?{query}")).await.json();
        let items = objects["items"].as_array().unwrap().iter();
        assert_eq!(
            items.map(|it| it["status"].clone()).collect::<Value>(),
            status["objects"]
        );
    }
}

#[tokio::test]
async fn an_invalid_parameter_is_rejected_with_the_valid_values() {
    let (_folder, _stage, address) = with_objects().await;
    let long = format!("search?q={}", "a".repeat(1025));
    for (path, expected) in [
        ("status?sort=colour", "one of name, kind"),
        ("status?health=fine", "`Degraded`"),
        ("agents?state=up", "`draining`"),
        ("agents?health=Healthy", "no filter `health`"),
        ("tasks?selector=a+in+(b", "KEY in (A,B)"),
        ("tasks?selector=a+is+(b)", "KEY in (A,B)"),
        ("tasks?selector==b", "KEY=VALUE"),
        ("tasks?selector=a,,b", "KEY=VALUE"),
        ("task?task=web", "tsk_1"),
        ("tasks?after=web", "tsk_1"),
        ("tasks?after=tsk_1&sort=-id", "cannot be combined"),
        ("status?after=web", "KIND/NAMESPACE/NAME"),
        ("agents?after=agt_1", "no filter `after`"),
        ("audit?since=1&sort=index", "cannot be combined"),
        ("search", "`q` is required"),
        (&long, "1024 bytes"),
    ] {
        let response = get(&address, &format!("/v1/{path}")).await;
        assert_eq!(response.status, 400, "{path}");
        assert!(response.body.contains(expected), "{}", response.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_are_found_by_agent_state_and_id() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, _, _agent) = with_task(folder.path()).await;
    let address = support::serve(&kernel).await;
    let task = get(&address, "/v1/task?task=tsk_1").await.json();
    let by_name = format!("agent={}", task["agentName"].as_str().unwrap());
    let by_agent_name = by_name.replace("agent=", "q=");
    let by_slot = format!("q=/{}", task["name"].as_str().unwrap());
    let by_object = format!("name={}", task["workload"]["name"].as_str().unwrap());
    let on_other_agent = format!("{by_object}&agent=agt_2");
    let by_other_slot = by_slot.replace(".0", ".1");
    for (matching, other) in [
        ("agent=agt_1", "agent=agt_2"),
        (&by_name, "agent=unknown"),
        (&by_object, "name=unknown"),
        (&by_object, &on_other_agent),
        ("agent=agt_1", "agent=agt_1&after=tsk_1"),
        ("all=true", "after=tsk_1"),
        ("state=failed,staging", "state=running"),
        ("q=tsk_1+agt_1", "q=tsk_2"),
        ("q=K_1+gt_", "q=s1"),
        (&by_slot, &by_other_slot),
        ("q=.0&sort=-id", "q=.00&sort=id"),
        (&by_agent_name, "q=tsk_1+unknown"),
        ("selector=!tier", "selector=tier"),
    ] {
        for (query, expected) in [(matching, json!([task])), (other, json!([]))] {
            let list = get(&address, &format!("/v1/tasks?{query}")).await.json();
            assert_eq!(list["items"], expected, "{query}");
        }
    }
    assert_eq!(get(&address, "/v1/task?task=tsk_2").await.status, 404);
}

#[tokio::test]
async fn search_and_overview_show_a_tenant_only_its_namespaces() {
    let (_folder, stage, address) = with_objects().await;
    let found = get(&address, "/v1/search?q=web").await.json();
    assert_eq!(names(&found["items"]), "web web-10 web-2 cobweb");
    let overview = get(&address, "/v1/overview").await.json();
    assert_eq!(overview["problemCount"], 4);
    assert_eq!(overview["cluster"]["ready"], 0);

    let role = json!({"role": "reader", "namespace": "shop", "name": "", "ttl": "1h", "uses": 0});
    let (_, token) = stage.token(role).await;
    let ask = |path| stage.get_by_token(&token, path);
    assert_eq!(
        names(&ask("/v1/search?q=web").await.1["items"]),
        "web web-10 web-2"
    );
    for path in ["/v1/search?q=bank", "/v1/search?q=0000"] {
        assert_ne!(
            names(&get(&address, path).await.json()["items"]),
            "",
            "{path}"
        );
        assert_eq!(names(&ask(path).await.1["items"]), "", "{path}");
    }
    let (_, overview) = ask("/v1/overview?namespace=shop").await;
    assert_eq!(overview["kinds"], json!({"Flock": 2}));
    assert_eq!(overview["cluster"], Value::Null);
    for path in ["/v1/overview", "/v1/overview?namespace=bank", "/v1/map"] {
        assert_eq!(ask(path).await.0, 403, "{path}");
    }
    assert_eq!(ask("/v1/changes").await.0, 200);
}

#[tokio::test]
async fn shared_statuses_follow_a_change_of_the_objects() {
    let (_folder, stage, address) = with_objects().await;
    let healthy =
        async || names(&get(&address, "/v1/status?health=Healthy").await.json()["objects"]);
    assert_eq!(healthy().await, "");
    // It sorts first, so it takes the position of a status that was already computed.
    let mut pool = workload(ObjectKey::new("AgentPool", "bank".parse().unwrap(), "pool"));
    pool.spec = json!({}).into();
    accept(&stage.kernel, vec![pool]).await;
    assert_eq!(healthy().await, "pool");
}

#[tokio::test]
async fn a_tenant_may_query_the_schedulers_of_its_namespaces_only() {
    let (_folder, stage, _) = with_objects().await;
    let role = json!({"role": "reader", "namespace": "shop", "name": "", "ttl": "1h", "uses": 0});
    let (_, token) = stage.token(role).await;
    // This kernel has no framework, so an authorized query is answered with 404.
    for (namespace, expected) in [
        ("shop", 404),
        ("shop/eu", 404),
        ("bank", 403),
        ("shops", 403),
    ] {
        let query = json!({"framework": "batch", "namespace": namespace, "verb": "history", "arguments": {}});
        let path = "/v1/frameworks/query?namespace=shop";
        let (status, body) = stage.post_by_token(&token, path, query).await;
        assert_eq!(status, expected, "{namespace}: {body}");
    }
}

#[tokio::test]
async fn a_poll_for_changes_returns_the_next_index() {
    let (_folder, stage, address) = with_objects().await;
    let index = async |path: &str| get(&address, path).await.json()["index"].as_u64().unwrap();
    let before = index("/v1/changes").await;
    let path = format!("/v1/changes?since={before}");
    let write = async {
        // A second request gives the poll time to reach the server.
        index("/v1/changes").await;
        support::write(&stage.kernel, 1..2).await;
    };
    let (after, ()) = tokio::join!(index(&path), write);
    assert!(after > before);
}
