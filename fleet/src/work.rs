//! What an agent that pretends makes of its assignments: of each task what the script has in store
//! for it, until it is asked to end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Instant;

use kelson_proto::v1::{self, assignment::Order};

use crate::script::Script;

/// The tasks of one agent, and what the kernel has not acknowledged of them.
#[derive(Debug)]
pub(crate) struct Work {
    script: Script,
    tasks: BTreeMap<u64, Task>,
    listed: Option<BTreeSet<u64>>,
    /// Those with something to say.
    unsaid: BTreeSet<u64>,
    /// When something happens to a task by itself; it may have ended by then.
    due: BinaryHeap<Reverse<(Instant, u64)>>,
    /// Below those of all statuses of this start of the agent.
    sequence: u64,
    counts: Counts,
}

#[derive(Debug, Clone, Copy)]
struct Task {
    stage: Stage,
    /// Of what was said last.
    sequence: u64,
    is_acknowledged: bool,
}

/// Where a task stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Starting,
    Running,
    Finished,
    Failed,
    Killed,
    Lost,
}

/// What became of tasks since this was taken last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    /// Those that began to run.
    pub(crate) started: u64,
    /// Those that ran and do so no more.
    pub(crate) left: u64,
    /// Statuses that said that a task runs, and that the kernel has acknowledged.
    pub(crate) acknowledged: u64,
    /// Those that failed instead of beginning to run.
    pub(crate) failed: u64,
    /// Those that ended by themselves.
    pub(crate) finished: u64,
    /// Those that were asked to end.
    pub(crate) stopped: u64,
}

impl Work {
    /// Nothing yet, of an agent in this incarnation.
    pub(crate) fn new(script: Script, incarnation: u64) -> Self {
        Self {
            script,
            tasks: BTreeMap::new(),
            listed: None,
            unsaid: BTreeSet::new(),
            due: BinaryHeap::new(),
            sequence: first_sequence(incarnation),
            counts: Counts::default(),
        }
    }

    /// The agent has started again: what runs goes on, and all of it is told anew.
    pub(crate) fn restart(&mut self, incarnation: u64) {
        self.listed = None;
        self.sequence = first_sequence(incarnation);
        for task in self.tasks.values_mut() {
            task.sequence = self.sequence + 1;
            task.is_acknowledged = false;
        }
        self.repeat();
    }

    /// The machine dies, and all that has not ended with it.
    pub(crate) fn die(&mut self) {
        let live = self.tasks.iter().filter(|(_, task)| !task.stage.is_over());
        let live: Vec<u64> = live.map(|(id, _)| *id).collect();
        live.into_iter().for_each(|id| self.say(id, Stage::Lost));
    }

    /// A list begins.
    pub(crate) fn begin_list(&mut self) {
        self.listed = Some(BTreeSet::new());
    }

    /// It is whole: what is not in it is forgotten.
    pub(crate) fn end_list(&mut self) {
        let Some(listed) = self.listed.take() else {
            return;
        };
        let known = self.tasks.keys().copied();
        let gone: Vec<u64> = known.filter(|id| !listed.contains(id)).collect();
        gone.into_iter().for_each(|id| self.forget(id));
    }

    /// Takes assignments that have come now.
    pub(crate) fn take(&mut self, assignments: v1::Assignments, now: Instant) {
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
        let start = self.script.fate(id).start;
        self.tasks.insert(
            id,
            Task {
                stage: Stage::Starting,
                sequence: self.sequence,
                is_acknowledged: true,
            },
        );
        if start.is_zero() {
            self.go_on(id, now);
        } else {
            self.say(id, Stage::Starting);
            self.due.push(Reverse((now + start, id)));
        }
    }

    /// The next thing happens to a task by itself.
    fn go_on(&mut self, id: u64, now: Instant) {
        let Some(task) = self.tasks.get(&id) else {
            return;
        };
        let fate = self.script.fate(id);
        match task.stage {
            Stage::Starting if fate.fails => self.say(id, Stage::Failed),
            Stage::Starting => {
                self.say(id, Stage::Running);
                if let Some(run) = fate.run {
                    self.due.push(Reverse((now + run, id)));
                }
            }
            Stage::Running => self.say(id, Stage::Finished),
            Stage::Finished | Stage::Failed | Stage::Killed | Stage::Lost => {}
        }
    }

    /// A task is asked to end; what never ran here is said to have ended as well.
    fn stop(&mut self, id: u64) {
        let has_ended = self.tasks.get(&id).is_some_and(|task| task.stage.is_over());
        if !has_ended {
            self.say(id, Stage::Killed);
        }
    }

    fn forget(&mut self, id: u64) {
        let gone = self.tasks.remove(&id);
        let ran = gone.is_some_and(|task| task.stage == Stage::Running);
        self.counts.left += u64::from(ran);
        self.unsaid.remove(&id);
    }

    fn say(&mut self, id: u64, stage: Stage) {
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
        self.unsaid.insert(id);
    }

