//! Keeps an active run while no task of the run that would replace it can be placed.

use kelson_sdk::{Fit, Successors};

use crate::ledger::ReconcilePass;

impl ReconcilePass<'_, '_, '_> {
    /// Whether the active runs may be stopped for a new one. If not, it asks for another turn.
    pub(crate) fn may_replace(&mut self) -> bool {
        self.is_unplaceable = self.lacks_capacity();
        if self.is_unplaceable {
            self.work.wake_at(Successors::retry_at(self.work.turn.now));
        }
        !self.is_unplaceable
    }

    fn lacks_capacity(&self) -> bool {
        let (work, row) = (&*self.work, &self.work.row);
        let runs = self.ledger.runs.iter().filter(|run| run.verdict.is_none());
        let tasks = Vec::from_iter(runs.flat_map(|run| self.tasks_of(run)));
        if !tasks.iter().any(|task| work.cluster.is_working(task)) {
            return false;
        }
        let pinned = work.turn.read.volumes(row.id, row.generation, 0);
        let mut successors = Successors::new(row.generation, vec![0]);
        tasks.iter().all(|task| {
            let is_same = task.template_id == row.template_id && !work.cluster.has_to_go(task);
            !is_same
                && (work.cluster.has_to_go(task) || !successors.fits_after_all(work, task))
                && Fit::Nowhere
                    == match pinned.contains_key(&task.slot) {
                        true => successors.in_place(work, task),
                        false => successors.anywhere(work, task),
                    }
        })
    }
}
