//! Builds a Service's status and the message that explains what it is waiting for.

use kelson_sdk::quantity::duration_text;
use kelson_sdk::{Backoff, Check, Health, Rollout, Status, Task, TaskState};

use crate::deadline::RolloutClock;
use crate::view::{SlotState, Start, TargetVersion, View};

/// The reason in a Service's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It is healthy.
    None,
    /// It is healthy, and the autoscaler has scaled it to zero.
    Idle,
    /// It is healthy, and the tasks of a scale-up are starting.
    ScalingUp,
    /// It is progressing.
    Waiting,
    /// Its tasks' ports are in use.
    PortsTaken,
    /// Its tasks' nodes cannot start them.
    MachineUnfit,
    /// It runs an older version than git asks for.
    RolledBack,
    /// A task keeps failing.
    CrashLoop,
    /// It has exceeded its progress deadline.
    ProgressDeadline,
    /// No agent has capacity for its tasks.
    NoOffers,
    /// A task keeps running because its successor cannot be placed.
    Unplaceable,
    /// Its specification cannot be read.
    BadSpecification,
}

impl Reason {
    /// The reason's name; empty if healthy.
    pub fn word(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Idle => "Idle",
            Self::ScalingUp => "ScalingUp",
            Self::Waiting => "Waiting",
            Self::PortsTaken => "PortsTaken",
            Self::MachineUnfit => "MachineUnfit",
            Self::RolledBack => "RolledBack",
            Self::CrashLoop => "CrashLoop",
            Self::ProgressDeadline => "ProgressDeadline",
            Self::NoOffers => "NoOffers",
            Self::Unplaceable => "Unplaceable",
            Self::BadSpecification => "BadSpecification",
        }
    }
}

/// The status of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceStatus {
    /// The observed generation.
    pub generation: u64,
    /// Its health.
    pub health: Health,
    /// The state of its rollout.
    pub rollout: Rollout,
    /// Why it is not healthy.
    pub reason: Reason,
    /// A one-sentence explanation.
    pub message: String,
}

impl From<ServiceStatus> for Status {
    fn from(status: ServiceStatus) -> Self {
        Self {
            generation: status.generation,
            health: status.health,
            rollout: status.rollout,
            reason: status.reason.word().to_owned(),
            message: status.message,
        }
    }
}

/// What a slot, and so the Service, waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waiting {
    /// A task to be started by its agent.
    ToStart(u32),
    /// A running task to become healthy.
    ToBeHealthy(u32),
    /// A healthy task to become ready.
    ToBeReady(u32),
    /// A working task to stay healthy for this many ms.
    ToStayHealthy(u32, u64),
    /// A task whose agent cannot be reached.
    ToBeReached(u32),
    /// A task to stop.
    ToStop(u32),
    /// The backoff after a failure: slot, attempts and exit description.
    ToTryAgain(u32, u32, String),
    /// A restart in place: slot and cause.
    ToRestart(u32, String),
    /// Offers for a new task.
    ForOffers(u32),
    /// Capacity on the agent with the slot's volumes.
    ForVolumeAgent(u32),
    /// An earlier slot of the rollout.
    ForItsTurn(u32),
}

impl Waiting {
    /// What a task that is not yet available is waiting for.
    pub(crate) fn for_task(task: &Task, is_reachable: bool, min_healthy: u64) -> Self {
        if !is_reachable {
            return Self::ToBeReached(task.slot);
        }
        match task.state {
            TaskState::Staging | TaskState::Starting | TaskState::Other(_) => {
                Self::ToStart(task.slot)
            }
            TaskState::Running if task.health != Check::Healthy || task.healthy_since.is_none() => {
                Self::ToBeHealthy(task.slot)
            }
            TaskState::Running if !task.is_ready => Self::ToBeReady(task.slot),
            TaskState::Running => Self::ToStayHealthy(task.slot, min_healthy),
            TaskState::Stopping
            | TaskState::Finished
            | TaskState::Failed
            | TaskState::Killed
            | TaskState::Lost => Self::ToStop(task.slot),
        }
    }

    /// The backoff after a failed task.
    pub(crate) fn after(ended: &Task, view: &View<'_>) -> Self {
        Self::ToTryAgain(ended.slot, failures(ended), describe_exit(ended, view))
    }

