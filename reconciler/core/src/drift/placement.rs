//! Detects placement drift: tasks that were stopped manually or killed externally.
//!
//! A stop through the kernel has a known author. A signal that the agent did not send has none. A
//! normal exit, a crash, an OOM kill, and any action of the scheduler or agent are not drift.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::task::{StopReason, TaskState, is_manually_stopped};
use kelson_model::time::WallTime;
use serde_json::json;

use super::finding::{Finding, finding, unknown_principal};
use super::scan_data::ScanInput;
use crate::observed::ObservedTask;

pub(super) fn find(input: ScanInput<'_>) -> Vec<Finding> {
    let newest = newest_running(input.tasks);
    let kept_since = complete_since(input.ledger);
    let recorded = |state| -> BTreeSet<TaskId> {
        let items = input.ledger.iter();
        items
            .filter(|item| item.plane == Plane::Placement && item.state == state)
            .filter_map(|item| item.task)
            .collect()
    };
    let (open, healed) = (recorded(DriftState::Open), recorded(DriftState::Healed));
    input
        .tasks
        .iter()
        .filter_map(|task| {
            let (live, principal) = manual_stop(task)?;
            let is_open = open.contains(&task.id);
            let ended_at = task.ended_at.unwrap_or_default();
            let is_forgotten = kept_since.is_some_and(|since| ended_at <= since);
            // A task terminates only once, so a healed item stays healed whatever happens to the
            // replacement.
            if !is_open && (healed.contains(&task.id) || is_forgotten) {
                return None;
            }
            let slot = (&task.workload, task.slot);
            let is_replaced = newest.get(&slot).is_some_and(|id| *id > task.id.0);
            let field = FieldDrift {
                path: format!("/tasks/{}.{}", task.workload.name, task.slot),
                op: "killed".to_owned(),
                desired: json!("running"),
                live: json!(live),
                changed_by: None,
            };
            let object = input.observed.get(&task.workload);
            let mut item = finding(
                &task.workload,
                Plane::Placement,
                object,
                vec![field],
                principal,
                task.ended_at.unwrap_or(input.now),
            );
            item.task = Some(task.id);
            Some(Finding {
                item,
                is_resolved: is_replaced || object.is_none(),
            })
        })
        .collect()
}

/// The newest running task in each slot of each workload.
fn newest_running(tasks: &[ObservedTask]) -> BTreeMap<(&ObjectKey, u32), u64> {
    let mut newest = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.state == TaskState::Running) {
        let id = newest
            .entry((&task.workload, task.slot))
            .or_insert(task.id.0);
        *id = task.id.0.max(*id);
    }
    newest
}

/// The time since which the ledger is complete. A full ledger has dropped older healed items, so a
/// task that is missing from it may already have been reported.
fn complete_since(ledger: &[DriftItem]) -> Option<WallTime> {
    let healed = || {
        ledger
            .iter()
            .filter(|item| item.state == DriftState::Healed)
    };
    if healed().count() < DriftItem::MAX_HEALED {
        return None;
    }
    healed().filter_map(|item| item.healed_at).min()
}

/// Describes how a task was stopped externally, and by whom.
fn manual_stop(task: &ObservedTask) -> Option<(String, Principal)> {
    let is_manual = is_manually_stopped(task.stop_reason, task.exit.as_ref());
    if !task.state.is_terminal() || !is_manual {
        return None;
    }
    if task.stop_reason == Some(StopReason::ByHand) {
        let principal = task
            .stopped_by
            .clone()
            .unwrap_or_else(|| unknown_principal("api"));
        return Some(("stopped by hand".to_owned(), principal));
    }
    let signal = task.exit.as_ref()?.signal?;
    let what = format!("killed by {}", signal_name(signal));
    Some((what, unknown_principal("signal")))
}

fn signal_name(signal: i32) -> String {
    match signal {
        1 => "SIGHUP".to_owned(),
        2 => "SIGINT".to_owned(),
        3 => "SIGQUIT".to_owned(),
        9 => "SIGKILL".to_owned(),
        10 => "SIGUSR1".to_owned(),
        12 => "SIGUSR2".to_owned(),
        15 => "SIGTERM".to_owned(),
        other => format!("signal {other}"),
    }
}
