//! The target's side of a move between clusters.
//!
//! *Flow*: `receive` creates standby volumes, `prepare` records that they are complete, and
//! `activate` makes them current once the source has released the Environment.
//!
//! *Guarantees*: until then no revision is applied, and no task mounts them. Once prepared, they
//! are discarded only if the source has dropped the move. Volumes that they replace are kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::cluster_move::{Arrival, Departure, DeparturePhase, Link, LinkEnd};
use kelson_model::id::{AgentId, Index, Revision, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override};
use kelson_model::ownership::{ClusterRole, Ownership};
use kelson_model::resources::Resources;
use kelson_model::source::SourceRecord;
use kelson_model::volume::{VolumeLabel, VolumeRole, VolumeState};

use super::departure::next_failure;
use super::free_disk_on;
use super::ownership::{become_owner, settled};
use super::transfers::delete;
use crate::context::Context;
use crate::record::Volume;
use crate::state::State;

/// A move that the target accepts, with the place of each volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The ID of the source's departure.
    pub id: Index,
    /// The source's name.
    pub from: String,
    /// The source's volumes, in their order, each with its agent here.
    pub volumes: Vec<(VolumeLabel, AgentId)>,
    /// What their tasks will need on those agents.
    pub needs: Vec<(AgentId, Resources)>,
}

form!(Admission { id, from as Name, volumes, needs });

/// Why an Environment may not have an object of this key here.
pub(crate) fn key_obstacle(state: &State, source: &str, key: &ObjectKey) -> Option<String> {
    let Some(tenancy) = state.tenancy(source) else {
        return Some(format!("it does not declare {source}"));
    };
    let taken = state
        .objects
        .get(key)
        .and_then(|it| match it.source.as_deref() {
            _ if it.is_removed => Some(format!("an earlier {key} is still stopping")),
            Some(owner) if owner == source => None,
            Some(_) | None => Some(format!("it already has a {key} of another source")),
        });
    taken.or_else(|| tenancy.key_denial(key))
}

/// Creates the standby volumes of a move.
pub(crate) fn receive(
    state: &mut State,
    context: &Context,
    source: &str,
    admission: &Admission,
) -> Option<()> {
    let mut ownership = settled(state, context.index, source);
    let fits = |(label, agent): &(VolumeLabel, AgentId)| {
        let there = admission.volumes.iter().filter(|it| it.1 == *agent);
        let size = there.fold(0_u64, |sum, it| sum.saturating_add(it.0.size.0));
        state.is_agent_ready(*agent)
            && size <= free_disk_on(state, *agent, &label.object.namespace).0
            && key_obstacle(state, source, &label.object).is_none()
    };
    if ownership.role != ClusterRole::Claiming
        || ownership.arrival.is_some()
        || admission.volumes.len() > Departure::MAX_VOLUMES
        || !admission.volumes.iter().all(fits)
    {
        return None;
    }
    let mut volumes = Vec::new();
    for (label, agent) in &admission.volumes {
        let id = state.next_volume();
        state.put_volume(Volume {
            id,
            role: VolumeRole::Standby,
            ..Volume::new(label.clone(), *agent, context.wall)
        });
        volumes.push((label.id, id));
    }
    // Whatever it has released before has an owner, or that could not offer it.
    ownership.departure = None;
    ownership.arrival = Some(Arrival {
        id: admission.id,
        from: admission.from.clone(),
        since: context.index,
        volumes,
        needs: admission.needs.clone(),
        link: None,
        is_prepared: false,
    });
    state.put_ownership(source, ownership);
    let message = format!("{source} begins to move here from \"{}\"", admission.from);
    state.push_event(context.event("MoveStarted", None, message));
    Some(())
}

/// Changes the arrival that began at the entry `since`, unless it is prepared.
fn update(
    state: &mut State,
    source: &str,
    since: Index,
    change: impl FnOnce(&mut Arrival),
) -> Option<()> {
    let mut ownership = state.ownership(source)?.clone();
    let arrival = ownership.arrival.as_mut();
    change(arrival.filter(|it| it.since == since && !it.is_prepared)?);
    state.put_ownership(source, ownership);
    Some(())
}

/// Publishes the receivers of a new attempt.
pub(crate) fn listen(
    state: &mut State,
    context: &Context,
    source: &str,
    (since, ends): (Index, &[LinkEnd]),
) -> Option<()> {
    let link = Link {
        attempt: context.index,
        ends: ends.to_vec(),
    };
    update(state, source, since, |it| it.link = Some(link))
}

/// Records that every volume has received its final pass.
pub(crate) fn prepare(state: &mut State, source: &str, since: Index) -> Option<()> {
    let arrival = state.ownership(source)?.arrival.as_ref()?;
    state.arrival_failure(arrival).is_none().then_some(())?;
    update(state, source, since, |it| {
        (it.is_prepared, it.link) = (true, None)
    })
}

