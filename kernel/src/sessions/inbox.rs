//! Queues an agent's messages until they are committed to the log.

use std::collections::VecDeque;
use std::time::Duration;

use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// Reading from the agent pauses at this queue size.
const MAX_BYTES: usize = 2 << 20;

/// The queue between a session's reader and its recorder.
///
/// *Guarantees:* order is preserved. Consecutive status updates are merged, so a slow log produces
/// larger entries and heartbeats do not queue behind them in the stream. It holds at most
/// [`MAX_BYTES`] plus one message.
#[derive(Debug)]
pub(crate) struct Inbox {
    inner: Mutex<Inner>,
    filled: Notify,
    emptied: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Messages with their sizes.
    waiting: VecDeque<(Up, usize)>,
    bytes: usize,
    /// Since when the agent has been silent while the queue had capacity.
    idle_since: Instant,
}

impl Inbox {
    pub(crate) fn new() -> Self {
        let inner = Inner {
            waiting: VecDeque::new(),
            bytes: 0,
            idle_since: Instant::now(),
        };
        Self {
            inner: Mutex::new(inner),
            filled: Notify::new(),
            emptied: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Records activity from the agent.
    pub(crate) fn touch(&self) {
        self.lock().idle_since = Instant::now();
    }

    /// Adds a message.
    pub(crate) fn put(&self, up: Up) {
        let bytes = bytes_of(&up);
        let mut inner = self.lock();
        inner.bytes += bytes;
        match (inner.waiting.back_mut(), up) {
            (Some((Up::Statuses(last), sum)), Up::Statuses(more)) => {
                last.statuses.extend(more.statuses);
                *sum += bytes;
            }
            (_, up) => inner.waiting.push_back((up, bytes)),
        }
        drop(inner);
        self.filled.notify_one();
    }

    /// Whether a Leaving message is queued.
    pub(crate) fn has_leaving(&self) -> bool {
        let is_it = |(up, _): &(Up, usize)| matches!(up, Up::Leaving(_));
        self.lock().waiting.iter().any(is_it)
    }

    fn is_full(&self) -> bool {
        self.lock().bytes >= MAX_BYTES
    }

    /// Waits until another message may be read.
    pub(crate) async fn wait_for_capacity(&self) {
        while self.is_full() {
            self.emptied.notified().await;
        }
    }

    /// Waits for the oldest message.
    pub(crate) async fn take(&self) -> Up {
        loop {
            if let Some(up) = self.pop() {
                return up;
            }
            self.filled.notified().await;
        }
    }

    fn pop(&self) -> Option<Up> {
        let mut inner = self.lock();
        let (up, bytes) = inner.waiting.pop_front()?;
        if inner.bytes >= MAX_BYTES {
            inner.idle_since = Instant::now();
            self.emptied.notify_one();
        }
        inner.bytes -= bytes;
        Some(up)
    }

    /// Waits until the agent has been silent for `span`. Time under backpressure does not count.
    pub(crate) async fn idle_timeout(&self, span: Duration) {
        loop {
            if self.is_full() {
                self.touch();
            }
            let until = self.lock().idle_since + span;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// Estimates a message's size in memory, where rows are larger than on the wire.
fn bytes_of(up: &Up) -> usize {
    let of_task = |it: &v1::TaskWords| size_of_val(it) + size_of_val(it.said.as_slice());
    let rows = match up {
        Up::Statuses(it) => size_of_val(it.statuses.as_slice()),
        Up::Strangers(it) => size_of_val(it.tasks.as_slice()),
        Up::Health(it) => size_of_val(it.conditions.as_slice()),
        Up::Proxy(it) => size_of_val(it.problems.as_slice()),
        Up::Volumes(it) => size_of_val(it.volumes.as_slice()),
        Up::Words(it) => it.tasks.iter().map(of_task).sum(),
        Up::Attach(_)
        | Up::Heartbeat(_)
        | Up::Log(_)
        | Up::Stream(_)
        | Up::Drift(_)
        | Up::Leaving(_) => 0,
    };
    size_of::<Up>() + rows + up.encoded_len()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;

    fn statuses(tasks: impl IntoIterator<Item = u64>) -> Up {
        let status = |task| v1::TaskStatus {
            task,
            ..v1::TaskStatus::default()
        };
        let statuses = tasks.into_iter().map(status).collect();
        Up::Statuses(v1::StatusUpdates { statuses })
    }

    #[tokio::test]
    async fn status_updates_are_merged_but_do_not_overtake_task_messages() {
        let (inbox, words) = (Inbox::new(), Up::Words(v1::Words::default()));
        for up in [statuses([1]), statuses([2]), words.clone(), statuses([3])] {
            inbox.put(up);
        }
        for up in [statuses([1, 2]), words, statuses([3])] {
            assert_eq!(inbox.take().await, up);
        }
        assert_eq!(inbox.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_inbox_applies_backpressure_without_an_idle_timeout() {
        let (inbox, lease) = (Inbox::new(), Duration::from_secs(10));
        let twice = 2 * MAX_BYTES / size_of::<v1::TaskStatus>();
        inbox.put(statuses(std::iter::repeat_n(0, twice)));
        assert!(inbox.wait_for_capacity().now_or_never().is_none());
        assert!(
            timeout(lease * 5 / 2, inbox.idle_timeout(lease))
                .await
                .is_err()
        );
        tokio::join!(inbox.wait_for_capacity(), inbox.take());
        let begun = Instant::now();
        inbox.idle_timeout(lease).await;
        assert_eq!(begun.elapsed(), lease);
    }
}
