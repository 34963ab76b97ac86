//! The tag lookups and downloads of the reconciler, for `kelson plan` and `kelson set`.

use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_images::Registries;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::image_pins::{
    Delay, ImageQuery, PrefetchStatus, Resolution, ResolveRequest, SecretFiles,
};
use kelson_model::object::Namespace;
use kelson_model::spec::Spec;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};
use tokio::time::timeout;

use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::handle::kernel::Kernel;
use crate::images::tags_of;
use crate::security::tenant_limit::TenantLimit;

static LOOKUPS: TenantLimit = TenantLimit::new(8);
static PREFETCHES: TenantLimit = TenantLimit::new(8);

/// How long a request waits for downloads; below the client's timeout.
const LONG_POLL: Duration = Duration::from_secs(60);
const PREFETCH_DEADLINE: Duration = Duration::from_secs(1800);

/// Has the agents of a workload download what the specification in the body needs.
pub(crate) async fn prefetch(
    Shared(kernel): Shared<Kernel>,
    params: QueryParams,
    body: Bytes,
) -> HttpResult {
    let key = params.object(&params.state(&kernel).await?)?.key.clone();
    if key.kind == "Framework" {
        return Err(HttpError::bad_request(
            "a Framework has no images or artifacts",
        ));
    }
    let spec: serde_json::Value =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let downloading = async move {
        let permit = PREFETCHES
            .for_namespace(&key.namespace)
            .acquire_owned()
            .await;
        // It outlives the request, so that the next poll does not restart a large layer.
        let job = tokio::spawn(timeout(PREFETCH_DEADLINE, async move {
            let (_permit, spec) = (permit, Spec::from(spec));
            kernel
                .prefetch(&key, &spec, &SecretFiles::new(), &|_| ())
                .await
        }));
        job.await
            .map_err(Delay::transient)?
            .map_err(Delay::transient)?
    };
    match timeout(LONG_POLL, downloading).await {
        Ok(Ok(())) => reply(PrefetchStatus { done: true }),
        Ok(Err(delay)) => Err(HttpError::new(
            StatusCode::CONFLICT,
            Code::DownloadFailed,
            delay.message,
            "nothing was changed; `kelson set --no-pull` skips the download",
        )),
        Err(_) => reply(PrefetchStatus { done: false }),
    }
}

pub(crate) async fn resolve(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
    body: Bytes,
) -> HttpResult {
    let namespace = params
        .namespace()?
        .unwrap_or_else(Namespace::default_namespace);
    let request =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    reply(resolve_as(&kernel, &who, &namespace, request).await)
}

/// Resolves a tag as far as the caller's role allows, and verifies any required signature.
pub(crate) async fn resolve_as(
    kernel: &Kernel,
    who: &Requester,
    namespace: &Namespace,
    ResolveRequest { query, files }: ResolveRequest,
) -> Resolution {
    let is_operator = kernel
        .allow(who, &[Role::Operator], &AccessScope::In(namespace.clone()))
        .is_ok();
    // Otherwise a reader could probe any address from the leader.
    if !is_operator && !is_in_use(&kernel.state(), namespace, &query) {
        return Resolution::Unresolved(Delay::transient(format!(
            "image \"{}\" is resolved after the commit: only an operator can try a new registry or pull secret",
            query.image
        )));
    }
    let _permit = LOOKUPS.for_namespace(namespace).acquire_owned().await;
    let mut resolved = kernel.resolve_image(namespace, &query, &files).await;
    let rules = kernel.key_rules(namespace);
    if let Ok(digest) = &resolved
        && !rules.is_empty()
    {
        let tagged = query.image.split('@').next().unwrap_or_default();
        let image = format!("{tagged}@{digest}");
        let query = ImageQuery { image, ..query };
        resolved = kernel.verify_image(namespace, &query, &files, &rules).await;
    }
    resolved.map_or_else(|it| Resolution::Unresolved(it.delay), Resolution::Digest)
}

/// Whether an object of the namespace already uses this registry, with the same secret.
fn is_in_use(state: &State, namespace: &Namespace, query: &ImageQuery) -> bool {
    let objects = state
        .objects
        .values()
        .filter(|it| it.key.namespace == *namespace);
    let mut tags = objects.flat_map(|it| tags_of(state, &it.key, &it.spec));
    let registry = Registries::registry_of(&query.image);
    tags.any(|it| {
        it.query.secret == query.secret && Registries::registry_of(&it.query.image) == registry
    })
}
