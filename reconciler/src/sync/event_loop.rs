//! The event loop that decides when a source's sync pass runs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::instance_pool::InstancePool;
use super::pass::Reconciler;
use super::retry::PassError;
use super::uncommitted::UncommittedScanner;
use crate::client::KernelPort;
use crate::config::{ReconcilerConfig, ReconcilerHooks};
use crate::observed::watch::{Interest, MirrorSubscription};
use crate::revision::target_revision::Upstream;
use crate::revision::tip::ChangeSignal;
use crate::source::{GitSource, RefWatcher, SourceError, WakeupCause};

/// The watch is restarted if it does not show this loop's own write within this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a pass may take before the watchdog reports it.
const PASS_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest pause after a pass of a fleet, which every change of an instance triggers.
const MAX_FLEET_PAUSE: Duration = Duration::from_millis(250);

/// Syncs the kernel with a branch until `shutdown`.
///
/// *Flow*: the loop wakes when a reference or a kernel row changes, and incrementally compares the
/// branch's tip with the kernel's objects. Differences are staged and accepted; errors, holds and
/// drift are reported. A pass that applied something is followed by one that plans again and
/// reports the result. While in sync, timers only poll the reference and, if there is a work tree,
/// check it for uncommitted manifests for at most 2% of the time.
///
/// *Guarantees*: it is level-triggered, so a lost wakeup only causes a delay, and a pass with
/// nothing to do writes nothing. The newest revision wins, even while an older one is being staged.
/// No decision uses rows older than this loop's own last write.
///
/// *Assumes*: it is the only loop for its source.
///
/// *Caveats*: while the kernel is unavailable, the loop waits for it. While the repository is
/// unavailable, the last accepted revision is enforced.
///
/// # Errors
/// Only at startup, if the source cannot be opened or its references cannot be watched.
pub async fn run_reconciler(
    config: ReconcilerConfig,
    port: Arc<dyn KernelPort>,
    hooks: ReconcilerHooks,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), SourceError> {
    let rows = MirrorSubscription::start(Arc::clone(&port));
    run_loop(config, None, (port, rows), None, hooks, shutdown).await
}

/// Opens a repository. The error is `None` if the runtime is shutting down.
async fn open(config: &ReconcilerConfig) -> Result<Arc<GitSource>, Option<SourceError>> {
    let config = config.clone();
    let opened = tokio::task::spawn_blocking(move || config.open()).await;
    opened.map_err(|_| None)?.map(Arc::new).map_err(Some)
}

