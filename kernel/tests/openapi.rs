//! The OpenAPI document agrees with the router, with real responses and with its committed copy.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use serde_json::{Value, json};

use crate::sessions::with_task;
use crate::support::{self, get};

async fn document() -> Value {
    let folder = tempfile::tempdir().unwrap();
    let address = support::serve(&support::start(folder.path()).await).await;
    get(&address, "/v1/openapi.json").await.json()
}

#[tokio::test]
async fn the_committed_document_is_current() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/openapi.json"
    );
    let served = format!("{:#}\n", document().await);
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(path, &served).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == served;
    assert!(
        is_current,
        "rerun with KELSON_BLESS=1, then run `npm run types` in ui/"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_accept_their_documented_parameters_and_match_their_schemas() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, _, _agent) = with_task(folder.path()).await;
    let address = support::serve(&kernel).await;
    let key = kernel.state().tasks.iter().next().unwrap().object().clone();
    let document = get(&address, "/v1/openapi.json").await.json();
    let argument = |parameter: &Value| {
        let name = parameter["name"].as_str().unwrap();
        let value = match (name, parameter["schema"]["type"].as_str().unwrap()) {
            ("kind", _) => key.kind.as_str(),
            ("name" | "q", _) => &key.name,
            ("namespace", _) => key.namespace.as_str(),
            ("task", _) => "tsk_1",
            ("role", _) => "reader",
            ("min_history", _) => "1h",
            (_, "integer") => "1",
            (_, "boolean") => "false",
            _ => "x",
        };
        format!("{name}={value}&")
    };
    let mut successes = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let operation = &methods["get"];
        let schema = |status: &str| {
            operation["responses"][status]["content"]["application/json"].get("schema")
        };
        if schema("200").is_none() {
            continue;
        }
        let parameters = operation["parameters"].as_array().unwrap();
        let required = parameters.iter().filter(|it| it["required"] == true);
        let required: String = required.map(argument).collect();
        let response = get(&address, &format!("{path}?{required}")).await;
        assert!(
            !response.body.contains("missing field"),
            "{path}: {}",
            response.body
        );
        successes += usize::from(response.status == 200);
        let expected = schema(&response.status.to_string()).or(schema("default"));
        let expected = json!({"allOf": [expected], "components": document["components"]});
        let body = response.json();
        let outcome = jsonschema::validate(&expected, &body);
        assert!(outcome.is_ok(), "{path}: {outcome:?}");

        let all: String = parameters.iter().map(argument).collect();
        let body = get(&address, &format!("{path}?{all}")).await.body;
        assert!(!body.contains("Failed to deserialize"), "{path}: {body}");
    }
    assert!(successes >= 25, "only {successes} reads succeeded");
}
