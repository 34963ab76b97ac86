//! Simulates an agent's tasks, each following the script until it is stopped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Instant;

use kelson_proto::v1::{self, assignment::Order};

use crate::script::Script;

/// The tasks of one agent, and their unacknowledged statuses.
#[derive(Debug)]
pub(crate) struct SimulatedTasks {
    script: Script,
    tasks: BTreeMap<u64, Task>,
    listed: Option<BTreeSet<u64>>,
    /// The tasks with a status to send.
    unreported: BTreeSet<u64>,
    /// The scheduled transitions. A task may have terminated by then.
    due: BinaryHeap<Reverse<(Instant, u64)>>,
    /// The base of this incarnation's sequence numbers.
    sequence: u64,
    counts: Counts,
}

#[derive(Debug, Clone, Copy)]
struct Task {
    stage: Stage,
    /// The sequence number of its last status.
    sequence: u64,
    is_acknowledged: bool,
}

/// The state of a simulated task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Starting,
    Running,
    Finished,
    Failed,
    Killed,
    Lost,
}

/// Task counters since they were last taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    /// Tasks that started running.
    pub(crate) started: u64,
    /// Tasks that stopped running.
    pub(crate) left: u64,
    /// Acknowledged statuses of running tasks.
    pub(crate) acknowledged: u64,
    /// Tasks that failed to start.
    pub(crate) failed: u64,
    /// Tasks that finished on their own.
    pub(crate) finished: u64,
    /// Tasks that were stopped.
    pub(crate) stopped: u64,
}

impl SimulatedTasks {
    /// An empty set for this incarnation.
    pub(crate) fn new(script: Script, incarnation: u64) -> Self {
        Self {
            script,
            tasks: BTreeMap::new(),
            listed: None,
            unreported: BTreeSet::new(),
            due: BinaryHeap::new(),
            sequence: first_sequence(incarnation),
            counts: Counts::default(),
        }
    }

    /// Simulates an agent restart: tasks keep running and are all reported again.
    pub(crate) fn restart(&mut self, incarnation: u64) {
        self.listed = None;
        self.sequence = first_sequence(incarnation);
        for task in self.tasks.values_mut() {
            task.sequence = self.sequence + 1;
            task.is_acknowledged = false;
        }
        self.resend_unacknowledged();
    }

    /// Simulates a node crash, which loses all live tasks.
    pub(crate) fn die(&mut self) {
        let live = self
            .tasks
            .iter()
            .filter(|(_, task)| !task.stage.is_terminal());
        let live: Vec<u64> = live.map(|(id, _)| *id).collect();
        live.into_iter()
            .for_each(|id| self.transition(id, Stage::Lost));
    }

    /// Starts receiving a full assignment list.
    pub(crate) fn begin_list(&mut self) {
        self.listed = Some(BTreeSet::new());
    }

    /// Completes the list, and forgets the tasks that are not in it.
    pub(crate) fn end_list(&mut self) {
        let Some(listed) = self.listed.take() else {
            return;
        };
        let known = self.tasks.keys().copied();
        let gone: Vec<u64> = known.filter(|id| !listed.contains(id)).collect();
        gone.into_iter().for_each(|id| self.forget(id));
    }

    /// Applies received assignments.
    pub(crate) fn apply_assignments(&mut self, assignments: v1::Assignments, now: Instant) {
        if let Some(listed) = &mut self.listed {
            listed.extend(&assignments.unchanged);
            listed.extend(assignments.tasks.iter().map(|one| one.task));
        }
        for one in assignments.tasks {
            match one.order {
                Some(Order::Run(_)) if !self.tasks.contains_key(&one.task) => {
                    self.begin(one.task, now);
                }
                Some(Order::Stop(_)) => self.stop(one.task),
                Some(Order::Forget(_)) => self.forget(one.task),
                Some(Order::Run(_) | Order::Keep(_)) | None => {}
            }
        }
    }

