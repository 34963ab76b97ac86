//! Deletes the volumes of a branch's instance together with it.
//!
//! *Guarantees*: a branch gets its first object only in a namespace without volumes, and loses
//! volumes only where it has an object. It can therefore neither read nor delete another's. It
//! never changes its namespace.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, Instance, SourceSpec, declares_source, source_name};
use kelson_model::feature::Feature;
use kelson_model::id::VolumeId;
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::request::{DeleteVolume, Refusal};
use kelson_model::volume::VolumeState;

use crate::command::storage::delete_volume;
use crate::context::Context;
use crate::reply::refusal;
use crate::state::State;

/// Whether a source has an object in a namespace.
fn is_present(state: &State, source: &str, namespace: &Namespace) -> bool {
    let mut objects = state.objects.values();
    objects.any(|it| it.key.namespace == *namespace && it.source.as_deref() == Some(source))
}

/// Refuses a declaration that moves the instance of a branch.
pub(super) fn check_branch_namespace(
    state: &State,
    desired: &DesiredObject,
) -> Result<(), Refusal> {
    let key = &desired.key;
    let before = state.objects.get(key).map(|it| it.accepted_spec());
    let is_moved = before
        .filter(|_| state.has(Feature::Fleets))
        .is_some_and(|before| {
            Instance::of(key, before).is_some_and(|it| it.branch().is_some())
                && before.pointer("/namespace") != desired.spec.pointer("/namespace")
        });
    if is_moved {
        let message = format!("{key} is a preview, which cannot change its namespace");
        let hint = "end the preview first, or use another name";
        return Err(refusal(Code::BeyondRights, message, hint));
    }
    Ok(())
}

/// Refuses the first objects of a branch in a namespace that already has volumes.
pub(super) fn check_branch_volumes<'a>(
    state: &State,
    source: &str,
    objects: impl Iterator<Item = &'a DesiredObject>,
) -> Result<(), Refusal> {
    let instance = state.instance(source);
    if instance.is_none_or(|(_, it)| it.branch().is_none()) {
        return Ok(());
    }
    let namespaces: BTreeSet<&Namespace> = objects.map(|it| &it.key.namespace).collect();
    for namespace in namespaces {
        let mut volumes = state.volumes.values();
        if volumes.any(|it| it.object.namespace == *namespace && it.state != VolumeState::Going)
            && !is_present(state, source, namespace)
        {
            let message = format!("the namespace {namespace} has volumes from before this branch");
            let hint = "rename the branch, or delete those volumes";
            return Err(refusal(Code::BeyondRights, message, hint));
        }
    }
    Ok(())
}

/// The instances of branches that these removals can delete, each with its namespace.
pub(super) fn branch_instances<'a>(
    state: &State,
    mut removals: impl Iterator<Item = &'a ObjectKey>,
) -> Vec<(ObjectKey, Namespace)> {
    let may_cascade = |key: &ObjectKey| declares_source(&key.kind);
    if !state.has(Feature::Fleets) || !removals.any(may_cascade) {
        return Vec::new();
    }
    let all = state.objects_of_kind(ENVIRONMENT);
    let instances = all.filter_map(|(key, object)| {
        let spec = Some(object.accepted_spec()).filter(|it| it.text().contains("\"branch\""))?;
        let spec = SourceSpec::from_spec(spec).ok()?;
        spec.instance.as_ref()?.branch()?;
        let namespace = spec.target_namespace()?;
        // Its permissions may have been revoked since.
        let source = source_name(key);
        let is_own = state.tenancy(&source)?.covers(&namespace)
            && state
                .volumes
                .values()
                .any(|it| it.object.namespace == namespace)
            && is_present(state, &source, &namespace);
        is_own.then(|| (key.clone(), namespace))
    });
    instances.collect()
}

/// Deletes the volumes that no object uses any more in the namespaces of the instances that are
/// gone.
pub(super) fn delete_branch_volumes(
    state: &mut State,
    context: &Context,
    mut instances: Vec<(ObjectKey, Namespace)>,
) -> Result<(), Refusal> {
    instances.retain(|(key, _)| !state.objects.contains_key(key));
    for (_, namespace) in instances {
        let unused = state.volumes.values().filter(|volume| {
            let owner = state.objects.get(&volume.object);
            volume.object.namespace == namespace && owner.is_none_or(|it| it.is_removed)
        });
        let unused: Vec<VolumeId> = unused.map(|it| it.id).collect();
        for volume in unused {
            let owned = true;
            delete_volume::apply(state, context, &DeleteVolume { volume, owned })?;
        }
    }
    Ok(())
}
