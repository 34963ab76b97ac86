//! Watches a repository's references with file notifications and polling.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use notify::event::{AccessKind, AccessMode, EventKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::watch;

use super::error::SourceError;
use super::repository::{Identity, identity};

/// The directories that hold a repository's references.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchPaths {
    /// Contains HEAD. A linked work tree has its own.
    pub git_dir: PathBuf,
    /// Holds `refs/` and `packed-refs`, shared by all work trees.
    pub common_dir: PathBuf,
}

/// The reason for a wakeup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeupCause {
    /// The watcher has just started or has found the repository again.
    Start,
    /// The file system reported a change.
    Change,
    /// The interval has passed.
    Poll,
}

/// How changes are detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchMode {
    /// By notification, with polling as a fallback for missed events.
    Notify,
    /// By polling only, because the repository is missing or notifications are unavailable.
    Polling,
}

/// A signal to check the branch again. Unreceived wakeups are coalesced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefWakeup {
    /// Increases with each wakeup.
    pub count: u64,
    /// The reason.
    pub cause: WakeupCause,
    /// How the next change will be noticed.
    pub mode: WatchMode,
}

/// Signals when a repository's references may have changed.
///
/// *Flow.* A dedicated thread handles notifications and a timer, and publishes wakeups. A wakeup
/// carries no state; [`GitSource::tip`](super::GitSource::tip) reads that.
///
/// *Guarantees.* The first wakeup comes after the watch is in place, so a caller that checks after
/// each one misses nothing. A change is signalled within one interval even without notifications. A
/// recreated repository is watched again within one interval. Dropping the watcher stops the
/// thread.
///
/// *Caveats.* Spurious wakeups occur at each interval and for untracked branches.
#[derive(Debug)]
pub struct RefWatcher {
    wakeups: watch::Receiver<RefWakeup>,
    commands: Sender<WorkerCommand>,
    worker: Option<JoinHandle<()>>,
}

impl RefWatcher {
    /// The interval that `kelson dev` uses.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Starts watching, and also polls at each `interval`.
    ///
    /// # Errors
    /// `Io` if the thread cannot be started. Unavailable notifications are not an error: they are
    /// logged once, and polling continues.
    pub fn spawn(paths: WatchPaths, interval: Duration) -> Result<Self, SourceError> {
        Self::spawn_with(paths, interval, arm)
    }

    /// Waits for the next wakeup. Returns false once the watcher has stopped. Cancellation-safe.
    pub async fn changed(&mut self) -> bool {
        self.wakeups.changed().await.is_ok()
    }

    /// Returns an independent receiver of wakeups.
    pub fn subscribe(&self) -> watch::Receiver<RefWakeup> {
        self.wakeups.clone()
    }

    /// Stops the thread and waits for it to finish its current operation.
    pub fn stop(self) {
        drop(self);
    }

    fn spawn_with(paths: WatchPaths, interval: Duration, arm: Arm) -> Result<Self, SourceError> {
        let (commands, inbox) = channel();
        let (sender, mut wakeups) = watch::channel(RefWakeup {
            count: 0,
            cause: WakeupCause::Start,
            mode: WatchMode::Polling,
        });
        wakeups.mark_unchanged();
        let path = paths.common_dir.clone();
        let worker = Worker {
            signal: Arc::new(Signal {
                pending: AtomicBool::new(false),
                lost: AtomicBool::new(false),
            }),
            paths,
            interval: interval.max(Duration::from_millis(1)),
            arm,
            commands: commands.clone(),
            inbox,
            wakeups: sender,
            armed: None,
            warned: false,
        };
        let thread = std::thread::Builder::new()
            .name("kelson-refs".to_owned())
            .spawn(move || worker.run_watch());
        let worker = Some(thread.map_err(SourceError::io(&path))?);
        Ok(Self {
            wakeups,
            commands,
            worker,
        })
    }
}

impl Drop for RefWatcher {
    fn drop(&mut self) {
        // The worker may already have exited.
        let _ = self.commands.send(WorkerCommand::Stop);
        if let Some(worker) = self.worker.take() {
            let _ = worker.join();
        }
    }
}

enum WorkerCommand {
    Check,
    Stop,
}

/// Flags from the notification thread to the worker, which coalesce many events into one command.
struct Signal {
    pending: AtomicBool,
    /// A watched directory was removed along with its watch, or events were dropped.
    lost: AtomicBool,
}

type Armed = (RecommendedWatcher, Vec<Option<Identity>>);
type Arm = fn(&WatchPaths, Arc<Signal>, Sender<WorkerCommand>) -> notify::Result<Armed>;