    /// When something happens to a task by itself next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.peek().map(|Reverse((at, _))| *at)
    }

    /// Lets happen what is due now.
    pub(crate) fn pass(&mut self, now: Instant) {
        while let Some(Reverse((at, id))) = self.due.peek().copied() {
            if at > now {
                return;
            }
            self.due.pop();
            self.go_on(id, at);
        }
    }

    /// What the kernel has recorded.
    pub(crate) fn acknowledge(&mut self, acks: &v1::StatusAcks) {
        for ack in &acks.acks {
            let task = self.tasks.get_mut(&ack.task);
            let Some(task) = task.filter(|task| task.sequence == ack.sequence) else {
                continue;
            };
            let is_news = !task.is_acknowledged && task.stage == Stage::Running;
            self.counts.acknowledged += u64::from(is_news);
            task.is_acknowledged = true;
        }
    }

    /// A new session: what is not acknowledged is said again.
    pub(crate) fn repeat(&mut self) {
        let open = self.tasks.iter().filter(|(_, task)| !task.is_acknowledged);
        self.unsaid.extend(open.map(|(id, _)| *id));
    }

    /// What is to be said now, if anything.
    pub(crate) fn next(&mut self) -> Option<v1::StatusUpdates> {
        let unsaid = std::mem::take(&mut self.unsaid);
        let statuses = unsaid
            .into_iter()
            .filter_map(|id| Some(self.tasks.get(&id)?.status(id)));
        let statuses: Vec<v1::TaskStatus> = statuses.collect();
        (!statuses.is_empty()).then_some(v1::StatusUpdates { statuses })
    }

    /// What became of tasks since this was asked last.
    pub(crate) fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }
}

/// Sequences of a later start of an agent are greater than all of an earlier one.
fn first_sequence(incarnation: u64) -> u64 {
    incarnation.saturating_sub(1) << 32
}

impl Stage {
    fn is_over(self) -> bool {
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
        let exit = self.stage.is_over().then(|| v1::Exit {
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

    /// The states that are said now, with the sequence of each.
    fn said(work: &mut Work) -> Vec<(v1::TaskState, u64)> {
        let statuses = work.next().unwrap_or_default().statuses;
        let said = statuses.iter();
        said.map(|status| (status.state(), status.sequence))
            .collect()
    }

    #[test]
    fn a_task_runs_at_once_is_said_until_it_is_acknowledged_and_goes_with_the_list() {
        let (mut work, now) = (Work::new(Script::default(), 1), Instant::now());
        work.take(run(7), now);
        work.take(run(7), now);
        assert_eq!(said(&mut work), [(v1::TaskState::Running, 1)]);
        assert_eq!(work.next(), None);
        work.repeat();
        assert_eq!(said(&mut work), [(v1::TaskState::Running, 1)]);
        work.acknowledge(&ack(7, 1));
        work.acknowledge(&ack(7, 1));
        work.repeat();
        assert_eq!(work.next(), None);
        work.take(order(7, Order::Stop(v1::StopOrder::default())), now);
        work.take(order(7, Order::Stop(v1::StopOrder::default())), now);
        assert_eq!(said(&mut work), [(v1::TaskState::Killed, 2)]);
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
    fn a_task_that_has_ended_says_how() {
        let (mut work, now) = (Work::new(Script::default(), 1), Instant::now());
        work.take(run(7), now);
        work.take(order(7, Order::Stop(v1::StopOrder::default())), now);
        let last = work.next().unwrap().statuses.pop().unwrap();
        assert_eq!(
            last.exit.unwrap().reason,
            "ended after it was asked to stop"
        );
    }

    #[test]
    fn a_script_lets_tasks_start_late_end_by_themselves_and_fail() {
        let script = |failures: &str| Script {
            start: "100ms".parse().unwrap(),
            run: Some("1s".parse().unwrap()),
            failures: failures.parse().unwrap(),
            ..Script::default()
        };
        let now = Instant::now();
        let (start, end) = (Duration::from_millis(100), Duration::from_millis(1100));
        let mut work = Work::new(script("0%"), 1);
        work.take(run(1), now);
        assert_eq!(said(&mut work), [(v1::TaskState::Starting, 1)]);
        assert_eq!(work.next_due(), Some(now + start));
        work.pass(now + start / 2);
        assert_eq!(work.next(), None);
        work.pass(now + start);
        assert_eq!(said(&mut work), [(v1::TaskState::Running, 2)]);
        work.pass(now + end);
        assert_eq!(said(&mut work), [(v1::TaskState::Finished, 3)]);
        assert_eq!(work.next_due(), None);

        let mut work = Work::new(script("100%"), 1);
        work.take(run(1), now);
        work.pass(now + start);
        assert_eq!(said(&mut work), [(v1::TaskState::Failed, 2)]);
        assert_eq!(work.take_counts().failed, 1);
    }

    #[test]
    fn a_task_that_was_stopped_while_it_started_never_runs() {
        let (mut work, now) = (
            Work::new(
                Script {
                    start: "1s".parse().unwrap(),
                    ..Script::default()
                },
                1,
            ),
            Instant::now(),
        );
        work.take(run(1), now);
        work.take(order(1, Order::Stop(v1::StopOrder::default())), now);
        work.pass(now + Duration::from_secs(1));
        assert_eq!(said(&mut work), [(v1::TaskState::Killed, 2)]);
        assert_eq!(work.take_counts().started, 0);
    }

    #[test]
    fn an_agent_that_has_died_tells_that_what_ran_there_is_lost() {
        let (mut work, now) = (Work::new(Script::default(), 1), Instant::now());
        work.take(run(1), now);
        work.take(order(2, Order::Stop(v1::StopOrder::default())), now);
        work.die();
        assert_eq!(work.take_counts().left, 1);
        work.restart(2);
        work.take(run(1), now);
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
    fn an_agent_that_starts_again_tells_all_of_its_tasks_anew() {
        let (mut work, now) = (Work::new(Script::default(), 1), Instant::now());
        work.take(run(1), now);
        assert_eq!(said(&mut work).len(), 1);
        work.acknowledge(&ack(1, 1));
        work.restart(2);
        let sequence = (1 << 32) + 1;
        assert_eq!(said(&mut work), [(v1::TaskState::Running, sequence)]);
        work.acknowledge(&ack(1, sequence));
        assert_eq!(work.take_counts().acknowledged, 2);
    }
}
