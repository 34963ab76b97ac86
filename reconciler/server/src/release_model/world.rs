//! A simulated cluster with the leader's sync loops, on tokio's paused clock.
//!
//! That clock advances only when no task can run and no blocking call is in progress. So after any
//! sleep, the loops have done all that they can.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use kelson_kernel::api::{WatchRow, watch_states};
use kelson_model::agent::{AgentDescription, Devices, PortRange};
use kelson_model::capability::Capability;
use kelson_model::id::{Digest, Index, Revision};
use kelson_model::principal::Principal;
use kelson_model::quantity::{self, MilliCpus, Millis};
use kelson_model::request::{Answer, Request};
use kelson_model::resources::Resources;
use kelson_model::task::{TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::volume::VOLUMES_ATTRIBUTE;
use kelson_reconciler::client::{Batch, BatchStream, KernelPort, PortFuture, Row, RowKind};
use kelson_reconciler::remote::RemoteDirectories;
use kelson_reconciler::{
    ReconcilerConfig, ReconcilerHooks, SupervisorContext, run_reconciler, run_sources,
};
use kelson_scheduler_api::SchedulerHost;
use kelson_simulator::{Cluster, status};
use kelson_state::codec::{SnapshotDecoder, chunks};
use kelson_state::command::{Command, RecordBlobs, SetClock};
use kelson_state::{Reply, State};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::model::{Cause, Model};
use super::repository::{Behavior, Repository};
use crate::declared_sources::declarations;

const EPOCH: WallTime = WallTime(1_800_000_000_000);
/// How long a release that fails later runs. Over a minute, so it causes no `CrashLoop`.
const TIME_TO_CRASH: Millis = Millis(65_000);
/// The name of the source that declares both Environments.
pub(super) const ROOT: &str = "dev";

/// The cluster, and the model that observes each of its changes.
pub(super) struct Kernel {
    pub(super) cluster: Cluster,
    pub(super) model: Model,
    /// How many more requests of the loops the leader applies. It does not answer the last.
    pub(super) requests_left: Option<u64>,
    states: watch::Sender<State>,
    started: Instant,
}

impl Kernel {
    pub(super) fn now(&mut self) -> WallTime {
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).unwrap();
        self.cluster.now = ClusterTime(1000 + elapsed);
        self.cluster.state.wall_at(self.cluster.now)
    }

    /// Applies a request. The model sees its effect at the next [`Self::publish`].
    pub(super) fn submit(&mut self, principal: Principal, request: Request) -> Answer {
        self.now();
        match self.cluster.apply_as(principal, request.into()) {
            Reply::Done { index, generation } => Answer::Done { index, generation },
            Reply::Refused(refusal) => Answer::Refused(refusal),
            reply => panic!("a client got {reply:?}"),
        }
    }

    /// Shows the state to the model and to watches, if it has changed.
    pub(super) fn publish(&mut self, cause: Cause) {
        if self.states.borrow().index != self.cluster.state.index {
            let now = self.now();
            self.model.observe(&self.cluster.state, cause, now);
            self.states.send_replace(self.cluster.state.clone());
        }
    }

    fn schedule(&mut self) {
        while self.cluster.quick_round() > 0 {
            self.publish(Cause::Cluster);
        }
    }

    /// Starts, stops and crashes tasks as their programs behave.
    fn run_agents(&mut self) {
        let now = self.now();
        let (cluster, model) = (&mut self.cluster, &mut self.model);
        let (mut started, mut crashed) = (Vec::new(), Vec::new());
        let live = cluster.state.tasks.iter();
        for task in live.filter(|it| !it.state().is_terminal() && it.stop().is_none()) {
            let behavior = model.behavior(task.id());
            if task.state() == TaskState::Running {
                let is_due = cluster.now.since(task.state_since()) >= TIME_TO_CRASH;
                crashed.extend((behavior == Behavior::FailsLater && is_due).then_some(task.id()));
            } else if cluster.restart_due(task).is_none_or(|it| it <= cluster.now) {
                match behavior {
                    Behavior::FailsAtStart => crashed.push(task.id()),
                    Behavior::Healthy | Behavior::FailsLater => started.push(task.id()),
                }
            }
        }
        for task in started {
            cluster.report(TaskStatus {
                started_at: Some(now),
                ..status(task, 0, None)
            });
        }
        for task in crashed {
            cluster.crash(task, 1);
            model.crashed(task, now);
        }
        cluster.run_agents_for(|_, task| task.stop().is_some());
        self.publish(Cause::Cluster);
    }
}

