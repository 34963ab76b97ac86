//! The roles that manual edits, overrides and confirmations need.

use kelson_model::access::Role;
use kelson_model::declared::{RESERVED_KINDS, is_for_reconciler, source_name};
use kelson_model::feature::Feature;
use kelson_model::namespace::{NAMESPACE, declared_namespace};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override, SetOverride};
use kelson_model::reason::HoldReason;
use kelson_model::request::{Confirm, SetField};
use kelson_model::route::RouteSpec;

use super::set_field::set_at;
use crate::access_scope::AccessScope;
use crate::state::State;

pub(super) fn for_edit(state: &State, set: &SetField) -> (Role, AccessScope) {
    // The reconciler's objects define what sources are permitted to do.
    if is_for_reconciler(&set.object.kind) || needs_cluster_admin(state, set) {
        return (Role::Admin, AccessScope::ClusterWide);
    }
    // A namespace's quota is set by the administrator of its parent.
    if set.object.kind == NAMESPACE {
        let parent = declared_namespace(&set.object).and_then(|namespace| namespace.parent());
        return (Role::Admin, AccessScope::for_namespace(parent.as_ref()));
    }
    (Role::Operator, AccessScope::for_object(&set.object))
}

/// Whether only an administrator of the whole cluster may make an edit.
fn needs_cluster_admin(state: &State, set: &SetField) -> bool {
    match set.object.kind.as_str() {
        // A reservation withholds capacity from the whole cluster.
        NAMESPACE => touches(state, set, "/reservations"),
        // Removing the signers would bypass the signature requirement.
        "Framework" => touches(state, set, "/certified"),
        // Hosts are shared by the whole cluster.
        _ if state.is_route(&set.object) => {
            touches(state, set, "/hosts") || needs_route_grant(state, set)
        }
        // A store's location needs a grant.
        _ => state.serves_backup_store(&set.object),
    }
}

/// Whether a manual edit affects the part of the specification at the JSON pointer `part`.
fn touches(state: &State, set: &SetField, part: &str) -> bool {
    if set.is_revert() {
        let object = state.objects.get(&set.object);
        return object.is_some_and(|it| it.spec.pointer(part) != it.accepted_spec().pointer(part));
    }
    let path = set.path.strip_prefix("/spec");
    path.is_some_and(|path| path.starts_with(part))
}

/// Whether an edit gives a Route a TCP port or an authentication URL for which a tenant's source
/// would need a grant.
fn needs_route_grant(state: &State, set: &SetField) -> bool {
    let gains = || {
        let (object, namespace) = (state.objects.get(&set.object)?, &set.object.namespace);
        let mut edited = object.spec.value();
        set_at(&mut edited, set.path.strip_prefix("/spec")?, &set.value)?;
        let before = RouteSpec::from_spec(&object.spec).unwrap_or_default();
        let after = RouteSpec::from_spec(&edited.into()).ok()?;
        let [old, new] = [&before, &after].map(|it| it.foreign_auth_urls(namespace));
        Some(
            before.claims() != after.claims()
                || new.iter().any(|url| old.iter().all(|it| it.1 != url.1)),
        )
    };
    state.has(Feature::ExtendedRoutes) && gains() == Some(true)
}

pub(super) fn for_override(state: &State, set: &SetOverride) -> (Role, AccessScope) {
    match &set.order {
        // Only a reconciler extends a promotion without a record of it.
        _ if set.automatic.is_some() => (Role::Admin, AccessScope::ClusterWide),
        Order::Suspend(Some(object)) if !RESERVED_KINDS.contains(&&*object.kind) => {
            (Role::Operator, AccessScope::In(object.namespace.clone()))
        }
        // A pin can name any commit in the repository, including an unreviewed one.
        Order::Pin(revision) if !set.lifts && !state.has_applied(&set.source, revision) => {
            (Role::Admin, AccessScope::ClusterWide)
        }
        Order::Suspend(None) | Order::Pin(_) => operator_of(state, &set.source),
        Order::Suspend(Some(_)) | Order::Promote(_) | Order::Approve(_) => {
            (Role::Operator, AccessScope::ClusterWide)
        }
    }
}

/// A team confirms the effects of its own rollback. Other holds are gates that a cluster-wide
/// operator controls.
pub(super) fn for_confirmation(state: &State, confirm: &Confirm) -> (Role, AccessScope) {
    let is_rollback = state.sources.get(&confirm.source).is_some_and(|source| {
        let is_pinned =
            source.overrides.iter().filter(|it| it.by_team).any(
                |it| matches!(&it.order, Order::Pin(to) if source.observed.as_ref() == Some(to)),
            );
        is_pinned
            && source.holds.iter().any(|it| {
                (matches!(it.reason, HoldReason::PruneGuard | HoldReason::PruneConfirm)
                    || it.reason == HoldReason::Destructive
                        && state.has(Feature::TeamConfirmations))
                    && !it
                        .objects
                        .iter()
                        .any(|key| has_binding_override(state, key))
                    && it
                        .digest
                        .as_ref()
                        .is_some_and(|it| it.to_string() == confirm.hold)
            })
    });
    match is_rollback {
        true => operator_of(state, &confirm.source),
        false => (Role::Operator, AccessScope::ClusterWide),
    }
}

/// Whether deleting or changing this object could discard a cluster-wide operator's override.
fn has_binding_override(state: &State, key: &ObjectKey) -> bool {
    let source = state.sources.get(&source_name(key));
    let parent = state.parent_source(&source_name(key));
    let inherited = parent.iter().flat_map(|it| &it.overrides);
    let inherited = inherited.filter(|it| it.order == Order::Suspend(None));
    let own = source.iter().flat_map(|it| &it.overrides);
    own.chain(inherited).any(Override::binds_team)
}

fn operator_of(state: &State, source: &str) -> (Role, AccessScope) {
    (
        Role::Operator,
        AccessScope::for_namespace(state.operator_namespace(source).as_ref()),
    )
}
