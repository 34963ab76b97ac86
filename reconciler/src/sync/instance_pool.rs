//! The resources that the sync loops of one fleet's instances share.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use crate::client::KernelPort;
use crate::load::pool::LoaderPool;
use crate::source::GitSource;

/// The number of kernel clients. Each has one request in flight.
const PORTS: usize = 16;
/// Maximum number of concurrent passes, which bounds the threads and the queued requests.
const MAX_PASSES: usize = 16;

/// One repository handle, and a few loaders and kernel clients.
pub(crate) struct InstancePool {
    pub(super) git: OnceCell<Arc<GitSource>>,
    pub(super) loaders: Arc<LoaderPool>,
    ports: Vec<OnceLock<Arc<dyn KernelPort>>>,
    next_port: AtomicUsize,
    passes: Semaphore,
}

impl Default for InstancePool {
    fn default() -> Self {
        Self {
            git: OnceCell::new(),
            loaders: Arc::default(),
            ports: vec![OnceLock::new(); PORTS],
            next_port: AtomicUsize::new(0),
            passes: Semaphore::new(MAX_PASSES),
        }
    }
}

impl InstancePool {
    /// The next of the kernel clients, which `connect` creates at its first use.
    pub(super) fn port(&self, connect: &dyn Fn() -> Arc<dyn KernelPort>) -> Arc<dyn KernelPort> {
        let next = self.next_port.fetch_add(1, Ordering::Relaxed) % PORTS;
        match self.ports.get(next) {
            Some(port) => Arc::clone(port.get_or_init(connect)),
            None => connect(),
        }
    }

    /// Waits until a pass may run.
    pub(super) async fn admit(&self) -> Option<SemaphorePermit<'_>> {
        self.passes.acquire().await.ok()
    }
}
