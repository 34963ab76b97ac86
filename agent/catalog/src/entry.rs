//! One service with its endpoints and subsets.

use kelson_model::discovery::{Change, Endpoint, Service, Subset};

/// All that an agent knows about a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its name and virtual IP.
    pub service: Service,
    /// Its endpoints, ready or not, ordered by task.
    pub endpoints: Vec<Endpoint>,
    /// Its subsets, ordered by label.
    pub subsets: Vec<Subset>,
}

impl Entry {
    /// Returns the endpoints that get the service's traffic, unless they are ejected.
    pub fn ready(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|it| it.is_eligible())
    }

    /// Returns the endpoints that get a subset's traffic.
    pub fn members<'a>(&'a self, subset: &'a Subset) -> impl Iterator<Item = &'a Endpoint> {
        let all = subset.slots.iter().flat_map(|slot| self.of_slot(slot));
        // The kernel's view of readiness can be older than an election.
        let is_elected = |it: &Endpoint| subset.election.is_some() && it.role_port.is_some();
        all.filter(move |it| it.is_eligible() || subset.includes_unready || is_elected(it))
    }

    /// Returns the endpoints of a slot, ready or not.
    ///
    /// During a replacement two tasks have the same port. A ready one wins, then the newer one.
    pub fn of_slot(&self, slot: &str) -> Vec<&Endpoint> {
        let all: Vec<_> = self.endpoints.iter().filter(|it| it.slot == slot).collect();
        let supersedes = |one: &Endpoint, other: &Endpoint| {
            let mut ports = one.ports.iter();
            (one.is_ready, one.task) > (other.is_ready, other.task)
                && (one.ports.is_empty() && other.ports.is_empty()
                    || ports.any(|port| other.ports.iter().any(|it| it.name == port.name)))
        };
        let is_current = |own: &&Endpoint| !all.iter().any(|it| supersedes(it, own));
        all.iter().copied().filter(is_current).collect()
    }

    /// Returns the changes that re-create this entry.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let name = &self.service.name;
        let (endpoints, subsets) = (self.endpoints.iter(), self.subsets.iter());
        std::iter::once(Change::PutService(self.service.clone()))
            .chain(endpoints.map(|it| Change::PutEndpoint(name.clone(), it.clone())))
            .chain(subsets.map(|it| Change::PutSubset(name.clone(), it.clone())))
    }

    pub(crate) fn put_endpoint(&mut self, mut endpoint: Endpoint) {
        endpoint.ports.shrink_to_fit();
        put(&mut self.endpoints, endpoint, |it| &it.task);
    }

    pub(crate) fn put_subset(&mut self, subset: Subset) {
        put(&mut self.subsets, subset, |it| &it.label);
    }
}

fn put<T, K: Ord>(sorted: &mut Vec<T>, item: T, key: fn(&T) -> &K) {
    match sorted.binary_search_by(|it| key(it).cmp(key(&item))) {
        Ok(at) => drop(sorted.splice(at..=at, [item])),
        Err(at) => {
            // Most services are small, and doubling would waste half of the catalog's memory.
            if sorted.len() == sorted.capacity() {
                sorted.reserve_exact(1 + sorted.len() / 8);
            }
            sorted.insert(at, item);
        }
    }
}
