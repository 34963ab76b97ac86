//! A change of leader: what the new one does immediately, and what it does not repeat.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::time::Duration;

use kelson_kernel::Kernel;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_proto::v1;
use kelson_scheduler_api::{SchedulerHost, SeatId};
use parking_lot::Mutex;
use serde_json::json;

use support::session::{Session, attach};
use support::text_host::{TextHost, accept, framework, key, workload};
use support::trio::{Peer, Start, leader, until};

/// Three members with a sandbox each.
async fn trio() -> (Vec<Peer>, Vec<Arc<TextHost>>) {
    let hosts: Arc<Mutex<Vec<Arc<TextHost>>>> = Arc::default();
    let made = Arc::clone(&hosts);
    let start = Start {
        lease: Duration::from_secs(2),
        host: Arc::new(move || {
            let host = Arc::new(TextHost::default());
            made.lock().push(Arc::clone(&host));
            host as Arc<dyn SchedulerHost>
        }),
    };
    let peers = Vec::from(start.trio().await);
    let hosts = hosts.lock().clone();
    (peers, hosts)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_component_that_is_not_compiled_yet_holds_up_nothing_but_its_own_framework() {
    let (mut peers, mut hosts) = trio().await;
    let at = leader(&peers).await;
    let (first, _) = (peers.remove(at), hosts.remove(at));
    let mut compiling = Vec::new();
    for host in hosts {
        let (let_go, hanging) = channel::<()>();
        *host.hanging.lock() = Some(hanging);
        compiling.push(let_go);
    }
    let objects = vec![
        framework(&first.kernel, "birds", "describe Bird 1", json!({})).await,
        framework(&first.kernel, "snails", "hang Snail 1", json!({})).await,
        workload(key("Bird", "bird")),
        workload(key("Snail", "snail")),
    ];
    accept(&first.kernel, objects).await;
    until("both are in force", async || {
        let state = first.kernel.state();
        let mut in_force = state.frameworks.values();
        state.frameworks.len() == 2 && in_force.all(|known| known.component.is_some())
    })
    .await;
    first.stop().await;

    let at = leader(&peers).await;
    let (kernel, address) = (&peers[at].kernel, &peers[at].address);
    let tasks = |kind: &str| {
        let state = kernel.state();
        let tasks = state.tasks.iter();
        tasks.filter(|task| task.object().kind == kind).count()
    };
    let (mut agent, _) = Session::attach(address, 0).await;
    assert!(agent.send_heartbeat(7).await);
    assert_eq!(agent.lease().await, Ok(7));
    let beating = tokio::spawn(agent.beat());
    until("the bird has a task", async || tasks("Bird") == 1).await;
    let silent = v1::Attach {
        token: "another directory".to_owned(),
        ..attach(0)
    };
    let (_silent, attached) = Session::attach_as(address, silent).await;
    until("the silent agent is missed", async || {
        let state = kernel.state();
        let known = state.agents.get(&AgentId(attached.agent));
        known.is_some_and(|agent| agent.state == AgentState::Unreachable)
    })
    .await;
    assert_eq!(tasks("Snail"), 0);
    drop(compiling);
    until("the snail has a task", async || tasks("Snail") == 1).await;
    beating.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_runs_only_seats_with_changes_and_shows_only_those() {
    let (mut peers, mut hosts) = trio().await;
    let at = leader(&peers).await;
    let (first, broken) = (peers.remove(at), hosts.remove(at));
    let bird = |namespace: &str, name: &str| {
        let namespace = namespace.parse().unwrap();
        workload(ObjectKey::new("Bird", namespace, name))
    };
    let seat = |namespace: &str| SeatId {
        framework: key("Framework", "birds"),
        namespace: namespace.parse().unwrap(),
    };
    // The number of birds that the scheduler of a namespace demands.
    let wanted = |kernel: &Kernel, namespace: &str| {
        let state = kernel.state();
        let known = state.seats.get(&seat(namespace));
        known.map_or(0, |known| known.demand.len())
    };
    let objects = vec![
        framework(&first.kernel, "birds", "describe Bird 1", json!({})).await,
        bird("data/a", "one"),
        bird("data/b", "one"),
    ];
    accept(&first.kernel, objects).await;
    until("both have said what they want", async || {
        wanted(&first.kernel, "data/a") == 1 && wanted(&first.kernel, "data/b") == 1
    })
    .await;
    // From here on nothing that the first leader shows counts.
    broken.is_broken.store(true, Ordering::Relaxed);
    accept(&first.kernel, vec![bird("data/b", "two")]).await;
    first.stop().await;

    let at = leader(&peers).await;
    let kernel = &peers[at].kernel;
    until("the new bird is wanted", async || {
        wanted(kernel, "data/b") == 2
    })
    .await;
    accept(kernel, vec![bird("data/a", "three")]).await;
    until("so is the next one", async || wanted(kernel, "data/a") == 2).await;
    let state = kernel.state();
    let id = |namespace: &str, name: &str| {
        let key = ObjectKey::new("Bird", namespace.parse().unwrap(), name);
        state.objects[&key].workload.unwrap()
    };
    let turns = hosts[at].turns.lock().clone();
    assert_eq!(
        turns,
        [
            (seat("data/b"), vec![id("data/b", "two")]),
            (seat("data/a"), vec![id("data/a", "three")]),
        ]
    );
}
