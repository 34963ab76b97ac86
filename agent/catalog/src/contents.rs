//! The services and routes of a catalog, or of a snapshot that is still arriving.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use kelson_model::discovery::{Change, ScopedName, Subset};
use kelson_model::id::TaskId;
use kelson_model::load::Pacing;
use kelson_model::object::Namespace;
use kelson_model::route::RouteSpec;

use crate::entry::Entry;
use crate::policy::PolicyRecords;
use crate::roles::{KnownClaims, elect};
use crate::task_network::TaskNetwork;
use crate::watch::Changed;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// Nested, so that a lookup allocates no key.
    services: BTreeMap<Namespace, BTreeMap<Box<str>, Arc<Entry>>>,
    pub(crate) routes: BTreeMap<ScopedName, Arc<RouteSpec>>,
    pub(crate) network: Arc<TaskNetwork>,
    pub(crate) policy: PolicyRecords,
    /// The service of each endpoint that has a task address.
    addresses: BTreeMap<(IpAddr, TaskId), ScopedName>,
}

impl Contents {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<&Arc<Entry>> {
        self.services.get(namespace)?.get(name)
    }

    pub(crate) fn get(&self, name: &ScopedName) -> Option<&Arc<Entry>> {
        self.find(name.namespace.as_str(), &name.name)
    }

    /// Absent unless the service is autoscaled.
    pub(crate) fn pacing(&self, name: &ScopedName) -> Option<Pacing> {
        Some(self.get(name)?.service.autoscaled.as_ref()?.pacing)
    }

    fn get_mut(&mut self, name: &ScopedName) -> Option<&mut Arc<Entry>> {
        let services = self.services.get_mut(&name.namespace)?;
        services.get_mut(name.name.as_str())
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.services.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn at(&self, address: IpAddr) -> Option<&Arc<Entry>> {
        let mut all = self
            .addresses
            .range((address, TaskId(0))..=(address, TaskId(u64::MAX)));
        self.get(all.next_back()?.1)
    }

    /// Records the services with an endpoint whose path differs from that in `old`.
    pub(crate) fn rerouted_since(&self, old: &TaskNetwork, changed: &mut Changed) {
        if self.network.has_paths_of(old) {
            return;
        }
        let affected = self.entries().filter(|entry| {
            entry
                .endpoints
                .iter()
                .any(|it| self.network.reroutes(old, it))
        });
        changed
            .services
            .extend(affected.map(|it| it.service.name.clone()));
    }

    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        let prefix = format!("{namespace}/");
        let from = (Bound::Included(prefix.as_str()), Bound::Unbounded);
        let next = self.services.range::<str, _>(from).next();
        self.services.contains_key(namespace)
            || next.is_some_and(|(it, _)| it.as_str().starts_with(&prefix))
    }

    /// Shares an entry with `other` if both have the same, so a snapshot does not double memory.
    pub(crate) fn share(&mut self, name: &ScopedName, other: &Self) {
        if let (Some(own), Some(theirs)) = (self.get_mut(name), other.get(name))
            && **own == **theirs
        {
            *own = Arc::clone(theirs);
        }
    }

    /// Records the names whose value `other` lacks.
    pub(crate) fn missing_from(&self, other: &Self, changed: &mut Changed) {
        changed.network |= self.network != other.network;
        self.policy.missing_from(&other.policy, &mut changed.policy);
        for entry in self.entries() {
            if other.get(&entry.service.name) != Some(entry) {
                changed.services.insert(entry.service.name.clone());
            }
        }
        for (name, route) in &self.routes {
            if other.routes.get(name) != Some(route) {
                changed.routes.insert(name.clone());
            }
        }
    }

