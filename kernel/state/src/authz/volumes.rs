//! The roles that changes of volumes need.

use kelson_model::id::VolumeId;
use kelson_model::object::ObjectKey;
use kelson_model::volume_transfer::ChangeVolumes;

use super::{AccessScope, Role};
use crate::state::State;

pub(super) fn operator_of(state: &State, volume: VolumeId) -> (Role, AccessScope) {
    let namespace = state.volumes.get(&volume).map(|it| &it.object.namespace);
    (Role::Operator, AccessScope::for_namespace(namespace))
}

pub(super) fn required_role(state: &State, change: &ChangeVolumes) -> (Role, AccessScope) {
    let operator = |it: &ObjectKey| (Role::Operator, AccessScope::In(it.namespace.clone()));
    match change {
        ChangeVolumes::Move(it) => operator_of(state, it.volume),
        ChangeVolumes::Cancel(volume) | ChangeVolumes::Revert(volume) => {
            operator_of(state, *volume)
        }
        ChangeVolumes::StartEmpty(object) => operator(object),
        ChangeVolumes::Restore(it) if it.from == it.object.namespace => operator(&it.object),
        // It gives one tenant's data to another.
        ChangeVolumes::Restore(_) => (Role::Admin, AccessScope::ClusterWide),
    }
}
