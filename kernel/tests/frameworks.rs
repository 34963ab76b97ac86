//! Frameworks whose components return too much: each fails alone, and the kernel continues.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::time::Duration;

use kelson_kernel::{Kernel, KernelConfig, MemberIdentity, leader, run_component_loader};
use kelson_model::framework::{Ceiling, FrameworkFailureCause};
use kelson_model::id::Digest;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::text::MESSAGE_BYTES;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::v1::{WatchBatch, WatchRequest};
use kelson_scheduler_api::COMPILE_TIMEOUT;
use kelson_state::record::Framework;
use kelson_state::report::object_status;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tonic::Streaming;

use self::support::text_host::{TextHost, accept, framework, key, workload};
use self::support::trio::until;

async fn start(data_dir: &Path, host: Arc<TextHost>) -> Kernel {
    let config = KernelConfig {
        data_dir: data_dir.to_owned(),
        lease: Duration::from_secs(10),
        built_in: Vec::new(),
        ceiling: Ceiling::default(),
        repository: None,
        seal: None,
        own_seal: None,
        registries: Default::default(),
        timers: kelson_kernel::raft::Timers::LAN,
        identity: MemberIdentity::default(),
    };
    let kernel = Kernel::start(config, host).await.unwrap();
    tokio::spawn(run_component_loader(kernel.clone()));
    kernel
}

async fn judged(kernel: &Kernel, name: &str) -> Arc<Framework> {
    let key = ObjectKey::new("Framework", "data".parse().unwrap(), name);
    let mut states = kernel.watch();
    let judged = states.wait_for(|state| state.frameworks.contains_key(&key));
    let state = tokio::time::timeout(Duration::from_secs(60), judged);
    state.await.unwrap().unwrap().frameworks[&key].clone()
}

