//! Renames that the kernel refuses. Only it knows under which names volumes are left, so that no
//! plan foretells this; afterwards it is a fault of a file like any other.

use kelson_model::code::Code;
use kelson_model::object::DesiredObject;
use kelson_model::request::Refusal;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{Loaded, LoadedObject, fault_at};
use kelson_reconciler_core::observed::Observed;
use kelson_reconciler_core::plan::Plan;

/// A fault for each rename of a plan, where it was refused for one: which, only the words say.
///
/// None where the revision has hooks. They run for what is asked, which is one thing with the
/// rename and another without: each try would run them twice more.
pub(crate) fn refused_renames(
    refusal: &Refusal,
    plan: &Plan,
    loaded: &Loaded,
    observed: &Observed,
) -> Vec<Fault> {
    let mut lifecycles = loaded.objects.iter().map(|it| &it.desired.lifecycle);
    if refusal.code != Code::VolumeOwned || lifecycles.any(|it| it.hook.is_some()) {
        return Vec::new();
    }
    let is_renamed = |it: &&DesiredObject| {
        let former = it.lifecycle.former(&it.key);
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
        fault_at(object, "/metadata/name", Code::VolumeOwned, message, hint)
    };
    renamed.into_iter().map(fault).collect()
}