/// Runs the loop for a local repository or the mirror of a remote one. An instance has a `pool`,
/// gets its revision from its declaration, and ignores what does not concern it while it is idle.
pub(super) async fn run_loop(
    config: ReconcilerConfig,
    upstream: Option<Upstream>,
    (port, mut rows): (Arc<dyn KernelPort>, MirrorSubscription),
    pool: Option<&InstancePool>,
    hooks: ReconcilerHooks,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), SourceError> {
    let mut fetch_status = upstream
        .as_ref()
        .map(|upstream| upstream.fetch_status.clone());
    let opened = match pool {
        Some(pool) => pool.git.get_or_try_init(|| open(&config)).await.cloned(),
        None => open(&config).await,
    };
    let git = match opened {
        Ok(git) => git,
        Err(error) => return error.map_or(Ok(()), Err),
    };
    let (mut refs, signal) = match &fetch_status {
        _ if pool.is_some() => (None, ChangeSignal::Assigned),
        Some(fetch_status) => (None, ChangeSignal::Fetches(fetch_status.clone())),
        None => {
            let refs = RefWatcher::spawn(git.watch_paths(), config.poll)?;
            let signal = ChangeSignal::Refs(refs.subscribe());
            (Some(refs), signal)
        }
    };
    let mut reconciler = Reconciler::new(
        &config,
        (Arc::clone(&git), upstream),
        Arc::clone(&port),
        &hooks,
        signal,
    );
    if let Some(pool) = pool {
        rows.narrow_to(&config.source);
        reconciler.share_loaders(Arc::clone(&pool.loaders));
    }
    let downloads = reconciler.downloads();
    let mut receiver_failures = hooks.receiver_failures.clone();
    let mut image_warnings = hooks.image_warnings.clone();
    let mut timer = tokio::time::interval(config.interval);
    let mut uncommitted = UncommittedScanner::default();
    let mut is_due = true;
    let mut not_before: Option<Instant> = None;
    let mut catch_up: Option<Instant> = None;
    // While references cannot be watched, the timer polls them.
    let mut watch_again: Option<Instant> = None;
    tokio::pin!(shutdown);
    loop {
        (hooks.on_heartbeat)("waits for a change", config.interval * 2);
        // A wake time beyond the next timer tick needs no timer of its own.
        let left = reconciler
            .wake()
            .map(|wake| Duration::from_millis(wake.0.saturating_sub(port.now().0)));
        let wake = left
            .filter(|left| *left <= config.interval)
            .map(|left| Instant::now() + left);
        let interest = match pool.is_some() && reconciler.is_ready() {
            true if reconciler.is_idle() => Interest::Own,
            true => Interest::Common,
            false => Interest::All,
        };
        tokio::select! {
            () = &mut shutdown => return Ok(()),
            mirror = rows.next_of(interest) => match mirror {
                Some(mirror) => is_due |= reconciler.update_mirror(mirror),
                None => return Ok(()),
            },
            cause = next_wakeup(refs.as_mut()), if watch_again.is_none() => {
                if cause.is_none() {
                    tracing::error!("the watch on git references stopped; restarting it");
                    match RefWatcher::spawn(git.watch_paths(), config.poll) {
                        Ok(again) => refs = Some(again),
                        Err(error) => {
                            tracing::error!(%error, "cannot watch git references; will retry");
                            watch_again = Some(Instant::now() + config.interval);
                        }
                    }
                }
                // Only one loop per repository reports this, and not while a commit is being made.
                if config.overlay.is_none() && cause != Some(WakeupCause::Change) {
                    uncommitted.start(&git);
                }
                is_due = true;
            }
            note = uncommitted.finished() => if let Some(note) = note {
                tracing::info!(%note);
                (hooks.on_note)(note);
            },
            _ = timer.tick() => {
                if pool.is_some() {
                    if rows.is_closed() {
                        return Ok(());
                    }
                    // This also releases the old rows that an idle instance would retain.
                    reconciler.update_mirror(rows.latest());
                }
                reconciler.tick();
                is_due = true;
            }
            () = changed(fetch_status.as_mut()), if interest != Interest::Own => {
                reconciler.on_fetch_update();
                is_due = true;
            }
            () = changed(Some(&mut receiver_failures)) => {
                reconciler.mark_dirty();
                is_due = true;
            }
            () = changed(Some(&mut image_warnings)), if pool.is_none() => {
                reconciler.mark_dirty();
                is_due = true;
            }
            () = sleep_until(wake.filter(|_| !is_due)) => {
                reconciler.mark_dirty();
                is_due = true;
            }
            () = downloads.notified() => {
                reconciler.mark_dirty();
                is_due = true;
            }
            () = sleep_until(watch_again) => watch_again = None,
            () = sleep_until(not_before) => not_before = None,
            () = sleep_until(catch_up) => {
                tracing::info!("the watch is stale; restarting it");
                rows.restart(reconciler.reset_rows());
                catch_up = None;
            }
        }
        if reconciler.is_behind() {
            catch_up.get_or_insert_with(|| Instant::now() + CATCH_UP_TIMEOUT);
        } else {
            catch_up = None;
        }
        if !is_due || !reconciler.is_ready() || not_before.is_some() {
            continue;
        }
        is_due = false;
        (hooks.on_heartbeat)("applies a revision", PASS_TIMEOUT);
        let started = Instant::now();
        let pass = async {
            let _permit = match pool {
                Some(pool) => pool.admit().await,
                None => None,
            };
            reconciler.pass(port.now()).await
        };
        let result = tokio::select! {
            () = &mut shutdown => return Ok(()),
            result = pass => result,
        };
        // A large fleet leaves half of the time to its instances.
        let pause = started.elapsed().min(MAX_FLEET_PAUSE);
        if reconciler.is_fleet() && !pause.is_zero() {
            not_before = Some(Instant::now() + pause);
        }
        if let Err(failure) = result {
            is_due = true;
            reconciler.mark_dirty();
            not_before = failure.retry_delay().map(|wait| Instant::now() + wait);
            match failure {
                PassError::Superseded => tracing::debug!("a newer revision is available"),
                PassError::Unreadable(error) => {
                    tracing::warn!(%error, "cannot read a file; retrying")
                }
                // A few conflicts in a row are ordinary races.
                PassError::Conflict(refusal, times) if times >= 5 => {
                    tracing::warn!(%refusal, times, "the kernel keeps rejecting the plan; retrying");
                }
                PassError::Conflict(refusal, times) => {
                    tracing::debug!(%refusal, times, "the kernel's state has changed");
                }
                PassError::Port(error) => tracing::warn!(%error, "waiting for the kernel"),
                PassError::Stopped => return Ok(()),
            }
        }
        if reconciler.is_behind() {
            catch_up = Some(Instant::now() + CATCH_UP_TIMEOUT);
            is_due = true;
        }
    }
}

/// Waits for the next wakeup and returns its cause, or `None` if the watcher has stopped.
async fn next_wakeup(refs: Option<&mut RefWatcher>) -> Option<WakeupCause> {
    let Some(refs) = refs else {
        return std::future::pending().await;
    };
    let is_alive = refs.changed().await;
    is_alive.then(|| refs.subscribe().borrow().cause)
}

async fn changed<T>(watched: Option<&mut watch::Receiver<T>>) {
    if let Some(watched) = watched
        && watched.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
