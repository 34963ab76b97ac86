//! Implements [`KernelPort`] over gRPC.

use std::time::Duration;

use bytes::Bytes;
use kelson_model::id::Digest;
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Request};
use kelson_proto::MAX_MESSAGE;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_trust::Dialer;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::backoff::Backoff;
use super::blobs;
use super::port::{BatchStream, KernelPort, PortError, PortFuture, RowKind};
use super::request_stream::{PendingRequest, is_retryable, run_request_stream};
use super::watching;

const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// A watch batch has at most 500 rows, each smaller than a log entry.
const MAX_BATCH: usize = 128 << 20;

/// A gRPC client of the kernel.
///
/// *Guarantees*: connects on first use and reconnects when the connection is lost; see
/// [`KernelPort`]. Dropping it stops its background task.
///
/// *Assumes*: a tokio runtime with timers and networking.
#[derive(Debug)]
pub struct GrpcKernel {
    address: String,
    client: KernelClient<Channel>,
    principal: Principal,
    requests: mpsc::Sender<PendingRequest>,
    timeout: Duration,
}

impl GrpcKernel {
    /// How long a request is retried before it fails.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates a client that acts as `principal` and connects through `dialer`. The kernel need not
    /// be running yet.
    pub fn new(dialer: Dialer, principal: Principal) -> Self {
        Self::with_timeout(dialer, principal, Self::DEFAULT_TIMEOUT)
    }

    /// Like [`new`](Self::new), with a custom request timeout.
    pub fn with_timeout(dialer: Dialer, principal: Principal, timeout: Duration) -> Self {
        let address = format!("{}://{}", dialer.scheme(), dialer.addresses());
        // The URL is a placeholder, because the dialer chooses the address.
        let endpoint = Endpoint::from_static("http://members.kelson.internal")
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let client = KernelClient::new(endpoint.connect_with_connector_lazy(dialer))
            .max_decoding_message_size(MAX_BATCH)
            .max_encoding_message_size(MAX_MESSAGE);
        let (requests, inbox) = mpsc::channel(64);
        // The task stops when the sender is dropped with this client.
        tokio::spawn(run_request_stream(client.clone(), address.clone(), inbox));
        Self {
            address,
            client,
            principal,
            requests,
            timeout,
        }
    }

    /// The kernel's address.
    pub fn address(&self) -> &str {
        &self.address
    }

    fn unreachable(&self, detail: impl Into<String>) -> PortError {
        PortError::Unreachable {
            address: self.address.clone(),
            detail: detail.into(),
        }
    }

    async fn send(&self, principal: Principal, request: Request) -> Result<Answer, PortError> {
        let (answer, answered) = oneshot::channel();
        let ended = || self.unreachable("its client has stopped");
        let pending = PendingRequest {
            principal,
            request,
            answer,
        };
        self.requests.send(pending).await.map_err(|_| ended())?;
        answered.await.map_err(|_| ended())?
    }

    /// Retries a call while its errors are transient.
    async fn retry<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(KernelClient<Channel>) -> F,
    ) -> Result<T, PortError> {
        let mut backoff = Backoff::new();
        loop {
            match call(self.client.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(status) if is_retryable(&status) => backoff.wait(status.message()).await,
                Err(status) => {
                    return Err(PortError::Protocol {
                        address: self.address.clone(),
                        detail: status.message().to_owned(),
                    });
                }
            }
        }
    }

    async fn within_timeout<T>(
        &self,
        timeout: Duration,
        response: impl Future<Output = Result<T, PortError>>,
    ) -> Result<T, PortError> {
        match tokio::time::timeout(timeout, response).await {
            Ok(answer) => answer,
            Err(_) => Err(self.unreachable(format!("no answer within {timeout:?}"))),
        }
    }
}

impl KernelPort for GrpcKernel {
    fn submit(&self, request: Request) -> PortFuture<'_, Answer> {
        let response = self.send(self.principal.clone(), request);
        Box::pin(self.within_timeout(self.timeout, response))
    }

    fn submit_by(&self, author: &str, request: Request) -> PortFuture<'_, Answer> {
        let response = self.send(Principal::new(author, "git"), request);
        Box::pin(self.within_timeout(self.timeout, response))
    }

    fn watch(&self, kinds: &[RowKind]) -> BatchStream {
        watching::watch(self.client.clone(), kinds)
    }

    fn missing_blobs(&self, digests: Vec<Digest>) -> PortFuture<'_, Vec<Digest>> {
        Box::pin(async move {
            let call = |client| blobs::missing(client, &digests);
            self.within_timeout(self.timeout, self.retry(call)).await
        })
    }

    fn put_blob(&self, content: Bytes) -> PortFuture<'_, Digest> {
        Box::pin(async move {
            // Allow one more second per MiB.
            let size = u64::try_from(content.len() >> 20).unwrap_or(u64::MAX);
            let timeout = self.timeout.saturating_add(Duration::from_secs(size));
            let call = |client| blobs::put(client, content.clone());
            self.within_timeout(timeout, self.retry(call)).await
        })
    }
}
