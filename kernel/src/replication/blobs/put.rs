//! Stores a blob locally, replicates it to a quorum and records it in the state.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kelson_model::id::Digest;
use kelson_model::request::Refusal;
use kelson_proto::v1;
use kelson_state::Reply;
use kelson_state::command::{Command, RecordBlobs};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::handle::kernel::Kernel;
use crate::handle::proposals::SubmitError;
use crate::storage::blob_store::BlobError;
use kelson_kernel_raft::{MemberView, Role};

/// How long another member may take to fetch a blob.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a blob is not stored.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The local store failed.
    #[error(transparent)]
    Local(#[from] BlobError),
    /// Too few voters have stored it.
    #[error("{held} of {voters} voters hold blob {digest}: {last}")]
    NoQuorum {
        /// The blob's digest.
        digest: Digest,
        /// How many have it.
        held: usize,
        /// The number of voters.
        voters: usize,
        /// The last error.
        last: String,
    },
    /// The state machine refused the record.
    #[error("{0}")]
    Refused(Refusal),
    /// It could not be recorded.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// The results of asking members to store a blob.
#[derive(Debug)]
pub(crate) struct ReplicaCount {
    /// How many have it.
    pub(crate) held: usize,
    /// How many lack it and could not fetch it.
    pub(crate) missing: usize,
    /// The last error.
    pub(crate) last: String,
}

impl Kernel {
    /// Stores a blob. On return, a quorum of voters holds it durably and commands may reference it.
    ///
    /// # Errors
    /// See [`PutError`]. A retry is cheap.
    pub async fn put_blob(&self, content: Vec<u8>) -> Result<Digest, PutError> {
        let size = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let blobs = self.blobs().clone();
        let stored = spawn_blocking(move || blobs.put(&content)).await;
        let digest = stored.map_err(|error| BlobError::Io {
            path: self.config().data_dir.clone(),
            source: std::io::Error::other(error),
        })??;
        self.replicate_blob(&digest).await?;
        self.record_blobs(vec![(digest.clone(), size)]).await?;
        Ok(digest)
    }

    /// Records blobs that a quorum holds.
    pub(super) async fn record_blobs(&self, blobs: Vec<(Digest, u64)>) -> Result<(), PutError> {
        let record = Command::RecordBlobs(RecordBlobs { blobs });
        match self.propose(record).await? {
            Reply::Refused(refusal) => Err(PutError::Refused(refusal)),
            _ => Ok(()),
        }
    }

    /// Has voters fetch a local blob until a quorum holds it. The rest fetch it once it is
    /// recorded.
    pub(super) async fn replicate_blob(&self, digest: &Digest) -> Result<(), PutError> {
        let members = self.member().members();
        let voters = members.iter().filter(|member| member.role == Role::Voter);
        let voters: Vec<&MemberView> = voters.collect();
        let quorum = voters.len() / 2 + 1;
        let ReplicaCount { held, last, .. } = self.request_replicas(digest, &voters, quorum).await;
        if held >= quorum {
            return Ok(());
        }
        Err(PutError::NoQuorum {
            digest: digest.clone(),
            held,
            voters: voters.len(),
            last,
        })
    }

    /// Asks members to hold a blob, until `enough` of them do or all have answered.
    pub(crate) async fn request_replicas(
        &self,
        digest: &Digest,
        members: &[&MemberView],
        enough: usize,
    ) -> ReplicaCount {
        let mut requests = FuturesUnordered::new();
        for member in members {
            requests.push(self.request_replica(digest, member));
        }
        let mut count = ReplicaCount {
            held: 0,
            missing: 0,
            last: "no member responded".to_owned(),
        };
        while count.held < enough {
            match requests.next().await {
                Some(Ok(())) => count.held += 1,
                Some(Err((member, status))) => {
                    count.missing += usize::from(status.code() == Code::NotFound);
                    count.last = format!("member {member}: {}", status.message());
                }
                None => break,
            }
        }
        count
    }

    async fn request_replica(
        &self,
        digest: &Digest,
        member: &MemberView,
    ) -> Result<(), (u64, Status)> {
        let holder = self.member().id();
        let held = async {
            if member.id == holder {
                return self.hold_blob(digest, None).await;
            }
            let digest = digest.to_string();
            let hold = v1::HoldBlob { digest, holder };
            let relays = self.relays();
            relays.hold_blob(member.id, &member.address, hold).await
        };
        let late = |_| Err(Status::deadline_exceeded("it has not fetched it in time"));
        let held = timeout(FETCH_TIMEOUT, held).await.unwrap_or_else(late);
        held.map_err(|status| (member.id, status))
    }

    /// Fetches and stores a blob at a member's request.
    ///
    /// # Errors
    /// `NotFound` if no member provides it, or `Unavailable` if it cannot be stored.
    pub(crate) async fn hold_blob(
        &self,
        digest: &Digest,
        holder: Option<u64>,
    ) -> Result<(), Status> {
        let fetched = self.fetch_blob(digest, holder).await;
        fetched.map_err(|error| match error {
            BlobError::Unavailable { .. } | BlobError::Missing(_) | BlobError::Damaged(_) => {
                Status::not_found(error.to_string())
            }
            BlobError::Io { .. } | BlobError::TooLarge => Status::unavailable(error.to_string()),
        })
    }
}
