//! The event loop that owns all of the agent's tasks.
//!
//! *Flow*: orders, acknowledgements, shim reports, probe results and timers arrive as messages. The
//! task's state machine returns effects, and slow ones run in spawned futures that answer with a
//! message. After each message, pending updates are passed to the session, as far as it has
//! capacity.
//!
//! *Guarantees*: no task directory is deleted before the kernel has recorded the exit. All spawned
//! futures stop with the loop; shims do not.

mod adoption;
mod connection_drain;
mod duplicates;
mod effects;
mod eviction;
mod groups;
mod hooks;
mod restarts;
mod roles;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_agent_core::{
    Assignments, Batch, BootTime, CheckKind, Decision, Effect, Input, LaunchPlan, Order, Task,
    TaskOrder, TaskSettings, UpdateQueue,
};
use kelson_model::id::TaskId;
use kelson_model::task::TaskState;
use kelson_model::task_security::RUNS_AS_ROOT;
use kelson_model::template::SandboxLevel;
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1::{self, AgentMessage, agent_message};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use volumes::{VolumeScan, VolumeTracker};

pub(crate) use self::eviction::LiveTask;
use crate::clock;
use crate::config::ShutdownMode;
use crate::drift::{DriftObservation, DriftTracker};
use crate::driver::TaskAccess;
use crate::health::Prober;
use crate::isolation::TaskCgroups;
use crate::launch::{Launcher, prepare_failure};
use crate::program_drift::ProgramBaseline;
use crate::record::Spec;
use crate::task_messages::TaskMessages;
use crate::unknown_tasks::UnknownTasks;

/// The interval between drift checks.
const DRIFT_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of statuses in one message.
const MAX_STATUSES_PER_MESSAGE: usize = 512;
/// How long a shutdown waits for the kernel to acknowledge the last exit.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The retry delay when the session's queue is full.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(20);

/// An event for the loop, other than an input to a task's state machine.
#[derive(Debug)]
pub(crate) enum SupervisorEvent {
    /// A session was established; updates go to this channel.
    SessionUp(mpsc::Sender<AgentMessage>),
    /// The session was closed.
    SessionDown,
    /// The kernel's orders.
    Orders(Batch),
    /// The kernel's acknowledgements of statuses.
    Acks(Vec<(TaskId, u64)>),
    /// A task has sent or consumed a message.
    MailboxChanged(TaskId),
    /// The kernel's acknowledgements of task messages.
    MessageAcks(v1::WordAcks),
    /// Messages from schedulers to tasks.
    SchedulerMessages(Vec<v1::Told>),
    /// The cgroups of a task that is prepared.
    Groups(TaskId, TaskCgroups),
    /// A role check has a new result.
    Role(TaskId),
    /// The results of a drift check.
    Drift(Vec<DriftObservation>),
    /// A task's remaining files were deleted.
    Deleted(TaskId),
    /// A volume may be gone.
    Volumes,
    /// The kernel wants these to be deleted.
    DeleteVolumes(Vec<VolumeLabel>),
    /// The result of a scan of the volumes.
    VolumesScanned(VolumeScan),
    /// The volumes of a task were measured.
    VolumesMeasured(TaskId, Vec<u64>),
    /// Asks for access to the volumes.
    Launcher(oneshot::Sender<Arc<Launcher>>),
    /// Asks for the tasks that have not terminated.
    ListTasks(oneshot::Sender<Vec<LiveTask>>),
    /// Stops a task quickly, deletes its scratch space, and reports it as failed.
    Evict { task: TaskId, message: String },
    /// Replaces the warning in a task's status.
    Warn(TaskId, String),
    /// The agent is shutting down.
    Shutdown(ShutdownMode),
}

struct TaskEntry {
    machine: Task,
    order: Option<TaskOrder>,
    plan: Option<Arc<LaunchPlan>>,
    baseline: Arc<ProgramBaseline>,
    groups: TaskCgroups,
    is_omitted: bool,
    /// Notified when the task is stopped, which cancels the fetching of its files.
    cancel: Arc<Notify>,
}

