//! One look at one workload: what there is of it, and all that can be wanted for it.

use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::calm::Calm;
use crate::cluster::Cluster;
use crate::kept;
use crate::quantity::Span;
use crate::rows::{Offer, Task, Workload};
use crate::rules::Clearing;
use crate::template::Template;
use crate::tending::Memo;
use crate::turn::{Health, KillReason, Rollout, Status, Turn};

/// Launches, kills and forgets of one turn; the rest waits for the next, which comes at once.
pub const OPERATIONS: usize = 2000;
/// Operations that are left for a status and notes, where the Framework allows few.
pub(crate) const SPARE_OPERATIONS: u32 = 8;
/// Bytes of state whose reading or writing takes as much fuel as a look at one row.
const BYTES_OF_A_ROW: usize = 25;
/// Under which name it is kept what other workloads may read.
const PUBLISHED: &str = "published";

/// One look at one workload.
///
/// Each look says anew all that is wanted: tasks to start, a wake-up. What a turn has no room for
/// is left out, and the workload is looked at again at once.
#[derive(Debug)]
pub struct Work<'a, 'b> {
    /// The workload.
    pub row: Workload,
    /// Its tasks, ended ones included, by slot and then by age.
    pub tasks: Rc<[&'a Task]>,
    /// What its specification says of tasks.
    pub template: Rc<Template>,
    /// All rows of the seat.
    pub cluster: &'a Cluster,
    /// The turn, for all that is not here: time, notes, specifications of other generations.
    pub turn: &'a mut Turn<'b>,
    pub(crate) offers: Vec<Offer>,
    pub(crate) memo: Memo,
    pub(crate) calm: Option<Calm>,
    pub(crate) rows: usize,
    pub(crate) is_cut: bool,
    pub(crate) has_published: bool,
    pub(crate) words: u64,
    /// The names of the framework's kinds.
    pub(crate) kinds: Rc<[String]>,
}

/// How many more launches, kills and forgets a turn has room for, where `words` bytes stay free.
pub(crate) fn room(turn: &Turn<'_>, words: u64) -> usize {
    let bytes = turn.bytes_left().saturating_sub(words) / turn.bytes_of_launches(1).max(1);
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    let allowed = turn.operations_left().saturating_sub(SPARE_OPERATIONS);
    let allowed = usize::try_from(allowed).unwrap_or(usize::MAX);
    bytes
        .min(allowed)
        .min(OPERATIONS.saturating_sub(turn.operations()))
}

impl<'a, 'b> Work<'a, 'b> {
    pub(crate) fn new(
        id: u64,
        row: Option<&Workload>,
        tasks: Rc<[&'a Task]>,
        cluster: &'a Cluster,
        turn: &'a mut Turn<'b>,
        offers: Vec<Offer>,
        words: u64,
    ) -> Self {
        Self {
            row: row.cloned().unwrap_or(Workload {
                id,
                is_gone: true,
                ..Workload::default()
            }),
            rows: tasks.len(),
            tasks,
            template: Rc::default(),
            cluster,
            turn,
            offers,
            memo: Memo::default(),
            calm: None,
            is_cut: false,
            has_published: false,
            words,
            kinds: Rc::default(),
        }
    }

    /// The workload's name.
    pub fn name(&self) -> &'a str {
        self.cluster.name(self.row.id)
    }

    /// Whether the turn takes one more operation.
    fn has_room(&mut self) -> bool {
        self.is_cut = self.is_cut || room(self.turn, self.words) == 0;
        !self.is_cut
    }

    /// Ends a task. Returns whether the turn had room for that.
    pub fn kill(&mut self, task: u64, reason: KillReason) -> bool {
        let has_room = self.has_room();
        if has_room {
            self.turn.kill(task, reason);
        }
        has_room
    }

    /// Drops an ended task from the rows. Returns whether the turn had room for that.
    pub fn forget(&mut self, task: u64) -> bool {
        let has_room = self.has_room();
        if has_room {
            self.turn.forget(task);
        }
        has_room
    }

    /// Ends and forgets tasks that nobody wants.
    pub fn clear(&mut self, tasks: &[&Task], reason: KillReason) {
        for task in tasks {
            match task.clearing() {
                Clearing::Kill => self.kill(task.id, reason),
                Clearing::Wait => continue,
                Clearing::Forget => self.forget(task.id),
            };
        }
    }

