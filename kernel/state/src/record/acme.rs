//! ACME accounts and certificates.

use kelson_model::time::WallTime;

/// The account of an AgentPool, or the certificate of a Route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeRecord {
    /// The directory URL of the CA.
    pub directory: String,
    /// The thumbprint of the account's public key.
    pub thumbprint: String,
    /// The account's credentials, or the chain and its private key, encrypted like a secret.
    pub encrypted: String,
    /// The ID of the cluster key that decrypts it.
    pub key_id: String,
    /// Absent for an account.
    pub certificate: Option<IssuedCertificate>,
}

/// The public facts about a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The names that it is valid for.
    pub hosts: Vec<String>,
    /// The start of its validity.
    pub not_before: WallTime,
    /// The end of its validity.
    pub not_after: WallTime,
}
