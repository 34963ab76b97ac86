//! What a member derives from the replicated configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_log_shipping::Shipper;
use kelson_model::config::ConfigValues;
use kelson_model::id::Index;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Decrypted entries with their versions, by key.
type Decrypted = BTreeMap<String, (Index, Arc<ConfigValues>)>;

pub(crate) struct LocalConfig {
    pub(crate) shipper: Arc<Shipper>,
    /// Signals a change of the registries or log sinks.
    pub(crate) changes: watch::Sender<()>,
    decrypted: Mutex<Decrypted>,
}

impl LocalConfig {
    pub(super) fn new(shipper: Arc<Shipper>) -> Self {
        Self {
            shipper,
            changes: watch::Sender::default(),
            decrypted: Mutex::default(),
        }
    }

    pub(crate) fn decrypted(&self) -> MutexGuard<'_, Decrypted> {
        self.decrypted.lock()
    }
}
