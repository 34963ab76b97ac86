//! Tracks probation, the period after a framework upgrade in which it can be rolled back.
//!
//! *Flow:* `command/frameworks/upgrade_framework.rs` starts it and saves each seat's pairs.
//! `command/frameworks/end_probation.rs` discards them, or restores them with the previous
//! component. *Guarantees:* it lasts until each seat has committed a turn, and that first turn
//! stops no more tasks than the dry run predicted.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::id::{Digest, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Op, Operation, SeatId, TurnError};

use super::State;
use crate::record::{DryRun, Probation, Seat};

impl State {
    /// The seats of a framework.
    pub fn seats_of<'a>(&'a self, framework: &'a ObjectKey) -> impl Iterator<Item = &'a Arc<Seat>> {
        let from = self.seats.range(SeatId::first_of(framework)..);
        let own = from.take_while(move |(id, _)| id.framework == *framework);
        own.map(|(_, seat)| seat)
    }

    /// Whether this is the component from before a framework's probation.
    pub fn is_rollback_target(&self, framework: &ObjectKey, component: &Digest) -> bool {
        let probation = self.probations.get(framework);
        probation.is_some_and(|it| it.before.component.as_ref() == Some(component))
    }

    /// The probation of a seat's component, if it has not yet committed a turn in this seat.
    pub fn untried(&self, seat: &Seat) -> Option<&Probation> {
        let probation = self.probations.get(&seat.id.framework)?;
        (seat.said_at <= probation.since).then_some(probation)
    }

    /// The first seat in which a framework's new component has not yet committed a turn.
    pub fn untried_seat<'a>(&'a self, framework: &'a ObjectKey) -> Option<&'a SeatId> {
        let probation = self.probations.get(framework)?;
        let mut seats = self.seats_of(framework);
        let seat = seats.find(|it| {
            self.untried(it).is_some() && probation.counts_failures_in(&it.id.namespace)
        });
        seat.map(|seat| &seat.id)
    }

    /// Whether a framework's probation has lasted long enough, and each seat has had its turn.
    pub fn is_probation_complete(&self, framework: &ObjectKey, now: ClusterTime) -> bool {
        let probation = self.probations.get(framework);
        probation.is_some_and(|it| it.until <= now) && self.untried_seat(framework).is_none()
    }

    /// Checks a new component's first turn against its dry run, ignoring workloads that have
    /// changed since.
    ///
    /// # Errors
    /// It stops more tasks than the dry run did.
    pub fn check_against_dry_run(
        &self,
        seat: &SeatId,
        operations: &[Operation],
    ) -> Result<(), TurnError> {
        let probation = self.seats.get(seat).and_then(|seat| self.untried(seat));
        let Some(dry_run) = probation.map(|it| &it.dry_run) else {
            return Ok(());
        };
        let stopped = operations.iter().filter_map(|operation| {
            let Op::Kill { task, .. } = &operation.op else {
                return None;
            };
            self.tasks.get(*task)
        });
        let mut is_unchanged: BTreeMap<WorkloadId, bool> = BTreeMap::new();
        let stopped = stopped.filter(|task| {
            let is_unchanged = is_unchanged.entry(task.workload());
            let is_running = !task.state().is_terminal() && task.stop().is_none();
            is_running
                && *is_unchanged
                    .or_insert_with(|| self.is_unchanged_since(dry_run, task.workload()))
        });
        let ends = u32::try_from(stopped.count()).unwrap_or(u32::MAX);
        match dry_run.stops_in(&seat.namespace) {
            Some(foretold) if ends > foretold => Err(TurnError::ExceedsDryRun { ends, foretold }),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether a workload, its tasks and their agents are unchanged since a dry run.
    fn is_unchanged_since(&self, dry_run: &DryRun, workload: WorkloadId) -> bool {
        let object = self.object_of(workload);
        object.is_some_and(|it| !it.is_removed && it.generation_since <= dry_run.time)
            && self.tasks_of(workload).all(|task| {
                let agent = self.agents.get(&task.agent());
                let stays = agent.is_some_and(|it| it.can_keep_tasks() && it.claim.is_none());
                task.changed() <= dry_run.index && (stays || task.state().is_terminal())
            })
    }

    /// Changes each seat of a framework.
    pub(crate) fn change_seats(&mut self, framework: &ObjectKey, change: impl Fn(&mut Seat)) {
        let seats: Vec<Arc<Seat>> = self.seats_of(framework).cloned().collect();
        for mut seat in seats.into_iter().map(Arc::unwrap_or_clone) {
            change(&mut seat);
            self.put_seat(seat);
        }
    }

    /// Ends a framework's probation, if any, and discards the saved pairs.
    pub(crate) fn close_probation(&mut self, framework: &ObjectKey) {
        if self.probations.contains_key(framework) {
            self.put_probation(framework, None);
            self.change_seats(framework, |seat| seat.pairs_before = OrdMap::new());
        }
    }
}
