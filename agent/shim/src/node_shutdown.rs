//! Handles SIGTERM to the shim, which a node's shutdown sends when the agent is already gone.
//!
//! The signal is blocked and never consumed, so the pending signal is the only state, and a
//! repeated one changes nothing. Children inherit the mask and must call `reset_signals`.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::spec::Supervision;

/// The default of `stop.grace`.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// A descriptor that is readable from the first SIGTERM on.
pub(crate) struct Termination(OwnedFd);

impl Termination {
    /// Keeps SIGTERM from killing this process, which must have one thread.
    pub(crate) fn intercept() -> io::Result<Self> {
        #[expect(
            unsafe_code,
            reason = "the set is initialized before use, and the descriptor has no other owner"
        )]
        unsafe {
            let mut set = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            libc::sigaddset(&raw mut set, libc::SIGTERM);
            libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
            match libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC) {
                ..0 => Err(io::Error::last_os_error()),
                descriptor => Ok(Self(OwnedFd::from_raw_fd(descriptor))),
            }
        }
    }

    /// Whether SIGTERM has arrived.
    pub(crate) fn is_requested(&self) -> bool {
        let mut fds = [PollFd::new(self, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec::default())) == Ok(1)
    }
}

impl AsFd for Termination {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The task's stop signal and grace period, or the defaults if its agent passed neither.
pub(crate) fn stop_settings(supervision: &Supervision) -> (i32, Duration) {
    if supervision.is_unset() {
        return (libc::SIGTERM, DEFAULT_GRACE);
    }
    let grace = Duration::from_millis(supervision.grace_ms);
    (supervision.stop_signal, grace)
}
