//! Records what the leader has learned from other clusters. A step that does not apply any more has
//! no effect.

use kelson_model::cluster_move::{Arrival, Departure, Link, LinkEnd};
use kelson_model::declared::{self, ENVIRONMENT};
use kelson_model::id::{Index, Revision};
use kelson_model::ownership::Observation;

use crate::context::Context;
use crate::lifecycle::arrival::{self, Admission};
use crate::lifecycle::departure;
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
    /// Advances a move.
    Move(MoveStep),
}

/// A step of a move between clusters. The source's steps name the ID of its departure, and the
/// target's the log entry that began its arrival.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveStep {
    /// The source begins a move to this cluster.
    Offer(String),
    /// The source begins to copy.
    Start(Index),
    /// The source publishes its senders.
    Connect(Index, Link),
    /// The source has copied these bytes, of that total.
    Report(Index, (u64, u64)),
    /// The source pauses the schedules of its CronJobs, or resumes them.
    Pause(Index, bool),
    /// The source stops its tasks, because the target is ready for this revision.
    Stop(Index, Revision),
    /// The source hands over, because the target has published this record.
    Release(Box<Arrival>),
    /// The source keeps the Environment, for this reason.
    Abort(Index, String),
    /// A former owner, since this entry, removes the objects that remain.
    EndForwarding(Index),
    /// The target creates standby volumes.
    Receive(Box<Admission>),
    /// The target publishes its receivers.
    Listen(Index, Vec<LinkEnd>),
    /// The target has received the final pass of every volume.
    Prepare(Index),
    /// The target takes over, because a source with this epoch has published this record.
    Activate(Box<Departure>, u64),
    /// The target gives up, for this reason.
    Reject(Index, String),
    /// The target gives up, because the source, asked after this entry, has.
    Discard(Index),
}

impl From<MoveStep> for OwnershipStep {
    fn from(step: MoveStep) -> Self {
        Self::Move(step)
    }
}

form!(UpdateOwnership { steps });
variants!(OwnershipStep, "step of ownership" {
    0 = Observe(found), 1 = Claim(answered), 2 = Evict(epoch), 3 = Move(step),
});
variants!(MoveStep, "step of a move" {
    0 = Offer(target), 1 = Start(id), 2 = Connect(id, link), 3 = Report(id, bytes),
    4 = Stop(id, revision), 5 = Release(record), 6 = Abort(id, why), 7 = EndForwarding(since),
    8 = Receive(admission), 9 = Listen(since, ends), 10 = Prepare(since),
    11 = Activate(record, epoch), 12 = Reject(since, why), 13 = Discard(asked),
    14 = Pause(id, is_paused),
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
        OwnershipStep::Move(step) => advance_move(state, context, source, step)?,
    }
    Some(())
}

fn advance_move(state: &mut State, context: &Context, source: &str, step: &MoveStep) -> Option<()> {
    match step {
        MoveStep::Offer(to) => departure::offer(state, context, source, to),
        MoveStep::Start(id) => departure::start(state, source, *id),
        MoveStep::Connect(id, link) => departure::connect(state, source, *id, link),
        MoveStep::Report(id, bytes) => departure::report(state, source, *id, *bytes),
        MoveStep::Pause(id, is_paused) => departure::pause(state, source, *id, *is_paused),
        MoveStep::Stop(id, revision) => departure::stop(state, context, source, (*id, revision)),
        MoveStep::Release(record) => departure::release(state, context, source, record),
        MoveStep::Abort(id, why) => departure::abort(state, context, source, (*id, why.as_str())),
        MoveStep::EndForwarding(since) => departure::end_forwarding(state, context, source, *since),
        MoveStep::Receive(admission) => arrival::receive(state, context, source, admission),
        MoveStep::Listen(since, ends) => {
            arrival::listen(state, context, source, (*since, ends.as_slice()))
        }
        MoveStep::Prepare(since) => arrival::prepare(state, source, *since),
        MoveStep::Activate(record, epoch) => {
            arrival::activate(state, context, source, (&**record, *epoch))
        }
        MoveStep::Reject(since, why) => {
            arrival::reject(state, context, source, (*since, why.as_str()))
        }
        MoveStep::Discard(asked) => arrival::discard(state, context, source, *asked),
    }
}
