//! Changes this cluster's role in an Environment.
//!
//! *Flow*: a cluster that an Environment names first publishes its claim, and then reads the other
//! clusters. It becomes the owner if none of them owns or claims it.
//!
//! *Guarantees*: of two clusters that read each other, at most one becomes the owner, even if they
//! see different commits. No change of `cluster` deletes data, and only a user's confirmation
//! overrides an answer that is missing.

use kelson_model::history::{Change, Happening, Outcome};
use kelson_model::id::Index;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::ownership::{ClusterRole, Confirmation, Observation, Ownership};
use kelson_model::source::SourceRecord;

use super::arrival::{drop_arrival, land};
use super::objects::remove_object;
use crate::context::Context;
use crate::state::State;

/// Maximum number of remembered candidates. The oldest are dropped.
const MAX_CANDIDATES: usize = 32;

/// The ownership of an Environment, with the role that its declaration now gives this cluster.
pub(crate) fn settled(state: &State, index: Index, source: &str) -> Ownership {
    let mut ownership = state.ownership(source).cloned().unwrap_or_else(|| {
        let has_deployed = state.has_deployed(source);
        Ownership {
            role: state.due_role(source, has_deployed),
            since: index,
            epoch: u64::from(has_deployed),
            ..Ownership::default()
        }
    });
    let role = state.due_role(source, ownership.role.is_owner());
    if role != ownership.role {
        (ownership.role, ownership.since) = (role, index);
        (ownership.observation, ownership.failure) = (Observation::default(), None);
    }
    let record = state.sources.get(source);
    let applied = record.and_then(|it| it.applied.as_ref());
    if record
        .and_then(|it| it.fate)
        .is_some_and(|it| it.settled == Health::Healthy)
    {
        (ownership.landed, ownership.carried) = (None, Vec::new());
    }
    (ownership.landed).take_if(|landed| applied.is_some_and(|it| *it != *landed));
    if ownership.landed.is_none() {
        ownership.schedules.clear();
    }
    let named = state.declared_cluster(source);
    let named =
        named.filter(|it| role == ClusterRole::Elsewhere && !ownership.candidates.contains(it));
    ownership.candidates.extend(named);
    let surplus = ownership.candidates.len().saturating_sub(MAX_CANDIDATES);
    ownership.candidates.drain(..surplus);
    ownership
}

/// Stores the leader's findings, unless they are about another role.
pub(crate) fn observe(state: &mut State, context: &Context, source: &str, found: &Observation) {
    let mut ownership = settled(state, context.index, source);
    if ownership.since != context.index {
        ownership.observation = found.clone();
    }
    let remote = found.remote.as_ref();
    if let Some(remote) = remote.filter(|_| !ownership.role.is_owner()) {
        ownership.epoch = ownership.epoch.max(remote.epoch);
        if let Some(nodes) = &mut ownership.forward_to {
            nodes.clone_from(&remote.ingresses);
        }
    }
    state.put_ownership(source, ownership);
    if remote.is_some_and(|it| !it.deployment.rolled_back.is_empty()) {
        state.withdraw_rolled_back(source);
    }
}

/// Makes this cluster the owner. `answered` has the clusters that neither own nor claim the
/// Environment, each with the index that this log had before it was asked.
pub(crate) fn claim(
    state: &mut State,
    context: &Context,
    source: &str,
    answered: &[(String, Index)],
) -> Option<()> {
    let record = state.sources.get(source)?.clone();
    let mut ownership = settled(state, context.index, source);
    if ownership.role != ClusterRole::Claiming || ownership.since == context.index {
        return None;
    }
    let has_answered = |name: &String| {
        let mut all = answered.iter();
        all.any(|it| it.0 == *name && it.1 >= ownership.since)
    };
    let required = state.possible_owners(&record);
    let is_free = required.is_some_and(|all| all.iter().all(has_answered))
        && !state.may_have_unknown_owner(&record)
        && ownership.arrival.is_none();
    if is_free {
        let epoch = ownership.epoch.saturating_add(1);
        become_owner(state, context, source, epoch, "this cluster deploys it");
        return Some(());
    }
    let mut ways = [Confirmation::Takeover, Confirmation::SecondCopy].into_iter();
    ways.find(|it| record.is_confirmed(*it))?;
    // A complete copy is better than none, even if the source has run again since.
    let revision = record.outlook.preflight.as_ref().map(|it| &it.revision);
    let complete = ownership
        .arrival
        .take_if(|it| it.is_prepared && revision.is_some() && state.arrival_failure(it).is_none());
    drop_arrival(state, context, &mut ownership);
    // It supersedes an owner that it has never heard of, too.
    let epoch = ownership.epoch.max(1).saturating_add(1);
    become_owner(state, context, source, epoch, "this cluster takes it over");
    land(
        state,
        context,
        source,
        complete.as_ref().zip(revision)?,
        &[],
    )
}

pub(super) fn become_owner(
    state: &mut State,
    context: &Context,
    source: &str,
    epoch: u64,
    message: &str,
) {
    let ownership = Ownership {
        role: state.due_role(source, true),
        since: context.index,
        epoch,
        ..Ownership::default()
    };
    state.put_ownership(source, ownership);
    let message = format!("{source}: {message}");
    state.push_event(context.event("EnvironmentClaimed", None, message));
}

/// Gives up an Environment without moving it: one that has nothing here, or one that also runs in
/// the cluster that it names, if that has a higher `epoch` or a user has confirmed it. Its volumes
/// stay as orphans.
pub(crate) fn evict(state: &mut State, context: &Context, source: &str, epoch: u64) -> Option<()> {
    let (record, ownership) = (
        state.sources.get(source)?,
        settled(state, context.index, source),
    );
    let is_empty = state.running_revision(source).is_none() && !state.has_deployed(source);
    let is_due = is_empty || epoch > ownership.epoch || record.is_confirmed(Confirmation::Evict);
    if ownership.role != ClusterRole::Leaving || ownership.departure.is_some() || !is_due {
        return None;
    }
    let keys = Vec::from_iter(state.objects_of_source(source).map(|it| it.key.clone()));
    let message = format!("{source} runs in another cluster; its volumes here are kept as orphans");
    undeploy(state, context, source, &keys, &message);
    let ownership = Ownership {
        since: context.index,
        epoch: epoch.max(ownership.epoch),
        ..Ownership::default()
    };
    state.put_ownership(source, ownership);
    Some(())
}

/// Ends the moves and the forwarding of an Environment that is about to be removed.
pub(super) fn forget(state: &mut State, context: &Context, source: &str) {
    if let Some(mut ownership) = state.ownership(source).cloned() {
        drop_arrival(state, context, &mut ownership);
        state.put_ownership(source, Ownership::default());
    }
}

/// Removes these objects of an Environment, and forgets its revision, health and overrides.
pub(super) fn undeploy(
    state: &mut State,
    context: &Context,
    source: &str,
    keys: &[ObjectKey],
    message: &str,
) {
    let removed = keys
        .iter()
        .filter_map(|it| remove_object(state, context, it));
    let changes: Vec<Change> = removed.map(|it| it.1).collect();
    let known = state.sources.get(source).cloned().unwrap_or_default();
    state.drop_staged(source);
    state.put_source(SourceRecord {
        name: source.to_owned(),
        branch: known.branch.clone(),
        asked: known.asked,
        ownership: known.ownership.clone(),
        ..SourceRecord::default()
    });
    let row = context.history_row(source, known.applied.as_ref(), Outcome::Removed, message);
    state.push_history(Happening { changes, ..row });
    state.push_event(context.event("EnvironmentReleased", None, message.to_owned()));
}
