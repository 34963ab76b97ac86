//! Pools connections to other members, separately from Raft's.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::transport::Channel;

use kelson_kernel_raft::{DialError, Dialer, Lane};

/// A shared pool with one lazily opened connection per member.
#[derive(Clone)]
pub(crate) struct PeerChannels {
    dialer: Arc<dyn Dialer>,
    by_member: Arc<Mutex<BTreeMap<u64, (String, Channel)>>>,
}

impl PeerChannels {
    pub(crate) fn new(dialer: Arc<dyn Dialer>) -> Self {
        Self {
            dialer,
            by_member: Arc::default(),
        }
    }

    /// Returns the channel to a member, replacing it if the address changed.
    ///
    /// # Errors
    /// The address is invalid.
    pub(crate) fn channel(&self, member: u64, address: &str) -> Result<Channel, DialError> {
        let mut by_member = self.by_member.lock();
        if let Some((known, channel)) = by_member.get(&member)
            && known == address
        {
            return Ok(channel.clone());
        }
        let channel = self.dialer.dial(member, address, Lane::Api)?;
        by_member.insert(member, (address.to_owned(), channel.clone()));
        Ok(channel)
    }
}
