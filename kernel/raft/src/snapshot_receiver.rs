//! Receives a snapshot from the leader.
//!
//! *Flow*: the offer is checked against any partial file and the free disk space, and the reply
//! gives the resume offset. Chunks are verified and appended to a file, which is then synced,
//! verified and passed to openraft. *Guarantees*: one transfer runs at a time, and a newer offer
//! cancels it. Received data survives a broken connection. A file with a wrong checksum is
//! discarded and transferred again.

use std::sync::Arc;

use futures_util::Stream;
use kelson_proto::v1;
use kelson_proto::v1::snapshot_down::Message as Down;
use kelson_proto::v1::snapshot_up::Message as Up;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::disk_reserve::DiskReserve;
use super::message::{InvalidMessage, decode_position, decode_vote, encode_vote};
use super::service::{MemberService, invalid_message, stopped};
use super::snapshot::{OfferedSnapshot, PartialSnapshot, SnapshotDirectory, SnapshotError};
use super::snapshot_sender::CHUNK_BYTES;
use super::types::Vote;
use kelson_kernel_runtime::blocking::blocking;

/// The state shared by incoming transfers.
pub(crate) struct SnapshotReceiver {
    snapshots: Arc<SnapshotDirectory>,
    reserve: Arc<DiskReserve>,
    /// Counts offers. A new one cancels the current transfer.
    offers: watch::Sender<u64>,
    /// Held during a transfer.
    exclusive: Mutex<()>,
}

impl SnapshotReceiver {
    /// Receives into `snapshots`, within the disk budget of `reserve`.
    pub(crate) fn new(snapshots: Arc<SnapshotDirectory>, reserve: Arc<DiskReserve>) -> Self {
        Self {
            snapshots,
            reserve,
            offers: watch::Sender::new(0),
            exclusive: Mutex::new(()),
        }
    }
}

/// Receives one snapshot and returns the replies to its sender.
pub(crate) fn receive(
    service: MemberService,
    chunks: Streaming<v1::SnapshotUp>,
) -> impl Stream<Item = Result<v1::SnapshotDown, Status>> + Send {
    let (answers, receiver) = mpsc::channel(2);
    let runtime = service.inner.runtime.clone();
    runtime.spawn(async move {
        let last = match receive_and_install(&service, chunks, &answers).await {
            Ok(vote) => Ok(answer(Down::Installed(encode_vote(&vote)))),
            Err(status) => {
                tracing::warn!(
                    reason = status.message(),
                    "cannot install a received snapshot"
                );
                Err(status)
            }
        };
        let _ = answers.send(last).await;
    });
    ReceiverStream::new(receiver)
}

fn answer(message: Down) -> v1::SnapshotDown {
    v1::SnapshotDown {
        message: Some(message),
    }
}

fn failed(error: &SnapshotError) -> Status {
    Status::aborted(error.to_string())
}

fn panicked(error: &tokio::task::JoinError) -> Status {
    Status::internal(error.to_string())
}

async fn receive_and_install(
    service: &MemberService,
    mut chunks: Streaming<v1::SnapshotUp>,
    answers: &mpsc::Sender<Result<v1::SnapshotDown, Status>>,
) -> Result<Vote, Status> {
    let first = chunks.message().await?.and_then(|up| up.message);
    let Some(Up::Offer(offer)) = first else {
        return Err(invalid_message(&InvalidMessage(
            "a snapshot transfer must begin with an offer",
        )));
    };
    service.check(offer.envelope.as_ref())?;
    let inner = &service.inner;
    let vote = decode_vote(offer.leader.as_ref()).map_err(|error| invalid_message(&error))?;
    let last = offer
        .last
        .as_ref()
        .ok_or_else(|| invalid_message(&InvalidMessage("the offered snapshot is empty")))?;
    let offered = OfferedSnapshot {
        last: decode_position(last),
        bytes: offer.bytes,
        checksum: offer.checksum,
    };
    // Tell a deposed leader before it sends the whole snapshot.
    let known = inner.raft.metrics().borrow_watched().vote;
    if known.leader_id.term > vote.leader_id.term {
        return Ok(known);
    }
    let inbound = &inner.snapshot_receiver;
    inbound.offers.send_modify(|offers| *offers += 1);
    let offers = inbound.offers.subscribe();
    let _guard = inbound.exclusive.lock().await;
    let (snapshots, reserve) = (Arc::clone(&inbound.snapshots), Arc::clone(&inbound.reserve));
    let opening = blocking(move || {
        let incoming = snapshots.incoming(&offered)?;
        let needed = offered.bytes.saturating_sub(incoming.length());
        let available = reserve.budget();
        if needed > available {
            return Err(SnapshotError::NoSpace { needed, available });
        }
        Ok(incoming)
    });
    let incoming = opening
        .await
        .map_err(|error| panicked(&error))?
        .map_err(|error| failed(&error))?;
    tracing::info!(
        bytes = offered.bytes,
        from = incoming.length(),
        index = offered.last.index,
        "receiving a snapshot"
    );
    let from = answer(Down::SendFrom(incoming.length()));
    if answers.send(Ok(from)).await.is_err() {
        return Err(Status::cancelled("the sender disconnected"));
    }
    let complete = receive_chunks(chunks, incoming, offers).await?;
    let snapshots = Arc::clone(&inbound.snapshots);
    let checking = blocking(move || {
        complete.sync()?;
        match snapshots.inspect(complete.path()) {
            Ok(snapshot) => Ok(snapshot),
            Err(error) => {
                complete.discard()?;
                Err(error)
            }
        }
    });
    let snapshot = checking
        .await
        .map_err(|error| panicked(&error))?
        .map_err(|error| failed(&error))?;
    let installed = inner
        .raft
        .install_full_snapshot(vote, snapshot)
        .await
        .map_err(|error| stopped(&error))?;
    inner.note_stored();
    Ok(installed.vote)
}

async fn receive_chunks(
    mut chunks: Streaming<v1::SnapshotUp>,
    mut incoming: PartialSnapshot,
    mut offers: watch::Receiver<u64>,
) -> Result<PartialSnapshot, Status> {
    while !incoming.is_complete() {
        // Cancel only between chunks, so that a pending write finishes before the next transfer
        // writes.
        let message = tokio::select! {
            _ = offers.changed() => {
                return Err(Status::aborted("another snapshot was offered meanwhile"));
            }
            message = chunks.message() => message?,
        };
        let chunk = match message.and_then(|up| up.message) {
            Some(Up::Piece(chunk)) => chunk,
            Some(Up::Offer(_)) => {
                return Err(invalid_message(&InvalidMessage(
                    "a second offer on one stream",
                )));
            }
            None => return Err(Status::aborted("the snapshot ended early")),
        };
        let fits = chunk.offset == incoming.length()
            && chunk.data.len() <= CHUNK_BYTES
            && incoming.fits(chunk.data.len());
        if !fits {
            return Err(invalid_message(&InvalidMessage(
                "a snapshot chunk has an invalid offset or size",
            )));
        }
        if crc32c::crc32c(&chunk.data) != chunk.checksum {
            return Err(Status::data_loss(
                "a snapshot chunk does not match its checksum",
            ));
        }
        let writing = blocking(move || incoming.write(&chunk.data).map(|()| incoming));
        incoming = writing
            .await
            .map_err(|error| panicked(&error))?
            .map_err(|error| failed(&error))?;
    }
    Ok(incoming)
}
