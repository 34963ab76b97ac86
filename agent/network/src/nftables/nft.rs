//! Runs `nft`. Each script is one transaction.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::error::{NetworkError, during};

/// For one run of `nft`.
const TIMEOUT: Timespec = Timespec {
    tv_sec: 60,
    tv_nsec: 0,
};

/// Uses the parts of nftables that are separate modules of Linux, or missing in an old `nft`.
const FEATURE_TEST: &str = "table ip kelson_test {
        map ports { typeof ip daddr . numgen random mod 2 : ip daddr . tcp dport; }
        chain a { type nat hook postrouting priority 0; ct mark 1 masquerade; }
        chain b { type nat hook output priority 0; dnat to numgen random mod 1 map { 0 : 192.0.2.1 }; }
        chain c { type filter hook output priority 0; fib saddr type local reject; }
    }
    delete table ip kelson_test\n";

/// Checks that this host has the programs that container networking needs.
///
/// # Errors
/// Says what to install.
pub fn check() -> Result<(), NetworkError> {
    find_nft().map(drop)
}

/// Checks that Linux and `nft` have the features that the tables use, in the caller's namespace.
pub(crate) fn check_features() -> Result<(), NetworkError> {
    apply(FEATURE_TEST)
}

pub(super) fn find_nft() -> Result<PathBuf, NetworkError> {
    find_program("nft").ok_or(NetworkError::NoNft)
}

pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    let mut candidates = folders.map(|folder| folder.join(name));
    candidates.find(|it| it.is_file())
}

pub(super) fn apply(script: &str) -> Result<(), NetworkError> {
    let mut nft = Command::new(find_nft()?);
    let (status, message) = run(nft.args(["-f", "-"]), script).map_err(during("run nft"))?;
    if status.success() {
        return Ok(());
    }
    let first: Vec<&str> = message.lines().take(2).map(str::trim).collect();
    Err(NetworkError::Rejected(first.join(": ")))
}

/// Returns the status and the start of stderr. Unlike pipes, memory files never block.
fn run(command: &mut Command, script: &str) -> io::Result<(ExitStatus, String)> {
    let file = || memfd_create("nft", MemfdFlags::CLOEXEC).map(File::from);
    let (input, errors) = (file()?, file()?);
    input.write_all_at(script.as_bytes(), 0)?;
    command.stdin(input).stdout(Stdio::null());
    let mut child = command.stderr(errors.try_clone()?).spawn()?;
    let exited =
        pidfd_open(Pid::from_child(&child), PidfdFlags::empty()).and_then(|it| await_exit(&it));
    if let Err(error) = exited {
        child.kill()?;
        child.wait()?;
        return Err(error.into());
    }
    let mut message = vec![0; 400];
    let length = errors.read_at(&mut message, 0)?;
    message.truncate(length);
    Ok((
        child.wait()?,
        String::from_utf8_lossy(&message).into_owned(),
    ))
}

pub(super) fn await_exit(pidfd: &OwnedFd) -> Result<(), Errno> {
    match retry_on_intr(|| poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&TIMEOUT)))? {
        0 => Err(Errno::TIMEDOUT),
        _ => Ok(()),
    }
}
