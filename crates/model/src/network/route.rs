//! `kind: Route`: the hosts, paths and TCP ports that the ingress forwards to services.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::cluster_move::IngressNode;
use crate::discovery::ScopedName;
use crate::id::Digest;
use crate::object::Namespace;
use crate::quantity::Millis;
use crate::route_access::{Access, AuthUrl};
use crate::route_filters::{BackendTls, HeaderChanges, Redirect, Rewrite, Sticky};
use crate::spec::Spec;

/// The kind. A framework that defines a kind of this name takes precedence.
pub const ROUTE: &str = "Route";
/// The host that matches every request which no other host matches.
pub const ANY_HOST: &str = "*";
/// The JSON pointer at which a Route names the secret of its certificate.
pub const SECRET_POINTER: &str = "/tls";

/// The specification of a Route.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteSpec {
    /// Exact names, `*.example.com` for one label, or [`ANY_HOST`].
    pub hosts: Vec<String>,
    /// See [`Rule::precedence`].
    pub rules: Vec<Rule>,
    /// Absent: no certificate is served for the hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// Replaces `hosts` and `rules`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tcp: Vec<TcpRule>,
    /// Applies to all rules or listeners.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<Box<Access>>,
    /// The AgentPool whose ingress nodes serve it; absent: all ingress nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_pool: Option<String>,
    /// The ingress nodes of another cluster, which replace all backends. No manifest can set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<Vec<IngressNode>>,
}

/// Maps matching requests to one service, to several by weight, or to a redirect.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rule {
    /// A prefix of whole path segments.
    pub path: String,
    /// A workload in the Route's namespace.
    pub service: Option<String>,
    /// The name of its port.
    pub port: Option<String>,
    /// Replaces `service` and `port`.
    pub backends: Vec<Backend>,
    /// Whether `path` is removed before the request is forwarded.
    pub strip_prefix: bool,
    /// The protocol of connections to the tasks.
    pub protocol: BackendProtocol,
    /// The longest wait for response headers while the request body makes no progress.
    pub timeout: Option<Millis>,
    /// Absent: a prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_type: Option<PathType>,
    /// One of these must match; empty for any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// All of these must have exactly this value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Replaces the backends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
    /// Changes the target before forwarding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// Applied before forwarding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_headers: Option<HeaderChanges>,
    /// Applied to responses and redirects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_headers: Option<HeaderChanges>,
    /// Overrides the Route's, field by field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
    /// Keeps a client on one task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    /// Encrypts the connections to the tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend_tls: Option<BackendTls>,
    /// Limits the backends to one of their subsets, such as `primary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
}

/// How the path of a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathType {
    /// As a prefix of whole segments.
    Prefix,
    /// As the whole path.
    Exact,
}

/// Forwards a TCP port of the ingress nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct TcpRule {
    /// The port on the ingress nodes.
    pub listen: u16,
    /// A workload in the Route's namespace.
    pub service: Option<String>,
    /// The name of its port.
    pub port: Option<String>,
    /// Replaces `service` and `port`.
    pub backends: Vec<Backend>,
    /// The header that tells the task the client's address.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Limits the backends to one of their subsets, such as `primary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
}

/// A version of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProxyProtocol {
    /// Text.
    V1,
    /// Binary.
    V2,
}

/// A service with its share of a rule's requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// A workload in the Route's namespace.
    pub service: String,
    /// The name of its port.
    pub port: String,
    /// Relative to the rule's other backends.
    pub weight: u16,
}

/// The protocol between the ingress and a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BackendProtocol {
    /// HTTP/2 for gRPC, otherwise HTTP/1.1.
    #[default]
    Auto,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, with prior knowledge if it is cleartext.
    Http2,
}

/// The origin of a Route's certificate: a secret or ACME.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Tls {
    /// A secret with the certificate chain and the private key in PEM.
    pub secret_ref: Option<String>,
    /// The blob that holds the secret's file.
    pub digest: Option<Digest>,
    /// Whether the cluster orders the certificate.
    pub acme: bool,
    /// Whether plain HTTP is forwarded instead of redirected.
    pub allow_http: bool,
}

