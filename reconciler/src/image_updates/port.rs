//! What the image updater of one repository needs from the leader.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use kelson_model::declared::Verify;
use kelson_model::id::{Digest, Revision};
use kelson_model::image_pins::{ImageQuery, RegistryFailure};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::task_security::KeyRule;
use kelson_reconciler_core::manifest::ImageReference;

use crate::remote::{AccessIdentity, RemoteError};
use crate::source::SourceError;

/// The result of a request to a registry.
pub type RegistryAnswer<'a, T> = BoxFuture<'a, Result<T, RegistryFailure>>;

/// The cluster, as seen from one repository.
pub trait ImageUpdatePort: Send + Sync + 'static {
    /// The workloads that are deployed from the repository's branch and have one of these images.
    fn users(&self, names: &BTreeSet<&str>) -> Vec<ImageUser>;

    /// How the repository may be written to now.
    ///
    /// # Errors
    /// It may not.
    fn write_access(&self) -> Result<WriteAccess, Blocked>;

    /// The tags in the repository of an image.
    fn tags<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Vec<String>>;

    /// The digest that a tag names now.
    fn resolve<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Digest>;

    /// Checks that an image, named by digest, has a signature for each rule.
    fn verify<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        rules: &'a [KeyRule],
    ) -> RegistryAnswer<'a, Digest>;

    /// Has the repository fetched without waiting for its interval.
    fn request_fetch(&self) -> BoxFuture<'_, ()>;

    /// Replaces the warnings in the status of the repository's source.
    fn report(&self, warnings: Vec<Fault>);
}

/// A workload with a tracked image. A registry is asked only on behalf of one, and with its
/// credentials, so `track` gives a repository no access that its manifests lack.
#[derive(Debug, Clone)]
pub struct ImageUser {
    /// The workload.
    pub object: ObjectKey,
    /// The overlay that its source deploys; `None` for the plain manifests.
    pub overlay: Option<String>,
    /// The revision that its source has applied.
    pub applied: Option<Revision>,
    /// The image's name, with the workload's pull secret.
    pub query: ImageQuery,
    /// The signatures that its namespace requires.
    pub key_rules: Vec<KeyRule>,
    /// The versions of its retained generations, oldest first. The last one runs.
    pub versions: Vec<ImageReference>,
}

/// The settings of the source that provides a repository.
#[derive(Debug, Clone)]
pub struct WriteAccess {
    /// The identity with which it is fetched.
    pub identity: AccessIdentity,
    /// The signatures that it requires of commits.
    pub verify: Verify,
    /// The revision that it has applied.
    pub applied: Option<Revision>,
}

/// Why an image is not updated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// Completes "the image is not updated: …".
    pub reason: String,
    /// What to do about it.
    pub hint: String,
}

impl Blocked {
    /// Takes the reason and the hint.
    pub fn new(reason: impl ToString, hint: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
            hint: hint.to_string(),
        }
    }
}

impl From<RemoteError> for Blocked {
    fn from(error: RemoteError) -> Self {
        Self::new(&error, error.hint())
    }
}

impl From<SourceError> for Blocked {
    fn from(error: SourceError) -> Self {
        Self::new(error, "it is retried; check `kelson source`")
    }
}
