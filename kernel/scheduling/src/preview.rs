//! Previews a change by running the real schedulers on a fork of the state.
//!
//! *Flow:* accept the given objects in a fork and run rounds until it is idle. Then assume that
//! launched tasks become healthy and stopped ones exit, and repeat. Preemption happens as it would,
//! and a Framework's new component is used. A baseline run without the objects is subtracted,
//! except for scheduler failures on the given objects. *Guarantees:* nothing is proposed, and the
//! member's state is unchanged. The first step is what the next round would do. *Limits:* later
//! steps rest on assumptions, which they state, and time advances only to wake-ups. A task that its
//! kind marks as one-off succeeds in the next step. Other tasks that exit by themselves, such as
//! those of gates and Jobs, succeed only at their timeout.

mod approval;
mod completion;
pub mod connections;
pub mod framework_upgrade_check;
pub mod loss;
pub mod pool_sizes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kelson_model::declared::RESERVED_KINDS;
use kelson_model::framework::{Ceiling, FrameworkFailureCause, FrameworkSpec};
use kelson_model::id::{AgentId, Digest, Index, Revision, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::preview::{Launch, PlanRequest, Preview, StatusOf, Step, StopOf, Waiting};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::{Accept, Stage};
use kelson_model::task::{CheckState, Exit, StopReason, TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{ForkTurns, Op, SchedulerHost};
use kelson_state::command::{
    Command, InstallFramework, ProcessAgentDeadlines, RecordBlobs, RecordStatuses, activation_error,
};
use kelson_state::{Entry, State, TaskRef, apply};
use serde::Deserialize as _;

use self::completion::one_off_tasks;
use self::framework_upgrade_check::{dry_run, replaced};
use crate::explain::explain_waiting;
use crate::healing::is_reachable;
use crate::preemption::PreemptionPlanner;
use crate::quota::quotas_to_enforce;
use crate::round::{RoundMemory, TurnEligibility, is_no_op, plan_round};

/// Maximum number of steps in a preview.
const MAX_STEPS: usize = 50;
/// Maximum number of rounds per step.
const MAX_ROUNDS: usize = 200;
/// A wake-up that is at most this far away belongs to the same step.
const SAME_STEP_WINDOW: Millis = Millis(100);
/// How far time may be moved to reach a wake-up.
const HORIZON_MS: u64 = 3_600_000;
/// The reason for an object whose scheduler has failed, as in `kelson why`.
const SCHEDULER_PAUSED: &str = "SchedulerPaused";
/// The reason for an object whose scheduler is not loaded yet, as in `kelson why`.
const NO_FRAMEWORK: &str = "NoFramework";

/// Predicts what would happen to `origin` at `now`. It blocks, so run it on a blocking thread. Once
/// `is_cancelled` is set, it starts no further round and the result is truncated.
///
/// # Errors
/// The objects cannot be accepted.
pub fn preview(
    origin: &State,
    now: ClusterTime,
    wall: WallTime,
    host: &dyn SchedulerHost,
    request: &PlanRequest,
    candidates: &Candidates,
    is_cancelled: Arc<AtomicBool>,
) -> Result<Preview, kelson_model::request::Refusal> {
    let mut origin = Fork::new(origin, now, wall);
    origin.is_cancelled = is_cancelled;
    let mut fork = origin.clone();
    if let Ok(revision) = "0".repeat(40).parse::<Revision>() {
        fork.accept(request, &revision)?;
    }
    let (tried, held) = fork.install(host, candidates);
    let removals = stops_by_removal(&origin.state, &fork.state, &request.prune);
    let turns = candidates.fork(host);
    let mut preview = fork.predict(turns.as_ref(), &mut RoundMemory::unpaced());
    if !removals.is_empty() {
        match preview.steps.first_mut().filter(|first| first.step == 1) {
            Some(first) => first.stops.extend(removals),
            None => preview.steps.insert(
                0,
                Step {
                    step: 1,
                    stops: removals,
                    ..Step::default()
                },
            ),
        }
    }
    preview.index = origin.state.index.0;
    preview.tried = tried;
    // Objects whose scheduler fails or is missing cannot be predicted. Report that even if the
    // baseline has it too.
    let given: BTreeSet<&ObjectKey> = request
        .objects
        .iter()
        .map(|object| &object.key)
        .chain(&request.prune)
        .collect();
    let is_reported = |waits: &Waiting| {
        let is_unpredictable = waits.reason == SCHEDULER_PAUSED || waits.reason == NO_FRAMEWORK;
        is_unpredictable && given.contains(&waits.workload)
    };
    let waiting = std::mem::take(&mut preview.waiting);
    let (reported, waiting): (Vec<Waiting>, Vec<Waiting>) =
        waiting.into_iter().partition(is_reported);
    preview.waiting = waiting;
    preview.subtract(&origin.predict(host.fork().as_ref(), &mut RoundMemory::unpaced()));
    preview.waiting.extend(held.into_iter().chain(reported));
    Ok(preview)
}

/// The tasks that the kernel stops when it deletes their objects, before any scheduler has a turn.
fn stops_by_removal(before: &State, after: &State, deleted: &[ObjectKey]) -> Vec<StopOf> {
    deleted
        .iter()
        .filter_map(|key| before.objects.get(key)?.workload)
        .flat_map(|workload| before.live_tasks_of(workload))
        .filter(|task| task.stop().is_none())
        .filter_map(|task| {
            Some(StopOf {
                workload: task.object().clone(),
                task: task.name(),
                id: Some(task.id().to_string()),
                reason: after.tasks.get(task.id())?.stop()?.reason,
            })
        })
        .collect()
}

/// The stored components that the Frameworks of a preview reference.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    /// By Framework.
    pub components: BTreeMap<ObjectKey, (Digest, Arc<[u8]>)>,
    /// The operator's limits for them.
    pub ceiling: Ceiling,
}

impl Candidates {
    /// A fork with all candidates loaded. One that fails to load is never activated.
    fn fork<'a>(&self, host: &'a dyn SchedulerHost) -> Box<dyn ForkTurns + 'a> {
        let mut turns = host.fork();
        for (digest, component) in self.components.values() {
            let _reported_by_install = turns.load(digest, component, &self.ceiling.each);
        }
        turns
    }
}

