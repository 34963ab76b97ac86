//! Agent sessions over gRPC: lists of any size are sent, and a rejected agent learns why.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

use crate::support;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_kernel::{Kernel, api, leader};
use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{AgentId, Digest, Index, Revision, TaskId, VolumeId};
use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin};
use kelson_model::request::{Accept, DeleteVolume, Stage, StopTask};
use kelson_model::template::TaskTemplate;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::assignment::Order;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::{MAX_MESSAGE, v1};
use kelson_scheduler_api::{Op, Operation, SeatId};
use kelson_state::Reply;
use kelson_state::command::{Command, CommitTurn, InstallFramework};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

const DEADLINE: Duration = Duration::from_secs(60);

fn key(kind: &str, name: &str) -> ObjectKey {
    ObjectKey::new(kind, Namespace::default_namespace(), name)
}

pub(crate) async fn done(kernel: &Kernel, command: Command) {
    let reply = kernel.propose(command).await.unwrap();
    let is_done = matches!(&reply, Reply::Done { .. })
        || matches!(&reply, Reply::Counted { refusals, .. } if refusals.is_empty());
    assert!(is_done, "{reply:?}");
}

/// Has the framework's seat take its next turn, which asks for this.
pub(crate) async fn commit(kernel: &Kernel, ops: impl Iterator<Item = Op>) {
    let seat = SeatId {
        framework: key("Framework", "service"),
        namespace: Namespace::default_namespace(),
    };
    let state = kernel.state();
    let turns = state.seats.get(&seat).map_or(0, |seat| seat.turn_no);
    let turn = CommitTurn {
        seat,
        turn_no: turns + 1,
        component: Digest::of(b"component"),
        cursor: state.index,
        common_cursor: Index(0),
        operations: ops.map(|op| Operation { group: 0, op }).collect(),
        writes: Vec::new(),
        demand: None,
        demand_changes: Vec::new(),
        wake_at: None,
        wake_at_wall: None,
        heard: Index(0),
    };
    done(kernel, Command::CommitTurn(turn)).await;
}

/// Makes a Service with a framework that handles it, and launches tasks of it on an agent.
pub(crate) async fn launch(kernel: &Kernel, spec: Value, agent: AgentId, count: u32) {
    let description = Description {
        name: "service".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Service".to_owned(),
            schema: json!({}),
            templates: vec![String::new()],
            count: None,
        }],
        config_schema: None,
    };
    let install = InstallFramework {
        key: key("Framework", "service"),
        component: Digest::of(b"component"),
        description,
        namespaces: Vec::new(),
        limits: Limits::default(),
        config: "null".to_owned(),
        is_built_in: true,
        ceiling: None,
        generation: None,
    };
    done(kernel, Command::InstallFramework(Box::new(install))).await;
    let revision: Revision = format!("{:040x}", 1).parse().unwrap();
    let web = DesiredObject {
        key: key("Service", "web"),
        labels: Default::default(),
        lifecycle: Lifecycle::default(),
        spec: spec.into(),
        origin: Origin {
            file: "web.yaml".to_owned(),
            line: 1,
            column: None,
        },
        written: None,
        commits: Vec::new(),
    };
    let stage = Stage {
        source: "dev".to_owned(),
        revision: revision.clone(),
        part: 0,
        objects: vec![web],
        prune: Vec::new(),
    };
    done(kernel, Command::Stage(stage)).await;
    let accept = Accept {
        source: "dev".to_owned(),
        revision,
        previous: None,
        parts: 1,
        prune: Vec::new(),
        objects: 1,
        going: 0,
        released: Vec::new(),
        hands: None,
        consent: None,
        transfers: 0,
        unfinished: None,
    };
    done(kernel, Command::Accept(accept)).await;
    let workload = kernel.state().last_workload;
    let slots: Vec<u32> = (0..count).collect();
    for slots in slots.chunks(500) {
        let ops = slots.iter().map(|slot| Op::Launch {
            workload,
            generation: 1,
            template: 0,
            slot: *slot,
            agent,
            environment: [("TEXT".to_owned(), "x".repeat(100))].into(),
            resources: BTreeMap::new(),
        });
        commit(kernel, ops).await;
    }
}

