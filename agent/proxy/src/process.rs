//! The life cycle of a proxy process.
//!
//! *Flow:* it reads a [`Launch`] from stdin, gets its listeners, loads the catalog, takes over the
//! control socket, retires its predecessor and prints the outcome on stdout.
//!
//! *Guarantees:* a predecessor keeps serving if its successor cannot start. Firewall rules outlive
//! a crash or a signal; only a stop request or the deletion of the data directory removes them.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_ingress::Ingress;
use rustix::process::{Resource, geteuid, getrlimit, setrlimit};
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::control::{REPLY_TIMEOUT, Request, receive, send};
use crate::directory::Directory;
use crate::drain_link::{follow_successor, serve_predecessor};
use crate::host_ports::send_sockets;
use crate::listeners::{Listeners, Predecessor};
use crate::node::Node;
use crate::probes::{Prober, watch_containers, watch_slirp};
use crate::settings::{Launch, StartError};
use crate::tunnel::SharedTunnel;
use crate::{ingress_health, metrics, saved_ruleset, sync};

/// The first argument of a proxy's command line. The agent's data directory is the second.
pub const MODE: &str = "network-proxy";

const TICK: Duration = Duration::from_secs(1);
/// How long a replaced proxy serves its open connections.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the deletion of a data directory may take after the control socket is gone.
const DELETION_TICKS: u32 = 30;
/// Each thread has its own heap. The ingress has threads of its own.
const MAX_THREADS: usize = 4;

/// Runs a proxy until it is stopped or replaced.
pub fn run(data_dir: &Path) -> ExitCode {
    // Signals for the agent's terminal or process group must not reach it.
    let _ = rustix::process::setsid();
    let _ = rustix::thread::set_name(c"kelson-proxy");
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, files) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let started = Proxy::start(data_dir);
    let outcome = serde_json::to_string(&started.as_ref().map(|_| ())).unwrap_or_default();
    // If the agent is gone, the next one adopts this proxy.
    let _ = writeln!(io::stdout(), "{outcome}");
    let Ok((runtime, proxy)) = started else {
        return ExitCode::FAILURE;
    };
    let code = runtime.block_on(proxy.run());
    runtime.shutdown_background();
    code
}

struct Proxy {
    data_dir: PathBuf,
    node: Arc<Node>,
    listeners: Arc<Listeners>,
    control: UnixListener,
    control_inode: u64,
    /// They drain once `serving` is dropped.
    servers: JoinSet<io::Result<()>>,
    serving: watch::Sender<()>,
    /// They continue during a drain, whose connections can die too.
    monitors: JoinSet<()>,
}

/// What a control connection asks of the main loop.
enum Event {
    Sync(UnixStream),
    End(End),
}

/// Why a proxy exits. Closing the stream confirms a request.
enum End {
    Replaced(Option<UnixStream>),
    Stopped(Option<UnixStream>),
    Failed(String),
}

impl Proxy {
    fn start(data_dir: &Path) -> Result<(Runtime, Self), StartError> {
        let mut launch: Launch = serde_json::from_reader(io::stdin()).map_err(io::Error::from)?;
        let directory = Directory::of(data_dir);
        let mut predecessor = Predecessor::contact(&directory)?;
        let cold_start = (!predecessor.is_serving()).then(std::time::Instant::now);
        let is_strict = std::mem::take(&mut launch.is_strict);
        let listeners = Listeners::open(&directory, &launch.settings, is_strict, &mut predecessor)?;
        let threads =
            std::thread::available_parallelism().map_or(1, |it| it.get().min(MAX_THREADS));
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(threads).enable_all().build()?;
        let context = runtime.enter();
        let address = launch.address.map(Into::into);
        let node = Arc::new(Node::start(data_dir, launch, &listeners)?);
        let mut monitors = JoinSet::new();
        if let Some(ingress) = node.ingress.clone() {
            ingress
                .inherit_tcp_listeners(|port| listeners.inherit_tcp_route(port, &mut predecessor));
            // The first health check after a handover must not fail.
            runtime.block_on(ingress_health::update(&node, &ingress, cold_start));
            monitors.spawn(ingress_health::run(Arc::clone(&node), ingress, cold_start));
        }
        let tls = kelson_trust::AgentTls::new(data_dir);
        monitors.spawn(crate::roles::follow_roles(node.catalog.clone(), tls));
        let (blocked, is_blocked) = watch::channel(false);
        let prober = Prober::new(node.catalog.clone(), address);
        monitors.spawn(prober.run(node.peers.subscribe(), is_blocked, node.findings.clone()));
        if geteuid().is_root() {
            monitors.spawn(SharedTunnel::run(Arc::clone(&node)));
            monitors.spawn(watch_containers(
                Arc::clone(&node),
                data_dir.to_owned(),
                blocked,
            ));
            monitors.spawn(saved_ruleset::watch(Arc::clone(&node)));
        } else if let Some(router) = kelson_agent_network::Netns::of_agent(data_dir) {
            monitors.spawn(watch_slirp(Arc::clone(&node), data_dir.to_owned(), router));
        }
        let copies = listeners.try_clone()?;
        let (control, control_inode) = directory.listen()?;
        let serving = watch::Sender::new(());
        let servers = spawn_servers(&node, copies, &serving);
        predecessor.retire();
        drop(context);
        tracing::info!(pid = std::process::id(), report = ?node.status().report, "proxy started");
        let proxy = Self {
            data_dir: data_dir.to_owned(),
            node,
            listeners: Arc::new(listeners),
            control,
            control_inode,
            servers,
            serving,
            monitors,
        };
        Ok((runtime, proxy))
    }

