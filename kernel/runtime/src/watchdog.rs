//! A watchdog for the kernel's loops. Each loop reports its current activity and a deadline.
//!
//! *Guarantees:* loops that miss their deadline or exit appear in the report. *Caveats:* a loop
//! that waits without a deadline is never late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::report::{LoopReport, LoopState};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Returns why a loop is blocked, if it is. It runs for each report.
type Check = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// A shared registry of a process's loops.
#[derive(Clone, Default)]
pub struct Watchdog {
    loops: Arc<Mutex<BTreeMap<String, Progress>>>,
    checks: Arc<Mutex<BTreeMap<String, Check>>>,
}

impl std::fmt::Debug for Watchdog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Hearts").field(&self.loops()).finish()
    }
}

/// A loop's last report.
#[derive(Debug, Clone)]
struct Progress {
    at: Instant,
    doing: String,
    /// The deadline for the next report, relative to `at`.
    limit: Option<Duration>,
    has_ended: bool,
}

/// One loop's handle. Dropping it marks the loop as exited.
#[derive(Debug)]
pub struct WatchdogHandle {
    watchdog: Watchdog,
    name: String,
    /// Whether the loop is expected to exit.
    is_transient: bool,
}

impl Watchdog {
    /// Registers a loop that is expected to exit and is then unregistered.
    pub fn register_transient(&self, name: &str) -> WatchdogHandle {
        let mut handle = self.register(name);
        handle.is_transient = true;
        handle
    }

    /// Registers a loop.
    pub fn register(&self, name: &str) -> WatchdogHandle {
        let handle = WatchdogHandle {
            watchdog: self.clone(),
            name: name.to_owned(),
            is_transient: false,
        };
        handle.waiting("to begin", None);
        handle
    }

    /// Unregisters a loop that was stopped on purpose.
    pub fn unregister(&self, name: &str) {
        self.loops().remove(name);
    }

    /// Sets or replaces the check that reports why a loop is blocked.
    pub fn set_check(&self, name: &str, why: impl Fn() -> Option<String> + Send + Sync + 'static) {
        let mut checks = self.checks.lock();
        checks.insert(name.to_owned(), Arc::new(why));
    }

    fn loops(&self) -> MutexGuard<'_, BTreeMap<String, Progress>> {
        self.loops.lock()
    }

    fn note(&self, name: &str, doing: String, limit: Option<Duration>, has_ended: bool) {
        let progress = Progress {
            at: Instant::now(),
            doing,
            limit,
            has_ended,
        };
        self.loops().insert(name.to_owned(), progress);
    }

    /// The status of all loops, sorted by name.
    pub fn report(&self) -> Vec<LoopReport> {
        let checks = self.checks.lock();
        let checks = checks.clone();
        let run_check = |(name, check): (String, Check)| Some((name, check()?));
        let mut blocked: BTreeMap<String, String> =
            checks.into_iter().filter_map(run_check).collect();
        let now = Instant::now();
        let report = |(name, progress): (&String, &Progress)| {
            let why = blocked.remove(name);
            let silent = now.saturating_duration_since(progress.at);
            let is_late = progress.limit.is_some_and(|limit| silent > limit);
            let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
            LoopReport {
                name: name.clone(),
                state: match (progress.has_ended, &why, is_late) {
                    (true, ..) => LoopState::Ended,
                    (false, Some(_), _) => LoopState::Blocked,
                    (false, None, true) => LoopState::Late,
                    (false, None, false) => LoopState::Alive,
                },
                doing: why.unwrap_or_else(|| progress.doing.clone()),
                silent_ms: millis(silent),
                limit_ms: progress.limit.map(millis),
            }
        };
        self.loops().iter().map(report).collect()
    }

    /// The loops that are late or blocked, or have ended.
    pub fn unhealthy(&self) -> Vec<LoopReport> {
        let mut all = self.report();
        all.retain(|report| report.state != LoopState::Alive);
        all
    }
}

impl WatchdogHandle {
    /// Reports that the loop is waiting, with an optional deadline.
    pub fn waiting(&self, for_what: impl Into<String>, limit: Option<Duration>) {
        let doing = format!("waits {}", for_what.into());
        self.watchdog.note(&self.name, doing, limit, false);
    }

    /// Reports that the loop is busy and must finish within `limit`.
    pub fn working(&self, activity: &str, limit: Duration) {
        self.watchdog
            .note(&self.name, activity.to_owned(), Some(limit), false);
    }
}

impl Drop for WatchdogHandle {
    fn drop(&mut self) {
        if self.is_transient {
            return self.watchdog.unregister(&self.name);
        }
        self.watchdog
            .note(&self.name, "has ended".to_owned(), None, true);
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::indexing_slicing, reason = "tests")]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_loop_is_late_after_its_deadline() {
        let watchdog = Watchdog::default();
        let handle = watchdog.register("rounds");
        handle.waiting("for a change", Some(Duration::from_secs(5)));
        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(watchdog.unhealthy().is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        let late = watchdog.unhealthy();
        assert_eq!((late.len(), late[0].state), (1, LoopState::Late));
        assert_eq!(late[0].doing, "waits for a change");
        assert_eq!((late[0].silent_ms, late[0].limit_ms), (6000, Some(5000)));
        handle.working("plans a round", Duration::from_secs(1));
        assert!(watchdog.unhealthy().is_empty());
    }

    #[tokio::test]
    async fn a_blocked_loop_reports_why_until_it_recovers() {
        let watchdog = Watchdog::default();
        let handle = watchdog.register("log");
        handle.waiting("for entries", None);
        let full = Arc::new(Mutex::new(Some("the disk is full".to_owned())));
        let run_check = Arc::clone(&full);
        watchdog.set_check("log", move || run_check.lock().clone());
        let late = watchdog.unhealthy();
        assert_eq!((late.len(), late[0].state), (1, LoopState::Blocked));
        assert_eq!(
            late[0].to_string(),
            "the loop log is blocked: the disk is full"
        );
        *full.lock() = None;
        assert!(watchdog.unhealthy().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_without_a_deadline_is_never_late_and_an_exit_is_reported() {
        let watchdog = Watchdog::default();
        let handle = watchdog.register("dispatch");
        handle.waiting("for a change", None);
        tokio::time::advance(Duration::from_secs(100_000)).await;
        assert!(watchdog.unhealthy().is_empty());
        drop(handle);
        assert_eq!(watchdog.unhealthy()[0].state, LoopState::Ended);
    }
}
