//! FinishRestore: releases the workloads that an agent unknown to the snapshot might have run.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::{FinishRestore, Refusal};

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(FinishRestore { object });

impl ClientCommand for FinishRestore {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        let object = self.object.as_ref();
        Some(object.map_or_else(|| "all workloads".to_owned(), ToString::to_string))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &FinishRestore,
) -> Result<Reply, Refusal> {
    let workload_of = |key| {
        state
            .objects
            .get(key)
            .and_then(|it| it.workload)
            .ok_or_else(|| {
                refusal(
                    Code::NoSuchObject,
                    format!("there is no workload {key}"),
                    "see `kelson status`",
                )
            })
    };
    match command.object.as_ref().map(workload_of).transpose()? {
        Some(workload) => state.release_unaccounted(workload),
        None => state.finish_restore(),
    }
    Ok(context.done(None))
}
