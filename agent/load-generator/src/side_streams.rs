//! The calls that a real agent keeps open beside its session, so that members carry the same load:
//! service discovery with its load reports, and the configuration poll with its log sink metrics.
//!
//! The fleet starts like one whose proxies have stored their catalogs: once all agents have
//! attached, the first fetches the node records, and the others resume from its copy. Otherwise,
//! 40,000 agents would download 40,000 records each. Every later change reaches every agent.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::discovery::{Change, Interest};
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_proto::v1::configuration_client::ConfigurationClient;
use kelson_proto::v1::discovery_client::DiscoveryClient;
use kelson_proto::{MAX_MESSAGE, v1};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::metrics::FleetMetrics;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The digests of the node records that an agent holds.
#[derive(Debug, Default)]
pub(crate) struct NodeRecords(Mutex<BTreeMap<AgentId, u64>>);

impl NodeRecords {
    /// Applies a batch, and returns the digest of all records if it completes a version of them.
    /// `staged` holds the records of an unfinished snapshot.
    fn apply(&self, batch: &[u8], staged: &mut Option<BTreeMap<AgentId, u64>>) -> Option<u64> {
        let mut held = self.0.lock();
        for change in serde_json::from_slice::<Vec<Change>>(batch).ok()? {
            let records = staged.as_mut().unwrap_or(&mut held);
            match change {
                Change::PutNode(node) => drop(records.insert(node.agent, node.digest())),
                Change::RemoveNode(agent) => drop(records.remove(&agent)),
                Change::Reset => *staged = Some(BTreeMap::new()),
                // In a snapshot, the settings follow the nodes.
                Change::Network(_) => staged.take().into_iter().for_each(|it| *held = it),
                Change::Synced { .. } => *staged = None,
                _ => {}
            }
        }
        let digest = held.values().fold(0, |all, it| all ^ it);
        staged.is_none().then_some(digest)
    }
}

/// Keeps the calls open that the member offers. Only the agent that owns the connection's
/// certificate may poll its configuration.
pub(crate) async fn run(
    channel: Channel,
    attached: &v1::Attached,
    owns_certificate: bool,
    nodes: Option<Arc<NodeRecords>>,
    metrics: &FleetMetrics,
) -> Infallible {
    let agent = AgentId(attached.agent);
    let discovery = async {
        if attached.serves_discovery {
            // The senders outlive this.
            if nodes.is_some() {
                drop(metrics.unattached.subscribe().wait_for(|it| *it == 0).await);
            } else {
                let mut known = metrics.known_nodes.subscribe();
                drop(known.wait_for(Option::is_some).await);
            }
            loop {
                let Err(_) = discover(channel.clone(), agent, nodes.as_deref(), metrics).await;
                metrics.stream_failed();
                sleep(RETRY_DELAY).await;
            }
        }
    };
    let configuration = async {
        let offered = attached.config_version.clone().filter(|_| owns_certificate);
        if let Some(mut version) = offered {
            loop {
                let Err(_) = poll(channel.clone(), agent, &mut version).await;
                metrics.stream_failed();
                sleep(RETRY_DELAY).await;
            }
        }
    };
    tokio::join!(discovery, configuration);
    std::future::pending().await
}

/// Subscribes like a proxy whose tasks look up nothing, and acknowledges each barrier.
async fn discover(
    channel: Channel,
    agent: AgentId,
    nodes: Option<&NodeRecords>,
    metrics: &FleetMetrics,
) -> Result<Infallible, Status> {
    let mut permit = metrics.opening.acquire().await.ok();
    let (requests, outgoing) = mpsc::unbounded_channel();
    let send = |interest: Interest| {
        // If the call has ended, the other direction returns the reason.
        drop(requests.send(v1::DiscoveryRequest {
            interest: serde_json::to_vec(&interest).unwrap_or_default().into(),
            host: format!("simulated-{agent}"),
            agent: agent.0,
        }));
    };
    let known_nodes = *metrics.known_nodes.borrow();
    send(Interest::Open {
        services: Vec::new(),
        is_ingress: false,
        acknowledges: true,
        wants_nodes: true,
        known_nodes,
        reports_load: true,
        route_version: Some(Feature::ExtendedRoutes.since()),
    });
    let mut client = DiscoveryClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    let call = Box::pin(client.watch(UnboundedReceiverStream::new(outgoing)));
    let mut batches = call.await?.into_inner();
    let mut staged = None;
    while let Some(batch) = batches.message().await? {
        drop(permit.take());
        metrics.discovered();
        if let Some(digest) = nodes.and_then(|it| it.apply(&batch.changes, &mut staged)) {
            metrics.known_nodes.send_replace(Some(digest));
        }
        if let Some(barrier) = barrier_of(&batch.changes) {
            send(Interest::Applied(barrier));
        }
    }
    Err(Status::unavailable("the member closed the stream"))
}

/// The barrier of a batch, which is always its last change. Real agents parse the others on
/// processors of their own.
fn barrier_of(changes: &[u8]) -> Option<u64> {
    let last = changes.get(changes.iter().rposition(|it| *it == b'{')?..)?;
    match serde_json::from_slice(last.strip_suffix(b"]")?) {
        Ok(Change::Barrier(number)) => Some(number),
        Ok(_) | Err(_) => None,
    }
}

async fn poll(
    channel: Channel,
    agent: AgentId,
    version: &mut String,
) -> Result<Infallible, Status> {
    let mut client = ConfigurationClient::new(channel);
    loop {
        let request = v1::ConfigPoll {
            agent: agent.0,
            version: version.clone(),
            sinks: Vec::new(),
        };
        *version = Box::pin(client.poll(request)).await?.into_inner().version;
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_barrier_is_found_at_the_end_of_a_batch() {
        let found = |changes: &[Change]| barrier_of(&serde_json::to_vec(changes).unwrap());
        let peers = Change::Peers(kelson_model::discovery::Peers::default());
        assert_eq!(found(&[peers.clone(), Change::Barrier(7)]), Some(7));
        assert_eq!(found(&[peers]), None);
        assert_eq!(found(&[]), None);
    }
}
