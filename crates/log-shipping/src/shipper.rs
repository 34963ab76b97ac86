//! The log sinks of one agent or member.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::config::{ConfigValues, SinkStatus, is_config_name};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use crate::exporter::Exporter;
use crate::log_files::{Followed, LogFile};
use crate::queue::{Queue, Watermark};
use crate::record::RecordType;
use crate::sender::Sender;
use crate::settings::Selection;
use crate::status::Status;

/// A pass costs one `stat` for each log that has not rotated.
const COLLECT_INTERVAL: Duration = Duration::from_millis(200);

/// Ships a node's logs. Dropping it stops its tasks, and leaves the queues to its successor.
#[derive(Debug)]
pub struct Shipper {
    directory: PathBuf,
    node: String,
    followed: Arc<Followed>,
    sinks: Mutex<BTreeMap<String, Arc<Sink>>>,
}

#[derive(Debug)]
struct Sink {
    values: ConfigValues,
    selection: Selection,
    queue: Arc<Mutex<Queue>>,
    status: Arc<Status>,
    tasks: Mutex<JoinSet<()>>,
}

impl Shipper {
    /// Creates a shipper without sinks, whose queues will be in `directory`.
    pub fn new(directory: PathBuf, node: String) -> Self {
        Self {
            directory,
            node,
            followed: Arc::default(),
            sinks: Mutex::default(),
        }
    }

    fn all(&self) -> Vec<Arc<Sink>> {
        self.sinks.lock().values().cloned().collect()
    }

    fn find(&self, name: &str) -> Option<Arc<Sink>> {
        self.sinks.lock().get(name).cloned()
    }

    /// Starts, updates and stops sinks. An updated sink keeps its queue. Follow the existing logs
    /// first, or their queues count as finished. Blocks, and requires a tokio runtime.
    pub fn configure(&self, sinks: &BTreeMap<String, ConfigValues>) {
        let removed = Vec::from_iter(
            self.sinks
                .lock()
                .extract_if(.., |name, _| !sinks.contains_key(name)),
        );
        for (_, sink) in removed {
            // A pass that has already started must not write to the directory again.
            let mut queue = sink.queue.lock();
            queue.selection = Selection::nothing();
            queue.streams.clear();
        }
        for (name, values) in sinks.iter().filter(|it| is_config_name(it.0)) {
            let previous = self.find(name);
            if previous.as_ref().is_none_or(|it| it.values != *values) {
                let sink = Arc::new(self.start(name, values, previous));
                self.sinks.lock().insert(name.clone(), sink);
            }
        }
    }

    fn start(&self, name: &str, values: &ConfigValues, previous: Option<Arc<Sink>>) -> Sink {
        let parsed = Selection::parse(values);
        let selection = parsed.clone().unwrap_or_else(|_| Selection::nothing());
        let (queue, status) = match previous {
            Some(previous) => {
                previous.tasks.lock().abort_all();
                previous.queue.lock().selection = selection.clone();
                (Arc::clone(&previous.queue), Arc::clone(&previous.status))
            }
            None => {
                let status = Arc::new(Status::new(name, &self.node));
                let queue = Queue::open(
                    self.directory.join(name),
                    selection.clone(),
                    Arc::clone(&status),
                );
                (Arc::new(Mutex::new(queue)), status)
            }
        };
        let (mut tasks, collected) = (JoinSet::new(), Arc::new(Notify::new()));
        tasks.spawn(run_collector(
            Arc::clone(&queue),
            Arc::clone(&self.followed),
            Arc::clone(&collected),
        ));
        let exporter = parsed.and_then(|_| Exporter::new(values, &self.node));
        status.set_error(exporter.as_ref().err().map(String::as_str));
        if let Ok(exporter) = exporter {
            tasks.spawn(
                Sender::new(exporter, Arc::clone(&queue), Arc::clone(&status)).run(collected),
            );
        }
        Sink {
            values: values.clone(),
            selection,
            queue,
            status,
            tasks: Mutex::new(tasks),
        }
    }

