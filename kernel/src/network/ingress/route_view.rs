//! Adapts the Routes of a discovery stream to one ingress node.
//!
//! *Guarantees*: a node gets no backends for a Route of another pool, or for one with fields that
//! its release would ignore.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::discovery::{Change, ScopedName};
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::route::RouteSpec;
use kelson_state::State;
use kelson_state::authz::Requester;

/// The receiver of a discovery stream.
#[derive(Clone)]
pub(crate) struct IngressNode {
    pub(super) who: Requester,
    agent: Option<AgentId>,
    /// Whether its proxy understands the fields of [`Feature::ExtendedRoutes`].
    pub(crate) is_current: bool,
}

impl IngressNode {
    /// `claimed` counts only for a caller that has no identity.
    pub(crate) fn new(who: Requester, claimed: AgentId, route_version: Option<u32>) -> Self {
        let agent = match &who {
            Requester::Known(known) => known.agent(),
            Requester::Local | Requester::Anonymous(_) => Some(claimed),
        };
        Self {
            who,
            agent,
            is_current: route_version >= Some(Feature::ExtendedRoutes.since()),
        }
    }

    pub(super) fn pools(&self, state: &State) -> Pools {
        let agent = self.agent.and_then(|it| state.agents.get(&it));
        Pools(
            agent
                .map(|it| state.ingress_pools_of(it))
                .unwrap_or_default(),
        )
    }
}

/// The AgentPools of a node.
#[derive(Default, PartialEq)]
pub(super) struct Pools(BTreeSet<String>);

impl Pools {
    pub(super) fn serve(&self, spec: &RouteSpec) -> bool {
        spec.ingress_pool
            .as_ref()
            .is_none_or(|it| self.0.contains(it))
    }
}

pub(crate) struct RouteView {
    node: IngressNode,
    pools: Pools,
    routes: BTreeMap<ScopedName, RouteSpec>,
    /// For an older proxy, the hosts of restricted Routes. It does not normalize paths, so any
    /// other rule of such a host would be a way around the restriction.
    closed_hosts: BTreeSet<String>,
}

impl RouteView {
    pub(crate) fn new(node: IngressNode) -> Self {
        Self {
            node,
            pools: Pools::default(),
            routes: BTreeMap::new(),
            closed_hosts: BTreeSet::new(),
        }
    }

    /// Replaces the Routes in a batch, and adds those that a change of the node's pools affects.
    pub(crate) fn adapt(&mut self, changes: Vec<Change>, state: &State) -> Vec<Change> {
        let (mut adapted, mut dirty, mut position) = (Vec::new(), BTreeSet::new(), 0);
        for change in changes {
            if matches!(change, Change::Reset) {
                self.routes.clear();
            }
            match change {
                Change::PutRoute(name, spec) => {
                    self.routes.insert(name.clone(), spec);
                    dirty.insert(name);
                }
                Change::RemoveRoute(name) => {
                    self.routes.remove(&name);
                    dirty.insert(name);
                }
                other => {
                    adapted.push(other);
                    continue;
                }
            }
            position = adapted.len();
        }
        let old = std::mem::replace(&mut self.pools, self.node.pools(state));
        if old != self.pools {
            dirty.extend(self.names(|it| old.serve(it) != self.pools.serve(it)));
        }
        if !self.node.is_current && !dirty.is_empty() {
            let restricted = self.routes.values().filter(|it| it.is_restricted());
            let old = std::mem::replace(
                &mut self.closed_hosts,
                restricted.flat_map(|it| it.hosts.clone()).collect(),
            );
            dirty.extend(self.names(|spec| {
                spec.hosts
                    .iter()
                    .any(|it| old.contains(it) != self.closed_hosts.contains(it))
            }));
        }
        let mut routes =
            Vec::from_iter(dirty.into_iter().map(|name| match self.routes.get(&name) {
                Some(spec) => Change::PutRoute(name, self.served(spec)),
                None => Change::RemoveRoute(name),
            }));
        // A batch can span several messages, and a restriction must not arrive last.
        routes.sort_by_key(|it| !matches!(it, Change::PutRoute(_, spec) if spec.is_restricted()));
        adapted.splice(position..position, routes);
        adapted
    }

    fn names(&self, test: impl Fn(&RouteSpec) -> bool) -> Vec<ScopedName> {
        self.routes
            .iter()
            .filter(|it| test(it.1))
            .map(|it| it.0.clone())
            .collect()
    }

    fn served(&self, spec: &RouteSpec) -> RouteSpec {
        let is_understood = self.node.is_current || spec.extended_field().is_none();
        if !is_understood || !self.pools.serve(spec) {
            return spec.withheld();
        }
        let mut spec = spec.clone();
        spec.hosts.retain(|it| !self.closed_hosts.contains(it));
        spec
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_older_proxy_serves_no_rule_of_a_host_with_a_restricted_route() {
        let name = |name: &str| ScopedName {
            namespace: "shop".parse().unwrap(),
            name: name.to_owned(),
        };
        let spec = |hosts: &[&str], access: Value| {
            let rule = json!({"path": "/", "service": "web", "port": "http", "access": access});
            serde_json::from_value::<RouteSpec>(json!({"hosts": hosts, "rules": [rule]})).unwrap()
        };
        let open = |hosts: &[&str]| Change::PutRoute(name("open"), spec(hosts, Value::Null));
        let admin = spec(&["a"], json!({"sourceRanges": ["10.0.0.0/8"]}));
        let mut view = RouteView::new(IngressNode::new(Requester::Local, AgentId(1), None));
        let mut adapt = |change| view.adapt(vec![change], &State::default());
        assert_eq!(adapt(open(&["a", "b"])), [open(&["a", "b"])]);
        let withheld = Change::PutRoute(name("admin"), admin.withheld());
        assert_eq!(admin.withheld().backends().count(), 0);
        assert_eq!(
            adapt(Change::PutRoute(name("admin"), admin)),
            [withheld, open(&["b"])]
        );
        let removal = Change::RemoveRoute(name("admin"));
        assert_eq!(adapt(removal.clone()), [removal, open(&["a", "b"])]);
    }
}
