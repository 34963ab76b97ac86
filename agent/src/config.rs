//! The agent's configuration and errors.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kelson_model::agent::{Devices, PortRange};
use kelson_model::id::Index;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Amount;
use kelson_model::session::SessionEnd;
use kelson_shim::account::Account;
use kelson_trust::Dialer;
use tokio::sync::watch;

use crate::departure::Departure;
use crate::driver::ContainerSettings;
use crate::log_retention::LogRetention;
use crate::pressure::MinimumFree;
use crate::record::LogLimit;

/// The agent's configuration.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// Holds all state that survives a restart; locked while the agent runs.
    pub data_dir: PathBuf,
    /// Connects to the kernel.
    pub kernel: Dialer,
    /// The node's display name.
    pub name: String,
    /// The address under which its tasks are reached, and that they bind to (`HOST`).
    pub address: String,
    /// Allocatable CPU; by default all of the node's.
    pub cpus: Option<MilliCpus>,
    /// Allocatable memory; by default the node's, or the agent's cgroup limit, minus a reserve.
    pub memory: Option<Bytes>,
    /// Allocatable disk; by default the data directory's file system, minus a reserve.
    pub disk: Option<Bytes>,
    /// The thresholds of node pressure.
    pub minimum_free: MinimumFree,
    /// Custom resources, by name.
    pub custom_resources: BTreeMap<String, Amount>,
    /// The devices behind some custom resources. GPUs are detected unless either field sets them.
    pub devices: Devices,
    /// The range of ports that it allocates to tasks.
    pub ports: PortRange,
    /// Labels, in addition to the detected ones.
    pub attributes: BTreeMap<String, String>,
    /// A binary that supervises tasks instead of the embedded shim.
    pub shim_exe: Option<PathBuf>,
    /// Whether a process that does not set `run.sandbox` runs as `isolated`.
    pub isolates_by_default: bool,
    /// The account whose access to the node the tasks of a root agent are limited to.
    pub task_user: Option<Account>,
    /// How containers are run.
    pub containers: ContainerSettings,
    /// The network proxy, which is this executable in another mode; absent: there is none.
    pub proxy: Option<kelson_agent_proxy::Settings>,
    /// Whether the start fails if the proxy cannot bind an address.
    pub requires_listeners: bool,
    /// Registries, and the cache of images and artifacts.
    pub images: kelson_images::StoreSettings,
    /// The cache of `run.dependencies`; absent: in the data directory.
    pub dependency_cache: Option<PathBuf>,
    /// How much of each task's output is kept.
    pub logs: LogLimit,
    /// The retention limits for logs of terminated tasks.
    pub log_retention: LogRetention,
    /// Whether to use cgroups and bind-mount volumes, if supported.
    pub use_cgroups: bool,
    /// Its version, for display.
    pub version: String,
    /// Publishes the log index of each change to the cluster's CAs.
    pub ca_updates: watch::Sender<Index>,
    /// Publishes whether it is this agent's turn to upgrade its binary.
    pub upgrade_requested: watch::Sender<bool>,
    /// What happens to the tasks if the kernel does not know this agent or belongs to another
    /// cluster.
    pub on_rejection: ShutdownMode,
    /// Drains the running agent, if it has the attribute of an ephemeral one.
    pub departure: Departure,
}

impl AgentConfig {
    /// The default configuration: loopback, all of the node's resources, ports 20000 to 31999, the
    /// embedded shim.
    pub fn new(data_dir: PathBuf, kernel: Dialer) -> Self {
        Self {
            data_dir,
            kernel,
            name: crate::capacity::host_name(),
            address: "127.0.0.1".to_owned(),
            cpus: None,
            memory: None,
            disk: None,
            minimum_free: MinimumFree::default(),
            custom_resources: BTreeMap::new(),
            devices: Devices::new(),
            ports: PortRange {
                first: 20_000,
                last: 31_999,
            },
            attributes: BTreeMap::new(),
            shim_exe: None,
            isolates_by_default: false,
            task_user: None,
            containers: ContainerSettings::default(),
            proxy: None,
            requires_listeners: false,
            images: kelson_images::StoreSettings::default(),
            dependency_cache: None,
            logs: LogLimit::default(),
            log_retention: LogRetention::default(),
            use_cgroups: true,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ca_updates: watch::Sender::new(Index(0)),
            upgrade_requested: watch::Sender::new(false),
            on_rejection: ShutdownMode::LeaveTasks,
            departure: Departure::default(),
        }
    }
}

/// What happens to the tasks when the agent stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    /// They are stopped, each with its grace period.
    StopTasks,
    /// They keep running, and the next agent on this data directory adopts them.
    LeaveTasks,
}

/// An agent failed to start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// Another agent uses the data directory.
    #[error("the data directory {path} is used by another agent (pid {pid})", path = .path.display())]
    DirectoryLocked {
        /// The data directory.
        path: PathBuf,
        /// The other agent's PID, or `unknown`.
        pid: String,
    },
    /// The data directory cannot be used.
    #[error("{path}: {source}", path = .path.display())]
    Io {
        /// Which file or directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// A file of the data directory cannot be read.
    #[error("{0}")]
    Record(String),
    /// The kernel has rejected this agent permanently.
    #[error("the kernel closed the session permanently: {message}")]
    Rejected {
        /// The reason.
        end: SessionEnd,
        /// A human-readable reason, with a hint.
        message: String,
    },
    /// The data directory belongs to another cluster, whose tasks may run here.
    #[error(
        "the data directory {path} belongs to cluster {own}, but the kernel belongs to cluster \
         {found}: use an empty data directory, or the address of the agent's original cluster",
        path = .path.display()
    )]
    OtherCluster {
        /// The data directory.
        path: PathBuf,
        /// The cluster that it belongs to.
        own: String,
        /// The cluster of the kernel that it connected to.
        found: String,
    },
    /// The data directory was created on another host, whose agent may still be running.
    #[error(
        "the data directory {path} belongs to another machine, according to /etc/machine-id: use \
         an empty data directory; or, if it was moved here and the original agent no longer \
         runs, remove {record}",
        path = .path.display(),
        record = .record.display()
    )]
    OtherMachine {
        /// The data directory.
        path: PathBuf,
        /// The file that records the host.
        record: PathBuf,
    },
    /// Isolation is the default, but the node does not support it.
    #[error(
        "the default sandbox is `isolated`, but this agent cannot isolate processes: it needs \
         Linux 5.12, and root or unprivileged user namespaces. To run tasks without isolation, \
         set --default-sandbox or KELSON_DEFAULT_SANDBOX to `none`"
    )]
    CannotIsolate,
    /// The network proxy cannot use an address.
    #[error(transparent)]
    Proxy(#[from] kelson_agent_proxy::StartError),
    /// The cluster has recovered from quorum loss and may lack acknowledged updates. The caller
    /// must start the agent again, so that it reports all tasks and volumes.
    #[error("the cluster has recovered from quorum loss (epoch {0}), so the agent must restart")]
    NewEpoch(u64),
    /// An essential background task has exited.
    #[error("the agent stopped unexpectedly: {0}")]
    UnexpectedExit(&'static str),
}