    /// Applies a change of a service, a route, a node or a policy, and ignores any other.
    pub(crate) fn apply(&mut self, change: Change, changed: &mut Changed) {
        match change {
            Change::PutService(mut service) => {
                let services = self.services.entry(service.name.namespace.clone());
                service.name.namespace = services.key().clone();
                let name = service.name.clone();
                let entry = services.or_default().entry(name.name.as_str().into());
                entry.or_insert_with(|| {
                    Arc::new(Entry {
                        service: service.clone(),
                        endpoints: Vec::new(),
                        subsets: Vec::new(),
                    })
                });
                self.edit(name, changed, |it| it.service = service);
            }
            Change::RemoveService(name) => {
                changed.services.extend(self.remove(&name).map(|_| name));
            }
            Change::PutEndpoint(name, new) => {
                self.addresses
                    .extend(new.task_address.map(|it| ((it, new.task), name.clone())));
                self.edit(name, changed, |it| it.put_endpoint(new));
            }
            Change::RemoveEndpoint(name, task) => {
                let old = self
                    .get(&name)
                    .and_then(|entry| entry.endpoints.iter().find(|it| it.task == task));
                if let Some(address) = old.and_then(|it| it.task_address) {
                    self.forget_address(&name, (address, task));
                }
                self.edit(name, changed, |it| {
                    it.endpoints.retain(|it| it.task != task)
                });
            }
            Change::PutSubset(name, new) => self.edit(name, changed, |it| it.put_subset(new)),
            Change::RemoveSubset(name, label) => {
                self.edit(name, changed, |it| {
                    it.subsets.retain(|it| it.label != label)
                });
            }
            Change::PutRoute(name, route) => {
                self.routes.insert(name.clone(), route.into());
                changed.routes.insert(name);
            }
            Change::RemoveRoute(name) => {
                self.routes.remove(&name);
                changed.routes.insert(name);
            }
            Change::Policy(change) => self.policy.apply(change, &mut changed.policy),
            Change::Network(view) => self.network_mut(changed).set_view(view),
            Change::PutNode(node) => self.network_mut(changed).set_node(node.agent, Some(node)),
            Change::RemoveNode(agent) => self.network_mut(changed).set_node(agent, None),
            _ => {}
        }
    }

    /// Brings the elected subsets of a service up to date. Returns whether one has changed.
    pub(crate) fn elect(&mut self, name: &ScopedName, claims: Option<&KnownClaims>) -> bool {
        let (Some(entry), none) = (self.get_mut(name), KnownClaims::new()) else {
            return false;
        };
        let updated = Vec::from_iter(entry.subsets.iter().filter_map(|subset| {
            let slots = elect(entry, subset.election.as_ref()?, claims.unwrap_or(&none));
            (slots != subset.slots).then(|| Subset {
                slots,
                ..subset.clone()
            })
        }));
        let has_changed = !updated.is_empty();
        for subset in updated {
            Arc::make_mut(entry).put_subset(subset);
        }
        has_changed
    }

    /// After a rename, the endpoint already belongs to another service.
    fn forget_address(&mut self, service: &ScopedName, key: (IpAddr, TaskId)) {
        if self.addresses.get(&key) == Some(service) {
            self.addresses.remove(&key);
        }
    }

    fn network_mut(&mut self, changed: &mut Changed) -> &mut TaskNetwork {
        changed.network = true;
        Arc::make_mut(&mut self.network)
    }

    fn edit(&mut self, name: ScopedName, changed: &mut Changed, edit: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.get_mut(&name) {
            edit(Arc::make_mut(entry));
            changed.services.insert(name);
        }
    }

    fn remove(&mut self, name: &ScopedName) -> Option<Arc<Entry>> {
        let services = self.services.get_mut(&name.namespace)?;
        let removed = services.remove(name.name.as_str());
        if services.is_empty() {
            self.services.remove(&name.namespace);
        }
        for endpoint in removed.iter().flat_map(|it| &it.endpoints) {
            if let Some(address) = endpoint.task_address {
                self.forget_address(name, (address, endpoint.task));
            }
        }
        removed
    }
}
