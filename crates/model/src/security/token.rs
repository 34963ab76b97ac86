//! The API for creating, listing and revoking tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Role;
use crate::id::TokenId;
use crate::object::Namespace;
use crate::quantity::Millis;
use crate::report::API_VERSION;

/// Creates a token, POST /v1/tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenRequest {
    /// The role of its bearer.
    pub role: Role,
    /// The namespace of a user role; absent if it is cluster-wide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
    /// The user's name; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Its lifetime.
    pub ttl: Millis,
    /// The number of nodes that may join with it; 0 for a user token.
    pub uses: u32,
}

/// A new token. This is the only time that its secret is returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenAnswer {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `Token`.
    pub kind: String,
    /// Its ID.
    pub id: String,
    /// The encoded token.
    pub token: String,
}

impl TokenAnswer {
    /// Creates the response.
    pub fn new(id: TokenId, token: &str) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "Token".to_owned(),
            id: id.to_string(),
            token: token.to_owned(),
        }
    }
}

/// A listed token, GET /v1/tokens. The cluster does not store its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenView {
    /// `tok_7`.
    pub id: String,
    /// The role of its bearer.
    pub role: Role,
    /// Its namespace; absent if it is cluster-wide.
    pub namespace: Option<Namespace>,
    /// The user's name.
    pub name: String,
    /// Its creator.
    pub by: String,
    /// When, RFC 3339.
    pub created_at: String,
    /// Its expiry, RFC 3339.
    pub expires_at: String,
    /// The number of nodes that may join with it; 0 for a user token.
    pub uses: u32,
    /// The nodes that have joined with it, such as `agt_7`.
    pub joined: Vec<String>,
}

/// Revokes a token, POST /v1/tokens/revoke.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevokeRequest {
    /// The token's ID.
    pub token: TokenId,
}

/// A revoked token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevokeAnswer {
    /// `tok_7`.
    pub token: String,
}
