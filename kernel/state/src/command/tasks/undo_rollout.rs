//! Returns one workload to an earlier release, until git has a new one.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::history::Operation;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::Override;
use kelson_model::request::Refusal;
use kelson_model::rollback::{RollbackStatus, UndoRollout};
use kelson_model::workload_record::GenerationCause;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::rollback::{UndoTarget, checked_target, mark_restored};
use crate::lifecycle::{changed_fields, grow_volumes};
use crate::object::Object;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(UndoRollout {
    object,
    generation,
    to,
    reason,
    release since 5,
    anyway since 5
});

impl ClientCommand for UndoRollout {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} to generation {}", self.object, self.to))
    }

    fn changed_objects<'a>(&'a self, _: &'a State) -> Vec<&'a ObjectKey> {
        vec![&self.object]
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &UndoRollout,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let Some(before) = state.objects.get(key).cloned() else {
        return Err(refusal(
            Code::NoSuchObject,
            format!("there is no {key}"),
            "see `kelson status`",
        ));
    };
    let running = before.release();
    if command.release != 0 && command.release != running {
        let message = format!("{key} now runs release {running}, not {}", command.release);
        return Err(refusal(Code::StalePlan, message, "plan again"));
    } else if command.release == 0 && before.generation != command.generation {
        let message = format!("{key} has changed since the rollback was planned");
        return Err(refusal(Code::StalePlan, message, "plan again"));
    }
    let target = checked_target(state, &before, UndoTarget::Generation(command.to))?;
    let restores = target.restored_number();
    if state.has(Feature::Releases) && before.is_rolled_back(restores) && !command.anyway {
        return Err(refusal(
            Code::RollbackRefused,
            format!("cannot return {key} to release {restores}: it was rolled back"),
            "add --anyway to run it again",
        ));
    }
    let status = RollbackStatus {
        restores,
        by: context.principal.clone(),
        at: context.wall,
        reason: command.reason.chars().take(Override::MAX_REASON).collect(),
    };
    let message = format!("{key} was {status}");
    let mut object = Object::clone(&before);
    object.restore(target, state.template_reader(key), context, status);
    object.record_origin(state.cluster_version, context, GenerationCause::Rollback);
    mark_restored(state, &mut object, target);
    let generation = object.generation;
    let fields = changed_fields(&before.spec, &object.spec);
    let change = object.change(Operation::Changed, fields);
    state.put_object(object);
    state.check_aliases(std::iter::once(key))?;
    state.push_edit(context, key, Some(change), &message);
    state.push_event(context.event("RolloutUndone", Some(key), message));
    state.touch_shared_volume(key);
    grow_volumes(state, context, key);
    Ok(context.done(Some(generation)))
}
