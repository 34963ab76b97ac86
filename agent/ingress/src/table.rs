//! The routing table: from a request or a TCP port to a rule.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use http::Request;
use kelson_model::discovery::ScopedName;
use kelson_model::object::Namespace;
use kelson_model::route::ANY_HOST;

use crate::access::Guard;
use crate::body::RequestBody;
use crate::path::NormalPath;
use crate::rejection::Rejection;
use crate::rule::{Route, Rule, TcpRoute};

/// Immutable; endpoints change inside its upstreams.
#[derive(Default)]
pub(crate) struct Table {
    /// A wildcard is stored without its `*`, so a lookup needs no allocation.
    hosts: HashMap<String, Host>,
    pub(crate) uses_passwords: bool,
    pub(crate) has_passthrough: bool,
    pub(crate) tcp: BTreeMap<u16, Arc<TcpRoute>>,
}

pub(crate) struct Host {
    namespace: Namespace,
    has_guards: bool,
    /// In order of precedence.
    rules: Vec<Arc<Rule>>,
    /// As Routes write it.
    pub(crate) pattern: String,
    pub(crate) tls_routes: Vec<ScopedName>,
    pub(crate) uses_acme: bool,
    /// Set if it has moved to another cluster, which terminates its TLS.
    pub(crate) passthrough: Option<Arc<TcpRoute>>,
}

/// What applies to a request.
pub(crate) struct Matched {
    pub(crate) rule: Arc<Rule>,
    /// The rule's own, and those of preceding rules that match another spelling of the request.
    pub(crate) guards: Vec<Arc<Guard>>,
    pub(crate) requires_tls: bool,
    /// Whether a Route with `tls` authenticates it, which never happens over plain HTTP.
    pub(crate) has_credentials: bool,
}

impl Table {
    /// Adds a Route. Earlier ones take precedence for the same match or TCP port.
    pub(crate) fn insert(&mut self, name: &ScopedName, route: &Route) {
        let Route {
            spec,
            rules,
            tcp,
            passthrough,
        } = route;
        self.has_passthrough |= passthrough.is_some();
        self.uses_passwords |= spec.accesses().any(|it| it.1.basic_auth.is_some());
        for it in tcp {
            self.tcp.entry(it.listen).or_insert_with(|| Arc::clone(it));
        }
        for pattern in &spec.hosts {
            let key = pattern
                .strip_prefix('*')
                .filter(|it| !it.is_empty())
                .unwrap_or(pattern);
            let host = self.hosts.entry(key.to_owned()).or_insert_with(|| Host {
                namespace: name.namespace.clone(),
                rules: Vec::new(),
                pattern: pattern.clone(),
                tls_routes: Vec::new(),
                uses_acme: false,
                has_guards: false,
                passthrough: None,
            });
            // While a host moves between namespaces, the catalog can briefly have both Routes.
            if host.namespace == name.namespace {
                host.rules.extend(rules.iter().cloned());
                host.rules.sort_by_key(|rule| {
                    let is_withheld = rule.guard.as_ref().is_some_and(|it| it.is_withheld);
                    (Reverse(rule.spec.precedence()), is_withheld)
                });
                host.has_guards |= rules.iter().any(|it| it.guard.is_some());
                host.tls_routes
                    .extend((spec.tls.is_some() && !spec.is_withheld()).then(|| name.clone()));
                host.uses_acme |= spec.uses_acme();
                host.passthrough = host.passthrough.take().or_else(|| passthrough.clone());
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
    /// Whether every rule allows a client. The paths in a TLS connection are not known.
    pub(crate) fn allows_all(&self, source: IpAddr) -> bool {
        let mut guards = self.rules.iter().filter_map(|it| it.guard.as_ref());
        guards.all(|it| it.check_source(Some(source)).is_ok())
    }

    pub(crate) fn find(&self, request: &Request<RequestBody>) -> Result<Matched, Rejection> {
        let paths = match self.has_guards {
            true => NormalPath::all(request.uri().path())?,
            false => Vec::new(),
        };
        let (mut guards, mut requires_tls, mut has_credentials) = (Vec::new(), false, false);
        for rule in &self.rules {
            let is_match = rule.matches(request);
            if let Some(guard) = &rule.guard
                && (is_match || rule.matches_loosely(request, &paths))
                && !guards.iter().any(|it| Arc::ptr_eq(it, guard))
            {
                guards.push(Arc::clone(guard));
                requires_tls |= rule.requires_tls;
                has_credentials |= rule.has_tls && guard.asks_for_password()
                    || rule.requires_tls && guard.authenticates();
            }
            if is_match {
                return Ok(Matched {
                    rule: Arc::clone(rule),
                    guards,
                    has_credentials,
                    requires_tls: requires_tls || rule.requires_tls,
                });
            }
        }
        Err(Rejection::NoRoute)
    }
}
