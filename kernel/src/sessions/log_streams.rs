//! Routes task logs from agent sessions to the clients that read them. Nothing is stored.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kelson_model::id::AgentId;
use kelson_proto::v1;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

/// The flow-control window, in chunks.
pub(crate) const WINDOW: u32 = 16;
/// The window plus an open and an end event.
const QUEUE_CAPACITY: usize = 18;

/// Why a log cannot be read, or was interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFailure {
    /// The log is no longer retained.
    NotRetained,
    /// The agent is unreachable or busy.
    Unavailable,
    /// A task has no such stream.
    NoStream,
    /// The log has no timestamps.
    NoTimestamps,
}

/// An event on a log stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LogEvent {
    /// The agent has opened the log.
    Opened {
        /// Whether log rotation has deleted the start of the requested output.
        is_truncated: bool,
    },
    /// The next bytes.
    Data(Bytes),
    /// The log is complete.
    End,
    /// The read failed.
    Failed(LogFailure, String),
}

impl From<v1::LogChunk> for LogEvent {
    fn from(chunk: v1::LogChunk) -> Self {
        let fault = match chunk.fault() {
            v1::LogFault::None if chunk.end && chunk.data.is_empty() => return Self::End,
            v1::LogFault::None if chunk.data.is_empty() => {
                return Self::Opened {
                    is_truncated: chunk.truncated,
                };
            }
            v1::LogFault::None => return Self::Data(chunk.data),
            v1::LogFault::NotKept => LogFailure::NotRetained,
            v1::LogFault::Unreadable => LogFailure::Unavailable,
            v1::LogFault::NoStream => LogFailure::NoStream,
            v1::LogFault::NoTimes => LogFailure::NoTimestamps,
        };
        Self::Failed(fault, chunk.message)
    }
}

struct LogStream {
    agent: AgentId,
    events: mpsc::Sender<LogEvent>,
}

/// The open log streams.
///
/// *Guarantees:* delivery never waits for a client. A stream is closed if its agent exceeds the
/// window. Only the agent that received the request can answer it.
#[derive(Default)]
pub(crate) struct LogStreams {
    last: AtomicU64,
    streams: Mutex<BTreeMap<u64, LogStream>>,
}

impl LogStreams {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, LogStream>> {
        self.streams.lock()
    }

    /// Opens a stream and returns its request ID and receiver.
    pub(crate) fn open(&self, agent: AgentId) -> (u64, mpsc::Receiver<LogEvent>) {
        let request = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (events, receiver) = mpsc::channel(QUEUE_CAPACITY);
        self.lock().insert(request, LogStream { agent, events });
        (request, receiver)
    }

    /// Closes a stream. Returns whether it was still open.
    pub(crate) fn close(&self, request: u64) -> bool {
        self.lock().remove(&request).is_some()
    }

    /// Delivers a chunk from an agent.
    pub(crate) fn deliver(&self, agent: AgentId, chunk: v1::LogChunk) {
        let request = chunk.request;
        let mut streams = self.lock();
        let Some(stream) = streams.get(&request).filter(|one| one.agent == agent) else {
            return;
        };
        let event = LogEvent::from(chunk);
        let is_over = matches!(event, LogEvent::End | LogEvent::Failed(..));
        if stream.events.try_send(event).is_err() || is_over {
            streams.remove(&request);
        }
    }

    /// Fails the streams of a disconnected agent.
    pub(crate) fn fail_agent(&self, agent: AgentId) {
        self.lock().retain(|_, stream| {
            let is_lost = stream.agent == agent;
            if is_lost {
                let message =
                    format!("{agent} cannot be reached; the output is stored on that node");
                // If the queue is full, the reader sees the channel close without an end event.
                let _ = stream
                    .events
                    .try_send(LogEvent::Failed(LogFailure::Unavailable, message));
            }
            !is_lost
        });
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn chunk(request: u64, data: &'static str) -> v1::LogChunk {
        v1::LogChunk {
            request,
            data: data.into(),
            ..v1::LogChunk::default()
        }
    }

    #[tokio::test]
    async fn a_stalled_client_blocks_nothing_and_is_dropped() {
        let logs = LogStreams::default();
        let (slow, mut unread) = logs.open(AgentId(1));
        let (other, mut read) = logs.open(AgentId(1));
        for _ in 0..2 * QUEUE_CAPACITY {
            logs.deliver(AgentId(1), chunk(slow, "x"));
        }
        logs.deliver(AgentId(2), chunk(other, "of another agent"));
        logs.deliver(AgentId(1), chunk(other, ""));
        logs.deliver(AgentId(1), chunk(other, "y"));
        logs.fail_agent(AgentId(1));
        assert_eq!(
            read.recv().await,
            Some(LogEvent::Opened {
                is_truncated: false
            })
        );
        assert_eq!(read.recv().await, Some(LogEvent::Data("y".into())));
        let last = read.recv().await.unwrap();
        assert!(
            matches!(last, LogEvent::Failed(LogFailure::Unavailable, _)),
            "{last:?}"
        );
        assert_eq!(read.recv().await, None);
        let mut count = 0;
        while unread.recv().await.is_some() {
            count += 1;
        }
        assert_eq!(count, QUEUE_CAPACITY);
        assert!(!logs.close(slow));
    }
}
