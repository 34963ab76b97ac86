//! A cluster in memory: makes entries, applies them, and checks after each that the invariants
//! hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::{AgentDescription, AgentState, Devices, PortRange};
use kelson_model::code::Code;
use kelson_model::framework::{Description, KindDescription, Limits};
use kelson_model::id::{AgentId, Digest, Index, Revision, TaskId, TokenId, VolumeId, WorkloadId};
use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin};
use kelson_model::principal::Principal;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::request::{Accept, Refusal, SetField, Stage};
use kelson_model::resources::Resources;
use kelson_model::session::SessionEnd;
use kelson_model::task::{CheckState, Exit, StopReason, TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::volume::{VOLUMES_ATTRIBUTE, VolumeLabel};
use kelson_scheduler_api::{Demand, Op, Operation, Placement, RefusalRow, SeatId};
use kelson_state::codec::{SnapshotDecoder, chunks};
use kelson_state::command::{
    BootstrapCluster, Command, CommitTurn, CreateToken, InstallFramework, RecordBlobs,
    RecordStatuses, RegisterAgent, SetAgentState, SetClusterVersion,
};
use kelson_state::object::Object;
use kelson_state::record::{Agent, Task};
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, Records, Reply, State, TaskRef, apply, broken_invariants};
use serde_json::{Value, json};

/// The source of every revision, unless a test names another.
pub(crate) const SOURCE: &str = "dev";

pub(crate) fn ns(path: &str) -> Namespace {
    path.parse().unwrap()
}

pub(crate) fn service(name: &str) -> ObjectKey {
    service_in("default", name)
}

pub(crate) fn service_in(namespace: &str, name: &str) -> ObjectKey {
    ObjectKey::new("Service", ns(namespace), name)
}

/// A revision by number.
pub(crate) fn revision(number: u32) -> Revision {
    format!("{number:040x}").parse().unwrap()
}

/// The key of the framework that handles `Service` and `Duo`.
pub(crate) fn framework() -> ObjectKey {
    ObjectKey::new("Framework", Namespace::default_namespace(), "service")
}

/// The seat of a namespace.
pub(crate) fn seat(namespace: &str) -> SeatId {
    SeatId {
        framework: framework(),
        namespace: ns(namespace),
    }
}

pub(crate) fn component(version: &str) -> Digest {
    Digest::of(version.as_bytes())
}

pub(crate) fn kind(name: &str, templates: &[&str]) -> KindDescription {
    KindDescription {
        kind: name.to_owned(),
        schema: json!({}),
        templates: templates.iter().map(|t| (*t).to_owned()).collect(),
        count: Some("/instances".to_owned()),
    }
}

pub(crate) fn install(version: &str) -> InstallFramework {
    InstallFramework {
        key: framework(),
        component: component(version),
        description: Description {
            name: "service".to_owned(),
            version: version.to_owned(),
            kinds: vec![kind("Service", &[""]), kind("Duo", &["/lead", "/worker"])],
            config_schema: None,
        },
        namespaces: Vec::new(),
        limits: Limits {
            state: Bytes(1000),
            ..Limits::default()
        },
        config: "null".to_owned(),
        is_built_in: true,
        ceiling: None,
        generation: None,
    }
}

/// A task template with this many millicpus and MiB, and its command.
pub(crate) fn template(command: &str, milli: u64, mebibytes: u64) -> Value {
    json!({
        "run": {"command": command},
        "resources": {"cpus": MilliCpus(milli).to_string(), "memory": Bytes(mebibytes << 20).to_string(), "disk": "0"},
        "ports": [],
    })
}

/// A Service of one-cpu tasks.
pub(crate) fn spec(command: &str, instances: u64) -> Value {
    let mut spec = template(command, 1000, 64);
    spec["instances"] = json!(instances);
    spec
}

pub(crate) fn with_ports(mut spec: Value, ports: Value) -> Value {
    spec["ports"] = ports;
    spec
}

/// With a volume `data` of this many MiB.
pub(crate) fn with_volume(mut spec: Value, mebibytes: u64) -> Value {
    let size = Bytes(mebibytes << 20).to_string();
    spec["volumes"] = json!([{"name": "data", "size": size, "path": "data"}]);
    spec
}

pub(crate) fn desired(key: &ObjectKey, spec: Value) -> DesiredObject {
    DesiredObject {
        key: key.clone(),
        labels: BTreeMap::new(),
        lifecycle: Lifecycle::default(),
        spec: spec.into(),
        origin: Origin {
            file: format!("{}.yaml", key.name),
            line: 1,
            column: None,
        },
        written: None,
        commits: Vec::new(),
    }
}

