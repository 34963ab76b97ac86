//! Counts the relayed connections of a frontend, and holds them for an autoscaled service.

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use kelson_agent_catalog::{Caller, Catalog, Ejections, Entry, HoldLimits, InFlight, ServiceMeter};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use socket2::Socket;
use tokio::net::TcpStream;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep};

use super::plane::Backends;
use super::tcp::connect;
use crate::frontends::{Frontend, Lost};
use crate::holding::may_hold;
use crate::paths::{backend, paths_of};

/// A TCP frontend with its service.
#[derive(Clone)]
pub(crate) struct ServicePort {
    pub(super) frontend: Frontend,
    /// Announces lost backends.
    pub(super) lost: broadcast::Sender<Arc<Lost>>,
    pub(super) catalog: Catalog,
    pub(super) meter: Arc<ServiceMeter>,
}

impl ServicePort {
    pub(super) async fn connect(
        &self,
        backends: Backends,
        turn: usize,
        open: impl Fn() -> io::Result<Socket>,
    ) -> io::Result<((SocketAddrV4, TcpStream), InFlight)> {
        let connected = connect(backends, turn, &open).await;
        if connected.is_ok() || self.holder().is_none() {
            let (peer, stream) = connected?;
            return Ok(((peer, stream), self.meter.begin(self.task_at(peer))));
        }
        let (mut in_flight, limits) = (self.meter.begin(None), HoldLimits::default());
        let held = self
            .meter
            .hold(limits)
            .ok_or(io::ErrorKind::QuotaExceeded)?;
        let released = Box::pin(held.wait(self.connect_when_ready(limits, turn, &open))).await;
        let (peer, stream) = released.ok_or(io::ErrorKind::TimedOut)??;
        in_flight.assign(self.task_at(peer));
        Ok(((peer, stream), in_flight))
    }

    /// It reads the catalog, because the listeners of a draining proxy are not updated.
    async fn connect_when_ready(
        &self,
        limits: HoldLimits,
        turn: usize,
        open: impl Fn() -> io::Result<Socket>,
    ) -> io::Result<(SocketAddrV4, TcpStream)> {
        let mut ready_since = Instant::now();
        loop {
            let changed = self.meter.changed();
            let backends = self
                .holder()
                .map(|it| self.backends(&it))
                .ok_or(io::ErrorKind::ConnectionRefused)?;
            if backends.is_empty() {
                changed.await;
                ready_since = Instant::now();
                continue;
            }
            match connect(watch::channel(backends).1, turn, &open).await {
                Ok(connected) => return Ok(connected),
                Err(error) => sleep(limits.retry_delay(ready_since).ok_or(error)?).await,
            }
        }
    }

    /// Its service, if that holds connections. Backends see the relay's clients as the node.
    fn holder(&self) -> Option<Arc<Entry>> {
        let entry = self.catalog.service(self.meter.name());
        entry.filter(|it| {
            may_hold(
                &self.catalog,
                it,
                Caller::Node,
                self.frontend.address,
                false,
            )
        })
    }

    fn backends(&self, entry: &Entry) -> Vec<SocketAddrV4> {
        let (network, dialed) = (
            self.catalog.network(),
            (Protocol::Tcp, Some(self.frontend.address.port())),
        );
        Vec::from_iter(entry.ready().filter_map(|endpoint| {
            let port = endpoint
                .ports
                .iter()
                .find(|it| (it.protocol, it.service_port) == dialed)?;
            backend(network.target(endpoint, port)?)
        }))
    }

    fn task_at(&self, peer: SocketAddrV4) -> Option<TaskId> {
        let entry = self
            .meter
            .is_autoscaled()
            .then(|| self.catalog.service(self.meter.name()))??;
        paths_of(&entry.endpoints, &Ejections::default())
            .get(&peer)
            .map(|it| it.task)
    }
}