/// A private copy of the state.
#[derive(Clone)]
pub struct Fork {
    pub(crate) state: State,
    now: ClusterTime,
    term: u64,
    wall: WallTime,
    /// How many more rounds it may run.
    pub(crate) rounds_left: usize,
    is_cancelled: Arc<AtomicBool>,
}

impl Fork {
    /// Copies `origin` at the given time.
    pub fn new(origin: &State, now: ClusterTime, wall: WallTime) -> Self {
        Self {
            state: origin.clone(),
            now,
            term: origin.term,
            wall,
            rounds_left: MAX_STEPS * MAX_ROUNDS,
            is_cancelled: Arc::default(),
        }
    }

    /// Predicts everything that would happen from here on.
    pub(crate) fn predict(&mut self, turns: &dyn ForkTurns, memory: &mut RoundMemory) -> Preview {
        let last_real = self.state.last_task;
        let mut preview = Preview::default();
        let mut planner = PreemptionPlanner::default();
        for number in 1..=MAX_STEPS {
            let mut step = Step {
                step: number,
                ..Step::default()
            };
            if number > 1 {
                step.assumes = Some(format!(
                    "the tasks of step {} become healthy, stopped tasks exit, and gates, Jobs and one-off tasks succeed",
                    number - 1
                ));
            }
            let mut statuses = BTreeMap::new();
            let is_quiescent = self.run_rounds(turns, memory, &mut step, &mut statuses, last_real);
            preview.truncated |= !is_quiescent;
            let has_evicted = self.run_evictions(&mut planner, &mut step, last_real);
            step.statuses = statuses.into_values().collect();
            let is_empty = step.launches.is_empty() && step.stops.is_empty();
            if !is_empty || !step.statuses.is_empty() {
                preview.steps.push(step);
            }
            let moved = self.assume_success(last_real, false);
            if is_empty && !moved && !has_evicted && !self.advance_time(memory) {
                break;
            }
            preview.truncated |= number == MAX_STEPS;
        }
        for seat in self.state.seats.values() {
            for demand in seat.demand.iter().filter(|demand| demand.count > 0) {
                if let Some(object) = self.state.object_of(demand.workload) {
                    let why = explain_waiting(&self.state, memory, &seat.id, demand);
                    preview.waiting.push(Waiting {
                        workload: object.key.clone(),
                        reason: why.reason,
                        message: why.message,
                    });
                }
            }
        }
        self.add_unplaceable(&mut preview);
        preview.waiting.extend(self.unpredictable(memory));
        preview
    }

