//! RecordRouteStatuses: stores the health of Routes, so that watches and releases see it change.

use kelson_model::object::ObjectKey;

use crate::context::Context;
use crate::object::{Object, Status};
use crate::reply::Reply;
use crate::state::State;

/// Sets the status of Routes. A status of an earlier generation is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRouteStatuses {
    /// The Routes whose status has changed.
    pub statuses: Vec<(ObjectKey, Status)>,
}

form!(RecordRouteStatuses { statuses });

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordRouteStatuses) -> Reply {
    for (key, status) in &command.statuses {
        if let Some(object) = state.objects.get(key)
            && state.is_route(key)
            && object.generation == status.generation
        {
            let object = Object {
                status: status.clone(),
                ..Object::clone(object)
            };
            state.put_object(object);
        }
    }
    context.done(None)
}
