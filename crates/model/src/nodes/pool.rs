//! `kind: AgentPool`: what git expects of some agents, and whether they may terminate TLS.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The kind.
pub const AGENT_POOL: &str = "AgentPool";

/// Its specification. Patterns are those of [`crate::placement::is_like`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolSpec {
    /// Selects the agents whose attributes match all of these patterns.
    pub select: BTreeMap<String, String>,
    /// The patterns that their attributes are expected to match.
    pub attributes: BTreeMap<String, String>,
    /// The expected minimum number of agents.
    pub at_least: u64,
    /// Present: the agents may receive the private keys of Routes.
    pub ingress: Option<IngressPool>,
}

/// The TLS settings of a pool of ingress nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IngressPool {
    /// Narrows the pool by authenticated ID, since agents report their own attributes.
    pub agents: Option<Vec<String>>,
    /// The CA of Routes that use ACME.
    pub acme: Option<AcmeIssuer>,
    /// The Route, as `NAMESPACE/NAME`, whose certificate serves the names that have none.
    pub default_certificate: Option<String>,
}

/// The name under which an ingress node holds its default certificate. No Route can have it.
pub fn default_certificate() -> crate::discovery::ScopedName {
    crate::discovery::ScopedName {
        namespace: crate::object::Namespace::default_namespace(),
        name: "*".to_owned(),
    }
}

/// A CA that issues certificates by ACME.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeIssuer {
    /// The directory URL.
    pub directory: String,
    /// Whether the operator accepts its terms of service.
    pub accept_terms: bool,
    /// The contact of a new account.
    pub email: Option<String>,
    /// PEM roots for its HTTPS endpoint; absent: those of the host.
    pub ca: Option<String>,
    /// The kind of certificate to order; absent: the CA's default.
    pub profile: Option<String>,
}
