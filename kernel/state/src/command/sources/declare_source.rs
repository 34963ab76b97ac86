//! Declares a source without a manifest, such as a cluster's first one.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{MANUAL_OWNER, SourceSpec, declares_source};
use kelson_model::object::DesiredObject;
use kelson_model::request::{DeclareSource, Refusal};
use kelson_model::spec::Spec;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::{check_source_count, set_object};
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(DeclareSource { object });

impl ClientCommand for DeclareSource {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.object.key.to_string())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &DeclareSource,
) -> Result<Reply, Refusal> {
    let desired = &command.object;
    let key = &desired.key;
    let fits =
        desired.size() <= DesiredObject::MAX_BYTES && desired.spec.depth() <= Spec::MAX_DEPTH;
    if !fits || !declares_source(&key.kind) || SourceSpec::from_spec(&desired.spec).is_err() {
        let message = format!("{key} declares no source");
        return Err(refusal(
            Code::UnsettableField,
            message,
            "use `kelson source add`",
        ));
    }
    let known = state.objects.get(key).filter(|it| !state.is_orphan(it));
    let owner = known.and_then(|it| it.source.as_deref());
    if let Some(owner) = owner.filter(|owner| *owner != MANUAL_OWNER) {
        let message = format!("{key} is managed by the source {owner}");
        return Err(refusal(
            Code::OwnedBySource,
            message,
            "change it in that source's repository",
        ));
    }
    let change = set_object(state, context, (MANUAL_OWNER, None), desired);
    check_source_count(state)?;
    let generation = change.as_ref().map(|change| change.generation);
    if change.is_some() {
        state.push_edit(
            context,
            key,
            change,
            &format!("{key} was declared manually"),
        );
    }
    Ok(context.done(generation))
}
