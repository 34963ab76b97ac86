//! Warns when the count field of an autoscaled workload takes effect again, or changes in vain.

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
        let (message, hint) = if !kinds.is_autoscaled(&key.kind, &object.desired.spec) {
            (
                format!(
                    "{key} is no longer autoscaled: its count becomes {count}, whatever its load"
                ),
                format!(
                    "set {field} to the count that it needs; `kelson status` shows the current one"
                ),
            )
        } else if live.spec.pointer(pointer)? != count {
            (
                format!("{key} is autoscaled, so changing {field} has no effect"),
                "change spec.autoscale.min or spec.autoscale.max instead".to_owned(),
            )
        } else {
            return None;
        };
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
