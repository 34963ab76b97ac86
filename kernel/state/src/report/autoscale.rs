//! Reports the count and condition of an autoscaled workload.

use kelson_model::autoscale::AutoscaleStatus;
use kelson_model::view::Explanation;

use super::wording::line;
use crate::object::Object;
use crate::state::State;

pub(super) fn status(state: &State, object: &Object) -> Option<AutoscaleStatus> {
    let scale = object.scale.as_ref()?;
    Some(AutoscaleStatus {
        min: scale.policy.min,
        max: scale.policy.max,
        count: scale.count,
        since: state.wall_at(scale.since),
        last_decision: scale.last.clone(),
        condition: scale.condition.clone(),
    })
}

pub(super) fn explain_condition(object: &Object) -> Option<Explanation> {
    let condition = object.scale.as_ref()?.condition.as_ref()?;
    Some(line(&condition.reason, condition.message.clone()))
}
