//! Lists the running tasks and volumes in the data directory of a stopped agent.

use std::path::Path;

use crate::layout::Layout;
use crate::record::{EXITED, RUNNING, RunningRecord, SPEC, SpecRecord, read_record};
use crate::volumes::Volumes;
use kelson_shim::proc;

/// The tasks that still run without their agent, formatted like `web.0 (tsk_7)`.
pub fn running_tasks(data_dir: &Path) -> Vec<String> {
    let Ok(root) = data_dir.canonicalize() else {
        return Vec::new();
    };
    let entries = std::fs::read_dir(Layout::new(root).tasks());
    let mut left: Vec<_> = entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| running_in(&entry.path()))
        .collect();
    left.sort_unstable();
    let named = left
        .into_iter()
        .map(|(task, name)| format!("{name} ({task})"));
    named.collect()
}

fn running_in(directory: &Path) -> Option<(kelson_model::id::TaskId, String)> {
    let running: RunningRecord = read_record(directory, RUNNING).ok()??;
    let has_exited = directory.join(EXITED).exists() || !proc::is_alive(running.shim);
    let spec: SpecRecord = read_record(directory, SPEC).ok()??;
    (!has_exited).then_some((spec.order.task, spec.order.name))
}

/// Describes the volumes in an agent's data directory, with owner and size.
///
/// # Errors
/// The volumes cannot be listed.
pub fn stored_volumes(data_dir: &Path) -> std::io::Result<Vec<String>> {
    Volumes::new(Layout::new(data_dir.to_owned()).volumes()).describe_all()
}