impl RouteSpec {
    /// Reads a normalized specification.
    ///
    /// # Errors
    /// It is not that of a Route.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        let route: Self = serde_json::from_str(spec.text()).map_err(|error| error.to_string())?;
        for (field, is_empty) in [
            ("hosts", route.hosts.is_empty()),
            ("rules", route.rules.is_empty()),
        ] {
            if is_empty && route.tcp.is_empty() && spec.pointer(&format!("/{field}")).is_none() {
                return Err(format!("missing field `{field}`"));
            }
        }
        Ok(route)
    }

    /// The services that a Route in `namespace` forwards to, or authenticates with.
    pub fn services(&self, namespace: &Namespace) -> BTreeSet<ScopedName> {
        let name = |backend: Backend| ScopedName {
            namespace: namespace.clone(),
            name: backend.service,
        };
        let urls = self
            .accesses()
            .filter_map(|(_, it)| it.forward_auth.as_ref()?.url.as_deref());
        let by_url = urls.filter_map(|it| AuthUrl::parse(it)?.service(namespace));
        self.backends()
            .map(|(_, it)| name(it))
            .chain(by_url)
            .collect()
    }

    /// Whether its certificate is ordered by ACME.
    pub fn uses_acme(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.acme)
    }

    /// The backends of all rules and TCP listeners, and the authentication services that it names.
    /// Each comes with the JSON pointer of the object that has its `service` and `port`.
    pub fn backends(&self) -> impl Iterator<Item = (String, Backend)> + '_ {
        let rules = self.rules.iter().enumerate();
        let rules = rules.map(|(at, it)| {
            (
                format!("/rules/{at}"),
                it.service.is_some(),
                Vec::from_iter(it.targets()),
            )
        });
        let tcp = self.tcp.iter().enumerate();
        let tcp = tcp.map(|(at, it)| {
            (
                format!("/tcp/{at}"),
                it.service.is_some(),
                Vec::from_iter(it.targets()),
            )
        });
        let targets = rules.chain(tcp).flat_map(|(at, is_single, targets)| {
            targets
                .into_iter()
                .enumerate()
                .map(move |(index, it)| match is_single {
                    true => (at.clone(), it),
                    false => (format!("{at}/backends/{index}"), it),
                })
        });
        targets.chain(self.accesses().filter_map(|(at, it)| {
            Some((
                format!("{at}/forwardAuth"),
                it.forward_auth.as_ref()?.backend()?,
            ))
        }))
    }

    /// Each `access` block, with its JSON pointer.
    pub fn accesses(&self) -> impl Iterator<Item = (String, &Access)> {
        let rules = self.rules.iter().enumerate();
        let rules = rules.filter_map(|(at, rule)| {
            rule.access
                .as_ref()
                .map(|it| (format!("/rules/{at}/access"), it))
        });
        self.access
            .iter()
            .map(|it| ("/access".to_owned(), &**it))
            .chain(rules)
    }

    /// The JSON pointers at which it can name a secret.
    pub fn secret_pointers(&self) -> impl Iterator<Item = String> + '_ {
        let passwords = self.accesses().map(|(at, _)| format!("{at}/basicAuth"));
        std::iter::once(SECRET_POINTER.to_owned()).chain(passwords)
    }

    /// The hosts, and the TCP ports as `:PORT`, that it reserves for its namespace. Each comes
    /// with its JSON pointer.
    pub fn claims(&self) -> Vec<(String, String)> {
        let hosts = self.hosts.iter().enumerate();
        let hosts = hosts.map(|(at, it)| (format!("/hosts/{at}"), it.clone()));
        let ports = self.tcp.iter().enumerate();
        hosts
            .chain(ports.map(|(at, it)| (format!("/tcp/{at}/listen"), format!(":{}", it.listen))))
            .collect()
    }

    /// The authentication URLs that lead out of `namespace`, with their JSON pointers.
    pub fn foreign_auth_urls(&self, namespace: &Namespace) -> Vec<(String, &str)> {
        let urls = self.accesses().filter_map(|(at, it)| {
            let url = it.forward_auth.as_ref()?.url.as_deref()?;
            let service = AuthUrl::parse(url).and_then(|it| it.service(namespace));
            service
                .is_none_or(|it| it.namespace != *namespace)
                .then(|| (format!("{at}/forwardAuth/url"), url))
        });
        urls.collect()
    }

    /// The first field in use that needs [`crate::feature::Feature::ExtendedRoutes`].
    pub fn extended_field(&self) -> Option<&'static str> {
        let rules = self.rules.iter().flat_map(|it| {
            [
                ("pathType", it.path_type.is_some()),
                ("methods", !it.methods.is_empty()),
                ("headers", !it.headers.is_empty()),
                ("redirect", it.redirect.is_some()),
                ("rewrite", it.rewrite.is_some()),
                ("requestHeaders", it.request_headers.is_some()),
                ("responseHeaders", it.response_headers.is_some()),
                ("access", it.access.is_some()),
                ("sticky", it.sticky.is_some()),
                ("subset", it.subset.is_some()),
                ("backendTls", it.backend_tls.is_some()),
            ]
        });
        let own = [
            ("tcp", !self.tcp.is_empty()),
            ("access", self.access.is_some()),
            ("ingressPool", self.ingress_pool.is_some()),
        ];
        own.into_iter().chain(rules).find(|it| it.1).map(|it| it.0)
    }

    /// Whether some clients are kept from it.
    pub fn is_restricted(&self) -> bool {
        self.ingress_pool.is_some() || self.accesses().next().is_some()
    }

    /// Its matches without their actions, for an ingress that must not serve it. Without them, its
    /// requests would reach the less specific rules of other Routes.
    pub fn withheld(&self) -> Self {
        let matches = self.rules.iter().map(|it| Rule {
            path: it.path.clone(),
            path_type: it.path_type,
            methods: it.methods.clone(),
            headers: it.headers.clone(),
            ..Rule::default()
        });
        Self {
            hosts: self.hosts.clone(),
            rules: matches.collect(),
            tls: self.tls.clone(),
            ingress_pool: self.ingress_pool.clone(),
            ..Self::default()
        }
    }

    /// Whether it is the result of [`Self::withheld`].
    pub fn is_withheld(&self) -> bool {
        let has_action = |it: &Rule| it.redirect.is_some() || it.targets().next().is_some();
        self.tcp.is_empty() && self.moved_to.is_none() && !self.rules.iter().any(has_action)
    }

    /// The Route that passes its traffic on to another cluster's ingress, which applies its
    /// actions. That cannot see the clients' addresses, so their ranges are still checked here.
    pub fn forwarded(&self, nodes: &[IngressNode]) -> Self {
        let ranges = |it: &Access| Access {
            inherit: it.inherit,
            source_ranges: it.source_ranges.clone(),
            deny_source_ranges: it.deny_source_ranges.clone(),
            ..Access::default()
        };
        let mut spec = self.withheld();
        for (rule, original) in spec.rules.iter_mut().zip(&self.rules) {
            (rule.access, rule.timeout) = (original.access.as_ref().map(ranges), original.timeout);
        }
        // The other cluster orders its certificate while the name still leads here.
        spec.rules.extend(self.uses_acme().then(|| Rule {
            path: "/.well-known/acme-challenge/".to_owned(),
            access: Some(Access {
                inherit: Some(false),
                ..Access::default()
            }),
            ..Rule::default()
        }));
        let listeners = self.tcp.iter().map(|it| TcpRule {
            listen: it.listen,
            ..TcpRule::default()
        });
        let pool = self.ingress_pool.as_ref();
        let nodes = nodes
            .iter()
            .filter(|it| pool.is_none_or(|pool| it.pools.contains(pool)));
        Self {
            tls: None,
            tcp: listeners.collect(),
            access: self.access.as_deref().map(ranges).map(Box::new),
            moved_to: Some(nodes.cloned().collect()),
            ..spec
        }
    }
}

