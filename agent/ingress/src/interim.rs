//! Relays 1xx responses, and with them `Expect: 100-continue` (RFC 9110, 15.2 and 10.1.1).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Context;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use http::{HeaderMap, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::body::RequestBody;
use crate::headers;

/// How long a body waits for a server that ignores the expectation.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// They are not flow-controlled, so a backend could otherwise fill the memory.
const MAX_RESPONSES: usize = 32;

/// The interim responses of one request.
#[derive(Default)]
pub(crate) struct Interim {
    queue: Mutex<Vec<Response<()>>>,
    count: AtomicUsize,
    waker: AtomicWaker,
    continued: Notify,
}

impl Interim {
    /// Collects those of an HTTP/1 backend. hyper does not expose those of HTTP/2.
    pub(crate) fn listen(self: &Arc<Self>, request: &mut Request<RequestBody>) {
        let this = Arc::clone(self);
        hyper::ext::on_informational(request, move |it| match it.status() {
            StatusCode::CONTINUE => this.continued.notify_one(),
            status => this.push(status, it.headers().clone()),
        });
    }

    /// Tells the client to send its body, after the backend has asked for it if `waits` is set.
    pub(crate) async fn proceed(self: Arc<Self>, waits: bool) {
        if waits {
            let _is_ignored = timeout(CONTINUE_TIMEOUT, self.continued.notified()).await;
        }
        self.push(StatusCode::CONTINUE, HeaderMap::new());
    }

    fn push(&self, status: StatusCode, mut fields: HeaderMap) {
        if self.count.fetch_add(1, Relaxed) < MAX_RESPONSES {
            headers::remove_hop_by_hop(&mut fields);
            fields.remove(http::header::CONTENT_LENGTH);
            let mut response = Response::new(());
            (*response.status_mut(), *response.headers_mut()) = (status, fields);
            self.queue.lock().push(response);
            self.waker.wake();
        }
    }

    /// Returns the responses so far, and wakes the task for the next. Call it after polling for
    /// the final response, so that none is left behind.
    pub(crate) fn take(&self, context: &Context<'_>) -> Vec<Response<()>> {
        self.waker.register(context.waker());
        std::mem::take(&mut *self.queue.lock())
    }
}
