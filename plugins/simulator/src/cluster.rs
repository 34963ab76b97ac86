//! The simulated cluster.
//!
//! *Flow:* objects are accepted, rounds run real schedulers, simulated agents execute their
//! assignments, and time advances on request. *Guarantees:* the same calls give the same state.
//! *Assumes:* one caller. *Limits:* there is no log, so an entry is applied immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Result, bail};
use kelson_model::agent::{AgentDescription, AgentState, Devices, PortRange};
use kelson_model::capability::Capability;
use kelson_model::framework::{Description, Limits};
use kelson_model::id::{AgentId, Digest, Index, Revision, TaskId};
use kelson_model::loss::LossPreview;
use kelson_model::member::MemberRow;
use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin};
use kelson_model::preview::{PlanRequest, Preview};
use kelson_model::principal::Principal;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::request::{Accept, Request, Stage};
use kelson_model::resources::Resources;
use kelson_model::task::{CheckState, Exit, TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{SchedulerHost, SeatId, TurnError, TurnOutcome};
use kelson_scheduling::healing::Healer;
use kelson_scheduling::isolation::{Retries, Symptom, diagnose, outdated};
use kelson_scheduling::preemption::PreemptionPlanner;
use kelson_scheduling::preview::loss::preview_loss;
use kelson_scheduling::preview::pool_sizes::pool_sizes;
use kelson_scheduling::preview::{Candidates, Fork, preview};
use kelson_scheduling::quota::quotas_to_enforce;
use kelson_scheduling::round::{
    PlannedTurn, Round, RoundMemory, is_no_op, overlooked_seats, plan_round,
};
use kelson_state::codec::{MAX_ENTRY_BYTES, encode_entry};
use kelson_state::command::{
    BootstrapCluster, Command, InstallFramework, ProcessAgentDeadlines, RecordStatuses,
    RegisterAgent, SetClusterVersion,
};
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, Reply, State, TaskRef, apply, broken_invariants};
use serde_json::{Value, json};

/// A fault injected into the turns of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The scheduler traps after producing its output.
    Trap,
    /// Like `Trap`, but the following backoff is not reset.
    TrapAndPause,
    /// The turn ran; its entry never reached the log (the leader died).
    LostProposal,
    /// The entry was applied, but the kernel died before replying.
    LostReply,
    /// The entry is proposed twice.
    Twice,
}

/// A cluster on virtual time.
pub struct Cluster {
    /// The kernel's state.
    pub state: State,
    /// Cluster time.
    pub now: ClusterTime,
    /// When the next round is due if nothing changes, according to the last one.
    pub wake_at: Option<ClusterTime>,
    /// Whether an exhausted budget isolates its largest consumer, as it does in a real cluster.
    pub isolates_overuse: bool,
    host: Arc<dyn SchedulerHost>,
    /// Creates the round memory of a new leader.
    new_memory: fn() -> RoundMemory,
    memory: RoundMemory,
    preemption: PreemptionPlanner,
    healer: Healer,
    retries: Retries,
    revision: u64,
    overlooked: BTreeSet<String>,
}

/// The key of a framework in the namespace `default`.
pub fn framework_key(name: &str) -> ObjectKey {
    ObjectKey::new("Framework", Namespace::default_namespace(), name)
}

/// An object of any kind.
///
/// # Errors
/// The namespace is invalid.
pub fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> Result<DesiredObject> {
    Ok(DesiredObject {
        key: ObjectKey::new(kind, namespace.parse()?, name),
        labels: BTreeMap::new(),
        lifecycle: Lifecycle::default(),
        spec: spec.into(),
        origin: Origin {
            file: format!("{name}.yaml"),
            line: 1,
            column: None,
        },
        written: None,
        commits: Vec::new(),
    })
}

/// A Service with all defaults filled in, as the reconciler would submit it.
///
/// # Errors
/// The namespace is invalid.
pub fn service(
    namespace: &str,
    name: &str,
    instances: u32,
    command: &str,
) -> Result<DesiredObject> {
    let spec = json!({
        "instances": instances,
        "run": {"command": command, "args": [], "env": {}, "workdir": ".", "files": []},
        "resources": {"cpus": "1", "memory": "128Mi", "disk": "0"},
        "ports": [],
        "stop": {"signal": "SIGTERM", "grace": "10s"},
        "restart": {"backoff": {"initial": "1s", "factor": 1.15, "max": "5m"}},
        "update": {"maxUnavailable": 0, "maxSurge": 1, "minHealthyTime": "5s", "progressDeadline": "10m", "onFailure": "rollback"},
    });
    object("Service", namespace, name, spec)
}