    /// Adds the workloads that keep an outdated task and have no demand to explain it.
    fn add_unplaceable(&self, preview: &mut Preview) {
        let statuses = preview.steps.iter().flat_map(|step| &step.statuses);
        let mut changed: BTreeSet<&ObjectKey> = statuses.map(|it| &it.workload).collect();
        for explained in &preview.waiting {
            changed.remove(&explained.workload);
        }
        preview
            .waiting
            .extend(changed.into_iter().filter_map(|key| {
                let status = &self.state.objects.get(key)?.status;
                (status.reason == "Unplaceable").then(|| Waiting {
                    workload: key.clone(),
                    reason: status.reason.clone(),
                    message: status.message.clone(),
                })
            }));
    }

    /// Activates the candidates, even those that would await confirmation. Returns the activated
    /// ones, and the reasons why any would be blocked.
    fn install(
        &mut self,
        host: &dyn SchedulerHost,
        candidates: &Candidates,
    ) -> (Vec<ObjectKey>, Vec<Waiting>) {
        let (mut tried, mut held) = (Vec::new(), Vec::new());
        for (key, (digest, component)) in &candidates.components {
            let mut hold = |cause: FrameworkFailureCause, message| {
                let (workload, reason) = (key.clone(), cause.reason().to_owned());
                held.push(Waiting {
                    workload,
                    reason,
                    message,
                });
            };
            let spec = self.state.objects.get(key).map(|it| it.spec.value());
            let Some(spec) = spec.and_then(|it| FrameworkSpec::deserialize(it).ok()) else {
                continue;
            };
            let mut turns = host.fork();
            let description = match turns.load(digest, component, &candidates.ceiling.each) {
                Ok(description) => description,
                Err(fault) => {
                    hold(FrameworkFailureCause::BadComponent, fault.to_string());
                    continue;
                }
            };
            if let Ok(Some(import)) = turns.unsupported_import(digest, self.state.cluster_version) {
                hold(FrameworkFailureCause::NotAllowed, import.to_string());
                continue;
            }
            drop(turns);
            let install = InstallFramework {
                key: key.clone(),
                component: digest.clone(),
                description,
                namespaces: spec.namespaces,
                limits: spec.limits,
                config: spec.config.to_string(),
                is_built_in: false,
                ceiling: Some(candidates.ceiling.clone()),
                generation: None,
            };
            if let Some((cause, why)) = activation_error(&self.state, &install) {
                hold(cause, why);
                continue;
            }
            let before = replaced(&self.state, &install);
            if let Some(before) = before.filter(|_| spec.confirmed.as_ref() != Some(digest))
                && let Some(why) = dry_run(self, &|| candidates.fork(host), before, &install).held
            {
                hold(FrameworkFailureCause::Unconfirmed, why);
            }
            self.apply(Command::InstallFramework(Box::new(install)));
            tried.push(key.clone());
        }
        (tried, held)
    }

