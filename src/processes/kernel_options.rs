//! The options of a running kernel member.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_kernel::raft::Timers;
use kelson_model::framework::Ceiling;
use kelson_model::quantity::Millis;
use kelson_reconciler::ReconcilerConfig;
use serde::{Deserialize, Serialize};

use super::registry_flags::RegistryFlags;
use super::saved_flags::{self, parse_absolute};
use super::web_ui::WebUiFlags;
use crate::exit::Failure;

const DEFAULT_PRUNE_WINDOW: Millis = Millis(3_600_000);

/// The flags of a running member.
#[derive(Debug, Args)]
// clap leaves the group of a struct with a flattened field empty; `Option<Run>` needs a member.
#[group(args = ["data_dir"])]
pub(super) struct Run {
    /// Directory for the log, snapshots and blobs; use a fast disk
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    pub(super) data_dir: PathBuf,
    /// Also refuse the data directory of an existing development kernel, which has no TLS
    #[arg(long)]
    pub(super) require_tls: bool,
    /// Create a development kernel if the data directory is not initialized
    #[arg(long, hide = true, conflicts_with = "require_tls")]
    pub(super) dev: bool,
    #[command(flatten)]
    settings: Settings,
    /// Remembered flags to return to their defaults, such as webhooks,repo
    #[arg(long, value_delimiter = ',', value_name = "FLAG")]
    unset: Vec<String>,
    /// Use defaults for omitted flags, instead of their values from the last start
    #[arg(long)]
    reset_settings: bool,
    /// Exit when stdin closes
    #[arg(long, hide = true)]
    pub(super) supervised: bool,
}

/// The flags that a member remembers. Unknown fields are ignored, so that it starts after a
/// rollback.
#[derive(Debug, Clone, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Settings {
    /// Local repository to track; to require signed commits, use `kelson source add` instead
    #[arg(long, value_parser = parse_absolute, value_name = "REPO")]
    pub(super) repo: Option<PathBuf>,
    /// Branch to track [default: the current branch]
    #[arg(long, requires = "repo", value_name = "BRANCH")]
    pub(super) branch: Option<String>,
    /// Manifest directory, relative to the repository root [default: kelson/ if it exists,
    /// otherwise the root]
    #[arg(long, requires = "repo", value_name = "FOLDER")]
    pub(super) path: Option<String>,
    /// Time window in which the prune guard counts deletions [default: 1h]
    #[arg(long, requires = "repo", value_name = "DURATION")]
    pub(super) prune_window: Option<Millis>,
    /// Individual and total limits for frameworks from git, such as memory=256Mi,totalMemory=2Gi
    /// [default: memory=512Mi, operations=100000, stateWrites=16Mi, state=512Mi, totalMemory=4Gi,
    /// totalState=4Gi]
    #[arg(long, value_name = "LIMITS")]
    pub(super) framework_limits: Option<Ceiling>,
    /// Plain HTTP listen address for git and registry webhooks [default: disabled]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) webhooks: Option<String>,
    /// File outside the data directory whose 32 or more random characters encrypt the secret keys
    /// [default: ~/.config/kelson/seal, created if missing]
    #[arg(long, env = "KELSON_SEAL", hide_env_values = true, value_name = "FILE")]
    #[arg(value_parser = parse_absolute)]
    pub(super) seal: Option<PathBuf>,
    /// Time between Raft heartbeats, from 10ms to 500ms; must exceed the round trip between members
    /// [default: 300ms]
    #[arg(long, value_name = "DURATION")]
    pub(super) heartbeat_interval: Option<Millis>,
    /// Raft election timeout, from 400ms to 3s and at least four heartbeat intervals; failover
    /// takes up to twice as long [default: 1500ms]
    #[arg(long, value_name = "DURATION")]
    pub(super) election_timeout: Option<Millis>,
    #[command(flatten)]
    pub(super) registries: RegistryFlags,
    #[command(flatten)]
    pub(super) web_ui: WebUiFlags,
}

impl Run {
    /// The given flags over the remembered ones. `kelson dev` always passes all of its own.
    pub(super) fn settings(&self) -> Result<Settings> {
        let saved = match self.reset_settings || self.supervised {
            true => None,
            false => saved_flags::load(&self.data_dir, &self.unset)?,
        };
        Ok(self.settings.clone().or(saved.unwrap_or_default()))
    }
}

impl Settings {
    /// Fills in omitted flags. `--repo` replaces the flags that require it.
    fn or(self, saved: Self) -> Self {
        let source = if self.repo.is_some() {
            self.clone()
        } else {
            saved.clone()
        };
        Self {
            repo: source.repo,
            branch: source.branch,
            path: source.path,
            prune_window: source.prune_window,
            framework_limits: self.framework_limits.or(saved.framework_limits),
            webhooks: self.webhooks.or(saved.webhooks),
            seal: self.seal.or(saved.seal),
            heartbeat_interval: self.heartbeat_interval.or(saved.heartbeat_interval),
            election_timeout: self.election_timeout.or(saved.election_timeout),
            registries: self.registries.or(saved.registries),
            web_ui: self.web_ui.or(saved.web_ui),
        }
    }

    /// The source that `--repo` names.
    pub(super) fn local_source(&self) -> Option<ReconcilerConfig> {
        Some(ReconcilerConfig {
            branch: self.branch.clone(),
            subpath: self.path.clone(),
            prune_window: self.prune_window.unwrap_or(DEFAULT_PRUNE_WINDOW),
            ..ReconcilerConfig::dev(self.repo.clone()?)
        })
    }

    pub(super) fn timers(&self) -> Result<Timers, Failure> {
        let (default, duration) = (Timers::default(), |it: Millis| Duration::from_millis(it.0));
        let heartbeat = self
            .heartbeat_interval
            .map_or(default.heartbeat(), duration);
        let election = self.election_timeout.map_or(default.election(), duration);
        Timers::new(heartbeat, election).map_err(|error| {
            Failure::usage(format!("invalid Raft timers: {error}"))
                .with_hint("for example, --heartbeat-interval 100ms --election-timeout 800ms")
        })
    }
}
