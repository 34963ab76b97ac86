//! Connects the reconciler to its member's registry client and agent sessions.

use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use kelson_kernel::Kernel;
use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery, SecretFiles};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;
use kelson_reconciler::{ImagePort, OnProgress};

pub(super) struct MemberImages(pub(super) Kernel);

impl ImagePort for MemberImages {
    fn resolve<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        files: &'a SecretFiles,
    ) -> BoxFuture<'a, Result<Digest, Delay>> {
        let resolving = self.0.resolve_image(namespace, query, files);
        Box::pin(resolving.map_err(|it| it.delay))
    }

    fn verify<'a>(
        &'a self,
        namespace: &'a Namespace,
        query: &'a ImageQuery,
        files: &'a SecretFiles,
        rules: &'a [KeyRule],
    ) -> BoxFuture<'a, Result<Digest, Delay>> {
        let verifying = self.0.verify_image(namespace, query, files, rules);
        Box::pin(verifying.map_err(|it| it.delay))
    }

    fn prefetch<'a>(
        &'a self,
        key: &'a ObjectKey,
        spec: &'a Spec,
        files: &'a SecretFiles,
        progress: OnProgress<'a>,
    ) -> BoxFuture<'a, Result<(), Delay>> {
        Box::pin(self.0.prefetch(key, spec, files, progress))
    }
}
