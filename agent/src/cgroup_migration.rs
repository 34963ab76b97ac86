//! Moves adopted tasks from other cgroups into the agent's systemd task unit.
//!
//! *Flow*: move the shim, create the task's new cgroup with its limits, move its processes, record
//! the cgroup in `spec.json`, and remove the old one.
//!
//! *Guarantees*: the task keeps running, and the next agent completes an interrupted migration.
//!
//! *Caveats*: Linux does not move memory charges, so the new limit counts only later allocations.
//! The shim still knows only the old cgroup, so the agent detects OOM kills.

use std::io;
use std::path::Path;

use crate::isolation::Isolation;
use crate::record::{RUNNING, RunningRecord, SPEC, SpecRecord, read_record, write_record};

/// Migrates a running task if it is outside the task unit, and updates `spec`. Blocks.
pub(crate) fn migrate(
    isolation: &Isolation,
    directory: &Path,
    spec: &mut SpecRecord,
) -> io::Result<()> {
    let running = read_record::<RunningRecord>(directory, RUNNING).map_err(io::Error::other)?;
    if let Some(running) = running {
        isolation.place_shim(running.shim.pid)?;
    }
    if !isolation.is_outside_task_unit(&spec.launch.groups) {
        return Ok(());
    }
    let task = spec.order.task;
    let mut groups = isolation.create(task, &spec.order.template)?;
    groups.bindings.clone_from(&spec.launch.groups.bindings);
    spec.launch.groups.move_into(&groups)?;
    let old = std::mem::replace(&mut spec.launch.groups, groups);
    write_record(directory, SPEC, spec).map_err(io::Error::other)?;
    old.remove();
    tracing::info!(%task, "moved the task into the task unit");
    Ok(())
}

/// Whether an exited task had an OOM kill that its shim could not see. A shim removes the cgroups
/// that it knows, so only a migrated task still has one.
pub(crate) fn has_unseen_oom_kill(directory: &Path) -> bool {
    let spec = read_record::<SpecRecord>(directory, SPEC).ok().flatten();
    spec.is_some_and(|spec| spec.launch.groups.oom_kills() > 0)
}
