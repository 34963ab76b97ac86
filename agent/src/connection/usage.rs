//! Answers requests for the resource usage of tasks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kelson_model::id::TaskId;
use kelson_proto::v1::{TaskUsage, UsageReport, UsageRequest};
use kelson_proto::{Stream, StreamError};
use prost::Message as _;

use crate::driver::TaskAccess;
use crate::layout::Layout;
use crate::pressure::DiskUsages;
use crate::task_usage::sample;

/// Tasks per report; an encoded row has fewer than 96 bytes.
const REPORT_ROWS: usize = kelson_proto::STREAM_MESSAGE / 96;

pub(super) async fn serve(
    layout: &Layout,
    disk_usages: &DiskUsages,
    request: UsageRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    stream.accept().await?;
    let layout = layout.clone();
    let measured = tokio::task::spawn_blocking(move || measure(&layout, &request)).await;
    let mut measured = measured.map_err(StreamError::failed)?;
    for usage in &mut measured {
        usage.disk_bytes = disk_usages.bytes(TaskId(usage.task));
    }
    for tasks in measured.chunks(REPORT_ROWS) {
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
            .map(|(task, access)| (sample(*task, access.groups(), access.pid()), Instant::now()))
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
