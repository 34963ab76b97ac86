//! The counters and current errors of one sink on this node.

use kelson_model::config::SinkStatus;
use kelson_model::text;
use parking_lot::Mutex;

/// Its locks are never held during disk or network access.
#[derive(Debug)]
pub(crate) struct Status {
    report: Mutex<SinkStatus>,
    queue_error: Mutex<Option<String>>,
}

impl Status {
    pub(crate) fn new(sink: &str, node: &str) -> Self {
        Self {
            report: Mutex::new(SinkStatus {
                sink: sink.to_owned(),
                node: node.to_owned(),
                ..SinkStatus::default()
            }),
            queue_error: Mutex::default(),
        }
    }

    pub(crate) fn report(&self) -> SinkStatus {
        let mut report = self.report.lock().clone();
        report.error = report.error.or_else(|| self.queue_error.lock().clone());
        report
    }

    pub(crate) fn count_sent(&self, records: u64) {
        self.report.lock().sent_records += records;
    }

    pub(crate) fn count_dropped(&self, records: u64, bytes: u64, reason: &str) {
        let mut report = self.report.lock();
        report.dropped_records += records;
        report.dropped_bytes += bytes;
        if report.drop_reason.is_none() {
            tracing::warn!(sink = report.sink, reason, "a log sink drops records");
        }
        report.drop_reason = Some(text::message(reason));
    }

    pub(crate) fn set_pending(&self, bytes: u64) {
        self.report.lock().pending_bytes = bytes;
    }

    pub(crate) fn set_error(&self, error: Option<&str>) {
        let mut report = self.report.lock();
        let error = error.map(text::message);
        match (&report.error, &error) {
            (None, Some(error)) => {
                tracing::warn!(sink = report.sink, error, "a log sink is failing")
            }
            (Some(_), None) => tracing::info!(sink = report.sink, "a log sink has recovered"),
            _ => {}
        }
        report.error = error;
    }

    pub(crate) fn set_queue_error(&self, error: Option<std::io::Error>) {
        let error = error.map(|it| format!("cannot queue logs: {it}"));
        let before = std::mem::replace(&mut *self.queue_error.lock(), error.clone());
        if let (None, Some(error)) = (before, error) {
            tracing::warn!(
                sink = self.report.lock().sink,
                error,
                "a log sink is failing"
            );
        }
    }
}
