//! Skips a workload that makes its scheduler fail, so that the others proceed.
//!
//! The scheduler still sees the workload's rows, so its tasks and state remain, but not its
//! specification.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, SkipWorkload};

use super::isolate_workload;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::Seat;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// How many workloads of one seat may be skipped at a time.
const MAX_PER_SEAT: usize = 100;

form!(SkipWorkload { object, skips });

impl ClientCommand for SkipWorkload {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} skips={}", self.object, self.skips))
    }

    fn changed_objects<'a>(&'a self, _: &'a State) -> Vec<&'a ObjectKey> {
        vec![&self.object]
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SkipWorkload,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let object = state.objects.get(key).filter(|it| !it.is_removed);
    let seat = state.seat_of(key).and_then(|seat| state.seats.get(&seat));
    let workload = object.and_then(|object| Some((object.workload?, object.generation)));
    let Some((seat, (workload, generation))) = seat.zip(workload) else {
        let message = format!("there is no {key} that a scheduler handles");
        return Err(refusal(Code::NoSuchObject, message, "see `kelson status`"));
    };
    let mut seat = Seat::clone(seat);
    let others = seat.skipped.iter().filter(|(other, _)| {
        let object = state.object_of(**other);
        **other != workload && object.is_some_and(|it| state.is_skipped(&seat.id, it))
    });
    seat.skipped = others.map(|(id, generation)| (*id, *generation)).collect();
    if command.skips && seat.skipped.len() >= MAX_PER_SEAT {
        let message = format!(
            "the limit of {MAX_PER_SEAT} skipped workloads in {} is reached",
            seat.id
        );
        let hint = "fix the scheduler, or roll back to a working component";
        return Err(refusal(Code::UnsettableField, message, hint));
    }
    let (reason, message) = if command.skips {
        seat.skipped.insert(workload, generation);
        (
            "Skipped",
            format!("{} told the scheduler to skip {key}", context.principal),
        )
    } else {
        ("Unskipped", format!("{key} is scheduled again"))
    };
    state.push_edit(context, key, None, &message);
    state.push_event(context.event(reason, Some(key), message));
    let id = seat.id.clone();
    state.put_seat(seat);
    if !command.skips {
        isolate_workload::release(state, context, &id, workload);
    }
    Ok(context.done(None))
}
