//! The task state machine, from staging to exit: it takes events and returns effects.

mod exit;
mod hooks;
mod report;
mod restart;
mod shutdown;

use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::restart::Restarts;
use kelson_model::task::{Exit, ExitCause, TaskState, TaskStatus};
use kelson_model::time::WallTime;

pub use self::restart::RestartState;
use crate::boot_time::BootTime;
use crate::effect::{CheckKind, Effect, Input, StopCheckpoint, TaskCheckpoint};
use crate::health_state::{ProbeSchedule, ProbeTiming};

/// A shim that has not reported its program this long after being spawned is killed.
const START_TIMEOUT: Millis = Millis(60_000);
/// The interval between attempts to kill a task that has not exited.
const KILL_RETRY_INTERVAL: Millis = Millis(2000);
/// The stop reason of a fenced task.
const FENCED: &str = "fenced: its agent's lease expired";

/// The parts of a task's specification that the state machine needs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskSettings {
    /// The signal that asks it to stop.
    pub stop_signal: i32,
    /// The grace period before SIGKILL.
    pub stop_grace: Millis,
    /// The longest wait for its connections before the signal; 0 for none.
    pub stop_drain: Millis,
    /// Without a health check, a running task is healthy.
    pub health: Option<ProbeTiming>,
    /// Without a readiness check, readiness follows health.
    pub readiness: Option<ProbeTiming>,
    /// Whether it has a post-start hook.
    pub has_post_start: bool,
    /// Whether it has a pre-stop hook.
    pub has_pre_stop: bool,
    /// A human-readable note on what this agent does not enforce.
    pub isolation: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// Adopted without a shim; its remaining processes are being killed.
    Orphaned,
    Preparing,
    /// It is in the start queue.
    Queued,
    Launching {
        deadline: BootTime,
    },
    /// An init step runs, for as long as it takes.
    Initializing(String),
    Running,
    /// It is no longer ready, and has not been signalled yet.
    Draining {
        until: BootTime,
    },
    Stopping {
        kill_at: BootTime,
    },
    Terminated {
        state: TaskState,
        exit: Exit,
    },
}

/// A jitter seed that is unique to one check of one task.
fn seed(id: TaskId, which: CheckKind) -> u64 {
    let which = match which {
        CheckKind::Health => 0,
        CheckKind::Readiness => 1,
    };
    id.0.wrapping_mul(2).wrapping_add(which)
}

/// The state machine of one task.
///
/// *Flow*: [`Task::new`] or an `adopt_*` function, then [`apply`](Self::apply) for each event, with
/// an [`Input::Tick`] at [`next_wake`](Self::next_wake).
///
/// *Guarantees*: a terminal state is final and reported once; without a restart policy, the shim is
/// started at most once; nothing restarts after a stop; a program that was stopped is `Killed` (or
/// `Lost`), whatever its exit status.
///
/// *Caveats*: without a restart policy, an unhealthy task runs until its scheduler stops it.
#[derive(Debug, Clone)]
pub struct Task {
    id: TaskId,
    settings: TaskSettings,
    phase: Phase,
    pid: Option<u32>,
    started_at: Option<WallTime>,
    stop: Option<String>,
    /// The cause of `stop`, unless the kernel requested it.
    stop_cause: Option<ExitCause>,
    /// Until this time, an exit is attributed to the previous agent's interrupted shutdown.
    interrupted_stop_deadline: Option<BootTime>,
    start_timed_out: bool,
    is_forgotten: bool,
    is_cleaned: bool,
    running_since: Option<BootTime>,
    health: Option<ProbeSchedule>,
    readiness: Option<ProbeSchedule>,
    hooks: hooks::Hooks,
    /// The agent's current status message for the task.
    status_message: String,
    role_failure: String,
    warning: String,
    last_reported: Option<TaskStatus>,
    last_checkpoint: TaskCheckpoint,
    /// The number of first probe results to await before reporting a status.
    pending_first_probes: usize,
    /// Present while it may restart in place.
    restart: Option<RestartState>,
    saved_restart: Option<RestartState>,
    /// The restarts that have begun. Its last status may be the only one that the kernel receives.
    past_restarts: Option<Restarts>,
    /// Whether its main program has ever started.
    has_run: bool,
    /// Whether this run lost its shim while the agent was down, as in a reboot.
    was_orphaned: bool,
}

