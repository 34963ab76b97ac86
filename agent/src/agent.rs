//! Starts and stops an agent.

use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_model::agent::{AgentDescription, PROXY_PROTOCOL, TRUSTED_PROXIES};
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::Channel;

use crate::certificates::run_renewal;
use crate::conditions::Conditions;
use crate::config::{AgentConfig, AgentError, ShutdownMode};
use crate::connection::{AssignmentProgress, SessionContext, channel, run_connection};
use crate::departure::Departure;
use crate::driver::remove_firewall;
use crate::identity::{Identity, lock_directory};
use crate::isolation::Isolation;
use crate::launch::Launcher;
use crate::layout::Layout;
use crate::lease::LeaseWriter;
use crate::pressure::Monitor;
use crate::proxy::{self, Supervision};
use crate::recovery::recover;
use crate::shim_binary;
use crate::supervisor::{Supervisor, SupervisorEvent};

/// How long a departing agent waits for the kernel to remove it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A running agent.
///
/// Dropping it stops the agent and leaves its tasks to be adopted, as a crash would.
#[derive(Debug)]
pub struct Agent {
    registered: watch::Receiver<Option<AgentId>>,
    notices: mpsc::Sender<SupervisorEvent>,
    supervisor: JoinHandle<()>,
    connection: JoinHandle<AgentError>,
    collector: JoinHandle<()>,
    pressure: JoinHandle<()>,
    proxy: JoinSet<std::convert::Infallible>,
    isolation: Isolation,
    layout: Layout,
    launcher: Weak<Launcher>,
    departure: Departure,
    links: watch::Receiver<Option<proxy::Link>>,
}

impl Agent {
    /// Locks the data directory, detects the available isolation, adopts the tasks of a previous
    /// run, and starts connecting to the kernel.
    ///
    /// The kernel need not be reachable: tasks run without it, and status updates are queued.
    ///
    /// # Errors
    /// The data directory is unusable or locked by another agent.
    pub async fn start(config: AgentConfig) -> Result<Self, AgentError> {
        let (dialer, authorities) = (config.kernel.clone(), config.ca_updates.clone());
        let replace = config.upgrade_requested.clone();
        let (network, is_strict) = (config.proxy.clone(), config.requires_listeners);
        let (minimum_free, departure) = (config.minimum_free, config.departure.clone());
        let kernel = channel(&dialer);
        let prepared = tokio::task::spawn_blocking(move || Prepared::new(config, kernel)).await;
        let prepared = prepared.map_err(|_| AgentError::UnexpectedExit("its preparation"))??;
        let ((link, links), mut proxy) = (watch::channel(None), JoinSet::new());
        let conditions = Conditions::default();
        proxy.spawn(conditions.clone().report(links.clone()));
        if let Ok(address) = prepared.description.address.parse() {
            proxy.spawn(crate::address_monitor::monitor(address, conditions.clone()));
        }
        proxy.spawn(Arc::clone(&prepared.launcher.cluster).run(links.clone()));
        if let Some(settings) = network {
            let (launcher, address) = (&prepared.launcher, &prepared.description.address);
            let (root, isolation) = (launcher.layout.root().into(), launcher.isolation.clone());
            let supervision = Supervision::new(
                root,
                settings,
                address,
                isolation,
                links.clone(),
                conditions.clone(),
            );
            supervision.spawn(is_strict, &mut proxy).await?;
        }
        // Adoption needs the runtime, so it is not done above; it reads a few small files per task.
        let recovered = recover(&prepared.launcher).map_err(|source| AgentError::Io {
            path: prepared.launcher.layout.tasks(),
            source,
        })?;
        let (mut supervisor, notices) = Supervisor::new(
            Arc::clone(&prepared.launcher),
            prepared.description.address.clone(),
            prepared.description.ports.last,
            prepared.identity.incarnation,
            link.subscribe(),
        );
        supervisor.adopt(recovered);
        departure.bind(notices.clone());
        crate::backup::resume_interrupted(&prepared.launcher.layout);
        let launcher = Arc::clone(&prepared.launcher);
        let root = launcher.layout.root().to_owned();
        proxy.spawn(crate::usage_history::record(root, notices.clone()));
        proxy.spawn(run_renewal(
            Arc::clone(&launcher),
            notices.clone(),
            links.clone(),
        ));
        let pressure = Monitor::new(launcher, notices.clone(), conditions.clone(), minimum_free);
        let (registered, registered_receiver) = watch::channel(None);
        let attachment = SessionContext {
            configured_addresses: dialer.addresses(),
            dialer,
            identity: prepared.identity,
            root: prepared.launcher.layout.root().to_owned(),
            description: prepared.description,
            layout: prepared.launcher.layout.clone(),
            retained_logs: Arc::clone(&prepared.launcher.retained_logs),
            images: prepared.launcher.images.clone(),
            disk_usages: prepared.launcher.disk_usages.clone(),
            supervisor: notices.clone(),
            registered,
            progress: AssignmentProgress::default(),
            lease: LeaseWriter::spawn(prepared.launcher.layout.root().to_owned()),
            ca_updates: authorities,
            upgrade_requested: replace,
            link,
            departure: departure.clone(),
        };
        Ok(Self {
            registered: registered_receiver,
            notices,
            supervisor: tokio::spawn(supervisor.run()),
            connection: tokio::spawn(run_connection(attachment)),
            pressure: tokio::spawn(pressure.run()),
            collector: tokio::spawn(prepared.launcher.dependencies.collector()),
            proxy,
            isolation: prepared.launcher.isolation.clone(),
            layout: prepared.launcher.layout.clone(),
            launcher: Arc::downgrade(&prepared.launcher),
            departure,
            links,
        })
    }

