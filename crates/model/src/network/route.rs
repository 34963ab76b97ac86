//! `kind: Route`: the hosts and paths that the ingress forwards to services.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::discovery::ScopedName;
use crate::id::Digest;
use crate::object::Namespace;
use crate::quantity::Millis;
use crate::spec::Spec;

/// The kind. A framework that defines a kind of this name takes precedence.
pub const ROUTE: &str = "Route";
/// The cluster version since which Routes are served.
pub const ROUTES_SINCE: u32 = 3;
/// The host that matches every request which no other host matches.
pub const ANY_HOST: &str = "*";
/// The JSON pointer at which a Route names a secret.
pub const SECRET_POINTER: &str = "/tls";

/// The specification of a Route.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteSpec {
    /// Exact names, `*.example.com` for one label, or [`ANY_HOST`].
    pub hosts: Vec<String>,
    /// The rule with the longest matching path applies.
    pub rules: Vec<Rule>,
    /// Absent: no certificate is served for the hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
}

/// Maps a path prefix to one service, or to several by weight.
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
    /// Cleartext HTTP/2 with prior knowledge.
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

/// A validation error that the schema cannot express.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteError {
    /// A JSON pointer into the specification.
    pub pointer: String,
    /// What is wrong.
    pub message: String,
    /// How to fix it.
    pub hint: &'static str,
}

impl RouteSpec {
    /// Reads a normalized specification.
    ///
    /// # Errors
    /// It is not that of a Route.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        serde_json::from_str(spec.text()).map_err(|error| error.to_string())
    }

    /// The services that a Route in `namespace` forwards to.
    pub fn services(&self, namespace: &Namespace) -> BTreeSet<ScopedName> {
        let name = |backend: Backend| ScopedName {
            namespace: namespace.clone(),
            name: backend.service,
        };
        self.rules
            .iter()
            .flat_map(Rule::targets)
            .map(name)
            .collect()
    }

    /// Whether its certificate is ordered by ACME.
    pub fn uses_acme(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.acme)
    }

    /// Validates hosts, paths and mutually exclusive fields.
    pub fn errors(&self) -> Vec<RouteError> {
        let mut errors = Vec::new();
        let mut add = |pointer: &str, message: &str, hint| {
            errors.push(RouteError {
                pointer: pointer.to_owned(),
                message: message.to_owned(),
                hint,
            });
        };
        for (index, host) in self.hosts.iter().enumerate() {
            let at = format!("/hosts/{index}");
            let is_address = host.bytes().all(|it| it.is_ascii_digit() || it == b'.');
            if !is_host(host) {
                let hint = "write a lower-case ASCII name without scheme, port or final dot, such as shop.example or \"*.shop.example\"";
                add(&at, &format!("{host:?} is not a valid host"), hint);
            } else if self.uses_acme() && (host.starts_with('*') || is_address) {
                let message = format!("cannot order a certificate for {host:?} by ACME");
                add(
                    &at,
                    &message,
                    "list exact DNS names, or use `tls.secretRef`",
                );
            }
        }
        let mut prefixes = BTreeSet::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let (at, path) = (format!("/rules/{index}"), &rule.path);
            if !is_path(path) {
                let hint = "write a percent-encoded prefix such as /api, without wildcards, a query or dot segments";
                add(
                    &format!("{at}/path"),
                    &format!("{path:?} is not a path prefix"),
                    hint,
                );
            } else if !prefixes.insert(rule.prefix()) {
                let hint = "to split traffic, write one rule with `backends`";
                add(&at, &format!("two rules have the path {path:?}"), hint);
            }
            let is_single = rule.backends.is_empty();
            if rule.service.is_some() != is_single || rule.port.is_some() != is_single {
                let message = "a rule needs either `service` and `port`, or `backends`";
                add(
                    &at,
                    message,
                    "for example: {path: /, service: web, port: http}",
                );
            } else if rule.targets().all(|it| it.weight == 0) {
                add(
                    &at,
                    "all backends have weight 0",
                    "give one a positive weight",
                );
            }
            if rule.timeout == Some(Millis(0)) {
                add(
                    &format!("{at}/timeout"),
                    "the timeout is zero",
                    "write a duration such as 1h",
                );
            }
        }
        if self
            .tls
            .as_ref()
            .is_some_and(|it| it.acme == it.secret_ref.is_some())
        {
            let message = "`tls` needs either `secretRef` or `acme: true`";
            add("/tls", message, "set exactly one of them");
        }
        errors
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
        let single = self.service.clone().zip(self.port.clone());
        let single = single.map(|(service, port)| Backend {
            service,
            port,
            weight: 1,
        });
        single.into_iter().chain(self.backends.iter().cloned())
    }
}

fn is_host(host: &str) -> bool {
    let is_label = |label: &str| {
        crate::object::is_valid_name(label) && !label.starts_with('-') && !label.ends_with('-')
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    host == ANY_HOST || host.len() <= 253 && name.split('.').all(is_label)
}

fn is_path(path: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!&'+,=:@".contains(&byte);
    path.starts_with('/')
        && path.bytes().all(is_allowed)
        && !path.contains("//")
        && !path.split('/').any(|it| it == "." || it == "..")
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
}

/// A certificate chain with its private key. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivatePem(pub String);

impl fmt::Debug for PrivatePem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivatePem(..)")
    }
}