    /// As a clause: `waiting for web.1 to become ready`.
    pub fn text(&self, name: &str) -> String {
        match self {
            Self::ToStart(slot) => format!("waiting for {name}.{slot} to start"),
            Self::ToBeHealthy(slot) => format!("waiting for {name}.{slot} to become healthy"),
            Self::ToBeReady(slot) => format!("waiting for {name}.{slot} to become ready"),
            Self::ToStayHealthy(slot, ms) => format!(
                "waiting for {name}.{slot} to stay healthy for {}",
                duration_text(*ms)
            ),
            Self::ToBeReached(slot) => {
                format!("{name}.{slot} is on an agent that cannot be reached")
            }
            Self::ToStop(slot) => format!("waiting for {name}.{slot} to stop"),
            Self::ToTryAgain(slot, attempts, how) => {
                let times = if *attempts > 1 {
                    format!(", {attempts} times in a row")
                } else {
                    String::new()
                };
                format!("{name}.{slot} {how}{times}; retrying after a pause")
            }
            Self::ToRestart(slot, how) => format!("{name}.{slot} is restarting ({how})"),
            Self::ForOffers(slot) => format!("waiting for an offer for {name}.{slot}"),
            Self::ForVolumeAgent(slot) => format!(
                "{name}.{slot} keeps its old version, because the new one does not fit on the \
                 agent with its volumes"
            ),
            Self::ForItsTurn(slot) => format!("{name}.{slot} waits for its turn"),
        }
    }
}

/// The consecutive failures up to an ended task, which its successor shows as restarts.
fn failures(ended: &Task) -> u32 {
    if ended.had_proved(Backoff::STEADY) {
        0
    } else {
        ended.attempts
    }
}

/// Describes a task's exit as a verb phrase: `exited with status 1`.
pub(crate) fn describe_exit(task: &Task, view: &View<'_>) -> String {
    if let Some(sidecar) = view.culprits.get(&task.id) {
        let how = describe_exit(sidecar, view);
        return format!(
            "lost its sidecar {}.{}, which {how}",
            view.name, sidecar.slot
        );
    }
    if task.is_refused() {
        let unknown = || "could not be started".to_owned();
        return (view.end_of)(task.id).unwrap_or_else(unknown);
    }
    if task.is_out_of_memory {
        return "ran out of memory".to_owned();
    }
    match (task.state, task.exit_code) {
        (TaskState::Lost, _) => "was lost".to_owned(),
        (TaskState::Killed, _) if task.health == Check::Unhealthy => {
            let end = (view.end_of)(task.id).unwrap_or_default();
            match last_check_result(&end) {
                Some(answer) => format!("was stopped as unhealthy ({answer})"),
                None => "was stopped as unhealthy".to_owned(),
            }
        }
        (TaskState::Killed, _) => "was stopped".to_owned(),
        (TaskState::Finished, _) => "exited unexpectedly with status 0".to_owned(),
        (_, Some(code)) => format!("exited with status {code}"),
        (_, None) => (view.end_of)(task.id)
            .filter(|end| end.starts_with("could not be"))
            .unwrap_or_else(|| "failed".to_owned()),
    }
}

/// Extracts the last health check result from an exit reason such as `killed by SIGTERM after it
/// was asked to stop (unhealthy: GET / on port 80: status 404)`.
fn last_check_result(end: &str) -> Option<&str> {
    let (_, answer) = end.split_once("(unhealthy: ")?;
    answer.strip_suffix(')')
}

/// The status of a Service whose specification cannot be parsed.
pub(crate) fn unreadable(generation: u64, want: TargetVersion, error: &str) -> ServiceStatus {
    ServiceStatus {
        generation,
        health: Health::Degraded,
        rollout: if want.is_rollback {
            Rollout::RolledBack
        } else {
            Rollout::Progressing
        },
        reason: Reason::BadSpecification,
        message: format!(
            "the specification of generation {} {error}",
            want.generation
        ),
    }
}