struct Worker {
    paths: WatchPaths,
    interval: Duration,
    arm: Arm,
    signal: Arc<Signal>,
    commands: Sender<WorkerCommand>,
    inbox: Receiver<WorkerCommand>,
    wakeups: watch::Sender<RefWakeup>,
    armed: Option<Armed>,
    warned: bool,
}

impl Worker {
    fn run_watch(mut self) {
        self.ensure_armed();
        self.publish(WakeupCause::Start);
        let mut next = Instant::now() + self.interval;
        loop {
            match self
                .inbox
                .recv_timeout(next.saturating_duration_since(Instant::now()))
            {
                Ok(WorkerCommand::Check) => {
                    // Clear it before publishing, so that any later change sends a new command.
                    self.signal.pending.store(false, Ordering::SeqCst);
                    if self.signal.lost.swap(false, Ordering::SeqCst) {
                        self.armed = None;
                        self.ensure_armed();
                    }
                    self.publish(WakeupCause::Change);
                }
                Ok(WorkerCommand::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    let cause = if self.ensure_armed() {
                        WakeupCause::Start
                    } else {
                        WakeupCause::Poll
                    };
                    self.publish(cause);
                    next = Instant::now() + self.interval;
                }
            }
        }
    }

    fn publish(&self, cause: WakeupCause) {
        let mode = if self.armed.is_some() {
            WatchMode::Notify
        } else {
            WatchMode::Polling
        };
        self.wakeups.send_modify(|wakeup| {
            *wakeup = RefWakeup {
                count: wakeup.count.wrapping_add(1),
                cause,
                mode,
            }
        });
    }

    /// Installs the watch if there is none or the directories were replaced. Returns whether it
    /// did.
    fn ensure_armed(&mut self) -> bool {
        let now = identities(&self.paths);
        if self.armed.as_ref().is_some_and(|(_, then)| *then == now) {
            return false;
        }
        self.armed = None;
        if now.iter().any(Option::is_none) {
            return false;
        }
        match (self.arm)(&self.paths, Arc::clone(&self.signal), self.commands.clone()) {
            Ok(armed) => {
                self.armed = Some(armed);
                true
            }
            Err(cause) => {
                let exists = identities(&self.paths).iter().all(Option::is_some);
                if exists && !self.warned {
                    self.warned = true;
                    let interval = self.interval;
                    tracing::warn!(%cause, repository = %self.paths.common_dir.display(), ?interval,
                        "no notifications from the file system; references are polled");
                }
                false
            }
        }
    }
}

fn branches(paths: &WatchPaths) -> PathBuf {
    paths.common_dir.join("refs").join("heads")
}

/// The directories to watch, each with its recursion mode.
fn watched(paths: &WatchPaths) -> Vec<(PathBuf, RecursiveMode)> {
    let mut directories = vec![
        (paths.common_dir.clone(), RecursiveMode::NonRecursive),
        (paths.common_dir.join("refs"), RecursiveMode::NonRecursive),
        (branches(paths), RecursiveMode::Recursive),
    ];
    if paths.git_dir != paths.common_dir {
        directories.push((paths.git_dir.clone(), RecursiveMode::NonRecursive));
    }
    directories
}

fn identities(paths: &WatchPaths) -> Vec<Option<Identity>> {
    watched(paths)
        .iter()
        .map(|(path, _)| identity(path))
        .collect()
}

fn arm(
    paths: &WatchPaths,
    signal: Arc<Signal>,
    commands: Sender<WorkerCommand>,
) -> notify::Result<Armed> {
    // Read these before adding the watches, so that a concurrently replaced directory is detected
    // at the next interval.
    let identities = identities(paths);
    let directories = watched(paths);
    let filter = Filter {
        paths: paths.clone(),
        roots: directories.iter().map(|(path, _)| path.clone()).collect(),
    };
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        let effect = match &event {
            Ok(event) => filter.classify(event),
            Err(_) => EventEffect {
                relevant: true,
                lost: false,
            },
        };
        if effect.lost {
            signal.lost.store(true, Ordering::SeqCst);
        }
        if effect.relevant && !signal.pending.swap(true, Ordering::SeqCst) {
            // This fails only if the worker has stopped.
            let _ = commands.send(WorkerCommand::Check);
        }
    })?;
    for (directory, mode) in directories {
        watcher.watch(&directory, mode)?;
    }
    Ok((watcher, identities))
}

#[derive(Debug, PartialEq, Eq)]
struct EventEffect {
    relevant: bool,
    lost: bool,
}

/// Separates reference changes from other events in a git directory.
struct Filter {
    paths: WatchPaths,
    roots: Vec<PathBuf>,
}

