//! Limits the CPU time of a call, as a backstop for fuel.
//!
//! Only the calling thread's own CPU time counts, so a busy host does not trigger it. A call that
//! exceeds it did work that fuel does not measure, and would do so again.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The CPU time budget of one call.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CpuLimit {
    limit: Duration,
    began: Duration,
}

impl CpuLimit {
    /// Starts measuring on the current thread.
    pub(crate) fn begin(limit: Duration) -> Self {
        Self {
            limit,
            began: used_by_thread(),
        }
    }

    /// Whether the call has used up its budget.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded_at(used_by_thread())
    }

    fn is_exceeded_at(&self, used: Duration) -> bool {
        used.saturating_sub(self.began) >= self.limit
    }
}

/// The total CPU time of the current thread.
fn used_by_thread() -> Duration {
    let used = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(used.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(used.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_work_of_other_threads_does_not_count() {
        let limit = CpuLimit::begin(Duration::from_millis(50));
        // Another thread uses more than the limit, while this one waits for it.
        let other = std::thread::spawn(|| {
            let own = CpuLimit::begin(Duration::from_millis(100));
            while !own.is_exceeded() {
                std::hint::spin_loop();
            }
        });
        assert!(other.join().is_ok());
        assert!(!limit.is_exceeded());
    }

    #[test]
    fn the_limit_is_exceeded_once_it_is_reached() {
        let limit = CpuLimit {
            limit: Duration::from_millis(20),
            began: Duration::from_millis(7),
        };
        assert!(!limit.is_exceeded_at(Duration::from_millis(26)));
        assert!(limit.is_exceeded_at(Duration::from_millis(27)));
    }
}
