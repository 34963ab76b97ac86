//! Warns when the count field of an autoscaled workload changes in vain.

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::model::Plan;
use crate::manifest::{Kinds, LoadedCommit, diagnostic_at, sort_and_truncate};
use crate::observed::Observed;

/// The warnings about the plan's changes to autoscaled workloads.
pub fn autoscale_warnings(
    plan: &Plan,
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
) -> Vec<Fault> {
    let warnings = plan.all_steps().filter_map(|step| {
        let key = &step.object;
        let live = observed
            .get(key)
            .filter(|it| kinds.is_autoscaled(&key.kind, &it.spec))?;
        let (object, pointer) = (loaded.object(key)?, kinds.count_pointer(&key.kind)?);
        let count = object.desired.spec.pointer(pointer)?;
        let field = format!("spec{}", pointer.replace('/', "."));
        let is_autoscaled = kinds.is_autoscaled(&key.kind, &object.desired.spec);
        if !is_autoscaled || live.spec.pointer(pointer)? == count {
            return None;
        }
        let message = format!("{key} is autoscaled, so changing {field} has no effect");
        let hint = "change spec.autoscale.min or spec.autoscale.max instead".to_owned();
        let place = format!("/spec{pointer}");
        Some(diagnostic_at(
            object,
            &place,
            Code::SuspiciousValue,
            message,
            hint,
        ))
    });
    sort_and_truncate(warnings.collect())
}
