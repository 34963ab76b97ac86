//! Creates network namespaces, and sockets inside them.
//!
//! A process with threads cannot enter a user namespace, so a short-lived child does, and passes
//! descriptors back. The user who owns a namespace can then configure it from outside.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use kelson_agent_network::Netlink;
use kelson_shim::channel::{receive_descriptors, send_descriptors};
use rustix::fs::{Mode, OFlags, fstat, open};
use rustix::io::retry_on_intr;
use rustix::net::{AddressFamily, SocketType, socket};
use rustix::process::{Pid, WaitOptions, geteuid, waitpid};
use rustix::thread::{UnshareFlags, move_into_link_name_space};

/// A network namespace and the user namespace that owns it.
#[derive(Debug)]
pub(super) struct Namespace {
    pub(super) user: OwnedFd,
    pub(super) network: OwnedFd,
}

impl Namespace {
    pub(super) fn create() -> io::Result<Self> {
        let mut flags = UnshareFlags::NEWNET;
        flags.set(UnshareFlags::NEWUSER, !geteuid().is_root());
        let [user, network] = in_child(|parent| {
            #[expect(
                deprecated,
                reason = "the successor is unsafe only for the descriptor table"
            )]
            rustix::thread::unshare(flags)?;
            for path in [c"/proc/self/ns/user", c"/proc/self/ns/net"] {
                send_descriptors(
                    parent,
                    &[open(path, OFlags::RDONLY, Mode::empty())?.as_fd()],
                )?;
            }
            Ok(())
        })?;
        Ok(Self { user, network })
    }

    pub(super) fn open(user: &Path, network: &Path) -> io::Result<Self> {
        Ok(Self {
            user: File::open(user)?.into(),
            network: File::open(network)?.into(),
        })
    }

    /// Returns a number that no other living namespace has.
    pub(super) fn id(&self) -> io::Result<u64> {
        Ok(fstat(&self.network)?.st_ino)
    }

    pub(super) fn netlink(&self) -> io::Result<Netlink> {
        let [socket] = self.sockets(AddressFamily::NETLINK, SocketType::RAW)?;
        Ok(socket.into())
    }

    pub(super) fn sockets<const N: usize>(
        &self,
        family: AddressFamily,
        kind: SocketType,
    ) -> io::Result<[OwnedFd; N]> {
        in_child(|parent| {
            if !geteuid().is_root() {
                move_into_link_name_space(self.user.as_fd(), None)?;
            }
            move_into_link_name_space(self.network.as_fd(), None)?;
            (0..N)
                .try_for_each(|_| send_descriptors(parent, &[socket(family, kind, None)?.as_fd()]))
        })
    }
}

/// Runs `work` in a forked child, and returns the descriptors that it sends one by one. It must
/// make only system calls, since another thread may have held the allocator's lock.
fn in_child<const N: usize>(
    work: impl FnOnce(&UnixStream) -> io::Result<()>,
) -> io::Result<[OwnedFd; N]> {
    let (ours, theirs) = UnixStream::pair()?;
    // The parent reads only after the exit, so a full buffer must be an error.
    theirs.set_nonblocking(true)?;
    #[expect(
        unsafe_code,
        reason = "the child makes only system calls and never returns"
    )]
    let child = unsafe {
        match libc::fork() {
            ..0 => return Err(io::Error::last_os_error()),
            0 => libc::_exit(match work(&theirs) {
                Ok(()) => 0,
                Err(error) => error.raw_os_error().unwrap_or(libc::EIO),
            }),
            pid => Pid::from_raw(pid),
        }
    };
    let status = retry_on_intr(|| waitpid(child, WaitOptions::empty()))?;
    match status.and_then(|(_, it)| it.exit_status()) {
        Some(0) => {}
        Some(code) => return Err(io::Error::from_raw_os_error(code)),
        None => return Err(io::Error::other("the helper process was killed")),
    }
    let mut received = Vec::new();
    for _ in 0..N {
        received.extend(receive_descriptors(&ours)?);
    }
    received
        .try_into()
        .map_err(|_| io::Error::from_raw_os_error(libc::EMFILE))
}
