//! Indexes Routes by their hosts, so that checking one does not parse all others.

use imbl::{OrdMap, OrdSet};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::route::{ROUTE, RouteSpec};

use crate::object::Object;

/// A parent domain, a first label, and a Route that has that host.
type Claim = (String, String, ObjectKey);

/// The hosts and TCP ports in the live and the accepted specification of each Route.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct HostIndex {
    claims: OrdSet<Claim>,
    by_route: OrdMap<ObjectKey, Vec<Claim>>,
}

fn split(host: &str) -> (&str, &str) {
    host.split_once('.').unwrap_or((host, ""))
}

fn joined(label: &str, domain: &str) -> String {
    match domain {
        "" => label.to_owned(),
        _ => format!("{label}.{domain}"),
    }
}

impl HostIndex {
    /// Indexes an object, if it is a Route.
    pub(super) fn put(&mut self, object: &Object) {
        if object.key.kind != ROUTE {
            return;
        }
        self.forget(&object.key);
        // A host that was removed manually returns when the drift is corrected.
        let accepted = object.by_hand.as_ref().map(|it| &it.accepted);
        let specs = accepted.into_iter().chain([&object.spec]);
        let specs = specs.filter_map(|it| RouteSpec::from_spec(it).ok());
        let mut own = Vec::new();
        for (_, host) in specs.flat_map(|it| it.claims()) {
            let (label, domain) = split(&host);
            let claim = (domain.to_owned(), label.to_owned(), object.key.clone());
            self.claims.insert(claim.clone());
            own.push(claim);
        }
        self.by_route.insert(object.key.clone(), own);
    }

    /// Forgets a key that no longer has an object.
    pub(super) fn forget(&mut self, key: &ObjectKey) {
        if key.kind != ROUTE {
            return;
        }
        for claim in self.by_route.remove(key).unwrap_or_default() {
            self.claims.remove(&claim);
        }
    }

    /// The hosts that equal this one, cover it or are covered by it, each with its Route.
    pub(super) fn overlapping(&self, host: &str) -> Vec<(String, &ObjectKey)> {
        let (label, domain) = split(host);
        let mut found = Vec::new();
        let labels = match label {
            "*" => vec![None],
            _ => vec![Some(label), Some("*")],
        };
        for wanted in labels {
            let first: Claim = (
                domain.to_owned(),
                wanted.unwrap_or_default().to_owned(),
                ObjectKey::new(ROUTE, Namespace::lower_bound(), ""),
            );
            let claims = self.claims.range(first..);
            let claims =
                claims.take_while(|it| it.0 == domain && wanted.is_none_or(|label| it.1 == label));
            found.extend(claims.map(|it| (joined(&it.1, &it.0), &it.2)));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn route(name: &str, host: &str) -> Object {
        let rule = json!({"path": "/", "service": "web", "port": "http"});
        Object {
            key: ObjectKey::new(ROUTE, Namespace::default_namespace(), name),
            spec: json!({"hosts": [host], "rules": [rule]}).into(),
            ..crate::object::tests::object(json!({}).into())
        }
    }

    fn names<'a>(index: &'a HostIndex, host: &str) -> Vec<&'a str> {
        let keys = index.overlapping(host).into_iter();
        keys.map(|it| it.1.name.as_str()).collect()
    }

    #[test]
    fn a_host_is_compared_only_with_the_routes_that_it_overlaps() {
        let mut index = HostIndex::default();
        index.put(&route("a", "a.shop.test"));
        index.put(&route("b", "b.shop.test"));
        index.put(&route("c", "a.bank.test"));
        let before = index.clone();
        assert_eq!(names(&index, "a.shop.test"), ["a"]);
        assert_eq!(names(&index, "*.shop.test"), ["a", "b"]);
        index.put(&route("w", "*.shop.test"));
        assert_eq!(names(&index, "a.shop.test"), ["a", "w"]);
        let moved = route("w", "w.bank.test");
        index.put(&moved);
        assert!(names(&index, "z.shop.test").is_empty());
        index.forget(&moved.key);
        assert_eq!(index, before);
    }
}
