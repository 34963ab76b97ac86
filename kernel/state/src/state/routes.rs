//! Routes, the ownership of their hosts, and the agents that may hold their keys.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::feature::Feature;
use kelson_model::host_claims::{self, HostClaims};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use kelson_model::request::Refusal;
use kelson_model::route::{ROUTE, RouteSpec};

use super::State;
use crate::object::Object;
use crate::record::AcmeRecord;
use crate::reply::refusal;

impl State {
    /// Whether a key is of the built-in kind Route, and not of a framework's kind of that name.
    pub fn is_route(&self, key: &ObjectKey) -> bool {
        key.kind == ROUTE
            && !self.has_framework_route()
            && self.objects.get(key).is_none_or(|it| it.workload.is_none())
    }

    /// Whether a framework defines a kind Route. Kind names are the same in all namespaces.
    pub(crate) fn has_framework_route(&self) -> bool {
        self.frameworks.values().any(|it| it.kind(ROUTE).is_some())
    }

    pub(crate) fn serves_route(&self, key: &ObjectKey) -> bool {
        self.has(Feature::Routes) && self.is_route(key)
    }

    /// The specification of an object, if it is a Route that the cluster serves.
    pub fn route(&self, object: &Object) -> Option<RouteSpec> {
        self.serves_route(&object.key)
            .then(|| RouteSpec::from_spec(&object.spec).ok())?
    }

    /// A Route as ingress nodes get it: one whose Environment has moved is only forwarded.
    pub fn served_route(&self, object: &Object) -> Option<RouteSpec> {
        let mut spec = self.route(object)?;
        // Only a move may make an ingress connect to other hosts.
        spec.moved_to = None;
        Some(match self.forwarding(object) {
            Some(nodes) => spec.forwarded(nodes),
            None => spec,
        })
    }

    /// All Routes that the cluster serves.
    pub fn routes(&self) -> impl Iterator<Item = (&Arc<Object>, RouteSpec)> {
        let objects = self.objects_of_kind(ROUTE);
        objects.filter_map(|(_, object)| Some((object, self.route(object)?)))
    }

    /// The AgentPools that have `spec.ingress`.
    pub fn ingress_pools(&self) -> impl Iterator<Item = (&ObjectKey, PoolSpec)> {
        self.objects_of_kind(AGENT_POOL)
            .filter_map(|(key, object)| {
                let spec: PoolSpec = serde_json::from_str(object.spec.text()).ok()?;
                spec.ingress.is_some().then_some((key, spec))
            })
    }

    /// Checks the Routes among the objects that a command has just written. Checking afterwards
    /// lets one revision move a host between namespaces.
    ///
    /// # Errors
    /// One is invalid, not granted to its source, or has a host of another namespace.
    pub(crate) fn check_routes<'a>(
        &self,
        written: impl IntoIterator<Item = &'a ObjectKey>,
        tenancy: &Tenancy,
    ) -> Result<(), Refusal> {
        for key in written.into_iter().filter(|key| key.kind == ROUTE) {
            let Some(spec) = self.objects.get(key).and_then(|it| self.route(it)) else {
                continue;
            };
            let refuse =
                |code, why: String, hint| Err(refusal(code, format!("{key}: {why}"), hint));
            if let Some(why) = tenancy.route_denial() {
                return refuse(
                    Code::BeyondRights,
                    why,
                    "add Route to the source's `spec.may.kinds`",
                );
            }
            if let Some(error) = spec.errors().into_iter().next() {
                return refuse(Code::BadRoute, error.message, error.hint);
            }
            if let Some(error) = tenancy.route_field_denial(&key.namespace, &spec) {
                return refuse(Code::BeyondRights, error.message, error.hint);
            }
            if let Some(why) = spec.claims().iter().find_map(|(_, it)| {
                self.host_claims(it, &key.namespace)
                    .conflict(it, &key.namespace)
            }) {
                return refuse(Code::BadRoute, why, host_claims::HINT);
            }
        }
        Ok(())
    }

    /// Checks an object after a manual edit, if it is a Route.
    ///
    /// # Errors
    /// It is unreadable now, or fails [`Self::check_routes`].
    pub(crate) fn check_edited_route(&self, key: &ObjectKey) -> Result<(), Refusal> {
        if self.serves_route(key)
            && let Some(object) = self.objects.get(key)
            && let Err(why) = RouteSpec::from_spec(&object.spec)
        {
            return Err(refusal(
                Code::BadRoute,
                format!("{key}: {why}"),
                "nothing was changed",
            ));
        }
        self.check_routes([key], &Tenancy::default())
    }

    /// The claims of other namespaces that can conflict with a host.
    fn host_claims(&self, wanted: &str, namespace: &Namespace) -> HostClaims {
        let mut claims = HostClaims::default();
        for (host, key) in self.directory.hosts.overlapping(wanted) {
            let object = self
                .objects
                .get(key)
                .filter(|_| key.namespace != *namespace);
            if object.is_some_and(|it| self.route(it).is_some()) {
                claims.insert(&host, &key.namespace);
            }
        }
        claims
    }

    /// Deletes the certificates of a namespace that has no Route. They would otherwise stay until
    /// they expire.
    pub(crate) fn drop_certificates(&mut self, namespace: &Namespace) {
        let is_used = (self.objects_of_kind(ROUTE))
            .any(|(key, object)| key.namespace == *namespace && !object.is_removed);
        let unused = self.acme.iter().filter(|(owner, record)| {
            !is_used && owner.namespace == *namespace && record.certificate.is_some()
        });
        for owner in Vec::from_iter(unused.map(|it| it.0.clone())) {
            self.put_acme(&owner, None);
        }
    }

    pub(crate) fn put_acme(&mut self, owner: &ObjectKey, record: Option<Arc<AcmeRecord>>) {
        match record {
            Some(record) => self.records.acme.insert(owner.clone(), record),
            None => self.records.acme.remove(owner),
        };
    }
}
