//! Maintains the connection that a rack of simulated agents shares.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_model::id::AgentId;
use kelson_proto::v1;
use kelson_trust::{Address, Dialer};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

use crate::enrol::Joined;
use crate::metrics::FleetMetrics;
use crate::plan::Plan;
use crate::session::{FleetControl, SimulatedAgent};
use crate::transport::SessionTransport;

/// The initial and maximum reconnect backoff. Half of each is jitter.
const BACKOFF_MS: (u64, u64) = (100, 5000);
/// The time allowed for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A TLS handshake costs this process about as much as this many attaches.
const ATTACHES_PER_HANDSHAKE: u32 = 8;
/// The keep-alive interval and timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The flow-control windows of a stream and of the connection.
const WINDOWS: (u32, u32) = (1 << 20, 64 << 20);

/// A connection with its sequence number.
#[derive(Debug, Clone)]
pub(crate) struct RackConnection {
    pub(crate) number: u64,
    pub(crate) transport: SessionTransport,
    pub(crate) channel: Channel,
    /// The agent whose certificate it presents; 0 without TLS.
    pub(crate) speaker: AgentId,
    /// The heartbeat phase of its agents, in thousandths of the interval. They beat together, as
    /// behind a relay, but not with other racks.
    pub(crate) phase: u32,
}

/// An agent's report about the connection.
#[derive(Debug)]
pub(crate) enum ConnectionReport {
    /// It is no longer usable.
    Broken,
    /// Its member has more than its share of agents.
    Overloaded(v1::Elsewhere),
}

/// Agents that share one connection.
pub(crate) struct Rack {
    dialer: Dialer,
    connections: watch::Sender<Option<RackConnection>>,
    /// Reports, each with its connection's number.
    reports: mpsc::Receiver<(u64, ConnectionReport)>,
    seed: u64,
    agents: usize,
    speaker: AgentId,
    /// Shared with the sessions that attach.
    attaching: Arc<Semaphore>,
}

impl Rack {
    /// Spawns the connection and its agents' sessions. They stop with `work`, or when all agents
    /// have left.
    pub(crate) fn begin(
        number: usize,
        joined: Joined,
        plan: &Plan,
        metrics: &Arc<FleetMetrics>,
        control: &watch::Receiver<FleetControl>,
        attaching: &Arc<Semaphore>,
        work: &mut JoinSet<()>,
    ) {
        let agents = joined.agents.len();
        let speaker = joined.agents.first().map_or(AgentId(0), |(_, id)| *id);
        let (report, reports) = mpsc::channel(agents.max(1));
        let dialer = match agents > 1 {
            true => joined.dialer.coalescing(),
            false => joined.dialer,
        };
        let connections = watch::Sender::new(None);
        for (index, agent) in joined.agents {
            let simulated =
                SimulatedAgent::new(agent, index, plan, Arc::clone(metrics), control.clone());
            let attaching = Arc::clone(attaching);
            work.spawn(simulated.run(connections.subscribe(), report.clone(), attaching));
        }
        let rack = Self {
            dialer,
            connections,
            reports,
            agents,
            speaker,
            attaching: Arc::clone(attaching),
            seed: u64::try_from(number).unwrap_or_default(),
        };
        work.spawn(rack.run());
    }

    /// Stays connected to a member for as long as any agent needs it.
    async fn run(mut self) {
        let mut number = 0;
        let mut attempts = 0_u32;
        let mut next = None;
        while self.connections.receiver_count() > 0 {
            let begun = Instant::now();
            if next.is_none() {
                let _place = self.attaching.acquire_many(ATTACHES_PER_HANDSHAKE).await;
                next = connect(self.dialer.clone()).await.ok();
            }
            if let Some(channel) = next.take() {
                number += 1;
                let phase = u32::try_from(self.random_below(1000)).unwrap_or_default();
                let (transport, carry) = SessionTransport::over(channel.clone(), self.agents > 1);
                self.connections.send_replace(Some(RackConnection {
                    number,
                    transport,
                    channel,
                    speaker: self.speaker,
                    phase,
                }));
                next = tokio::select! {
                    next = self.supervise(number) => next,
                    _ = carry => None,
                };
                self.connections.send_replace(None);
                if next.is_some() {
                    continue;
                }
                self.dialer.skip_preferred();
            }
            if begun.elapsed() > Duration::from_millis(BACKOFF_MS.1) {
                attempts = 0;
            }
            sleep(self.backoff(attempts)).await;
            attempts += 1;
        }
    }

    /// Runs until the connection breaks or one to a less loaded member is ready, which it returns.
    async fn supervise(&mut self, number: u64) -> Option<Channel> {
        let mut reaching = JoinSet::new();
        loop {
            tokio::select! {
                complaint = self.reports.recv() => match complaint? {
                    (line, _) if line != number => {}
                    (_, ConnectionReport::Broken) => return None,
                    (_, ConnectionReport::Overloaded(to)) => {
                        let fits = u32::try_from(self.agents).is_ok_and(|all| all <= to.room);
                        if fits && reaching.is_empty() && let Ok(at) = to.address.parse::<Address>() {
                            let connecting = connect(self.dialer.at(at.clone()));
                            reaching.spawn(async move { (at, connecting.await) });
                        }
                    }
                },
                Some(reached) = reaching.join_next() => if let Ok((at, Ok(channel))) = reached {
                    self.dialer.prefer(&at);
                    return Some(channel);
                },
            }
        }
    }

    /// A deterministic pseudo-random number below `limit`, good enough to spread racks.
    fn random_below(&mut self, limit: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.seed >> 33) % limit
    }

    fn backoff(&mut self, attempts: u32) -> Duration {
        let whole = BACKOFF_MS
            .0
            .saturating_mul(1 << attempts.min(6))
            .min(BACKOFF_MS.1);
        let half = whole / 2;
        Duration::from_millis(half + self.random_below(half + 1))
    }
}

async fn connect(dialer: Dialer) -> Result<Channel, tonic::transport::Error> {
    // The dialer chooses the actual address.
    Endpoint::from_static("http://members.kelson.internal")
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .connect_with_connector(dialer)
        .await
}