/// A running task found after an agent restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptedTask {
    /// Its process id.
    pub pid: u32,
    /// The wall-clock start time, for display.
    pub at: WallTime,
    /// The monotonic start time, for deadlines.
    pub started: BootTime,
    /// The previous agent's checkpoint, if any.
    pub checkpoint: Option<TaskCheckpoint>,
}

impl Task {
    /// A task that the kernel has just assigned.
    pub fn new(id: TaskId, settings: TaskSettings) -> (Self, Vec<Effect>) {
        let mut task = Self::with_phase(id, settings, Phase::Preparing);
        let mut effects = vec![Effect::Prepare];
        task.emit_status(&mut effects);
        (task, effects)
    }

    /// Adopts a running task whose shim is alive. Check states are restored, and a stop in progress
    /// continues.
    pub fn adopt_running(
        id: TaskId,
        settings: TaskSettings,
        found: AdoptedTask,
        now: BootTime,
    ) -> (Self, Vec<Effect>) {
        let mut task = Self::with_phase(id, settings, Phase::Running);
        let checkpoint = found.checkpoint.unwrap_or_default();
        let mut effects = Vec::new();
        (task.pid, task.started_at) = (Some(found.pid), Some(found.at));
        task.running_since = Some(found.started);
        let adopt = |timing: Option<ProbeTiming>, which, known| {
            timing.map(|timing| {
                ProbeSchedule::adopt(timing, found.started, seed(id, which), known, now)
            })
        };
        task.health = adopt(task.settings.health, CheckKind::Health, checkpoint.health);
        task.readiness = adopt(
            task.settings.readiness,
            CheckKind::Readiness,
            checkpoint.readiness,
        );
        task.pending_first_probes =
            usize::from(task.health.is_some() && checkpoint.health.is_none())
                + usize::from(task.readiness.is_some() && checkpoint.readiness.is_none());
        if let Some(stop) = checkpoint.stop {
            task.stop_cause = stop.cause;
            // The previous agent signalled the task only because it was shutting down. The task
            // keeps running, and an exit after that grace period counts as its own.
            if stop.cause == Some(ExitCause::AgentEnds) {
                task.interrupted_stop_deadline = Some(stop.kill_at);
            } else {
                task.phase = match stop.drain_until {
                    Some(until) => Phase::Draining { until },
                    None => Phase::Stopping {
                        kill_at: stop.kill_at,
                    },
                };
                effects.extend(stop.drain_until.map(|_| Effect::Drain));
                task.stop = Some(stop.reason);
            }
        }
        task.hooks.is_post_start_done = checkpoint.is_post_start_done;
        task.hooks.is_in_pre_stop = checkpoint.is_in_pre_stop && task.stop.is_some();
        task.run_hook(now, &mut effects);
        task.last_checkpoint = task.checkpoint();
        task.emit_status(&mut effects);
        (task, effects)
    }

    /// A task of an earlier run of the agent that is in an init step. A stop continues.
    pub fn adopt_initializing(
        id: TaskId,
        settings: TaskSettings,
        step: String,
        stop: Option<StopCheckpoint>,
    ) -> (Self, Vec<Effect>) {
        let (mut task, mut effects) = (
            Self::with_phase(id, settings, Phase::Initializing(step)),
            Vec::new(),
        );
        if let Some(StopCheckpoint {
            reason,
            kill_at,
            cause,
            drain_until: _,
        }) = stop
        {
            (task.phase, task.stop, task.stop_cause) =
                (Phase::Stopping { kill_at }, Some(reason), cause);
        }
        task.last_checkpoint = task.checkpoint();
        task.emit_status(&mut effects);
        (task, effects)
    }

    /// Adopts a task that has no shim. No status is reported until [`Input::SupervisorDied`]
    /// confirms that its remaining processes were killed.
    pub fn adopt_orphaned(id: TaskId, settings: TaskSettings) -> Self {
        Self::with_phase(id, settings, Phase::Orphaned)
    }

    /// Creates a task that has already terminated or cannot be run.
    pub fn adopt_terminated(
        id: TaskId,
        settings: TaskSettings,
        input: Input,
        now: BootTime,
    ) -> (Self, Vec<Effect>) {
        Self::adopt_exited(id, settings, input, None, now)
    }

