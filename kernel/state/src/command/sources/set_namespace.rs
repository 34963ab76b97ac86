//! Sets the fair-share weight of a namespace that has no manifest.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::{Refusal, SetNamespace};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(SetNamespace { namespace, weight });

impl ClientCommand for SetNamespace {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        let parent = self.namespace.parent();
        (Role::Admin, AccessScope::for_namespace(parent.as_ref()))
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} weight {}", self.namespace, self.weight))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetNamespace,
) -> Result<Reply, Refusal> {
    if !(1..=1_000_000).contains(&command.weight) {
        return Err(refusal(
            Code::BadWeight,
            format!("{} is not a valid weight", command.weight),
            "a weight is a number from 1 to 1000000",
        ));
    }
    if state.declared(command.namespace.as_str()).is_some() {
        return Err(refusal(
            Code::UnsettableField,
            format!("the weight of {} is set by a manifest", command.namespace),
            "change it in the manifest, or override it with `kelson set Namespace/NAME spec.weight=NUMBER`",
        ));
    }
    state.set_namespace_weight(command.namespace.clone(), command.weight);
    state.push_event(context.event(
        "NamespaceSet",
        None,
        format!("{} weighs {}", command.namespace, command.weight),
    ));
    Ok(context.done(None))
}
