//! Reads the tip of the branch and detects when it moves during a pass.

use std::sync::Arc;

use kelson_model::id::Revision;
use tokio::sync::watch;

use crate::source::{GitSource, RefWakeup, SourceError, Tip};
use crate::sync::fetcher::FetchStatus;
use crate::sync::retry::{PassError, blocking};

/// The state of a source's branch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TipState {
    /// This commit.
    Commit(Revision),
    /// A branch without a commit.
    Unborn,
    /// No such branch.
    Missing,
    /// No such repository.
    Gone,
    /// The repository cannot be read.
    Broken(String),
}

/// The channel that signals that the tip may have moved.
pub(crate) enum ChangeSignal {
    /// The reference watcher of a local repository.
    Refs(watch::Receiver<RefWakeup>),
    /// The fetcher of a mirror, which is its only writer.
    Fetches(watch::Receiver<FetchStatus>),
    /// None: the source is an instance, whose declaration has its revision.
    Assigned,
}

/// Reads the tip and tracks whether it may have moved.
pub(crate) struct TipWatcher {
    git: Arc<GitSource>,
    signal: ChangeSignal,
    /// Whether the target is a revision other than the tip.
    pub(crate) ignores_tip: bool,
}

impl TipWatcher {
    pub(crate) fn new(git: Arc<GitSource>, signal: ChangeSignal) -> Self {
        Self {
            git,
            signal,
            ignores_tip: false,
        }
    }

    /// Reads the current tip.
    pub(crate) async fn read_tip(&mut self) -> Result<TipState, PassError> {
        match &mut self.signal {
            ChangeSignal::Refs(signal) => signal.mark_unchanged(),
            ChangeSignal::Fetches(status) => status.mark_unchanged(),
            ChangeSignal::Assigned => {}
        }
        let git = Arc::clone(&self.git);
        let tip = blocking(move || git.tip()).await?;
        Ok(match tip {
            Ok(Tip::Commit(revision)) => TipState::Commit(revision),
            Ok(Tip::Unborn) => TipState::Unborn,
            Ok(Tip::Missing) => TipState::Missing,
            Err(SourceError::Gone { .. } | SourceError::NotFound { .. }) => TipState::Gone,
            Err(error) => TipState::Broken(error.to_string()),
        })
    }

    /// Fails if the branch has moved away from `revision`.
    pub(crate) async fn ensure_newest(&mut self, revision: &Revision) -> Result<(), PassError> {
        let may_have_moved = match &self.signal {
            ChangeSignal::Refs(signal) => signal.has_changed(),
            ChangeSignal::Fetches(status) => status.has_changed(),
            ChangeSignal::Assigned => Ok(false),
        };
        // A stopped watcher sends no signals, so assume that the tip has moved.
        if self.ignores_tip || !may_have_moved.unwrap_or(true) {
            return Ok(());
        }
        match self.read_tip().await? {
            TipState::Commit(newest) if newest == *revision => Ok(()),
            TipState::Commit(_)
            | TipState::Unborn
            | TipState::Missing
            | TipState::Gone
            | TipState::Broken(_) => Err(PassError::Superseded),
        }
    }
}
