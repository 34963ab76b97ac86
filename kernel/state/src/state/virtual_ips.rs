//! Service names and the allocation of their virtual IPs.
//!
//! *Flow*: writes mark a name as stale, and [`State::settle_services`] updates its record at the
//! end of the entry. *Guarantees*: a name keeps its address for as long as any workload of that
//! name has ports, even if one entry replaces the workload. Addresses are allocated round-robin,
//! so a released one is not reused before the search comes around to it.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::address_range::AddressRange;
use kelson_model::cluster::CLUSTER;
use kelson_model::discovery::ScopedName;
use kelson_model::feature::Feature;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;

use super::aliases::claims;
use super::{Records, State};
use crate::object::Object;
use crate::record::{AddressPool, ServiceRecord, SubsetRecord};

/// The right to update `services`.
#[derive(Debug)]
pub struct Owner(());
const OWNER: Owner = Owner(());

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ServiceIndex {
    used: OrdSet<Ipv4Addr>,
    /// Each alias with the name of a service that asks for it.
    aliases: OrdSet<(ScopedName, String)>,
    /// Empty between entries.
    stale: OrdSet<ScopedName>,
}

impl ServiceIndex {
    pub(super) fn aliases(&self) -> &OrdSet<(ScopedName, String)> {
        &self.aliases
    }

    pub(super) fn from_records(records: &Records) -> Self {
        Self {
            used: allocated(records).collect(),
            aliases: records
                .services
                .iter()
                .flat_map(|(name, it)| claims(name, &it.aliases))
                .collect(),
            stale: OrdSet::new(),
        }
    }
}

fn allocated(records: &Records) -> impl Iterator<Item = Ipv4Addr> + '_ {
    records
        .services
        .values()
        .flat_map(ServiceRecord::addresses)
        .flatten()
}

/// What an address is for.
#[derive(Clone, Copy)]
enum Purpose {
    Service,
    Subset,
}

impl State {
    /// The workload that owns a service name. If several kinds have ports under it, that is the
    /// current owner until it is removed, and then the oldest.
    pub fn service(&self, name: &ScopedName) -> Option<&Arc<Object>> {
        let owner = self.services.get(name).map(|it| it.workload);
        let keys = self
            .kinds()
            .map(|kind| ObjectKey::new(kind, name.namespace.clone(), &name.name));
        keys.filter_map(|key| self.objects.get(&key))
            .filter(|it| self.is_service(it))
            .min_by_key(|it| {
                (
                    it.is_removed,
                    !it.has_ports(),
                    it.workload != owner,
                    it.workload,
                )
            })
    }

    /// Whether a workload has ports, or containers that get task addresses.
    pub fn is_service(&self, object: &Object) -> bool {
        object.has_ports()
            || self.has_task_addresses()
                && object.workload.is_some()
                && object.newest_templates().any(|it| it.has_private_network())
    }

    /// The range from which virtual IPs are allocated.
    pub fn virtual_ip_range(&self) -> AddressRange {
        self.address_pool.unwrap_or_default().range
    }

    /// The first offset depends on the cluster, so that clusters on one host rarely overlap.
    fn pool(&self) -> AddressPool {
        self.address_pool.unwrap_or_else(|| {
            let [.., high, low] = Digest::of(self.cluster.as_bytes()).number().to_be_bytes();
            AddressPool {
                range: AddressRange::default(),
                next: u16::from_be_bytes([high, low]).into(),
            }
        })
    }

    pub(crate) fn set_virtual_ip_range(&mut self, range: AddressRange) {
        let old = self.pool();
        self.records.address_pool = Some(AddressPool { range, ..old });
        // All are released first, so that none counts against the new range.
        let kept = |address: Option<Ipv4Addr>| address.filter(|it| range.is_assignable(*it));
        for (name, mut record) in OrdMap::clone(&self.services) {
            record.address = kept(record.address);
            for (label, mut subset) in record.subsets.clone() {
                subset.address = kept(subset.address);
                record.subsets.insert(label, subset);
            }
            self.records.services.write(OWNER).insert(name, record);
        }
        self.service_index = ServiceIndex::from_records(&self.records);
        self.touch_all_services();
    }

    /// Marks an object's name as stale, if the object is a service as it is stored now.
    pub(crate) fn touch_service(&mut self, key: &ObjectKey) {
        self.touch_network_settings(key);
        if self.has(Feature::Services)
            && self.objects.get(key).is_some_and(|it| self.is_service(it))
        {
            self.service_index.stale.insert(ScopedName::from_key(key));
        }
    }

    pub(super) fn touch_all_services(&mut self) {
        self.service_index
            .stale
            .extend(self.records.services.keys().cloned());
        for key in self.objects.clone().keys().filter(|it| it.kind != CLUSTER) {
            self.touch_service(key);
        }
    }