/// Computes a Service's status. `starts` are the slots that need a task now.
pub(crate) fn status_of(
    view: &View<'_>,
    clock: &RolloutClock,
    seats: &[SlotState<'_>],
    tasks: &[&Task],
    starts: &[Start],
    is_done: bool,
) -> ServiceStatus {
    let proved = seats.iter().filter(|seat| seat.is_fresh_proved).count();
    let instances = view.spec.instances;
    let is_idle = instances == 0 && view.spec.autoscale.is_some();
    let count = if is_idle {
        "scaled to 0 instances until there is load".to_owned()
    } else if instances == 0 {
        "scaled to 0 instances".to_owned()
    } else if is_done && seats.iter().all(|seat| seat.fresh.is_none()) {
        format!("{proved} of {instances} completed")
    } else {
        format!("{proved} of {instances} healthy")
    };
    if view.want.is_rollback {
        ServiceStatus {
            generation: view.row.generation,
            health: Health::Degraded,
            rollout: Rollout::RolledBack,
            reason: Reason::RolledBack,
            message: format!(
                "generation {} {} and was rolled back; generation {} runs: {count}",
                view.row.generation,
                rollback_cause(view, tasks),
                view.want.generation
            ),
        }
    } else if is_done {
        ServiceStatus {
            generation: view.row.generation,
            health: Health::Healthy,
            rollout: Rollout::Complete,
            reason: if is_idle { Reason::Idle } else { Reason::None },
            message: count,
        }
    } else {
        let serving = seats.iter().filter(|seat| seat.is_stale_working);
        let is_moving = |seat: &&SlotState<'_>| {
            let stale = seat.stale.map(|task| task.template_id);
            stale == Some(view.template_of(seat.slot.number))
        };
        let (mut moving, mut old) = (0, 0);
        for seat in serving {
            match is_moving(&seat) {
                true => moving += 1,
                false => old += 1,
            }
        }
        // Slots that a canary step leaves on the good version are not new.
        let is_behind = |seat: &&SlotState<'_>| {
            seat.is_served() && view.template_of(seat.slot.number) != view.want.template_id
        };
        let mut proved = proved;
        if old > 0 && view.reach.is_some() {
            for seat in seats.iter().filter(is_behind) {
                proved -= usize::from(seat.is_fresh_proved);
                old += 1;
            }
        }
        let count = match old {
            0 if moving > 0 => format!(
                "{} of {instances} healthy, {moving} of them to be moved",
                proved + moving
            ),
            0 => count,
            1 => format!("{proved} of {instances} new healthy, 1 old still serving"),
            old => format!("{proved} of {instances} new healthy, {old} old still serving"),
        };
        incomplete_status(view, clock, seats, starts, &count)
    }
}

/// Describes the newest generation's last failure, if it is still retained.
fn rollback_cause(view: &View<'_>, tasks: &[&Task]) -> String {
    if let Some(why) = view.failed_gate {
        return why.to_owned();
    }
    let failed = tasks
        .iter()
        .filter(|task| task.state.is_terminal())
        .filter(|task| task.template_id == view.row.template_id)
        .filter(|task| task.state != TaskState::Killed)
        .filter(|task| view.counts_as_failure(task))
        .max_by_key(|task| task.id);
    match failed {
        Some(task) => format!(
            "failed ({}.{} {})",
            view.name,
            task.slot,
            describe_exit(task, view)
        ),
        None => "did not become healthy in time".to_owned(),
    }
}

fn rollout_of(view: &View<'_>, seats: &[SlotState<'_>], is_paused: bool) -> Rollout {
    // A task on an unreachable agent counts: it is not known to be down.
    let is_up = |task: &&Task| {
        task.state == kelson_sdk::TaskState::Running && task.health == kelson_sdk::Check::Healthy
    };
    // A restored version is good before its tasks run.
    let is_outdated = |it: &SlotState<'_>| {
        it.stale
            .is_some_and(|task| task.template_id != view.want.template_id)
    };
    if view.want.is_rollback {
        Rollout::RolledBack
    } else if view.row.good_generation == Some(view.row.generation)
        && !seats.iter().any(is_outdated)
        && (seats.is_empty() || seats.iter().any(|it| it.slot.tasks.iter().any(is_up)))
    {
        Rollout::Complete
    } else if is_paused {
        Rollout::Paused
    } else {
        Rollout::Progressing
    }
}