    /// Adopts a task that exited while the agent was down, with the checkpointed stop, if any.
    pub fn adopt_exited(
        id: TaskId,
        settings: TaskSettings,
        input: Input,
        stop: Option<StopCheckpoint>,
        now: BootTime,
    ) -> (Self, Vec<Effect>) {
        let mut task = Self::with_phase(id, settings, Phase::Preparing);
        if let Some(stop) = stop {
            task.stop = Some(stop.reason);
            task.stop_cause = stop.cause;
        }
        let effects = task.apply(now, input);
        (task, effects)
    }

    /// Creates a lost task for an ID that the kernel refers to but this agent does not have.
    pub fn unknown(id: TaskId) -> (Self, Vec<Effect>) {
        let reason = "the agent does not have this task".to_owned();
        Self::adopt_terminated(
            id,
            TaskSettings::default(),
            Input::SupervisorDied {
                reason,
                cause: ExitCause::NotThere,
            },
            BootTime(0),
        )
    }

    fn with_phase(id: TaskId, settings: TaskSettings, phase: Phase) -> Self {
        Self {
            id,
            settings,
            restart: None,
            saved_restart: None,
            past_restarts: None,
            has_run: phase == Phase::Running,
            was_orphaned: phase == Phase::Orphaned,
            phase,
            pid: None,
            started_at: None,
            stop: None,
            stop_cause: None,
            interrupted_stop_deadline: None,
            start_timed_out: false,
            is_forgotten: false,
            is_cleaned: false,
            running_since: None,
            health: None,
            readiness: None,
            hooks: hooks::Hooks::default(),
            status_message: String::new(),
            role_failure: String::new(),
            warning: String::new(),
            last_reported: None,
            last_checkpoint: TaskCheckpoint::default(),
            pending_first_probes: 0,
        }
    }

    /// Replaces the settings before a start, once its image has supplied the checks.
    pub fn set_settings(&mut self, settings: TaskSettings) {
        self.settings = settings;
    }

    /// The task's ID.
    pub fn id(&self) -> TaskId {
        self.id
    }

    /// The task's current state.
    pub fn state(&self) -> TaskState {
        match &self.phase {
            Phase::Orphaned => TaskState::Stopping,
            Phase::Preparing | Phase::Queued | Phase::Launching { .. } | Phase::Initializing(_) => {
                TaskState::Starting
            }
            Phase::Running => TaskState::Running,
            Phase::Draining { .. } | Phase::Stopping { .. } => TaskState::Stopping,
            Phase::Terminated { .. } if self.is_restart_pending() => TaskState::Starting,
            Phase::Terminated { state, .. } => *state,
        }
    }

    /// The process id of the program, once it has run; absent between two runs.
    pub fn pid(&self) -> Option<u32> {
        self.pid.filter(|_| self.state() != TaskState::Starting)
    }

    /// Whether its main program has ever started, so that a preparation is for a restart.
    pub fn has_run(&self) -> bool {
        self.has_run
    }

    /// When the next [`Input::Tick`] is due, if any.
    pub fn next_wake(&self) -> Option<BootTime> {
        match &self.phase {
            Phase::Orphaned | Phase::Preparing | Phase::Queued | Phase::Initializing(_) => None,
            Phase::Terminated { .. } => self.restart.as_ref()?.due(),
            Phase::Launching { deadline } => Some(*deadline),
            Phase::Draining { until } => Some(*until),
            Phase::Stopping { kill_at } => Some(*kill_at),
            Phase::Running => {
                let health = self.health.as_ref().and_then(ProbeSchedule::next);
                let readiness = self.readiness.as_ref().and_then(ProbeSchedule::next);
                health.into_iter().chain(readiness).min()
            }
        }
    }

