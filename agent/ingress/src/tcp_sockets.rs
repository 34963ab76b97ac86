//! The listening sockets of TCP routes, which pass from one proxy to the next.

use std::collections::BTreeMap;
use std::sync::Weak;

use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct TcpListeners {
    sockets: Mutex<Sockets>,
    pub(crate) table_changed: watch::Sender<()>,
}

#[derive(Default)]
pub(crate) struct Sockets {
    /// From the previous proxy.
    pub(crate) inherited: BTreeMap<u16, std::net::TcpListener>,
    pub(crate) bound: Vec<Weak<TcpListener>>,
    pub(crate) problems: Vec<String>,
}

impl TcpListeners {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Sockets> {
        self.sockets.lock()
    }
}
