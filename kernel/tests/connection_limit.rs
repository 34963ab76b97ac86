//! Connections without a certificate: there are only so many places for them.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use kelson_state::command::{Command, LockOut};
use kelson_trust::{Connection, Protocol};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{advance, pause, resume, timeout};

use crate::access::Stage;
use crate::support::trio::DEADLINE;

/// Asks for the head of an answer, and leaves the connection open; gives its number.
async fn ask(connection: &mut Connection, path: &str, token: &str) -> String {
    let request = format!(
        "HEAD {path} HTTP/1.1\r\nHost: one.example\r\nAuthorization: Bearer {token}\r\n\r\n"
    );
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap().into());
    }
    head.split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn an_unauthenticated_or_locked_client_loses_its_connection() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let asked = json!({"role": "reader", "name": "alice", "ttl": "1h", "uses": 0});
    let (_, token) = stage.token(asked).await;
    let dialer = stage.dialer(None, Protocol::Http1);
    let (mut unknown, _) = dialer.connect().await.unwrap();
    assert_eq!(ask(&mut unknown, "/healthz", "none").await, "200");
    assert_eq!(ask(&mut unknown, "/v1/kinds", "none").await, "401");
    let (mut alice, _) = dialer.connect().await.unwrap();
    assert_eq!(ask(&mut alice, "/v1/kinds", &token).await, "200");
    pause();
    advance(Duration::from_secs(60)).await;
    resume();
    let ended = timeout(DEADLINE, unknown.read_u8()).await;
    ended.unwrap().unwrap_err();
    assert_eq!(ask(&mut alice, "/v1/kinds", &token).await, "200");
    let who = "alice".parse().unwrap();
    let lock = Command::LockOut(LockOut { who });
    stage.kernel.propose(lock).await.unwrap();
    pause();
    advance(Duration::from_secs(60)).await;
    resume();
    let ended = timeout(DEADLINE, alice.read_u8()).await;
    ended.unwrap().unwrap_err();
}
