//! The shared network namespace of a rootless agent, and its slirp4netns.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use kelson_agent_network::Netns;
use parking_lot::{Mutex, MutexGuard};

use super::slirp::{self, Slirp, Start};
use crate::isolation::Isolation;
use crate::layout::Layout;

/// Its methods block.
#[derive(Debug)]
pub(super) struct Router {
    pub(super) namespace: Netns,
    directory: PathBuf,
    /// Present once a task has needed slirp4netns. Locked while that starts.
    keepalive: Mutex<Option<Arc<OwnedFd>>>,
}

impl Router {
    /// Finds the namespace of running tasks or of the proxy, or creates it.
    pub(super) fn open(layout: &Layout) -> Option<Self> {
        let found = Netns::of_agent(layout.root());
        match found.map_or_else(|| Netns::create_for_agent(layout.root()), Ok) {
            Ok(namespace) => Some(Self {
                namespace,
                directory: layout.network(),
                keepalive: Mutex::default(),
            }),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "containers get no task addresses, restricted ports or network policy here; \
                     install nftables and restart the agent"
                );
                None
            }
        }
    }

    /// Takes over the slirp4netns of a running task.
    pub(super) fn adopt(&self, keepalive: &Arc<OwnedFd>) {
        self.keepalive()
            .get_or_insert_with(|| Arc::clone(keepalive));
    }

    /// Starts slirp4netns unless it runs. Returns its pipe, and whether it had to be started.
    pub(super) fn connect(&self, isolation: &Isolation) -> io::Result<(Arc<OwnedFd>, bool)> {
        let mut held = self.keepalive();
        let keepalive = match held.clone() {
            Some(it) if slirp::is_running(&self.namespace)? => return Ok((it, false)),
            Some(it) => it,
            None => slirp::new_keepalive()?.into(),
        };
        let slirp = Slirp {
            directory: &self.directory,
            creator: None,
        };
        slirp.start(Start {
            namespace: &self.namespace,
            keepalive: &keepalive,
            log: &self.directory.join("slirp4netns.log"),
            exposes_loopback: false,
            isolation,
        })?;
        *held = Some(Arc::clone(&keepalive));
        Ok((keepalive, true))
    }

    fn keepalive(&self) -> MutexGuard<'_, Option<Arc<OwnedFd>>> {
        self.keepalive.lock()
    }
}
