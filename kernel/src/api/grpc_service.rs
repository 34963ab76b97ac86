//! The gRPC service for clients: requests, watches and blobs.

use std::io::SeekFrom;
use std::pin::Pin;

use bytes::BytesMut;
use futures_util::{Stream, StreamExt, stream};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Digest};
use kelson_model::request::{Answer, Beginning, Refusal, Submission};
use kelson_proto::{BLOB_CHUNK, v1};
use kelson_state::Reply;
use kelson_state::assignment::needs_file;
use kelson_state::authz::Requester;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::api::auth::access_control::deny;
use crate::api::watch;
use crate::handle::admission::OnDenial;
use crate::handle::kernel::Kernel;
use crate::replication::blobs::put::PutError;
use crate::storage::blob_store::{BlobError, MAX_BLOB};

/// Maximum pipelined requests per client. Replies are sent in order.
const MAX_IN_FLIGHT: usize = 64;
/// Maximum digests per request.
const MAX_DIGESTS: usize = 10_000;

/// The gRPC service that clients use.
pub(crate) struct ClientService {
    kernel: Kernel,
}

impl ClientService {
    pub(crate) fn new(kernel: Kernel) -> Self {
        Self { kernel }
    }
}

impl ClientService {
    /// Denies an agent any blob that its tasks do not use.
    async fn ensure_own_file(
        &self,
        who: Option<&Requester>,
        digest: &Digest,
    ) -> Result<(), Status> {
        let Some(who @ Requester::Known(known)) = who else {
            return Ok(());
        };
        let Some(agent) = known.agent() else {
            return Ok(());
        };
        if self.is_own_file(agent, digest).await? {
            return Ok(());
        }
        // Another member may have assigned a task that this one has not applied yet.
        let caught_up = self.kernel.member().read_barrier().await;
        caught_up.map_err(|error| Status::unavailable(error.to_string()))?;
        if self.is_own_file(agent, digest).await? {
            return Ok(());
        }
        let message = format!("{digest} is not a file of any task on {agent}");
        Err(deny(
            &self.kernel,
            who,
            "/kelson.v1.Kernel/GetBlob",
            message,
        ))
    }

