//! Per-task metrics. They are rebuilt for each scrape, so a task that has exited leaves no series.

use std::sync::atomic::AtomicU64;

use kelson_model::metrics::{self, Definition};
use kelson_model::usage::UsageRow;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{Number, register};

type PerTask<M> = Family<[(&'static str, String); 6], M>;

pub(super) fn read(rows: &[UsageRow]) -> Registry {
    let mut registry = Registry::default();
    let to = &mut registry;
    let cpu: PerTask<Counter<f64, AtomicU64>> =
        register(to, metrics::TASK_CPU_SECONDS, Family::default());
    let cpu_request: PerTask<Gauge<f64, AtomicU64>> =
        register(to, metrics::TASK_CPU_REQUEST_CORES, Family::default());
    let mut gauge = |definition: Definition| register(to, definition, PerTask::<Number>::default());
    let memory = gauge(metrics::TASK_MEMORY_BYTES);
    let memory_request = gauge(metrics::TASK_MEMORY_REQUEST_BYTES);
    let processes = gauge(metrics::TASK_PROCESSES);
    let disk = gauge(metrics::TASK_DISK_BYTES);
    for row in rows {
        let labels = [
            ("namespace", row.workload.namespace.to_string()),
            ("kind", row.workload.kind.clone()),
            ("workload", row.workload.name.clone()),
            ("name", row.name.clone()),
            ("task", row.id.clone()),
            ("agent", row.agent.clone()),
        ];
        cpu_request
            .get_or_create(&labels)
            .set(row.requested_milli_cpus as f64 / 1e3);
        memory_request
            .get_or_create(&labels)
            .set(row.requested_memory_bytes);
        if let Some(usage) = row.usage {
            cpu.get_or_create(&labels)
                .inc_by(usage.cpu_micros as f64 / 1e6);
            memory.get_or_create(&labels).set(usage.memory_bytes);
            processes.get_or_create(&labels).set(usage.processes);
            if let Some(bytes) = usage.disk_bytes {
                disk.get_or_create(&labels).set(bytes);
            }
        }
    }
    registry
}
