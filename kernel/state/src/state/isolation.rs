//! Isolated workloads: their status, and the messages that are held for them.

use std::sync::Arc;

use imbl::Vector;
use kelson_model::id::{Index, WorkloadId};
use kelson_model::object::{Health, ObjectKey, RolloutState};
use kelson_scheduler_api::{Message, SeatId};

use super::State;
use crate::object::{Object, Status};
use crate::record::{Isolation, Seat, WorkloadFailure};

impl Seat {
    /// Queues the messages that were held for a workload.
    pub fn requeue(&mut self, isolation: &Isolation) {
        // Their original entries order them before the exits of their tasks.
        for (at, message) in &isolation.messages {
            Arc::make_mut(self.messages.entry(*at).or_default()).push(message.clone());
            self.heard = self.heard.min(Index(at.0.saturating_sub(1)));
        }
    }
}

impl State {
    /// Whether a workload is isolated.
    pub fn is_isolated(&self, seat: &SeatId, workload: WorkloadId) -> bool {
        let seat = self.seats.get(seat);
        seat.is_some_and(|it| it.isolated.contains_key(&workload))
    }

    /// The object that a failure is about, unless it has changed or left the seat since.
    pub fn failed_object(
        &self,
        seat: &SeatId,
        workload: WorkloadId,
        failure: &WorkloadFailure,
    ) -> Option<&Arc<Object>> {
        let object = self.own_object(seat, workload).ok();
        object.filter(|it| it.generation == failure.generation)
    }

    /// The isolated workloads of a seat, each with its error.
    pub fn isolated_in<'a>(
        &'a self,
        seat: &'a Seat,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a str)> {
        seat.isolated.iter().filter_map(|(workload, it)| {
            let object = self.failed_object(&seat.id, *workload, &it.failure)?;
            Some((&object.key, it.failure.error.as_str()))
        })
    }

    /// Isolates a workload, or updates the failure of an isolated one.
    pub(crate) fn isolate(&mut self, id: &SeatId, workload: WorkloadId, failure: &WorkloadFailure) {
        let Some((seat, object)) = self.seats.get(id).zip(self.object_of(workload)) else {
            return;
        };
        let (mut seat, mut object) = (Seat::clone(seat), Object::clone(object));
        let (status, mut messages) = match seat.isolated.get(&workload) {
            Some(known) => (known.status.clone(), known.messages.clone()),
            None => (object.status, Vector::new()),
        };
        let is_own = |it: &Message| {
            self.tasks
                .get(it.task)
                .is_some_and(|task| task.workload() == workload)
        };
        for (at, batch) in std::mem::take(&mut seat.messages) {
            let (own, others): (Vec<_>, Vec<_>) = batch.iter().cloned().partition(is_own);
            messages.extend(own.into_iter().map(|message| (at, message)));
            if !others.is_empty() {
                seat.messages.insert(at, Arc::new(others));
            }
        }
        object.status = Status {
            generation: failure.generation,
            health: Health::Degraded,
            rollout: RolloutState::Paused,
            reason: "SchedulerFailed".to_owned(),
            message: format!("isolated because its scheduler fails: {}", failure.error),
        };
        let isolation = Isolation {
            failure: failure.clone(),
            status,
            messages,
        };
        seat.isolated.insert(workload, Arc::new(isolation));
        self.put_seat(seat);
        self.put_object(object);
        self.touch_framework_status(id);
    }

    /// Notifies the watchers of a Framework, whose health depends on its isolated workloads.
    fn touch_framework_status(&mut self, id: &SeatId) {
        if self.objects.contains_key(&id.framework) {
            self.journal.touch_object(self.records.index, &id.framework);
        }
    }

    /// Releases a workload whose removal begins: its scheduler runs other code now.
    pub(crate) fn end_isolation_of(&mut self, key: &ObjectKey) {
        let workload = self.objects.get(key).and_then(|it| it.workload);
        if let Some((seat, workload)) = self.seat_of(key).zip(workload) {
            self.end_isolation(&seat, workload);
        }
    }

    /// Releases a workload and queues its messages again. Returns whether it was isolated.
    pub(crate) fn end_isolation(&mut self, id: &SeatId, workload: WorkloadId) -> bool {
        let Some(mut seat) = self.seats.get(id).map(|it| Seat::clone(it)) else {
            return false;
        };
        let Some(isolation) = seat.isolated.remove(&workload) else {
            return false;
        };
        seat.requeue(&isolation);
        // The scheduler might fail on this state again, with no workload left to isolate.
        if self.object_of(workload).is_none() {
            seat.delete_state_of(workload);
        }
        self.touch_framework_status(id);
        // Aborts a turn in flight, which would consume these messages without having seen them.
        // Skipping two numbers also makes the next turn start with a restore.
        seat.turn_no = seat.turn_no.saturating_add(2);
        self.put_seat(seat);
        if let Some(mut object) = self.object_of(workload).map(|it| Object::clone(it)) {
            object.status = isolation.status.clone();
            self.put_object(object);
        }
        true
    }
}
