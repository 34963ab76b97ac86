//! The source's side of a move between clusters.
//!
//! *Flow*: `offer`, `start` the copy, `pause` the CronJobs if one is running, `stop` the tasks, and
//! `release`. `abort` ends the move at any time before that, and lets the tasks start again.
//!
//! *Guarantees*: from `stop` on, no task of the Environment starts and no revision is applied, so
//! the final copy is never stale. It is released only without a live task, to a target that has all
//! of this move's volumes. No step deletes data.

use kelson_model::cluster_move::{Arrival, Departure, DeparturePhase, Link, MoveFailure};
use kelson_model::declared::POLICY;
use kelson_model::id::{Index, Revision};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::ownership::{ClusterRole, Confirmation, Ownership};
use kelson_model::route::ROUTE;
use kelson_model::task::StopReason;
use kelson_model::text;

use super::objects::remove_object;
use super::order_stop;
use super::ownership::{settled, undeploy};
use crate::context::Context;
use crate::state::State;

/// Maximum number of moves that are offered or in progress.
pub(crate) const MAX_OFFERED: usize = 32;
/// Maximum number of them that copy at once.
pub(crate) const MAX_COPYING: usize = 4;

/// The numbers of active moves, and of those that are past their offer.
pub(crate) fn count_departures(state: &State) -> (usize, usize) {
    let all = state
        .sources
        .values()
        .filter_map(|it| it.ownership.as_ref()?.departure.as_ref());
    let active = Vec::from_iter(all.filter(|it| it.is_active()));
    let copying = active
        .iter()
        .filter(|it| it.phase != DeparturePhase::Offered);
    (active.len(), copying.count())
}

/// An Environment's ownership, and its move if that has this ID and can still be aborted.
fn find(state: &State, source: &str, id: Index) -> Option<(Ownership, Departure)> {
    let ownership = state.ownership(source)?;
    let departure = ownership
        .departure
        .as_ref()
        .filter(|it| it.id == id && it.is_active())?;
    Some((ownership.clone(), departure.clone()))
}

fn put(state: &mut State, source: &str, mut ownership: Ownership, departure: Departure) {
    ownership.departure = Some(departure);
    state.put_ownership(source, ownership);
}

/// Begins a move to the cluster that the Environment names.
pub(crate) fn offer(state: &mut State, context: &Context, source: &str, to: &str) -> Option<()> {
    let ownership = settled(state, context.index, source);
    let is_due = ownership.role == ClusterRole::Leaving
        && ownership.departure.is_none()
        && state.declared_cluster(source).as_deref() == Some(to)
        && state.departure_obstacle(source).is_none()
        && count_departures(state).0 < MAX_OFFERED;
    let departure = is_due.then(|| Departure {
        id: context.index,
        to: to.to_owned(),
        phase: DeparturePhase::Offered,
        volumes: state.moving_labels(source),
        link: None,
        progress: (0, 0),
        revision: None,
        notes: Vec::new(),
        is_paused: false,
        schedules: Vec::new(),
    })?;
    put(state, source, ownership, departure);
    let message = format!("{source} begins to move to \"{to}\"");
    state.push_event(context.event("MoveStarted", None, message));
    Some(())
}

/// Begins the copy, once the target has placed the volumes.
pub(crate) fn start(state: &mut State, source: &str, id: Index) -> Option<()> {
    let (ownership, mut departure) = find(state, source, id)?;
    if departure.phase == DeparturePhase::Offered && count_departures(state).1 < MAX_COPYING {
        departure.phase = DeparturePhase::Copying;
        put(state, source, ownership, departure);
    }
    Some(())
}

/// Publishes the senders.
pub(crate) fn connect(state: &mut State, source: &str, id: Index, link: &Link) -> Option<()> {
    let (ownership, mut departure) = find(state, source, id)?;
    departure.link = Some(link.clone());
    put(state, source, ownership, departure);
    Some(())
}

/// Records how much has been copied.
pub(crate) fn report(state: &mut State, source: &str, id: Index, bytes: (u64, u64)) -> Option<()> {
    let (ownership, mut departure) = find(state, source, id)?;
    departure.progress = bytes;
    put(state, source, ownership, departure);
    Some(())
}

/// Pauses or resumes the schedules of the CronJobs during the copy.
pub(crate) fn pause(state: &mut State, source: &str, id: Index, is_paused: bool) -> Option<()> {
    let (ownership, mut departure) = find(state, source, id)?;
    if departure.phase == DeparturePhase::Copying {
        departure.is_paused = is_paused;
        put(state, source, ownership, departure);
    }
    Some(())
}

