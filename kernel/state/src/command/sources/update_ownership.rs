//! Records what the leader has learned from other clusters. A step that does not apply any more has
//! no effect.

use kelson_model::declared::{self, ENVIRONMENT};
use kelson_model::id::Index;
use kelson_model::ownership::Observation;

use crate::context::Context;
use crate::lifecycle::ownership::{claim, evict, observe};
use crate::reply::Reply;
use crate::state::State;

/// Takes one step for each of some Environments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateOwnership {
    /// The steps, each with the name of its source.
    pub steps: Vec<(String, OwnershipStep)>,
}

/// A change of this cluster's part in an Environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnershipStep {
    /// Takes the role that its declaration gives, and stores these findings.
    Observe(Box<Observation>),
    /// Becomes the owner. These clusters, asked after these entries, neither own nor claim it.
    Claim(Vec<(String, Index)>),
    /// Stops running it, because the cluster that it names owns it with this epoch.
    Evict(u64),
}

form!(UpdateOwnership { steps });
variants!(OwnershipStep, "step of ownership" {
    0 = Observe(found), 1 = Claim(answered), 2 = Evict(epoch),
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &UpdateOwnership) -> Reply {
    for (source, step) in &command.steps {
        advance(state, context, source, step);
    }
    context.done(None)
}

fn advance(state: &mut State, context: &Context, source: &str, step: &OwnershipStep) -> Option<()> {
    declared::source_key(source)
        .filter(|key| key.kind == ENVIRONMENT && state.objects.contains_key(key))?;
    if state.ownership(source).is_none() {
        state.declared_cluster(source)?;
    }
    match step {
        OwnershipStep::Observe(found) => observe(state, context, source, found),
        OwnershipStep::Claim(answered) => claim(state, context, source, answered)?,
        OwnershipStep::Evict(epoch) => evict(state, context, source, *epoch)?,
    }
    Some(())
}
