//! Sends requests one at a time over a single stream, and resends them after a reconnect.

use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Request, Submission};
use kelson_model::time::ClusterTime;
use kelson_proto::v1;
use kelson_proto::v1::kernel_client::KernelClient;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::backoff::{Backoff, random};
use super::port::PortError;

/// A request and the channel for its answer.
pub(super) struct PendingRequest {
    pub(super) principal: Principal,
    pub(super) request: Request,
    pub(super) answer: oneshot::Sender<Result<Answer, PortError>>,
}

struct OpenStream {
    requests: mpsc::Sender<v1::SubmitRequest>,
    answers: Streaming<v1::SubmitAnswer>,
}

/// The identity by which the kernel deduplicates this client's requests.
struct ClientSession {
    client: String,
    since: ClusterTime,
    /// The last sequence number used.
    sequence: u64,
}

/// Sends requests to the kernel until the channel closes.
///
/// *Flow*: one request is in flight at a time, since each depends on the result of the previous
/// one. After a reconnect, an unanswered request is resent with the same sequence number. A request
/// whose caller has stopped waiting is dropped. If the kernel has forgotten this client, a request
/// that was sent only once cannot have been applied, and is resent in a new session. For any other,
/// that refusal is the answer.
pub(super) async fn run_request_stream(
    client: KernelClient<Channel>,
    address: String,
    mut queue: mpsc::Receiver<PendingRequest>,
) {
    let mut connection = Connection {
        client,
        session: None,
        open: None,
    };
    let mut backoff = Backoff::new();
    while let Some(mut pending) = queue.recv().await {
        let answered = tokio::select! {
            answered = connection.send(&pending.principal, &pending.request, &mut backoff) => answered,
            () = pending.answer.closed() => {
                // A late answer would be mistaken for that of the next request, so close the
                // stream.
                connection.open = None;
                continue;
            }
        };
        let answer = answered.map_err(|detail| PortError::Protocol {
            address: address.clone(),
            detail,
        });
        // The caller may have stopped waiting.
        let _ = pending.answer.send(answer);
    }
}

/// The session and the stream to the kernel.
struct Connection {
    client: KernelClient<Channel>,
    session: Option<ClientSession>,
    open: Option<OpenStream>,
}

impl Connection {
    /// Sends one request, retrying while errors are transient.
    ///
    /// # Errors
    /// The message of a protocol error.
    async fn send(
        &mut self,
        principal: &Principal,
        request: &Request,
        backoff: &mut Backoff,
    ) -> Result<Answer, String> {
        let mut sent: Option<(String, u32)> = None;
        loop {
            let (message, attempts) = match &mut sent {
                Some(sent) => sent,
                None => match self.submission(principal, request).await {
                    Ok(submission) => {
                        let text = serde_json::to_string(&submission);
                        sent.insert((text.map_err(|error| error.to_string())?, 0))
                    }
                    Err(status) if is_retryable(&status) => {
                        backoff.wait(status.message()).await;
                        continue;
                    }
                    Err(status) => return Err(status.message().to_owned()),
                },
            };
            *attempts += 1;
            let submission_json = message.clone();
            let message = v1::SubmitRequest { submission_json };
            match attempt(&mut self.client, &mut self.open, message).await {
                Ok(text) => {
                    backoff.reset();
                    let answer: Answer = serde_json::from_str(&text)
                        .map_err(|error| format!("invalid response: {error}"))?;
                    if !is_forgotten(&answer) {
                        return Ok(answer);
                    }
                    self.session = None;
                    if *attempts > 1 {
                        return Ok(answer);
                    }
                    sent = None;
                }
                Err(status) if is_retryable(&status) => {
                    self.open = None;
                    tracing::debug!(code = ?status.code(), "resending a request");
                    backoff.wait(status.message()).await;
                }
                Err(status) => {
                    self.open = None;
                    return Err(status.message().to_owned());
                }
            }
        }
    }

    /// Builds the next submission, starting a session if there is none.
    async fn submission(
        &mut self,
        principal: &Principal,
        request: &Request,
    ) -> Result<Submission, Status> {
        let session = match &mut self.session {
            Some(session) => session,
            None => {
                let response = self.client.begin(v1::BeginRequest {}).await?.into_inner();
                self.session.insert(ClientSession {
                    client: format!("{:016x}{:016x}", random(), random()),
                    since: ClusterTime(response.since),
                    sequence: 0,
                })
            }
        };
        session.sequence += 1;
        Ok(Submission {
            client: session.client.clone(),
            sequence: session.sequence,
            since: session.since,
            principal: principal.clone(),
            request: request.clone(),
        })
    }
}

fn is_forgotten(answer: &Answer) -> bool {
    matches!(answer, Answer::Refused(refusal) if refusal.code == kelson_model::code::Code::ClientExpired)
}

async fn attempt(
    client: &mut KernelClient<Channel>,
    open: &mut Option<OpenStream>,
    message: v1::SubmitRequest,
) -> Result<String, Status> {
    let gone = || Status::unavailable("the stream of requests has ended");
    let stream = match open {
        Some(stream) => {
            stream.requests.send(message).await.map_err(|_| gone())?;
            stream
        }
        None => {
            let (requests, outgoing) = mpsc::channel(1);
            // Queue the request before the call, because the kernel may send its response headers
            // only after reading one.
            requests.send(message).await.map_err(|_| gone())?;
            let answers = client
                .submit(ReceiverStream::new(outgoing))
                .await?
                .into_inner();
            open.insert(OpenStream { requests, answers })
        }
    };
    let answer = stream.answers.message().await?.ok_or_else(gone)?;
    Ok(answer.answer_json)
}

/// Whether a retry may succeed.
pub(super) fn is_retryable(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable
        | Code::Unknown
        | Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::Internal => true,
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::DataLoss
        | Code::Unauthenticated => false,
    }
}
