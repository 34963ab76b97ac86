//! Sets the share of agents that may be lost at once. Above it, tasks are not automatically marked
//! lost.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::{Refusal, ResetLossLimit, SetLossLimit};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(SetLossLimit { percent });
impl Form for ResetLossLimit {
    fn put(&self, _: &mut Writer) {}
    fn take(_: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {})
    }
}

impl ClientCommand for SetLossLimit {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} %", self.percent))
    }
}

impl ClientCommand for ResetLossLimit {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some("default".to_owned())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &SetLossLimit,
) -> Result<Reply, Refusal> {
    if command.percent > 100 {
        return Err(refusal(
            Code::BadShare,
            format!("{}% is not a valid loss limit", command.percent),
            "use a percentage from 0 to 100",
        ));
    }
    state.set_loss_limit(Some(command.percent));
    state.push_event(context.event(
        "LossLimitSet",
        None,
        format!(
            "up to {}% of the agents may be lost at once and have their tasks replaced",
            command.percent
        ),
    ));
    Ok(context.done(None))
}

pub(crate) fn reset(state: &mut State, context: &Context, _: &ResetLossLimit) -> Reply {
    state.set_loss_limit(None);
    let message = "the loss limit is removed: a mass failure is healed at a limited rate";
    state.push_event(context.event("LossLimitSet", None, message.to_owned()));
    context.done(None)
}