pub(crate) struct Supervisor {
    launcher: Arc<Launcher>,
    host: String,
    path: String,
    isolation: String,
    boot_id: String,
    assignments: Assignments,
    queue: UpdateQueue,
    tasks: BTreeMap<TaskId, TaskEntry>,
    drift: DriftTracker,
    unknown_tasks: UnknownTasks,
    /// Tasks that wait for their slot or their group, and when they were assigned.
    deferred: BTreeMap<TaskId, BootTime>,
    volumes: VolumeTracker,
    messages: TaskMessages,
    roles: roles::Roles,
    is_comparing: bool,
    /// Tasks whose program had exited at the last check, without a report from the shim.
    unreported: BTreeSet<TaskId>,
    prober: Arc<Prober>,
    /// Operations in flight for a task, aborted when it terminates.
    probes: BTreeMap<(TaskId, CheckKind), AbortHandle>,
    kills: BTreeMap<TaskId, AbortHandle>,
    hooks: BTreeMap<TaskId, AbortHandle>,
    drains: BTreeMap<TaskId, AbortHandle>,
    links: tokio::sync::watch::Receiver<Option<crate::proxy::Link>>,
    session: Option<mpsc::Sender<AgentMessage>>,
    stopping_since: Option<Instant>,
    work: JoinSet<()>,
    inputs: mpsc::Sender<(TaskId, Input)>,
    notices: mpsc::Sender<SupervisorEvent>,
    incoming_inputs: mpsc::Receiver<(TaskId, Input)>,
    incoming_notices: mpsc::Receiver<SupervisorEvent>,
}

impl Supervisor {
    /// Creates a supervisor without tasks, and the sender for its events.
    pub(crate) fn new(
        launcher: Arc<Launcher>,
        host: String,
        role_port: u16,
        incarnation: u64,
        links: tokio::sync::watch::Receiver<Option<crate::proxy::Link>>,
    ) -> (Self, mpsc::Sender<SupervisorEvent>) {
        let (inputs, incoming_inputs) = mpsc::channel(1024);
        let (notices, incoming_notices) = mpsc::channel(1024);
        let prober = Prober::new(launcher.layout.clone(), host.clone());
        let unknown_tasks = UnknownTasks::load(launcher.layout.root());
        let messages = TaskMessages::load(&launcher.layout, notices.clone());
        let this = Self {
            isolation: launcher.isolation.unenforced_summary(),
            path: launcher.dependencies.host().task_path(),
            launcher,
            host,
            boot_id: kelson_shim::proc::boot_id(),
            assignments: Assignments::new(),
            queue: UpdateQueue::new(incarnation),
            tasks: BTreeMap::new(),
            drift: DriftTracker::default(),
            unknown_tasks,
            deferred: BTreeMap::new(),
            volumes: VolumeTracker::default(),
            messages,
            roles: roles::Roles::new(role_port),
            is_comparing: false,
            unreported: BTreeSet::new(),
            prober: Arc::new(prober),
            probes: BTreeMap::new(),
            kills: BTreeMap::new(),
            hooks: BTreeMap::new(),
            drains: BTreeMap::new(),
            links,
            session: None,
            stopping_since: None,
            work: JoinSet::new(),
            inputs,
            notices: notices.clone(),
            incoming_inputs,
            incoming_notices,
        };
        (this, notices)
    }

    fn plan(&self, order: &TaskOrder) -> Result<Arc<LaunchPlan>, String> {
        let home = self.launcher.layout.work(order.task);
        let socket = self.messages.socket(order);
        let is_private = crate::driver::has_network_namespace(order);
        let planned = order.plan_launch_on(
            if is_private { "0.0.0.0" } else { &self.host },
            &self.host,
            self.launcher.zone.as_deref(),
            &home.to_string_lossy(),
            &self.path,
            socket.as_ref().and_then(|socket| socket.to_str()),
        );
        planned
            .map(|it| self.with_image_checks(order, it))
            .map_err(|error| error.to_string())
    }

