//! An HTTP/1 connection to a backend, driven by the task of the request that borrows it.
//!
//! *Guarantees*: an ordinary exchange wakes no other task. A connection that is dropped with work
//! left finishes in a task of its own. *Caveats*: nothing drives an idle connection, so only
//! [`Http1Connection::is_reusable`] notices that the server has closed it.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;
use kelson_trust::HttpStream;
use tokio::runtime::Handle;

use crate::body::RequestBody;

const MAX_RESPONSE_FIELDS: usize = 500;
/// After this many passes without a result, the task yields.
const MAX_PASSES: usize = 4;

pub(crate) struct Http1Connection {
    sender: http1::SendRequest<RequestBody>,
    /// hyper's I/O loop; `None` once it has ended or has its own task.
    io: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    signal: Arc<Signal>,
    /// Wakes `signal`.
    waker: Waker,
}

/// Receives the wake-ups between hyper's two halves, so that they do not reschedule the task that
/// is already polling both.
#[derive(Default)]
struct Signal {
    is_raised: AtomicBool,
    is_polling: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_raised.store(true, SeqCst);
        if !self.is_polling.load(SeqCst) {
            self.task.wake();
        }
    }
}

impl Http1Connection {
    /// Starts HTTP/1. The errors of the connection reach the requests that use it.
    pub(crate) async fn open(stream: Box<dyn HttpStream>) -> hyper::Result<Self> {
        let (sender, connection) = http1::Builder::new()
            .title_case_headers(true)
            // RFC 9112, sections 5.1 and 5.2: a proxy repairs these.
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .max_headers(MAX_RESPONSE_FIELDS)
            .writev(false)
            .handshake(TokioIo::new(stream))
            .await?;
        let signal = Arc::new(Signal {
            is_raised: AtomicBool::new(true),
            ..Signal::default()
        });
        let connection = connection.with_upgrades();
        Ok(Self {
            sender,
            io: Some(Box::pin(async move { drop(connection.await) })),
            waker: Waker::from(Arc::clone(&signal)),
            signal,
        })
    }

    pub(crate) async fn send(
        &mut self,
        request: &mut Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        let mut response = pin!(self.sender.try_send_request(std::mem::take(request)));
        std::future::poll_fn(|context| self.drive(context, |it| response.as_mut().poll(it))).await
    }

    /// Polls something that waits for this connection, together with the connection.
    pub(crate) fn drive<T>(
        &mut self,
        context: &Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.signal.is_polling.store(true, SeqCst);
        let mut polled = Poll::Pending;
        for _ in 0..MAX_PASSES {
            self.advance();
            polled = poll(&mut Context::from_waker(&self.waker));
            if polled.is_ready() || !self.signal.is_raised.load(SeqCst) {
                break;
            }
        }
        if polled.is_pending() {
            self.signal.task.register(context.waker());
        }
        self.signal.is_polling.store(false, SeqCst);
        if polled.is_pending() && self.signal.is_raised.load(SeqCst) {
            context.waker().wake_by_ref();
        }
        polled
    }

    /// Runs the I/O loop if anything has happened since it last ran.
    fn advance(&mut self) {
        let mut context = Context::from_waker(&self.waker);
        if self.signal.is_raised.swap(false, SeqCst) {
            self.io
                .take_if(|io| io.as_mut().poll(&mut context).is_ready());
        }
    }

    /// Whether it is open, and its last exchange is complete.
    pub(crate) fn is_reusable(&mut self) -> bool {
        drop(self.signal.task.take());
        self.advance();
        self.io.is_some() && self.sender.is_ready()
    }

    /// Moves the I/O to a task of its own, so that it continues while the response is not read.
    pub(crate) fn detach(&mut self) {
        if let Some((io, runtime)) = self.io.take().zip(Handle::try_current().ok()) {
            runtime.spawn(io);
        }
    }
}

impl Drop for Http1Connection {
    fn drop(&mut self) {
        self.detach();
    }
}
