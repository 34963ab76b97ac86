//! The configuration of a sync loop and the callbacks that its host provides.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::config::ReceiverFailure;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::prune_guard;
use kelson_model::quantity::Millis;
use kelson_model::source::Fault;
use tokio::sync::watch;

use crate::images::port::{ImagePort, Offline};
use crate::load::validator::{SchemaOnly, Validator};
use crate::packages::CompareOptions;
use crate::source::{GitSource, Limits, RefWatcher, SourceError};

/// The repository and settings of one sync loop.
#[derive(Debug, Clone)]
pub struct ReconcilerConfig {
    /// The repository, or a directory in it.
    pub repository: PathBuf,
    /// The branch; absent: the one that is checked out now.
    pub branch: Option<String>,
    /// The manifest directory, relative to the repository root.
    pub subpath: Option<String>,
    /// The overlay that the declaration of the source names.
    pub overlay: Option<String>,
    /// The name of the source.
    pub source: String,
    /// How often references are polled, in addition to file notifications.
    pub poll: Duration,
    /// How often failed or waiting work is retried when nothing has changed.
    pub interval: Duration,
    /// The window over which the prune guard counts deletions.
    pub prune_window: Millis,
    /// The limits on reading a commit.
    pub limits: Limits,
}

impl ReconcilerConfig {
    /// The source of `kelson dev`: the branch that is checked out, under the name `dev`.
    pub fn dev(repository: PathBuf) -> Self {
        Self {
            repository,
            branch: None,
            subpath: None,
            overlay: None,
            source: "dev".to_owned(),
            poll: RefWatcher::INTERVAL,
            interval: Duration::from_secs(30),
            prune_window: prune_guard::DEFAULT_WINDOW,
            limits: Limits::default(),
        }
    }

    /// Opens the repository. Blocks. Callers can use it to report a bad repository before starting
    /// the loop.
    ///
    /// # Errors
    /// Those of [`GitSource::open`].
    pub fn open(&self) -> Result<GitSource, SourceError> {
        GitSource::open_with(
            &self.repository,
            self.branch.as_deref(),
            self.subpath.as_deref(),
            self.limits,
        )
    }
}

/// Receives the loop's current activity and the maximum time until its next heartbeat.
pub type OnHeartbeat = Arc<dyn Fn(&str, Duration) + Send + Sync>;

/// Reports whether a source has applied a revision, within the kernel's retained history.
pub type HasApplied = Arc<dyn Fn(&Revision) -> bool + Send + Sync>;

/// Reports whether the Environment of an instance has had a content digest, within its retained
/// generations.
pub type HadContent = Arc<dyn Fn(&ObjectKey, &Digest) -> bool + Send + Sync>;

/// The image updater's warnings, by source.
pub type ImageWarnings = watch::Receiver<BTreeMap<String, Vec<Fault>>>;

/// The dependencies and callbacks that the host process provides.
#[derive(Clone)]
pub struct ReconcilerHooks {
    /// Validates specifications with their frameworks.
    pub validator: Arc<dyn Validator>,
    /// Receives messages for a user at a terminal.
    pub on_note: Arc<dyn Fn(String) + Send + Sync>,
    /// Receives heartbeats for the watchdog.
    pub on_heartbeat: OnHeartbeat,
    /// Used if a mirror lacks the applied commit, so that git cannot determine ancestry.
    pub has_applied: HasApplied,
    /// Decides which instances skip the steps in a rollback of their fleet.
    pub had_content: HadContent,
    /// Resolves tags and starts downloads.
    pub images: Arc<dyn ImagePort>,
    /// Finds changes to the immutable options of a package.
    pub compare_options: CompareOptions,
    /// The failing receivers of all sources. A loop reports those of its own as warnings.
    pub receiver_failures: watch::Receiver<Vec<ReceiverFailure>>,
    /// Why tracked images are not updated, by source. A loop reports its own as warnings.
    pub image_warnings: ImageWarnings,
}

impl Default for ReconcilerHooks {
    fn default() -> Self {
        Self {
            validator: Arc::new(SchemaOnly),
            on_note: Arc::new(|_| {}),
            on_heartbeat: Arc::new(|_, _| {}),
            has_applied: Arc::new(|_| false),
            had_content: Arc::new(|_, _| false),
            images: Arc::new(Offline),
            compare_options: |_, _| Vec::new(),
            receiver_failures: watch::channel(Vec::new()).1,
            image_warnings: watch::channel(BTreeMap::new()).1,
        }
    }
}

impl std::fmt::Debug for ReconcilerHooks {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Hooks").finish_non_exhaustive()
    }
}
