//! What work costs: wall time, processor time, memory.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The processor time that all threads of this process have used so far.
#[must_use]
pub fn cpu_time() -> Duration {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let nanos = u64::try_from(now.tv_nsec).unwrap_or_default();
    Duration::from_secs(seconds) + Duration::from_nanos(nanos)
}

/// Runs some work, and returns its result, its wall time and its processor time.
pub fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration, Duration) {
    let (begun, used) = (Instant::now(), cpu_time());
    let done = work();
    (
        done,
        begun.elapsed(),
        cpu_time().checked_sub(used).unwrap_or_default(),
    )
}

/// The peak resident memory of a process (`VmHWM`), in bytes; `None` if the system does not report
/// it, or the process is gone.
#[must_use]
pub fn peak_memory(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib * 1024)
}

/// The private resident memory of this process, in bytes; `None` if the system does not report it.
#[must_use]
pub fn memory() -> Option<u64> {
    memory_of(std::process::id())
}

/// The same of any process; also `None` if it is gone.
#[must_use]
pub fn memory_of(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("RssAnon:"))?;
    let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib * 1024)
}

/// The processor time that a process has used so far, to a hundredth of a second; absent where it
/// is gone.
#[must_use]
pub fn cpu_time_of(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name before may hold anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: u64 = ticks.map(|ticks| ticks.parse().unwrap_or(0)).sum();
    Some(Duration::from_millis(ticks * 10))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn work_takes_processor_time_and_memory() {
        let (sum, wall, cpu) = timed(|| (0..5_000_000_u64).fold(0, |sum, n| sum ^ (n * n)));
        assert!(std::hint::black_box(sum) > 0);
        assert!(wall > Duration::ZERO && cpu > Duration::ZERO);
        assert!(peak_memory(std::process::id()).unwrap() > 100_000);
        assert!(memory().unwrap() > 100_000);
        assert_eq!(peak_memory(u32::MAX), None);
        let own = cpu_time_of(std::process::id()).unwrap();
        assert!(own <= cpu_time() + Duration::from_millis(20), "{own:?}");
    }
}
