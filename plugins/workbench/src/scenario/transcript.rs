//! The human-readable transcript of a run. It derives from the state rather than the scheduler's
//! output, so rejected or lost operations do not appear as effects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use kelson_model::id::{Index, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::task::TaskState;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::report::object_status;
use kelson_state::{State, TaskRef};

/// Maximum number of lines, beyond which the run fails.
pub(super) const MAX_LINES: usize = 200_000;

/// The allowed timing difference, because a new instance may need more turns.
const TIME_TOLERANCE: Millis = Millis(500);

/// The lines so far, and the state that they have reported.
#[derive(Debug, Default)]
pub(crate) struct Transcript {
    /// Each with its time; a step has none.
    lines: Vec<(Option<ClusterTime>, String)>,
    last_task: TaskId,
    /// The live tasks, with their names and whether they have a stop order.
    live: BTreeMap<TaskId, (String, bool)>,
    pub(crate) statuses: BTreeMap<ObjectKey, String>,
    statuses_at: Index,
    /// How many tasks each workload has had.
    pub(crate) started: BTreeMap<ObjectKey, usize>,
    /// The number of tasks stopped.
    pub(crate) stopped: usize,
    /// Each workload's peak number of tasks without a stop order.
    pub(crate) peaks: BTreeMap<ObjectKey, usize>,
}

impl Transcript {
    pub(super) fn step(&mut self, label: &str) {
        self.lines.push((None, label.to_owned()));
    }

    pub(super) fn push_line(&mut self, now: ClusterTime, line: String) {
        self.lines.push((Some(now), line));
    }

    pub(super) fn len(&self) -> usize {
        self.lines.len()
    }

    /// How many tasks a workload has had.
    pub(crate) fn started_of(&self, key: &ObjectKey) -> usize {
        self.started.get(key).copied().unwrap_or(0)
    }

    /// Records the changes of a seat's tasks.
    pub(super) fn record_tasks(&mut self, state: &State, seat: &SeatId, now: ClusterTime) {
        let lines = &mut self.lines;
        self.live.retain(|id, (name, is_stopping)| {
            let task = state.tasks.get(*id);
            if let Some(stop) = task.and_then(TaskRef::stop).filter(|_| !*is_stopping) {
                *is_stopping = true;
                self.stopped += 1;
                lines.push((
                    Some(now),
                    format!("{name} is ended: {}", stop.reason.as_str()),
                ));
            }
            if task.is_some_and(|task| task.state() == TaskState::Lost) {
                lines.push((Some(now), format!("{name} is lost")));
            }
            task.is_some_and(|task| !task.state().is_terminal())
        });
        let mut grown = BTreeSet::new();
        let new = state.tasks.since(TaskId(self.last_task.0 + 1));
        for task in new.filter(|task| task.seat() == seat) {
            self.last_task = task.id();
            self.live.insert(task.id(), (task.name(), false));
            *self.started.entry(task.object().clone()).or_default() += 1;
            if grown.insert(task.workload()) {
                let live = state.live_tasks_of(task.workload());
                let peak = self.peaks.entry(task.object().clone()).or_default();
                *peak = live.filter(|it| it.stop().is_none()).count().max(*peak);
            }
            let agent = state.agents.get(&task.agent());
            let agent = agent.map_or("", |agent| agent.description.name.as_str());
            let mut line = format!("{} starts on {agent}", task.name());
            let _ = write!(line, ", generation {}", task.generation());
            for (name, value) in task.environment() {
                let _ = write!(line, ", {name}={value}");
            }
            self.push_line(now, line);
        }
    }

    /// Records changed statuses. Momentary ones are omitted.
    pub(super) fn record_statuses(&mut self, state: &State, seat: &SeatId, now: ClusterTime) {
        if std::mem::replace(&mut self.statuses_at, state.index) == state.index {
            return;
        }
        let mut before = std::mem::take(&mut self.statuses);
        for (key, object) in state.objects.iter() {
            if state.seat_of(key).as_ref() != Some(seat) {
                continue;
            }
            let status = object_status(state, object);
            let reason = status.reason.map(|it| format!(" ({it})"));
            let message = status.message.map(|it| format!(": {it}"));
            let (reason, message) = (reason.unwrap_or_default(), message.unwrap_or_default());
            let summary = format!("{}{reason}{message}", status.health);
            if before.remove(key).as_ref() != Some(&summary) {
                self.push_line(now, format!("{} is {summary}", key.name));
            }
            self.statuses.insert(key.clone(), summary);
        }
        for key in before.keys() {
            self.push_line(now, format!("{} is gone", key.name));
        }
    }

    /// Renders the transcript, with `began` as 0:00:00.
    pub(super) fn text(&self, began: ClusterTime) -> String {
        let mut text = String::new();
        for (at, line) in &self.lines {
            if let Some(seconds) = at.map(|at| at.since(began).0 / 1000) {
                let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
                let _ = write!(text, "  {hours}:{minutes:02}:{:02} ", seconds % 60);
            }
            text.push_str(&line.replace('\n', "\\n"));
            text.push('\n');
        }
        text
    }

    /// The first line that differs from another transcript in content or timing.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        difference(self.untimed(), other.untimed()).or_else(|| {
            let mut both = self.lines.iter().zip(&other.lines).zip(1_usize..);
            both.find_map(|(((expected, line), (found, _)), number)| {
                let (expected, found) = (expected.as_ref()?.0, found.as_ref()?.0);
                let when = if found < expected { "earlier" } else { "later" };
                let by = Millis(expected.abs_diff(found));
                (by > TIME_TOLERANCE)
                    .then(|| format!("line {number} of the transcript, `{line}`, is {by} {when}"))
            })
        })
    }

    fn untimed(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(|(_, line)| line.as_str())
    }
}

/// The first line that differs from the expected one.
pub(super) fn difference<'a>(
    mut expected: impl Iterator<Item = &'a str>,
    mut found: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let quoted =
        |line: Option<&str>| line.map_or("nothing".into(), |it| format!("`{}`", it.trim()));
    for number in 1_usize.. {
        match (expected.next(), found.next()) {
            (None, None) => break,
            (expected, found) if expected == found => {}
            (expected, found) => {
                let (expected, found) = (quoted(expected), quoted(found));
                return Some(format!(
                    "line {number} of the transcript is {found}, not {expected}"
                ));
            }
        }
    }
    None
}
