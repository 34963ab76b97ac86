//! Holds access log lines until the recorder writes them.
//!
//! *Guarantees*: a request never waits for the disk. If the disk stalls, the lines of busy Routes
//! are dropped and counted.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;

const MAX_PENDING_BYTES: usize = 16 << 20;
/// What a stream may hold even beyond that.
const RESERVED_BYTES: usize = 16 << 10;

/// The buffers that have lines.
#[derive(Default)]
pub(super) struct Pending {
    buffers: Mutex<Vec<Arc<LogBuffer>>>,
    bytes: AtomicUsize,
    pub(super) arrived: Notify,
    pub(super) dropped: AtomicU64,
}

/// The unwritten lines of one stream.
pub(super) struct LogBuffer {
    stream: String,
    lines: Mutex<Vec<u8>>,
    /// The size of the last batch, which saves growing the next step by step.
    expected: AtomicUsize,
}

impl LogBuffer {
    pub(super) fn new(stream: String) -> Arc<Self> {
        Arc::new(Self {
            stream,
            lines: Mutex::default(),
            expected: AtomicUsize::default(),
        })
    }
}

impl Pending {
    /// Adds one line, given in parts.
    pub(super) fn push(&self, buffer: &Arc<LogBuffer>, parts: &[&[u8]]) {
        let mut lines = buffer.lines.lock();
        let capacity = lines.capacity();
        let is_full = || self.bytes.load(Relaxed) > MAX_PENDING_BYTES;
        if lines.len() > RESERVED_BYTES && is_full() {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        if capacity == 0 && !is_full() {
            lines.reserve(buffer.expected.load(Relaxed).min(MAX_PENDING_BYTES / 4));
        }
        parts.iter().for_each(|it| lines.extend_from_slice(it));
        if lines.capacity() > capacity {
            self.bytes.fetch_add(lines.capacity() - capacity, Relaxed);
        }
        drop(lines);
        if capacity == 0 {
            self.buffers.lock().push(Arc::clone(buffer));
            self.arrived.notify_one();
        }
    }

    /// Hands over each stream's lines, without holding a lock meanwhile.
    pub(super) fn drain(&self, mut write: impl FnMut(&str, &[u8])) {
        let buffers = take(&mut *self.buffers.lock());
        for buffer in buffers {
            let lines = take(&mut *buffer.lines.lock());
            buffer
                .expected
                .store(lines.len() + lines.len() / 4, Relaxed);
            self.bytes.fetch_sub(lines.capacity(), Relaxed);
            write(&buffer.stream, &lines);
        }
    }
}

/// Fields of a `kelson_telemetry::access_log::AccessRecord`, each with a leading comma. A line is
/// built in parts, so that no request copies its headers or encodes its Route's labels.
#[derive(Default)]
pub(super) struct Fields(pub(super) Vec<u8>);

impl Fields {
    #[inline]
    pub(super) fn add(&mut self, name: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            self.0.extend_from_slice(b",\"");
            self.0.extend_from_slice(name.as_bytes());
            self.0.extend_from_slice(b"\":");
            let _infallible = serde_json::to_writer(&mut self.0, &value);
        }
    }

    /// Adds a string that the client has chosen.
    #[inline]
    pub(super) fn add_bounded(&mut self, name: &str, text: Option<&str>, max_bytes: usize) {
        self.add(
            name,
            text.and_then(|it| it.get(..it.floor_char_boundary(max_bytes))),
        );
    }
}
