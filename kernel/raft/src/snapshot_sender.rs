//! Sends a snapshot to another member.
//!
//! *Flow*: an offer identifies the file by its last entry, length and checksum. The receiver
//! replies with a resume offset, and rate-limited chunks follow. The receiver then verifies,
//! installs and acknowledges the snapshot. *Guarantees*: openraft runs one transfer per receiver,
//! and only a few chunks are in memory. The open file stays readable if newer snapshots replace it.
//! *Caveats*: an error ends the attempt, and openraft's retry resumes it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kelson_proto::v1;
use kelson_proto::v1::snapshot_down::Message as Down;
use kelson_proto::v1::snapshot_up::Message as Up;
use openraft::raft::SnapshotResponse;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::dialer::Lane;
use super::message::{decode_vote, encode_last, encode_vote};
use super::peers::{Link, RpcFailure};
use super::snapshot::{Snapshot, tail_checksum};
use super::types::{TypeConfig, Vote};
use kelson_kernel_runtime::blocking::blocking;

/// The size of a chunk.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// Chunks read ahead of the connection.
const READ_AHEAD: usize = 4;
/// How long the receiver may take to answer an offer.
const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for sending a chunk, which the receiver writes to disk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the receiver may take to verify and install the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Maximum snapshot bytes per second to one member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RateLimit(pub(crate) u64);

impl RateLimit {
    /// The earliest time by which `bytes` may have been sent since `start`.
    fn due(self, start: Instant, bytes: u64) -> Instant {
        let micros = bytes.saturating_mul(1_000_000) / self.0.max(1);
        start + Duration::from_micros(micros)
    }
}

/// Sends one snapshot, and waits until it is installed.
pub(crate) async fn send_snapshot(
    link: &Arc<Link>,
    envelope: v1::Envelope,
    vote: &Vote,
    snapshot: &Snapshot,
    rate_limit: RateLimit,
) -> Result<SnapshotResponse<TypeConfig>, RpcFailure> {
    let path = snapshot.snapshot.path.clone();
    let opened = blocking(move || -> io::Result<(File, u64, u32)> {
        let file = File::open(&path)?;
        let bytes = file.metadata()?.len();
        let checksum = tail_checksum(&file, bytes)?;
        Ok((file, bytes, checksum))
    });
    // A newer snapshot may have just replaced the file.
    let (file, bytes, checksum) = opened
        .await
        .map_err(io::Error::other)
        .flatten()
        .map_err(|error| RpcFailure::Broken(format!("reading the snapshot: {error}")))?;
    let mut client = link.client(Lane::Bulk)?;
    let offer = v1::SnapshotOffer {
        envelope: Some(envelope),
        leader: Some(encode_vote(vote)),
        last: encode_last(snapshot.meta.last_log_id.as_ref()),
        bytes,
        checksum,
    };
    let (sender, chunks) = mpsc::channel(READ_AHEAD);
    let first = v1::SnapshotUp {
        message: Some(Up::Offer(offer)),
    };
    let upward = stream::once(async move { first }).chain(ReceiverStream::new(chunks));
    let attempt = link.attempt(Lane::Bulk);
    let begun = timeout(OFFER_TIMEOUT, async {
        let mut answers = client.send_snapshot(upward).await?.into_inner();
        match answers.message().await?.and_then(|down| down.message) {
            Some(Down::SendFrom(offset)) => Ok((answers, Ok(offset))),
            Some(Down::Installed(ballot)) => Ok((answers, Err(ballot))),
            None => Err(Status::unknown("the receiver did not answer the offer")),
        }
    });
    let (mut answers, begun) = match begun.await {
        Ok(begun) => attempt.finish(begun)?,
        Err(_) => return Err(RpcFailure::Timeout),
    };
    let offset = match begun {
        Ok(offset) => offset.min(bytes),
        Err(ballot) => return installed(&ballot),
    };
    tracing::info!(bytes, offset, "sending a snapshot");
    let sending = send_chunks(file, offset, bytes, rate_limit, sender);
    let answered = async {
        match answers.message().await?.and_then(|down| down.message) {
            Some(Down::Installed(ballot)) => Ok(ballot),
            _ => Err(Status::unknown("the receiver ended the transfer")),
        }
    };
    tokio::pin!(answered);
    // An error can arrive at any time, but the acknowledgement only after the last chunk.
    let outcome = tokio::select! {
        sent = sending => match sent {
            Ok(()) => match timeout(INSTALL_TIMEOUT, &mut answered).await {
                Ok(outcome) => outcome,
                Err(_) => Err(Status::deadline_exceeded("the snapshot was not installed in time")),
            },
            // The response may explain why sending failed.
            Err(status) => match timeout(OFFER_TIMEOUT, &mut answered).await {
                Ok(Err(reported)) => Err(reported),
                _ => Err(status),
            },
        },
        outcome = &mut answered => outcome,
    };
    let ballot = outcome.map_err(|status| {
        let failure = RpcFailure::from(status);
        link.failed(Lane::Bulk, &failure);
        failure
    })?;
    link.succeeded(Lane::Bulk);
    installed(&ballot)
}

fn installed(ballot: &v1::Ballot) -> Result<SnapshotResponse<TypeConfig>, RpcFailure> {
    let vote = decode_vote(Some(ballot)).map_err(|error| RpcFailure::Broken(error.to_string()))?;
    Ok(SnapshotResponse::new(vote))
}

async fn send_chunks(
    file: File,
    offset: u64,
    bytes: u64,
    rate_limit: RateLimit,
    sender: mpsc::Sender<v1::SnapshotUp>,
) -> Result<(), Status> {
    let file = Arc::new(file);
    let start = Instant::now();
    let mut at = offset;
    while at < bytes {
        let length = usize::try_from(bytes - at).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
        let reading = Arc::clone(&file);
        let data = blocking(move || {
            let mut data = vec![0; length];
            reading.read_exact_at(&mut data, at).map(|()| data)
        });
        let data = data
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(|error| Status::unknown(format!("reading the snapshot: {error}")))?;
        let checksum = crc32c::crc32c(&data);
        let chunk = v1::SnapshotPiece {
            offset: at,
            data: data.into(),
            checksum,
        };
        at += u64::try_from(length).unwrap_or(u64::MAX);
        let message = v1::SnapshotUp {
            message: Some(Up::Piece(chunk)),
        };
        match timeout(CHUNK_TIMEOUT, sender.send(message)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Status::unavailable("the connection was lost")),
            Err(_) => return Err(Status::deadline_exceeded("the receiver stopped reading")),
        }
        sleep_until(rate_limit.due(start, at - offset)).await;
    }
    Ok(())
}
