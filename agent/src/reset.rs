//! Kills all tasks of a data directory while no agent is running.

use std::collections::BTreeSet;
use std::path::Path;

use kelson_model::id::TaskId;

use crate::certificates::CertificateFiles;
use crate::config::AgentError;
use crate::driver::remove_firewall;
use crate::identity::lock_directory;
use crate::isolation::Isolation;
use crate::kill::{TaskProcesses, shims};
use crate::layout::Layout;

/// Kills the tasks of an abandoned data directory, with their descendants and shims, and removes
/// their cgroups. The directory itself stays. May block for seconds.
///
/// # Errors
/// An agent holds the directory, or a process cannot be killed.
pub fn kill_all_tasks(data_dir: &Path) -> Result<(), AgentError> {
    if !data_dir.is_dir() {
        return Ok(());
    }
    let _lock = lock_directory(data_dir)?;
    let io = |source| AgentError::Io {
        path: data_dir.to_owned(),
        source,
    };
    let root = data_dir.canonicalize().map_err(io)?;
    let isolation = Isolation::none().with_recorded_parents(&root);
    let layout = Layout::new(root);
    let mut left = Vec::new();
    for task in find_tasks(&layout, &isolation) {
        let processes = TaskProcesses::for_task(&layout, &isolation, task);
        if !processes.kill_all() {
            left.push(task.to_string());
        }
        processes.remove_groups();
        CertificateFiles::remove(&layout, task);
    }
    crate::proxy::stop(layout.root());
    remove_firewall(&layout);
    isolation.sweep(|_| false);
    isolation.remove();
    crate::volumes::Volumes::new(layout.volumes())
        .unmount_all()
        .map_err(io)?;
    if left.is_empty() {
        return Ok(());
    }
    let some = std::io::Error::other(format!("cannot kill these processes: {}", left.join(", ")));
    Err(io(some))
}

/// All tasks that have a directory, a cgroup or a shim.
fn find_tasks(layout: &Layout, isolation: &Isolation) -> BTreeSet<TaskId> {
    let mut out: BTreeSet<TaskId> = isolation.tasks().into_iter().collect();
    let named = |path: &Path| path.file_name()?.to_str()?.parse::<TaskId>().ok();
    if let Ok(entries) = std::fs::read_dir(layout.tasks()) {
        out.extend(entries.flatten().filter_map(|entry| named(&entry.path())));
    }
    let held = shims().into_iter().map(|(_, directory)| directory);
    let held = held.filter(|directory| directory.parent() == Some(&layout.tasks()));
    out.extend(held.filter_map(|directory| named(&directory)));
    out
}