/// The loops' connection to the kernel.
#[derive(Clone)]
struct Port(Arc<Mutex<Kernel>>);

impl Port {
    fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.0.lock()
    }

    /// Returns `None` if the leader has failed.
    fn execute(&self, principal: Principal, request: Request) -> Option<Answer> {
        let mut kernel = self.kernel();
        if let Some(left) = &mut kernel.requests_left {
            *left = left.checked_sub(1)?;
        }
        let answer = kernel.submit(principal, request);
        kernel.publish(Cause::Reconciler);
        (kernel.requests_left != Some(0)).then_some(answer)
    }

    fn send(&self, principal: Principal, request: Request) -> PortFuture<'_, Answer> {
        Box::pin(async move {
            match self.execute(principal, request) {
                Some(answer) => Ok(answer),
                None => std::future::pending().await,
            }
        })
    }
}

impl KernelPort for Port {
    fn submit(&self, request: Request) -> PortFuture<'_, Answer> {
        self.send(Principal::reconciler(), request)
    }

    fn submit_by(&self, author: &str, request: Request) -> PortFuture<'_, Answer> {
        self.send(Principal::new(author, "git"), request)
    }

    fn watch(&self, kinds: &[RowKind]) -> BatchStream {
        let kinds = kinds.iter().map(|it| it.name().to_owned()).collect();
        let mut batches = watch_states(self.kernel().states.subscribe(), kinds);
        let row = |row: WatchRow| Row {
            kind: RowKind::from_name(row.kind).unwrap(),
            key: row.key,
            json: row.json,
        };
        let batches = stream::poll_fn(move |context| batches.poll_recv(context));
        let batches = batches.map(move |batch| Batch {
            index: Index(batch.index),
            is_restart: batch.restart,
            is_current: batch.current,
            rows: batch.rows.into_iter().map(row).collect(),
        });
        batches.boxed()
    }

    fn missing_blobs(&self, mut digests: Vec<Digest>) -> PortFuture<'_, Vec<Digest>> {
        let kernel = self.kernel();
        digests.retain(|it| !kernel.cluster.state.blobs.contains_key(it));
        Box::pin(std::future::ready(Ok(digests)))
    }

    fn put_blob(&self, content: Bytes) -> PortFuture<'_, Digest> {
        let digest = Digest::of(&content);
        let blobs = vec![(digest.clone(), content.len() as u64)];
        let record = Command::RecordBlobs(RecordBlobs { blobs });
        self.kernel().cluster.apply(record);
        Box::pin(std::future::ready(Ok(digest)))
    }

    fn now(&self) -> WallTime {
        self.kernel().now()
    }
}

pub(super) struct World {
    port: Port,
    /// The tasks of the current leader.
    loops: JoinSet<()>,
    hooks: ReconcilerHooks,
    wake_loops: Box<dyn Fn()>,
}

impl World {
    /// Starts a cluster with one agent on a new repository.
    pub(super) fn start(host: Arc<dyn SchedulerHost>) -> Self {
        let mut cluster = Cluster::new(host).unpaced();
        cluster.apply(Command::SetClock(SetClock { epoch: EPOCH }));
        let scheduler = kelson_plugins_bundle::component("service").unwrap();
        cluster.install("service", scheduler).unwrap();
        cluster.attach_as(agent()).unwrap();
        let repository = Repository::new(EPOCH);
        repository.push();
        let kernel = Kernel {
            states: watch::Sender::new(cluster.state.clone()),
            cluster,
            model: Model::new(repository),
            requests_left: None,
            started: Instant::now(),
        };
        // Reference watchers run on real time. This channel wakes the loops on virtual time.
        let (wake, receiver_failures) = watch::channel(Vec::new());
        let mut world = Self {
            port: Port(Arc::new(Mutex::new(kernel))),
            loops: JoinSet::new(),
            hooks: ReconcilerHooks {
                receiver_failures,
                ..ReconcilerHooks::default()
            },
            wake_loops: Box::new(move || drop(wake.send_replace(Vec::new()))),
        };
        world.start_loops();
        world
    }

