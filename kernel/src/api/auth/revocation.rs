//! Terminates streaming responses (watches, agent sessions, followed logs) when the caller loses
//! access.
//!
//! *Flow:* a stream is reauthorized whenever the access rules change and when its credential
//! expires. *Guarantees:* it closes promptly, with the reason if the protocol can carry one.
//! *Caveats:* a lagging member closes it only after catching up.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body::{Body as _, Frame, SizeHint};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::Refusal;
use kelson_state::authz::{AccessScope, Requester};
use tonic::Status;

use crate::handle::kernel::Kernel;

/// Reauthorize at least this often, because the wall clock may be stepped.
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// An authorization that can be checked again.
pub(crate) struct AccessPermit {
    pub(crate) kernel: Kernel,
    pub(crate) who: Requester,
    pub(crate) roles: &'static [Role],
    pub(crate) place: AccessScope,
}

impl AccessPermit {
    /// Ties a streaming response to this authorization. Complete and public responses are left
    /// unchanged.
    pub(crate) fn guard(self, response: Response, is_grpc: bool) -> Response {
        let body = response.body();
        let is_complete = body.is_end_stream() || body.size_hint().exact().is_some();
        if is_complete || self.roles.is_empty() || !matches!(self.who, Requester::Known(_)) {
            return response;
        }
        response.map(|inner| {
            let revocation = Revocation::new();
            revocation.push(Box::pin(self.revoked()));
            Body::new(RevocableBody {
                inner,
                revocation,
                is_grpc,
            })
        })
    }

    /// Waits until the authorization is lost and returns the reason.
    pub(crate) async fn revoked(self) -> Refusal {
        let mut rules = self.kernel.watch_rules();
        loop {
            rules.borrow_and_update();
            if let Err(refusal) = self.kernel.allow(&self.who, self.roles, &self.place) {
                return refusal;
            }
            let left = self
                .kernel
                .rules(&self.kernel.state())
                .remaining_validity(&self.who);
            // Wake only after the millisecond of expiry has passed.
            let left = left.map_or(MAX_RECHECK_INTERVAL, |left| {
                Duration::from_millis(left.0 + 1)
            });
            tokio::select! {
                changed = rules.changed() => if changed.is_err() {
                    // The log has stopped, which ends the stream anyway.
                    std::future::pending::<()>().await;
                },
                () = tokio::time::sleep(left.min(MAX_RECHECK_INTERVAL)) => {}
            }
        }
    }
}

/// Holds one future, so that it is polled only when woken and not for every frame.
type Revocation = FuturesUnordered<Pin<Box<dyn Future<Output = Refusal> + Send>>>;

struct RevocableBody {
    inner: Body,
    /// Completes on revocation, and is empty afterwards.
    revocation: Revocation,
    is_grpc: bool,
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revocation.is_empty() {
            return Poll::Ready(None);
        }
        if let Poll::Ready(Some(refusal)) = self.revocation.poll_next_unpin(context) {
            tracing::info!(%refusal, "a response ended early");
            self.inner = Body::empty();
            let last = if self.is_grpc {
                Ok(Frame::trailers(trailers(&refusal)))
            } else {
                Err(axum::Error::new(std::io::Error::other(refusal.to_string())))
            };
            return Poll::Ready(Some(last));
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.revocation.is_empty() || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Converts a denial to a gRPC status.
pub(crate) fn grpc_status(refusal: &Refusal) -> Status {
    let message = format!("{refusal}; {}", refusal.hint);
    if refusal.code == Code::Unauthenticated {
        Status::unauthenticated(message)
    } else {
        Status::permission_denied(message)
    }
}

fn trailers(refusal: &Refusal) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // If the message is not a valid header value, send only the code.
    if grpc_status(refusal).add_header(&mut trailers).is_err() {
        trailers.insert("grpc-status", 7.into());
    }
    trailers
}
