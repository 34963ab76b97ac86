//! The handle through which the proxy process uses virtual IPs.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_catalog::Catalog;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::worker::Worker;

/// Shorter than a resolver's timeout.
const ENSURE_TIMEOUT: Duration = Duration::from_millis(1500);
const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves DNS on two non-blocking sockets, which only this host can reach, until it is dropped.
pub type ServeDns =
    Arc<dyn Fn(UdpSocket, TcpListener) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// The agent whose tasks use the virtual IPs.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its advertised address, unless that is a host name or IPv6.
    pub address: Option<Ipv4Addr>,
}

/// The network of a task that needs cluster DNS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Attachment {
    /// The host's, or one that is routed through it. The agent must be root.
    Host,
    /// One that is routed through the shared namespace of a rootless agent.
    Shared,
    /// One that has a slirp4netns of its own.
    Rootless {
        /// The path of the user namespace that owns it.
        user: PathBuf,
        /// The path of the network namespace.
        network: PathBuf,
    },
}

pub(crate) enum Request {
    Ensure(oneshot::Sender<()>),
    Flush(oneshot::Sender<Option<Instant>>),
    Attach(Attachment, oneshot::Sender<Result<Ipv4Addr, String>>),
    HandOver(oneshot::Sender<()>),
    Remove(oneshot::Sender<()>),
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    pub(crate) routed: BTreeSet<Ipv4Addr>,
    /// Whether waiting would not help a DNS client: routing has failed, or is not for this process.
    pub(crate) is_passive: bool,
    /// Whether the range is left to a route of the host.
    pub(crate) is_withheld: bool,
    pub(crate) problems: Vec<String>,
    pub(crate) repairs: u64,
    pub(crate) name_server: Option<Ipv4Addr>,
}

/// Keeps an agent's virtual IPs in step with its catalog. Dropping the last handle stops that, and
/// leaves the rules in place.
#[derive(Debug, Clone)]
pub struct VirtualIps {
    requests: mpsc::Sender<Request>,
    status: watch::Receiver<Status>,
}

impl VirtualIps {
    /// Starts in the current multi-threaded runtime. If an earlier proxy of this agent has routed
    /// virtual IPs, its rules are replaced, so the catalog must already be loaded.
    #[must_use]
    pub fn start(settings: Settings, catalog: Catalog, serve_dns: ServeDns) -> Self {
        let (requests, inbox) = mpsc::channel(1024);
        let (report, status) = watch::channel(Status::default());
        tokio::spawn(Worker::new(&settings, catalog, serve_dns, report).run(inbox));
        Self { requests, status }
    }

    /// Returns whether DNS can answer with an address without calling [`Self::ensure`].
    #[must_use]
    pub fn is_routed(&self, address: Ipv4Addr) -> bool {
        let status = self.status.borrow();
        !status.is_withheld && (status.is_passive || status.routed.contains(&address))
    }

    /// Waits briefly until the catalog is applied. Returns `false` if DNS must not answer with
    /// virtual IPs, because they would lead to other hosts.
    pub async fn ensure(&self) -> bool {
        if timeout(ENSURE_TIMEOUT, ask(&self.requests, Request::Ensure))
            .await
            .is_err()
        {
            tracing::debug!("answering with a virtual IP that is not routed yet");
        }
        !self.status.borrow().is_withheld
    }

    /// Waits until new traffic follows the current catalog. Returns `false` if that fails.
    pub async fn flush(&self) -> bool {
        match ask(&self.requests, Request::Flush).await {
            Some(Some(lingering)) => {
                sleep_until(lingering).await;
                ask(&self.requests, Request::Flush).await.is_some()
            }
            applied => applied.is_some(),
        }
    }

    /// Returns the name server of tasks, once one has needed it.
    #[must_use]
    pub fn name_server(&self) -> Option<Ipv4Addr> {
        self.status.borrow().name_server
    }

    /// Makes DNS and virtual IPs reachable for a task, and returns its name server.
    ///
    /// # Errors
    /// A message for the task's status.
    pub async fn attach(&self, task: Attachment) -> Result<Ipv4Addr, String> {
        match timeout(
            ATTACH_TIMEOUT,
            ask(&self.requests, |it| Request::Attach(task, it)),
        )
        .await
        {
            Ok(Some(result)) => result,
            Ok(None) => Err("the proxy is shutting down".to_owned()),
            Err(_) => Err("timed out while routing virtual IPs".to_owned()),
        }
    }

    /// Returns what currently keeps virtual IPs from working.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.status.borrow().problems.clone()
    }

    /// Returns how often changed rules or routes have been restored.
    #[must_use]
    pub fn repairs(&self) -> u64 {
        self.status.borrow().repairs
    }

    /// Lets a running successor take over. Returns when the relayed connections have ended.
    pub async fn hand_over(&self) {
        ask(&self.requests, Request::HandOver).await;
    }

    /// Deletes the rules and routes, and stops.
    pub async fn remove(&self) {
        ask(&self.requests, Request::Remove).await;
    }
}

/// Sends a request to a worker and waits for the reply. Returns `None` if the worker has stopped.
pub(super) async fn ask<R, T>(
    requests: &mpsc::Sender<R>,
    request: impl FnOnce(oneshot::Sender<T>) -> R,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    requests.send(request(reply)).await.ok()?;
    answer.await.ok()
}
