//! Starts processes with default signal dispositions.
//!
//! An ignored signal stays ignored across `exec`, and a shell ignores SIGINT and SIGQUIT in its
//! background jobs. Without a reset, a test's result would depend on how the tests were started.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Like [`Command::new`], but the process inherits no ignored signal.
#[expect(unsafe_code, reason = "the standard library cannot reset dispositions")]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let last = libc::SIGRTMAX();
    // SAFETY: the closure calls only `signal`, which is async-signal-safe. It fails, harmlessly,
    // for signals whose disposition cannot be changed.
    unsafe {
        command.pre_exec(move || {
            for number in 1..=last {
                libc::signal(number, libc::SIG_DFL);
            }
            Ok(())
        });
    }
    command
}
