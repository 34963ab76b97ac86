//! Fetching: keeps the mirror of one repository current, for all loops that read it.

use std::sync::Arc;

use kelson_model::declared::Git;
use kelson_model::id::Revision;
use tokio::sync::{Notify, watch};

use crate::remote::{Fetched, Home, Reach, Remote, RemoteError, pause};

/// Is given the commit that a fetch has found, or why it has found none.
pub type FetchEnd = Box<dyn FnOnce(Result<Revision, String>) + Send>;

/// Is given the name of a source whose fetch begins.
pub(crate) type OnFetch = Arc<dyn Fn(&str) -> FetchEnd + Send + Sync>;

/// What is known of a repository elsewhere.
#[derive(Clone, Default)]
pub(crate) struct News {
    /// Its mirror; absent while that cannot be made.
    pub(crate) remote: Option<Arc<Remote>>,
    /// What came of the last fetch; absent before the first has ended.
    pub(crate) fetched: Option<Result<Fetched, RemoteError>>,
}

/// Fetches for ever: at the interval, and at once when the bell rings. However often it rings
/// during a fetch, one more follows. Where there is an objection, that is all that comes of each,
/// and the mirror is not opened.
pub(crate) async fn run_fetches(
    home: Home,
    source: String,
    (git, reach): (Git, Result<Reach, RemoteError>),
    bell: Arc<Notify>,
    news: watch::Sender<News>,
    on_fetch: OnFetch,
) {
    let mut failures = 0_u32;
    let mut known: Option<Arc<Remote>> = None;
    loop {
        let on_end = on_fetch(&source);
        let opened = match (reach.clone(), known.take()) {
            (Err(objection), _) => Err(objection),
            (Ok(_), Some(remote)) => Ok(remote),
            (Ok(reach), None) => {
                let opened = Remote::open(&home, &source, &git).await;
                opened.map(|remote| Arc::new(remote.reaching(reach)))
            }
        };
        let fetched = match opened {
            Ok(remote) => {
                news.send_if_modified(|news| news.remote.replace(Arc::clone(&remote)).is_none());
                let fetched = remote.fetch().await;
                // A mirror that was deleted or damaged is made anew.
                let is_sound = !matches!(fetched, Err(RemoteError::Local(_)));
                known = (is_sound && remote.path().exists()).then_some(remote);
                fetched
            }
            Err(error) => Err(error),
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
        news.send_if_modified(|news| std::mem::replace(&mut news.fetched, fetched) != news.fetched);
        tokio::select! {
            () = bell.notified() => {}
            () = tokio::time::sleep(pause(git.interval, failures)) => {}
        }
    }
}