/// Stops all tasks, if the Environment still runs the revision for which the target is ready, and
/// none of its CronJobs is running.
pub(crate) fn stop(
    state: &mut State,
    context: &Context,
    source: &str,
    (id, revision): (Index, &Revision),
) -> Option<()> {
    let (ownership, mut departure) = find(state, source, id)?;
    if departure.phase != DeparturePhase::Copying
        || state.running_revision(source) != Some(revision)
        || state.departure_failure(source, &departure).is_some()
        || state.unconfirmed_rerun(source, |_| false).is_some()
        || state.running_cron_job(source).is_some()
    {
        return None;
    }
    (departure.is_paused, departure.schedules) = (false, state.schedules_of(source));
    (departure.phase, departure.revision) = (DeparturePhase::Stopping, Some(revision.clone()));
    put(state, source, ownership, departure);
    for task in Vec::from_iter(state.live_tasks_of_source(source).map(|it| it.id())) {
        order_stop(state, context, task, StopReason::Drained);
    }
    Some(())
}

/// Whether the target's record allows a release.
pub(crate) fn may_release(
    state: &State,
    source: &str,
    departure: &Departure,
    arrival: &Arrival,
) -> bool {
    let received = arrival.volumes.iter().map(|it| it.0);
    departure.phase == DeparturePhase::Stopping
        && arrival.is_prepared
        && (arrival.id, Some(arrival.from.as_str())) == (departure.id, state.own_cluster())
        && received.eq(departure.volumes.iter().map(|it| it.id))
        && state.live_tasks_of_source(source).next().is_none()
        && state.departure_failure(source, departure).is_none()
}

/// Hands the Environment over. Its Routes stay to be forwarded, and so do the objects that
/// restrict its namespaces.
pub(crate) fn release(
    state: &mut State,
    context: &Context,
    source: &str,
    arrival: &Arrival,
) -> Option<()> {
    let (ownership, mut departure) = find(state, source, arrival.id)?;
    may_release(state, source, &departure, arrival).then_some(())?;
    let keys = state.objects_of_source(source).map(|it| it.key.clone());
    let (kept, removed): (Vec<ObjectKey>, Vec<ObjectKey>) =
        keys.partition(|it| [ROUTE, NAMESPACE, POLICY].contains(&it.kind.as_str()));
    let to = departure.to.clone();
    let message = format!("{source} has moved to \"{to}\"; its volumes here are kept as orphans");
    undeploy(state, context, source, &removed, &message);
    // The removal has put the schedulers' notes on the volumes.
    let volumes = departure
        .volumes
        .iter()
        .filter_map(|it| state.volumes.get(&it.id));
    departure.notes = volumes
        .filter_map(|it| Some((it.id, it.note.as_ref()?.to_vec())))
        .collect();
    (departure.phase, departure.link) = (DeparturePhase::Released, None);
    let released = Ownership {
        since: context.index,
        epoch: ownership.epoch,
        candidates: vec![to],
        forward_to: (!kept.is_empty()).then(Vec::new),
        ..Ownership::default()
    };
    put(state, source, released, departure);
    Some(())
}

/// The failure that follows an Environment's earlier ones.
pub(super) fn next_failure(ownership: &Ownership, context: &Context, why: &str) -> MoveFailure {
    MoveFailure {
        count: ownership
            .failure
            .as_ref()
            .map_or(1, |it| it.count.saturating_add(1)),
        at: context.wall,
        message: text::message(why),
    }
}

/// Ends a move that is not released.
pub(crate) fn abort(
    state: &mut State,
    context: &Context,
    source: &str,
    (id, why): (Index, &str),
) -> Option<()> {
    let (mut ownership, departure) = find(state, source, id)?;
    ownership.failure = Some(next_failure(&ownership, context, why));
    ownership.departure = None;
    state.put_ownership(source, ownership);
    let to = departure.to;
    let message = format!("{source} has not moved to \"{to}\", and runs here: {why}");
    state.push_event(context.event("MoveAborted", None, message));
    Some(())
}

/// Removes what a moved Environment has left, once a user has confirmed that.
pub(crate) fn end_forwarding(
    state: &mut State,
    context: &Context,
    source: &str,
    since: Index,
) -> Option<()> {
    let record = state.sources.get(source)?;
    let mut ownership = state.ownership(source)?.clone();
    if ownership.since != since || !record.is_confirmed(Confirmation::EndForwarding) {
        return None;
    }
    ownership.forward_to.take()?;
    for key in Vec::from_iter(state.objects_of_source(source).map(|it| it.key.clone())) {
        remove_object(state, context, &key);
    }
    state.put_ownership(source, ownership);
    Some(())
}
