//! Runs one framework in a simulated cluster and advances its time.
//!
//! *Flow:* at each instant the scheduler runs turns until none is due, and then agents execute
//! their assignments. The next instant is 10 ms later if anything changed, and otherwise the next
//! deadline. *Guarantees:* the same steps in the same mode give the same state, and every call
//! terminates. *Limits:* seats are not rate-limited, so that the mode does not shift the timing.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Digest, TaskId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::task::TaskState;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{SchedulerHost as _, SeatId};
use kelson_simulator::{Cluster, framework_key};
use kelson_state::command::{Command, RecordTaskMessages, SetClock, TaskMessageUpdate};
use kelson_state::record::Seat;
use kelson_state::{State, TaskRef};

use super::file::Scenario;
use super::observer::ObservedHost;
use super::subject::Subject;
use super::transcript::{MAX_LINES, Transcript};

/// The duration of a step. A run is busy while its next deadline is closer than this.
const STEP: Millis = Millis(100);
/// How long agents take to answer.
const AGENT_DELAY: Millis = Millis(10);
/// How long a run may stay busy.
const MAX_BUSY: Millis = Millis(60_000);
/// For how much of a busy period an instance that continues unfinished work may be dropped. Each
/// new instance starts over, so it would never finish.
const RESTORE_WINDOW: Millis = Millis(100);
/// Maximum number of rounds per instant.
const MAX_ROUNDS: usize = 1000;
/// Maximum number of turns per run.
const MAX_TURNS: u64 = 1_000_000;
/// How often the leader checks for preemption.
const PREEMPTION_INTERVAL: Millis = Millis(1000);
/// The number of scheduler log lines shown for an aborted turn.
const LOG_LINES: usize = 10;

/// The conditions under which turns run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunMode {
    Warm,
    /// Each is the first of a new instance.
    Restored,
    /// About one in three runs in a new instance, chosen by this seed.
    Sometimes(u32),
    /// Rows have numbers and flags that the scheduler API does not define.
    Unknown,
}

impl RunMode {
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Warm => "when one instance runs all turns".into(),
            Self::Restored => "when every turn runs in a new instance".into(),
            Self::Sometimes(seed) => {
                format!("when some turns run in a restored instance (seed {seed})")
            }
            Self::Unknown => "when rows have unknown numbers and flags".into(),
        }
    }
}

/// One run of a scenario in a simulated cluster.
pub(crate) struct ScenarioRun<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) scenario: &'a Scenario,
    pub(crate) cluster: Cluster,
    pub(crate) observer: Arc<ObservedHost>,
    pub(crate) transcript: Transcript,
    pub(crate) seat: SeatId,
    /// By name.
    pub(crate) agents: BTreeMap<String, AgentId>,
    /// How long tasks take to start.
    pub(crate) slow: Millis,
    /// Whether each task fails at once.
    pub(crate) is_crashing: bool,
    /// The number of copies of each workload. Agents are larger by the same factor.
    pub(crate) copies: u32,
    /// A workload that a check has isolated. The isolation of any other fails the run.
    pub(crate) isolated: Option<ObjectKey>,
    mode: RunMode,
    began: ClusterTime,
    rounds: u64,
}

impl<'a> ScenarioRun<'a> {
    /// Bootstraps the cluster and installs the framework.
    pub(crate) fn new(subject: &'a Subject, scenario: &'a Scenario, mode: RunMode) -> Self {
        let observer = Arc::new(ObservedHost::new(Arc::clone(&subject.host)));
        let mut cluster = Cluster::new(observer.clone()).unpaced();
        // Scenarios test how a scheduler handles rejected writes and messages.
        cluster.isolates_overuse = false;
        let epoch = WallTime(scenario.begins.saturating_sub(cluster.now.0));
        cluster.apply(Command::SetClock(SetClock { epoch }));
        let seat = SeatId {
            framework: framework_key(&subject.description.name),
            namespace: Namespace::default_namespace(),
        };
        subject.host.drop_instance(&seat);
        subject.host.clear_logs();
        subject.host.show_unknown(mode == RunMode::Unknown);
        let mut run = Self {
            subject,
            scenario,
            began: cluster.now,
            cluster,
            observer,
            transcript: Transcript::default(),
            seat,
            agents: BTreeMap::new(),
            slow: Millis(0),
            is_crashing: false,
            copies: 1,
            isolated: None,
            mode,
            rounds: 0,
        };
        run.install(subject);
        run
    }

