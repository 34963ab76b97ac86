//! Counts the relayed connections of a frontend, and holds them for an autoscaled service.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use kelson_agent_catalog::{
    Caller, Catalog, Ejections, Entry, Held, HoldLimits, HoldQueue, InFlight, ServiceMeter,
    Unreleased,
};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use socket2::Socket;
use tokio::net::TcpStream;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep};

use super::plane::Backends;
use super::tcp::connect;
use crate::vip::frontends::{Frontend, Lost};
use crate::vip::holding::may_hold;
use crate::vip::paths::{backend, paths_of};

/// A TCP frontend with its service.
#[derive(Clone)]
pub(crate) struct ServicePort {
    pub(super) frontend: Frontend,
    /// Announces lost backends.
    pub(super) lost: broadcast::Sender<Arc<Lost>>,
    pub(super) catalog: Catalog,
    pub(super) meter: Arc<ServiceMeter>,
    pub(super) queue: Arc<HoldQueue>,
}

impl ServicePort {
    pub(super) async fn connect(
        &self,
        backends: Backends,
        turn: usize,
        open: impl Fn() -> io::Result<Socket>,
    ) -> io::Result<((SocketAddrV4, TcpStream), InFlight)> {
        let limits = HoldLimits::default();
        let hold = || self.holder().and_then(|_| self.meter.hold(limits));
        let held = match self.queue.is_pacing().then(hold) {
            Some(Some(held)) => held,
            queued => match connect(backends, turn, &open).await {
                Ok((peer, stream)) => {
                    return Ok(((peer, stream), self.meter.begin(self.task_at(peer))));
                }
                Err(error) => queued.unwrap_or_else(hold).ok_or(error)?,
            },
        };
        Box::pin(self.connect_when_released(held, limits, &open)).await
    }

    /// It reads the catalog, because the listeners of a draining proxy are not updated.
    async fn connect_when_released(
        &self,
        held: Held,
        limits: HoldLimits,
        open: impl Fn() -> io::Result<Socket>,
    ) -> io::Result<((SocketAddrV4, TcpStream), InFlight)> {
        let (ticket, mut in_flight) = (self.queue.join(&held), self.meter.begin(None));
        let endpoints = || self.holder().map(|it| self.backends(&it));
        let mut first_attempts = BTreeMap::new();
        loop {
            let released = ticket.release(&mut in_flight, || self.meter.changed(), endpoints);
            let (task, chosen) = released.await.map_err(|it| match it {
                Unreleased::NotHolding => io::ErrorKind::ConnectionRefused,
                Unreleased::TimedOut => io::ErrorKind::TimedOut,
            })?;
            let since = *first_attempts.entry(task).or_insert_with(Instant::now);
            let all = Vec::from_iter(endpoints().into_iter().flatten().map(|it| it.1));
            let turn = all.iter().position(|it| *it == chosen).unwrap_or(0);
            match connect(watch::channel(all).1, turn, &open).await {
                Ok((peer, stream)) => {
                    if peer != chosen {
                        in_flight.assign(self.task_at(peer));
                    }
                    return Ok(((peer, stream), in_flight));
                }
                Err(error) => {
                    in_flight.assign(None);
                    sleep(limits.retry_delay(since).ok_or(error)?).await;
                }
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

    fn backends(&self, entry: &Entry) -> Vec<(TaskId, SocketAddrV4)> {
        let (network, dialed) = (
            self.catalog.network(),
            (Protocol::Tcp, Some(self.frontend.address.port())),
        );
        Vec::from_iter(entry.ready().filter_map(|endpoint| {
            let port = endpoint
                .ports
                .iter()
                .find(|it| (it.protocol, it.service_port) == dialed)?;
            Some((endpoint.task, backend(network.target(endpoint, port)?)?))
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
