//! Has agents fill one volume. Only orders and certificates pass through the kernel.

use std::collections::BTreeSet;
use std::time::Duration;

use kelson_model::backup_status::Backup;
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Bytes;
use kelson_model::volume_transfer::{TransferOrder, TransferReport};
use kelson_proto::v1::stream_request::Request;
use kelson_proto::v1::{StreamFault, VolumeTransferRequest};
use kelson_proto::{Stream, StreamError};
use kelson_state::State;
use kelson_state::record::{TransferPart, TransferSource};
use serde_json::Value;

use super::driver::{Driver, Outcome, ended};
use crate::handle::leader_term::LeaderTerm;

/// The ports that a receiver may try.
const PORTS: usize = 64;
/// How long the other end of a broken connection gets to report the cause.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Drives the agents of a copy, within the cluster or between two.
pub(super) trait Copier: Sync {
    fn leader(&self) -> &LeaderTerm;

    fn record_progress(&self, volume: VolumeId, done: Bytes, total: Bytes);
}

/// The request stream of one agent.
pub(super) struct Side {
    agent: AgentId,
    /// The volume whose progress it reports.
    volume: VolumeId,
    stream: Stream,
}

pub(super) fn unexpected() -> StreamError {
    StreamError::failed("an agent sent an unexpected report; upgrade the agents")
}

impl Side {
    pub(super) async fn open(
        driver: &impl Copier,
        agent: AgentId,
        volume: VolumeId,
        order: TransferOrder,
    ) -> Outcome<Self> {
        let stream = driver
            .leader()
            .open_stream(agent, Request::VolumeTransfer(VolumeTransferRequest {}))
            .await?;
        let side = Self {
            agent,
            volume,
            stream,
        };
        side.send(order).await?;
        Ok(side)
    }

    pub(super) async fn send(&self, order: TransferOrder) -> Outcome {
        let bytes = serde_json::to_vec(&order).map_err(StreamError::failed)?;
        let sent = self.stream.send(bytes.into()).await;
        sent.map_err(|it| self.attribute(it))
    }

    fn attribute(&self, error: StreamError) -> StreamError {
        StreamError {
            message: format!("{}: {error}", self.agent),
            ..error
        }
    }

    /// The next report that is not about progress.
    pub(super) async fn next(&self, driver: &impl Copier) -> Outcome<TransferReport> {
        loop {
            let bytes = self.stream.recv().await.map_err(|it| self.attribute(it))?;
            let report = bytes
                .and_then(|it| serde_json::from_slice(&it).ok())
                .ok_or_else(unexpected)?;
            let TransferReport::Progress(done, total) = report else {
                return Ok(report);
            };
            driver.record_progress(self.volume, done, total);
        }
    }

    pub(super) async fn expect(&self, driver: &impl Copier, expected: TransferReport) -> Outcome {
        (self.next(driver).await? == expected)
            .then_some(())
            .ok_or_else(unexpected)
    }

    /// Has a sender send what has changed, and waits until the receiver has synced that.
    pub(super) async fn pass(&self, driver: &impl Copier, is_final: bool) -> Outcome {
        self.send(TransferOrder::Pass { is_final }).await?;
        self.expect(driver, TransferReport::Passed).await
    }

    async fn failure(&self) -> StreamError {
        match self.stream.closed().await {
            Ok(()) => std::future::pending().await,
            Err(error) => self.attribute(error),
        }
    }
}

/// The two agents of a moving volume.
pub(super) struct Connection {
    sender: Side,
    receiver: Side,
}

impl Connection {
    pub(super) async fn pass(&self, driver: &Driver, is_final: bool) -> Outcome {
        let pass = async {
            self.sender.pass(driver, is_final).await?;
            match is_final {
                true => self.receiver.expect(driver, TransferReport::Filled).await,
                false => Ok(()),
            }
        };
        let outcome = tokio::select! {
            outcome = pass => outcome,
            error = self.receiver.failure() => Err(error),
        };
        if outcome.is_err() {
            // When one side fails for good, the other sees only a broken connection.
            for side in [&self.sender, &self.receiver] {
                if let Ok(cause) = tokio::time::timeout(CAUSE_TIMEOUT, side.failure()).await
                    && cause.fault != StreamFault::Unavailable
                {
                    return Err(cause);
                }
            }
        }
        outcome
    }
}

/// Copies the bulk of a volume. It returns a connection if a final pass is still needed.
pub(super) async fn fill(driver: &Driver, part: &TransferPart) -> Outcome<Option<Connection>> {
    match &part.source {
        TransferSource::Volume(source) => copy(driver, part, *source).await,
        TransferSource::Backup(store, id) => restore(driver, part, store, id).await.map(|()| None),
        TransferSource::Replaced(_) => Ok(None),
    }
}