pub(crate) fn node_description(cpus: u64, mebibytes: u64) -> AgentDescription {
    AgentDescription {
        name: "machine".to_owned(),
        address: "127.0.0.1".to_owned(),
        resources: Resources::new(
            MilliCpus(cpus * 1000),
            Bytes(mebibytes << 20),
            Bytes(1 << 30),
        ),
        devices: Devices::new(),
        ports: PortRange {
            first: 20_000,
            last: 20_003,
        },
        attributes: BTreeMap::new(),
        pid: 1,
        version: "0".to_owned(),
    }
}

/// The same, for an agent that supports volumes.
pub(crate) fn volume_agent(cpus: u64, mebibytes: u64) -> AgentDescription {
    AgentDescription {
        attributes: [(VOLUMES_ATTRIBUTE.to_owned(), "link".to_owned())].into(),
        ..node_description(cpus, mebibytes)
    }
}

pub(crate) fn status(task: TaskId, sequence: u64, state: TaskState) -> TaskStatus {
    TaskStatus {
        task,
        sequence,
        state,
        health: match state {
            TaskState::Running => CheckState::Healthy,
            _ => CheckState::Unknown,
        },
        ready: state == TaskState::Running,
        pid: Some(100),
        started_at: None,
        healthy_for: 0,
        exit: state.is_terminal().then(Exit::default),
        isolation: String::new(),
        message: String::new(),
        restarts: None,
    }
}

/// The state after a round trip through a snapshot.
pub(crate) fn through_snapshot(state: &State) -> State {
    let mut read = SnapshotDecoder::default();
    for chunk in chunks(state) {
        read.add(&chunk.unwrap()).unwrap();
    }
    read.finish().unwrap()
}

/// Whether only the index and time differ, both in the records and in what watchers
/// receive.
pub(crate) fn is_unchanged(before: &State, after: &State) -> bool {
    let mut levelled = Records::clone(after);
    levelled.index = before.index;
    levelled.time = before.time;
    let is_quiet = after
        .changed_since(before.index)
        .is_some_and(|changed| changed.is_empty());
    levelled == **before && is_quiet
}

pub(crate) fn launch(workload: WorkloadId, generation: u64, slot: u32, agent: AgentId) -> Op {
    Op::Launch {
        workload,
        generation,
        template: 0,
        slot,
        agent,
        environment: BTreeMap::new(),
        resources: BTreeMap::new(),
    }
}

pub(crate) fn alone(op: Op) -> Operation {
    Operation { group: 0, op }
}

pub(crate) fn demand(key: u64, workload: WorkloadId, generation: u64, count: u32) -> Demand {
    Demand {
        key,
        workload,
        generation,
        template: 0,
        count,
        placement: Placement::Spread,
        priority: 0,
        agent: None,
        choices: 0,
        together: None,
        spares_others: false,
    }
}

/// The label of a volume of the Service `db`.
pub(crate) fn label(id: u64, slot: u32) -> VolumeLabel {
    VolumeLabel {
        id: VolumeId(id),
        object: service("db"),
        slot,
        name: "data".to_owned(),
        size: Bytes(1 << 20),
        is_enforced: false,
    }
}

/// The hash of the secret of a token that [`World::token`] has made.
pub(crate) fn secret_of(token: TokenId) -> Digest {
    Digest::of(token.to_string().as_bytes())
}

/// The refusal in a reply, which must be one.
pub(crate) fn refused(reply: Reply) -> Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

/// Why a session has ended. The reply must report that it has.
pub(crate) fn session_end(reply: Reply) -> SessionEnd {
    match reply {
        Reply::SessionOver { end, refusal } => {
            assert_eq!(refusal.code, Code::AgentRefused);
            end
        }
        other => panic!("not over: {other:?}"),
    }
}

/// The refusals of a turn that must have been committed.
pub(crate) fn counted(reply: Reply) -> Vec<RefusalRow> {
    match reply {
        Reply::Counted { refusals, .. } => refusals,
        other => panic!("does not count: {other:?}"),
    }
}

pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: ClusterTime,
    pub(crate) term: u64,
    pub(crate) revisions: u32,
    machines: u32,
}

impl World {
    /// Makes a token, with a secret of its own.
    pub(crate) fn token(&mut self, create: CreateToken) -> TokenId {
        let hash = secret_of(TokenId(self.state.index.0 + 1));
        match self.apply(Command::CreateToken(CreateToken { hash, ..create })) {
            Reply::TokenCreated { token } => token,
            other => panic!("no token: {other:?}"),
        }
    }

