//! The namespace that takes the place of the host's for a rootless agent.
//!
//! The agent, its proxy and its shims each hold it open, and link to their descriptor from the data
//! directory. So any of them can restart and find it again, and it ends with the last of them.
//!
//! It has no loopback address. Packets that a virtual IP sends to one take the default route, and
//! slirp4netns delivers them on the host.

use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::process::geteuid;

use crate::error::{NetworkError, during};
use crate::marks::RELAYED_MARK;
use crate::netlink::Netlink;
use crate::netns::Netns;
use crate::nftables;

/// A symbolic link whose target identifies the namespace. Unlike a file, it needs no free block.
const IDENTITY: &str = "network/namespace";
const HOLDERS: &str = "network/holders";
/// A shim's link, in the directory of its task.
const SHIM_LINK: &str = "ns/router";

impl Netns {
    /// Returns the namespace that holds an agent's routes and rules: the host's for root, otherwise
    /// the one from [`Self::create_for_agent`], if there is one.
    #[must_use]
    pub fn of_agent(data_dir: &Path) -> Option<Self> {
        if geteuid().is_root() {
            return Some(Self::default());
        }
        let wanted = fs::read_link(data_dir.join(IDENTITY)).ok()?;
        let is_current = |link: &PathBuf| identity(link).is_ok_and(|it| it == wanted);
        let list = |name| {
            fs::read_dir(data_dir.join(name))
                .into_iter()
                .flatten()
                .flatten()
                .map(|it| it.path())
        };
        let (current, stale): (Vec<_>, Vec<_>) = list(HOLDERS).partition(is_current);
        // Another thread of this process may be about to reuse a name.
        let own = format!("{}.", std::process::id());
        for link in stale {
            if !link
                .file_name()
                .is_some_and(|it| it.as_encoded_bytes().starts_with(own.as_bytes()))
            {
                let _ = fs::remove_file(link);
            }
        }
        let shims = list("tasks")
            .map(|it| it.join(SHIM_LINK))
            .filter(is_current);
        let mut opened = current
            .into_iter()
            .chain(shims)
            .filter_map(|it| Self::open(&it).ok());
        // A holder can close its descriptor between the check and the opening.
        let found = opened.find(|it| it.path().is_ok_and(|path| is_current(&path)))?;
        if let Err(error) = found.register(data_dir) {
            tracing::warn!(%error, "cannot record that this process holds the network namespace");
        }
        Some(found)
    }

    /// Returns whether a running task uses the namespace of a rootless agent.
    #[must_use]
    pub fn has_tasks(data_dir: &Path) -> bool {
        let mut tasks = fs::read_dir(data_dir.join("tasks"))
            .into_iter()
            .flatten()
            .flatten();
        tasks.any(|it| it.path().join(SHIM_LINK).exists())
    }

    /// Creates the namespace of a rootless agent.
    ///
    /// # Errors
    /// `nft` is missing, or the host does not let unprivileged users configure a namespace.
    pub fn create_for_agent(data_dir: &Path) -> Result<Self, NetworkError> {
        nftables::check()?;
        let namespace = Self::create().map_err(during("create a network namespace"))?;
        namespace.run(|| {
            configure().map_err(during("configure a network namespace"))?;
            nftables::check_features()
        })?;
        let record = || {
            namespace.register(data_dir)?;
            let _ = fs::remove_file(data_dir.join(IDENTITY));
            symlink(identity(&namespace.path()?)?, data_dir.join(IDENTITY))
        };
        record().map_err(during("record the network namespace"))?;
        Ok(namespace)
    }

    /// [`Self::enter`] with the errors of this crate.
    pub(crate) fn run<T>(
        &self,
        work: impl FnOnce() -> Result<T, NetworkError>,
    ) -> Result<T, NetworkError> {
        self.enter(work)
            .map_err(during("enter the network namespace"))?
    }

    fn path(&self) -> io::Result<PathBuf> {
        Ok(format!(
            "/proc/{}/fd/{}",
            std::process::id(),
            self.descriptor()?.as_raw_fd()
        )
        .into())
    }

    fn register(&self, data_dir: &Path) -> io::Result<()> {
        let holders = data_dir.join(HOLDERS);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&holders)?;
        let name = format!("{}.{}", std::process::id(), self.descriptor()?.as_raw_fd());
        match symlink(self.path()?, holders.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            linked => linked,
        }
    }
}

fn identity(namespace: &Path) -> io::Result<PathBuf> {
    let (file, boot) = (
        fs::metadata(namespace)?,
        fs::read_to_string("/proc/sys/kernel/random/boot_id")?,
    );
    Ok(format!("{}.{}.{}", boot.trim(), file.dev(), file.ino()).into())
}

fn configure() -> io::Result<()> {
    let netlink = Netlink::open()?;
    netlink.delete_address(netlink.set_up("lo")?, Ipv4Addr::LOCALHOST)?;
    netlink.deliver_locally(RELAYED_MARK)?;
    fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")?;
    // All clients on the node share one source address.
    fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "1")
}