impl Cluster {
    /// Makes an empty cluster at the current cluster version.
    pub fn new(host: Arc<dyn SchedulerHost>) -> Self {
        Self::at_version(host, CLUSTER_VERSION)
    }

    /// Makes an empty cluster at a cluster version, for a test of an upgrade.
    pub fn at_version(host: Arc<dyn SchedulerHost>, version: u32) -> Self {
        let mut cluster = Self {
            state: State::default(),
            now: ClusterTime(1000),
            wake_at: None,
            isolates_overuse: true,
            host,
            new_memory: RoundMemory::default,
            memory: RoundMemory::default(),
            preemption: PreemptionPlanner::default(),
            healer: Healer::default(),
            retries: Retries::default(),
            revision: 0,
            overlooked: BTreeSet::new(),
        };
        cluster.apply(Command::BootstrapCluster(BootstrapCluster {
            cluster: "sim".to_owned(),
        }));
        cluster.apply(Command::SetClusterVersion(SetClusterVersion { version }));
        cluster
    }

    /// Disables turn rate limiting, so that the number of turns does not affect timing.
    #[must_use]
    pub fn unpaced(self) -> Self {
        Self {
            new_memory: RoundMemory::unpaced,
            memory: RoundMemory::unpaced(),
            ..self
        }
    }

    /// Applies one command, as the kernel itself.
    pub fn apply(&mut self, command: Command) -> Reply {
        self.apply_as(Principal::kernel(), command)
    }

    /// Applies one command, as a user or a component.
    pub fn apply_as(&mut self, principal: Principal, command: Command) -> Reply {
        let entry = Entry {
            principal,
            at: self.now,
            wall: self.state.wall_at(self.now),
            term: 1,
            client: None,
            since: None,
            asked: None,
            command,
        };
        let index = Index(self.state.index.0 + 1);
        apply(&mut self.state, index, &entry)
    }

    /// Applies a request, as the reconciler.
    ///
    /// # Errors
    /// It is refused.
    pub fn request(&mut self, request: Request) -> Result<Reply> {
        match self.apply(request.into()) {
            Reply::Refused(refusal) => bail!("{refusal}"),
            reply => Ok(reply),
        }
    }

    /// Loads and installs a framework for all namespaces.
    ///
    /// # Errors
    /// The component cannot be used.
    pub fn install(&mut self, name: &str, component: &[u8]) -> Result<()> {
        let (digest, limits) = (Digest::of(component), Limits::default());
        let description = self.host.load(&digest, component, &limits)?;
        self.activate(name, digest, description, limits, &Value::Null);
        Ok(())
    }

    /// Installs a framework whose scheduler the host has loaded.
    pub fn activate(
        &mut self,
        name: &str,
        component: Digest,
        description: Description,
        limits: Limits,
        config: &Value,
    ) {
        self.apply(Command::InstallFramework(Box::new(InstallFramework {
            key: framework_key(name),
            component,
            description,
            namespaces: Vec::new(),
            limits,
            config: config.to_string(),
            is_built_in: true,
            ceiling: None,
            generation: None,
        })));
    }

    /// Attaches an agent with this many cpus, and 1 GiB of memory for each.
    ///
    /// # Errors
    /// It is refused.
    pub fn attach(&mut self, name: &str, cpus: u64) -> Result<AgentId> {
        let resources =
            Resources::new(MilliCpus(cpus * 1000), Bytes(cpus << 30), Bytes(cpus << 30));
        self.attach_with(name, resources, Devices::new())
    }

    /// Attaches an agent with these resources and devices.
    ///
    /// # Errors
    /// It is refused.
    pub fn attach_with(
        &mut self,
        name: &str,
        resources: Resources,
        devices: Devices,
    ) -> Result<AgentId> {
        self.attach_as(AgentDescription {
            name: name.to_owned(),
            address: "127.0.0.1".to_owned(),
            resources: resources.with_devices(&devices),
            devices,
            ports: PortRange {
                first: 20000,
                last: 20999,
            },
            attributes: Capability::ALL.iter().map(Capability::advertised).collect(),
            pid: 1,
            version: "0.1.0".to_owned(),
        })
    }