    /// Activates a scheduler, replacing the previous one.
    pub(crate) fn install(&mut self, subject: &'a Subject) {
        self.subject = subject;
        self.cluster.activate(
            &self.seat.framework.name,
            subject.digest.clone(),
            subject.description.clone(),
            self.scenario.limits.clone(),
            &self.scenario.config,
        );
    }

    /// The transcript so far.
    pub(crate) fn text(&self) -> String {
        self.transcript.text(self.began)
    }

    /// The seat's record.
    pub(crate) fn record(&self) -> Option<&Seat> {
        self.cluster.state.seats.get(&self.seat).map(Arc::as_ref)
    }

    /// The seat's live tasks.
    pub(crate) fn running(&self) -> impl Iterator<Item = TaskRef<'_>> {
        let tasks = self.cluster.state.tasks.iter();
        tasks.filter(|task| *task.seat() == self.seat && !task.state().is_terminal())
    }

    /// The workloads that are not removed.
    pub(crate) fn workloads(&self) -> Vec<ObjectKey> {
        let state = &self.cluster.state;
        let kept = state.objects.iter().filter(|(_, it)| !it.is_removed);
        let own = |key: &&ObjectKey| state.seat_of(key).as_ref() == Some(&self.seat);
        kept.map(|(key, _)| key).filter(own).cloned().collect()
    }

    /// Advances time by `span` or at least one step, and further while the scheduler is busy.
    ///
    /// # Errors
    /// A turn is aborted, or the scheduler never becomes idle.
    pub(crate) fn pass(&mut self, span: Millis) -> Result<(), String> {
        let until = self.cluster.now.after(span.max(STEP));
        let mut idle_at = self.cluster.now;
        loop {
            let (now, before) = (self.cluster.now, self.cluster.state.index);
            self.take_turns(now.since(idle_at) < RESTORE_WINDOW)?;
            self.cluster.run_leader_loops();
            self.update_transcript();
            self.run_agents();
            let due = match self.cluster.state.index == before {
                true => self.next_due(),
                false => Some(now.after(AGENT_DELAY)),
            };
            let soon = due.filter(|due| due.since(now) < STEP);
            if soon.is_none() {
                let state = &self.cluster.state;
                self.transcript.record_statuses(state, &self.seat, now);
                if now >= until {
                    return Ok(());
                }
            } else if now.since(idle_at) > MAX_BUSY {
                return Err("the scheduler requested turns continuously for a minute".to_owned());
            }
            let next = soon.unwrap_or_else(|| due.map_or(until, |due| due.min(until)));
            self.cluster.now = next.max(now.after(Millis(1)));
            if soon.is_none() {
                idle_at = self.cluster.now;
            }
            if self.transcript.len() > MAX_LINES || self.observer.seen().turns > MAX_TURNS {
                return Err(format!(
                    "the scenario exceeds {MAX_LINES} lines or {MAX_TURNS} turns; shorten its \
                     waits"
                ));
            }
        }
    }

    fn take_turns(&mut self, may_restore: bool) -> Result<(), String> {
        for _ in 0..MAX_ROUNDS {
            self.rounds += 1;
            let is_restored = match self.mode {
                RunMode::Restored => true,
                RunMode::Sometimes(seed) => {
                    let drawn = Digest::of(format!("{seed} {}", self.rounds).as_bytes());
                    drawn.to_string().ends_with(['0', '1', '2', '3', '4'])
                }
                RunMode::Warm | RunMode::Unknown => false,
            };
            let soon = self.cluster.now.after(AGENT_DELAY);
            let continues = self
                .record()
                .and_then(|it| it.wake_at)
                .is_some_and(|at| at <= soon);
            if is_restored && (may_restore || !continues) {
                self.observer.drop_instance(&self.seat);
            }
            let turns = self.cluster.quick_round();
            if let Some(pause) = self.cluster.memory().pauses().get(&self.seat) {
                return Err(format!(
                    "a turn was aborted: {}{}",
                    pause.error,
                    self.last_lines()
                ));
            }
            self.check_isolated()?;
            if turns == 0 {
                return Ok(());
            }
            self.update_transcript();
        }
        Err("the scheduler fills every turn, so simulated time cannot advance".to_owned())
    }

    fn check_isolated(&self) -> Result<(), String> {
        let seat = self.record().into_iter();
        let mut failed = seat.flat_map(|seat| self.cluster.state.isolated_in(seat));
        match failed.find(|(key, _)| self.isolated.as_ref() != Some(*key)) {
            Some((key, error)) => Err(format!(
                "a turn was aborted: {error}{}\n  Caused by {}/{}, which a cluster would isolate.",
                self.last_lines(),
                key.kind,
                key.name
            )),
            None => Ok(()),
        }
    }

    /// The last log lines of the aborted turn.
    fn last_lines(&self) -> String {
        let lines = self.subject.host.log_lines(&self.seat.framework, None);
        // The last line is the host's own error message.
        let aborted = lines.iter().rev().skip(1).take(LOG_LINES);
        let aborted = aborted.take_while(|line| line.is_aborted);
        let mut aborted: Vec<String> = aborted.map(|it| format!("\n  log: {}", it.text)).collect();
        aborted.reverse();
        if self.observer.seen().is_out_of_fuel {
            aborted.push(
                "\n  The scheduler loops forever, or does too much in one turn: split large values into small ones, do part of the work, and request an immediate wake-up."
                    .to_owned(),
            );
        }
        aborted.concat()
    }

    fn update_transcript(&mut self) {
        let (state, now) = (&self.cluster.state, self.cluster.now);
        for line in std::mem::take(&mut self.observer.seen().lines) {
            self.transcript.push_line(now, line);
        }
        self.transcript.record_tasks(state, &self.seat, now);
    }

    /// Makes reachable agents execute their assignments, and their tasks consume messages.
    fn run_agents(&mut self) {
        let (now, slow) = (self.cluster.now, self.slow);
        let is_reached = |state: &State, task: TaskRef<'_>| {
            let agent = state.agents.get(&task.agent());
            agent.is_some_and(|agent| agent.state == AgentState::Ready)
        };
        if self.is_crashing {
            let tasks: Vec<TaskId> = self.running().map(TaskRef::id).collect();
            tasks.into_iter().for_each(|it| self.cluster.exit(it, 1));
        }
        self.cluster.run_agents_for(|state, task| {
            let is_due = task.stop().is_some() || task.state_since().after(slow) <= now;
            is_due && is_reached(state, task)
        });
        let mailboxes = self.record().map(|seat| seat.mailboxes.clone());
        for (task, mailbox) in mailboxes.iter().flatten() {
            let state = &self.cluster.state;
            let can_receive =
                |it: &TaskRef<'_>| it.state() == TaskState::Running && is_reached(state, *it);
            let Some(task) = state.tasks.get(*task).filter(can_receive) else {
                continue;
            };
            for body in &mailbox.waiting {
                let line = format!("{} is told {body}", task.name());
                self.transcript.push_line(now, line);
            }
            if !mailbox.waiting.is_empty() {
                self.report_messages(task.id(), Vec::new(), mailbox.last_sent);
            }
        }
    }

    /// Sends messages from a task, and acknowledges those up to `taken`.
    pub(super) fn report_messages(&mut self, task: TaskId, said: Vec<String>, taken: u64) {
        let state = &self.cluster.state;
        let Some(agent) = state.tasks.get(task).map(TaskRef::agent) else {
            return;
        };
        let recorded = state
            .mailbox_of(task)
            .map_or(0, |mailbox| mailbox.last_received);
        self.cluster
            .apply(Command::RecordTaskMessages(RecordTaskMessages {
                agent,
                incarnation: 1,
                tasks: vec![TaskMessageUpdate {
                    task,
                    first: recorded + 1,
                    messages: said,
                    acknowledged: taken,
                    recorded,
                }],
            }));
    }

    /// The next deadline.
    fn next_due(&self) -> Option<ClusterTime> {
        let (state, now) = (&self.cluster.state, self.cluster.now);
        let settled = state.agents_with_deadlines();
        let settled = settled.filter_map(|agent| state.next_deadline(agent));
        let is_slow = self.slow > Millis(0);
        let starting = state.tasks.iter().take_while(|_| is_slow);
        let starting = starting.filter(|task| task.state() == TaskState::Staging);
        let started = starting.map(|task| task.state_since().after(self.slow));
        let poll =
            (state.has_priorities() || state.enforces_quotas() || state.losses().is_healing())
                .then(|| now.after(PREEMPTION_INTERVAL));
        let restarted = state.tasks.iter().filter_map(|task| {
            Some(
                self.cluster
                    .restart_due(task)?
                    .max(task.state_since().after(self.slow)),
            )
        });
        let others = settled
            .chain(started)
            .chain(restarted)
            .chain(poll)
            .filter(|at| *at > now);
        others.chain(self.cluster.wake_at).min()
    }
}
