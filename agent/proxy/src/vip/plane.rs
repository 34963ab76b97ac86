//! The interface of the data planes.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::pin::Pin;

use kelson_agent_network::Integrity;
use tokio::time::Instant;

use super::frontends::{Frontend, Frontends, Lost};
use super::handle::Attachment;

pub(crate) type Wait<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Leads frontends to their backends, and port 53 of the name server's address to DNS.
///
/// Its methods block. After an error, the caller starts over with [`Self::install`].
pub(crate) trait DataPlane: Send {
    /// Replaces whatever is installed, without disturbing established connections.
    fn install(&mut self, frontends: &Frontends) -> io::Result<()>;

    /// Applies the frontends that may have changed, and the work that [`Self::woken`] announced.
    fn update(&mut self, frontends: &Frontends, changed: BTreeSet<Frontend>) -> io::Result<()>;

    /// Checks for changes by other programs. The costlier checks run only periodically.
    fn inspect(&mut self, frontends: &Frontends, is_periodic: bool) -> io::Result<Integrity>;

    /// Connects a task's network namespace.
    fn attach(&mut self, frontends: &Frontends, task: &Attachment) -> io::Result<()>;

    /// Ends the TCP connections to lost backends. Clients would otherwise retransmit for a quarter
    /// of an hour, or wait for a reply forever.
    fn disconnect(&mut self, frontends: &Frontends, lost: Lost);

    /// Returns until when traffic can still go to backends that have been removed.
    fn lingers_until(&self) -> Option<Instant> {
        None
    }

    /// Returns why some frontends are not served.
    fn problem(&self) -> Option<String> {
        None
    }

    /// Waits until it has work to do.
    fn woken(&mut self) -> Wait<'_> {
        Box::pin(pending())
    }

    /// Stops accepting, and waits for the connections that depend on this process.
    fn drain(self: Box<Self>) -> Wait<'static> {
        Box::pin(async {})
    }
}

/// Names the step in which an error occurred.
pub(crate) fn during(step: &'static str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {step}: {error}"))
}
