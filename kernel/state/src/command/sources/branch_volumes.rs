//! Deletes the volumes of a branch's instance together with it.

use kelson_model::declared::{ENVIRONMENT, SourceSpec, declares_source, source_name};
use kelson_model::feature::Feature;
use kelson_model::id::VolumeId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request::{DeleteVolume, Refusal};

use crate::command::storage::delete_volume;
use crate::context::Context;
use crate::state::State;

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
        let tenancy = state.tenancy(&source_name(key))?;
        tenancy.covers(&namespace).then(|| (key.clone(), namespace))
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