pub(crate) fn template(extra: Value) -> Value {
    let mut run = json!({"command": "true"});
    run.as_object_mut()
        .unwrap()
        .extend(extra.as_object().unwrap().clone());
    json!({"run": run, "resources": {"cpus": "0.001", "memory": "1Ki", "disk": "0"}})
}

/// An agent that does nothing but listen.
pub(crate) struct Listener {
    up: mpsc::Sender<v1::AgentMessage>,
    down: Streaming<v1::KernelMessage>,
    /// The state that the last list was from.
    pub(crate) index: u64,
}

impl Listener {
    pub(crate) async fn attach(address: &str, agent: u64, incarnation: u64, cluster: &str) -> Self {
        Self::resume(address, agent, (incarnation, 0), 0, cluster).await
    }

    /// Attaches with a session of an incarnation, which has received everything up to an index.
    pub(crate) async fn resume(
        address: &str,
        agent: u64,
        (incarnation, session): (u64, u64),
        index: u64,
        cluster: &str,
    ) -> Self {
        let attach = v1::Attach {
            serves_streams: false,
            reads_kin: true,
            session,
            index,
            agent,
            incarnation,
            description: Some(v1::AgentDescription {
                name: "machine".to_owned(),
                milli_cpus: 64_000,
                memory_bytes: 1 << 40,
                first_port: 20_000,
                last_port: 20_999,
                attributes: [("isolation.volumes".to_owned(), "link".to_owned())].into(),
                ..v1::AgentDescription::default()
            }),
            token: "token".to_owned(),
            cluster: cluster.to_owned(),
        };
        Self::begin(address, attach).await
    }

    /// Begins a session with this message.
    pub(crate) async fn begin(address: &str, attach: v1::Attach) -> Self {
        let (up, messages) = mpsc::channel(16);
        let this = Up::Attach(attach);
        up.send(v1::AgentMessage {
            message: Some(this),
        })
        .await
        .unwrap();
        let mut client = AgentsClient::connect(address.to_owned()).await.unwrap();
        let down = client.session(ReceiverStream::new(messages)).await.unwrap();
        Self {
            up,
            down: down.into_inner(),
            index: 0,
        }
    }

    /// The next message; it must fit the limit that every agent has.
    pub(crate) async fn next(&mut self) -> Down {
        let next = tokio::time::timeout(DEADLINE, self.down.message()).await;
        let message = next.unwrap().unwrap().unwrap();
        assert!(message.encoded_len() < MAX_MESSAGE);
        message.message.unwrap()
    }

    pub(crate) async fn attached(&mut self) -> v1::Attached {
        match self.next().await {
            Down::Attached(attached) => attached,
            other => panic!("not attached: {other:?}"),
        }
    }

    async fn goodbye(&mut self) -> v1::SessionEnd {
        loop {
            if let Down::Goodbye(goodbye) = self.next().await {
                return goodbye.end();
            }
        }
    }

    /// Reads a list from its begin to its end: its pages.
    pub(crate) async fn list(&mut self) -> Vec<v1::Assignments> {
        let mut pages = Vec::new();
        loop {
            match self.next().await {
                Down::ListBegin(begin) => {
                    self.index = begin.index;
                    pages.clear();
                }
                Down::Assignments(page) => pages.push(page),
                Down::ListEnd(_) => return pages,
                other => panic!("not of a list: {other:?}"),
            }
        }
    }
}

pub(crate) async fn serve(kernel: &Kernel) -> String {
    let address = format!("http://{}", support::serve(kernel).await);
    // Ends with the test's runtime.
    tokio::spawn(api::run_dispatch(kernel.clone()));
    address
}

