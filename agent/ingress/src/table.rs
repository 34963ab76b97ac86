//! The routing table: from a host and a path to a rule.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::discovery::ScopedName;
use kelson_model::object::Namespace;
use kelson_model::route::{self, ANY_HOST, BackendProtocol, RouteSpec};

use crate::balancer::{Balancer, Upstream};

/// Immutable; endpoints change inside its upstreams.
#[derive(Default)]
pub(crate) struct Table {
    /// A wildcard is stored without its `*`, so a lookup needs no allocation.
    hosts: HashMap<String, Host>,
}

pub(crate) struct Host {
    namespace: Namespace,
    /// Longest prefix first.
    rules: Vec<Arc<Rule>>,
    pub(crate) tls_routes: Vec<ScopedName>,
    pub(crate) uses_acme: bool,
}

pub(crate) struct Rule {
    pub(crate) prefix: String,
    pub(crate) strips_prefix: bool,
    pub(crate) requires_tls: bool,
    pub(crate) protocol: BackendProtocol,
    pub(crate) timeout: Duration,
    pub(crate) balancer: Balancer,
}

impl Table {
    /// Adds a Route. Earlier ones take precedence for the same host and path.
    pub(crate) fn insert(
        &mut self,
        name: &ScopedName,
        spec: &RouteSpec,
        mut upstream: impl FnMut(route::Backend) -> Arc<Upstream>,
    ) {
        let compile = |rule: &route::Rule| {
            let targets = rule.targets().filter(|it| it.weight > 0);
            Arc::new(Rule {
                prefix: rule.prefix().to_owned(),
                strips_prefix: rule.strip_prefix && !rule.prefix().is_empty(),
                requires_tls: spec.tls.as_ref().is_some_and(|it| !it.allow_http),
                protocol: rule.protocol,
                timeout: Duration::from_millis(rule.timeout.unwrap_or(route::Rule::TIMEOUT).0),
                balancer: Balancer::new(
                    targets
                        .map(|it| (u64::from(it.weight), upstream(it)))
                        .collect(),
                ),
            })
        };
        let rules: Vec<_> = spec.rules.iter().map(compile).collect();
        for pattern in &spec.hosts {
            let key = pattern
                .strip_prefix('*')
                .filter(|it| !it.is_empty())
                .unwrap_or(pattern);
            let host = self.hosts.entry(key.to_owned()).or_insert_with(|| Host {
                namespace: name.namespace.clone(),
                rules: Vec::new(),
                tls_routes: Vec::new(),
                uses_acme: false,
            });
            // While a host moves between namespaces, the catalog can briefly have both Routes.
            if host.namespace == name.namespace {
                host.rules.extend(rules.iter().cloned());
                host.rules.sort_by_key(|it| Reverse(it.prefix.len()));
                host.tls_routes
                    .extend(spec.tls.is_some().then(|| name.clone()));
                host.uses_acme |= spec.uses_acme();
            }
        }
    }

    /// The entries that match a lower-case name, the most specific first.
    pub(crate) fn matches<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Host> {
        let name = name.strip_suffix('.').unwrap_or(name);
        let parent = name.find('.').and_then(|dot| name.get(dot..));
        [Some(name), parent, Some(ANY_HOST)]
            .into_iter()
            .filter_map(|key| self.hosts.get(key?))
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.hosts.values().any(|it| !it.tls_routes.is_empty())
    }
}

impl Host {
    pub(crate) fn rule(&self, path: &str) -> Option<&Arc<Rule>> {
        self.rules.iter().find(|rule| {
            path.strip_prefix(rule.prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }
}
