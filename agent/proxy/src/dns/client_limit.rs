//! Keeps one client from using up a limit that all tasks of a node share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Counts the permits of each client address.
#[derive(Debug, Default)]
pub(crate) struct Quota(HashMap<IpAddr, Arc<()>>);

impl Quota {
    /// Returns a permit that counts until it is dropped, unless the client holds `limit` already.
    pub(crate) fn acquire(&mut self, client: IpAddr, limit: usize) -> Option<Arc<()>> {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, it| Arc::strong_count(it) > 1);
        }
        let permits = self.0.entry(client).or_default();
        (Arc::strong_count(permits) <= limit).then(|| Arc::clone(permits))
    }
}