    /// Whether a task [has proved](Task::has_proved) itself. Where it only needs time, there is
    /// another look then.
    pub fn has_proved(&mut self, task: &Task, min_healthy: Span) -> bool {
        let at = task.proved_at(min_healthy.0);
        self.cluster.is_working(task) && at.is_some_and(|at| self.has_passed(Span(0), at))
    }

    /// Says how the workload does. What was said before is not said again, and what is said last in
    /// one look counts.
    pub fn say(&mut self, status: Status) {
        self.memo.status = Some(status);
    }

    /// The status last passed to [`Self::say`] on this value, for example by
    /// [`Slots::keep`](crate::Slots::keep).
    pub fn status(&self) -> Option<&Status> {
        self.memo.status.as_ref()
    }

    /// Says why the workload cannot be looked after.
    pub(crate) fn give_up(&mut self, message: String) {
        self.say(Status {
            generation: self.row.generation,
            health: Health::Degraded,
            rollout: Rollout::Paused,
            reason: "NotScheduled".to_owned(),
            message,
        });
    }

    /// Asks for another look at a cluster time (ms); the earliest wins.
    pub fn wake_at(&mut self, at: u64) {
        let [by_cluster, _] = &mut self.memo.alarms;
        *by_cluster = Some(by_cluster.map_or(at, |other| other.min(at)));
    }

    /// The same by wall time, in ms since 1970.
    pub fn wake_at_wall(&mut self, at: u64) {
        let [_, by_wall] = &mut self.memo.alarms;
        *by_wall = Some(by_wall.map_or(at, |other| other.min(at)));
    }

    /// Whether so long has gone by since a cluster time (ms). Where not, there is another look when
    /// it has.
    pub fn has_passed(&mut self, span: Span, since: u64) -> bool {
        let at = since.saturating_add(span.0);
        if at > self.turn.now {
            self.wake_at(at);
        }
        at <= self.turn.now
    }

    /// Says that this look takes as much fuel again as one at so many tasks, some 6,000 units each.
    /// A turn looks at no more workloads than its fuel is enough for.
    pub fn spend(&mut self, rows: usize) {
        self.rows = self.rows.saturating_add(rows);
    }

    /// What is kept of the workload under a name.
    ///
    /// # Errors
    /// It is there and no `T`.
    pub fn kept<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, String> {
        let bytes = self.turn.read.state(&kept::key(self.row.id, name));
        self.spend(bytes.as_ref().map_or(0, Vec::len) / BYTES_OF_A_ROW);
        kept::parse(bytes, name)
    }

    /// Keeps a value under a name, until the workload is removed. Returns whether it is new.
    pub fn keep(&mut self, name: &str, value: &impl Serialize) -> bool {
        let (bytes, is_new) = self.turn.write(self.row.id, name, value);
        self.spend(bytes / BYTES_OF_A_ROW);
        is_new
    }

    /// Keeps a value for other workloads of the seat; those that have read it are looked at again.
    pub fn publish(&mut self, value: &impl Serialize) {
        self.has_published |= self.keep(PUBLISHED, value);
    }

    /// Another workload of the seat, named as `Job/extract`, and what it has published, where that
    /// is a `T`. There is another look when either changes, or it comes or goes.
    pub fn published<T: DeserializeOwned>(
        &mut self,
        workload: &str,
    ) -> Option<(&'a Workload, Option<T>)> {
        let (kind, name) = workload.split_once('/')?;
        let (_, kind) = self.kinds.iter().zip(0..).find(|(it, _)| *it == kind)?;
        self.memo.watched.push((kind, name.to_owned()));
        self.spend(10);
        let row = self.cluster.named(kind, name)?;
        let bytes = self.turn.read.state(&kept::key(row.id, PUBLISHED));
        self.spend(bytes.as_ref().map_or(0, Vec::len) / BYTES_OF_A_ROW);
        Some((row, kept::parse(bytes, PUBLISHED).ok().flatten()))
    }

    /// Ends and drops all that is left of a workload that was removed.
    pub(crate) fn clear_away(&mut self) {
        self.clear(&Rc::clone(&self.tasks), KillReason::Removed);
        let keys = kept::keys(self.turn.read, self.row.id);
        for key in &keys {
            if self.has_room() {
                self.turn.delete_state(key);
            }
        }
        // There may be more than one list holds.
        self.is_cut |= !keys.is_empty();
    }
}
