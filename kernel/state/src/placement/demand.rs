//! Resolves a demand to the task template that it may launch.

use std::sync::Arc;

use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, SeatId};

use super::shared_volumes::with_shared_volumes;
use super::volumes::with_volumes;
use crate::object::Object;
use crate::state::State;

/// Whether a launch for this demand could be accepted. Only then does it get offers.
pub fn may_launch(state: &State, seat: &SeatId, demand: &Demand) -> bool {
    state.object_of(demand.workload).is_some_and(|object| {
        let generation = object.generation_of(demand.generation);
        let template =
            generation.and_then(|it| it.templates.get(usize::try_from(demand.template).ok()?));
        !object.is_removed
            && template.is_none_or(|it| state.violations(&object.key.namespace, it).is_empty())
            && state
                .explain_unenforceable(object, demand.generation, demand.template)
                .is_none()
            && object.quarantined_generation() != demand.generation
            && state.is_of_seat(&object.key, seat)
            && !is_pinned_to_frozen_slot(state, object, demand)
    })
}

/// The template of a demand, including the disk for volumes yet to be created. `None` if it no
/// longer exists.
pub fn demanded_template(state: &State, demand: &Demand) -> Option<Arc<TaskTemplate>> {
    let object = state.object_of(demand.workload)?;
    let generation = object.generation_of(demand.generation)?;
    let place = usize::try_from(demand.template).ok()?;
    let template = generation.templates.get(place)?;
    let owners = state.policy_owners(
        object,
        demand.template,
        *generation.template_ids.get(place)?,
    );
    let template = state.with_policy_placement(
        object,
        with_volumes(state, object, demand, template),
        &owners,
    );
    Some(with_shared_volumes(state, object, demand, template))
}

/// A scheduler may ask to restart one task of a frozen slot beside another that is still stopping.
/// An Environment that has stopped for a move gets no offers at all.
fn is_pinned_to_frozen_slot(state: &State, object: &Object, demand: &Demand) -> bool {
    state.is_stopped_for_move(&object.key)
        || demand.agent.is_some()
            && state.transferred_slots(&object.key).any(|slot| {
                let mut tasks = state.live_tasks_of(demand.workload);
                state.is_frozen(&object.key, slot)
                    && tasks.any(|it| it.slot() == slot && Some(it.agent()) == demand.agent)
            })
}
