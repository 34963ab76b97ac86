//! Adapts the Routes of a discovery stream to one ingress node.
//!
//! *Guarantees*: a node gets no backends for a Route of another pool.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::discovery::{Change, ScopedName};
use kelson_model::id::AgentId;
use kelson_model::route::RouteSpec;
use kelson_state::State;
use kelson_state::authz::Requester;

/// The receiver of a discovery stream.
#[derive(Clone)]
pub(crate) struct IngressNode {
    pub(super) who: Requester,
    agent: Option<AgentId>,
}

impl IngressNode {
    /// `claimed` counts only for a caller that has no identity.
    pub(crate) fn new(who: Requester, claimed: AgentId) -> Self {
        let agent = match &who {
            Requester::Known(known) => known.agent(),
            Requester::Local | Requester::Anonymous(_) => Some(claimed),
        };
        Self { who, agent }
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
}

impl RouteView {
    pub(crate) fn new(node: IngressNode) -> Self {
        Self {
            node,
            pools: Pools::default(),
            routes: BTreeMap::new(),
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
        match self.pools.serve(spec) {
            true => spec.clone(),
            false => spec.withheld(),
        }
    }
}
