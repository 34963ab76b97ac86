//! The lowest CPU and I/O priority, for work that must not slow tasks down. Children inherit it.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const LOWEST_NICE: i32 = 19;
const IOPRIO_WHO_PROCESS: libc::c_int = 1;
const IOPRIO_IDLE: libc::c_int = 3 << 13;

/// Lowers the priority of this process, which must have one thread.
pub(crate) fn lower() -> io::Result<()> {
    rustix::process::setpriority_process(None, LOWEST_NICE)?;
    #[expect(
        unsafe_code,
        reason = "rustix lacks ioprio_set, which takes no pointer"
    )]
    let result = unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_IDLE) };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The mode `low-priority`: executes a program with that priority.
pub(crate) fn exec(program: &OsStr, arguments: &[OsString]) -> io::Result<()> {
    lower()?;
    Err(Command::new(program).args(arguments).exec())
}
