//! The state that the requests of a client connection share with its byte stream.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use http::Response;
use parking_lot::{Mutex, MutexGuard};

/// What requests tell their stream.
#[derive(Default)]
pub(crate) struct StreamState {
    pub(crate) exchanges: AtomicUsize,
    /// From a request until its response is written. Other output is hyper's own error.
    pub(crate) is_responding: AtomicBool,
    interim: Mutex<Vec<u8>>,
    /// Set for HTTP/2 and WebSocket, which need none of this.
    pub(crate) is_opaque: AtomicBool,
    /// Whether the client may still be sending when the connection ends.
    pub(crate) lingers: AtomicBool,
}

impl StreamState {
    pub(crate) fn begin_exchange(&self) {
        self.exchanges.fetch_add(1, Relaxed);
        self.is_responding.store(true, Relaxed);
    }

    pub(crate) fn end_exchange(&self) {
        self.exchanges.fetch_sub(1, Relaxed);
    }

    pub(crate) fn interim(&self) -> MutexGuard<'_, Vec<u8>> {
        self.interim.lock()
    }

    pub(crate) fn send_interim(&self, response: &Response<()>) {
        let mut out = self.interim();
        out.extend(format!("HTTP/1.1 {}\r\n", response.status()).bytes());
        for (name, value) in response.headers() {
            out.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        out.extend(b"\r\n");
    }

    /// Gives interim responses one flush. After that, they would land inside the final response.
    pub(crate) async fn finish_interim(&self) {
        if !self.interim().is_empty() {
            tokio::task::yield_now().await;
            self.interim().clear();
        }
    }
}