/// The status of a Service that has not reached its desired state.
fn incomplete_status(
    view: &View<'_>,
    clock: &RolloutClock,
    seats: &[SlotState<'_>],
    starts: &[Start],
    count: &str,
) -> ServiceStatus {
    let mut status = ServiceStatus {
        generation: view.row.generation,
        health: Health::Progressing,
        rollout: rollout_of(view, seats, clock.is_paused),
        reason: Reason::Waiting,
        message: count.to_owned(),
    };
    let mut starting: Vec<u32> = starts.iter().map(|start| start.slot).collect();
    starting.sort_unstable();
    let open = || {
        seats
            .iter()
            .filter(|seat| !seat.is_fresh_proved || seat.stale.is_some())
    };
    let looping = open().find(|seat| match seat.fresh {
        Some(task) => {
            !seat.is_fresh_proved
                && task.attempts > Backoff::LOOP
                && view.cluster.is_reachable(task.agent)
                && !task.has_proved(Backoff::STEADY, view.now)
        }
        None => seat
            .slot
            .last_try
            .is_some_and(|task| !task.is_refused() && failures(task) >= Backoff::LOOP),
    });
    let last_tries = open().filter(|seat| seat.is_open());
    let refused = last_tries
        .filter_map(|seat| seat.slot.last_try)
        .find(|task| task.is_refused());
    // The message describes the most informative slot.
    let wait = |seat| wait_of(view, seat, &starting);
    let reported = looping
        .map(wait)
        .or_else(|| refused.map(|task| Waiting::after(task, view)))
        .or_else(|| {
            open()
                .map(wait)
                .find(|wait| !matches!(wait, Waiting::ForItsTurn(_)))
        })
        .or_else(|| open().next().map(wait));
    if let Some(wait) = reported {
        status.message = format!("{count}; {}", wait.text(view.name));
    }
    if looping.is_some() {
        status.health = Health::Degraded;
        status.reason = Reason::CrashLoop;
    } else if let Some(task) = refused {
        status.reason = if task.is_port_taken {
            Reason::PortsTaken
        } else {
            Reason::MachineUnfit
        };
        if task.attempts >= Backoff::LOOP {
            status.health = Health::Degraded;
        }
    }
    if clock.is_overdue {
        status.health = Health::Degraded;
        if status.reason == Reason::Waiting {
            status.reason = Reason::ProgressDeadline;
        }
        status.message = format!(
            "{}; no progress for {}",
            status.message,
            duration_text(view.spec.update.deadline)
        );
    }
    status
}

fn wait_of(view: &View<'_>, seat: &SlotState<'_>, starting: &[u32]) -> Waiting {
    if let Some(task) = seat.fresh {
        if seat.is_fresh_proved {
            return Waiting::ToStop(seat.slot.number);
        }
        if task.state == TaskState::Starting
            && view.cluster.is_reachable(task.agent)
            && let Some(how) = (view.restart_of)(task.id)
        {
            return Waiting::ToRestart(task.slot, how);
        }
        return Waiting::for_task(
            task,
            view.cluster.is_reachable(task.agent),
            view.spec.update.min_healthy,
        );
    }
    if starting.binary_search(&seat.slot.number).is_ok() {
        return Waiting::ForOffers(seat.slot.number);
    }
    match seat.slot.last_try {
        Some(ended) if !seat.slot.is_fresh_ending => Waiting::after(ended, view),
        _ if seat.slot.is_fresh_ending => Waiting::ToStop(seat.slot.number),
        _ if seat.slot.tasks.is_empty() => Waiting::ForItsTurn(seat.slot.number),
        _ if seat.stale.is_none() => Waiting::ToStop(seat.slot.number),
        _ if seat.stale.is_some_and(|task| view.is_stuck(task)) => {
            Waiting::ForVolumeAgent(seat.slot.number)
        }
        _ => Waiting::ForItsTurn(seat.slot.number),
    }
}

/// Reports that a Service waits only for the tasks of a scale-up.
pub(crate) fn report_scale_up(status: &mut ServiceStatus) {
    if status.reason == Reason::Waiting {
        (status.health, status.rollout) = (Health::Healthy, Rollout::Complete);
        status.reason = Reason::ScalingUp;
    }
}

/// Reports a crash loop whose latest task is healthy for now.
pub(crate) fn report_crash_loop(
    status: &mut ServiceStatus,
    view: &View<'_>,
    task: &Task,
    last: Option<&Task>,
) {
    if !matches!(
        status.reason,
        Reason::None | Reason::Waiting | Reason::ScalingUp
    ) {
        return;
    }
    let (name, slot, restarts) = (view.name, task.slot, task.attempts.saturating_sub(1));
    status.message += &format!("; {name}.{slot} was restarted {restarts} times in a row");
    if let Some(how) = (view.restart_of)(task.id) {
        status.message += &format!(" ({how})");
    } else if let Some(last) = last {
        status.message += &format!(", and last {}", describe_exit(last, view));
    }
    (status.health, status.reason) = (Health::Degraded, Reason::CrashLoop);
}

/// Reports that the successor of a slot's task cannot be placed.
pub(crate) fn report_unplaceable(status: &mut ServiceStatus, view: &View<'_>, slot: u32) {
    if status.reason != Reason::Waiting {
        return;
    }
    let counted = status.message.split(';').next().unwrap_or_default();
    let (name, shape) = (view.name, &view.spec.template.shape);
    status.message =
        format!("{counted}; {name}.{slot} keeps running: no capacity for a successor of {shape}");
    if view.spec.sidecars.count > 0 {
        status.message += " and its sidecars";
    }
    (status.health, status.reason) = (Health::Degraded, Reason::Unplaceable);
}

/// Reports that `unmet` tasks of this size get no offers.
pub(crate) fn set_missing_offers(status: &mut ServiceStatus, unmet: usize, shape: &str) {
    if status.reason == Reason::RolledBack {
        return;
    }
    if status.reason == Reason::ScalingUp {
        (status.health, status.reason) = (Health::Progressing, Reason::NoOffers);
    }
    let tasks = if unmet == 1 { "task" } else { "tasks" };
    let counted = status.message.split(';').next().unwrap_or_default();
    status.message = format!("{counted}; no offers for {unmet} {tasks} of {shape}");
    if matches!(
        status.reason,
        Reason::Waiting | Reason::PortsTaken | Reason::MachineUnfit
    ) {
        status.reason = Reason::NoOffers;
    }
}
