//! The API through which a node joins a cluster with a token and renews its certificate.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Role;
use crate::id::{Digest, Index};
use crate::member::MemberDescription;

/// The role in which a node joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Joining {
    /// An agent.
    Agent {
        /// The node's display name, at most 64 bytes.
        name: String,
        /// The token that identifies its data directory, at most 64 bytes.
        directory: String,
    },
    /// A kernel member, with its description.
    Member(MemberDescription),
}

impl Joining {
    /// The role that its join token must have.
    pub fn role(&self) -> Role {
        match self {
            Self::Agent { .. } => Role::Agent,
            Self::Member(_) => Role::Member,
        }
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        match self {
            Self::Agent { name, .. } => name,
            Self::Member(description) => &description.name,
        }
    }
}

/// A join request, POST /v1/enrol.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EnrolRequest {
    /// The encoded join token.
    pub token: String,
    /// The node's PKCS #10 certificate signing request, as PEM.
    pub request: String,
    /// What it joins as.
    pub joining: Joining,
}

impl fmt::Debug for EnrolRequest {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrolRequest({:?})", self.joining)
    }
}

/// The identity issued to a node. A retry with the same token and key gets the same ID.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EnrolAnswer {
    /// `agt_7`, `mbr_2`.
    pub id: String,
    /// The certificate chain, as PEM.
    pub certificate: String,
    /// The CAs of the cluster, as PEM.
    pub authorities: String,
    /// The members' addresses, as `host:port`.
    pub addresses: Vec<String>,
    /// The key that must sign upgrade binaries, `ed25519:…`. A node pins it only when it joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
    /// For a joining member: the CA's certificate and private key, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
}

impl fmt::Debug for EnrolAnswer {
    /// Omits the CA's key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrolAnswer({})", self.id)
    }
}

/// A joined node's request for a new certificate, POST /v1/renew.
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
    /// The members' addresses, as `host:port`.
    pub addresses: Vec<String>,
    /// The fingerprint of the issuing CA.
    pub certifies: Digest,
    /// The log index of the last CA change; 0 if there was none since bootstrap.
    pub since: Index,
}

/// A node's acknowledgement that it trusts the current CAs and has a certificate from the issuing
/// one, POST /v1/authorities/followed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FollowRequest {
    /// As in [`AuthoritiesAnswer`].
    pub since: Index,
}
