//! Registers the logs of this node's tasks and ingress with its shipper.

use kelson_agent_core::TaskOrder;
use kelson_log_shipping::{Labels, LogFile, RecordType, Shipper};
use kelson_model::id::TaskId;

use crate::layout::Layout;
use crate::record::{LOGS, SPEC, SpecRecord, read_record};

const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// A shipper that follows the tasks of the agent's previous run. Blocks.
pub(crate) fn open(layout: &Layout, node: &str) -> Shipper {
    let shipper = Shipper::new(layout.log_queues(), node.to_owned());
    shipper.follow_access_logs(kelson_telemetry::access_log::directory(layout.root()));
    for entry in std::fs::read_dir(layout.tasks())
        .into_iter()
        .flatten()
        .flatten()
    {
        if let Ok(Some(spec)) = read_record::<SpecRecord>(&entry.path(), SPEC) {
            follow(&shipper, layout, &spec.order);
        }
    }
    shipper
}

pub(crate) fn follow(shipper: &Shipper, layout: &Layout, order: &TaskOrder) {
    if order.copy_of.is_some() {
        return;
    }
    let (task, generation) = (
        order.task.to_string(),
        order.workload_generation.map(|it| it.to_string()),
    );
    for stream in STREAMS {
        let mut labels = vec![
            ("namespace", &*order.namespace),
            ("kind", &order.kind),
            ("workload", &order.workload),
            ("instance", &order.name),
            ("task", &task),
            ("stream", stream),
        ];
        labels.extend(generation.as_deref().map(|it| ("generation", it)));
        let file = LogFile {
            path: layout
                .task(order.task)
                .join(LOGS)
                .join(format!("{stream}.log")),
            labels: Labels::new(RecordType::Tasks, &labels),
        };
        shipper.follow(format!("{task}.{stream}"), file);
    }
}

/// Queues the rest of a task's logs, before they are moved or deleted. Blocks.
pub(crate) fn finish(shipper: &Shipper, task: TaskId) {
    for stream in STREAMS {
        shipper.finish(&format!("{task}.{stream}"));
    }
}
