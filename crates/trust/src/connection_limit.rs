//! Limits the connections that have no client certificate.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection limit of which one host can use at most half.
#[derive(Debug)]
pub struct ConnectionLimiter {
    all: Arc<Semaphore>,
    max_per_host: usize,
    /// The remaining permits of each connected host.
    by_host: Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>,
}

/// A permit for one connection, released on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    _total: OwnedSemaphorePermit,
    _per_host: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    /// Allows `max` connections.
    pub fn new(max: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(max)),
            max_per_host: max.div_ceil(2),
            by_host: Mutex::default(),
        }
    }

    /// Acquires a permit for a client at `address`, if one is available.
    pub fn try_acquire(&self, address: IpAddr) -> Option<ConnectionPermit> {
        let per_host = self
            .host_semaphore(host_key(address))
            .try_acquire_owned()
            .ok()?;
        let total = Arc::clone(&self.all).try_acquire_owned().ok()?;
        Some(ConnectionPermit {
            _total: total,
            _per_host: per_host,
        })
    }

    fn host_semaphore(&self, host: IpAddr) -> Arc<Semaphore> {
        let mut by_host = self.by_host.lock();
        if let Some(left) = by_host.get(&host).and_then(Weak::upgrade) {
            return left;
        }
        by_host.retain(|_, left| left.strong_count() > 0);
        let left = Arc::new(Semaphore::new(self.max_per_host));
        by_host.insert(host, Arc::downgrade(&left));
        left
    }
}

/// Identifies a host. IPv6 addresses are grouped by /64, since one client controls the whole
/// prefix.
fn host_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let network = address.to_bits() & !u128::from(u64::MAX);
            Ipv6Addr::from_bits(network).into()
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn one_host_gets_at_most_half_of_the_permits() {
        let limiter = ConnectionLimiter::new(4);
        let take = |address: &str| limiter.try_acquire(address.parse().unwrap());
        let first = take("2001:db8::1").unwrap();
        let _second = take("2001:db8::2").unwrap();
        assert!(take("2001:db8::3").is_none());
        let _others = [take("192.0.2.1").unwrap(), take("192.0.2.2").unwrap()];
        assert!(take("192.0.2.3").is_none(), "there are four");
        drop(first);
        assert!(take("2001:db8::3").is_some());
    }
}