/// Deletes the standby volumes of an Environment's arrival, if it has one.
pub(super) fn drop_arrival(state: &mut State, context: &Context, ownership: &mut Ownership) {
    for (_, id) in ownership
        .arrival
        .take()
        .into_iter()
        .flat_map(|it| it.volumes)
    {
        let standby = state
            .volumes
            .get(&id)
            .filter(|it| it.role == VolumeRole::Standby);
        if let Some(mut volume) = standby.map(|it| Volume::clone(it)) {
            volume.orphaned = Some(context.wall);
            delete(state, volume);
        }
    }
}

/// Gives up a move for a reason of the target's own, which it may until it is prepared.
pub(crate) fn reject(
    state: &mut State,
    context: &Context,
    source: &str,
    (since, why): (Index, &str),
) -> Option<()> {
    let mut ownership = state.ownership(source)?.clone();
    (ownership.arrival.as_ref()).filter(|it| it.since == since && !it.is_prepared)?;
    ownership.failure = Some(next_failure(&ownership, context, why));
    drop_arrival(state, context, &mut ownership);
    state.put_ownership(source, ownership);
    let message = format!("{source} has not moved here: {why}");
    state.push_event(context.event("MoveAborted", None, message));
    Some(())
}

/// Gives up a move that the source no longer had when it was asked after the entry `asked`.
pub(crate) fn discard(
    state: &mut State,
    context: &Context,
    source: &str,
    asked: Index,
) -> Option<()> {
    let mut ownership = state.ownership(source)?.clone();
    ownership.arrival.as_ref().filter(|it| it.since <= asked)?;
    drop_arrival(state, context, &mut ownership);
    state.put_ownership(source, ownership);
    Some(())
}

/// Whether the source's record allows an activation.
pub(crate) fn may_activate(state: &State, arrival: &Arrival, departure: &Departure) -> bool {
    arrival.is_prepared
        && departure.phase == DeparturePhase::Released
        && (departure.id, Some(departure.to.as_str())) == (arrival.id, state.own_cluster())
        && state.arrival_failure(arrival).is_none()
}

/// Becomes the owner of an Environment that a source with this `epoch` has released.
pub(crate) fn activate(
    state: &mut State,
    context: &Context,
    source: &str,
    (departure, epoch): (&Departure, u64),
) -> Option<()> {
    let ownership = state.ownership(source)?.clone();
    let arrival = ownership.arrival.as_ref();
    let arrival = arrival.filter(|it| may_activate(state, it, departure))?;
    let revision = departure.revision.as_ref()?;
    let epoch = epoch.max(ownership.epoch).saturating_add(1);
    let message = format!("it has moved here from \"{}\"", arrival.from);
    become_owner(state, context, source, epoch, &message);
    land(
        state,
        context,
        source,
        (arrival, revision),
        &departure.notes,
    )?;
    let mut landed = state.ownership(source)?.clone();
    landed.schedules.clone_from(&departure.schedules);
    state.put_ownership(source, landed);
    Some(())
}

/// Turns the standby volumes of a new owner into orphans that its objects will adopt, and selects
/// the revision that creates those.
pub(super) fn land(
    state: &mut State,
    context: &Context,
    source: &str,
    (arrival, revision): (&Arrival, &Revision),
    notes: &[(VolumeId, Vec<u8>)],
) -> Option<()> {
    let standby =
        |it: &(VolumeId, VolumeId)| Some((it.0, Volume::clone(state.volumes.get(&it.1)?)));
    let new = Vec::from_iter(arrival.volumes.iter().filter_map(standby));
    let keys = BTreeSet::from_iter(new.iter().map(|it| &it.1.object));
    let old = keys.into_iter().flat_map(|it| state.volumes_of(it));
    for old in Vec::from_iter(old.map(|it| Volume::clone(it))) {
        state.put_volume(Volume {
            role: VolumeRole::Replaced,
            orphaned: Some(context.wall),
            note: None,
            ports: Default::default(),
            ..old
        });
    }
    for (original, volume) in new {
        let note = notes.iter().find(|it| it.0 == original);
        state.put_volume(Volume {
            state: VolumeState::Ready,
            role: VolumeRole::Current,
            orphaned: Some(context.wall),
            note: note.map(|it| Arc::from(it.1.as_slice())),
            ..volume
        });
    }
    let mut record = SourceRecord::clone(state.sources.get(source)?);
    let ownership = record.ownership.as_mut()?;
    ownership.landed = Some(revision.clone());
    ownership.carried = arrival.volumes.iter().map(|it| it.1).collect();
    // Without it, an earlier version that has soaked could be promoted over this one.
    if state
        .declaration(source)
        .is_some_and(|it| it.after.is_some())
    {
        record
            .overrides
            .retain(|it| !matches!(it.order, Order::Promote(_)));
        record.overrides.push(Override {
            order: Order::Promote(revision.clone()),
            by: context.principal.clone(),
            reason: format!("it ran in {}", arrival.from),
            at: context.wall,
            lasts: None,
            by_team: false,
        });
    }
    state.put_source(record);
    Some(())
}