    /// Deletes the queues of sinks that are not configured. Blocks.
    pub fn delete_unused_queues(&self) {
        for entry in fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
        {
            if self.find(&entry.file_name().to_string_lossy()).is_none()
                && let Err(error) = fs::remove_dir_all(entry.path())
            {
                tracing::warn!(%error, path = %entry.path().display(), "cannot delete a log queue");
            }
        }
    }

    /// Ships a log, which need not exist yet. `name` identifies it across restarts.
    pub fn follow(&self, name: String, file: LogFile) {
        self.followed.files.lock().insert(name, Arc::new(file));
    }

    /// Ships every `.jsonl` file that appears in a directory. Their names must not be reused.
    pub fn follow_access_logs(&self, directory: PathBuf) {
        *self.followed.access_logs.lock() = Some(directory);
    }

    /// Queues the rest of a log, after which its files can be deleted. Blocks on the disk.
    pub fn finish(&self, name: &str) {
        let Some(file) = self.followed.files.lock().get(name).cloned() else {
            return;
        };
        for sink in self.all() {
            if let Err(error) = sink.queue.lock().collect(name, &file) {
                sink.status
                    .count_dropped(1, 0, &format!("cannot queue the end of a log: {error}"));
            }
        }
        self.followed.files.lock().remove(name);
    }

    fn named_or_all(&self, sink: Option<&str>) -> Vec<Arc<Sink>> {
        sink.map_or_else(|| self.all(), |it| Vec::from_iter(self.find(it)))
    }

    /// Queues single-line JSON records for one sink, or for all. Blocks on the disk.
    pub fn append(&self, sink: Option<&str>, record_type: RecordType, records: &[String]) {
        for sink in self.named_or_all(sink) {
            sink.queue.lock().append(record_type, records);
        }
    }

    /// Counts a record that was lost before it could be appended.
    pub fn count_lost(&self, sink: Option<&str>, record_type: RecordType, reason: &str) {
        for sink in self.named_or_all(sink) {
            if sink.selection.has_type(record_type) {
                sink.status.count_dropped(1, 0, reason);
            }
        }
    }

    /// The current end of a sink's queue. Blocks on the disk.
    pub fn watermark(&self, sink: &str) -> Watermark {
        let ends = |sink: Arc<Sink>| {
            sink.queue
                .lock()
                .streams
                .iter()
                .map(|it| (it.0.clone(), it.1.end()))
                .collect()
        };
        Watermark(self.find(sink).map(ends).unwrap_or_default())
    }

    /// Whether everything before a watermark was delivered or dropped. Blocks on the disk.
    pub fn has_passed(&self, sink: &str, mark: &Watermark) -> bool {
        self.find(sink).is_some_and(|sink| {
            let queue = sink.queue.lock();
            mark.0.iter().all(|(name, end)| {
                queue
                    .streams
                    .get(name)
                    .is_none_or(|it| it.acknowledged >= *end || it.pending_bytes() == 0)
            })
        })
    }

    /// Drops what exceeds this size from each queue, to relieve disk pressure. Blocks.
    pub fn shrink_to(&self, bytes: u64) {
        for sink in self.all() {
            let mut queue = sink.queue.lock();
            let files = self.followed.list();
            sink.status.set_queue_error(
                queue
                    .shrink_to(bytes, &files, "the node had disk pressure")
                    .err(),
            );
        }
    }

    /// The status of each sink.
    pub fn statuses(&self) -> Vec<SinkStatus> {
        self.all().iter().map(|it| it.status.report()).collect()
    }
}

async fn run_collector(queue: Arc<Mutex<Queue>>, followed: Arc<Followed>, collected: Arc<Notify>) {
    loop {
        let (queue, followed) = (Arc::clone(&queue), Arc::clone(&followed));
        let pass = spawn_blocking(move || {
            let mut queue = queue.lock();
            let files = followed.list();
            let access_logs = followed.access_logs.lock().clone();
            queue.maintain(&files, access_logs.as_deref());
        });
        if let Err(error) = pass.await
            && error.is_panic()
        {
            tracing::error!(%error, "cannot collect logs");
        }
        collected.notify_one();
        sleep(COLLECT_INTERVAL).await;
    }
}
