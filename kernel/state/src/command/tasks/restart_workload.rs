//! RestartWorkload: starts a generation that its scheduler rolls out like any other change. The
//! specification stays the same, so a restart is not drift.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, RestartWorkload};
use kelson_model::workload_record::GenerationCause;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::object::Object;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(RestartWorkload { object });

impl ClientCommand for RestartWorkload {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::for_object(&self.object))
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.to_string())
    }

    fn changed_objects<'a>(&'a self, _: &'a State) -> Vec<&'a ObjectKey> {
        vec![&self.object]
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RestartWorkload,
) -> Result<Reply, Refusal> {
    let key = &command.object;
    let Some(object) = state.objects.get(key).filter(|it| !it.is_removed) else {
        let message = format!("there is no {key}");
        return Err(refusal(Code::NoSuchObject, message, "see `kelson status`"));
    };
    if object
        .history
        .last()
        .is_none_or(|it| it.templates.is_empty())
    {
        let message = format!("cannot restart {key}: it has no task template");
        return Err(refusal(
            Code::RestartRefused,
            message,
            "name a workload, such as a Service",
        ));
    }
    if let Some(violation) = state.explain_violation(object, object.generation) {
        let message = format!("cannot restart {key}: {}", violation.message);
        return Err(refusal(
            Code::RestartRefused,
            message,
            "fix the manifest in git",
        ));
    }
    let mut object = Object::clone(object);
    if object.quarantined_generation() == object.generation {
        // If the good release is the same, only a restart or a secret's new value has failed.
        let good = object.generation_of(object.good_generation);
        let reader = state.template_reader(key);
        if good.is_none_or(|good| !reader.is_same_release(&good.spec, &object.spec)) {
            return Err(refusal(
                Code::RestartRefused,
                format!("cannot restart {key}: its latest change failed and was rolled back"),
                "fix or revert the change in git, or replace single tasks with `kelson stop`",
            ));
        }
        object.quarantine = None;
    }
    object.restart(state.template_reader(key), context.now);
    object.record_origin(state.cluster_version, context, GenerationCause::Restart);
    let generation = object.generation;
    let message = format!(
        "{} restarted {key}: generation {generation}",
        context.principal
    );
    state.push_edit(context, key, None, &message);
    state.push_event(context.event("Restarted", Some(key), message));
    state.put_object(object);
    Ok(context.done(Some(generation)))
}
