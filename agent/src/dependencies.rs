//! Installs `run.dependencies` without blocking the agent, and collects unused ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kelson_dependencies::{
    Cache, CacheSettings, Control, Error, Host, Installation, Lockfile, Lookup,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

const INSTALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a task waits for the installations of other tasks and agents.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const GC_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Maximum number of package clients that run in parallel.
const MAX_CLIENTS: usize = 4;

/// The dependency cache of an agent.
#[derive(Debug)]
pub(crate) struct Dependencies {
    cache: Arc<Cache>,
    clients: Semaphore,
}

/// Stops a client when its task is no longer wanted.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(std::io::Error::other)?
}

impl Dependencies {
    /// Probes the node. Blocks.
    pub(crate) fn new(directory: PathBuf, user: Option<(u32, u32)>) -> Self {
        let settings = CacheSettings {
            user,
            ..CacheSettings::new(directory)
        };
        Self {
            cache: Arc::new(Cache::new(settings, Host::detect())),
            clients: Semaphore::new(MAX_CLIENTS),
        }
    }

    pub(crate) fn host(&self) -> &Host {
        self.cache.host()
    }

    /// The directory of a lockfile's packages, which is kept while `holder` exists. Dropping the
    /// future kills the client.
    pub(crate) async fn get(
        &self,
        lockfile: Lockfile,
        holder: &Path,
        report: &(dyn Fn(&str) + Sync),
    ) -> Result<PathBuf, Error> {
        let (lockfile, started) = (Arc::new(lockfile), Instant::now());
        let mut has_reported = false;
        while started.elapsed() < WAIT_TIMEOUT {
            let (cache, lockfile) = (Arc::clone(&self.cache), Arc::clone(&lockfile));
            let holder = holder.to_owned();
            match blocking(move || cache.lookup(&lockfile, &holder)).await? {
                Lookup::Ready(directory) => return Ok(directory),
                // It must not wait with the entry's lock: a running client may need that entry.
                Lookup::Missing(installation) => {
                    if let Ok(_permit) = self.clients.try_acquire() {
                        return Self::install(*installation, report).await;
                    }
                }
                Lookup::Busy => {}
            }
            if !std::mem::replace(&mut has_reported, true) {
                report("waiting for another task's installation");
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Error::Timeout(WAIT_TIMEOUT))
    }

    async fn install(
        installation: Installation,
        report: &(dyn Fn(&str) + Sync),
    ) -> Result<PathBuf, Error> {
        report("starting the client");
        let (cancel, (sender, mut lines)) = (CancelOnDrop::default(), mpsc::channel(1));
        let cancelled = Arc::clone(&cancel.0);
        let installed = blocking(move || {
            installation.run(Control {
                timeout: INSTALL_TIMEOUT,
                cancelled: &cancelled,
                progress: &|line| drop(sender.try_send(line)),
            })
        });
        let relayed = async {
            while let Some(line) = lines.recv().await {
                report(&line);
            }
        };
        tokio::join!(installed, relayed).0
    }

    /// Deletes what no task uses. Blocks.
    pub(crate) fn delete_unused(&self) {
        if let Err(error) = self.cache.shrink_to(Some(0)) {
            tracing::warn!(%error, "cannot delete unused dependencies");
        }
    }

    /// Collects garbage periodically, until it is dropped.
    pub(crate) fn collector(&self) -> impl Future<Output = ()> + use<> {
        let cache = Arc::clone(&self.cache);
        async move {
            loop {
                sleep(GC_INTERVAL).await;
                let cache = Arc::clone(&cache);
                if let Err(error) = blocking(move || cache.collect_garbage()).await {
                    tracing::warn!(%error, "cannot collect unused dependencies");
                }
            }
        }
    }
}
