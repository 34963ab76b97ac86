//! The API for role grants, lockouts and the identity provider.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{Role, Subject};
use crate::object::Namespace;
use crate::principal::Principal;
use crate::report::API_VERSION;

/// An access control change with its caller, POST /v1/access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessRequest {
    /// The caller, if the connection does not identify it.
    pub principal: Principal,
    /// The change.
    pub change: AccessChange,
}

/// An access control change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum AccessChange {
    /// Grants a role, replacing the subject's earlier grant for the same scope.
    #[serde(rename_all = "camelCase")]
    Grant {
        /// The subject.
        who: Subject,
        /// A user role.
        role: Role,
        /// The namespace, including its descendants; absent for the whole cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<Namespace>,
    },
    /// Revokes grants.
    #[serde(rename_all = "camelCase")]
    Revoke {
        /// The subject.
        who: Subject,
        /// The scope of the grant; absent to revoke all of the subject's grants.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<Namespace>,
    },
    /// Locks out a subject, whatever credentials it presents.
    Lock {
        /// A user, a node or a group.
        who: Subject,
    },
    /// Sets or replaces the identity provider.
    Provider(ProviderView),
    /// Removes the identity provider.
    NoProvider,
    /// Lifts a lockout, restoring the subject's roles.
    Unlock {
        /// The locked subject.
        who: Subject,
    },
}

/// An OIDC identity provider that authenticates users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProviderView {
    /// The required issuer of its tokens.
    pub issuer: String,
    /// The required audience.
    pub audience: String,
    /// The claim with a user's name.
    pub name_claim: String,
    /// The claim that holds their groups.
    pub groups_claim: String,
    /// The URL of its keys; absent if they are discovered from the issuer or given in `key_set`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// Its keys, a JWK set as JSON text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_set: Option<String>,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessAnswer {
    /// The new revision of the rules.
    pub revision: u64,
}

/// A granted role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrantView {
    /// The subject.
    pub who: Subject,
    /// The role.
    pub role: Role,
    /// Its namespace; absent if it is cluster-wide.
    pub namespace: Option<Namespace>,
    /// Who granted it.
    pub by: String,
    /// When, RFC 3339.
    pub at: String,
}

/// A lockout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockoutView {
    /// The locked subject.
    pub who: Subject,
    /// Who has locked them out.
    pub by: String,
    /// When, RFC 3339.
    pub at: String,
}

/// The access rules beyond the roles in certificates and tokens, GET /v1/access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AccessList`.
    pub kind: String,
    /// Grows with each change.
    pub revision: u64,
    /// The grants, ordered by subject.
    pub items: Vec<GrantView>,
    /// The lockouts.
    pub locked_out: Vec<LockoutView>,
    /// The identity provider, if any.
    pub provider: Option<ProviderView>,
}

impl AccessList {
    /// Creates the list, without a provider.
    pub fn new(revision: u64, items: Vec<GrantView>, locked_out: Vec<LockoutView>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "AccessList".to_owned(),
            revision,
            items,
            locked_out,
            provider: None,
        }
    }
}

/// The result of an authorization check, GET /v1/access/check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessCheck {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AccessCheck`.
    pub kind: String,
    /// The subject.
    pub who: String,
    /// The role that was asked for.
    pub role: Role,
    /// The namespace; absent for the whole cluster.
    pub namespace: Option<Namespace>,
    /// Whether the subject has that role there.
    pub allowed: bool,
    /// A human-readable explanation.
    pub reason: String,
    /// All of the subject's roles.
    pub rights: Vec<RightView>,
}

/// A subject's role, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RightView {
    /// The role.
    pub role: Role,
    /// Its namespace; absent if it is cluster-wide.
    pub namespace: Option<Namespace>,
    /// `a certificate`, `tok_7`, `a grant to group:shop-team`.
    pub by: String,
}
