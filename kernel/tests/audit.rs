//! What leaves a trace although it changes nothing in the state.

#![expect(clippy::unwrap_used, reason = "tests")]

use crate::support;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use support::text_host::{TextHost, accept, framework, key, workload};
use support::trio::{Start, until};

/// Waits until a member's denial log has an entry with this text.
pub(crate) async fn until_refusal_is_noted(data_dir: &Path, words: &str) {
    until(words, async || {
        let rows = std::fs::read_to_string(data_dir.join("refused.jsonl"));
        rows.is_ok_and(|rows| rows.contains(words))
    })
    .await;
}

/// Sends a request, and returns whether it succeeded.
async fn is_done(address: &str, what: &str, body: Value) -> bool {
    let body = body.to_string();
    let length = body.len();
    let request =
        format!("{what} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    answer.starts_with(b"HTTP/1.0 200")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_a_transfer_a_reset_and_a_download_are_audited() {
    let start = Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(TextHost::default())),
    };
    let [first, _second, _third] = start.trio().await;
    let (kernel, address) = (&first.kernel, &first.address);
    let birds = framework(kernel, "birds", "describe Bird 1", json!({})).await;
    accept(kernel, vec![birds, workload(key("Bird", "bird"))]).await;
    until("a seat", async || !kernel.state().seats.is_empty()).await;
    let since = kernel.state().index;
    let reset = json!({"framework": "birds", "namespace": "data"});
    assert!(is_done(address, "POST /v1/frameworks/reset", reset).await);
    assert!(is_done(address, "GET /v1/snapshot", Value::Null).await);
    for (verb, member, is_possible) in [
        ("promote", 9, false),
        ("promote", 2, true),
        ("transfer", 3, true),
    ] {
        let principal = json!({"actor": "ada", "via": "test"});
        let asked = json!({"principal": principal, "change": {verb: {"member": member}}});
        let is_done = is_done(address, "POST /v1/members", asked).await;
        assert_eq!(is_done, is_possible, "{verb} {member}");
    }
    let path = format!("/v1/audit?since={}", since.0);
    let list = support::get(address, &path).await.json();
    let rows = list.get("items").unwrap().as_array().unwrap().iter();
    let reported = |row: &Value| ["actor", "what", "about"].map(|field| row.get(field).cloned());
    assert_eq!(
        json!(rows.map(reported).collect::<Vec<_>>()),
        json!([
            ["somebody", "resetFramework", "birds in data"],
            ["somebody", "saveSnapshot", "the whole cluster"],
            ["ada", "promoteMember", "mbr_2"],
            ["ada", "transferLeadership", "mbr_3"],
        ])
    );
}