impl Rule {
    /// The default of `timeout`.
    pub const TIMEOUT: Millis = Millis(60_000);

    /// The path without a trailing slash; empty for `/`.
    pub fn prefix(&self) -> &str {
        self.path.trim_end_matches('/')
    }

    /// Its backends, in either notation.
    pub fn targets(&self) -> impl Iterator<Item = Backend> + '_ {
        targets(self.service.clone(), self.port.clone(), &self.backends)
    }

    /// Whether `path` must match the whole path of a request.
    pub fn is_exact(&self) -> bool {
        self.path_type == Some(PathType::Exact)
    }

    /// Whether its path matches that of a request.
    pub fn matches_path(&self, path: &str) -> bool {
        match self.is_exact() {
            true => path == self.path,
            false => path
                .strip_prefix(self.prefix())
                .is_some_and(|it| it.is_empty() || it.starts_with('/')),
        }
    }

    /// Of the rules that match, the first with the greatest value applies, as in Gateway API.
    pub fn precedence(&self) -> (bool, usize, bool, usize) {
        (
            self.is_exact(),
            self.prefix().len(),
            !self.methods.is_empty(),
            self.headers.len(),
        )
    }

    /// Equal for rules that match the same requests.
    pub fn match_key(&self) -> String {
        let path = if self.is_exact() {
            &self.path
        } else {
            self.prefix()
        };
        let headers = self
            .headers
            .iter()
            .map(|(name, it)| (name.to_ascii_lowercase(), it));
        let (methods, headers) = (
            BTreeSet::from_iter(&self.methods),
            BTreeSet::from_iter(headers),
        );
        format!("{path} {} {methods:?} {headers:?}", self.is_exact())
    }
}

impl TcpRule {
    /// Its backends, in either notation.
    pub fn targets(&self) -> impl Iterator<Item = Backend> + '_ {
        targets(self.service.clone(), self.port.clone(), &self.backends)
    }

    /// The start of the problem that a node reports if it cannot bind a port.
    pub fn listen_problem(port: u16) -> String {
        format!("the ingress cannot listen on TCP port {port}:")
    }
}

fn targets(
    service: Option<String>,
    port: Option<String>,
    weighted: &[Backend],
) -> impl Iterator<Item = Backend> + '_ {
    let single = service.zip(port).map(|(service, port)| Backend {
        service,
        port,
        weight: 1,
    });
    single.into_iter().chain(weighted.iter().cloned())
}

/// A change of the TLS material of an ingress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum TlsUpdate {
    /// Adds or replaces the certificate of a Route.
    Certificate(ScopedName, PrivatePem),
    /// Deletes the certificates of all other Routes. `None`: the node may hold no keys.
    Retain(Option<BTreeSet<ScopedName>>),
    /// The public thumbprint of the ACME account, which answers HTTP-01 challenges.
    Thumbprint(String),
    /// The hosts whose HTTP requests are redirected. For the others, HTTPS has never worked.
    Secured(BTreeSet<String>),
}

/// A certificate chain with its private key. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivatePem(pub String);

impl fmt::Debug for PrivatePem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivatePem(..)")
    }
}
