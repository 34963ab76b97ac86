//! The state that the tasks of an ingress share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};

use arc_swap::ArcSwap;
use kelson_model::id::TaskId;
use tokio::sync::{Semaphore, watch};

use crate::certificates::Certificates;
use crate::config::Config;
use crate::forward::Forwarder;
use crate::passwords::Passwords;
use crate::table::Table;
use crate::tcp_sockets::TcpListeners;
use crate::telemetry::Recorder;

pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) table: ArcSwap<Table>,
    pub(crate) certificates: Certificates,
    pub(crate) passwords: Passwords,
    pub(crate) tcp: TcpListeners,
    /// Half of `connections`. TCP routes have no idle timeout, and must leave room for HTTP.
    pub(crate) tcp_connections: Semaphore,
    /// For each upstream whose TLS handshakes keep failing, one such task.
    pub(crate) tls_failures: watch::Sender<BTreeSet<TaskId>>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) forwarder: Forwarder,
    /// The body of the health path, with status 200 or 503.
    pub(crate) health: watch::Sender<Result<&'static str, &'static str>>,
    /// Set to ask the updater to apply the catalog, which then clears it.
    pub(crate) is_flushing: watch::Sender<bool>,
    pub(crate) connections: Arc<Semaphore>,
    /// 0 without a TLS listener.
    pub(crate) tls_port: AtomicU16,
    pub(crate) is_draining: AtomicBool,
    pub(crate) requests: AtomicU64,
    pub(crate) failures: AtomicU64,
}