    pub(crate) fn apply(&mut self, command: Command) -> kelson_state::Reply {
        let entry = Entry {
            principal: Principal::reconciler(),
            at: self.now,
            wall: self.wall,
            term: self.term,
            client: None,
            since: None,
            asked: None,
            command,
        };
        let index = Index(self.state.index.0 + 1);
        apply(&mut self.state, index, &entry)
    }

    fn accept(
        &mut self,
        request: &PlanRequest,
        revision: &Revision,
    ) -> Result<(), kelson_model::request::Refusal> {
        let source = request.source.clone();
        let previous = self
            .state
            .sources
            .get(&source)
            .and_then(|record| record.applied.clone());
        let objects = u32::try_from(request.objects.len()).unwrap_or(u32::MAX);
        let staged = Stage {
            source: source.clone(),
            revision: revision.clone(),
            part: 0,
            objects: request.objects.clone(),
            prune: Vec::new(),
        };
        let accepted = Accept {
            source,
            revision: revision.clone(),
            previous,
            parts: 1,
            prune: request.prune.clone(),
            objects,
            going: 0,
            released: self.approve_plan(&request.source),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
        };
        // Applying a plan uploads its files first.
        let objects = staged.objects.iter();
        let named = objects.flat_map(|object| self.state.blobs_of(&object.key, &object.spec));
        let named: Vec<(Digest, u64)> = named.map(|digest| (digest, 0)).collect();
        let stored = named.chunks(RecordBlobs::MAX_PER_ENTRY).map(|part| {
            Command::RecordBlobs(RecordBlobs {
                blobs: part.to_vec(),
            })
        });
        for command in stored.chain([Command::Stage(staged), Command::Accept(accepted)]) {
            kelson_state::codec::check_cluster_version(&command, &self.state)?;
            if let kelson_state::Reply::Refused(refusal) = self.apply(command) {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Runs rounds until no turn is due. Returns whether that happened within the round limit.
    fn run_rounds(
        &mut self,
        turns: &dyn ForkTurns,
        memory: &mut RoundMemory,
        step: &mut Step,
        statuses: &mut BTreeMap<ObjectKey, StatusOf>,
        last_real: TaskId,
    ) -> bool {
        for release in crate::isolation::outdated(&self.state) {
            self.apply(Command::IsolateWorkload(release));
        }
        for _ in 0..MAX_ROUNDS.min(self.rounds_left) {
            if self.is_cancelled.load(Ordering::Relaxed) {
                break;
            }
            self.rounds_left -= 1;
            let round = plan_round(&self.state, memory, self.now);
            if round.turns.is_empty() {
                // A scheduler that works through many objects requests its next turn immediately.
                match round
                    .wake_at
                    .filter(|at| at.since(self.now) <= SAME_STEP_WINDOW)
                {
                    Some(at) => self.now = at,
                    None => return true,
                }
            }
            for turn in round.turns {
                let seat = turn.request.seat.clone();
                let result = turns.turn(&turn.request);
                if let Ok(outcome) = &result {
                    memory.record_outcome(&turn, outcome);
                }
                match result {
                    Err(fault) => memory.turn_aborted(&turn, &fault, self.now),
                    Ok(outcome) if is_no_op(&self.state, &seat, &outcome, self.now) => {
                        memory.turn_succeeded(&turn, &self.state)
                    }
                    Ok(outcome) => {
                        let last_task = self.state.last_task;
                        self.record_operations(&outcome.operations, step, statuses, last_real);
                        let is_full = outcome.is_full;
                        let reply = self.apply(turn.commit(outcome, memory));
                        record_launches(last_task, &self.state, step);
                        memory.turn_committed(&turn, &self.state, is_full, &reply, self.now);
                    }
                }
            }
        }
        false
    }

    /// Runs preemption and quota enforcement, and stops victims whose deadline has passed. Returns
    /// whether anything changed.
    fn run_evictions(
        &mut self,
        planner: &mut PreemptionPlanner,
        step: &mut Step,
        last_real: TaskId,
    ) -> bool {
        let before = self.state.index;
        for enforce in quotas_to_enforce(&self.state) {
            self.apply(Command::EnforceQuota(enforce));
        }
        for preempt in planner.plan(&self.state, self.now) {
            self.apply(Command::Preempt(preempt));
        }
        let due = self.claims().filter(|(at, _)| *at <= self.now);
        let agents: Vec<AgentId> = due.map(|(_, agent)| agent).collect();
        if !agents.is_empty() {
            let there = agents.iter().flat_map(|agent| self.state.tasks_on(*agent));
            let staying = there.filter(|task| task.stop().is_none());
            let staying: Vec<TaskId> = staying.map(|task| task.id()).collect();
            self.apply(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
                agents,
            }));
            for task in staying
                .iter()
                .filter_map(|task| self.state.tasks.get(*task))
            {
                if let Some(stop) = task.stop() {
                    let id = (task.id() <= last_real).then(|| task.id().to_string());
                    step.stops.push(StopOf {
                        workload: task.object().clone(),
                        task: task.name(),
                        id,
                        reason: stop.reason,
                    });
                }
            }
        }
        self.state.index != before
    }

    /// The next deadline of each claim, with its agent.
    fn claims(&self) -> impl Iterator<Item = (ClusterTime, AgentId)> + '_ {
        let agents = self.state.agents_with_deadlines();
        let claimed = agents.filter(|agent| agent.claim.is_some());
        claimed.filter_map(|agent| Some((self.state.next_deadline(agent)?, agent.id)))
    }

