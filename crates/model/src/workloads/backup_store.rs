//! What manifests say about `kind: BackupStore`, and the request that accepts its repository.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::ObjectKey;
use crate::secret::SecretRef;
use crate::spec::Spec;

/// Accepts whatever a store's location holds now: another repository than before, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AcceptRepository {
    /// A BackupStore, or a Cluster with `backup`.
    pub object: ObjectKey,
}

/// The specification of a BackupStore.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreSpec {
    /// `s3://bucket/prefix` or `file:///path`.
    pub url: String,
    /// The S3 server.
    pub endpoint: Option<String>,
    /// The S3 region.
    pub region: Option<String>,
    /// PEM certificates that replace the system's roots.
    pub ca: Option<String>,
    /// The S3 keys.
    pub credentials: Option<StoreCredentials>,
    /// The password of the namespace's repository.
    pub password: SecretRef,
    /// Whether this cluster only lists and restores.
    #[serde(default)]
    pub read_only: bool,
}

/// The keys of an S3 store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreCredentials {
    /// The access key ID.
    pub access_key: SecretRef,
    /// The secret access key.
    pub secret_key: SecretRef,
    /// The session token of temporary credentials.
    pub session_token: Option<SecretRef>,
}

/// An invalid field of a store: its name, and the rest of a sentence that starts with it.
pub type StoreError = (&'static str, &'static str);

impl StoreSpec {
    /// Reads a normalized specification.
    pub fn from_spec(spec: &Spec) -> Option<Self> {
        serde_json::from_str(spec.text()).ok()
    }

    /// See [`store_location`].
    ///
    /// # Errors
    /// The fields do not describe a store.
    pub fn location(&self) -> Result<String, StoreError> {
        let location = store_location(&self.url, self.endpoint.as_deref())?;
        match (self.is_directory(), &self.credentials) {
            (false, None) => Err(("credentials", "is required for an s3:// URL")),
            (true, Some(_)) => Err(("credentials", "applies only to an s3:// URL")),
            _ => Ok(location),
        }
    }

    /// Whether it is a path of the nodes.
    pub fn is_directory(&self) -> bool {
        self.url.starts_with("file://")
    }
}

/// The full address of a store: `file:///path` or `https://server/bucket/prefix`. It has no part
/// that a client would normalize, so a grant can compare prefixes.
///
/// # Errors
/// The URL or the endpoint is invalid.
pub fn store_location(url: &str, endpoint: Option<&str>) -> Result<String, StoreError> {
    let consists_of = |text: &str, others: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || others.contains(it))
    };
    let url = url.trim_end_matches('/');
    let path = url.strip_prefix("s3://").or(url.strip_prefix("file:///"));
    let path = path.ok_or(("url", "must be s3://BUCKET/PREFIX or file:///PATH"))?;
    if !path
        .split('/')
        .all(|it| consists_of(it, "._-+=@~") && !matches!(it, "." | ".."))
    {
        return Err((
            "url",
            "must have a path of letters, digits and ._-+=@~, without . or .. parts",
        ));
    }
    let endpoint = match (url.starts_with("s3"), endpoint) {
        (false, None) => return Ok(url.to_owned()),
        (false, Some(_)) => return Err(("endpoint", "applies only to an s3:// URL")),
        (true, None) => return Err(("endpoint", "is required for an s3:// URL")),
        (true, Some(endpoint)) => endpoint.trim_end_matches('/'),
    };
    let host = endpoint
        .strip_prefix("https://")
        .or(endpoint.strip_prefix("http://"));
    if !host.is_some_and(|it| consists_of(it, ".-_:[]")) {
        return Err((
            "endpoint",
            "must be https://HOST or http://HOST, with an optional port",
        ));
    }
    Ok(format!("{endpoint}/{path}"))
}
