//! Warns when a plan lowers a quota below current usage, because no step shows the consequences.

use kelson_model::code::Code;
use kelson_model::namespace::{NamespaceSpec, declared_namespace, describe_amount};
use kelson_model::source::Fault;
use kelson_model::view::NamespaceView;

use super::model::Plan;
use crate::manifest::{LoadedCommit, diagnostic_at, sort_and_truncate};

const HINT: &str = "running tasks continue, but no task starts there, not even a replacement, \
    until usage is below the limit";
const ENFORCED: &str = "tasks there will be evicted (`enforceLimit`), lowest priority first and \
    within disruption budgets";

/// Warns of each namespace whose usage exceeds a limit that the plan lowers or enforces.
pub fn lowered_limits(
    plan: &Plan,
    loaded: &LoadedCommit,
    namespaces: &[NamespaceView],
) -> Vec<Fault> {
    let warnings = plan.all_steps().filter_map(|step| {
        let namespace = declared_namespace(&step.object)?;
        let now = namespaces.iter().find(|it| it.name == namespace)?;
        let object = loaded.object(&step.object)?;
        let spec = NamespaceSpec::from_spec(&object.desired.spec).ok()?;
        let (resource, limit) = spec.limit.iter().find(|(resource, limit)| {
            let is_lower = now.limit.get(resource).is_none_or(|had| *limit < had);
            (is_lower || spec.enforce_limit) && *limit < now.used.amount_of(resource)
        })?;
        let used = describe_amount(resource, now.used.amount_of(resource));
        let limit = describe_amount(resource, limit);
        let message = format!("namespace {namespace} uses {used}, and would be limited to {limit}");
        let hint = if spec.enforce_limit { ENFORCED } else { HINT };
        let (place, hint) = (format!("/spec/limit/{resource}"), hint.to_owned());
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
