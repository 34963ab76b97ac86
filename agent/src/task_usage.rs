//! Measures the CPU and memory of tasks, from their cgroups or else from their process trees.

use std::collections::BTreeSet;
use std::fs;

use kelson_proto::v1::TaskUsage;
use kelson_shim::proc;

use crate::isolation::TaskCgroups;

/// Measures a running task. Blocks.
pub(crate) fn sample(task: u64, groups: &TaskCgroups, pid: u32) -> TaskUsage {
    // The names differ between cgroup v1 and v2, so whichever group has a value provides it.
    let files = |name: &'static str| {
        let groups = groups.groups.iter();
        groups.filter_map(move |group| fs::read_to_string(group.path.join(name)).ok())
    };
    let read = |name, key| files(name).find_map(|content| field(&content, key));
    let pids = processes(groups, pid);
    let cpu = read("cpu.stat", "usage_usec ").or_else(|| Some(read("cpuacct.usage", "")? / 1000));
    let charged = read("memory.current", "").or_else(|| read("memory.usage_in_bytes", ""));
    let cache = read("memory.stat", "total_inactive_file ")
        .or_else(|| read("memory.stat", "inactive_file "));
    let sum = |of: fn(u32) -> Option<u64>| pids.iter().copied().filter_map(of).sum::<u64>();
    TaskUsage {
        task,
        cpu_micros: cpu.unwrap_or_else(|| sum(cpu_micros)),
        milli_cpus: 0,
        memory_bytes: charged.map_or_else(
            || sum(resident_bytes),
            |it| it.saturating_sub(cache.unwrap_or(0)),
        ),
        processes: pids.len() as u64,
        disk_bytes: None,
        cache_bytes: read("memory.stat", "total_active_file ")
            .or_else(|| read("memory.stat", "active_file "))
            .unwrap_or(0),
    }
}

/// The processes of a running task.
pub(crate) fn processes(groups: &TaskCgroups, pid: u32) -> BTreeSet<u32> {
    let mut groups = groups.groups.iter();
    match groups.find_map(|it| fs::read_to_string(it.path.join("cgroup.procs")).ok()) {
        Some(content) => numbers(&content).collect(),
        None => process_tree(pid),
    }
}

/// The number after a key at the start of a line.
pub(crate) fn field(content: &str, key: &str) -> Option<u64> {
    let rest = content.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

fn numbers(content: &str) -> impl Iterator<Item = u32> {
    content.split_whitespace().filter_map(|it| it.parse().ok())
}

fn process_tree(root: u32) -> BTreeSet<u32> {
    let (mut found, mut pending) = (BTreeSet::from([root]), vec![root]);
    while let Some(pid) = pending.pop() {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            pending.extend(numbers(&children).filter(|child| found.insert(*child)));
        }
    }
    found
}

fn cpu_micros(pid: u32) -> Option<u64> {
    proc::stat(pid).map(|it| (it.user_ticks + it.system_ticks) * proc::MS_PER_TICK * 1000)
}

fn resident_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(field(&status, "VmRSS:")? * 1024)
}