    async fn run(mut self) -> ExitCode {
        let saving = tokio::spawn(Arc::clone(&self.node.store).run());
        let repairing = tokio::spawn(Arc::clone(&self.node.firewall).run());
        let policy = Arc::clone(&self.node.policy);
        self.monitors.spawn(async move { policy.run().await });
        if geteuid().is_root() {
            let node = Arc::clone(&self.node);
            self.monitors
                .spawn(async move { node.restricted_ports.run().await });
        }
        let end = self.serve_control().await;
        saving.abort();
        repairing.abort();
        let tunnel = self.node.tunnel.take();
        drop((self.control, self.listeners, self.serving));
        let servers = async { while self.servers.join_next().await.is_some() {} };
        match end {
            End::Replaced(confirmation) => {
                tracing::info!(pid = std::process::id(), "proxy replaced; draining");
                self.node.policy.retire();
                self.node.restricted_ports.retire();
                drop(tunnel);
                drop(confirmation);
                self.monitors
                    .spawn(follow_successor(self.data_dir, self.node.catalog.clone()));
                let ports = self.node.host_ports.clone();
                let relayed = tokio::spawn(async move { ports.hand_over().await });
                let drained = async { tokio::join!(self.node.virtual_ips.hand_over(), servers) };
                if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
                    tracing::warn!("closing the connections that outlasted the drain timeout");
                }
                save_telemetry(&self.node).await;
                // Connections to host ports last as long as their tasks, as under a root agent.
                self.servers.abort_all();
                self.monitors.abort_all();
                drop(relayed.await);
            }
            End::Stopped(confirmation) => {
                if timeout(STOP_TIMEOUT, servers).await.is_err() {
                    tracing::info!("closing the remaining connections");
                }
                tokio::join!(self.node.virtual_ips.remove(), self.node.store.flush());
                self.node.host_ports.remove().await;
                self.node.firewall.remove();
                self.node.policy.remove();
                self.node.restricted_ports.remove();
                if let Some(tunnel) = tunnel {
                    tunnel.remove();
                }
                save_telemetry(&self.node).await;
                tracing::info!("proxy stopped");
                drop(confirmation);
            }
            End::Failed(cause) => {
                tracing::error!(cause, "proxy failed");
                return ExitCode::FAILURE;
            }
        }
        ExitCode::SUCCESS
    }

    async fn serve_control(&mut self) -> End {
        let (mut requests, mut syncing) = (JoinSet::new(), JoinSet::new());
        let (mut tick, mut missing) = (interval(TICK), 0);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                accepted = self.control.accept() => match accepted {
                    Ok((stream, _)) => {
                        requests.spawn(handle(self.node.clone(), self.listeners.clone(), stream));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a control connection");
                        sleep(TICK).await;
                    }
                },
                Some(handled) = requests.join_next() => match handled {
                    Ok(Ok(Some(Event::End(end)))) => return end,
                    Ok(Ok(Some(Event::Sync(stream)))) => {
                        syncing.shutdown().await;
                        syncing.spawn(sync::run(Arc::clone(&self.node), stream));
                    }
                    Ok(Ok(None)) => {}
                    Ok(Err(error)) => tracing::debug!(%error, "a control connection closed"),
                    Err(error) => return End::Failed(error.to_string()),
                },
                Some(ended) = self.servers.join_next() => {
                    return End::Failed(format!("a server exited: {ended:?}"));
                }
                Some(ended) = self.monitors.join_next() => {
                    return End::Failed(format!("a monitor exited: {ended:?}"));
                }
                _ = tick.tick() => {
                    if let Some(end) = self.check_directory(&mut missing) {
                        return end;
                    }
                }
            }
        }
    }

    /// Ends a proxy that no agent can reach any more.
    fn check_directory(&self, missing: &mut u32) -> Option<End> {
        let directory = Directory::of(&self.data_dir);
        if let Err(error) = directory.rotate_log() {
            tracing::warn!(%error, "cannot rotate the log");
        }
        match directory.control_inode() {
            Ok(inode) => (inode != self.control_inode).then_some(End::Replaced(None)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => None,
            Err(_) if self.data_dir.exists() => {
                *missing += 1;
                (*missing > DELETION_TICKS).then_some(End::Replaced(None))
            }
            Err(_) => Some(End::Stopped(None)),
        }
    }
}

