//! Stages one part of a revision's objects. They have no effect until the revision is accepted.

use std::sync::Arc;

use imbl::Vector;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::{Refusal, Stage};
use kelson_model::spec::Spec;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::Staged;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(Stage { source as Name, revision, part, objects, prune });

impl ClientCommand for Stage {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        None
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &Stage,
) -> Result<Reply, Refusal> {
    if state.tenancy(&command.source).is_none() {
        let message = format!("the source {} is no longer declared", command.source);
        return Err(refusal(Code::StalePlan, message, "refresh and retry"));
    }
    let before = state
        .staged
        .get(&command.source)
        .filter(|staged| staged.revision == command.revision && command.part > 0);
    let mut staged = match before {
        Some(staged) => Staged::clone(staged),
        None => Staged {
            revision: command.revision.clone(),
            parts: 0,
            objects: Vector::new(),
            prune: Vector::new(),
        },
    };
    if staged.parts != command.part {
        let message = format!(
            "received part {} of revision {}, but expected part {}",
            command.part,
            command.revision.short(),
            staged.parts
        );
        return Err(refusal(
            Code::NotStaged,
            message,
            "stage the revision again from part 0",
        ));
    }
    let set = staged.objects.len() + command.objects.len();
    let pruned = staged.prune.len() + command.prune.len();
    if set.max(pruned) > Stage::MAX_OBJECTS {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!(
                "a revision can apply at most {} objects and remove as many",
                Stage::MAX_OBJECTS
            ),
            "split the change into several commits",
        ));
    }
    for desired in &command.objects {
        let depth = desired.spec.depth();
        if depth > Spec::MAX_DEPTH {
            return Err(refusal(
                Code::RequestLimitExceeded,
                format!(
                    "{} is nested {depth} deep; the limit is {}",
                    desired.key,
                    Spec::MAX_DEPTH
                ),
                "reduce the nesting",
            ));
        }
        state.check_blobs(&desired.key, &desired.spec)?;
    }
    staged.parts += 1;
    staged
        .objects
        .extend(command.objects.iter().cloned().map(Arc::new));
    staged.prune.extend(command.prune.iter().cloned());
    state.put_staged(&command.source, staged);
    Ok(context.done(None))
}
