//! Hides the rotation of registry credentials from schedulers, so that none replaces a task.
//!
//! Leaving the digest out would change the hashes that schedulers have stored, and restart tasks
//! at an upgrade. They therefore keep seeing its first value, while agents get the current one.

use kelson_model::feature::Feature;
use kelson_model::secret::SECRET_REF;
use kelson_model::spec::Spec;
use kelson_model::template_reader::TemplateReader;
use serde_json::Value;

/// Gives the pull secrets of `spec` the digests that they have in `previous`. Returns whether that
/// changed any.
pub(crate) fn hide_rotation(spec: &mut Value, previous: &Spec, reader: TemplateReader<'_>) -> bool {
    if !Feature::PullSecretRotation.is_in(reader.version) || !previous.text().contains("pullSecret")
    {
        return false;
    }
    let pointers = |spec: &Value| {
        reader
            .programs(spec)
            .into_iter()
            .map(|it| format!("{it}/run/pullSecret"))
    };
    let previous = previous.value();
    let known: Vec<&Value> = pointers(&previous)
        .filter_map(|it| previous.pointer(&it))
        .collect();
    let mut is_changed = false;
    for pointer in pointers(spec) {
        if let Some(secret) = spec.pointer_mut(&pointer)
            && let Some(&old) = known
                .iter()
                .find(|it| it.get(SECRET_REF) == secret.get(SECRET_REF))
        {
            is_changed |= old != secret;
            secret.clone_from(old);
        }
    }
    is_changed
}
