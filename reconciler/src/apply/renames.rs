//! Converts the kernel's refusal of a rename into file errors. Only the kernel knows which names
//! still have volumes, so a plan cannot predict it.

use kelson_model::code::Code;
use kelson_model::object::DesiredObject;
use kelson_model::request::Refusal;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{LoadedCommit, LoadedObject, diagnostic_at};
use kelson_reconciler_core::observed::Observed;
use kelson_reconciler_core::plan::Plan;

/// An error for each rename in a plan that was refused because of one. Only the refusal's message
/// identifies which.
///
/// Returns none if the revision has hooks. They run for the desired state, which differs with and
/// without the rename, so each attempt would run them twice more.
pub(crate) fn refused_renames(
    refusal: &Refusal,
    plan: &Plan,
    loaded: &LoadedCommit,
    observed: &Observed,
) -> Vec<Fault> {
    let mut lifecycles = loaded.objects.iter().map(|it| &it.desired.lifecycle);
    if refusal.code != Code::VolumeOwned || lifecycles.any(|it| it.hook.is_some()) {
        return Vec::new();
    }
    let is_renamed = |it: &&DesiredObject| {
        let former = it.lifecycle.previous_key(&it.key);
        let former = former.filter(|former| former.namespace == it.key.namespace);
        former.is_some_and(|former| observed.contains_key(&former))
            && !observed.contains_key(&it.key)
    };
    let renamed = plan.to_stage(loaded).filter(is_renamed);
    let renamed: Vec<&LoadedObject> = renamed.filter_map(|it| loaded.object(&it.key)).collect();
    let message = match renamed.len() {
        1 => refusal.message.clone(),
        count => format!("{count} renames wait together: {}", refusal.message),
    };
    let fault = |object: &LoadedObject| {
        let (message, hint) = (message.clone(), refusal.hint.clone());
        diagnostic_at(object, "/metadata/name", Code::VolumeOwned, message, hint)
    };
    renamed.into_iter().map(fault).collect()
}