#[tokio::test]
async fn a_framework_with_too_much_output_fails_and_the_next_is_activated() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = start(folder.path(), Arc::default()).await;
    let running = tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let config = json!({"text": "x".repeat(150 << 10)});
    let objects = vec![
        framework(&kernel, "a-describes", "describe Flood 510000", json!({})).await,
        framework(&kernel, "b-both", "describe Both 120000", config).await,
        framework(&kernel, "c-fails", "fail Fails 510000", json!({})).await,
        framework(&kernel, "d-good", "describe Good 100000", json!({})).await,
    ];
    accept(&kernel, objects).await;
    let good = judged(&kernel, "d-good").await;
    assert!(good.component.is_some() && good.fault.is_none());
    for name in ["a-describes", "b-both"] {
        let large = judged(&kernel, name).await;
        assert_eq!(large.cause, FrameworkFailureCause::TooLarge);
        let reason = &large.fault.as_ref().unwrap().1;
        assert!(reason.contains("the limit is 262144"), "{reason}");
        assert_eq!(large.component, None);
    }
    let fails = judged(&kernel, "c-fails").await;
    assert_eq!(fails.cause, FrameworkFailureCause::BadComponent);
    assert_eq!(fails.fault.as_ref().unwrap().1.len(), MESSAGE_BYTES);
    assert!(
        !running.is_finished(),
        "the loading of frameworks has ended"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loop_is_not_late_while_a_component_may_still_be_compiled() {
    let folder = tempfile::tempdir().unwrap();
    let (held, hanging) = channel();
    let host = TextHost {
        hanging: Mutex::new(Some(hanging)),
        ..TextHost::default()
    };
    let kernel = start(folder.path(), Arc::new(host)).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let slow = framework(&kernel, "slow", "hang Slow 1", json!({})).await;
    accept(&kernel, vec![slow]).await;
    let until = async |doing: &str| {
        let found = async {
            loop {
                let mut loops = kernel.watchdog().report().into_iter();
                let found = loops.find(|one| one.name == "components");
                if let Some(found) = found.filter(|one| one.doing == doing) {
                    return found;
                }
                tokio::task::yield_now().await;
            }
        };
        let found = tokio::time::timeout(Duration::from_secs(60), found).await;
        found.unwrap().limit_ms
    };
    assert!(until("loads slow").await.unwrap() > COMPILE_TIMEOUT.0);
    held.send(()).unwrap();
    assert!(judged(&kernel, "slow").await.fault.is_none());
    assert_eq!(until("waits for a change").await, None);
}

#[tokio::test]
async fn an_unused_component_is_released() {
    let folder = tempfile::tempdir().unwrap();
    let host = Arc::<TextHost>::default();
    let kernel = start(folder.path(), Arc::clone(&host)).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let (old, new) = ("describe Bird 10", "describe Bird 11");
    let birds = framework(&kernel, "birds", old, json!({})).await;
    accept(&kernel, vec![birds]).await;
    let old = Digest::of(old.as_bytes());
    let in_force = judged(&kernel, "birds").await.component.clone();
    assert_eq!(in_force.as_ref(), Some(&old));
    let mut birds = framework(&kernel, "birds", new, json!({})).await;
    let mut spec = birds.spec.value();
    spec["probation"] = json!("100ms");
    birds.spec = spec.into();
    accept(&kernel, vec![birds]).await;
    let mut components = kernel.watch_components();
    let gone = components.wait_for(|components| !components.contains(&old));
    let gone = tokio::time::timeout(Duration::from_secs(60), gone).await;
    assert!(gone.unwrap().is_ok());
    let new = Digest::of(new.as_bytes());
    assert_eq!(*host.loaded.lock(), BTreeSet::from([new]));
}

/// The health in the next row of a Framework that a watch returns, and the token after it.
async fn next_health(rows: &mut Streaming<WatchBatch>) -> (Value, u64) {
    loop {
        let batch = tokio::time::timeout(Duration::from_secs(60), rows.message());
        let batch = batch.await.unwrap().unwrap().unwrap();
        let mut received = batch.rows.iter();
        if let Some(row) = received.find(|row| row.key.starts_with("Framework")) {
            let row: Value = serde_json::from_str(&row.json).unwrap();
            return (row["health"].clone(), batch.index);
        }
    }
}

#[tokio::test]
async fn a_watch_reports_when_the_first_turn_of_a_new_component_has_committed() {
    let folder = tempfile::tempdir().unwrap();
    let host = Arc::<TextHost>::default();
    let kernel = start(folder.path(), Arc::clone(&host)).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let birds = framework(&kernel, "birds", "describe Bird 10", json!({})).await;
    accept(&kernel, vec![birds, workload(key("Bird", "tit"))]).await;
    until("a turn", async || {
        let state = kernel.state();
        state.cluster_version >= 2 && state.seats.values().any(|seat| seat.turn_no > 0)
    })
    .await;
    let address = format!("http://{}", support::serve(&kernel).await);
    let mut client = KernelClient::connect(address).await.unwrap();
    let from = |resume| WatchRequest {
        kinds: vec!["object".to_owned()],
        resume,
        brief: true,
        ..WatchRequest::default()
    };
    host.is_broken.store(true, Ordering::Relaxed);
    let birds = framework(&kernel, "birds", "describe Bird 11", json!({})).await;
    accept(&kernel, vec![birds]).await;
    until("a probation", async || {
        !kernel.state().probations.is_empty()
    })
    .await;
    let mut rows = client.watch(from(0)).await.unwrap().into_inner();
    let (health, token) = next_health(&mut rows).await;
    assert_eq!(health, "Progressing");
    host.is_broken.store(false, Ordering::Relaxed);
    assert_eq!(next_health(&mut rows).await.0, "Healthy");
    // So is a client that was disconnected meanwhile.
    let mut rows = client.watch(from(token)).await.unwrap().into_inner();
    assert_eq!(next_health(&mut rows).await.0, "Healthy");
}

#[tokio::test]
async fn a_component_on_probation_is_degraded_while_later_turns_abort() {
    let folder = tempfile::tempdir().unwrap();
    let host = Arc::<TextHost>::default();
    let kernel = start(folder.path(), Arc::clone(&host)).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    let birds = framework(&kernel, "birds", "describe Bird 10", json!({})).await;
    accept(&kernel, vec![birds, workload(key("Bird", "tit"))]).await;
    until("a turn", async || {
        let state = kernel.state();
        state.cluster_version >= 2 && state.seats.values().any(|seat| seat.turn_no > 0)
    })
    .await;
    let birds = framework(&kernel, "birds", "describe Bird 11", json!({})).await;
    accept(&kernel, vec![birds]).await;
    let is = |health: Health| {
        let state = kernel.state();
        let status = object_status(&state, &state.objects[&key("Framework", "birds")]);
        !state.probations.is_empty() && status.health == health
    };
    until("a turn on probation", async || is(Health::Healthy)).await;
    host.is_broken.store(true, Ordering::Relaxed);
    accept(&kernel, vec![workload(key("Bird", "wren"))]).await;
    until("an aborted turn is reported", async || is(Health::Degraded)).await;
    host.is_broken.store(false, Ordering::Relaxed);
    until("a turn counts again", async || is(Health::Healthy)).await;
}

#[tokio::test]
async fn an_upgrade_is_blocked_if_its_dry_run_exceeds_the_output_limit() {
    let folder = tempfile::tempdir().unwrap();
    let host = Arc::new(TextHost {
        has_forks: true,
        ..TextHost::default()
    });
    let kernel = start(folder.path(), Arc::clone(&host)).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    host.is_broken.store(true, Ordering::Relaxed);
    let birds = async |component| framework(&kernel, "birds", component, json!({})).await;
    let tit = |number| ObjectKey::new("Bird", format!("data/n{number}").parse().unwrap(), "tit");
    let mut objects = Vec::from_iter((0..400).map(tit).map(workload));
    objects.push(birds("describe Bird 10").await);
    accept(&kernel, objects).await;
    until("all seats", async || {
        let state = kernel.state();
        state.cluster_version >= 2 && state.seats.len() >= 400
    })
    .await;
    let next = birds("describe Bird 11").await;
    let key = next.key.clone();
    accept(&kernel, vec![next]).await;
    let fault = || kernel.state().frameworks[&key].fault.clone();
    until("a hold", async || fault().is_some()).await;
    let (_, why) = fault().unwrap();
    assert!(why.contains("in 400 namespaces, but only 200"), "{why}");
}
