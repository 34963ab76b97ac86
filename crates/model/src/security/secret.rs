//! Secret names, references and file paths, and the API for the cluster's encryption keys.
//!
//! No type here contains a secret's value. A specification names a secret and pins its file in the
//! commit, which either has the encrypted value or marks it as stored on the members.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::id::{Digest, MemberId};
use crate::object::Namespace;
use crate::principal::Principal;
use crate::spec::find;

/// The directory of secrets, in a repository and in a member's data directory.
pub const SECRETS_DIRECTORY: &str = "secrets";
/// The field that names a secret.
pub const SECRET_REF: &str = "secretRef";
/// The JSON pointers at which a Source references secrets.
pub const SOURCE_SECRET_POINTERS: [&str; 2] = ["/git/auth", "/git/webhookSecret"];
/// Maximum size of a value, in bytes.
pub const MAX_VALUE: usize = 64 << 10;
/// Maximum size of a secret's file, in bytes.
pub const MAX_FILE: usize = 160 << 10;
/// Maximum number of secret references per template.
pub const MAX_SECRETS_PER_TASK: usize = 64;

/// A secret's name. It is decrypted only for its own namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretName {
    /// `shop`.
    pub namespace: Namespace,
    /// `db-password`.
    pub name: String,
}

impl SecretName {
    /// Its file, relative to the parent of [`SECRETS_DIRECTORY`]: `secrets/shop/db-password.age`.
    pub fn path(&self, storage: SecretStorage) -> String {
        format!("{SECRETS_DIRECTORY}/{self}.{}", storage.extension())
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Where a secret's value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretStorage {
    /// In its file, encrypted.
    Encrypted,
    /// On the members; its file is only a marker.
    OnMembers,
}

impl SecretStorage {
    /// Both, in lookup order.
    pub const ALL: [Self; 2] = [Self::Encrypted, Self::OnMembers];

    /// The file extension, without the dot.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Encrypted => "age",
            Self::OnMembers => "members",
        }
    }
}

/// A reference to a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretRef {
    /// The name of a secret of the object's namespace.
    pub secret_ref: String,
    /// The blob that holds its file; filled in by the reconciler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
}

/// The JSON pointers of the secret references in the template or init step at `template`. Each
/// leads to an object with [`SECRET_REF`] and `digest`.
pub fn secret_pointers(spec: &Value, template: &str) -> Vec<String> {
    let at = |field: &str| find(spec, &format!("{template}/run/{field}"));
    let names = |holder: &Value| holder.get(SECRET_REF).is_some();
    let variables = at("env").and_then(Value::as_object).into_iter().flatten();
    let variables = variables.filter(|(_, value)| names(value));
    let files = at("files").and_then(Value::as_array).into_iter().flatten();
    let files = files.enumerate().filter(|(_, file)| names(file));
    let variables = variables.map(|(name, _)| format!("{template}/run/env/{name}"));
    let files = files.map(|(index, _)| format!("{template}/run/files/{index}"));
    let registry = at("pullSecret").filter(|it| names(it));
    let registry = registry.map(|_| format!("{template}/run/pullSecret"));
    variables.chain(files).chain(registry).collect()
}

/// A key's ID: 16 hex digits of the digest of its public key, which is too long to display.
pub fn key_id(public: &str) -> String {
    let digest = Digest::of(public.as_bytes());
    digest.hex().chars().take(16).collect()
}

/// The response of `/v1/secrets/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeysReport {
    /// The oldest first.
    pub items: Vec<KeyView>,
    /// The newest public key, which secrets are encrypted to: `age1pq1…`.
    pub recipient: String,
    /// The members that have not confirmed that they have these keys.
    pub lacking: Vec<MemberId>,
}

/// One key of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyView {
    /// See [`key_id`].
    pub key: String,
    /// Whether its private key was destroyed.
    pub dropped: bool,
}

/// A request to `/v1/secrets/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeysRequest {
    /// The caller.
    pub principal: Principal,
    /// The change.
    pub change: KeysChange,
}

/// A change of the keys of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum KeysChange {
    /// Generates a new key.
    New,
    /// Destroys one.
    Drop {
        /// See [`key_id`].
        key: String,
        /// Proceed even if no other key can decrypt a secret in use.
        anyway: bool,
    },
}

/// A request to `/v1/secrets/show`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShowRequest {
    /// The caller.
    pub principal: Principal,
    /// The secret that the file is expected to contain.
    pub secret: SecretName,
    /// The file.
    pub file: String,
    /// The public key for which the value is to be encrypted.
    pub recipient: String,
}

/// The response of `/v1/secrets/show`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShowAnswer {
    /// The secret, re-encrypted to the requested key.
    pub file: String,
}
