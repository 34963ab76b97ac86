//! Strangers: how many connections are open whose other end has shown no certificate.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Places for strangers.
///
/// *Guarantees*: one machine takes half of them at the most, whatever it does there: the others are
/// left to everybody else.
#[derive(Debug)]
pub struct Strangers {
    all: Arc<Semaphore>,
    most_of_one: usize,
    /// What is left to each machine that has a place.
    by_machine: Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>,
}

/// A place; given back when it is dropped.
#[derive(Debug)]
pub struct Place {
    _of_all: OwnedSemaphorePermit,
    _of_one: OwnedSemaphorePermit,
}

impl Strangers {
    /// So many of them.
    pub fn new(most: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(most)),
            most_of_one: most.div_ceil(2),
            by_machine: Mutex::default(),
        }
    }

    /// Takes a place for somebody who comes from this address, where there is one.
    pub fn take(&self, address: IpAddr) -> Option<Place> {
        let of_one = self.left_to(machine(address)).try_acquire_owned().ok()?;
        let of_all = Arc::clone(&self.all).try_acquire_owned().ok()?;
        Some(Place {
            _of_all: of_all,
            _of_one: of_one,
        })
    }

    fn left_to(&self, machine: IpAddr) -> Arc<Semaphore> {
        let by_machine = self.by_machine.lock();
        let mut by_machine = by_machine.unwrap_or_else(PoisonError::into_inner);
        if let Some(left) = by_machine.get(&machine).and_then(Weak::upgrade) {
            return left;
        }
        by_machine.retain(|_, left| left.strong_count() > 0);
        let left = Arc::new(Semaphore::new(self.most_of_one));
        by_machine.insert(machine, Arc::downgrade(&left));
        left
    }
}

/// What stands for the machine at an address: whoever has one of version 6 has 2^64 of them.
fn machine(address: IpAddr) -> IpAddr {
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
    fn one_machine_leaves_half_of_the_places_to_the_others() {
        let strangers = Strangers::new(4);
        let take = |address: &str| strangers.take(address.parse().unwrap());
        let first = take("2001:db8::1").unwrap();
        let _second = take("2001:db8::2").unwrap();
        assert!(take("2001:db8::3").is_none());
        let _others = [take("192.0.2.1").unwrap(), take("192.0.2.2").unwrap()];
        assert!(take("192.0.2.3").is_none(), "there are four");
        drop(first);
        assert!(take("2001:db8::3").is_some());
    }
}