impl Filter {
    fn classify(&self, event: &notify::Event) -> EventEffect {
        if event.need_rescan() {
            // Events were dropped, possibly the creation of a directory that is therefore not
            // watched.
            return EventEffect {
                relevant: true,
                lost: true,
            };
        }
        // Ignore reads, because checking the tip causes them.
        let reading = matches!(event.kind, EventKind::Access(kind) if kind != AccessKind::Close(AccessMode::Write));
        if reading {
            return EventEffect {
                relevant: false,
                lost: false,
            };
        }
        let removed = matches!(
            event.kind,
            EventKind::Remove(_) | EventKind::Modify(notify::event::ModifyKind::Name(_))
        );
        let lost = removed && event.paths.iter().any(|path| self.roots.contains(path));
        EventEffect {
            relevant: lost || event.paths.iter().any(|path| self.is_reference(path)),
            lost,
        }
    }

    fn is_reference(&self, path: &Path) -> bool {
        if path
            .extension()
            .is_some_and(|extension| extension == "lock")
        {
            return false;
        }
        let is = |directory: &Path, name: &str| {
            path.strip_prefix(directory)
                .is_ok_and(|rest| rest == Path::new(name))
        };
        is(&self.paths.common_dir, "packed-refs")
            || is(&self.paths.common_dir, "HEAD")
            || is(&self.paths.git_dir, "HEAD")
            || path.starts_with(self.paths.common_dir.join("refs"))
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use notify::event::{CreateKind, ModifyKind, RemoveKind, RenameMode};

    fn filter() -> Filter {
        let paths = WatchPaths {
            git_dir: PathBuf::from("/r/.git"),
            common_dir: PathBuf::from("/r/.git"),
        };
        Filter {
            roots: watched(&paths).into_iter().map(|(path, _)| path).collect(),
            paths,
        }
    }

    fn classify(kind: EventKind, path: &str) -> (bool, bool) {
        let effect = filter().classify(&notify::Event::new(kind).add_path(PathBuf::from(path)));
        (effect.relevant, effect.lost)
    }

    #[test]
    fn only_reference_changes_are_relevant() {
        let renamed = EventKind::Modify(ModifyKind::Name(RenameMode::To));
        assert_eq!(classify(renamed, "/r/.git/refs/heads/main"), (true, false));
        assert_eq!(classify(renamed, "/r/.git/packed-refs"), (true, false));
        assert_eq!(classify(renamed, "/r/.git/HEAD"), (true, false));
        let created = EventKind::Create(CreateKind::File);
        for path in [
            "/r/.git/refs/heads/main.lock",
            "/r/.git/index",
            "/r/.git/COMMIT_EDITMSG",
            "/r/.git/packed-refs.lock",
        ] {
            assert_eq!(classify(created, path), (false, false), "{path}");
        }
    }

    #[test]
    fn reading_a_reference_causes_no_wakeup() {
        let opened = EventKind::Access(AccessKind::Open(AccessMode::Any));
        assert_eq!(classify(opened, "/r/.git/refs/heads/main"), (false, false));
        let written = EventKind::Access(AccessKind::Close(AccessMode::Write));
        assert_eq!(classify(written, "/r/.git/refs/heads/main"), (true, false));
    }

    #[test]
    fn removing_a_directory_loses_its_watch() {
        assert_eq!(
            classify(EventKind::Remove(RemoveKind::Folder), "/r/.git/refs/heads"),
            (true, true)
        );
        assert_eq!(
            classify(
                EventKind::Remove(RemoveKind::Folder),
                "/r/.git/refs/heads/feature"
            ),
            (true, false)
        );
    }

    #[test]
    fn dropped_notifications_trigger_a_rescan() {
        let dropped = notify::Event::new(EventKind::Other).set_flag(notify::event::Flag::Rescan);
        let wanted = EventEffect {
            relevant: true,
            lost: true,
        };
        assert_eq!(filter().classify(&dropped), wanted);
    }

    #[tokio::test]
    async fn polling_continues_without_notifications() {
        let directory = tempfile::tempdir().unwrap();
        let paths = WatchPaths {
            git_dir: directory.path().into(),
            common_dir: directory.path().into(),
        };
        std::fs::create_dir_all(branches(&paths)).unwrap();
        let refuse: Arm = |_, _, _| Err(notify::Error::generic("no watches left"));
        let mut watcher = RefWatcher::spawn_with(paths, Duration::from_millis(5), refuse).unwrap();
        for _ in 0..3 {
            assert!(
                tokio::time::timeout(Duration::from_secs(20), watcher.changed())
                    .await
                    .unwrap()
            );
        }
        assert_eq!(watcher.wakeups.borrow().mode, WatchMode::Polling);
        watcher.stop();
    }
}
