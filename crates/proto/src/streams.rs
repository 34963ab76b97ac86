//! Request streams: many bidirectional calls over one ordered transport.
//!
//! *Flow:* the caller opens a stream, the callee accepts it, both exchange messages, and either
//! closes it. *Guarantees:* a sender waits for credit from its receiver, so delivering a frame
//! never blocks, and a stalled stream delays neither heartbeats nor other streams. Messages sent
//! before a close are delivered before it. *Assumes:* only one side opens streams.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::v1::stream_frame::Frame;
use crate::v1::{StreamClose, StreamFault, StreamFrame, StreamRequest};

/// The largest message, in bytes.
pub const STREAM_MESSAGE: usize = 32 << 10;
/// Messages in flight per stream and direction.
pub const STREAM_WINDOW: usize = 16;
/// Credit is returned in batches of half a window.
const CREDIT_BATCH: u32 = 8;
/// Messages of all streams that wait for the transport. Few, so that streams take turns.
const QUEUED: usize = 4;

/// Why a stream failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StreamError {
    /// The class of the failure.
    pub fault: StreamFault,
    /// What failed; never empty.
    pub message: String,
}

impl StreamError {
    fn new(fault: StreamFault, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { fault, message }
    }

    /// The request itself failed.
    pub fn failed(message: impl ToString) -> Self {
        Self::new(StreamFault::Failed, message)
    }

    /// The peer is too old for the request.
    pub fn unsupported(message: impl ToString) -> Self {
        Self::new(StreamFault::Unsupported, message)
    }

    /// The peer cannot be reached or is busy.
    pub fn unavailable(message: impl ToString) -> Self {
        Self::new(StreamFault::Unavailable, message)
    }

    fn lost() -> Self {
        Self::unavailable("the connection to the agent was lost")
    }
}

/// Leaves out the pull secret, and the URL, which may be signed.
impl std::fmt::Debug for crate::v1::PrefetchRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PrefetchRequest")
            .field("digest", &self.digest)
            .finish_non_exhaustive()
    }
}

/// Leaves out the secrets of the stores.
impl std::fmt::Debug for crate::v1::BackupTestRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupTestRequest").finish_non_exhaustive()
    }
}

type Outcome = Result<(), StreamError>;
type Queued = (StreamFrame, Option<OwnedSemaphorePermit>);

/// The multiplexer's end of an open stream.
#[derive(Debug)]
struct Entry {
    inbox: mpsc::Sender<Bytes>,
    credit: Arc<Semaphore>,
    outcome: watch::Sender<Option<Outcome>>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.credit.close();
    }
}

#[derive(Debug)]
struct Shared {
    last: AtomicU64,
    open: Mutex<BTreeMap<u64, Entry>>,
    outgoing: mpsc::UnboundedSender<Queued>,
    queue: Arc<Semaphore>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Entry>> {
        self.open.lock()
    }

    fn send(&self, stream: u64, frame: Frame, permit: Option<OwnedSemaphorePermit>) {
        let frame = Some(frame);
        if self
            .outgoing
            .send((StreamFrame { stream, frame }, permit))
            .is_err()
        {
            // The transport is gone, and every stream with it.
            self.lock().clear();
        }
    }

    /// Ends a stream on this side; `false` if it had ended already.
    fn end(&self, stream: u64, outcome: Outcome) -> bool {
        let entry = self.lock().remove(&stream);
        entry
            .map(|it| it.outcome.send_replace(Some(outcome)))
            .is_some()
    }

    /// Ends a stream on both sides.
    fn close(&self, stream: u64, outcome: Outcome) {
        if self.end(stream, outcome.clone()) {
            let close = outcome.err().map(|error| StreamClose {
                fault: error.fault.into(),
                message: error.message,
            });
            self.send(stream, Frame::Close(close.unwrap_or_default()), None);
        }
    }
}

/// The streams of one transport. Dropping it fails them all and ends its [`Frames`].
#[derive(Debug)]
pub struct Streams(Arc<Shared>);

impl Drop for Streams {
    fn drop(&mut self) {
        self.0.queue.close();
    }
}

/// The frames to write to the transport.
#[derive(Debug)]
pub struct Frames(mpsc::UnboundedReceiver<Queued>);

impl tokio_stream::Stream for Frames {
    type Item = StreamFrame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<StreamFrame>> {
        self.0
            .poll_recv(context)
            .map(|queued| queued.map(|(frame, _)| frame))
    }
}

impl Streams {
    /// Creates a multiplexer and its output.
    pub fn new() -> (Self, Frames) {
        let (outgoing, frames) = mpsc::unbounded_channel();
        let shared = Shared {
            last: AtomicU64::new(0),
            open: Mutex::default(),
            outgoing,
            queue: Arc::new(Semaphore::new(QUEUED)),
        };
        (Self(Arc::new(shared)), Frames(frames))
    }

    /// Opens a stream. [`Stream::accepted`] waits for the peer's answer.
    pub fn open(&self, request: StreamRequest) -> Stream {
        let id = self.0.last.fetch_add(1, Ordering::Relaxed) + 1;
        let stream = self.register(id);
        self.0.send(id, Frame::Open(request), None);
        stream
    }

