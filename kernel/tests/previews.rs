//! Previews over the API: how many are taken, and that one ends with its client.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::{Kernel, leader, run_component_loader};
use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{
    ComponentLoadError, ForkTurns, Problem, SchedulerHost, SeatId, TurnError, TurnOutcome,
    TurnRequest,
};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;

use crate::support::text_host::{TextHost, accept, framework, key, workload};
use crate::support::{config, serve};

/// A sandbox on whose forks a scheduler wants three turns, each of which waits for the gate.
struct Gated {
    text_host: TextHost,
    gate: RwLock<()>,
    counts: watch::Sender<Counts>,
}

#[derive(Default)]
struct Counts {
    /// The turns that were begun on any fork.
    turns: usize,
    /// The forks that are there.
    forks: usize,
}

impl SchedulerHost for Gated {
    fn load(
        &self,
        digest: &Digest,
        words: &[u8],
        may: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.text_host.load(digest, words, may)
    }
    fn unload(&self, _: &Digest) {}
    fn validate(&self, _: &Digest, _: &str, _: &str) -> Result<Vec<Problem>, TurnError> {
        Ok(Vec::new())
    }
    fn turn(&self, _: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        Ok(TurnOutcome::default())
    }
    fn query(&self, _: &TurnRequest, _: &str, _: &str) -> Result<String, TurnError> {
        Ok(String::new())
    }
    fn drop_instance(&self, _: &SeatId) {}
    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        self.counts.send_modify(|counts| counts.forks += 1);
        Box::new(Fork(self, Cell::new(0)))
    }
}

/// With the number of its turns.
struct Fork<'a>(&'a Gated, Cell<usize>);

impl ForkTurns for Fork<'_> {
    fn turn(&self, _: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let Self(host, turns) = self;
        host.counts.send_modify(|counts| counts.turns += 1);
        drop(host.gate.blocking_read());
        turns.set(turns.get() + 1);
        Ok(TurnOutcome {
            wake_at: (turns.get() < 3).then_some(ClusterTime(0)),
            ..TurnOutcome::default()
        })
    }
}

impl Drop for Fork<'_> {
    fn drop(&mut self) {
        self.0.counts.send_modify(|counts| counts.forks -= 1);
    }
}

/// Asks for the preview of one new workload.
async fn ask(address: &str) -> TcpStream {
    let body = json!({"source": "dev", "objects": [workload(key("Flock", "a"))]}).to_string();
    let head = format!("Host: {address}\r\nContent-Length: {}", body.len());
    let request = format!("POST /v1/plan HTTP/1.1\r\n{head}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn status(mut stream: TcpStream) -> String {
    let mut line = [0_u8; 12];
    stream.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line).replace("HTTP/1.1 ", "")
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    let deadline = Duration::from_secs(60);
    tokio::time::timeout(deadline, work).await.unwrap()
}

/// One test, since the limit is that of the process. On one thread, so that the server has let go
/// of a request by the time that the end of its connection is seen here.
#[tokio::test]
async fn one_preview_more_than_32_is_refused_and_one_whose_client_has_left_takes_no_further_turn() {
    let folder = tempfile::tempdir().unwrap();
    let (counts, mut counted) = watch::channel(Counts::default());
    let host = Arc::new(Gated {
        text_host: TextHost::default(),
        gate: RwLock::new(()),
        counts,
    });
    let config = config(folder.path(), Duration::from_secs(10));
    let kernel = Kernel::start(config, host.clone()).await.unwrap();
    tokio::spawn(run_component_loader(kernel.clone()));
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let birds = framework(&kernel, "birds", "describe Flock 1", json!({})).await;
    accept(&kernel, vec![birds]).await;
    let (birds, mut states) = (key("Framework", "birds"), kernel.watch());
    let in_force = states.wait_for(|state| state.frameworks.contains_key(&birds));
    drop(in_time(in_force).await.unwrap());
    let address = serve(&kernel).await;

    let closed = host.gate.write().await;
    let mut answers = JoinSet::new();
    for _ in 0..33 {
        answers.spawn(status(ask(&address).await));
    }
    assert_eq!(in_time(answers.join_next()).await.unwrap().unwrap(), "503");
    drop(closed);
    assert_eq!(in_time(answers.join_all()).await, ["200"; 32]);
    let before = counted.borrow().turns;
    assert!(before >= 3 * 32, "{before} turns");

    let closed = host.gate.write().await;
    let mut leaving = ask(&address).await;
    let begun = counted.wait_for(|counts| counts.turns > before);
    drop(in_time(begun).await.unwrap());
    leaving.shutdown().await.unwrap();
    let mut answer = Vec::new();
    let _ = in_time(leaving.read_to_end(&mut answer)).await;
    assert!(answer.is_empty());
    drop(closed);
    let ended = counted.wait_for(|counts| counts.forks == 0);
    assert_eq!(in_time(ended).await.unwrap().turns, before + 1);
}
