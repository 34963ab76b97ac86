//! Serves the relay: forwarded proposals, heartbeat reports, blob replication, state hashes and
//! tunnels.

use std::pin::Pin;

use futures_util::{Stream, StreamExt};
use kelson_model::id::Digest;
use kelson_proto::v1;
use kelson_proto::v1::relayed_failure::Kind;
use kelson_proto::v1::relayed_outcome::Outcome;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::handle::agent_streams;
use crate::handle::kernel::Kernel;
use crate::handle::proposals::SubmitError;
use crate::peers::relay_client::{CLUSTER_HEADER, MAX_IN_FLIGHT};
use crate::replication::divergence::report::{checkpoint_hash, checkpoint_row_hashes};
use crate::storage::codec;
use kelson_kernel_raft::ProposeError;

/// The gRPC service that other members call.
pub(crate) struct RelayService {
    kernel: Kernel,
}

impl RelayService {
    pub(crate) fn new(kernel: Kernel) -> Self {
        Self { kernel }
    }

    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let own = self.kernel.member().cluster().to_string();
        let target = request.metadata().get(CLUSTER_HEADER);
        if target.is_some_and(|target| target.as_bytes() == own.as_bytes()) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this is a member of cluster {own}"
        )))
    }
}

type Outcomes = Pin<Box<dyn Stream<Item = Result<v1::RelayedOutcome, Status>> + Send>>;

#[tonic::async_trait]
impl v1::relay_server::Relay for RelayService {
    type ProposeStream = Outcomes;
    type RowsStream = ReceiverStream<Result<v1::RowHashes, Status>>;
    type TunnelStream = agent_streams::Replies;

    async fn tunnel(
        &self,
        request: Request<Streaming<v1::StreamFrame>>,
    ) -> Result<Response<agent_streams::Replies>, Status> {
        self.check_cluster(&request)?;
        agent_streams::serve(self.kernel.clone(), request).map(Response::new)
    }

    async fn propose(
        &self,
        request: Request<Streaming<v1::RelayedEntry>>,
    ) -> Result<Response<Outcomes>, Status> {
        self.check_cluster(&request)?;
        let kernel = self.kernel.clone();
        let execute = move |entry: Result<v1::RelayedEntry, Status>| {
            let kernel = kernel.clone();
            async move {
                let v1::RelayedEntry { number, entry } = entry?;
                let outcome = Some(propose(&kernel, &entry).await);
                Ok(v1::RelayedOutcome { number, outcome })
            }
        };
        let entries = request.into_inner();
        Ok(Response::new(Box::pin(
            entries.map(execute).buffer_unordered(MAX_IN_FLIGHT),
        )))
    }

    async fn hear(
        &self,
        request: Request<v1::HeardAgents>,
    ) -> Result<Response<v1::HeardReply>, Status> {
        self.check_cluster(&request)?;
        let answer = self.kernel.receive_heartbeats(request.into_inner()).await;
        let answer = answer.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(answer))
    }

    async fn hold(&self, request: Request<v1::HoldBlob>) -> Result<Response<v1::HeldBlob>, Status> {
        self.check_cluster(&request)?;
        let v1::HoldBlob { digest, holder } = request.into_inner();
        let digest = digest.parse::<Digest>();
        let digest = digest.map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.kernel.hold_blob(&digest, Some(holder)).await?;
        Ok(Response::new(v1::HeldBlob {}))
    }

    async fn hashes(
        &self,
        request: Request<v1::Checkpoint>,
    ) -> Result<Response<v1::StateHashes>, Status> {
        self.check_cluster(&request)?;
        let number = request.into_inner().number;
        let hashes = checkpoint_hash(self.kernel.checkpoints(), number).await?;
        Ok(Response::new(hashes))
    }

    async fn rows(
        &self,
        request: Request<v1::Checkpoint>,
    ) -> Result<Response<Self::RowsStream>, Status> {
        self.check_cluster(&request)?;
        let number = request.into_inner().number;
        let rows = checkpoint_row_hashes(self.kernel.checkpoints(), number).await?;
        Ok(Response::new(ReceiverStream::new(rows)))
    }
}

/// Proposes one forwarded entry and returns its outcome.
async fn propose(kernel: &Kernel, entry: &[u8]) -> Outcome {
    let fail = |kind: Kind, message: String| {
        Outcome::Failure(v1::RelayedFailure {
            kind: kind.into(),
            message,
            bytes: 0,
        })
    };
    let entry = match codec::decode_entry(entry) {
        Ok(decoded) if decoded.entry.command.is_forwardable() => decoded.entry,
        Ok(_) => {
            return fail(
                Kind::Refused,
                "only the leader can propose this command".to_owned(),
            );
        }
        Err(error) => return fail(Kind::Refused, error.to_string()),
    };
    match kernel.propose_forwarded(entry).await {
        Ok(committed) => Outcome::Reply(v1::RelayedReply {
            index: committed.at.index,
            reply: committed.reply,
        }),
        Err(SubmitError::Propose(error)) => {
            let message = error.to_string();
            match error {
                ProposeError::NotLeader { .. }
                | ProposeError::TermOver { .. }
                | ProposeError::NoLeaderInTime => fail(Kind::NotLeader, message),
                ProposeError::TooLarge { bytes } => Outcome::Failure(v1::RelayedFailure {
                    kind: Kind::TooLarge.into(),
                    message,
                    bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
                }),
                ProposeError::DiskFull => fail(Kind::DiskFull, message),
                ProposeError::Unknown { .. } | ProposeError::Stopped { .. } => {
                    fail(Kind::Unknown, message)
                }
            }
        }
        Err(error @ SubmitError::Codec(_)) => fail(Kind::Refused, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::cluster::ClusterChange;
    use kelson_model::id::MemberId;
    use kelson_state::command::{AdvanceUpgrade, ChangeUpgrade, Command};

    #[test]
    fn leader_only_upgrade_commands_cannot_be_forwarded() {
        let is_taken = |change| Command::ChangeUpgrade(Box::new(change)).is_forwardable();
        let (leader, present) = (MemberId(1), Vec::new());
        let sight = AdvanceUpgrade { leader, present };
        assert!(!is_taken(ChangeUpgrade::AdvanceWithoutRestart(sight)));
        assert!(!is_taken(ChangeUpgrade::Halt("why".to_owned())));
        assert!(is_taken(ChangeUpgrade::Requested(ClusterChange::Retry)));
    }
}
