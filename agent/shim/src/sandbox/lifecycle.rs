//! Creates the namespaces of a sandbox, and joins them.
//!
//! An isolated program is not PID 1, which would ignore its stop signal. The gate forks an idle
//! PID 1 and then the program, and exits. The shim, a subreaper, inherits both, so it signals and
//! waits for the program as for any other.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, exit};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{
    DumpableBehavior, Pid, PidfdFlags, WaitOptions, chdir, getegid, geteuid, getppid, pidfd_open,
    set_dumpable_behavior, setpgid, waitpid,
};
use rustix::stdio::{stderr, stdout};
use rustix::thread::{ThreadNameSpaceType, UnshareFlags, move_into_thread_name_spaces};

use super::Sandbox;
use super::filesystem::{Tree, mount_proc};
use crate::cgroup::unshare_mounts;
use crate::inheritance::fork;
use crate::record::{RUNNING, RunningRecord, read_record};
use crate::{proc, reaper};

/// The longest report of a gate, in bytes.
const MAX_REPORT: u64 = 8192;

impl Sandbox {
    /// Moves the gate into a new sandbox and sends the shim the PID of the process that returns.
    /// After an error, the caller sends the message instead and exits.
    pub(crate) fn create(
        &self,
        secrets: &[(String, Vec<u8>)],
        kelson: Option<&Path>,
        mut shim: &UnixStream,
    ) -> io::Result<()> {
        if !self.is_rootless && (self.is_isolated || self.uid != 0) {
            self.own_files()?;
        }
        if self.is_isolated {
            let parent = pidfd_open(getppid().ok_or(Errno::SRCH)?, PidfdFlags::empty())?;
            isolate(self.is_rootless.then_some((self.uid, self.gid)))?;
            // The change of root then also moves the working directory of PID 1.
            chdir("/")?;
            if fork()?.is_none() {
                idle_as_init(&parent);
            }
            if fork()?.is_some() {
                exit(0);
            }
            setpgid(None, None)?;
        } else {
            unshare_mounts().map_err(|error| {
                io::Error::other(format!(
                    "run.user needs an agent with CAP_SYS_ADMIN: {error}"
                ))
            })?;
        }
        // This is still the node's /proc, so it is the PID that the shim sees.
        let pid = fs::read_link("/proc/self")?;
        self.mount_all(secrets, kelson)?;
        self.drop_privileges(&[stdout(), stderr()])?;
        writeln!(shim, "{}", pid.display())
    }

    /// Confines this process and its future children like the running program.
    pub(crate) fn join(&self, stdio: &[OwnedFd; 3]) -> io::Result<()> {
        let running =
            read_record::<RunningRecord>(&self.task, RUNNING).map_err(io::Error::other)?;
        let program = running.ok_or(Errno::SRCH)?.task;
        let pidfd = pidfd_open(
            reaper::pid(program.pid).ok_or(Errno::SRCH)?,
            PidfdFlags::empty(),
        )?;
        if proc::identify(program.pid) != Some(program) {
            return Err(Errno::SRCH.into());
        }
        let mut namespaces = ThreadNameSpaceType::MOUNT;
        namespaces.set(ThreadNameSpaceType::USER, self.is_rootless);
        namespaces.set(
            ThreadNameSpaceType::PROCESS_ID | ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION,
            self.is_isolated,
        );
        move_into_thread_name_spaces(pidfd.as_fd(), namespaces)?;
        self.drop_privileges(&stdio.each_ref().map(AsFd::as_fd))
    }
}

/// The shim's side of [`Sandbox::create`]: returns the process that waits at the gate.
pub(crate) fn await_created(mut gate: Child, socket: &UnixStream) -> Result<Pid, String> {
    let mut report = String::new();
    let read = BufReader::new(socket.take(MAX_REPORT)).read_line(&mut report);
    if read.is_err() || report.is_empty() {
        return Err(
            "it was killed while its sandbox was created; check resources.memory".to_owned(),
        );
    }
    let pid = report
        .trim_end()
        .parse()
        .ok()
        .and_then(reaper::pid)
        .ok_or(report)?;
    if pid != Pid::from_child(&gate) {
        gate.wait().map_err(|error| error.to_string())?;
    }
    Ok(pid)
}

/// The mode `sandbox-probe`: succeeds if this node and user can isolate a process.
pub(crate) fn probe() -> io::Result<()> {
    isolate((!geteuid().is_root()).then_some((0, 0)))?;
    let Some(child) = fork()? else {
        let proc = Path::new("/proc");
        return mount_proc(proc).and_then(|()| Tree::open(proc, proc, true).map(drop));
    };
    let status = waitpid(Some(child), WaitOptions::empty())?;
    exit(status.and_then(|(_, it)| it.exit_status()).unwrap_or(1))
}

/// Unshares the namespaces, first a user namespace if this user and group are to be mapped.
#[expect(
    deprecated,
    reason = "the successor is unsafe only for the descriptor table"
)]
fn isolate(mapped: Option<(u32, u32)>) -> io::Result<()> {
    if let Some((uid, gid)) = mapped {
        let (own_uid, own_gid) = (geteuid().as_raw(), getegid().as_raw());
        rustix::thread::unshare(UnshareFlags::NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{uid} {own_uid} 1"))?;
        fs::write("/proc/self/gid_map", format!("{gid} {own_gid} 1"))?;
    }
    rustix::thread::unshare(UnshareFlags::NEWPID | UnshareFlags::NEWIPC)?;
    // PID 1 inherits this, so the task can neither trace it nor read its memory.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    unshare_mounts()
}

/// Reaps orphans until the shim is gone. Linux then kills every process of the namespace.
fn idle_as_init(shim: &OwnedFd) -> ! {
    #[expect(
        unsafe_code,
        reason = "no handler is installed, and no closed descriptor is used again"
    )]
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        close_fds::close_open_fds(0, &[shim.as_raw_fd()]);
    }
    while poll(&mut [PollFd::new(shim, PollFlags::IN)], None) == Err(Errno::INTR) {}
    exit(0)
}