    /// A cluster with a framework for `Service` and `Duo`, and no agent.
    pub(crate) fn new() -> Self {
        Self::at(CLUSTER_VERSION)
    }

    /// The same at a cluster version. Only tests of an older version's behaviour need it.
    pub(crate) fn at(version: u32) -> Self {
        let mut world = Self::empty();
        world.done(Command::BootstrapCluster(BootstrapCluster {
            cluster: "test".to_owned(),
        }));
        if version > 0 {
            world.raise(version);
        }
        world.done(Command::InstallFramework(Box::new(install("1"))));
        world
    }

    /// Records that the members have this file.
    pub(crate) fn upload(&mut self, digest: &Digest) {
        let blobs = vec![(digest.clone(), 9)];
        self.done(Command::RecordBlobs(RecordBlobs { blobs }));
    }

    pub(crate) fn raise(&mut self, version: u32) {
        self.done(Command::SetClusterVersion(SetClusterVersion { version }));
    }

    /// A cluster before its first entry.
    pub(crate) fn empty() -> Self {
        Self {
            state: State::default(),
            now: ClusterTime(1000),
            term: 1,
            revisions: 0,
            machines: 0,
        }
    }

    pub(crate) fn entry(&self, principal: Principal, command: Command) -> Entry {
        Entry {
            principal,
            at: self.now,
            wall: WallTime(1_700_000_000_000 + self.now.0),
            term: self.term,
            client: None,
            since: None,
            asked: None,
            command,
        }
    }

