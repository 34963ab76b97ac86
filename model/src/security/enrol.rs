//! How a machine that has a token becomes one that the cluster knows.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Role;
use crate::id::{Digest, Index};
use crate::member::MemberDescription;

/// What a machine joins as.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Joining {
    /// An agent.
    Agent {
        /// The machine's name, for people, at most 64 bytes.
        name: String,
        /// Names its data directory, at most 64 bytes.
        directory: String,
    },
    /// A member of the kernel, and what it says about itself.
    Member(MemberDescription),
}

impl Joining {
    /// The role of a token by which it may join.
    pub fn role(&self) -> Role {
        match self {
            Self::Agent { .. } => Role::Agent,
            Self::Member(_) => Role::Member,
        }
    }

    /// The machine's name.
    pub fn name(&self) -> &str {
        match self {
            Self::Agent { name, .. } => name,
            Self::Member(description) => &description.name,
        }
    }
}

/// A machine joins, POST /v1/enrol.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EnrolRequest {
    /// The line of a token.
    pub token: String,
    /// PKCS #10 as PEM: the machine's public key, signed with its private one.
    pub request: String,
    /// What it joins as.
    pub joining: Joining,
}

impl fmt::Debug for EnrolRequest {
    /// Shows nothing of the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrolRequest({:?})", self.joining)
    }
}

/// What a machine is from now on. Asked again with the same token and key, the answer names the
/// same id.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EnrolAnswer {
    /// `agt_7`, `mbr_2`.
    pub id: String,
    /// The certificate and those behind it, as PEM.
    pub certificate: String,
    /// The CAs of the cluster, as PEM.
    pub authorities: String,
    /// Where members are, `host:port`.
    pub addresses: Vec<String>,
    /// Whose signature a program needs, `ed25519:…`; a machine takes it when it joins, and only
    /// then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
    /// Of a member that joins: the certificate and the secret key of the CA, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
}

impl fmt::Debug for EnrolAnswer {
    /// Shows nothing of the CA's key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrolAnswer({})", self.id)
    }
}

/// A machine that is known wants a new certificate, POST /v1/renew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RenewRequest {
    /// As in [`EnrolRequest`].
    pub request: String,
}

/// The CAs of a cluster, GET /v1/authorities.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthoritiesAnswer {
    /// As PEM.
    pub authorities: String,
    /// Where members are, `host:port`.
    pub addresses: Vec<String>,
    /// The fingerprint of the one that certifies.
    pub certifies: Digest,
    /// The entry that says so; 0: it is as the cluster was founded.
    pub since: Index,
}

/// A machine believes the CAs that it was told and is certified as it was told, POST
/// /v1/authorities/followed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FollowRequest {
    /// As in [`AuthoritiesAnswer`].
    pub since: Index,
}