    fn begin(&mut self, id: u64, now: Instant) {
        let start = self.script.for_task(id).start;
        self.tasks.insert(
            id,
            Task {
                stage: Stage::Starting,
                sequence: self.sequence,
                is_acknowledged: true,
            },
        );
        if start.is_zero() {
            self.advance(id, now);
        } else {
            self.transition(id, Stage::Starting);
            self.due.push(Reverse((now + start, id)));
        }
    }

    /// Performs a task's next scripted transition.
    fn advance(&mut self, id: u64, now: Instant) {
        let Some(task) = self.tasks.get(&id) else {
            return;
        };
        let script = self.script.for_task(id);
        match task.stage {
            Stage::Starting if script.fails => self.transition(id, Stage::Failed),
            Stage::Starting => {
                self.transition(id, Stage::Running);
                if let Some(run) = script.run {
                    self.due.push(Reverse((now + run, id)));
                }
            }
            Stage::Running => self.transition(id, Stage::Finished),
            Stage::Finished | Stage::Failed | Stage::Killed | Stage::Lost => {}
        }
    }

    /// Stops a task. One that never ran here is reported stopped too.
    fn stop(&mut self, id: u64) {
        let has_ended = self
            .tasks
            .get(&id)
            .is_some_and(|task| task.stage.is_terminal());
        if !has_ended {
            self.transition(id, Stage::Killed);
        }
    }

    fn forget(&mut self, id: u64) {
        let gone = self.tasks.remove(&id);
        let ran = gone.is_some_and(|task| task.stage == Stage::Running);
        self.counts.left += u64::from(ran);
        self.unreported.remove(&id);
    }

    fn transition(&mut self, id: u64, stage: Stage) {
        let first = self.sequence;
        let task = self.tasks.entry(id).or_insert(Task {
            stage: Stage::Starting,
            sequence: first,
            is_acknowledged: true,
        });
        let counts = &mut self.counts;
        counts.left += u64::from(task.stage == Stage::Running);
        match stage {
            Stage::Starting | Stage::Lost => {}
            Stage::Running => counts.started += 1,
            Stage::Finished => counts.finished += 1,
            Stage::Failed => counts.failed += 1,
            Stage::Killed => counts.stopped += 1,
        }
        task.stage = stage;
        task.sequence += 1;
        task.is_acknowledged = false;
        self.unreported.insert(id);
    }

    /// The time of the next scripted transition.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.peek().map(|Reverse((at, _))| *at)
    }

    /// Performs the transitions that are due.
    pub(crate) fn advance_to(&mut self, now: Instant) {
        while let Some(Reverse((at, id))) = self.due.peek().copied() {
            if at > now {
                return;
            }
            self.due.pop();
            self.advance(id, at);
        }
    }

    /// Records the kernel's acknowledgements.
    pub(crate) fn acknowledge(&mut self, acks: &v1::StatusAcks) {
        for ack in &acks.acks {
            let task = self.tasks.get_mut(&ack.task);
            let Some(task) = task.filter(|task| task.sequence == ack.sequence) else {
                continue;
            };
            let is_new = !task.is_acknowledged && task.stage == Stage::Running;
            self.counts.acknowledged += u64::from(is_new);
            task.is_acknowledged = true;
        }
    }

    /// Queues the unacknowledged statuses again for a new session.
    pub(crate) fn resend_unacknowledged(&mut self) {
        let open = self.tasks.iter().filter(|(_, task)| !task.is_acknowledged);
        self.unreported.extend(open.map(|(id, _)| *id));
    }

    /// The statuses to send now, if any.
    pub(crate) fn next(&mut self) -> Option<v1::StatusUpdates> {
        let unreported = std::mem::take(&mut self.unreported);
        let statuses = unreported
            .into_iter()
            .filter_map(|id| Some(self.tasks.get(&id)?.status(id)));
        let statuses: Vec<v1::TaskStatus> = statuses.collect();
        (!statuses.is_empty()).then_some(v1::StatusUpdates { statuses })
    }

    /// Returns the counters and resets them.
    pub(crate) fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }
}

