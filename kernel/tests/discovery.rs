//! The discovery stream, as an agent receives it.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_kernel::Kernel;
use kelson_model::agent::AgentState;
use kelson_model::discovery::{Change, Endpoint, Interest, MAX_SUBSCRIPTIONS, ScopedName};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::Namespace;
use kelson_model::task::StopReason;
use kelson_proto::v1::discovery_client::DiscoveryClient;
use kelson_proto::{PAGE, v1};
use kelson_scheduler_api::Op;
use kelson_state::command::{
    Command, ProcessAgentDeadlines, RecordProxy, RecordStatuses, RegisterAgent, SetAgentState,
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::sessions::{commit, done, launch, template};
use crate::support::text_host::{self, TextHost};
use crate::support::trio::{DEADLINE, Start, leader, until};
use crate::support::{self, NoHost, session};

const AGENT: AgentId = AgentId(1);

fn name(name: &str) -> ScopedName {
    ScopedName {
        namespace: Namespace::default_namespace(),
        name: name.to_owned(),
    }
}

fn request(interest: &Interest) -> v1::DiscoveryRequest {
    v1::DiscoveryRequest {
        agent: AGENT.0,
        host: "here".to_owned(),
        interest: serde_json::to_vec(interest).unwrap().into(),
    }
}

fn open(services: Vec<ScopedName>, known_nodes: Option<u64>) -> Interest {
    Interest::Open {
        services,
        is_ingress: false,
        acknowledges: true,
        wants_nodes: true,
        known_nodes,
        route_version: None,
        reports_load: true,
    }
}

fn is_about_nodes(change: &Change) -> bool {
    matches!(
        change,
        Change::Network(_) | Change::PutNode(_) | Change::RemoveNode(_) | Change::Policy(_)
    )
}

struct Watcher {
    up: mpsc::Sender<v1::DiscoveryRequest>,
    down: Streaming<v1::DiscoveryBatch>,
    /// The changes that the test is about. It skips the others.
    is_relevant: fn(&Change) -> bool,
}

impl Watcher {
    /// Watches services and their endpoints.
    async fn open(address: &str, services: Vec<ScopedName>) -> Result<Self, Status> {
        let is_relevant = |it: &Change| !is_about_nodes(it) && !matches!(it, Change::Peers(_));
        Self::open_with(address, &open(services, None), is_relevant).await
    }

    async fn open_with_peers(address: &str) -> Result<Self, Status> {
        Self::open_with(address, &open(Vec::new(), None), |it| !is_about_nodes(it)).await
    }

    async fn open_with_nodes(address: &str, known_nodes: Option<u64>) -> Result<Self, Status> {
        let is_relevant = |it: &Change| !matches!(it, Change::Peers(_));
        Self::open_with(address, &open(Vec::new(), known_nodes), is_relevant).await
    }

    async fn open_with(
        address: &str,
        open: &Interest,
        is_relevant: fn(&Change) -> bool,
    ) -> Result<Self, Status> {
        let (up, requests) = mpsc::channel(4);
        up.send(request(open)).await.unwrap();
        let server = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = DiscoveryClient::new(server.connect().await.unwrap());
        let down = client
            .watch(ReceiverStream::new(requests))
            .await?
            .into_inner();
        Ok(Self {
            up,
            down,
            is_relevant,
        })
    }

    /// The changes up to the end of the first batch with a match.
    async fn until(&mut self, is_last: impl Fn(&Change) -> bool) -> Vec<Change> {
        let mut all = Vec::new();
        let read = async {
            while !all.iter().any(&is_last) {
                let batch = self.down.message().await.unwrap().unwrap().changes;
                assert!(batch.len() < PAGE + 4096);
                let changes = serde_json::from_slice::<Vec<Change>>(&batch).unwrap();
                all.extend(changes.into_iter().filter(self.is_relevant));
            }
        };
        assert!(timeout(DEADLINE, read).await.is_ok(), "{:?}", all.last());
        all
    }

    /// Answers the next barrier, and returns the changes before it.
    async fn acknowledge(&mut self) -> Vec<Change> {
        let mut changes = self.until(|it| matches!(it, Change::Barrier(_))).await;
        if let Some(Change::Barrier(number)) = changes.pop() {
            self.up
                .send(request(&Interest::Applied(number)))
                .await
                .unwrap();
        }
        changes
    }

    async fn snapshot(&mut self) -> Vec<Change> {
        self.until(|it| matches!(it, Change::Synced { .. })).await
    }

    /// The ID and readiness of the endpoints in the next batch.
    async fn readiness(&mut self) -> Vec<(u64, bool)> {
        endpoints(&self.until(|_| true).await)
            .map(|it| (it.task.0, it.is_ready))
            .collect()
    }
}

fn endpoints(changes: &[Change]) -> impl Iterator<Item = &Endpoint> {
    changes.iter().filter_map(|it| match it {
        Change::PutEndpoint(_, endpoint) => Some(endpoint),
        _ => None,
    })
}

async fn register(kernel: &Kernel, number: u32, address: &str) {
    let description = v1::AgentDescription {
        name: format!("node-{number}"),
        address: address.to_owned(),
        milli_cpus: 64_000,
        attributes: [(
            "network.host".to_owned(),
            if number == 1 { "here" } else { "elsewhere" }.to_owned(),
        )]
        .into(),
        last_port: 30_000,
        ..session::attach(0).description.unwrap()
    };
    let command = RegisterAgent {
        agent: None,
        token: number.to_string(),
        incarnation: 1,
        description: description.try_into().unwrap(),
        cluster: String::new(),
    };
    kernel
        .propose(Command::RegisterAgent(command))
        .await
        .unwrap();
}

async fn deploy(kernel: &Kernel, address: &str, count: u32) {
    register(kernel, 1, address).await;
    let mut spec = template(json!({}));
    spec["ports"] = json!([{"name": "http"}]);
    launch(kernel, spec, AGENT, count).await;
}

async fn report(kernel: &Kernel, task: u64, state: v1::TaskState) {
    let status = v1::TaskStatus {
        task,
        sequence: kernel.state().index.0,
        state: state.into(),
        exit: (state != v1::TaskState::Running).then(Default::default),
        ready: state == v1::TaskState::Running,
        ..v1::TaskStatus::default()
    };
    let agent = kernel.state().tasks.get(TaskId(task)).unwrap().agent();
    let statuses = vec![status.try_into().unwrap()];
    done(
        kernel,
        Command::RecordStatuses(RecordStatuses {
            agent,
            incarnation: 1,
            statuses,
        }),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_resolved_addresses_and_only_changed_endpoints_follow_it() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    deploy(&kernel, "localhost", 2).await;
    let mut watcher = Watcher::open(&support::serve(&kernel).await, Vec::new())
        .await
        .unwrap();
    let snapshot = watcher.snapshot().await;
    assert!(
        matches!(&snapshot[..], [Change::Reset, Change::PutService(web), _, _, Change::Synced { is_complete: true, .. }] if web.virtual_ip.is_some()),
        "{snapshot:?}"
    );
    assert!(endpoints(&snapshot).all(|it| it.address.is_loopback() && !it.is_ready));
    report(&kernel, 2, v1::TaskState::Running).await;
    assert_eq!(watcher.readiness().await, [(2, true)]);
    let kill = Op::Kill {
        task: TaskId(2),
        reason: StopReason::Replaced,
    };
    commit(&kernel, [kill].into_iter()).await;
    assert_eq!(watcher.readiness().await, [(2, false)]);
    report(&kernel, 2, v1::TaskState::Killed).await;
    assert_eq!(
        watcher.until(|_| true).await,
        [Change::RemoveEndpoint(name("web"), TaskId(2))]
    );

    // A sidecar has the slot of its main task, and is ready only while that is.
    let group = [7, 100_007].map(|slot| Op::Launch {
        workload: kernel.state().last_workload,
        generation: 1,
        template: 0,
        slot,
        agent: AGENT,
        environment: [("SERVICE_SLOT".to_owned(), "7".to_owned())].into(),
        resources: BTreeMap::new(),
    });
    commit(&kernel, group.into_iter()).await;
    assert_eq!(
        endpoints(&watcher.until(|_| true).await)
            .filter(|it| it.slot == "7")
            .count(),
        2
    );
    report(&kernel, 4, v1::TaskState::Running).await;
    report(&kernel, 3, v1::TaskState::Running).await;
    assert_eq!(watcher.readiness().await, [(3, true), (4, true)]);
    report(&kernel, 3, v1::TaskState::Failed).await;
    assert_eq!(watcher.readiness().await, [(4, false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingress_that_would_ignore_restrictions_gets_no_routes() {
    let folder = tempfile::tempdir().unwrap();
    let address = support::serve(&support::start(folder.path()).await).await;
    let open = serde_json::json!({"open": {"services": [], "isIngress": true}});
    let open = serde_json::from_value(open).unwrap();
    let refused = Watcher::open_with(&address, &open, |_| true).await;
    let status = refused.map(drop).unwrap_err();
    assert!(status.message().contains("upgrade its agent"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconnecting_proxy_gets_only_the_nodes_that_changed() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = support::serve(&kernel).await;
    let nodes = |changes: &[Change]| -> Vec<(u64, u64)> {
        let each = changes.iter().filter_map(|it| match it {
            Change::PutNode(node) => Some((node.agent.0, node.digest())),
            _ => None,
        });
        each.collect()
    };
    register(&kernel, 1, "10.0.0.1").await;
    register(&kernel, 2, "10.0.0.2").await;
    let mut staying = Watcher::open_with_nodes(&address, None).await.unwrap();
    let [(1, first), (2, second)] = nodes(&staying.snapshot().await)[..] else {
        unreachable!("the first snapshot has both nodes");
    };
    register(&kernel, 3, "10.0.0.3").await;

    let known = Some(first ^ second);
    let mut resumed = Watcher::open_with_nodes(&address, known).await.unwrap();
    let changes = resumed.snapshot().await;
    assert!(
        matches!(&changes[..], [Change::Reset, Change::Synced { .. }, Change::PutNode(node), Change::Network(_)] if node.agent.0 == 3),
        "{changes:?}"
    );
    let unknown = Some(first);
    let mut whole = Watcher::open_with_nodes(&address, unknown).await.unwrap();
    let changes = whole.snapshot().await;
    assert_eq!(nodes(&changes).len(), 3);
    assert!(matches!(changes.last(), Some(Change::Synced { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_cluster_sends_only_subscribed_services_in_bounded_messages() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    deploy(&kernel, "127.0.0.1", 5000).await;
    let address = support::serve(&kernel).await;
    let mut watcher = Watcher::open(&address, vec![name("absent")]).await.unwrap();
    assert_eq!(endpoints(&watcher.snapshot().await).count(), 5000);
    futures_util::future::join_all((2..=200).map(|it| register(&kernel, it, "127.0.0.1"))).await;
    assert!(matches!(
        &watcher.snapshot().await[..],
        [
            Change::Reset,
            Change::Subscribed(_),
            Change::Synced {
                is_complete: false,
                ..
            }
        ]
    ));
    watcher
        .up
        .send(request(&Interest::Add(name("web"))))
        .await
        .unwrap();
    let added = watcher
        .until(|it| *it == Change::Subscribed(name("web")))
        .await;
    assert_eq!(endpoints(&added).count(), 5000);
    report(&kernel, 9, v1::TaskState::Running).await;
    assert_eq!(watcher.readiness().await, [(9, true)]);
    watcher
        .up
        .send(request(&Interest::Remove(name("web"))))
        .await
        .unwrap();
    assert_eq!(
        watcher.until(|_| true).await,
        [Change::RemoveService(name("web"))]
    );

    let many = (0..=MAX_SUBSCRIPTIONS).map(|it| name(&it.to_string()));
    let rejected = Watcher::open(&address, many.collect()).await.err().unwrap();
    assert_eq!(rejected.code(), Code::ResourceExhausted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_streams_through_a_failover_and_sends_no_snapshot_without_quorum() {
    let start = Start {
        lease: DEADLINE,
        host: Arc::new(|| Arc::new(NoHost)),
    };
    let mut peers = Vec::from(start.trio().await);
    let first = peers.remove(leader(&peers).await);
    deploy(&first.kernel, "127.0.0.1", 2).await;
    report(&first.kernel, 1, v1::TaskState::Running).await;
    let mut watcher = Watcher::open(&peers[0].address, Vec::new()).await.unwrap();
    assert!(endpoints(&watcher.snapshot().await).any(|it| it.is_ready));
    let _first = first.stop().await;
    let second = leader(&peers).await;
    report(&peers[second].kernel, 2, v1::TaskState::Running).await;
    assert_eq!(watcher.readiness().await, [(2, true)]);
    let _second = peers.remove(second).stop().await;
    let rejected = Watcher::open(&peers[0].address, Vec::new())
        .await
        .err()
        .unwrap();
    assert_eq!(rejected.code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_stream_does_not_delay_the_shutdown_of_its_member() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let api = tokio::spawn(kelson_kernel::api::run_api(kernel, listener, async {
        stopped.await.unwrap()
    }));
    let mut watcher = Watcher::open(&address, Vec::new()).await.unwrap();
    watcher.snapshot().await;
    stop.send(()).unwrap();
    assert_eq!(
        watcher.down.message().await.unwrap_err().code(),
        Code::Unavailable
    );
    timeout(DEADLINE, api).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_loopback_endpoint_is_withheld_and_a_lost_one_is_the_last_resort() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    deploy(&kernel, "127.0.0.1", 2).await;
    for (number, address) in [(2, "127.0.0.1"), (3, "192.0.2.3")] {
        register(&kernel, number, address).await;
        let launch = Op::Launch {
            workload: kernel.state().last_workload,
            generation: 1,
            template: 0,
            slot: number,
            agent: AgentId(number.into()),
            environment: BTreeMap::new(),
            resources: BTreeMap::new(),
        };
        commit(&kernel, [launch].into_iter()).await;
    }
    for task in [1, 4] {
        report(&kernel, task, v1::TaskState::Running).await;
    }
    let address = support::serve(&kernel).await;
    let mut watcher = Watcher::open(&address, Vec::new()).await.unwrap();
    assert_eq!(
        watcher.readiness().await,
        [(1, true), (4, true), (2, false)]
    );
    let why = support::get(&address, "/v1/why?kind=Service&name=web")
        .await
        .body;
    assert!(why.contains("LoopbackAddress"), "{why}");

    let lost = SetAgentState {
        agent: AgentId(3),
        incarnation: 1,
        session: None,
        state: AgentState::Unreachable,
        is_leaving: false,
    };
    done(&kernel, Command::SetAgentState(lost)).await;
    assert_eq!(watcher.readiness().await, [(4, false)]);
    report(&kernel, 1, v1::TaskState::Failed).await;
    assert_eq!(watcher.readiness().await, [(4, true)]);
    report(&kernel, 2, v1::TaskState::Running).await;
    assert_eq!(watcher.readiness().await, [(2, true), (4, false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_waits_for_the_proxies_of_all_members_and_for_one_that_reconnects() {
    let start = Start {
        lease: DEADLINE,
        host: Arc::new(|| Arc::new(NoHost)),
    };
    let mut peers = Vec::from(start.trio().await);
    let first = peers.remove(leader(&peers).await);
    deploy(&first.kernel, "192.0.2.1", 1).await;
    register(&first.kernel, 2, "192.0.2.2").await;
    for agent in [1, 2].map(AgentId) {
        let proxy = RecordProxy {
            agent,
            incarnation: 1,
            report: Default::default(),
        };
        done(&first.kernel, Command::RecordProxy(proxy)).await;
    }
    report(&first.kernel, 1, v1::TaskState::Running).await;
    let mut early = Watcher::open_with_peers(&peers[0].address).await.unwrap();
    let snapshot = early.snapshot().await;
    let other = "192.0.2.2:30000".parse().unwrap();
    assert!(matches!(snapshot.last(), Some(Change::Peers(it)) if it.nodes == [other]));

    let server = tonic::transport::Endpoint::from_shared(format!("http://{}", first.address));
    let mut client = DiscoveryClient::new(server.unwrap().connect().await.unwrap());
    let removal = tokio::spawn(async move { client.await_removal(v1::Removal { task: 1 }).await });
    let kill = Op::Kill {
        task: TaskId(1),
        reason: StopReason::Replaced,
    };
    commit(&first.kernel, [kill].into_iter()).await;
    assert!(endpoints(&early.acknowledge().await).any(|it| !it.is_ready));
    // It is asked again, because the second proxy is missing.
    early.acknowledge().await;
    assert!(!removal.is_finished());
    let late = Watcher::open_with_peers(&peers[1].address).await.unwrap();
    let serve = async |mut watcher: Watcher| loop {
        watcher.acknowledge().await;
    };
    tokio::select! {
        reply = removal => assert_eq!(reply.unwrap().unwrap().into_inner().proxies, 2),
        () = serve(early) => {}
        () = serve(late) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_task_stays_an_endpoint_until_its_service_has_a_ready_one() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE).await;
    register(&kernel, 1, "192.0.2.1").await;
    register(&kernel, 2, "192.0.2.2").await;
    let mut spec = template(json!({}));
    (spec["ports"], spec["unreachable"]) =
        (json!([{"name": "http"}]), json!({"replaceAfter": "10s"}));
    launch(&kernel, spec, AGENT, 1).await;
    report(&kernel, 1, v1::TaskState::Running).await;
    let mut watcher = Watcher::open(&support::serve(&kernel).await, Vec::new())
        .await
        .unwrap();
    watcher.snapshot().await;
    let away = SetAgentState {
        agent: AGENT,
        incarnation: 1,
        session: None,
        state: AgentState::Unreachable,
        is_leaving: false,
    };
    done(&kernel, Command::SetAgentState(away)).await;
    let lost = async {
        let mut passes = tokio::time::interval(std::time::Duration::from_millis(500));
        while !kernel
            .state()
            .tasks
            .get(TaskId(1))
            .unwrap()
            .state()
            .is_terminal()
        {
            passes.tick().await;
            done(
                &kernel,
                Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
                    agents: vec![AGENT],
                }),
            )
            .await;
        }
    };
    timeout(DEADLINE, lost).await.unwrap();
    let successor = Op::Launch {
        workload: kernel.state().last_workload,
        generation: 1,
        template: 0,
        slot: 0,
        agent: AgentId(2),
        environment: BTreeMap::new(),
        resources: BTreeMap::new(),
    };
    commit(&kernel, [successor].into_iter()).await;
    let removal = Change::RemoveEndpoint(name("web"), TaskId(1));
    let is_successor = |it: &Change| matches!(it, Change::PutEndpoint(_, it) if it.task.0 == 2);
    assert!(!watcher.until(is_successor).await.contains(&removal));
    report(&kernel, 2, v1::TaskState::Running).await;
    assert!(watcher.until(is_successor).await.contains(&removal));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segmented_node_is_no_peer() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE).await;
    for number in 1..=3 {
        register(&kernel, number, &format!("192.0.2.{number}")).await;
        let proxy = RecordProxy {
            agent: AgentId(number.into()),
            incarnation: 1,
            report: Default::default(),
        };
        done(&kernel, Command::RecordProxy(proxy)).await;
    }
    let mut watcher = Watcher::open_with_peers(&support::serve(&kernel).await)
        .await
        .unwrap();
    watcher.snapshot().await;
    for (number, left) in [(2, 1), (1, 0)] {
        let mut description = (*kernel.state().agents[&AgentId(number)].description).clone();
        description
            .attributes
            .insert("network.segmented".to_owned(), "true".to_owned());
        let again = RegisterAgent {
            agent: None,
            token: number.to_string(),
            incarnation: 2,
            description,
            cluster: String::new(),
        };
        kernel.propose(Command::RegisterAgent(again)).await.unwrap();
        let changes = watcher.until(|_| true).await;
        assert!(matches!(&changes[..], [Change::Peers(it)] if it.nodes.len() == left));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_wakes_its_service_through_a_follower_and_after_a_leader_change() {
    let start = Start {
        lease: DEADLINE,
        host: Arc::new(|| Arc::new(TextHost::default())),
    };
    let mut peers = Vec::from(start.trio().await);
    let first = peers.remove(leader(&peers).await);
    let pools = text_host::framework(&first.kernel, "pools", "autoscale Pool 1", json!({})).await;
    text_host::accept(&first.kernel, vec![pools]).await;
    until("the kind is installed", async || {
        let state = first.kernel.state();
        let namespace = text_host::key("Pool", "web").namespace;
        state.framework_for("Pool", &namespace).is_some()
    })
    .await;
    let pools = [("web", 0), ("wiki", 0), ("worker", 2)].map(|(name, count)| {
        let mut pool = text_host::workload(text_host::key("Pool", name));
        let mut spec = pool.spec.value();
        spec["instances"] = json!(count);
        spec["autoscale"] = json!({"min": 0, "max": 2, "concurrency": 1, "scaleDownAfter": "1s"});
        spec["ports"] = json!([{"name": "http", "servicePort": 80}]);
        pool.spec = spec.into();
        pool
    });
    text_host::accept(&first.kernel, pools.into()).await;
    register(&first.kernel, 1, "127.0.0.1").await;
    let proxy = RecordProxy {
        agent: AGENT,
        incarnation: 1,
        report: Default::default(),
    };
    done(&first.kernel, Command::RecordProxy(proxy)).await;

    let mut watcher = Watcher::open(&peers[0].address, Vec::new()).await.unwrap();
    let snapshot = watcher.snapshot().await;
    assert!(
        matches!(&snapshot[1], Change::PutService(web) if web.virtual_ip.is_some() && web.autoscaled.as_ref().unwrap().ports[0].service == Some(80))
    );
    let report_until = async |name: &str, is_idle: bool| {
        let key = text_host::key("Pool", name);
        let held = json!({"service": ScopedName::from_key(&key), "total": {"inFlight": 1}, "held": 1, "tasks": []});
        let report =
            json!({"windowMillis": 1, "services": Vec::from_iter((!is_idle).then_some(&held))});
        let report = Interest::Load(serde_json::from_value(report).unwrap());
        until("the count follows the load", async || {
            watcher.up.send(request(&report)).await.unwrap();
            let state = peers[0].kernel.state();
            state.objects[&key].scale.as_ref().unwrap().count == 1
        })
        .await;
    };
    report_until("web", false).await;
    // This needs the follower's list of reporters.
    report_until("worker", true).await;
    first.stop().await;
    report_until("wiki", false).await;
}