    /// The objects whose scheduler has failed or is not loaded, with the reason.
    fn unpredictable(&self, memory: &RoundMemory) -> Vec<Waiting> {
        let pauses = memory.pauses();
        let unpredictable = self.state.objects.iter().filter_map(|(key, object)| {
            let (reason, message) = match self.state.seat_of(key) {
                Some(seat) => {
                    let pause = pauses.get(&seat)?;
                    let message = format!("the scheduler of {seat} has failed: {}", pause.error);
                    (SCHEDULER_PAUSED, message)
                }
                None if object.is_removed || self.state.is_route(key) => return None,
                None if self.state.is_shared_volume(key) => return None,
                None if self.state.is_backup_store(key) => return None,
                None if RESERVED_KINDS.contains(&key.kind.as_str()) => return None,
                None => {
                    let kind = &key.kind;
                    let message = format!(
                        "cannot predict placement: the framework of kind {kind} is not loaded yet"
                    );
                    (NO_FRAMEWORK, message)
                }
            };
            Some(Waiting {
                workload: key.clone(),
                reason: reason.to_owned(),
                message,
            })
        });
        unpredictable.collect()
    }

    fn record_operations(
        &self,
        operations: &[kelson_scheduler_api::Operation],
        step: &mut Step,
        statuses: &mut BTreeMap<ObjectKey, StatusOf>,
        last_real: TaskId,
    ) {
        for operation in operations {
            match &operation.op {
                Op::Kill { task, reason } => {
                    if let Some(known) = self
                        .state
                        .tasks
                        .get(*task)
                        .filter(|known| known.stop().is_none() && !known.state().is_terminal())
                        .filter(|known| !is_overdue(*known, *reason, last_real))
                    {
                        let id = (known.id() <= last_real).then(|| known.id().to_string());
                        step.stops.push(StopOf {
                            workload: known.object().clone(),
                            task: known.name(),
                            id,
                            reason: *reason,
                        });
                    }
                }
                Op::SetStatus {
                    workload,
                    health,
                    rollout,
                    message,
                    ..
                } => {
                    if let Some(object) = self.state.object_of(*workload) {
                        let status = StatusOf {
                            workload: object.key.clone(),
                            health: *health,
                            rollout: *rollout,
                            message: message.clone(),
                        };
                        statuses.insert(object.key.clone(), status);
                    }
                }
                Op::Launch { .. }
                | Op::Forget { .. }
                | Op::SetGoodGeneration { .. }
                | Op::Quarantine { .. }
                | Op::Reply { .. }
                | Op::Send { .. }
                | Op::Note { .. } => {}
            }
        }
    }