pub(crate) fn tasks(pages: &[v1::Assignments]) -> BTreeSet<u64> {
    let all = pages.iter().flat_map(|page| &page.tasks);
    all.map(|one| one.task).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_agent_attaches_without_an_entry_and_receives_the_changes() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let mut first = Listener::attach(&address, 0, 1, "").await;
    let agent = first.attached().await.agent;
    first.list().await;
    launch(&kernel, template(json!({})), AgentId(agent), 3).await;
    let mut second = Listener::resume(&address, agent, (1, 2), first.index, "").await;
    second.attached().await;
    assert_eq!(first.goodbye().await, v1::SessionEnd::Replaced);
    assert_eq!(tasks(&second.list().await).len(), 3);
    let stop = StopTask { task: TaskId(2) };
    done(&kernel, Command::StopTask(stop)).await;

    let before = kernel.state().index;
    let mut third = Listener::resume(&address, agent, (1, 3), second.index, "").await;
    third.attached().await;
    let pages = third.list().await;
    assert_eq!(tasks(&pages), BTreeSet::from([2]));
    let unchanged: Vec<u64> = pages.into_iter().flat_map(|page| page.unchanged).collect();
    assert_eq!(unchanged, [1, 3]);
    assert_eq!(kernel.state().index, before, "no entry was written");
    // An older session that comes late does not end a newer one.
    let mut late = Listener::resume(&address, agent, (1, 1), 0, "").await;
    assert_eq!(late.goodbye().await, v1::SessionEnd::Replaced);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_contents_of_files_travel_as_blobs_and_short_ones_with_their_task() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let mut agent = Listener::attach(&address, 0, 1, "").await;
    let id = AgentId(agent.attached().await.agent);
    agent.list().await;
    let long = "x".repeat(131 << 10);
    let files = json!([{"path": "long", "content": long}, {"path": "short", "content": "hello"}]);
    launch(&kernel, template(json!({"files": files})), id, 80).await;

    let mut reported = BTreeSet::new();
    let mut digest = None;
    while reported.len() < 80 {
        let Down::Assignments(page) = agent.next().await else {
            panic!("only changes are told");
        };
        assert!(page.encoded_len() < 80 * 1000, "{}", page.encoded_len());
        for task in page.tasks {
            reported.insert(task.task);
            let Some(Order::Run(spec)) = task.order else {
                panic!("not to be run: {task:?}");
            };
            if spec.workload.is_empty() {
                continue;
            }
            let template: TaskTemplate = serde_json::from_str(&spec.template_json).unwrap();
            let [long, short] = template.run.files.as_slice() else {
                panic!("not its files: {template:?}");
            };
            assert_eq!(
                (&long.content, short.content.as_deref()),
                (&None, Some("hello"))
            );
            digest.clone_from(&long.digest);
        }
    }
    let digest = digest.unwrap();
    assert_eq!(digest, Digest::of(long.as_bytes()));
    let mut client = KernelClient::connect(address).await.unwrap();
    let request = v1::BlobRequest {
        digest: digest.to_string(),
        ..v1::BlobRequest::default()
    };
    let mut chunks = client.get_blob(request).await.unwrap().into_inner();
    let mut content = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        content.extend_from_slice(&chunk.data);
    }
    assert_eq!(content, long.as_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_may_not_attach_or_continue_gets_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let mut first = Listener::attach(&address, 0, 3, "").await;
    let attached = first.attached().await;
    let agent = attached.agent;
    for (id, incarnation, cluster, end) in [
        (agent, 2, "", v1::SessionEnd::Superseded),
        (agent + 1, 4, "", v1::SessionEnd::UnknownAgent),
        (agent, 4, "another", v1::SessionEnd::OtherCluster),
    ] {
        let mut refused = Listener::attach(&address, id, incarnation, cluster).await;
        assert_eq!(refused.goodbye().await, end);
    }
    let mut same = Listener::attach(&address, agent, 3, &attached.cluster).await;
    same.attached().await;
    assert_eq!(first.goodbye().await, v1::SessionEnd::Replaced);
    let mut newer = Listener::attach(&address, agent, 4, &attached.cluster).await;
    newer.attached().await;
    assert_eq!(same.goodbye().await, v1::SessionEnd::Superseded);
    newer
        .up
        .send(v1::AgentMessage {
            message: Some(Up::Attach(v1::Attach::default())),
        })
        .await
        .unwrap();
    assert_eq!(newer.goodbye().await, v1::SessionEnd::Misspoken);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_agent_is_unreachable_after_one_lease_and_its_session_knows() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), Duration::from_secs(1)).await;
    let address = serve(&kernel).await;
    tokio::spawn(leader::run_leader(
        kernel.clone(),
        leader::LeaderLoop::defaults(),
    ));
    tokio::spawn(kelson_kernel::run_heartbeats(kernel.clone()));
    let mut agent = Listener::attach(&address, 0, 1, "").await;
    let id = AgentId(agent.attached().await.agent);
    let heard = tokio::time::Instant::now();
    let mut view = kernel.watch();
    let is_marked = |state: &kelson_state::State| {
        state
            .agents
            .get(&id)
            .is_some_and(|agent| agent.state == AgentState::Unreachable)
    };
    let marked = tokio::time::timeout(DEADLINE, view.wait_for(is_marked)).await;
    drop(marked.unwrap().unwrap());
    assert!(heard.elapsed() >= Duration::from_millis(900), "too early");
    assert_eq!(agent.goodbye().await, v1::SessionEnd::Silent);
    let mut again = Listener::attach(&address, id.0, 1, "").await;
    again.attached().await;
    let state = kernel.state();
    assert_eq!(state.agents.get(&id).unwrap().state, AgentState::Ready);
}