    /// Attaches an agent with this description.
    ///
    /// # Errors
    /// It is refused.
    pub fn attach_as(&mut self, description: AgentDescription) -> Result<AgentId> {
        let register = RegisterAgent {
            agent: None,
            token: description.name.clone(),
            incarnation: 1,
            description,
            cluster: String::new(),
        };
        match self.apply(Command::RegisterAgent(register)) {
            Reply::Attached { agent, .. } => Ok(agent),
            reply => bail!("the agent was not attached: {reply:?}"),
        }
    }

    /// Accepts objects as the next revision of source `sim`.
    ///
    /// # Errors
    /// They are refused.
    pub fn accept(&mut self, objects: Vec<DesiredObject>, prune: Vec<ObjectKey>) -> Result<()> {
        self.revision += 1;
        let revision: Revision = format!("{:040x}", self.revision).parse()?;
        let previous = self
            .state
            .sources
            .get("sim")
            .and_then(|record| record.applied.clone());
        let count = u32::try_from(objects.len())?;
        self.request(Request::Stage(Stage {
            source: "sim".to_owned(),
            revision: revision.clone(),
            part: 0,
            objects,
            prune: Vec::new(),
        }))?;
        let accept = Accept {
            source: "sim".to_owned(),
            revision,
            previous,
            parts: 1,
            prune,
            objects: count,
            going: 0,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
        };
        self.request(Request::Accept(accept)).map(drop)
    }

    /// Runs one round, injecting `fault` into every turn. Returns the number of turns.
    pub fn round(&mut self, fault: Option<Fault>) -> usize {
        let round = plan_round(&self.state, &mut self.memory, self.now);
        if round.turns.is_empty() {
            let overlooked = overlooked_seats(&self.state, &self.memory, &round, self.now);
            self.overlooked.extend(overlooked);
        }
        self.run(round, fault)
    }

    /// Runs a round without the check for overlooked seats, whose cost grows with the state.
    pub fn quick_round(&mut self) -> usize {
        let round = plan_round(&self.state, &mut self.memory, self.now);
        self.run(round, None)
    }

    fn run(&mut self, round: Round, fault: Option<Fault>) -> usize {
        for seat in &round.stale_instances {
            self.host.drop_instance(seat);
        }
        self.wake_at = round.wake_at;
        let count = round.turns.len();
        for turn in round.turns {
            let result = self.host.turn(&turn.request);
            let symptom = Symptom::detect(&turn, &result, &self.memory)
                .filter(|it| self.isolates_overuse || !matches!(it, Symptom::Budget(_)));
            if let Some(command) = symptom.and_then(|it| diagnose(self.host.as_ref(), &turn, it)) {
                self.apply(Command::IsolateWorkload(command));
                self.host.drop_instance(&turn.request.seat);
                self.memory.turn_lost(&turn);
                continue;
            }
            match result {
                Ok(outcome) => self.settle_turn(turn, outcome, fault),
                Err(error) => self.abort_turn(&turn, &error),
            }
        }
        count
    }

    fn abort_turn(&mut self, turn: &PlannedTurn, fault: &TurnError) {
        self.host.drop_instance(&turn.request.seat);
        self.memory.turn_aborted(turn, fault, self.now);
    }

    fn settle_turn(&mut self, turn: PlannedTurn, outcome: TurnOutcome, fault: Option<Fault>) {
        let seat = turn.request.seat.clone();
        self.memory.record_outcome(&turn, &outcome);
        if is_no_op(&self.state, &seat, &outcome, self.now) {
            self.memory.turn_succeeded(&turn, &self.state);
            return;
        }
        let is_full = outcome.is_full;
        let command = turn.commit(outcome, &self.memory);
        if !fits(&command) {
            let message = "its outcome exceeds the maximum size of a log entry".to_owned();
            return self.abort_turn(&turn, &TurnError::Malformed { message });
        }
        match fault {
            None => {
                let reply = self.apply(command);
                let (memory, now) = (&mut self.memory, self.now);
                memory.turn_committed(&turn, &self.state, is_full, &reply, now);
            }
            Some(kind @ (Fault::Trap | Fault::TrapAndPause)) => {
                let trap = TurnError::Trapped {
                    call: "turn",
                    message: "injected".to_owned(),
                };
                self.abort_turn(&turn, &trap);
                if kind == Fault::Trap {
                    self.memory.reset(&seat);
                }
            }
            Some(Fault::LostProposal) => {
                self.host.drop_instance(&seat);
                self.memory.turn_lost(&turn);
            }
            Some(Fault::LostReply) => {
                self.apply(command);
                self.restart();
            }
            Some(Fault::Twice) => {
                self.apply(command.clone());
                let again = self.apply(command);
                assert!(matches!(again, Reply::Void { .. }));
                self.memory.turn_succeeded(&turn, &self.state);
            }
        }
    }