/// The agent of a new volume, its address, and the order to receive it.
///
/// The receiver listens on a task port, because firewalls between nodes already allow those. It
/// avoids those of tasks and volumes, and the last, which the agent itself uses.
pub(super) fn receive_order(
    state: &State,
    id: VolumeId,
) -> Option<(AgentId, String, TransferOrder)> {
    let volume = state.volumes.get(&id)?;
    let agent = state.agents.get(&volume.agent)?;
    let remembered =
        BTreeSet::from_iter(state.volumes_on(agent.id).flat_map(|it| it.ports.values()));
    let range = agent.description.ports;
    let free = (range.first..range.last)
        .rev()
        .filter(|it| !agent.used_ports.contains_key(it) && !remembered.contains(it));
    let host = &agent.description.address;
    let order = TransferOrder::Receive {
        label: volume.label(),
        host: host.clone(),
        ports: free.take(PORTS).collect(),
    };
    Some((agent.id, host.clone(), order))
}

async fn copy(
    driver: &Driver,
    part: &TransferPart,
    source: VolumeId,
) -> Outcome<Option<Connection>> {
    let state = || driver.leader.state();
    let source = state().volumes.get(&source).cloned().ok_or_else(ended)?;
    let permit = driver.permit(source.agent).await;
    let (agent, host, order) = receive_order(&state(), part.volume).ok_or_else(ended)?;
    let receiver = Side::open(driver, agent, part.volume, order).await?;
    let (of_receiver, port) = match receiver.next(driver).await? {
        TransferReport::Ready { certificate, port } => (certificate, port),
        // An earlier attempt has done the final pass, and the source has been frozen since.
        TransferReport::Filled if permit.is_none() => return Ok(None),
        TransferReport::Filled | TransferReport::Progress(..) | TransferReport::Passed => {
            return Err(unexpected());
        }
    };
    let sender = Side::open(
        driver,
        source.agent,
        part.volume,
        TransferOrder::Send(source.label()),
    )
    .await?;
    let TransferReport::Ready {
        certificate: of_sender,
        ..
    } = sender.next(driver).await?
    else {
        return Err(unexpected());
    };
    for (side, certificate) in [(&receiver, of_sender), (&sender, of_receiver)] {
        side.send(TransferOrder::Pair {
            address: (host.clone(), port),
            certificate,
        })
        .await?;
    }
    let connection = Connection { sender, receiver };
    if permit.is_some() {
        connection.pass(driver, false).await?;
    }
    Ok(Some(connection))
}

/// Finds a backup as the agent of a new volume sees the store. Returns it with the store's keys.
pub(super) async fn find_backup(
    driver: &Driver,
    part: &TransferPart,
    store: &ObjectKey,
    id: &str,
) -> Outcome<(Value, Box<Backup>)> {
    let kernel = &driver.leader;
    let access = kernel
        .backup_access(&store.namespace, &store.name)
        .await
        .map_err(StreamError::unavailable)?;
    let backups = kernel
        .list_backups(&store.namespace, &store.name, Some(part.agent))
        .await
        .map_err(StreamError::unavailable)?;
    let backup = backups.items.into_iter().find(|it| it.id == id);
    let backup = backup.ok_or_else(|| match backups.errors.first() {
        Some(why) => StreamError::unavailable(why.clone()),
        None => StreamError::failed(format!("{} finds no backup {id:.8} in {store}", part.agent)),
    })?;
    let access = serde_json::to_value(access).map_err(StreamError::failed)?;
    Ok((access, Box::new(backup)))
}

async fn restore(driver: &Driver, part: &TransferPart, store: &ObjectKey, id: &str) -> Outcome {
    let _permit = driver.permit(part.agent).await;
    let label = driver
        .leader
        .state()
        .volumes
        .get(&part.volume)
        .ok_or_else(ended)?
        .label();
    // Also for a dump, so that no task stops for a store that cannot be read.
    let (access, backup) = find_backup(driver, part, store, id).await?;
    let size = backup.size.filter(|_| !part.is_loaded());
    let order = match part.is_loaded() {
        true => TransferOrder::CreateEmpty(label),
        false => TransferOrder::Restore {
            label,
            access,
            backup,
        },
    };
    let side = Side::open(driver, part.agent, part.volume, order).await?;
    side.expect(driver, TransferReport::Filled).await?;
    if let Some(size) = size {
        driver.record_progress(part.volume, size, size);
    }
    Ok(())
}
