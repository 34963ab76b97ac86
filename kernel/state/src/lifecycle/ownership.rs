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
use kelson_model::object::ObjectKey;
use kelson_model::ownership::{ClusterRole, Observation, Ownership};
use kelson_model::source::SourceRecord;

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
        ownership.observation = Observation::default();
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
    }
    state.put_ownership(source, ownership);
    if remote.is_some_and(|it| !it.deployment.rolled_back.is_empty()) {
        state.withdraw_rolled_back(source);
    }
}

/// Whether a user has confirmed what the leader has last asked about an Environment.
pub(crate) fn is_confirmed(record: &SourceRecord) -> bool {
    let ownership = record.ownership.as_ref();
    let asked = ownership.and_then(|it| it.observation.confirmation.as_ref());
    record.released.iter().any(|it| Some(&it.digest) == asked)
}

/// Makes this cluster the owner. `answered` has the clusters that neither own nor claim the
/// Environment, each with the index that this log had before it was asked.
pub(crate) fn claim(
    state: &mut State,
    context: &Context,
    source: &str,
    answered: &[(String, Index)],
) -> Option<()> {
    let (record, ownership) = (
        state.sources.get(source)?,
        settled(state, context.index, source),
    );
    let has_answered = |name: &String| {
        let mut all = answered.iter();
        all.any(|it| it.0 == *name && it.1 >= ownership.since)
    };
    let is_free = state
        .possible_owners(record)
        .is_some_and(|all| all.iter().all(has_answered))
        && !state.may_have_unknown_owner(record);
    let is_published = ownership.role == ClusterRole::Claiming && ownership.since < context.index;
    let (epoch, message) = match (is_published, is_confirmed(record)) {
        // It supersedes an owner that it has never heard of, too.
        (true, true) => (ownership.epoch.max(1), "this cluster takes it over"),
        (true, false) if is_free => (ownership.epoch, "this cluster deploys it"),
        (true, false) | (false, _) => return None,
    };
    become_owner(state, context, source, epoch.saturating_add(1), message);
    Some(())
}

fn become_owner(state: &mut State, context: &Context, source: &str, epoch: u64, message: &str) {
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

/// Removes the objects of an Environment that also runs in the cluster that it names, if that has a
/// higher `epoch` or a user has confirmed it. Its volumes stay as orphans.
pub(crate) fn evict(state: &mut State, context: &Context, source: &str, epoch: u64) -> Option<()> {
    let (record, ownership) = (
        state.sources.get(source)?,
        settled(state, context.index, source),
    );
    if ownership.role != ClusterRole::Leaving || epoch <= ownership.epoch && !is_confirmed(record) {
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

/// Removes these objects of an Environment, and forgets its revision, health and overrides.
fn undeploy(state: &mut State, context: &Context, source: &str, keys: &[ObjectKey], message: &str) {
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
