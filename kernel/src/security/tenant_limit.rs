//! Per-tenant concurrency limits, acquired before a limit that all tenants share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kelson_model::object::Namespace;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// One semaphore per top-level namespace. A tenant can create tokens and child namespaces at will,
/// so neither can be the key.
#[derive(Debug)]
pub(crate) struct TenantLimit {
    permits: usize,
    in_use: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl TenantLimit {
    pub(crate) const fn new(permits: usize) -> Self {
        Self {
            permits,
            in_use: Mutex::new(BTreeMap::new()),
        }
    }

    /// The semaphore of a namespace's tenant. It lives as long as a permit or a waiter does.
    pub(crate) fn for_namespace(&self, namespace: &Namespace) -> Arc<Semaphore> {
        self.for_tenant(namespace.as_str().split('/').next().unwrap_or_default())
    }

    /// The same, by the tenant's name.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Arc<Semaphore> {
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, semaphore| semaphore.strong_count() > 0);
        in_use
            .get(tenant)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let semaphore = Arc::new(Semaphore::new(self.permits));
                in_use.insert(tenant.to_owned(), Arc::downgrade(&semaphore));
                semaphore
            })
    }
}