    /// Applies an event and returns the effects to perform, in order.
    pub fn apply(&mut self, now: BootTime, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        let (_, healthy_since) = self.health_now();
        if input.is_stop() {
            self.restart = None;
        }
        match input {
            Input::RestartPolicy(policy) => self.set_restart_policy(policy),
            Input::UpstreamReachable => self.upstream_reachable(&mut effects),
            Input::Evict { message } => self.evict(now, &message, &mut effects),
            Input::Prepared => self.prepared(&mut effects),
            Input::PrepareFailed { reason, cause } => {
                self.never_started(&reason, cause, Vec::new());
            }
            Input::ShimSpawned => self.spawned(now),
            Input::Initializing(step) => self.initializing(now, step, &mut effects),
            Input::Started { pid, at } => self.started(now, pid, at, &mut effects),
            Input::Exited(mut ending) => {
                if self
                    .interrupted_stop_deadline
                    .is_some_and(|until| until < now)
                    && self.stop.is_none()
                {
                    ending.by_agent = ending.is_fenced;
                    self.stop_cause = None;
                }
                if ending.is_fenced && self.stop.is_none() {
                    self.stop = Some(FENCED.to_owned());
                    self.stop_cause = Some(ExitCause::Fenced);
                }
                self.exited(&ending);
            }
            Input::SupervisorDied { reason, cause } => self.supervisor_died(reason, cause),
            Input::Stop { reason } => {
                if self.stop.is_none() {
                    self.stop_cause = None;
                }
                self.stop(now, reason, &mut effects);
            }
            Input::AgentShutdown => {
                // A stop that the kernel already requested keeps its cause.
                if self.stop.is_none() {
                    self.stop_cause = Some(ExitCause::AgentEnds);
                }
                self.stop(now, "the agent is shutting down".to_owned(), &mut effects);
            }
            Input::Drained => {
                if matches!(self.phase, Phase::Draining { .. }) {
                    self.signal(now, &mut effects);
                }
            }
            Input::Forget => self.forget(now, &mut effects),
            Input::Probed { which, result } => self.probed(now, which, result),
            Input::HookEnded(which, result) => self.hook_ended(which, result.err(), &mut effects),
            Input::Isolation(note) => self.settings.isolation = note,
            Input::StatusMessage(status_message) => self.status_message = status_message,
            Input::RoleFailure(failure) => self.role_failure = failure,
            Input::Warning(warning) => self.warning = warning,
            Input::Tick => self.tick(now, &mut effects),
        }
        self.advance_restart(now, healthy_since, &mut effects);
        self.save_checkpoint(&mut effects);
        self.emit_status(&mut effects);
        if self.is_forgotten && !self.is_cleaned && matches!(self.phase, Phase::Terminated { .. }) {
            self.is_cleaned = true;
            effects.push(Effect::Cleanup);
        }
        effects
    }

    fn prepared(&mut self, effects: &mut Vec<Effect>) {
        if self.phase != Phase::Preparing {
            return;
        }
        if self.stop.is_some() {
            self.never_started("it was stopped before it was started", None, Vec::new());
            return;
        }
        if self.has_run && self.restart.is_none() {
            self.never_started("it may no longer restart in place", None, Vec::new());
            return;
        }
        self.phase = Phase::Queued;
        self.status_message.clear();
        self.role_failure.clear();
        effects.push(Effect::StartShim);
    }

    /// Begins the start timeout. Time spent in the queue does not count.
    fn spawned(&mut self, now: BootTime) {
        if self.phase == Phase::Queued {
            self.phase = Phase::Launching {
                deadline: now.after(START_TIMEOUT),
            };
        }
    }

    fn is_launching(&self) -> bool {
        matches!(
            self.phase,
            Phase::Queued | Phase::Launching { .. } | Phase::Initializing(_)
        )
    }

    fn initializing(&mut self, now: BootTime, step: String, effects: &mut Vec<Effect>) {
        if !self.is_launching() {
            return;
        }
        self.phase = Phase::Initializing(step);
        if let Some(reason) = self.stop.clone() {
            self.stop(now, reason, effects);
        }
    }

    fn started(&mut self, now: BootTime, pid: u32, at: WallTime, effects: &mut Vec<Effect>) {
        if !self.is_launching() {
            return;
        }
        self.enter_running(pid, at, now);
        if let Some(reason) = self.stop.clone() {
            self.stop(now, reason, effects);
        } else {
            self.run_hook(now, effects);
            self.probe(now, effects);
        }
    }

    fn enter_running(&mut self, pid: u32, at: WallTime, now: BootTime) {
        self.pid = Some(pid);
        self.has_run = true;
        self.started_at = Some(at);
        self.running_since = Some(now);
        self.phase = Phase::Running;
        let schedule = |timing: Option<ProbeTiming>, which| {
            timing.map(|timing| ProbeSchedule::new(timing, now, seed(self.id, which)))
        };
        let (health, readiness) = (self.settings.health, self.settings.readiness);
        self.health = schedule(health, CheckKind::Health);
        self.readiness = schedule(readiness, CheckKind::Readiness);
        self.last_checkpoint = self.checkpoint();
    }

