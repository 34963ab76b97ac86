//! The port to registries and to the caches of agents.

use futures_util::future::BoxFuture;
use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery, SecretFiles};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;

/// Receives the progress of a download, as a sentence.
pub type OnProgress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// Implemented on the leader, which can open pull secrets.
pub trait ImagePort: Send + Sync + 'static {
    /// The digest that a tag names now.
    fn resolve<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        files: &'a SecretFiles,
    ) -> BoxFuture<'a, Result<Digest, Delay>>;

    /// Checks that an image, named by digest, has a signature for each rule. Returns the digest.
    fn verify<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        files: &'a SecretFiles,
        rules: &'a [KeyRule],
    ) -> BoxFuture<'a, Result<Digest, Delay>>;

    /// Downloads what an object needs for `spec`: images and artifacts to the agents that run it,
    /// or a component to the kernel.
    fn prefetch<'a>(
        &'a self,
        key: &'a ObjectKey,
        spec: &'a Spec,
        files: &'a SecretFiles,
        progress: OnProgress<'a>,
    ) -> BoxFuture<'a, Result<(), Delay>>;
}

/// Reaches no registry.
pub(crate) struct Offline;

const OFFLINE: &str = "this reconciler has no access to registries";

impl ImagePort for Offline {
    fn resolve<'a>(
        &'a self,
        _: &'a Namespace,
        _: &'a ImageQuery,
        _: &'a SecretFiles,
    ) -> BoxFuture<'a, Result<Digest, Delay>> {
        Box::pin(async { Err(Delay::failure(OFFLINE)) })
    }

    fn verify<'a>(
        &'a self,
        _: &'a Namespace,
        _: &'a ImageQuery,
        _: &'a SecretFiles,
        _: &'a [KeyRule],
    ) -> BoxFuture<'a, Result<Digest, Delay>> {
        Box::pin(async { Err(Delay::failure(OFFLINE)) })
    }

    fn prefetch<'a>(
        &'a self,
        _: &'a ObjectKey,
        _: &'a Spec,
        _: &'a SecretFiles,
        _: OnProgress<'a>,
    ) -> BoxFuture<'a, Result<(), Delay>> {
        Box::pin(async { Err(Delay::failure(OFFLINE)) })
    }
}
