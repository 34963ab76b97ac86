//! The settings and identity with which a member starts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kelson_model::framework::{Ceiling, Limits};
use kelson_model::id::{Digest, MemberId};

use kelson_kernel_raft::{BootstrapMode, ClusterId, Dialer, PlainDialer};

/// A built-in framework.
#[derive(Debug, Clone)]
pub struct BuiltIn {
    /// `service`.
    pub name: String,
    /// Its component.
    pub component: Bytes,
    /// The component's digest.
    pub digest: Digest,
    /// Its sandbox limits.
    pub limits: Limits,
    /// Its answer to `describe`. If known, a new cluster installs it before it is compiled.
    pub description: Option<kelson_model::framework::Description>,
}

impl BuiltIn {
    /// Creates a framework with the default limits.
    #[must_use]
    pub fn new(name: &str, component: &'static [u8]) -> Self {
        Self {
            name: name.to_owned(),
            component: Bytes::from_static(component),
            digest: Digest::of(component),
            limits: Limits::default(),
            description: None,
        }
    }
}

/// The kernel's startup configuration.
#[derive(Debug, Clone)]
pub struct KernelConfig {
    /// The data directory.
    pub data_dir: PathBuf,
    /// A session expires after this long without a message.
    pub lease: Duration,
    /// The built-in frameworks.
    pub built_in: Vec<BuiltIn>,
    /// The highest limits that a framework from git may request.
    pub ceiling: Ceiling,
    /// The repository that the co-located reconciler tracks, as reported to clients.
    pub repository: Option<PathBuf>,
    /// The seal file that encrypts the secret keys at rest.
    pub seal: Option<PathBuf>,
    /// Where to generate a seal if one is needed and none was given. `None` disables this.
    pub own_seal: Option<PathBuf>,
    /// Resolves image tags and downloads components.
    pub registries: kelson_images::Registries,
    /// The member's identity and peer transport.
    pub identity: MemberIdentity,
    /// The heartbeat interval and election timeout of Raft.
    pub timers: kelson_kernel_raft::Timers,
}

/// Identifies a member and its cluster.
#[derive(Debug, Clone)]
pub struct MemberIdentity {
    /// The member ID, which is never reused. Member 1 bootstraps the cluster.
    pub member: MemberId,
    /// The display name.
    pub name: String,
    /// The advertised API address as `host:port`, or empty if there is none.
    pub address: String,
    /// The cluster ID, required when joining. `None` uses the stored ID or generates one.
    pub cluster: Option<ClusterId>,
    /// How to initialize an empty data directory.
    pub bootstrap_mode: BootstrapMode,
    /// Connects to other members.
    pub dialer: Arc<dyn Dialer>,
}

impl Default for MemberIdentity {
    /// The member of a single-member cluster.
    fn default() -> Self {
        Self {
            member: MemberId(1),
            name: "one".to_owned(),
            address: String::new(),
            cluster: None,
            bootstrap_mode: BootstrapMode::Bootstrap,
            dialer: Arc::new(PlainDialer),
        }
    }
}
