//! Keeps the mirror of one repository up to date, for all loops that read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kelson_model::declared::Git;
use kelson_model::id::Revision;
use tokio::sync::{Notify, watch};

use crate::remote::{
    AccessIdentity, Fetched, Remote, RemoteDirectories, RemoteError, next_fetch_delay,
};

/// Receives the result of a fetch: the commit or an error message.
pub type FetchEnd = Box<dyn FnOnce(Result<Revision, String>) + Send>;

/// Receives the name of a source when its fetch starts.
pub(crate) type OnFetch = Arc<dyn Fn(&str) -> FetchEnd + Send + Sync>;

/// The fetch state of a remote repository.
#[derive(Clone, Default)]
pub(crate) struct FetchStatus {
    /// Its mirror, once that has been opened.
    pub(crate) remote: Option<Arc<Remote>>,
    /// The result of the last fetch, once one has finished.
    pub(crate) fetched: Option<Result<Fetched, RemoteError>>,
    /// The tips of its branches at the last fetch, if a fleet needs them.
    pub(crate) branches: Option<Result<Arc<BTreeMap<String, Revision>>, RemoteError>>,
    /// Signals the start of each fetch, also of one that changes nothing else here.
    pub(crate) starts: watch::Sender<()>,
}

/// What the supervisor asks of a fetcher.
#[derive(Default)]
pub(crate) struct FetchRequests {
    /// Starts a fetch.
    pub(crate) trigger: Notify,
    /// Whether each fetch also lists the branches.
    pub(crate) lists_branches: AtomicBool,
}

/// Fetches at the source's interval, and immediately when triggered. Triggers during a fetch are
/// coalesced into one more. If access is denied, each attempt reports that without opening the
/// mirror.
pub(crate) async fn run_fetches(
    directories: RemoteDirectories,
    source: String,
    (git, identity): (Git, Result<AccessIdentity, RemoteError>),
    requests: Arc<FetchRequests>,
    status: watch::Sender<FetchStatus>,
    on_fetch: OnFetch,
) {
    let mut failures = 0_u32;
    let mut known: Option<Arc<Remote>> = None;
    loop {
        let on_end = on_fetch(&source);
        status.borrow().starts.send_replace(());
        let opened = match (identity.clone(), known.take()) {
            (Err(denial), _) => Err(denial),
            (Ok(_), Some(remote)) => Ok(remote),
            (Ok(identity), None) => {
                let opened = Remote::open(&directories, &source, &git).await;
                opened.map(|remote| Arc::new(remote.with_identity(identity)))
            }
        };
        let fetched = match opened {
            Ok(remote) => {
                status.send_if_modified(|status| {
                    status.remote.replace(Arc::clone(&remote)).is_none()
                });
                let fetched = remote.fetch().await;
                // Recreate a deleted or damaged mirror.
                let is_intact = !matches!(fetched, Err(RemoteError::Local(_)));
                known = (is_intact && remote.path().exists()).then_some(remote);
                fetched
            }
            Err(error) => Err(error),
        };
        let branches = match (&fetched, &known) {
            _ if !requests.lists_branches.load(Ordering::SeqCst) => None,
            (Err(error), _) => Some(Err(error.clone())),
            (Ok(_), Some(remote)) => Some(remote.branches().await.map(Arc::new)),
            (Ok(_), None) => None,
        };
        on_end(match &fetched {
            Ok(fetched) => Ok(fetched.revision.clone()),
            Err(error) => Err(format!("{error}; {}", error.hint())),
        });
        failures = match &fetched {
            Ok(_) => 0,
            Err(error) => {
                tracing::warn!(source, %error, "the repository cannot be fetched");
                failures.saturating_add(1)
            }
        };
        let fetched = Some(fetched);
        status.send_if_modified(|status| {
            let is_other = status.fetched != fetched || status.branches != branches;
            (status.fetched, status.branches) = (fetched, branches);
            is_other
        });
        tokio::select! {
            () = requests.trigger.notified() => {}
            () = tokio::time::sleep(next_fetch_delay(git.interval, failures)) => {}
        }
    }
}
