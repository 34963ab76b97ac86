//! Samples the usage of tasks and of the host into the node's history.
//!
//! *Guarantees*: it needs no control plane, and keeps only each task's last CPU time in memory.
//! *Caveats*: a task that starts and exits between two samples is not recorded.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::{fs, io};

use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_shim::proc;
use kelson_telemetry::history::{
    self, Sample, Series, Store, ended_step, fingerprint, until_next_step,
};
use kelson_telemetry::{Usage, unix_time};
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use crate::pressure::host_memory;
use crate::supervisor::{LiveTask, SupervisorEvent};
use crate::{clock, task_usage};

const MAINTENANCE_SECONDS: u64 = 30;

/// CPU time in microseconds, at a time on the boot clock.
#[derive(Clone, Copy)]
struct Reading {
    cpu_micros: u64,
    at_ms: u64,
}

impl Reading {
    fn now(cpu_micros: u64) -> Self {
        Self {
            cpu_micros,
            at_ms: clock::now().0,
        }
    }

    fn micro_cpus_since(self, earlier: Self) -> u64 {
        let used = self.cpu_micros.saturating_sub(earlier.cpu_micros);
        used.saturating_mul(1000) / self.at_ms.saturating_sub(earlier.at_ms).max(1)
    }
}

#[derive(Default)]
struct Sampler {
    tasks: BTreeMap<TaskId, Reading>,
    /// Absent before the first round, which only takes readings.
    host: Option<Reading>,
    maintained: u64,
}

/// Runs until it is dropped.
pub(crate) async fn record(root: PathBuf, supervisor: mpsc::Sender<SupervisorEvent>) -> Infallible {
    let (mut sampler, mut is_failing) = (Sampler::default(), false);
    loop {
        let (sender, tasks) = oneshot::channel();
        let _ = supervisor.send(SupervisorEvent::ListTasks(sender)).await;
        let Ok(tasks) = tasks.await else {
            // The agent is stopping.
            return std::future::pending().await;
        };
        let root = root.clone();
        let round = tokio::task::spawn_blocking(move || (sampler.round(root, &tasks), sampler));
        let result;
        (result, sampler) = round
            .await
            .unwrap_or_else(|it| (Err(it.into()), Sampler::default()));
        match (std::mem::replace(&mut is_failing, result.is_err()), result) {
            (false, Err(error)) => warn!(%error, "cannot record the usage history; will retry"),
            (true, Ok(())) => info!("the usage history is recorded again"),
            _ => {}
        }
        tokio::time::sleep(until_next_step(unix_time())).await;
    }
}

impl Sampler {
    /// Blocks.
    fn round(&mut self, root: PathBuf, tasks: &[LiveTask]) -> io::Result<()> {
        let (time, store) = (ended_step(unix_time()), Store::of(&root));
        let (busy, cores) = host_cpu(&fs::read_to_string("/proc/stat")?);
        let (reading, mut samples) = (Reading::now(busy), self.measure(tasks));
        // CPU time advances in ticks, which would distort the rate of a very short interval.
        let Some(before) = self
            .host
            .replace(reading)
            .filter(|it| it.at_ms + 1000 < reading.at_ms)
        else {
            return Ok(());
        };
        let ((available, memory), disk) = (
            host_memory().unwrap_or_default(),
            rustix::fs::statvfs(&root)?,
        );
        let host = |micro_cpus, memory_bytes, blocks: u64| {
            let disk_bytes = blocks.saturating_mul(disk.f_frsize);
            Sample::from(Usage {
                count: 1,
                micro_cpus,
                memory_bytes,
                peak_memory_bytes: 0,
                disk_bytes,
            })
        };
        let used = host(
            reading.micro_cpus_since(before),
            memory.saturating_sub(available),
            disk.f_blocks.saturating_sub(disk.f_bavail),
        );
        samples.push((
            Series::Capacity,
            host(cores * 1_000_000, memory, disk.f_blocks),
        ));
        samples.push((Series::Node, used));
        let appended = store.append(time, &samples);
        if time.abs_diff(self.maintained) >= MAINTENANCE_SECONDS {
            self.maintained = time;
            store
                .compact(time)
                .and(store.prune(time, history::MAX_BYTES))?;
        }
        appended
    }

    fn measure(&mut self, tasks: &[LiveTask]) -> Vec<(Series, Sample)> {
        let mut known = std::mem::take(&mut self.tasks);
        let mut templates = BTreeMap::<Series, Usage>::new();
        for task in tasks {
            let (order, before) = (&task.order, known.remove(&task.task));
            let Some((pid, namespace)) = task.pid.zip(order.namespace.parse().ok()) else {
                // Its cgroup can outlast a restart.
                self.tasks.extend(before.map(|it| (task.task, it)));
                continue;
            };
            let usage = task_usage::sample(task.task.0, &task.groups, pid);
            let reading = Reading::now(usage.cpu_micros);
            self.tasks.insert(task.task, reading);
            let start = proc::stat(pid).map_or(0, |it| it.start_ticks * proc::MS_PER_TICK);
            let is_reset = |it: &Reading| start > it.at_ms && reading.cpu_micros < it.cpu_micros;
            let at_ms = self.host.map_or(start, |it| it.at_ms.min(start));
            let before = before.filter(|it| !is_reset(it)).unwrap_or(Reading {
                cpu_micros: 0,
                at_ms,
            });
            let key = ObjectKey::new(&order.kind, namespace, &order.workload);
            let version = (key, order.workload_generation);
            templates
                .entry(Series::Template(version, fingerprint(&order.template)))
                .or_default()
                .add(&Usage {
                    count: 1,
                    micro_cpus: reading.micro_cpus_since(before),
                    memory_bytes: usage.memory_bytes,
                    peak_memory_bytes: usage.memory_bytes,
                    disk_bytes: 0,
                });
        }
        templates
            .into_iter()
            .map(|(series, usage)| (series, usage.into()))
            .collect()
    }
}

/// The busy time in microseconds and the number of cores, from `/proc/stat`.
fn host_cpu(stat: &str) -> (u64, u64) {
    let mut lines = stat.lines().filter(|it| it.starts_with("cpu"));
    let columns = lines
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .enumerate();
    // Columns 4 and 5 are idle and I/O wait. Guest time, from 9 on, is part of the user time.
    let busy = columns.filter(|it| matches!(it.0, 1..=3 | 6..=8));
    let ticks: u64 = busy.filter_map(|it| it.1.parse::<u64>().ok()).sum();
    (ticks * proc::MS_PER_TICK * 1000, lines.count() as u64)
}
