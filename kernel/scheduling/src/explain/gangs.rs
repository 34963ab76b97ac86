//! Explains waiting gangs and the capacity held for the demand with precedence.

use kelson_model::resources::Resources;
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;
use kelson_model::view::Explanation;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT};
use kelson_state::State;
use kelson_state::object::Object;
use kelson_state::report::line;

use super::seat_snapshot::SeatSnapshot;
use crate::allocator::{count_on_empty_agents, count_placeable};

/// Reports how much of a gang fits, or which limit blocks it; `None` if it can start. `wanted` is
/// the size of one task.
pub(super) fn explain_gang(
    state: &State,
    demand: &Demand,
    wanted: &Resources,
) -> Option<Explanation> {
    demand.together?;
    let least = demand.min_count();
    let key = &state.object_of(demand.workload)?.key;
    let places = count_placeable(state, &state.seat_of(key)?, demand);
    let total = wanted.times(least.into());
    let why = if least > MAX_TASKS_PER_SEAT {
        format!("the limit is {MAX_TASKS_PER_SEAT} tasks")
    } else if places < least {
        match count_on_empty_agents(state, demand) {
            most if most < least.into() => format!(
                "{places} of {least} fit, and {most} would on empty agents: request fewer or \
                 smaller tasks, or add agents"
            ),
            _ => format!("{places} of {least} fit"),
        }
    } else {
        state
            .exceeded_quota(&key.namespace, &total)?
            .describe("they need")
    };
    let tasks = pluralize(least, "task");
    let message = format!("{tasks} must start together (gang scheduling): {why}");
    Some(line("Gang", message))
}

/// Names the workload for which capacity is held while this object waits.
pub(super) fn explain_precedence(
    state: &State,
    snapshot: &SeatSnapshot,
    object: &Object,
    now: ClusterTime,
) -> Option<Explanation> {
    let (demand, until) = snapshot.precedence.as_ref()?;
    let holder = match state.object_of(demand.workload)? {
        other if other.key == object.key => "it".to_owned(),
        other => format!("{} first", state.display_name(&other.key)),
    };
    let seconds = until.since(now).0.div_ceil(1000);
    let message = format!("freed capacity is reserved for {holder}, for up to {seconds} s more");
    Some(line("RoomHeldBack", message))
}