    /// The leader's round memory.
    pub fn memory(&self) -> &RoundMemory {
        &self.memory
    }

    /// Simulates a failover by dropping everything that is not replicated.
    pub fn restart(&mut self) {
        let seats: Vec<SeatId> = self.state.seats.keys().cloned().collect();
        for seat in seats {
            self.host.drop_instance(&seat);
        }
        self.memory = (self.new_memory)();
        self.preemption = PreemptionPlanner::default();
        self.retries = Retries::default();
    }

    /// Runs the leader's other loops: preemption, quota enforcement, retries of isolated workloads
    /// and agent deadlines.
    pub fn run_leader_loops(&mut self) {
        let mut commands = outdated(&self.state);
        for retry in self.retries.take_due(&self.state, self.now) {
            commands.extend(retry.run(self.host.as_ref()));
        }
        for command in commands {
            self.apply(Command::IsolateWorkload(command));
        }
        for enforce in quotas_to_enforce(&self.state) {
            self.apply(Command::EnforceQuota(enforce));
        }
        for preempt in self.preemption.plan(&self.state, self.now) {
            self.apply(Command::Preempt(preempt));
        }
        if let Some(batch) = self.healer.plan(&self.state, self.now) {
            self.apply(Command::HealTasks(batch));
        }
        let are_held = self.state.losses().exceed_limit();
        let due = self.state.agents_with_deadlines().filter(|agent| {
            let at = self.state.next_deadline(agent);
            at.is_some_and(|at| at <= self.now) && !(are_held && agent.state != AgentState::Ready)
        });
        let agents: Vec<AgentId> = due.map(|agent| agent.id).collect();
        if !agents.is_empty() {
            self.apply(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
                agents,
            }));
        }
    }

    /// Makes all agents execute their assignments: tasks become healthy, or exit if stopped.
    /// Returns how many changed.
    pub fn run_agents(&mut self) -> usize {
        self.run_agents_for(|_, _| true)
    }

    /// Like `run_agents`, for the selected tasks.
    pub fn run_agents_for(&mut self, is_selected: impl Fn(&State, TaskRef<'_>) -> bool) -> usize {
        let mut by_agent: BTreeMap<AgentId, Vec<TaskStatus>> = BTreeMap::new();
        for task in self
            .state
            .tasks
            .iter()
            .filter(|task| !task.state().is_terminal())
        {
            let is_ending = task.stop().is_some();
            let is_due = || self.restart_due(task).is_none_or(|it| it <= self.now);
            if (is_ending || task.state() != TaskState::Running && is_due())
                && is_selected(&self.state, task)
            {
                let end = is_ending.then(|| Exit {
                    by_agent: true,
                    reason: "stopped".to_owned(),
                    ..Exit::default()
                });
                by_agent.entry(task.agent()).or_default().push(status(
                    task.id(),
                    task.sequence() + 1,
                    end.map(|exit| (TaskState::Killed, exit)),
                ));
            }
        }
        let moved = by_agent.values().map(Vec::len).sum();
        for (agent, statuses) in by_agent {
            self.apply(Command::RecordStatuses(RecordStatuses {
                agent,
                incarnation: 1,
                statuses,
            }));
        }
        moved
    }

    /// Makes a task exit with this status.
    pub fn exit(&mut self, task: TaskId, code: i32) {
        let exit = Exit {
            code: Some(code),
            reason: format!("exited with status {code}"),
            ..Exit::default()
        };
        let state = if code == 0 {
            TaskState::Finished
        } else {
            TaskState::Failed
        };
        self.report(status(task, 0, Some((state, exit))));
    }

    /// Reports a task as running with a failing health check.
    pub fn mark_unhealthy(&mut self, task: TaskId) {
        self.report(TaskStatus {
            health: CheckState::Unhealthy,
            ready: false,
            ..status(task, 0, None)
        });
    }

    /// Has the agent of a task send this as its next status update.
    pub fn report(&mut self, status: TaskStatus) {
        let Some(known) = self.state.tasks.get(status.task) else {
            return;
        };
        let (agent, sequence) = (known.agent(), known.sequence() + 1);
        let statuses = vec![TaskStatus { sequence, ..status }];
        self.apply(Command::RecordStatuses(RecordStatuses {
            agent,
            incarnation: 1,
            statuses,
        }));
    }

    /// Advances time.
    pub fn pass(&mut self, time: Millis) {
        self.now = self.now.after(time);
    }

    /// Runs rounds and agents in one-second steps until the cluster has been idle for a minute, for
    /// at most an hour.
    ///
    /// # Errors
    /// It never becomes idle, or an invariant is violated.
    pub fn settle(&mut self) -> Result<()> {
        let mut quiet = 0;
        for _ in 0..3600 {
            let before = self.state.index;
            while self.round(None) > 0 {}
            self.run_leader_loops();
            self.run_agents();
            while self.round(None) > 0 {}
            // An unchanged state needs no new check.
            if self.state.index == before {
                quiet += 1;
            } else {
                quiet = 0;
                self.check()?;
            }
            if quiet >= 60 {
                return self.check();
            }
            self.pass(Millis(1000));
        }
        bail!("the cluster did not become idle within an hour")
    }

    /// Checks the state's invariants, and that no round has overlooked a seat.
    ///
    /// # Errors
    /// Describes the violations.
    pub fn check(&self) -> Result<()> {
        let broken = broken_invariants(&self.state);
        if !broken.is_empty() {
            bail!("invariants are broken: {}", broken.join("; "));
        }
        if !self.overlooked.is_empty() {
            let overlooked: Vec<&str> = self.overlooked.iter().map(String::as_str).collect();
            bail!("seats were overlooked: {}", overlooked.join("; "));
        }
        Ok(())
    }

    /// Shows what would happen to these objects.
    ///
    /// # Errors
    /// They are refused.
    pub fn preview(&self, objects: Vec<DesiredObject>, prune: Vec<ObjectKey>) -> Result<Preview> {
        let request = PlanRequest {
            source: "sim".to_owned(),
            objects,
            prune,
        };
        Ok(preview(
            &self.state,
            self.now,
            WallTime(self.now.0),
            self.host.as_ref(),
            &request,
            &Candidates::default(),
            Arc::default(),
        )?)
    }

    /// Previews the loss of the nodes that match a selector, given these kernel members.
    ///
    /// # Errors
    /// The selector matches no node.
    pub fn preview_loss(&self, selector: &str, members: &[MemberRow]) -> Result<LossPreview> {
        let fork = Fork::new(&self.state, self.now, WallTime(self.now.0));
        let selectors = [selector.to_owned()];
        Ok(preview_loss(
            fork,
            self.host.as_ref(),
            &selectors,
            members,
            Arc::default(),
        )?)
    }

    /// How many nodes each AgentPool needs.
    pub fn pool_sizes(&self) -> Vec<kelson_model::pool::PoolSize> {
        let fork = Fork::new(&self.state, self.now, WallTime(self.now.0));
        pool_sizes(fork, self.host.as_ref(), Arc::default())
    }

    /// The state hash.
    pub fn hash(&self) -> String {
        self.state.hash().to_string()
    }

    /// The name, agent and generation of an object's live tasks, sorted.
    pub fn running(&self, key: &ObjectKey) -> Vec<(String, String, u64)> {
        let of_object = self
            .state
            .tasks
            .iter()
            .filter(|task| task.object() == key && !task.state().is_terminal());
        let mut tasks: Vec<_> = of_object
            .map(|task| (task.name(), task.agent().to_string(), task.generation()))
            .collect();
        tasks.sort();
        tasks
    }
}

/// Whether a command fits in a log entry.
fn fits(command: &Command) -> bool {
    let entry = Entry {
        principal: Principal::kernel(),
        at: ClusterTime(u64::MAX),
        wall: WallTime(u64::MAX),
        term: 1,
        client: None,
        since: None,
        asked: None,
        command: command.clone(),
    };
    let bytes = encode_entry(&entry, CLUSTER_VERSION);
    bytes.is_ok_and(|bytes| bytes.len() <= MAX_ENTRY_BYTES)
}

/// The status of a task that is ready, or that has this end.
pub fn status(task: TaskId, sequence: u64, end: Option<(TaskState, Exit)>) -> TaskStatus {
    let is_running = end.is_none();
    TaskStatus {
        task,
        sequence,
        state: end.as_ref().map_or(TaskState::Running, |(state, _)| *state),
        health: if is_running {
            CheckState::Healthy
        } else {
            CheckState::Unknown
        },
        ready: is_running,
        pid: is_running.then_some(1),
        started_at: None,
        healthy_for: 0,
        exit: end.map(|(_, exit)| exit),
        isolation: String::new(),
        message: String::new(),
        restarts: None,
    }
}