    fn program_baseline(
        &self,
        task: TaskId,
        plan: Option<&LaunchPlan>,
        launch: Option<&Spec>,
    ) -> Arc<ProgramBaseline> {
        let (layout, programs) = (&self.launcher.layout, &self.launcher.programs);
        let (plan, launch) = (plan.map(|it| &it.main), launch.map(|it| &it.main));
        let of = |plan| ProgramBaseline::new(layout.task(task), plan, launch, programs);
        Arc::new(plan.map(of).unwrap_or_default())
    }

    fn settings(&self, order: &TaskOrder, plan: Option<&Arc<LaunchPlan>>) -> TaskSettings {
        TaskSettings {
            stop_signal: plan.map_or(15, |plan| plan.stop_signal),
            stop_grace: order.template.stop.grace,
            stop_drain: self.drain_limit(order, None),
            health: plan
                .and_then(|plan| plan.health.as_ref())
                .map(|probe| probe.timing),
            readiness: plan
                .and_then(|plan| plan.readiness.as_ref())
                .map(|probe| probe.timing),
            has_post_start: order.template.run.post_start.is_some(),
            has_pre_stop: order.template.stop.pre_stop.is_some(),
            isolation: self.unenforced_limits(order),
        }
    }

    /// Describes the limits of this order that the agent does not enforce.
    fn unenforced_limits(&self, order: &TaskOrder) -> String {
        let disk = (order.template.resources.disk.0 > 0).then_some("disk: none");
        let is_root = || {
            TaskAccess::open(&self.launcher.layout, order.task).is_ok_and(|it| it.starts_as_root())
        };
        let parts = [
            Some(self.isolation.as_str()).filter(|line| !line.is_empty()),
            disk,
            self.launcher.drivers.for_order(order).unenforced(),
            self.launcher
                .has_exposed_ports(order)
                .then_some(crate::restricted_ports::UNENFORCED),
            (order.forbids_root && is_root()).then_some(RUNS_AS_ROOT),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// Runs until a shutdown is complete.
    pub(crate) async fn run(mut self) {
        self.purge_volumes();
        let mut compare = tokio::time::interval(DRIFT_INTERVAL);
        compare.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            self.resume_deferred();
            let is_blocked = self.flush();
            if self.is_shutdown_complete() {
                break;
            }
            let wake = self.next_wake(is_blocked);
            tokio::select! {
                biased;
                notice = self.incoming_notices.recv() => match notice {
                    Some(SupervisorEvent::Shutdown(ShutdownMode::LeaveTasks)) | None => break,
                    Some(notice) => self.handle_event(notice),
                },
                input = self.incoming_inputs.recv() => {
                    if let Some((task, input)) = input {
                        self.handle_input(task, input);
                    }
                }
                () = sleep_until(wake) => self.tick(),
                _ = compare.tick() => {
                    self.check_drift();
                    self.maintain_volumes();
                }
                Some(_) = self.work.join_next(), if !self.work.is_empty() => {}
            }
        }
        self.work.abort_all();
    }

    fn next_wake(&self, is_blocked: bool) -> Option<tokio::time::Instant> {
        let tasks = self
            .tasks
            .values()
            .filter_map(|entry| entry.machine.next_wake())
            .min();
        let wake = tasks.and_then(clock::to_instant);
        let soon = tokio::time::Instant::now() + FLUSH_RETRY_DELAY;
        let needs_polling = is_blocked || self.stopping_since.is_some();
        if needs_polling {
            Some(wake.map_or(soon, |wake| wake.min(soon)))
        } else {
            wake
        }
    }

    fn is_shutdown_complete(&self) -> bool {
        let Some(since) = self.stopping_since else {
            return false;
        };
        let is_terminal = |entry: &TaskEntry| entry.machine.state().is_terminal();
        if !self.tasks.values().all(is_terminal) {
            return false;
        }
        let is_flushed = self.queue.pending() == 0 && self.messages.is_flushed();
        let is_flushed = is_flushed || self.session.is_none();
        is_flushed || since.elapsed() > SHUTDOWN_FLUSH_TIMEOUT
    }

    fn tick(&mut self) {
        let now = clock::now();
        let due: Vec<TaskId> = self
            .tasks
            .iter()
            .filter(|(_, entry)| entry.machine.next_wake().is_some_and(|at| at <= now))
            .map(|(task, _)| *task)
            .collect();
        for task in due {
            self.handle_input(task, Input::Tick);
        }
        let is_terminal = self
            .tasks
            .values()
            .all(|entry| entry.machine.state().is_terminal());
        if !is_terminal && self.stopping_since.is_some() {
            // The flush timeout starts when the last task has exited.
            self.stopping_since = Some(Instant::now());
        }
    }

    fn handle_event(&mut self, notice: SupervisorEvent) {
        match notice {
            SupervisorEvent::SessionUp(session) => {
                self.queue.resend_all();
                self.unknown_tasks.await_list();
                self.drift.resend_open();
                self.request_volume_report();
                self.messages.resend();
                self.roles.resend();
                self.session = Some(session);
            }
            SupervisorEvent::Role(task) => self.handle_role_result(task),
            SupervisorEvent::SessionDown => self.session = None,
            SupervisorEvent::Orders(batch) => self.handle_orders(batch),
            SupervisorEvent::Acks(acks) => self.handle_acks(&acks),
            SupervisorEvent::MailboxChanged(task) => self.messages.mark_dirty(task),
            SupervisorEvent::MessageAcks(acks) => self.messages.acknowledge(acks),
            SupervisorEvent::SchedulerMessages(incoming) => self.messages.deliver(incoming),
            SupervisorEvent::Groups(task, groups) => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.groups = groups;
                }
            }
            SupervisorEvent::Drift(seen) => {
                self.is_comparing = false;
                let running = |one: &DriftObservation| {
                    self.tasks
                        .get(&one.task())
                        .is_some_and(|entry| !entry.machine.state().is_terminal())
                };
                let seen: Vec<DriftObservation> = seen.into_iter().filter(running).collect();
                self.kill_unreported(&seen);
                self.drift.record(seen);
            }
            SupervisorEvent::Deleted(task) => {
                self.tasks.remove(&task);
                self.unknown_tasks.remove(task);
                self.messages.close(task);
                self.roles.forget(task);
                self.kills.remove(&task);
                self.queue.forget(task);
            }
            SupervisorEvent::Volumes => self.request_volume_report(),
            SupervisorEvent::DeleteVolumes(volumes) => self.delete_volumes(volumes),
            SupervisorEvent::VolumesScanned(scan) => self.handle_volume_scan(scan),
            SupervisorEvent::VolumesMeasured(task, bytes) => self.handle_volume_usage(task, &bytes),
            SupervisorEvent::Launcher(reply) => drop(reply.send(Arc::clone(&self.launcher))),
            SupervisorEvent::ListTasks(reply) => drop(reply.send(self.live_tasks())),
            SupervisorEvent::Evict { task, message } => {
                self.handle_input(task, Input::Evict { message })
            }
            SupervisorEvent::Warn(task, text) => self.handle_input(task, Input::Warning(text)),
            SupervisorEvent::Shutdown(_) => {
                self.stopping_since = Some(Instant::now());
                self.send_leaving();
                let tasks: Vec<TaskId> = self.tasks.keys().copied().collect();
                for task in tasks {
                    self.handle_input(task, Input::AgentShutdown);
                }
            }
        }
    }

    /// Asks the kernel to assign no more tasks. Without a session, none can arrive anyway.
    fn send_leaving(&self) {
        let message =
            kelson_proto::v1::agent_message::Message::Leaving(kelson_proto::v1::Leaving {});
        if let Some(session) = &self.session
            && session
                .try_send(AgentMessage {
                    message: Some(message),
                })
                .is_err()
        {
            tracing::debug!("cannot send the shutdown notice: the session's queue is full");
        }
    }

    fn handle_orders(&mut self, mut batch: Batch) {
        if self.stopping_since.is_some() {
            return;
        }
        if self.launcher.isolates_by_default {
            for (_, _, order) in &mut batch.orders {
                if let Order::Run(order) = order
                    && !order.is_container()
                {
                    let sandbox = &mut order.template.run.sandbox;
                    sandbox.get_or_insert(SandboxLevel::Isolated);
                }
            }
        }
        if let Some(listed) = &batch.listed {
            self.unknown_tasks.apply_list(listed);
        }
        for decision in self.assignments.apply(batch) {
            match decision {
                Decision::Start(order) => self.start(*order),
                Decision::Update(order) => self.update(*order),
                Decision::Stop {
                    task,
                    reason,
                    default_drain,
                } => {
                    if let Some(default) = default_drain {
                        self.set_default_drain(task, default);
                    }
                    self.handle_input(task, Input::Stop { reason });
                }
                Decision::Refuse { task, reason } => {
                    let (machine, effects) = Task::adopt_terminated(
                        task,
                        TaskSettings::default(),
                        prepare_failure(reason),
                        clock::now(),
                    );
                    self.insert(task, machine, effects);
                }
                Decision::Unknown { task } => {
                    let (machine, effects) = Task::unknown(task);
                    self.assignments.adopt(task, 0);
                    self.insert(task, machine, effects);
                }
                Decision::Forget { task } => self.handle_input(task, Input::Forget),
                Decision::Omitted { task } => {
                    if let Some(entry) = self.tasks.get_mut(&task) {
                        entry.is_omitted = true;
                    }
                    if self.unknown_tasks.contains(task) {
                        // It runs until it exits or is stopped explicitly.
                        self.handle_input(task, Input::RestartPolicy(None));
                        self.forget_omitted(task);
                        continue;
                    }
                    let reason = "the kernel does not list it".to_owned();
                    self.handle_input(task, Input::Stop { reason });
                    self.forget_omitted(task);
                }
            }
        }
    }

    fn insert(&mut self, task: TaskId, machine: Task, effects: Vec<Effect>) {
        self.tasks.insert(
            task,
            TaskEntry {
                machine,
                order: None,
                plan: None,
                baseline: Arc::default(),
                groups: TaskCgroups::default(),
                is_omitted: false,
                cancel: Arc::default(),
            },
        );
        self.run_effects(task, effects);
    }

    fn start(&mut self, order: TaskOrder) {
        let (task, now) = (order.task, clock::now());
        tracing::info!(%task, name = order.name, namespace = order.namespace, "starting");
        let planned = self.check_volumes(&order).and_then(|()| self.plan(&order));
        let settings = self.settings(&order, planned.as_ref().ok());
        let (machine, effects) = match &planned {
            Ok(_) => {
                self.messages.open(&order);
                Task::new(task, settings)
            }
            Err(reason) => {
                Task::adopt_terminated(task, settings, prepare_failure(reason.clone()), now)
            }
        };
        let policy = order.restart.clone();
        let entry = TaskEntry {
            machine,
            order: Some(order),
            baseline: self.program_baseline(task, planned.as_deref().ok(), None),
            plan: planned.ok(),
            groups: TaskCgroups::default(),
            is_omitted: false,
            cancel: Arc::default(),
        };
        self.tasks.insert(task, entry);
        self.run_effects(task, effects);
        self.handle_input(task, Input::RestartPolicy(policy));
    }

    fn handle_acks(&mut self, acks: &[(TaskId, u64)]) {
        for (task, sequence) in acks {
            self.queue.acknowledge(*task, *sequence);
            self.forget_omitted(*task);
        }
    }

    /// Forgets a task that the kernel does not list, once its exit is acknowledged.
    fn forget_omitted(&mut self, task: TaskId) {
        let is_done = self.tasks.get(&task).is_some_and(|entry| {
            entry.is_omitted
                && entry.machine.state().is_terminal()
                && self.queue.is_acknowledged(task)
        });
        if is_done {
            self.assignments.forget(task);
            self.handle_input(task, Input::Forget);
        }
    }

    fn handle_input(&mut self, task: TaskId, input: Input) {
        if input == Input::Prepared {
            self.apply_image_checks(task);
        } else if matches!(input, Input::Started { .. }) {
            self.refresh_isolation(task);
        }
        let now = clock::now();
        let Some(entry) = self.tasks.get_mut(&task) else {
            return;
        };
        let is_stop = input.is_stop();
        if is_stop {
            entry.cancel.notify_one();
        }
        let effects = entry.machine.apply(now, input);
        self.run_effects(task, effects);
        if is_stop {
            self.cancel_deferred(task);
        }
    }

    /// The report of a task that the kernel does not know.
    fn describe_unknown_task(&self, task: TaskId) -> v1::Stranger {
        let order = self.tasks.get(&task).and_then(|entry| entry.order.as_ref());
        let name = order.map(|order| {
            let TaskOrder {
                name,
                kind,
                namespace,
                workload,
                ..
            } = order;
            format!("{name} of {kind} {namespace}/{workload}")
        });
        v1::Stranger {
            task: task.0,
            name: name.unwrap_or_default(),
            task_address: order
                .and_then(|it| Some(it.task_address?.to_string()))
                .unwrap_or_default(),
        }
    }

    /// Passes pending updates to the session, and returns whether its queue filled up.
    fn flush(&mut self) -> bool {
        let Some(session) = self.session.clone() else {
            return false;
        };
        loop {
            let permit = match session.try_reserve() {
                Ok(permit) => permit,
                Err(mpsc::error::TrySendError::Full(())) => return true,
                Err(mpsc::error::TrySendError::Closed(())) => {
                    self.session = None;
                    return false;
                }
            };
            let message = self.next_message();
            if message.is_none() {
                return false;
            }
            permit.send(AgentMessage { message });
        }
    }

    /// The next pending message for the kernel.
    fn next_message(&mut self) -> Option<agent_message::Message> {
        // The volume list goes first, because it omits volumes created after it. A restored kernel
        // takes it as the end of the inventory, so unmanaged tasks precede it.
        if self.unknown_tasks.are_reported()
            && let Some(volumes) = self.take_volume_report()
        {
            return Some(agent_message::Message::Volumes(volumes));
        }
        if let Some(messages) = self.messages.take_unsent() {
            return Some(agent_message::Message::Words(messages));
        }
        let is_flushed = |task| self.messages.is_task_flushed(task);
        let statuses = self
            .queue
            .take_unsent(clock::now(), MAX_STATUSES_PER_MESSAGE, is_flushed);
        if !statuses.is_empty() {
            return Some(agent_message::Message::Statuses(v1::StatusUpdates {
                statuses: statuses.iter().map(v1::TaskStatus::from).collect(),
            }));
        }
        if let Some(drift) = self.drift.pop_report() {
            return Some(agent_message::Message::Drift(drift));
        }
        let unknown_tasks = self.unknown_tasks.take_report()?;
        // The old cluster may have replaced these, so they do not show where a workload runs.
        let was_stopped = |task: &TaskId| {
            let state = self.tasks.get(task).map(|it| it.machine.state());
            matches!(state, Some(TaskState::Lost | TaskState::Killed))
        };
        let tasks = unknown_tasks.into_iter().filter(|task| !was_stopped(task));
        let tasks = tasks.map(|task| self.describe_unknown_task(task));
        Some(agent_message::Message::Strangers(v1::Strangers {
            tasks: tasks.collect(),
        }))
    }
}

async fn sleep_until(wake: Option<tokio::time::Instant>) {
    match wake {
        Some(wake) => tokio::time::sleep_until(wake).await,
        None => std::future::pending().await,
    }
}
