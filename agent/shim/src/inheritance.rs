//! Keeps programs from inheriting stray file descriptors and ignored or blocked signals.

use std::io;

use rustix::process::Pid;

/// The standard library resets SIGPIPE when it starts a program.
const SIGPIPE: i32 = 13;
pub(super) const SIGCHLD: i32 = 17;

/// Marks every descriptor above standard error as close-on-exec.
pub fn set_descriptors_cloexec() {
    close_fds::set_fds_cloexec(3, &[]);
}

/// Returns the child in the parent, and `None` in the child.
pub(crate) fn fork() -> io::Result<Option<Pid>> {
    #[expect(unsafe_code, reason = "the process has one thread")]
    match unsafe { libc::fork() } {
        ..0 => Err(io::Error::last_os_error()),
        pid => Ok(Pid::from_raw(pid)),
    }
}

/// Unblocks all signals and ignores none, before this process becomes a task or its runtime.
pub(super) fn reset_signals() {
    stop_ignoring(|_| true);
    #[expect(unsafe_code, reason = "the set is initialized before use")]
    unsafe {
        let mut none = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
    }
}

/// Restores the default action of ignored signals, which would stay ignored across `exec`.
pub(super) fn stop_ignoring(should_reset: impl Fn(i32) -> bool) {
    let status = crate::proc::read_text("/proc/self/status").unwrap_or_default();
    let ignored = parse_ignored(&status).into_iter();
    for number in ignored.filter(|number| *number != SIGPIPE && should_reset(*number)) {
        #[expect(unsafe_code, reason = "the default action installs no handler")]
        let _ = unsafe { libc::signal(number, libc::SIG_DFL) };
    }
}

/// Parses the numbers of a process's ignored signals, except those that the C library reserves.
fn parse_ignored(status: &str) -> Vec<i32> {
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let mask = mask.unwrap_or_default();
    (1..=64)
        .filter(|number| mask >> (number - 1) & 1 == 1 && !matches!(number, 32 | 33))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_by_their_numbers() {
        let status = "SigBlk:\t0000000000000001\nSigIgn:\t0000000180001006\nSigCgt:\t0\n";
        assert_eq!(parse_ignored(status), [2, 3, 13]);
        assert!(parse_ignored("").is_empty());
    }
}