    /// Whether an agent's tasks use a blob. Runs on a blocking thread, because it hashes inline
    /// files.
    async fn is_own_file(&self, agent: AgentId, digest: &Digest) -> Result<bool, Status> {
        let (state, digest) = (self.kernel.state(), digest.clone());
        let lookup = spawn_blocking(move || needs_file(&state, agent, &digest));
        let found = lookup.await;
        found.map_err(|error| Status::internal(error.to_string()))
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Converts an internal reply for a client.
pub(crate) fn client_answer(reply: Reply) -> Answer {
    match reply {
        Reply::Done { index, generation } => Answer::Done { index, generation },
        Reply::Refused(refusal) => Answer::Refused(refusal),
        Reply::Attached { .. }
        | Reply::Admitted { .. }
        | Reply::SessionOver { .. }
        | Reply::Counted { .. }
        | Reply::TokenCreated { .. }
        | Reply::Joined { .. }
        | Reply::Together(_)
        | Reply::RulesChanged
        | Reply::Void { .. } => Answer::Refused(Refusal {
            code: Code::NotForClients.into(),
            message: "this reply is not for clients".to_owned(),
            hint: "this is a bug in Kelson; please report it".to_owned(),
        }),
    }
}

/// The cluster ID and time that a client needs before its first request.
pub(crate) fn client_handshake(kernel: &Kernel) -> Beginning {
    let state = kernel.state();
    Beginning {
        cluster: state.cluster.clone(),
        since: state.time,
    }
}

/// Parses, authorizes and executes a submission.
pub(crate) async fn submit(
    kernel: &Kernel,
    who: &Requester,
    json: &[u8],
    on_denial: OnDenial,
) -> Result<Answer, Status> {
    let submission: Submission = serde_json::from_slice(json).map_err(|error| {
        Status::invalid_argument(format!("the request cannot be read: {error}"))
    })?;
    if submission.client.is_empty() || submission.client.len() > 64 {
        return Err(Status::invalid_argument(
            "a client name must be 1 to 64 bytes",
        ));
    }
    let signature_check = match kernel.verify_edit(who, &submission.request).await {
        Ok(passed) => passed,
        Err(refusal) => return Ok(Answer::Refused(refusal)),
    };
    let reply = kernel
        .submit_with(who, submission, on_denial, signature_check)
        .await
        .map_err(|error| {
            if error.is_retryable() {
                Status::aborted(error.to_string())
            } else {
                Status::unavailable(error.to_string())
            }
        })?;
    Ok(client_answer(reply))
}

fn blob_status(error: &BlobError) -> Status {
    match error {
        BlobError::Missing(_) => Status::not_found(error.to_string()),
        BlobError::TooLarge => Status::resource_exhausted(error.to_string()),
        BlobError::Io { .. } | BlobError::Unavailable { .. } => {
            Status::unavailable(error.to_string())
        }
        BlobError::Damaged(_) => Status::data_loss(error.to_string()),
    }
}

fn parse_digest(text: &str) -> Result<Digest, Status> {
    text.parse()
        .map_err(|error: kelson_model::id::ParseIdError| {
            Status::invalid_argument(error.to_string())
        })
}

#[tonic::async_trait]
impl v1::kernel_server::Kernel for ClientService {
    type SubmitStream = ResponseStream<v1::SubmitAnswer>;
    type WatchStream = ResponseStream<v1::WatchBatch>;
    type GetBlobStream = ResponseStream<v1::BlobChunk>;

    async fn begin(&self, _: Request<v1::BeginRequest>) -> Result<Response<v1::Beginning>, Status> {
        let Beginning { cluster, since } = client_handshake(&self.kernel);
        let since = since.0;
        Ok(Response::new(v1::Beginning { cluster, since }))
    }

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<Self::SubmitStream>, Status> {
        let kernel = self.kernel.clone();
        let who = request.extensions().get::<Requester>().cloned();
        let who = who.unwrap_or(Requester::Anonymous(None));
        let execute = move |request: Result<v1::SubmitRequest, Status>| {
            let (kernel, who) = (kernel.clone(), who.clone());
            async move {
                let answer = submit(
                    &kernel,
                    &who,
                    request?.submission_json.as_bytes(),
                    OnDenial::Refuse,
                )
                .await?;
                let answer_json = serde_json::to_string(&answer)
                    .map_err(|error| Status::internal(error.to_string()))?;
                Ok(v1::SubmitAnswer { answer_json })
            }
        };
        Ok(Response::new(Box::pin(
            request.into_inner().map(execute).buffered(MAX_IN_FLIGHT),
        )))
    }

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        if let Some(unknown) = request
            .kinds
            .iter()
            .find(|kind| !watch::KINDS.contains(&kind.as_str()))
        {
            return Err(Status::invalid_argument(format!(
                "unknown row kind '{unknown}'"
            )));
        }
        let cluster = self.kernel.state().cluster.clone();
        let token = watch::ResumeToken {
            index: request.resume,
            cluster: request.cluster,
        };
        let wanted = watch::WatchFilter {
            kinds: request.kinds,
            is_brief: request.brief,
            is_extended: request.extended,
            ..watch::WatchFilter::default()
        };
        let opened = watch::open_watch(&self.kernel, wanted, token).await;
        let opened = opened.map_err(|error| Status::unavailable(error.to_string()))?;
        let batches = ReceiverStream::new(opened);
        let to_wire = move |batch: watch::Batch| {
            let rows = batch.rows.into_iter().map(|row| v1::WatchRow {
                kind: row.kind.to_owned(),
                key: row.key,
                json: row.json.unwrap_or_default(),
            });
            Ok(v1::WatchBatch {
                index: batch.index,
                restart: batch.restart,
                current: batch.current,
                cluster: cluster.clone(),
                rows: rows.collect(),
            })
        };
        Ok(Response::new(Box::pin(batches.map(to_wire))))
    }

    async fn put_blob(
        &self,
        request: Request<Streaming<v1::BlobChunk>>,
    ) -> Result<Response<v1::BlobStored>, Status> {
        let mut chunks = request.into_inner();
        let mut content: Vec<u8> = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            content.extend_from_slice(&chunk.data);
            if u64::try_from(content.len()).is_ok_and(|size| size > MAX_BLOB) {
                return Err(blob_status(&BlobError::TooLarge));
            }
        }
        let size = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let digest = self.kernel.put_blob(content).await.map_err(|error| {
            let message = error.to_string();
            match error {
                PutError::Local(error) => blob_status(&error),
                PutError::Refused(_) => Status::resource_exhausted(message),
                PutError::NoQuorum { .. } | PutError::Submit(_) => Status::unavailable(message),
            }
        })?;
        Ok(Response::new(v1::BlobStored {
            digest: digest.to_string(),
            size,
        }))
    }

    async fn get_blob(
        &self,
        request: Request<v1::BlobRequest>,
    ) -> Result<Response<Self::GetBlobStream>, Status> {
        let who = request.extensions().get::<Requester>().cloned();
        let v1::BlobRequest {
            digest,
            offset,
            own,
        } = request.into_inner();
        let digest = parse_digest(&digest)?;
        self.ensure_own_file(who.as_ref(), &digest).await?;
        let opened = if own {
            self.kernel.open_local_blob(&digest).await
        } else {
            self.kernel.open_blob(&digest).await
        };
        let mut file = File::from_std(opened.map_err(|error| blob_status(&error))?);
        file.seek(SeekFrom::Start(offset)).await?;
        let chunks = stream::try_unfold(file, async |mut file| {
            let mut data = BytesMut::with_capacity(BLOB_CHUNK);
            while data.len() < BLOB_CHUNK && file.read_buf(&mut data).await? > 0 {}
            let chunk = v1::BlobChunk {
                data: data.freeze(),
            };
            Ok((!chunk.data.is_empty()).then_some((chunk, file)))
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn missing_blobs(
        &self,
        request: Request<v1::BlobDigests>,
    ) -> Result<Response<v1::BlobDigests>, Status> {
        let digests = request.into_inner().digests;
        if digests.len() > MAX_DIGESTS {
            return Err(Status::invalid_argument(format!(
                "at most {MAX_DIGESTS} digests are allowed"
            )));
        }
        let digests = digests.iter().map(|text| parse_digest(text));
        let digests = digests.collect::<Result<Vec<Digest>, Status>>()?;
        let (state, blobs) = (self.kernel.state(), self.kernel.blobs().clone());
        // A blob missing here may be missing everywhere, and a duplicate upload is harmless.
        let lookup = spawn_blocking(move || {
            let is_held = |one: &Digest| state.blobs.contains_key(one) && blobs.read(one).is_ok();
            let missing = digests.iter().filter(|digest| !is_held(digest));
            missing.map(ToString::to_string).collect()
        });
        let missing = lookup.await;
        let missing = missing.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::BlobDigests { digests: missing }))
    }
}