    /// Delivers a frame from the transport, and returns the stream that it opens, if any.
    pub fn receive(&self, frame: StreamFrame) -> Option<(StreamRequest, Stream)> {
        let id = frame.stream;
        match frame.frame? {
            Frame::Open(request) => return Some((request, self.register(id))),
            Frame::Data(data) => {
                let is_taken = data.len() <= STREAM_MESSAGE
                    && self.0.lock().get(&id)?.inbox.try_send(data).is_ok();
                if !is_taken {
                    let error = StreamError::failed("the peer exceeded the flow control limits");
                    self.0.close(id, Err(error));
                }
            }
            Frame::Credit(messages) => {
                let credit = Arc::clone(&self.0.lock().get(&id)?.credit);
                let used = STREAM_WINDOW.saturating_sub(credit.available_permits());
                credit.add_permits(usize::try_from(messages).ok()?.min(used));
            }
            Frame::Close(close) if close.message.is_empty() => {
                self.0.end(id, Ok(()));
            }
            Frame::Close(close) => {
                self.0
                    .end(id, Err(StreamError::new(close.fault(), close.message)));
            }
        }
        None
    }

    fn register(&self, id: u64) -> Stream {
        let (inbox, messages) = mpsc::channel(STREAM_WINDOW);
        let (outcome, closed) = watch::channel(None);
        let credit = Arc::new(Semaphore::new(STREAM_WINDOW));
        let entry = Entry {
            inbox,
            credit: Arc::clone(&credit),
            outcome,
        };
        self.0.lock().insert(id, entry);
        Stream {
            id,
            shared: Arc::downgrade(&self.0),
            inbox: tokio::sync::Mutex::new(Inbox {
                messages,
                consumed: 0,
            }),
            credit,
            queue: Arc::clone(&self.0.queue),
            closed,
        }
    }
}

#[derive(Debug)]
struct Inbox {
    messages: mpsc::Receiver<Bytes>,
    /// Messages whose credit has not been returned.
    consumed: u32,
}

/// One end of a stream. It can send and receive concurrently; dropping it cancels the stream.
#[derive(Debug)]
pub struct Stream {
    id: u64,
    shared: Weak<Shared>,
    inbox: tokio::sync::Mutex<Inbox>,
    credit: Arc<Semaphore>,
    queue: Arc<Semaphore>,
    closed: watch::Receiver<Option<Outcome>>,
}

impl Stream {
    /// Accepts the request; the callee's first call.
    ///
    /// # Errors
    /// The stream is closed.
    pub async fn accept(&self) -> Outcome {
        self.send(Bytes::new()).await
    }

    /// Waits until the request is accepted; the caller's first call.
    ///
    /// # Errors
    /// The callee refused it, or the transport was lost.
    pub async fn accepted(&self) -> Outcome {
        self.recv().await?.map(drop).ok_or_else(StreamError::lost)
    }

    /// Sends at most [`STREAM_MESSAGE`] bytes once the peer has granted credit. Cancel-safe.
    ///
    /// # Errors
    /// The stream is closed; [`Self::recv`] has the reason.
    pub async fn send(&self, message: Bytes) -> Outcome {
        let closed = |_| StreamError::unavailable("the stream is closed");
        let credit = self.credit.acquire().await.map_err(closed)?;
        let permit = Arc::clone(&self.queue)
            .acquire_owned()
            .await
            .map_err(closed)?;
        let shared = self.shared.upgrade().ok_or_else(StreamError::lost)?;
        credit.forget();
        shared.send(self.id, Frame::Data(message), Some(permit));
        Ok(())
    }

    /// Receives the next message, or `None` after a normal close. Cancel-safe.
    ///
    /// # Errors
    /// The stream failed, and all earlier messages have been received.
    pub async fn recv(&self) -> Result<Option<Bytes>, StreamError> {
        let mut inbox = self.inbox.lock().await;
        let Some(message) = inbox.messages.recv().await else {
            return self.closed().await.map(|()| None);
        };
        inbox.consumed += 1;
        if inbox.consumed == CREDIT_BATCH {
            inbox.consumed = 0;
            if let Some(shared) = self.shared.upgrade() {
                shared.send(self.id, Frame::Credit(CREDIT_BATCH), None);
            }
        }
        Ok(Some(message))
    }

    /// Waits until the stream is closed, even if messages are unread.
    ///
    /// # Errors
    /// The stream failed.
    pub async fn closed(&self) -> Outcome {
        let mut closed = self.closed.clone();
        let outcome = closed.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|it| it.clone());
        outcome.unwrap_or_else(|| Err(StreamError::lost()))
    }

    /// Closes both directions, unless the stream is closed already.
    pub fn close(&self, outcome: Outcome) {
        if let Some(shared) = self.shared.upgrade() {
            shared.close(self.id, outcome);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.close(Err(StreamError::unavailable("the request was cancelled")));
    }
}
