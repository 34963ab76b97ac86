//! Measures the CPU and memory of tasks, from their cgroups or else from their process trees.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use kelson_model::id::TaskId;
use kelson_proto::v1::{TaskUsage, UsageReport, UsageRequest};
use kelson_proto::{Stream, StreamError};
use kelson_shim::proc;
use prost::Message as _;

use crate::driver::TaskAccess;
use crate::layout::Layout;

/// Tasks per report; an encoded row has fewer than 64 bytes.
const REPORT_ROWS: usize = kelson_proto::STREAM_MESSAGE / 64;

pub(super) async fn serve(
    layout: &Layout,
    request: UsageRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    stream.accept().await?;
    let layout = layout.clone();
    let measured = tokio::task::spawn_blocking(move || measure(&layout, &request)).await;
    for tasks in measured.map_err(StreamError::failed)?.chunks(REPORT_ROWS) {
        let report = UsageReport {
            tasks: tasks.to_vec(),
        };
        stream.send(report.encode_to_vec().into()).await?;
    }
    Ok(())
}

/// Measures those of the tasks that run. Blocks for the request's interval.
fn measure(layout: &Layout, request: &UsageRequest) -> Vec<TaskUsage> {
    let open = |task: &u64| Some((*task, TaskAccess::open(layout, TaskId(*task)).ok()?));
    let tasks: BTreeMap<u64, TaskAccess> = request.tasks.iter().filter_map(open).collect();
    let sample_all = || {
        tasks
            .iter()
            .map(|(task, access)| (sample(*task, access), Instant::now()))
    };
    if request.interval_ms == 0 {
        return sample_all().map(|(usage, _)| usage).collect();
    }
    let first: Vec<_> = sample_all().collect();
    std::thread::sleep(Duration::from_millis(request.interval_ms.into()));
    let rates = sample_all()
        .zip(first)
        .map(|((usage, end), (before, start))| {
            let elapsed_ms = u64::try_from((end - start).as_millis()).unwrap_or(u64::MAX);
            let milli_cpus = usage.cpu_micros.saturating_sub(before.cpu_micros) / elapsed_ms.max(1);
            TaskUsage {
                milli_cpus,
                ..usage
            }
        });
    rates.collect()
}

fn sample(task: u64, access: &TaskAccess) -> TaskUsage {
    // The names differ between cgroup v1 and v2, so whichever group has a value provides it.
    let files = |name: &'static str| {
        let groups = access.groups().groups.iter();
        groups.filter_map(move |group| fs::read_to_string(group.path.join(name)).ok())
    };
    let read = |name, key| files(name).find_map(|content| field(&content, key));
    let pids = match files("cgroup.procs").next() {
        Some(content) => numbers(&content).collect(),
        None => process_tree(access.pid()),
    };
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
    }
}

/// The number after a key at the start of a line.
fn field(content: &str, key: &str) -> Option<u64> {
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
