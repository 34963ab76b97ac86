//! Relays the UDP flows of one frontend or host port. A client keeps its backend while it is ready.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Dialer;
use super::budget::{Permit, Quota};
use super::plane::Backends;

/// As for an established flow in Linux's connection tracking.
const IDLE: Duration = Duration::from_secs(120);
/// Evicting a flow that has been used more recently is reported.
const ACTIVE: Duration = Duration::from_secs(30);
/// Datagrams that wait for one backend.
const QUEUE: usize = 256;
const MAX_DATAGRAM: usize = 65_535;

struct Flow {
    backend: SocketAddrV4,
    queue: mpsc::Sender<Vec<u8>>,
    used_at: Instant,
    permit: Permit,
}

/// The flows by client, and in the order of their last use.
#[derive(Default)]
struct Flows {
    by_client: HashMap<SocketAddr, Instant>,
    by_use: BTreeMap<(Instant, SocketAddr), Flow>,
}

impl Flows {
    fn insert(&mut self, client: SocketAddr, flow: Flow) {
        self.by_client.insert(client, flow.used_at);
        self.by_use.insert((flow.used_at, client), flow);
    }

    /// Removes a client's flow, and returns it unless it has ended.
    fn take(&mut self, client: SocketAddr) -> Option<Flow> {
        let key = (self.by_client.remove(&client)?, client);
        self.by_use.remove(&key).filter(|it| !it.queue.is_closed())
    }

    fn retain_backends(&mut self, backends: &[SocketAddrV4]) {
        for ((_, client), _) in self
            .by_use
            .extract_if(.., |_, it| !backends.contains(&it.backend))
        {
            self.by_client.remove(&client);
        }
    }

    /// Makes room for a flow, if necessary by evicting the least recently used one.
    fn admit(&mut self, quota: &Arc<Quota>, max_flows: usize) -> Option<Permit> {
        if self.by_use.len() < max_flows
            && let Some(permit) = quota.acquire()
        {
            return Some(permit);
        }
        let oldest = self.by_use.pop_first();
        if oldest
            .as_ref()
            .is_none_or(|it| it.1.used_at.elapsed() < ACTIVE)
        {
            quota.report_saturation();
        }
        let ((_, client), flow) = oldest?;
        self.by_client.remove(&client);
        Some(flow.permit)
    }
}

pub(crate) async fn serve(
    socket: UdpSocket,
    mut backends: Backends,
    dialer: Arc<dyn Dialer>,
    quota: Arc<Quota>,
    max_flows: usize,
) {
    let (socket, mut tasks, mut next) = (Arc::new(socket), JoinSet::new(), 0);
    let mut flows = Flows::default();
    loop {
        let (datagram, client) = tokio::select! {
            // Changes come first, so that no datagram goes to a removed backend.
            biased;
            changed = backends.changed() => {
                if changed.is_err() {
                    return;
                }
                flows.retain_backends(&backends.borrow());
                continue;
            }
            Some(ended) = tasks.join_next() => {
                // The client may already have a new flow.
                if let Ok(client) = ended && let Some(flow) = flows.take(client) {
                    flows.insert(client, flow);
                }
                continue;
            }
            received = receive(&socket) => match received {
                Ok(received) => received,
                Err(error) => {
                    tracing::warn!(%error, "cannot receive a datagram to relay");
                    sleep(Duration::from_millis(500)).await;
                    continue;
                }
            },
        };
        if !dialer.admits(client) {
            continue;
        }
        let flow = flows.take(client).or_else(|| {
            let all = backends.borrow();
            next = (next + 1) % all.len().max(1);
            let (backend, permit) = (*all.get(next)?, flows.admit(&quota, max_flows)?);
            let (queue, queued) = mpsc::channel(QUEUE);
            let (socket, dialer) = (Arc::clone(&socket), Arc::clone(&dialer));
            tasks.spawn(async move {
                if let Err(error) = relay(&socket, &*dialer, client, backend, queued).await {
                    tracing::debug!(%error, %backend, "a relayed UDP flow failed");
                }
                client
            });
            Some(Flow {
                backend,
                queue,
                used_at: Instant::now(),
                permit,
            })
        });
        if let Some(mut flow) = flow {
            flow.used_at = Instant::now();
            if let Err(TrySendError::Full(_)) = flow.queue.try_send(datagram) {
                tracing::debug!(backend = %flow.backend, "a flow's queue is full; dropping a datagram");
            }
            flows.insert(client, flow);
        }
    }
}

async fn relay(
    frontend: &UdpSocket,
    dialer: &dyn Dialer,
    client: SocketAddr,
    backend: SocketAddrV4,
    mut queued: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let socket = UdpSocket::from_std(dialer.socket(client, true)?.into())?;
    socket.connect(backend).await?;
    loop {
        tokio::select! {
            datagram = queued.recv() => match datagram {
                Some(datagram) => socket.send(&datagram).await?,
                None => return Ok(()),
            },
            reply = receive(&socket) => frontend.send_to(&reply?.0, client).await?,
            () = sleep(IDLE) => return Ok(()),
        };
    }
}

/// Holds no buffer while it waits.
async fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    loop {
        // Unlike `readable`, this yields to other tasks under sustained load.
        std::future::poll_fn(|context| socket.poll_recv_ready(context)).await?;
        let mut datagram = Vec::with_capacity(MAX_DATAGRAM);
        match socket.try_recv_buf_from(&mut datagram) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => {
                datagram.shrink_to_fit();
                return Ok((datagram, received?.1));
            }
        }
    }
}
