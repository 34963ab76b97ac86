//! Tracks the assignments that have not been sent on a session.

use std::collections::BTreeSet;

use kelson_model::id::{Index, TaskId};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Beyond this many tasks, the full list is sent.
const MAX_TASKS: usize = 10_000;

/// The assignments to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AssignmentChanges {
    /// The list of all assignments.
    FullList,
    /// The current assignments of these tasks, which bring the agent up to this index.
    Tasks(BTreeSet<TaskId>, Index),
}

impl Default for AssignmentChanges {
    fn default() -> Self {
        Self::Tasks(BTreeSet::new(), Index(0))
    }
}

/// Accumulates changes until they are sent.
///
/// *Guarantees:* memory is bounded. Repeated changes to a task are coalesced for a slow agent.
/// Changes added during a send go into the next one.
#[derive(Debug, Default)]
pub(crate) struct PendingAssignments {
    changes: Mutex<AssignmentChanges>,
    wake: Notify,
}

impl PendingAssignments {
    /// Adds all tasks that changed up to the index `complete`.
    pub(crate) fn add(&self, tasks: impl IntoIterator<Item = TaskId>, complete: Index) {
        self.change(|changes| {
            if let AssignmentChanges::Tasks(known, up_to) = changes {
                known.extend(tasks);
                *up_to = complete;
                if known.len() > MAX_TASKS {
                    *changes = AssignmentChanges::FullList;
                }
            }
        });
    }

    /// Schedules the full list.
    pub(crate) fn request_full_list(&self) {
        self.change(|changes| *changes = AssignmentChanges::FullList);
    }

    fn change(&self, change: impl FnOnce(&mut AssignmentChanges)) {
        change(&mut self.changes.lock());
        self.wake.notify_one();
    }

    /// Waits for changes and takes them all.
    pub(crate) async fn take(&self) -> AssignmentChanges {
        loop {
            let changes = std::mem::take(&mut *self.changes.lock());
            if changes != AssignmentChanges::default() {
                return changes;
            }
            self.wake.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn too_many_tasks_become_a_full_list_and_tracking_restarts() {
        let pending = PendingAssignments::default();
        pending.add([TaskId(1), TaskId(1)], Index(8));
        pending.add([TaskId(2)], Index(9));
        let two = [TaskId(1), TaskId(2)].into_iter().collect();
        assert_eq!(
            pending.take().await,
            AssignmentChanges::Tasks(two, Index(9))
        );
        pending.add((0..20_000).map(TaskId), Index(10));
        pending.add([TaskId(7)], Index(11));
        assert_eq!(pending.take().await, AssignmentChanges::FullList);
        pending.add([TaskId(7)], Index(12));
        let one = [TaskId(7)].into_iter().collect();
        assert_eq!(
            pending.take().await,
            AssignmentChanges::Tasks(one, Index(12))
        );
    }
}
