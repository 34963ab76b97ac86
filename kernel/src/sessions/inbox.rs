//! What an agent has said that needs an entry of the log, and waits for it.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// With so many bytes waiting, nothing more is read.
const MOST_BYTES: usize = 2 << 20;

/// The messages of one session, between one that reads them and one that records them.
///
/// *Guarantees:* they keep their order. Status updates that follow each other become one message,
/// so that a slow log makes entries larger, and no heartbeat stands behind them in the stream.
/// At most [`MOST_BYTES`] and one message wait.
#[derive(Debug)]
pub(crate) struct Inbox {
    inner: Mutex<Inner>,
    filled: Notify,
    emptied: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Each with its bytes.
    waiting: VecDeque<(Up, usize)>,
    bytes: usize,
    /// Since when the agent could have been heard, and was not.
    quiet: Instant,
}

impl Inbox {
    pub(crate) fn new() -> Self {
        let inner = Inner {
            waiting: VecDeque::new(),
            bytes: 0,
            quiet: Instant::now(),
        };
        Self {
            inner: Mutex::new(inner),
            filled: Notify::new(),
            emptied: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The agent has said something, whatever it is.
    pub(crate) fn touch(&self) {
        self.lock().quiet = Instant::now();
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

    /// Whether the word waits that the agent leaves.
    pub(crate) fn has_leaving(&self) -> bool {
        let is_it = |(up, _): &(Up, usize)| matches!(up, Up::Leaving(_));
        self.lock().waiting.iter().any(is_it)
    }

    fn is_full(&self) -> bool {
        self.lock().bytes >= MOST_BYTES
    }

    /// Waits until another message may be read.
    pub(crate) async fn room(&self) {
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
        if inner.bytes >= MOST_BYTES {
            inner.quiet = Instant::now();
            self.emptied.notify_one();
        }
        inner.bytes -= bytes;
        Some(up)
    }

    /// Waits until the agent has said nothing for so long, although there was room.
    pub(crate) async fn silence(&self, span: Duration) {
        loop {
            if self.is_full() {
                self.touch();
            }
            let until = self.lock().quiet + span;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// About what a message takes in memory, where a row takes more than on the wire.
fn bytes_of(up: &Up) -> usize {
    let of_task = |it: &v1::TaskWords| size_of_val(it) + size_of_val(it.said.as_slice());
    let rows = match up {
        Up::Statuses(it) => size_of_val(it.statuses.as_slice()),
        Up::Strangers(it) => size_of_val(it.tasks.as_slice()),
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
    async fn updates_become_one_message_and_overtake_no_words() {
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
    async fn of_an_agent_that_says_too_much_nothing_is_read_and_that_is_no_silence() {
        let (inbox, lease) = (Inbox::new(), Duration::from_secs(10));
        let twice = 2 * MOST_BYTES / size_of::<v1::TaskStatus>();
        inbox.put(statuses(std::iter::repeat_n(0, twice)));
        assert!(inbox.room().now_or_never().is_none());
        assert!(timeout(lease * 5 / 2, inbox.silence(lease)).await.is_err());
        tokio::join!(inbox.room(), inbox.take());
        let begun = Instant::now();
        inbox.silence(lease).await;
        assert_eq!(begun.elapsed(), lease);
    }
}
