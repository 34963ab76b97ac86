//! What one agent has received, and the changes that bring it up to date.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::discovery::{Change, MAX_SUBSCRIPTIONS, Peers, ScopedName};
use kelson_model::id::AgentId;
use kelson_model::route::RouteSpec;
use tokio::sync::oneshot;
use tonic::Status;

use super::catalog::{Catalog, Dirty, Entry};
use super::hub::Registration;
use super::nodes::Nodes;
use super::policy::PolicyFeed;

/// The longest DNS label.
const MAX_NAME: usize = 63;

pub(super) struct Subscription {
    pub(super) registration: Registration,
    /// The identity of the agent's host.
    host: String,
    /// The agent, once it has an ID.
    agent: Option<AgentId>,
    /// The node records that the proxy holds, if they are known.
    nodes: Option<Nodes>,
    policy: PolicyFeed,
    services: BTreeMap<ScopedName, Arc<Entry>>,
    routes: BTreeMap<ScopedName, Arc<RouteSpec>>,
    /// The names that await [`Change::Subscribed`].
    unconfirmed: Vec<ScopedName>,
    peers: Option<Peers>,
    last_barrier: u64,
    /// Those who wait for the acknowledgement of each barrier.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
}

impl Subscription {
    pub(super) fn new(
        registration: Registration,
        host: String,
        agent: Option<AgentId>,
        nodes: Option<Nodes>,
    ) -> Self {
        Self {
            host,
            agent,
            nodes,
            policy: PolicyFeed::default(),
            registration,
            services: BTreeMap::new(),
            routes: BTreeMap::new(),
            unconfirmed: Vec::new(),
            peers: None,
            last_barrier: 0,
            waiting: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, name: ScopedName) -> Result<(), Status> {
        if name.name.len() > MAX_NAME {
            return Err(Status::invalid_argument(format!(
                "a service name has at most {MAX_NAME} characters"
            )));
        }
        self.registration.set(name.clone(), true);
        if self.registration.names().len() > MAX_SUBSCRIPTIONS {
            return Err(Status::resource_exhausted(format!(
                "an agent can subscribe to at most {MAX_SUBSCRIPTIONS} services"
            )));
        }
        self.unconfirmed.push(name);
        Ok(())
    }

    /// The changes since the last call. Services precede the routes that use them, and outlast
    /// them.
    pub(super) fn changes(&mut self) -> Result<Vec<Change>, Status> {
        let (catalog, mut dirty) = self.registration.take()?;
        let (mut changes, mut removed) = (Vec::new(), Vec::new());
        if dirty.is_reset {
            changes.push(Change::Reset);
            self.reset(&catalog, &mut dirty);
        }
        // A snapshot without nodes leaves those of the proxy in place, so their changes follow it.
        let mut after_snapshot = Vec::new();
        if let Some(agent) = self.agent {
            let old = self.nodes.replace(catalog.nodes.clone());
            let target = match dirty.is_reset && old.is_some() {
                true => &mut after_snapshot,
                false => &mut changes,
            };
            let old = old.unwrap_or_default();
            catalog.nodes.changes_since(&old, agent, target);
            self.policy.advance(&catalog.policy, agent, &mut changes);
        }
        let routes = self.route_changes(&catalog, &mut dirty);
        for name in dirty.services {
            let old = self.services.remove(&name);
            match catalog
                .services
                .get(&name)
                .filter(|_| self.wants(&catalog, &name))
            {
                Some(new) => {
                    new.changes_since(old.as_deref(), &self.host, &mut changes);
                    self.services.insert(name, Arc::clone(new));
                }
                None => removed.extend(old.map(|_| Change::RemoveService(name))),
            }
        }
        changes.extend(routes.into_iter().chain(removed));
        changes.extend(self.unconfirmed.drain(..).map(Change::Subscribed));
        if dirty.is_reset {
            changes.push(Change::Synced {
                index: catalog.index.0,
                is_complete: catalog.is_broadcast,
                range: catalog.range.parts(),
            });
        }
        changes.append(&mut after_snapshot);
        let peers = catalog
            .peers
            .sample(&self.host, self.registration.is_ingress);
        if self.peers.replace(peers) != self.peers {
            changes.extend(self.peers.clone().map(Change::Peers));
        }
        if !dirty.barriers.is_empty() {
            changes.push(self.barrier(dirty.barriers));
        }
        Ok(changes)
    }

    fn barrier(&mut self, waiters: Vec<oneshot::Sender<()>>) -> Change {
        self.last_barrier += 1;
        self.waiting.retain(|(_, it)| !it.is_closed());
        self.waiting
            .extend(waiters.into_iter().map(|it| (self.last_barrier, it)));
        Change::Barrier(self.last_barrier)
    }

    pub(super) fn acknowledge(&mut self, barrier: u64) {
        let done = self
            .waiting
            .extract_if(.., |(number, _)| *number <= barrier);
        for (_, waiter) in done {
            // Its deadline may have passed.
            let _ = waiter.send(());
        }
    }

    fn wants(&self, catalog: &Catalog, name: &ScopedName) -> bool {
        catalog.is_broadcast
            || catalog.dotted.contains(name)
            || self.registration.names().contains(name)
            || self.registration.is_ingress && catalog.backends.contains_key(name)
    }

    fn reset(&mut self, catalog: &Catalog, dirty: &mut Dirty) {
        self.services.clear();
        self.policy = PolicyFeed::default();
        self.routes.clear();
        self.unconfirmed = self.registration.names().iter().cloned().collect();
        dirty.services = match catalog.is_broadcast {
            true => catalog.services.keys().cloned().collect(),
            false => self.registration.names().clone(),
        };
        dirty.services.extend(catalog.dotted.iter().cloned());
        if self.registration.is_ingress {
            dirty.routes = catalog.routes.keys().cloned().collect();
        }
    }

    /// Also marks the old and new backends of each route as changed.
    fn route_changes(&mut self, catalog: &Catalog, dirty: &mut Dirty) -> Vec<Change> {
        let mut changes = Vec::new();
        for name in std::mem::take(&mut dirty.routes) {
            let (old, new) = (self.routes.remove(&name), catalog.routes.get(&name));
            dirty.services.extend(
                old.iter()
                    .chain(new)
                    .flat_map(|it| it.services(&name.namespace)),
            );
            match new {
                Some(new) => {
                    self.routes.insert(name.clone(), Arc::clone(new));
                    changes.push(Change::PutRoute(name, RouteSpec::clone(new)));
                }
                None => changes.extend(old.map(|_| Change::RemoveRoute(name))),
            }
        }
        changes
    }
}