    /// Updates the records of the names that an entry has touched.
    pub(crate) fn settle_services(&mut self) {
        if self.service_index.stale.is_empty() {
            return;
        }
        let (mut was_short, mut has_released) = (false, false);
        for name in std::mem::take(&mut self.service_index.stale) {
            was_short |= !self.has_address_for(Purpose::Subset);
            has_released |= self.update_service(&name);
            self.assign_addresses(&name);
        }
        if was_short && has_released {
            for name in self.services.clone().keys() {
                self.assign_addresses(name);
            }
        }
    }

    /// Updates the owner and the subsets of a name. Returns whether an address was released.
    fn update_service(&mut self, name: &ScopedName) -> bool {
        let old = self.services.get(name).cloned();
        let new = self.service(name).and_then(|object| {
            let mut subsets = self.published_subsets(object).unwrap_or_default();
            for (label, subset) in &mut subsets {
                subset.address = old.as_ref().and_then(|it| it.subsets.get(label)?.address);
            }
            Some(ServiceRecord {
                workload: object.workload?,
                address: old.as_ref().and_then(|it| it.address),
                subsets: subsets.into_iter().collect(),
                aliases: object.aliases(),
            })
        });
        if new == old {
            return false;
        }
        for claim in old.iter().flat_map(|it| claims(name, &it.aliases)) {
            self.service_index.aliases.remove(&claim);
        }
        self.service_index
            .aliases
            .extend(new.iter().flat_map(|it| claims(name, &it.aliases)));
        let used = &mut self.service_index.used;
        let before = used.len();
        for address in old.iter().flat_map(ServiceRecord::addresses).flatten() {
            used.remove(&address);
        }
        used.extend(new.iter().flat_map(ServiceRecord::addresses).flatten());
        match new {
            Some(record) => self
                .records
                .services
                .write(OWNER)
                .insert(name.clone(), record),
            None => self.records.services.write(OWNER).remove(name),
        };
        self.service_index.used.len() < before
    }

    /// A value can be invalid only if it was written without [`Feature::Services`].
    fn published_subsets(&self, object: &Object) -> Option<BTreeMap<String, SubsetRecord>> {
        let seat = self.seats.get(&self.seat_of(&object.key)?)?;
        SubsetRecord::parse(
            seat.pairs.get(&SubsetRecord::key(object.workload?))?,
            self.cluster_version,
        )
        .ok()
    }

    fn assign_addresses(&mut self, name: &ScopedName) {
        let lacks_one = |record: &&ServiceRecord| record.addresses().any(|it| it.is_none());
        let Some(mut record) = self.services.get(name).filter(lacks_one).cloned() else {
            return;
        };
        // Without ports, a name also works without a virtual IP.
        let purpose = match self.service(name).is_some_and(|it| it.has_ports()) {
            true => Purpose::Service,
            false => Purpose::Subset,
        };
        record.address = record.address.or_else(|| self.allocate(purpose));
        for (label, mut subset) in record.subsets.clone() {
            subset.address = subset.address.or_else(|| self.allocate(Purpose::Subset));
            record.subsets.insert(label, subset);
        }
        self.records
            .services
            .write(OWNER)
            .insert(name.clone(), record);
    }

    /// Subsets leave a quarter of the range free, so that no scheduler can starve new services.
    fn has_address_for(&self, purpose: Purpose) -> bool {
        let size = self.virtual_ip_range().assignable().len();
        let limit = match purpose {
            Purpose::Service => size,
            Purpose::Subset => size - size / 4,
        };
        self.service_index.used.len() < limit
    }

    fn allocate(&mut self, purpose: Purpose) -> Option<Ipv4Addr> {
        if !self.has_address_for(purpose) {
            return None;
        }
        let pool = self.pool();
        let pool = self.records.address_pool.insert(pool);
        let used = &mut self.service_index.used;
        let address = (0..pool.size())
            .map(|_| pool.advance(1))
            .find(|it| !used.contains(it))?;
        used.insert(address);
        Some(address)
    }

    pub(super) fn broken_services(&self) -> Vec<String> {
        let mut broken = Vec::new();
        if self.service_index != ServiceIndex::from_records(self) {
            broken.push("the index of virtual IPs does not match the services".to_owned());
        }
        if allocated(self).count() != self.service_index.used.len() {
            broken.push("a virtual IP is allocated twice".to_owned());
        }
        for (name, record) in &self.services {
            if self.service(name).and_then(|it| it.workload) != Some(record.workload) {
                broken.push(format!("service {name} has the wrong owner"));
            }
        }
        broken
    }
}
