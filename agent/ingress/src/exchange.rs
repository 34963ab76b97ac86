//! One request and its response, from the first header to the end of the response body.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use hyper::body::{Body, Bytes, Frame, SizeHint};
use kelson_agent_catalog::InFlight;

use crate::client::Client;
use crate::frames::Polled;
use crate::interim::Interim;
use crate::rate_limit::Slot;
use crate::response::ResponseBody;
use crate::telemetry::Observation;

/// One request's part in the activity of its connection.
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    pub(crate) interim: Arc<Interim>,
    /// Its shares of `maxConcurrent`.
    pub(crate) slots: Vec<Slot>,
    pub(crate) observation: Observation,
    pub(crate) in_flight: Option<InFlight>,
    is_waiting: bool,
}

impl Exchange {
    pub(crate) fn begin(client: Arc<Client>) -> Self {
        client.stream.begin_exchange();
        let mut exchange = Self {
            client,
            interim: Arc::default(),
            slots: Vec::new(),
            observation: Observation::default(),
            in_flight: None,
            is_waiting: false,
        };
        exchange.set_waiting(true);
        exchange
    }

    /// Records progress, and whether the next step is the backend's.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        let activity = &self.client.activity;
        activity.has_progressed.store(true, Relaxed);
        match (
            std::mem::replace(&mut self.is_waiting, is_waiting),
            is_waiting,
        ) {
            (false, true) => activity.waiting_for_backend.fetch_add(1, Relaxed),
            (true, false) => activity.waiting_for_backend.fetch_sub(1, Relaxed),
            _ => return,
        };
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.set_waiting(false);
        self.client.stream.end_exchange();
    }
}

/// A response body on its way to the client. Its exchange ends with it.
pub(crate) struct Outgoing(pub(crate) ResponseBody, pub(crate) Exchange);

impl Drop for Outgoing {
    fn drop(&mut self) {
        let (is_complete, left) = (self.is_end_stream(), self.size_hint().lower());
        self.1.observation.end_body(is_complete, left);
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<hyper::Error> {
        let Self(body, exchange) = self.get_mut();
        let polled = match body {
            ResponseBody::Local(text) => Poll::Ready(text.take().map(|it| Ok(Frame::data(it)))),
            ResponseBody::Proxied(body) => {
                let polled = Pin::new(body).poll_frame(context);
                exchange.set_waiting(polled.is_pending());
                polled
            }
        };
        let observation = &mut exchange.observation;
        match &polled {
            Poll::Ready(Some(Ok(frame))) => match frame.trailers_ref() {
                Some(trailers) => observation.read_grpc_status(trailers),
                None => observation.bytes += frame.data_ref().map_or(0, |it| it.len() as u64),
            },
            Poll::Ready(Some(Err(_))) => observation.break_off(),
            Poll::Ready(None) => observation.end_body(true, 0),
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            ResponseBody::Local(text) => text.is_none(),
            ResponseBody::Proxied(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            ResponseBody::Local(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |it| it.len() as u64))
            }
            ResponseBody::Proxied(body) => body.size_hint(),
        }
    }
}
