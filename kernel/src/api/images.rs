//! `POST /v1/images/resolve`: the digest of a tag, as the reconciler would find it.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use kelson_images::Registries;
use kelson_model::access::Role;
use kelson_model::image_pins::{Delay, ImageQuery, Resolution, ResolveRequest};
use kelson_model::object::Namespace;
use kelson_state::State;
use kelson_state::access::{Place, Who};

use super::http::{Answered, Asked, Failure, reply};
use crate::images::tags_of;
use crate::kernel::Kernel;
use crate::tenant_limit::TenantLimit;

static LOOKUPS: TenantLimit = TenantLimit::new(8);

pub(super) async fn resolve(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
    body: Bytes,
) -> Answered {
    let namespace = asked
        .namespace()?
        .unwrap_or_else(Namespace::default_namespace);
    let ResolveRequest { query, files } =
        serde_json::from_slice(&body).map_err(|error| Failure::bad(error.to_string()))?;
    let is_operator = kernel
        .allow(&who, &[Role::Operator], &Place::In(namespace.clone()))
        .is_ok();
    // Otherwise a reader could probe any address from the leader.
    if !is_operator && !is_in_use(&kernel.state(), &namespace, &query) {
        return reply(Resolution::Unresolved(Delay::transient(format!(
            "image \"{}\" is resolved after the commit: only an operator can try a new registry or pull secret",
            query.image
        ))));
    }
    let _turn = LOOKUPS.of(&namespace).acquire_owned().await;
    let resolved = kernel.resolve_image(&namespace, &query, &files).await;
    reply(resolved.map_or_else(Resolution::Unresolved, Resolution::Digest))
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