impl Listener {
    pub(crate) async fn send_message(&self, message: Up) {
        let message = Some(message);
        self.up.send(v1::AgentMessage { message }).await.unwrap();
    }

    /// Waits for a request for an output, and returns its number.
    async fn asked(&mut self) -> u64 {
        loop {
            if let Down::Log(request) = self.next().await {
                assert!(request.window > 0);
                return request.request;
            }
        }
    }
}

/// Asks for an output over HTTP, as a client that reads trailers.
async fn ask(address: &str, query: &str) -> TcpStream {
    let authority = address.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(authority).await.unwrap();
    let request = format!(
        "GET /v1/logs?{query} HTTP/1.1\r\nhost: {authority}\r\nte: trailers\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn read(mut stream: TcpStream) -> String {
    let mut answer = String::new();
    let read = tokio::time::timeout(DEADLINE, stream.read_to_string(&mut answer)).await;
    read.unwrap().unwrap();
    answer
}

/// Waits until every reader sees that the task has ended.
async fn wait_ended(kernel: &Kernel) {
    let has_ended =
        |state: &kelson_state::State| state.tasks.iter().all(|task| task.state().is_terminal());
    let mut view = kernel.watch();
    let ended = tokio::time::timeout(DEADLINE, view.wait_for(has_ended)).await;
    drop(ended.unwrap().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_volume_is_gone_once_its_agent_has_removed_it() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let mut agent = Listener::attach(&address, 0, 1, "").await;
    let id = AgentId(agent.attached().await.agent);
    agent.list().await;
    let mut spec = template(json!({}));
    let volumes = json!([{"name": "data", "size": "0", "path": "data"}]);
    let fields = spec.as_object_mut().unwrap();
    fields.insert("volumes".to_owned(), volumes);
    launch(&kernel, spec, id, 1).await;
    let Down::Assignments(page) = agent.next().await else {
        panic!("only changes are told");
    };
    let order = page.tasks.into_iter().find_map(|task| task.order);
    let Some(Order::Run(spec)) = order else {
        panic!("not to be run: {order:?}");
    };
    let given = spec.volumes.into_iter().next().unwrap();
    let volume = given.volume.unwrap();
    assert!(given.new && volume.name == "data", "{volume:?}");

    let delete = DeleteVolume {
        volume: VolumeId(volume.volume),
        owned: true,
    };
    done(&kernel, Command::DeleteVolume(delete)).await;
    let deleted = loop {
        if let Down::DeleteVolumes(deleted) = agent.next().await {
            break deleted.volumes;
        }
    };
    assert_eq!(deleted, std::slice::from_ref(&volume));
    assert_eq!(kernel.state().volumes.len(), 1, "it is still there");
    let mut view = kernel.watch();
    // What the agent brings after that, from wherever, is kept.
    for volumes in [vec![], vec![volume]] {
        let count = volumes.len();
        agent
            .send_message(Up::Volumes(v1::Volumes { volumes }))
            .await;
        let has_heard = |state: &kelson_state::State| state.volumes.len() == count;
        let heard = tokio::time::timeout(DEADLINE, view.wait_for(has_heard)).await;
        drop(heard.unwrap().unwrap());
    }
}

pub(crate) async fn with_task(folder: &std::path::Path) -> (Kernel, String, Listener) {
    let kernel = support::start(folder).await;
    let address = serve(&kernel).await;
    let mut agent = Listener::attach(&address, 0, 1, "").await;
    let id = AgentId(agent.attached().await.agent);
    agent.list().await;
    launch(&kernel, template(json!({})), id, 1).await;
    (kernel, address, agent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_or_missing_output_is_reported_with_a_code() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, address, mut agent) = with_task(folder.path()).await;
    let unknown = read(ask(&address, "task=tsk_9").await).await;
    assert!(
        unknown.contains("404") && unknown.contains(Code::NoSuchTask.id()),
        "{unknown}"
    );

    let asking = ask(&address, "task=tsk_1").await;
    let request = agent.asked().await;
    let gone = v1::LogChunk {
        request,
        end: true,
        fault: v1::LogFault::NotKept.into(),
        ..v1::LogChunk::default()
    };
    agent.send_message(Up::Log(gone)).await;
    let answer = read(asking).await;
    assert!(
        answer.contains(Code::LogsUnavailable.id()),
        "it has not been started: {answer}"
    );

    let end = v1::TaskStatus {
        task: 1,
        sequence: 1,
        state: v1::TaskState::Finished.into(),
        exit: Some(v1::Exit::default()),
        ..v1::TaskStatus::default()
    };
    let statuses = vec![end];
    agent
        .send_message(Up::Statuses(v1::StatusUpdates { statuses }))
        .await;
    wait_ended(&kernel).await;
    let asking = ask(&address, "task=tsk_1").await;
    let request = agent.asked().await;
    agent
        .send_message(Up::Log(v1::LogChunk {
            request,
            end: true,
            message: "the output of tsk_1 is no longer retained".to_owned(),
            fault: v1::LogFault::NotKept.into(),
            ..v1::LogChunk::default()
        }))
        .await;
    let answer = read(asking).await;
    assert!(
        answer.contains("410") && answer.contains(Code::LogsGone.id()),
        "{answer}"
    );

    let mut asking = ask(&address, "task=tsk_1&follow=true").await;
    let request = agent.asked().await;
    for data in ["", "first words"] {
        let chunk = v1::LogChunk {
            request,
            data: data.into(),
            ..v1::LogChunk::default()
        };
        agent.send_message(Up::Log(chunk)).await;
    }
    // The agent leaves once its messages have arrived, since a dropped connection loses unsent
    // data.
    let mut begun = String::new();
    while !begun.contains("first words") {
        let mut piece = [0; 1024];
        let read = tokio::time::timeout(DEADLINE, asking.read(&mut piece)).await;
        let count = read.unwrap().unwrap();
        assert!(count > 0, "{begun}");
        begun.push_str(std::str::from_utf8(piece.get(..count).unwrap()).unwrap());
    }
    assert!(begun.contains("200 OK"), "{begun}");
    drop(agent);
    let answer = read(asking).await;
    let (_, trailer) = answer.split_once("kelson-error: {").unwrap();
    assert!(trailer.contains(Code::LogsUnavailable.id()), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_of_an_output_holds_no_session() {
    let folder = tempfile::tempdir().unwrap();
    let (_kernel, address, mut agent) = with_task(folder.path()).await;
    let unread = ask(&address, "task=tsk_1&follow=true").await;
    let request = agent.asked().await;
    for number in 0..300 {
        let data = if number == 0 { 0 } else { 64 << 10 };
        let chunk = v1::LogChunk {
            request,
            data: vec![b'x'; data].into(),
            ..v1::LogChunk::default()
        };
        agent.send_message(Up::Log(chunk)).await;
    }
    let running = v1::TaskStatus {
        task: 1,
        sequence: 1,
        state: v1::TaskState::Running.into(),
        ..v1::TaskStatus::default()
    };
    let statuses = vec![running];
    agent
        .send_message(Up::Statuses(v1::StatusUpdates { statuses }))
        .await;
    while !matches!(agent.next().await, Down::Acks(_)) {}
    drop(unread);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_from_a_task_are_recorded_and_those_to_it_are_resent_until_taken() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, address, mut agent) = with_task(folder.path()).await;
    let send_message = |first, messages: &[&str], taken| {
        let messages = messages.iter().map(|body| (*body).to_owned()).collect();
        let words = v1::TaskWords {
            task: 1,
            first,
            said: messages,
            taken,
            recorded: 0,
        };
        let tasks = vec![words];
        Up::Words(v1::Words { tasks })
    };
    while !matches!(agent.next().await, Down::Assignments(_)) {}
    agent.send_message(send_message(1, &["1", "2"], 0)).await;
    assert_eq!(acked(&mut agent).await, (2, false));
    let send = Op::Send {
        task: TaskId(1),
        body: "[3]".to_owned(),
    };
    commit(&kernel, std::iter::once(send)).await;
    let received = |pages: &[v1::Assignments]| {
        let received = pages.iter().flat_map(|page| &page.told);
        let received =
            received.map(|received| (received.task, received.first, received.messages.join(",")));
        received.collect::<Vec<_>>()
    };
    let expected = [(1, 1, "[3]".to_owned())];
    loop {
        let Down::Assignments(page) = agent.next().await else {
            continue;
        };
        if !page.told.is_empty() {
            assert!(page.tasks.iter().all(|task| task.order.is_none()));
            assert_eq!(received(&[page]), expected);
            break;
        }
    }
    // The next session gets it again, whatever the previous one received.
    let (cluster, index) = (kernel.state().cluster.clone(), kernel.state().index.0);
    let mut agent = Listener::resume(&address, 1, (1, 1), index, &cluster).await;
    agent.attached().await;
    assert_eq!(received(&agent.list().await), expected);
    agent.send_message(send_message(3, &[], 1)).await;
    assert_eq!(acked(&mut agent).await, (2, false));
    let state = kernel.state();
    let talk = state.mailbox_of(TaskId(1)).unwrap();
    assert_eq!((talk.last_received, talk.first_waiting()), (2, None));
}

/// Up to where the messages of the only sending task are recorded, and whether it must resend the
/// rest.
async fn acked(agent: &mut Listener) -> (u64, bool) {
    loop {
        if let Down::WordAcks(acks) = agent.next().await {
            let ack = acks.acks.first().unwrap();
            return (ack.said, ack.again);
        }
    }
}