    pub(crate) fn apply_entry(&mut self, entry: &Entry) -> Reply {
        let index = Index(self.state.index.0 + 1);
        let reply = apply(&mut self.state, index, entry);
        let broken = broken_invariants(&self.state);
        assert!(broken.is_empty(), "after {entry:?}: {broken:?}");
        reply
    }

    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        let entry = self.entry(Principal::kernel(), command);
        self.apply_entry(&entry)
    }

    /// Applies a command that must succeed.
    pub(crate) fn done(&mut self, command: Command) {
        let reply = self.apply(command);
        assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    }

    /// Applies a command that must be refused, and checks that it changes nothing.
    pub(crate) fn refused(&mut self, command: Command) -> Refusal {
        let before = self.state.clone();
        let refusal = refused(self.apply(command));
        assert!(
            is_unchanged(&before, &self.state),
            "a refusal changed something"
        );
        refusal
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        self.now = ClusterTime(self.now.0 + millis);
    }

    /// Attaches a new agent of this many cpus and MiB.
    pub(crate) fn agent(&mut self, cpus: u64, mebibytes: u64) -> AgentId {
        self.attach(volume_agent(cpus, mebibytes))
    }

    pub(crate) fn attach(&mut self, description: AgentDescription) -> AgentId {
        self.machines += 1;
        let reply = self.apply(Command::RegisterAgent(RegisterAgent {
            agent: None,
            token: format!("token-{}", self.machines),
            incarnation: 1,
            description,
            cluster: String::new(),
        }));
        match reply {
            Reply::Attached { agent, .. } => agent,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn set_agent(&mut self, agent: AgentId, state: AgentState) {
        let incarnation = self.the_agent(agent).incarnation;
        self.done(Command::SetAgentState(SetAgentState {
            agent,
            incarnation,
            session: None,
            state,
            is_leaving: false,
        }));
    }

    pub(crate) fn the_agent(&self, id: AgentId) -> Arc<Agent> {
        self.state.agents[&id].clone()
    }

    pub(crate) fn object(&self, key: &ObjectKey) -> Arc<Object> {
        self.state.objects[key].clone()
    }

    pub(crate) fn workload(&self, key: &ObjectKey) -> WorkloadId {
        self.object(key).workload.unwrap()
    }

    /// A task as the state shows it.
    pub(crate) fn seen(&self, id: TaskId) -> TaskRef<'_> {
        self.state.tasks.get(id).unwrap()
    }

    pub(crate) fn task(&self, id: TaskId) -> Task {
        self.seen(id).to_task()
    }

    pub(crate) fn next_revision(&mut self) -> Revision {
        self.revisions += 1;
        revision(self.revisions)
    }

    pub(crate) fn applied(&self, source: &str) -> Option<Revision> {
        self.state
            .sources
            .get(source)
            .and_then(|record| record.applied.clone())
    }

    /// Stages and accepts a commit of the usual source.
    pub(crate) fn commit(&mut self, objects: Vec<DesiredObject>, prune: Vec<ObjectKey>) {
        let command = self.stage(SOURCE, objects, prune);
        let entry = self.entry(Principal::reconciler(), command);
        let reply = self.apply_entry(&entry);
        assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
    }

    /// Stages a commit; returns the command that accepts it.
    pub(crate) fn stage(
        &mut self,
        source: &str,
        objects: Vec<DesiredObject>,
        prune: Vec<ObjectKey>,
    ) -> Command {
        let revision = self.next_revision();
        let count = u32::try_from(objects.len()).unwrap();
        self.done(Command::Stage(Stage {
            source: source.to_owned(),
            revision: revision.clone(),
            part: 0,
            objects,
            prune: Vec::new(),
        }));
        Command::Accept(Accept {
            source: source.to_owned(),
            revision,
            previous: self.applied(source),
            parts: 1,
            prune,
            objects: count,
            going: 0,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
        })
    }

    /// Commits one Service; returns its workload.
    pub(crate) fn serve(&mut self, key: &ObjectKey, spec: Value) -> WorkloadId {
        self.commit(vec![desired(key, spec)], Vec::new());
        self.workload(key)
    }

    pub(crate) fn set_manually(&mut self, key: &ObjectKey, path: &str, value: Value) -> Reply {
        let command = Command::SetField(SetField {
            object: key.clone(),
            path: path.to_owned(),
            value,
        });
        self.apply_as_user("alice", command)
    }

    /// Applies a user's command.
    pub(crate) fn apply_as_user(&mut self, name: &str, command: Command) -> Reply {
        let entry = self.entry(Principal::new(name, "cli"), command);
        self.apply_entry(&entry)
    }

    /// The next turn of a seat, without demand and with its cursor at the start.
    pub(crate) fn turn(&self, seat: &SeatId) -> CommitTurn {
        CommitTurn {
            seat: seat.clone(),
            turn_no: self
                .state
                .seats
                .get(seat)
                .map_or(1, |seat| seat.turn_no + 1),
            component: self.state.frameworks[&seat.framework]
                .component
                .clone()
                .unwrap(),
            cursor: Index(0),
            common_cursor: Index(0),
            operations: Vec::new(),
            writes: Vec::new(),
            demand: None,
            demand_changes: Vec::new(),
            wake_at: None,
            wake_at_wall: None,
            heard: Index(0),
        }
    }

    /// Has a seat's scheduler request this many choices of agents for its first demand.
    pub(crate) fn choose(&mut self, seat: &SeatId, choices: u32) {
        let held = self.state.seats[seat].demand[0].clone();
        let turn = CommitTurn {
            demand: Some(vec![Demand { choices, ..held }]),
            ..self.turn(seat)
        };
        counted(self.apply(Command::CommitTurn(turn)));
    }

    /// A turn with these operations, each on its own.
    pub(crate) fn operate(&mut self, namespace: &str, ops: Vec<Op>) -> Vec<RefusalRow> {
        let turn = CommitTurn {
            operations: ops.into_iter().map(alone).collect(),
            ..self.turn(&seat(namespace))
        };
        counted(self.apply(Command::CommitTurn(turn)))
    }

    /// Launches one task of the newest generation.
    pub(crate) fn launch(&mut self, key: &ObjectKey, slot: u32, agent: AgentId) -> TaskId {
        let object = self.object(key);
        let op = launch(object.workload.unwrap(), object.generation, slot, agent);
        let refusals = self.operate(key.namespace.as_str(), vec![op]);
        assert!(refusals.is_empty(), "{refusals:?}");
        self.state.last_task
    }

    pub(crate) fn kill(&mut self, task: TaskId, reason: StopReason) {
        let namespace = self.task(task).object.namespace.as_str().to_owned();
        let refusals = self.operate(&namespace, vec![Op::Kill { task, reason }]);
        assert!(refusals.is_empty(), "{refusals:?}");
    }

    /// An agent's next status of a task.
    pub(crate) fn report_state(&mut self, task: TaskId, state: TaskState) {
        let sequence = self.task(task).sequence + 1;
        self.report(status(task, sequence, state));
    }

    pub(crate) fn report(&mut self, status: TaskStatus) {
        let agent = self.task(status.task).agent;
        let incarnation = self.the_agent(agent).incarnation;
        self.done(Command::RecordStatuses(RecordStatuses {
            agent,
            incarnation,
            statuses: vec![status],
        }));
    }

    /// The number of live tasks in a namespace.
    pub(crate) fn live_in(&self, namespace: &str) -> usize {
        self.state
            .tasks
            .iter()
            .filter(|task| task.object().namespace == ns(namespace) && !task.state().is_terminal())
            .count()
    }
}