    /// Assumes that every task starts or stops as ordered. Returns whether anything changed.
    fn assume_success(&mut self, last_real: TaskId, only_reachable: bool) -> bool {
        let mut by_agent: BTreeMap<AgentId, Vec<TaskStatus>> = BTreeMap::new();
        let one_off = one_off_tasks(&self.state);
        for task in self
            .state
            .tasks
            .iter()
            .filter(|task| !task.state().is_terminal())
            .filter(|task| !only_reachable || is_reachable(&self.state, *task))
        {
            let succeeds = match task.stop() {
                Some(stop) => is_overdue(task, stop.reason, last_real),
                None => one_off.contains(&task.id()),
            };
            let is_ending = succeeds || task.stop().is_some();
            if !is_ending
                && task.state() == TaskState::Running
                && task.health() == CheckState::Healthy
                && task.is_ready()
            {
                continue;
            }
            let (state, exit) = match task.stop() {
                _ if succeeds => {
                    let exit = Exit {
                        code: Some(0),
                        reason: "exited with status 0".to_owned(),
                        ..Exit::default()
                    };
                    (TaskState::Finished, Some(exit))
                }
                Some(_) => {
                    let exit = Exit {
                        by_agent: true,
                        reason: "stopped".to_owned(),
                        ..Exit::default()
                    };
                    (TaskState::Killed, Some(exit))
                }
                None => (TaskState::Running, None),
            };
            by_agent.entry(task.agent()).or_default().push(TaskStatus {
                task: task.id(),
                sequence: task.sequence() + 1,
                state,
                health: if is_ending {
                    CheckState::Unknown
                } else {
                    CheckState::Healthy
                },
                ready: !is_ending,
                pid: None,
                started_at: None,
                healthy_for: 0,
                exit,
                isolation: String::new(),
                message: String::new(),
                restarts: None,
            });
        }
        let is_moved = !by_agent.is_empty();
        for (agent, statuses) in by_agent {
            let incarnation = self
                .state
                .agents
                .get(&agent)
                .map_or(0, |agent| agent.incarnation);
            self.apply(Command::RecordStatuses(RecordStatuses {
                agent,
                incarnation,
                statuses,
            }));
        }
        is_moved
    }

    /// Moves time to the next wake-up within the horizon. Returns whether there is one.
    fn advance_time(&mut self, memory: &mut RoundMemory) -> bool {
        let wakes = self
            .state
            .seats
            .values()
            .filter(|seat| !memory.pauses().contains_key(&seat.id))
            .filter(|seat| {
                memory.eligibility(&self.state, &seat.id, self.now) != TurnEligibility::Loading
            })
            .filter_map(|seat| self.state.wakes_at(seat))
            .chain(self.claims().map(|(at, _)| at))
            .filter(|at| *at > self.now);
        let Some(at) = wakes.min().filter(|at| at.since(self.now).0 <= HORIZON_MS) else {
            return false;
        };
        self.now = at;
        true
    }
}

/// Whether a task is stopped only because tasks never exit in a preview. It was launched there and
/// is healthy, so the cause can only be its timeout.
fn is_overdue(task: TaskRef<'_>, reason: StopReason, last_real: TaskId) -> bool {
    reason == StopReason::Unhealthy && task.id() > last_real && task.health() == CheckState::Healthy
}

/// Lists the tasks that one commit has created.
fn record_launches(before: TaskId, after: &State, step: &mut Step) {
    let first = TaskId(before.0 + 1);
    for task in after.tasks.since(first) {
        step.launches.push(Launch {
            workload: task.object().clone(),
            task: task.name(),
            agent: task.agent().to_string(),
            generation: task.generation(),
        });
    }
}