    pub(super) fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.port.kernel()
    }

    /// Moves the branch to the last commit.
    pub(super) fn push(&self) {
        self.kernel().model.repository.push();
        (self.wake_loops)();
    }

    fn start_loops(&mut self) {
        let path = self.kernel().model.repository.path().to_owned();
        let config = ReconcilerConfig {
            poll: Duration::from_secs(3600),
            ..ReconcilerConfig::dev(path.clone())
        };
        let (port, hooks) = (self.port.clone(), self.hooks.clone());
        let hooks = move |source: &str| {
            let (port, source) = (port.clone(), source.to_owned());
            let has_applied =
                move |it: &Revision| port.kernel().cluster.state.has_applied(&source, it);
            ReconcilerHooks {
                has_applied: Arc::new(has_applied),
                ..hooks.clone()
            }
        };
        let port: Arc<dyn KernelPort> = Arc::new(self.port.clone());
        let never = std::future::pending();
        let root = run_reconciler(config.clone(), Arc::clone(&port), hooks(ROOT), never);
        self.loops.spawn(async { root.await.unwrap() });

        let mut states = self.kernel().states.subscribe();
        let (declared, receiver) = watch::channel(declarations(&states.borrow()));
        self.loops.spawn(async move {
            while states.changed().await.is_ok() {
                let all = declarations(&states.borrow_and_update());
                declared.send_if_modified(|known| std::mem::replace(known, all) != *known);
            }
        });
        let context = SupervisorContext {
            directories: RemoteDirectories {
                mirrors: path.join("mirrors"),
                credentials: path.join("credentials").into(),
                secrets: None,
            },
            local: Some(config),
            port: Arc::new(move || Arc::clone(&port)),
            hooks: Arc::new(hooks),
            on_fetch: Arc::new(|_| Box::new(|_| {})),
        };
        self.loops.spawn(run_sources(context, receiver));
    }

    /// Drops everything that is not replicated, and the schedulers' instances.
    pub(super) async fn stop(&mut self) {
        self.kernel().requests_left = Some(0);
        self.loops.shutdown().await;
        // Lets the tasks that the loops own end too.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut kernel = self.kernel();
        kernel.cluster.restart();
        if let Err(error) = kernel.cluster.check() {
            kernel.model.fail("state", error.to_string());
        }
    }

    /// Starts a new leader from a snapshot.
    async fn change_leader(&mut self) {
        self.stop().await;
        {
            let mut kernel = self.kernel();
            let mut decoder = SnapshotDecoder::default();
            for chunk in chunks(&kernel.cluster.state) {
                decoder.add(&chunk.unwrap()).unwrap();
            }
            kernel.cluster.state = decoder.finish().unwrap();
            kernel.states = watch::Sender::new(kernel.cluster.state.clone());
            kernel.requests_left = None;
            let now = kernel.now();
            kernel.model.leader_changed(now);
        }
        self.start_loops();
    }

    /// Runs the cluster for this many seconds, or until a property is violated.
    pub(super) async fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            if self.kernel().requests_left == Some(0) {
                self.change_leader().await;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            if let Some(ended) = self.loops.try_join_next() {
                panic!("a loop of the leader ended: {ended:?}");
            }
            let mut kernel = self.kernel();
            let now = kernel.now();
            kernel.schedule();
            kernel.run_agents();
            kernel.schedule();
            kernel.model.check_progress(now);
            if kernel.model.violation.is_some() {
                return;
            }
        }
    }
}

fn agent() -> AgentDescription {
    let capabilities = Capability::ALL.iter().map(Capability::advertised);
    let volumes = (VOLUMES_ATTRIBUTE.to_owned(), "bind".to_owned());
    let size = quantity::Bytes(1 << 40);
    AgentDescription {
        name: "node".to_owned(),
        address: "127.0.0.1".to_owned(),
        resources: Resources::new(MilliCpus(100_000), size, size),
        devices: Devices::new(),
        ports: PortRange {
            first: 20000,
            last: 20999,
        },
        attributes: capabilities.chain([volumes]).collect(),
        pid: 1,
        version: "0.1.0".to_owned(),
    }
}
