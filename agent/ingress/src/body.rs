//! Bodies, which are streamed with their trailers and never buffered.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};

use crate::client::Exchange;
use crate::pool::Lease;

type Polled = Poll<Option<hyper::Result<Frame<Bytes>>>>;

/// Absent if empty. The flag is set whenever a frame passes.
pub(crate) struct RequestBody(pub(crate) Option<(Incoming, Arc<AtomicBool>)>);

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> Self {
        Self((!body.is_end_stream()).then(|| (body, Arc::default())))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let Some((body, has_progressed)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = std::task::ready!(Pin::new(body).poll_frame(context));
        has_progressed.store(true, Relaxed);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .as_ref()
            .map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

pub(crate) enum ResponseBody {
    Local(Option<Bytes>),
    Proxied(Incoming, Exchange, Option<Lease>),
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Local(text) => Poll::Ready(text.take().map(|it| Ok(Frame::data(it)))),
            Self::Proxied(body, exchange, _) => {
                let polled = Pin::new(body).poll_frame(context);
                exchange.set_waiting(polled.is_pending());
                polled
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Local(text) => text.is_none(),
            Self::Proxied(body, ..) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Local(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |it| it.len() as u64))
            }
            Self::Proxied(body, ..) => body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if let Self::Proxied(_, _, lease) = self
            && let Some(lease) = lease.take()
        {
            lease.release();
        }
    }
}
