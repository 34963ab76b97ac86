//! Fencing: stops a program when its agent's lease expires, even if the agent is dead.
//!
//! *Flow*: at the known expiry, `lease.json` is read again. If the lease was renewed, the next
//! check is at the new expiry. Otherwise the program gets its stop signal, and SIGKILL after its
//! grace period.
//!
//! *Guarantees*: nothing starts without a lease, or under a later lease than the one it was ordered
//! under, since it may have been replaced in between. Fencing is final, even if the lease is
//! renewed later. A program that the agent is already stopping gets no second signal or grace
//! period.
//!
//! *Assumes*: the guarantees of the agent's `lease.rs`.
//!
//! *Caveats*: an unreadable lease counts as expired.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::control::Command;
use crate::lease::{LeaseRecord, boot_ms};
use crate::spec::Spec;

/// The data directory, relative to a task's directory.
const DATA_DIRECTORY: &str = "../..";
/// How long to wait for a lease: an agent that has just connected has none yet.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval during that wait.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between attempts to kill a program that has not exited.
const KILL_RETRY_MS: u64 = 2000;

/// Enforces the lease for one program.
#[derive(Debug)]
pub(super) struct Fence {
    rule: FenceState,
    next: u64,
    /// Wakes the shim for the next check, even after a suspend.
    pub(super) timer: OwnedFd,
}

impl Fence {
    /// Sets up fencing for a program that is about to start; `None` if its workload is not fenced.
    ///
    /// # Errors
    /// The reason why it must not start.
    pub(super) fn for_spec(spec: &Spec) -> Result<Option<Self>, String> {
        let supervision = &spec.supervision;
        if !supervision.is_fenced {
            return Ok(None);
        }
        let next = wait_for_lease(spec.ordered_at)?;
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)
            .map_err(|error| format!("cannot set up fencing: {error}"))?;
        let rule = FenceState {
            signal: supervision.stop_signal,
            grace: supervision.grace_ms,
            stop_requested_at: None,
            is_triggered: false,
        };
        let fence = Self { rule, next, timer };
        fence.set_timer();
        Ok(Some(fence))
    }

    /// Records that the agent has asked the program to stop.
    pub(super) fn record_stop_request(&mut self) {
        self.rule.stop_requested_at.get_or_insert_with(boot_ms);
    }

    /// The command that is due now, if any.
    pub(super) fn due(&mut self) -> Option<Command> {
        let now = boot_ms();
        if now < self.next {
            return None;
        }
        let lease = LeaseRecord::read(Path::new(DATA_DIRECTORY)).map(|lease| lease.ends_at_ms);
        let (command, next) = self.rule.decide(lease, now);
        self.next = next;
        self.set_timer();
        command
    }

    /// Whether the lease expired while the program was running.
    pub(super) fn is_triggered(&self) -> bool {
        self.rule.is_triggered
    }

    fn set_timer(&self) {
        let ms = self.next;
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec {
                tv_sec: i64::try_from(ms / 1000).unwrap_or(i64::MAX),
                tv_nsec: i64::try_from(ms % 1000 * 1_000_000).unwrap_or_default(),
            },
        };
        // If this fails, the shim checks the lease at its next wakeup.
        let _ = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once);
    }
}

/// Waits for a valid lease that covers `ordered_at` and returns its expiry, or the reason why the
/// program must not start.
fn wait_for_lease(ordered_at: Option<u64>) -> Result<u64, &'static str> {
    let begin = Instant::now();
    loop {
        let lease = LeaseRecord::read(Path::new(DATA_DIRECTORY));
        if let Some(lease) = lease.filter(|lease| lease.ends_at_ms > boot_ms()) {
            return if lease_covers(lease.since_ms, ordered_at) {
                Ok(lease.ends_at_ms)
            } else {
                Err("its agent's lease expired before it started")
            };
        }
        if begin.elapsed() > LEASE_WAIT_TIMEOUT {
            return Err("it requires a lease, and its agent has none");
        }
        std::thread::sleep(LEASE_POLL_INTERVAL);
    }
}

/// Whether the lease has been continuous since the program was ordered. Otherwise it may already
/// run elsewhere without this agent's knowledge.
fn lease_covers(since: u64, ordered_at: Option<u64>) -> bool {
    ordered_at.is_none_or(|ordered_at| since <= ordered_at)
}

/// The fencing state machine. Times are in milliseconds since boot.
#[derive(Debug)]
struct FenceState {
    signal: i32,
    grace: u64,
    /// When the agent or the fence first asked the program to stop.
    stop_requested_at: Option<u64>,
    is_triggered: bool,
}

impl FenceState {
    /// Returns the command that is due, and the time of the next check.
    fn decide(&mut self, lease: Option<u64>, now: u64) -> (Option<Command>, u64) {
        let is_triggered = self.is_triggered;
        if let Some(end) = lease.filter(|end| *end > now && !is_triggered) {
            return (None, end);
        }
        self.is_triggered = true;
        let Some(stop_requested_at) = self.stop_requested_at else {
            self.stop_requested_at = Some(now);
            return (
                Some(Command::Signal(self.signal)),
                now.saturating_add(self.grace),
            );
        };
        let kill_at = stop_requested_at.saturating_add(self.grace);
        if kill_at > now {
            (None, kill_at)
        } else {
            (Some(Command::Kill), now.saturating_add(KILL_RETRY_MS))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> FenceState {
        FenceState {
            signal: 15,
            grace: 1000,
            stop_requested_at: None,
            is_triggered: false,
        }
    }

    #[test]
    fn a_program_is_signalled_at_lease_expiry_and_killed_after_its_grace_period() {
        let mut rule = open();
        let lease = Some(500);
        assert_eq!(rule.decide(lease, 300), (None, 500));
        let stop_requested_at = (Some(Command::Signal(15)), 1500);
        assert_eq!(rule.decide(lease, 500), stop_requested_at);
        // A lease that is renewed now comes too late.
        let killed = (Some(Command::Kill), 3500);
        assert_eq!(rule.decide(Some(9000), 1500), killed);
    }

    #[test]
    fn a_task_ordered_before_a_lease_gap_does_not_start() {
        let since = 500;
        assert!(lease_covers(since, Some(500)) && lease_covers(since, Some(900)));
        assert!(!lease_covers(since, Some(499)));
        assert!(
            lease_covers(since, None),
            "an earlier agent did not say when"
        );
    }

    #[test]
    fn a_stopping_program_gets_no_second_grace_period() {
        let mut rule = FenceState {
            stop_requested_at: Some(100),
            ..open()
        };
        assert_eq!(rule.decide(None, 600), (None, 1100));
        let killed = (Some(Command::Kill), 3100);
        assert_eq!(rule.decide(None, 1100), killed);
    }
}
