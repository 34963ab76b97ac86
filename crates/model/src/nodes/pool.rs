//! `kind: AgentPool`: what git expects of some agents, and whether they may terminate TLS.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::ObjectKey;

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

/// How many nodes a pool needs, GET /v1/pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolSize {
    /// The `AgentPool`.
    pub pool: ObjectKey,
    /// Its agents that are ready.
    pub ready: u64,
    /// The nodes that it should have.
    pub needed: u64,
    /// The pending tasks that its new nodes would run.
    pub pending_tasks: u64,
    /// The IDs of the agents that it can do without, all at once.
    pub unneeded: Vec<String>,
    /// Whether an agent, present or gone, shows what a new node would be like.
    pub can_grow: bool,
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