    /// Kills a forgotten task without a grace period, and retries until it is gone.
    fn forget(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        self.is_forgotten = true;
        if !matches!(self.phase, Phase::Terminated { .. }) {
            self.stop.get_or_insert_with(|| "forgotten".to_owned());
        }
        let again = now.after(KILL_RETRY_INTERVAL);
        match &mut self.phase {
            Phase::Running | Phase::Initializing(_) | Phase::Draining { .. } => {
                self.phase = Phase::Stopping { kill_at: again };
                // Checkpoint first, so that a restarted agent keeps killing it.
                self.save_checkpoint(effects);
                effects.push(Effect::KillAll);
            }
            Phase::Stopping { kill_at } => {
                *kill_at = again.min(*kill_at);
                effects.push(Effect::KillAll);
            }
            Phase::Queued | Phase::Launching { .. } => effects.push(Effect::KillAll),
            Phase::Orphaned | Phase::Preparing | Phase::Terminated { .. } => {}
        }
    }

    fn tick(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        match &mut self.phase {
            Phase::Launching { deadline } if *deadline <= now => {
                *deadline = now.after(KILL_RETRY_INTERVAL);
                self.start_timed_out = true;
                effects.push(Effect::KillAll);
            }
            Phase::Stopping { kill_at } if *kill_at <= now => {
                *kill_at = now.after(KILL_RETRY_INTERVAL);
                effects.push(Effect::KillAll);
            }
            Phase::Draining { until } if *until <= now => self.signal(now, effects),
            Phase::Running => self.probe(now, effects),
            Phase::Orphaned
            | Phase::Draining { .. }
            | Phase::Initializing(_)
            | Phase::Preparing
            | Phase::Queued
            | Phase::Launching { .. }
            | Phase::Stopping { .. }
            | Phase::Terminated { .. } => {}
        }
    }

    fn probe(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        if self.health.as_mut().is_some_and(|check| check.due(now)) {
            effects.push(Effect::Probe(CheckKind::Health));
        }
        if self.readiness.as_mut().is_some_and(|check| check.due(now)) {
            effects.push(Effect::Probe(CheckKind::Readiness));
        }
    }

    fn probed(&mut self, now: BootTime, which: CheckKind, result: Result<(), String>) {
        if let Some(health) = &mut self.health {
            health.follow(self.readiness.as_ref());
        }
        let check = match which {
            CheckKind::Health => self.health.as_mut(),
            CheckKind::Readiness => self.readiness.as_mut(),
        };
        self.pending_first_probes = self.pending_first_probes.saturating_sub(1);
        if let (Phase::Running, Some(check)) = (&self.phase, check) {
            check.record_result(now, result);
        }
    }

    fn checkpoint(&self) -> TaskCheckpoint {
        let deadlines = if let Phase::Draining { until } = self.phase {
            Some((Some(until), until.after(self.grace())))
        } else if let Phase::Stopping { kill_at } = self.phase {
            Some((None, kill_at))
        } else {
            None
        };
        let stop = deadlines.zip(self.stop.clone());
        let stop = stop.map(|((drain_until, kill_at), reason)| StopCheckpoint {
            reason,
            kill_at,
            cause: self.stop_cause,
            drain_until,
        });
        TaskCheckpoint {
            health: self.health.as_ref().map(ProbeSchedule::checkpoint),
            readiness: self.readiness.as_ref().map(ProbeSchedule::checkpoint),
            is_post_start_done: self.hooks.is_post_start_done,
            is_in_pre_stop: self.hooks.is_in_pre_stop,
            stop,
        }
    }

    /// Emits a checkpoint if the state that a restarted agent needs has changed.
    fn save_checkpoint(&mut self, effects: &mut Vec<Effect>) {
        if !matches!(
            self.phase,
            Phase::Running | Phase::Draining { .. } | Phase::Stopping { .. }
        ) {
            return;
        }
        let mut checkpoint = self.checkpoint();
        if let (Some(stop), Some(last_checkpoint)) =
            (&mut checkpoint.stop, &self.last_checkpoint.stop)
            && last_checkpoint.drain_until.is_none()
        {
            // A kill retry needs no new checkpoint: the grace period has already ended.
            stop.kill_at = last_checkpoint.kill_at;
        }
        if checkpoint != self.last_checkpoint {
            self.last_checkpoint = checkpoint.clone();
            effects.push(Effect::Checkpoint(checkpoint));
        }
    }
}
