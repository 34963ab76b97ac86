//! Converts stored rows when the cluster version is raised.

use kelson_model::feature::Feature;
use kelson_model::template_fields::Field;

use super::frameworks::bind_objects;
use crate::object::Object;
use crate::state::State;

/// Applies the features that were added since the cluster version `before` to the existing rows.
pub(crate) fn migrate(state: &mut State, before: u32) {
    bind_new_fields(state, before);
    if Feature::Releases.is_added(before, state.cluster_version) {
        assign_releases(state);
    }
}

/// Rereads the templates that use fields added after the cluster version `before`. An object that
/// arrives before its framework is accepted without a check of those fields.
fn bind_new_fields(state: &mut State, before: u32) {
    let is_new = |field: &Field| before < field.since && field.since <= state.cluster_version;
    let affected = state.objects.values().filter(|object| {
        let (reader, spec) = (state.template_reader(&object.key), object.spec.value());
        let places = reader.pointers(&spec);
        let starts_autoscaling = Feature::Autoscaling.is_added(before, state.cluster_version)
            && spec.get("autoscale").is_some();
        let declines_copy = Feature::DeclinedImageCopies.is_added(before, state.cluster_version)
            && object.spec.text().contains(r#""copyImage":false"#);
        starts_autoscaling
            || declines_copy
            || places
                .iter()
                .any(|place| reader.used(&spec, place).iter().any(is_new))
    });
    let kinds = affected.map(|object| object.key.kind.clone()).collect();
    bind_objects(state, &kinds);
}

/// Groups the retained generations of every object into releases.
fn assign_releases(state: &mut State) {
    for object in state.objects.clone().values() {
        let mut object = Object::clone(object);
        object.assign_releases(state.template_reader(&object.key));
        state.put_object(object);
    }
}