    /// Waits until the kernel has registered this agent, and returns its ID.
    ///
    /// # Errors
    /// The session was closed permanently before that.
    pub async fn registered(&self) -> Result<AgentId, AgentError> {
        let mut registered = self.registered.clone();
        let id = registered.wait_for(Option::is_some).await;
        id.ok()
            .and_then(|id| *id)
            .ok_or(AgentError::UnexpectedExit("its session"))
    }

    /// Waits until the agent stops by itself, which happens only on a fatal error.
    pub async fn wait_for_failure(&mut self) -> AgentError {
        tokio::select! {
            error = &mut self.connection => error.unwrap_or(AgentError::UnexpectedExit("its session")),
            _ = &mut self.supervisor => AgentError::UnexpectedExit("its supervisor"),
            _ = &mut self.pressure => AgentError::UnexpectedExit("its pressure monitor"),
            Some(_) = self.proxy.join_next() => AgentError::UnexpectedExit("the supervision of its proxy"),
        }
    }

    /// Stops the agent. With `StopTasks`, returns once all tasks have exited and that was reported
    /// to the kernel, if it is connected.
    pub async fn stop(mut self, mode: ShutdownMode) {
        self.pressure.abort();
        self.departure.mark_stopping();
        let _ = self.notices.send(SupervisorEvent::Shutdown(mode)).await;
        if !self.supervisor.is_finished() {
            let _ = (&mut self.supervisor).await;
        }
        if mode == ShutdownMode::StopTasks && self.departure.is_final() {
            let closed = self.links.wait_for(Option::is_none);
            if tokio::time::timeout(REMOVAL_TIMEOUT, closed).await.is_err() {
                tracing::warn!("the kernel has not removed this agent yet");
            }
        }
        self.connection.abort();
        if let Some(launcher) = self.launcher.upgrade() {
            launcher.restore_test.preempt().await;
        }
        self.proxy.shutdown().await;
        if mode == ShutdownMode::StopTasks {
            proxy::stop(self.layout.root());
            // The holders of tables are in the proxy's cgroup.
            remove_firewall(&self.layout);
            self.isolation.remove();
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.collector.abort();
        self.pressure.abort();
        self.supervisor.abort();
        self.connection.abort();
    }
}

/// The result of the blocking part of startup.
struct Prepared {
    launcher: Arc<Launcher>,
    identity: Identity,
    description: AgentDescription,
}

impl Prepared {
    /// Blocks.
    fn new(mut config: AgentConfig, kernel: Channel) -> Result<Self, AgentError> {
        let lock = lock_directory(&config.data_dir)?;
        config.data_dir = absolute(&config.data_dir)?;
        config.shim_exe = config.shim_exe.as_deref().map(absolute).transpose()?;
        let identity = Identity::next_incarnation(&config.data_dir)?;
        let isolation = if config.use_cgroups {
            Isolation::detect(&identity.token, shim_binary::path(), &config.data_dir)
        } else {
            Isolation::none()
        };
        let isolation = isolation.with_recorded_parents(&config.data_dir);
        let mut attributes = isolation.attributes();
        attributes.insert("runtime.arch".to_owned(), std::env::consts::ARCH.to_owned());
        let launcher = Launcher::new(&config, isolation, kernel, lock);
        attributes.extend(launcher.drivers.all().flat_map(|it| it.attributes()));
        let can_isolate = attributes.contains_key(&Capability::SANDBOX.advertised().0);
        if !can_isolate && let Some(remedy) = crate::apparmor_remedy() {
            tracing::warn!("{remedy}");
        }
        if config.isolates_by_default && !can_isolate {
            return Err(AgentError::CannotIsolate);
        }
        attributes.extend(launcher.dependencies.host().attributes());
        attributes.extend(config.attributes.clone());
        attributes.extend(crate::host_network::attributes(
            &config.data_dir,
            &config.address,
        ));
        attributes.extend([
            Capability::TEMPLATE_V3.advertised(),
            Capability::TEMPLATE_V4.advertised(),
            Capability::TEMPLATE_V5.advertised(),
        ]);
        attributes.extend(
            crate::volumes::can_enforce_sizes().then(|| Capability::ENFORCED_SIZES.advertised()),
        );
        let filters_ports = launcher.restricted_ports.is_supported;
        attributes.extend(filters_ports.then(|| Capability::PORT_FILTER.advertised()));
        if let Some(proxy) = &config.proxy {
            let ranges = [
                (TRUSTED_PROXIES, &proxy.trusted_proxies),
                (PROXY_PROTOCOL, &proxy.proxy_protocol),
            ];
            let set = ranges.into_iter().filter(|it| !it.1.is_empty());
            attributes.extend(set.map(|it| (it.0.to_owned(), it.1.join(","))));
        }
        let devices = crate::capacity::devices(&config);
        let description = AgentDescription {
            name: config.name.clone(),
            address: config.address.clone(),
            resources: crate::capacity::resources(&config, &devices),
            devices,
            ports: config.ports,
            attributes,
            pid: std::process::id(),
            version: config.version.clone(),
        };
        Ok(Self {
            launcher: Arc::new(launcher),
            identity,
            description,
        })
    }
}

fn absolute(path: &std::path::Path) -> Result<PathBuf, AgentError> {
    std::fs::canonicalize(path).map_err(|source| AgentError::Io {
        path: path.to_owned(),
        source,
    })
}

/// Runs an agent until `shutdown` resolves.
///
/// # Errors
/// The agent cannot start, or the kernel rejects it permanently. Its tasks keep running in both
/// cases, unless it is configured to stop tasks that no cluster manages.
pub async fn run_agent(
    config: AgentConfig,
    shutdown: impl Future<Output = ShutdownMode>,
) -> Result<(), AgentError> {
    let dismissed = config.on_rejection;
    let mut agent = Agent::start(config).await?;
    tokio::pin!(shutdown);
    let ended = tokio::select! {
        error = agent.wait_for_failure() => Err(error),
        mode = &mut shutdown => Ok(mode),
    };
    match ended {
        Ok(mode) => {
            agent.stop(mode).await;
            Ok(())
        }
        Err(error) => {
            if dismissed == ShutdownMode::StopTasks && leaves_tasks_unmanaged(&error) {
                tracing::warn!(%error, "the tasks are stopped");
                agent.stop(dismissed).await;
            }
            Err(error)
        }
    }
}

/// Whether no cluster manages the agent's tasks after this error. Tasks that belong to another
/// process or data directory must not be stopped.
fn leaves_tasks_unmanaged(error: &AgentError) -> bool {
    matches!(
        error,
        AgentError::Rejected {
            end: SessionEnd::UnknownAgent | SessionEnd::OtherCluster,
            ..
        }
    )
}
