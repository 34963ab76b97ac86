//! The roles that overrides and confirmations of a source need.

use kelson_model::access::Role;
use kelson_model::declared::{RESERVED_KINDS, source_name};
use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override, SetOverride};
use kelson_model::reason::HoldReason;
use kelson_model::request::Confirm;

use super::AccessScope;
use crate::state::State;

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
