//! Detects drift on the node: manually changed cgroup limits, and changes to a task's program since
//! its start.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::TaskId;
use kelson_proto::v1::AgentDrift;

use crate::driver::Repair;
use crate::isolation::{Difference, Limit};
use crate::program_drift::ProgramBaseline;
use kelson_shim::proc;

/// Maximum number of reports queued for a session.
const MAX_PENDING_REPORTS: usize = 1000;

/// The expected state of one task.
#[derive(Debug, Clone)]
pub(crate) struct DriftTarget {
    pub(crate) task: TaskId,
    /// Its program.
    pub(crate) pid: Option<u32>,
    pub(crate) limits: Vec<Limit>,
    pub(crate) started: Arc<ProgramBaseline>,
    pub(crate) is_enforced: bool,
}

/// A task's differences, and whether each was reverted.
#[derive(Debug, Clone)]
pub(crate) struct DriftObservation {
    task: TaskId,
    /// Whether its program has exited and its shim has not reaped it yet.
    pub(crate) is_unreaped: bool,
    differences: Vec<(Difference, bool)>,
}

impl DriftObservation {
    /// The task's ID.
    pub(crate) fn task(&self) -> TaskId {
        self.task
    }

    /// Adds the drivers' repairs for this task as healed differences.
    pub(crate) fn add_repairs(&mut self, repairs: &[Repair]) {
        for (_, field) in repairs.iter().filter(|it| it.0 == self.task) {
            let difference = Difference {
                field: (*field).to_owned(),
                desired: "intact".into(),
                live: "changed".into(),
            };
            self.differences.push((difference, true));
        }
    }
}

/// Compares the live state and reverts enforced limits. Reads one small file per limit, and one per
/// program.
pub(crate) fn compare(watched: &[DriftTarget]) -> Vec<DriftObservation> {
    watched
        .iter()
        .map(|one| {
            let differences = one.limits.iter().filter_map(|limit| {
                let difference = limit.difference()?;
                let is_healed =
                    one.is_enforced && limit.set().is_ok() && limit.difference().is_none();
                Some((difference, is_healed))
            });
            let program_differences = one.started.differences(one.pid).map(|it| (it, false));
            DriftObservation {
                task: one.task,
                is_unreaped: one.pid.is_some_and(is_unreaped),
                differences: differences.chain(program_differences).collect(),
            }
        })
        .collect()
}

/// Whether a program has exited and its shim is not waiting for the rest of its process group.
fn is_unreaped(program: u32) -> bool {
    let Some(ended) = proc::stat(program).filter(|it| it.is_zombie()) else {
        return false;
    };
    // The shim leads the session.
    let mut others = proc::children_of(ended.session)
        .into_iter()
        .filter_map(proc::stat);
    proc::identify(ended.session).is_some_and(proc::is_stopped)
        || !others.any(|it| it.group == program && !it.is_zombie())
}

/// Unresolved differences, and reports not yet sent to the kernel.
#[derive(Debug, Default)]
pub(crate) struct DriftTracker {
    open: BTreeMap<(TaskId, String), Difference>,
    pending: Vec<AgentDrift>,
}

impl DriftTracker {
    /// Records observations and reports new, changed and healed differences.
    pub(crate) fn record(&mut self, observations: Vec<DriftObservation>) {
        for one in observations {
            let mut still_open = std::collections::BTreeSet::new();
            for (difference, is_healed) in one.differences {
                let key = (one.task, difference.field.clone());
                if self.open.get(&key) != Some(&difference) {
                    self.report(one.task, &difference, false);
                }
                if is_healed {
                    self.open.remove(&key);
                    self.report(one.task, &difference, true);
                } else {
                    still_open.insert(difference.field.clone());
                    self.open.insert(key, difference);
                }
            }
            let gone: Vec<(TaskId, String)> = self
                .open
                .keys()
                .filter(|(task, field)| *task == one.task && !still_open.contains(field))
                .cloned()
                .collect();
            for key in gone {
                if let Some(difference) = self.open.remove(&key) {
                    self.report(one.task, &difference, true);
                }
            }
        }
    }

    /// Drops a terminated task.
    pub(crate) fn forget(&mut self, task: TaskId) {
        self.open.retain(|(open, _), _| *open != task);
    }

    /// Queues all unresolved differences again, for a new session.
    pub(crate) fn resend_open(&mut self) {
        let open: Vec<(TaskId, Difference)> = self
            .open
            .iter()
            .map(|((task, _), difference)| (*task, difference.clone()))
            .collect();
        for (task, difference) in open {
            self.report(task, &difference, false);
        }
    }

    /// Takes the oldest pending report.
    pub(crate) fn pop_report(&mut self) -> Option<AgentDrift> {
        (!self.pending.is_empty()).then(|| self.pending.remove(0))
    }

    fn report(&mut self, task: TaskId, difference: &Difference, healed: bool) {
        if self.pending.len() >= MAX_PENDING_REPORTS {
            self.pending.remove(0);
        }
        tracing::info!(%task, field = difference.field, healed, "the task has drifted from its assignment");
        self.pending.push(AgentDrift {
            task: task.0,
            field: difference.field.clone(),
            desired_json: difference.desired.to_string(),
            live_json: difference.live.to_string(),
            healed,
        });
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn watch(directory: &std::path::Path, is_enforced: bool) -> Vec<DriftTarget> {
        let limit = Limit {
            path: directory.to_owned(),
            file: "memory.max".to_owned(),
            value: 8192,
        };
        limit.set().unwrap();
        vec![DriftTarget {
            task: TaskId(1),
            pid: None,
            limits: vec![limit],
            started: Arc::default(),
            is_enforced,
        }]
    }

    fn reports(tracker: &mut DriftTracker) -> Vec<(String, bool)> {
        std::iter::from_fn(|| tracker.pop_report())
            .map(|drift| (drift.live_json, drift.healed))
            .collect()
    }

    #[test]
    fn drift_and_its_resolution_are_each_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let watched = watch(directory.path(), false);
        let mut tracker = DriftTracker::default();
        tracker.record(compare(&watched));
        assert!(reports(&mut tracker).is_empty());
        std::fs::write(directory.path().join("memory.max"), "4096").unwrap();
        tracker.record(compare(&watched));
        tracker.record(compare(&watched));
        assert_eq!(reports(&mut tracker), [("4096".to_owned(), false)]);
        tracker.resend_open();
        assert_eq!(reports(&mut tracker).len(), 1, "a new session hears it");
        std::fs::write(directory.path().join("memory.max"), "8192").unwrap();
        tracker.record(compare(&watched));
        assert_eq!(reports(&mut tracker), [("4096".to_owned(), true)]);
    }

    #[test]
    fn an_enforced_limit_is_reverted_and_both_changes_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let watched = watch(directory.path(), true);
        let mut tracker = DriftTracker::default();
        std::fs::write(directory.path().join("memory.max"), "max").unwrap();
        tracker.record(compare(&watched));
        assert_eq!(
            reports(&mut tracker),
            [("\"max\"".to_owned(), false), ("\"max\"".to_owned(), true)]
        );
        assert_eq!(
            std::fs::read_to_string(directory.path().join("memory.max")).unwrap(),
            "8192"
        );
    }
}