async fn save_telemetry(node: &Node) {
    if let Some(ingress) = &node.ingress
        && timeout(STOP_TIMEOUT, ingress.save_telemetry())
            .await
            .is_err()
    {
        tracing::warn!("cannot save the last request metrics and access log lines in time");
    }
}

fn spawn_servers(
    node: &Arc<Node>,
    listeners: Listeners,
    serving: &watch::Sender<()>,
) -> JoinSet<io::Result<()>> {
    let shutdown = || {
        let mut serving = serving.subscribe();
        async move { while serving.changed().await.is_ok() {} }
    };
    let mut servers = JoinSet::new();
    let (dns, (udp, tcp), until) = (node.dns.clone(), listeners.dns, shutdown());
    servers.spawn(async move { dns.serve(udp, tcp, until).await });
    if let Some(ingress) = node.ingress.clone() {
        let (http, https, until) = (listeners.ingress, listeners.ingress_tls, shutdown());
        servers.spawn(async move { ingress.serve(http, https, until).await });
    }
    if let Some(listener) = listeners.metrics {
        let (server, until) = (metrics::serve(Arc::clone(node), listener), shutdown());
        servers.spawn(async move {
            tokio::select! {
                served = server => served,
                () = until => Ok(()),
            }
        });
    }
    servers
}

async fn handle(
    node: Arc<Node>,
    listeners: Arc<Listeners>,
    mut stream: UnixStream,
) -> io::Result<Option<Event>> {
    match receive(&mut stream).await? {
        Request::Status => loop {
            send(&mut stream, &node.status()).await?;
            sleep(TICK).await;
        },
        Request::Sync => Ok(Some(Event::Sync(stream))),
        Request::Attach(attachment) => {
            let reply = node.virtual_ips.attach(*attachment).await;
            send(&mut stream, &reply).await.map(|()| None)
        }
        Request::SyncPorts(ports) => {
            let reply = node.host_ports.sync(&ports).await;
            send(&mut stream, &reply).await.map(|()| None)
        }
        Request::HostPortSockets => {
            let sockets = node.host_ports.sockets().await;
            send_sockets(&stream, &sockets).await.map(|()| None)
        }
        Request::AwaitPolicy(address, task) => {
            let reply = node.policy.confirm(address, task).await;
            send(&mut stream, &reply).await.map(|()| None)
        }
        Request::AwaitRestrictedPorts => {
            let reply = tokio::task::block_in_place(|| node.restricted_ports.sync());
            send(&mut stream, &reply).await.map(|()| None)
        }
        Request::Flows => {
            let flows = tokio::task::block_in_place(|| node.policy.flows());
            let reply = flows.map_err(|it| format!("cannot read connection tracking: {it}"));
            send(&mut stream, &reply).await.map(|()| None)
        }
        Request::HandOver => {
            if timeout(REPLY_TIMEOUT / 2, node.store.flush()).await != Ok(true) {
                tracing::warn!("cannot save the catalog; the next proxy starts with an older one");
            }
            let tcp_routes = node.ingress.as_ref().map(Ingress::tcp_listeners);
            listeners.send(&stream, &tcp_routes.transpose()?.unwrap_or_default())?;
            stream.read_u8().await?;
            Ok(Some(Event::End(End::Replaced(Some(stream)))))
        }
        Request::Drain => match serve_predecessor(stream, &node.catalog).await? {},
        Request::Stop => Ok(Some(Event::End(End::Stopped(Some(stream))))),
    }
}
