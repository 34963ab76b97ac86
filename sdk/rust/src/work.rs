//! One pass over one workload: its rows, and the operations on it.

use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::controller::Memo;
use crate::kept;
use crate::quantity::Span;
use crate::rows::{Offer, Task, Workload};
use crate::rules::Clearing;
use crate::settled_slots::SettledSlots;
use crate::template::Template;
use crate::turn::{Health, KillReason, Rollout, Status, Turn};

/// The most launches, kills and forgets of one turn. The rest waits for the next, which follows
/// immediately.
pub const OPERATIONS: usize = 2000;
/// The operations reserved for a status and notes, in case the Framework allows few.
pub(crate) const SPARE_OPERATIONS: u32 = 8;
/// The bytes of state that cost as much fuel to read or write as one row.
const BYTES_OF_A_ROW: usize = 25;
/// The name of the stored value that other workloads may read.
const PUBLISHED: &str = "published";

/// One pass over one workload.
///
/// Each pass declares all that the workload needs, such as tasks to start and a timer. What exceeds
/// the turn's budget is dropped, and another pass follows immediately.
#[derive(Debug)]
pub struct Work<'a, 'b> {
    /// The workload.
    pub row: Workload,
    /// Its tasks, including terminated ones, by slot and then by age.
    pub tasks: Rc<[&'a Task]>,
    /// Its task template.
    pub template: Rc<Template>,
    /// All rows of the seat.
    pub cluster: &'a Cluster,
    /// The turn, for all that is not here: time, notes, specifications of other generations.
    pub turn: &'a mut Turn<'b>,
    pub(crate) offers: Vec<Offer>,
    pub(crate) memo: Memo,
    pub(crate) settled: Option<SettledSlots>,
    pub(crate) rows: usize,
    pub(crate) is_cut: bool,
    pub(crate) has_published: bool,
    pub(crate) reserved: u64,
    /// The names of the framework's kinds.
    pub(crate) kinds: Rc<[String]>,
}

/// How many more launches, kills and forgets fit into a turn, if `reserved` bytes stay free.
pub(crate) fn room(turn: &Turn<'_>, reserved: u64) -> usize {
    let bytes = turn.bytes_left().saturating_sub(reserved) / turn.bytes_of_launches(1).max(1);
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
        reserved: u64,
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
            settled: None,
            is_cut: false,
            has_published: false,
            reserved,
            kinds: Rc::default(),
        }
    }

    /// The workload's name.
    pub fn name(&self) -> &'a str {
        self.cluster.name(self.row.id)
    }

    /// Whether the turn takes one more operation.
    fn has_room(&mut self) -> bool {
        self.is_cut = self.is_cut || room(self.turn, self.reserved) == 0;
        !self.is_cut
    }

    /// Stops a task. Returns whether the turn's budget allowed it.
    pub fn kill(&mut self, task: u64, reason: KillReason) -> bool {
        let has_room = self.has_room();
        if has_room {
            self.turn.kill(task, reason);
        }
        has_room
    }

    /// Drops a terminated task from the rows. Returns whether the turn's budget allowed it.
    pub fn forget(&mut self, task: u64) -> bool {
        let has_room = self.has_room();
        if has_room {
            self.turn.forget(task);
        }
        has_room
    }

    /// Stops and forgets unwanted tasks.
    pub fn clear(&mut self, tasks: &[&Task], reason: KillReason) {
        for task in tasks {
            match task.clearing() {
                Clearing::Kill => self.kill(task.id, reason),
                Clearing::Wait => continue,
                Clearing::Forget => self.forget(task.id),
            };
        }
    }

    /// Whether a task [is available](Task::has_proved). If it only needs more time, this schedules
    /// a pass for then.
    pub fn has_proved(&mut self, task: &Task, min_healthy: Span) -> bool {
        let at = task.proved_at(min_healthy.0);
        self.cluster.is_working(task) && at.is_some_and(|at| self.has_passed(Span(0), at))
    }

    /// Sets the workload's status. The last one of a pass counts, and an unchanged one is not sent
    /// again.
    pub fn say(&mut self, status: Status) {
        self.memo.status = Some(status);
    }

    /// The status last passed to [`Self::say`] on this value, for example by
    /// [`Slots::keep`](crate::Slots::keep).
    pub fn status(&self) -> Option<&Status> {
        self.memo.status.as_ref()
    }

    /// Reports why the workload cannot be reconciled.
    pub(crate) fn give_up(&mut self, message: String) {
        self.say(Status {
            generation: self.row.generation,
            health: Health::Degraded,
            rollout: Rollout::Paused,
            reason: "NotScheduled".to_owned(),
            message,
        });
    }

    /// Schedules a pass at a cluster time (ms); the earliest wins.
    pub fn wake_at(&mut self, at: u64) {
        let [by_cluster, _] = &mut self.memo.alarms;
        *by_cluster = Some(by_cluster.map_or(at, |other| other.min(at)));
    }

    /// The same by wall time, in ms since 1970.
    pub fn wake_at_wall(&mut self, at: u64) {
        let [_, by_wall] = &mut self.memo.alarms;
        *by_wall = Some(by_wall.map_or(at, |other| other.min(at)));
    }

    /// Whether `span` has elapsed since a cluster time (ms). If not, this schedules a pass for
    /// then.
    pub fn has_passed(&mut self, span: Span, since: u64) -> bool {
        let at = since.saturating_add(span.0);
        if at > self.turn.now {
            self.wake_at(at);
        }
        at <= self.turn.now
    }

    /// Adds the fuel of this many tasks, about 6,000 units each, to the estimated cost of this
    /// pass. A turn reconciles only as many workloads as its fuel allows.
    pub fn spend(&mut self, rows: usize) {
        self.rows = self.rows.saturating_add(rows);
    }

    /// Reads a stored value of the workload.
    ///
    /// # Errors
    /// The value is not a `T`.
    pub fn kept<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, String> {
        let bytes = self.turn.read.state(&kept::key(self.row.id, name));
        self.spend(bytes.as_ref().map_or(0, Vec::len) / BYTES_OF_A_ROW);
        kept::parse(bytes, name)
    }

    /// Stores a value until the workload is removed. Returns whether it has changed.
    pub fn keep(&mut self, name: &str, value: &impl Serialize) -> bool {
        let (bytes, is_new) = self.turn.write(self.row.id, name, value);
        self.spend(bytes / BYTES_OF_A_ROW);
        is_new
    }

    /// Stores a value for other workloads of the seat, and schedules a pass for those that have
    /// read it.
    pub fn publish(&mut self, value: &impl Serialize) {
        self.has_published |= self.keep(PUBLISHED, value);
    }

    /// Another workload of the seat, named like `Job/extract`, and its published value if that is a
    /// `T`. A pass follows when either changes, appears or disappears.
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

    /// Stops the tasks and deletes the values of a removed workload.
    pub(crate) fn clear_away(&mut self) {
        self.clear(&Rc::clone(&self.tasks), KillReason::Removed);
        let keys = kept::keys(self.turn.read, self.row.id);
        for key in &keys {
            if self.has_room() {
                self.turn.delete_state(key);
            }
        }
        // There may be more than one page of keys.
        self.is_cut |= !keys.is_empty();
    }
}
