//! Shares a few loaders among the instances of a fleet, so that each manifest is parsed and kept
//! only that many times.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::desired::Loader;
use super::validator::Validator;

/// Maximum number of concurrent loads.
const MAX_LOADERS: usize = 4;

/// The loaders of one fleet.
pub(crate) struct LoaderPool {
    idle: Mutex<Vec<Loader>>,
    permits: Semaphore,
}

impl Default for LoaderPool {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            permits: Semaphore::new(MAX_LOADERS),
        }
    }
}

impl LoaderPool {
    /// Waits for a loader. Keep the permit until it is returned with [`Self::put`].
    pub(crate) async fn take(
        &self,
        validator: &Arc<dyn Validator>,
    ) -> (Loader, Option<SemaphorePermit<'_>>) {
        let permit = self.permits.acquire().await.ok();
        let idle = self.idle.lock().pop();
        let mut loader = idle.unwrap_or_else(|| Loader::new(Arc::clone(validator)));
        // Its last user has not seen what has changed in the cluster since.
        loader.invalidate_validation();
        (loader, permit)
    }

    pub(crate) fn put(&self, loader: Loader) {
        self.idle.lock().push(loader);
    }
}