/// The sequence numbers of a later incarnation exceed all those of an earlier one.
fn first_sequence(incarnation: u64) -> u64 {
    incarnation.saturating_sub(1) << 32
}

impl Stage {
    fn is_terminal(self) -> bool {
        match self {
            Self::Starting | Self::Running => false,
            Self::Finished | Self::Failed | Self::Killed | Self::Lost => true,
        }
    }
}

impl Task {
    fn status(self, id: u64) -> v1::TaskStatus {
        let runs = self.stage == Stage::Running;
        let state = match self.stage {
            Stage::Starting => v1::TaskState::Starting,
            Stage::Running => v1::TaskState::Running,
            Stage::Finished => v1::TaskState::Finished,
            Stage::Failed => v1::TaskState::Failed,
            Stage::Killed => v1::TaskState::Killed,
            Stage::Lost => v1::TaskState::Lost,
        };
        let cause = if self.stage == Stage::Lost {
            v1::ExitCause::MachineRestarted
        } else {
            v1::ExitCause::Unspecified
        };
        let health = if runs {
            v1::CheckState::Healthy
        } else {
            v1::CheckState::Unknown
        };
        let exit = self.stage.is_terminal().then(|| v1::Exit {
            code: match self.stage {
                Stage::Starting | Stage::Running | Stage::Killed | Stage::Lost => None,
                Stage::Finished => Some(0),
                Stage::Failed => Some(1),
            },
            by_agent: self.stage == Stage::Killed,
            cause: cause.into(),
            reason: String::from(match self.stage {
                Stage::Starting | Stage::Running => "",
                Stage::Finished => "exited with status 0",
                Stage::Failed => "exited with status 1",
                Stage::Lost => "the machine was started again",
                Stage::Killed => "ended after it was asked to stop",
            }),
            ..v1::Exit::default()
        });
        v1::TaskStatus {
            task: id,
            sequence: self.sequence,
            state: state.into(),
            health: health.into(),
            ready: runs,
            pid: runs.then_some(4711),
            exit,
            ..v1::TaskStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::time::Duration;

    use super::*;

    fn order(task: u64, order: Order) -> v1::Assignments {
        let one = v1::Assignment {
            task,
            generation: 1,
            order: Some(order),
        };
        v1::Assignments {
            tasks: vec![one],
            ..v1::Assignments::default()
        }
    }

    fn run(task: u64) -> v1::Assignments {
        order(task, Order::Run(v1::TaskSpec::default()))
    }

    fn ack(task: u64, sequence: u64) -> v1::StatusAcks {
        v1::StatusAcks {
            acks: vec![v1::StatusAck { task, sequence }],
        }
    }

    /// The states reported now, with their sequence numbers.
    fn reported(work: &mut SimulatedTasks) -> Vec<(v1::TaskState, u64)> {
        let statuses = work.next().unwrap_or_default().statuses;
        let reported = statuses.iter();
        reported
            .map(|status| (status.state(), status.sequence))
            .collect()
    }

    #[test]
    fn a_task_is_reported_until_acknowledged_and_forgotten_if_unlisted() {
        let (mut work, now) = (SimulatedTasks::new(Script::default(), 1), Instant::now());
        work.apply_assignments(run(7), now);
        work.apply_assignments(run(7), now);
        assert_eq!(reported(&mut work), [(v1::TaskState::Running, 1)]);
        assert_eq!(work.next(), None);
        work.resend_unacknowledged();
        assert_eq!(reported(&mut work), [(v1::TaskState::Running, 1)]);
        work.acknowledge(&ack(7, 1));
        work.acknowledge(&ack(7, 1));
        work.resend_unacknowledged();
        assert_eq!(work.next(), None);
        work.apply_assignments(order(7, Order::Stop(v1::StopOrder::default())), now);
        work.apply_assignments(order(7, Order::Stop(v1::StopOrder::default())), now);
        assert_eq!(reported(&mut work), [(v1::TaskState::Killed, 2)]);
        let counts = Counts {
            started: 1,
            acknowledged: 1,
            left: 1,
            stopped: 1,
            ..Counts::default()
        };
        assert_eq!(work.take_counts(), counts);
        work.begin_list();
        work.end_list();
        assert!(work.tasks.is_empty());
    }

    #[test]
    fn a_terminated_task_reports_its_exit() {
        let (mut work, now) = (SimulatedTasks::new(Script::default(), 1), Instant::now());
        work.apply_assignments(run(7), now);
        work.apply_assignments(order(7, Order::Stop(v1::StopOrder::default())), now);
        let last = work.next().unwrap().statuses.pop().unwrap();
        assert_eq!(
            last.exit.unwrap().reason,
            "ended after it was asked to stop"
        );
    }

    #[test]
    fn scripted_tasks_start_late_finish_and_fail() {
        let script = |failures: &str| Script {
            start: "100ms".parse().unwrap(),
            run: Some("1s".parse().unwrap()),
            failures: failures.parse().unwrap(),
            ..Script::default()
        };
        let now = Instant::now();
        let (start, end) = (Duration::from_millis(100), Duration::from_millis(1100));
        let mut work = SimulatedTasks::new(script("0%"), 1);
        work.apply_assignments(run(1), now);
        assert_eq!(reported(&mut work), [(v1::TaskState::Starting, 1)]);
        assert_eq!(work.next_due(), Some(now + start));
        work.advance_to(now + start / 2);
        assert_eq!(work.next(), None);
        work.advance_to(now + start);
        assert_eq!(reported(&mut work), [(v1::TaskState::Running, 2)]);
        work.advance_to(now + end);
        assert_eq!(reported(&mut work), [(v1::TaskState::Finished, 3)]);
        assert_eq!(work.next_due(), None);

        let mut work = SimulatedTasks::new(script("100%"), 1);
        work.apply_assignments(run(1), now);
        work.advance_to(now + start);
        assert_eq!(reported(&mut work), [(v1::TaskState::Failed, 2)]);
        assert_eq!(work.take_counts().failed, 1);
    }

    #[test]
    fn a_task_that_was_stopped_while_it_started_never_runs() {
        let (mut work, now) = (
            SimulatedTasks::new(
                Script {
                    start: "1s".parse().unwrap(),
                    ..Script::default()
                },
                1,
            ),
            Instant::now(),
        );
        work.apply_assignments(run(1), now);
        work.apply_assignments(order(1, Order::Stop(v1::StopOrder::default())), now);
        work.advance_to(now + Duration::from_secs(1));
        assert_eq!(reported(&mut work), [(v1::TaskState::Killed, 2)]);
        assert_eq!(work.take_counts().started, 0);
    }

    #[test]
    fn a_crashed_agent_reports_its_tasks_lost() {
        let (mut work, now) = (SimulatedTasks::new(Script::default(), 1), Instant::now());
        work.apply_assignments(run(1), now);
        work.apply_assignments(order(2, Order::Stop(v1::StopOrder::default())), now);
        work.die();
        assert_eq!(work.take_counts().left, 1);
        work.restart(2);
        work.apply_assignments(run(1), now);
        let statuses = work.next().unwrap().statuses;
        let ends = statuses.iter();
        let ends = ends.map(|it| (it.state(), it.exit.as_ref().unwrap().cause()));
        let expected = [
            (v1::TaskState::Lost, v1::ExitCause::MachineRestarted),
            (v1::TaskState::Killed, v1::ExitCause::Unspecified),
        ];
        assert_eq!(ends.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_restarted_agent_reports_all_tasks_again() {
        let (mut work, now) = (SimulatedTasks::new(Script::default(), 1), Instant::now());
        work.apply_assignments(run(1), now);
        assert_eq!(reported(&mut work).len(), 1);
        work.acknowledge(&ack(1, 1));
        work.restart(2);
        let sequence = (1 << 32) + 1;
        assert_eq!(reported(&mut work), [(v1::TaskState::Running, sequence)]);
        work.acknowledge(&ack(1, sequence));
        assert_eq!(work.take_counts().acknowledged, 2);
    }
}
