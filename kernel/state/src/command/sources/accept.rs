//! Switches a source to a staged revision. Objects, inventory and revision change atomically.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{ApprovalMode, Tenancy, declares_source};
use kelson_model::drift;
use kelson_model::feature::Feature;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Digest;
use kelson_model::object::{DesiredObject, ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;
use kelson_model::reason::HoldReason;
use kelson_model::release::CommitRef;
use kelson_model::request::{Accept, Refusal};
use kelson_model::source::{Pruned, Release, SourceRecord};
use kelson_model::time::WallTime;

use super::branch_volumes::{
    branch_instances, check_branch_namespace, check_branch_volumes, delete_branch_volumes,
};
use super::report_source::with_source_prefix;
use super::set_override::expire_overrides;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::compat;
use crate::context::Context;
use crate::lifecycle::{
    check_source_count, delete_unused_frameworks, deletion_blocker, remove_object, rename,
    set_object, transfer_object,
};
use crate::record::Staged;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(Accept {
    source as Name, revision, previous, parts, prune, objects, going, released, hands,
    consent since 2, transfers since 2, unfinished since 5,
});

impl ClientCommand for Accept {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} {}", self.source, self.revision))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &Accept,
) -> Result<Reply, Refusal> {
    expire_overrides(state, context, &command.source);
    let source = state
        .sources
        .get(&command.source)
        .map(|record| SourceRecord::clone(record))
        .unwrap_or_default();
    if source.applied != command.previous {
        let applied = source
            .applied
            .as_ref()
            .map_or("nothing", |revision| revision.short());
        return Err(refusal(
            Code::StalePlan,
            format!("the plan was made against another revision; {applied} is applied now"),
            "plan again",
        ));
    }
    let is_released = |digest: &Digest| {
        source
            .released
            .iter()
            .any(|release| release.digest == *digest)
            || source.is_approved(digest, context.wall)
    };
    if !command.released.iter().all(is_released) {
        return Err(refusal(
            Code::StalePlan,
            "the plan relies on a confirmation that has expired",
            "plan again",
        ));
    }
    let staged = match state.staged.get(&command.source) {
        // Anything staged belongs to another revision or was abandoned.
        _ if command.parts == 0 => Arc::new(Staged {
            revision: command.revision.clone(),
            parts: 0,
            objects: imbl::Vector::new(),
            prune: imbl::Vector::new(),
        }),
        Some(staged) if staged.revision == command.revision && staged.parts == command.parts => {
            staged.clone()
        }
        Some(_) | None => {
            let message = format!(
                "revision {} is not staged in {} parts",
                command.revision.short(),
                command.parts
            );
            return Err(refusal(
                Code::NotStaged,
                message,
                "stage the revision again from part 0",
            ));
        }
    };
    let announced = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    if staged.objects.len() != announced(command.objects)
        || staged.prune.len() != announced(command.going)
    {
        let message = format!(
            "{} objects and {} removals are staged, but {} and {} were expected",
            staged.objects.len(),
            staged.prune.len(),
            command.objects,
            command.going
        );
        return Err(refusal(
            Code::NotStaged,
            message,
            "stage the revision again from part 0",
        ));
    }
    let removals = || staged.prune.iter().chain(&command.prune);
    let tenancy = check_permissions(state, command, &staged)?;
    let objects = staged.objects.iter().map(Arc::as_ref);
    check_branch_volumes(state, &command.source, objects)?;
    check_overrides(state, context, command, &source, &staged)?;
    let set = staged.objects.iter().map(|desired| &desired.key);
    let seen = command.hands.as_ref();
    if seen.is_some_and(|seen| *seen != manual_edits_digest(state, set.chain(removals()))) {
        return Err(refusal(
            Code::StalePlan,
            "an object in the plan was changed manually after the plan was made",
            "plan again",
        ));
    }
    let is_new = source.applied.as_ref() != Some(&command.revision);
    // After a suspension, the applied revision may contain changes that an object has never had.
    let is_revert = |it: &Arc<DesiredObject>| {
        let object = state.objects.get(&it.key);
        let edits = object.and_then(|object| object.by_hand.as_ref());
        let rollback = object.and_then(|object| object.rollback.as_ref());
        let accepted = edits.map(|edits| rollback.map_or(&edits.accepted, |it| &it.rejected));
        accepted.is_some_and(|spec| it.lifecycle.preserve_ignored(&it.spec, spec) == *spec)
    };
    let only_reverts = staged.objects.iter().all(is_revert) && removals().next().is_none();
    let outcome = match !is_new && only_reverts {
        true => Outcome::Restored,
        false => Outcome::Applied,
    };
    let mut changes = Vec::new();
    for desired in &staged.objects {
        changes.extend(rename(state, context, &command.source, desired)?);
    }
    let touched = staged.objects.iter().map(|it| &it.key).chain(removals());
    let replaced =
        Vec::from_iter(touched.map(|key| (key.clone(), state.objects.get(key).cloned())));
    let unfinished = command.unfinished.as_ref();
    let unfinished = unfinished.filter(|_| state.has(Feature::UnfinishedRevisions));
    let widened = unfinished.map_or(0, |it| announced(it.widened));
    let first_widened = staged.objects.len().saturating_sub(widened);
    for (at, desired) in staged.objects.iter().enumerate() {
        state.check_blobs(&desired.key, &desired.spec)?;
        let kept = (at >= first_widened).then(|| state.objects.get(&desired.key)?.revision.clone());
        let kept = kept.flatten();
        let from = (
            command.source.as_str(),
            kept.as_ref().or(Some(&command.revision)),
        );
        changes.extend(set_object(state, context, from, desired));
    }
    // The search visits every source, and only a removal can be a transfer.
    let new_owners = match removals().next() {
        Some(_) => state.transfer_targets(&command.source),
        None => BTreeMap::new(),
    };
    if removals()
        .filter(|key| new_owners.contains_key(key))
        .count()
        < announced(command.transfers)
    {
        return Err(stale(
            "the plan adopts an object that another source no longer declares".to_owned(),
        ));
    }
    let branches = branch_instances(state, removals());
    let mut auto_pruned = 0_u32;
    for key in removals() {
        if let Some(new_owner) = new_owners.get(key) {
            changes.extend(transfer_object(state, context, key, new_owner));
        } else if let Some(objection) = tenancy.key_denial(key) {
            return Err(permission_denied(objection));
        } else if let Some((policy, change)) = remove_object(state, context, key) {
            auto_pruned += u32::from(policy == PrunePolicy::Auto);
            changes.push(change);
        }
    }
    delete_branch_volumes(state, context, branches)?;
    if staged
        .objects
        .iter()
        .any(|it| declares_source(&it.key.kind))
    {
        check_source_count(state)?;
    }
    state.check_routes(staged.objects.iter().map(|it| &it.key), &tenancy)?;
    state.check_backup_stores(staged.objects.iter().map(|it| &it.key), &tenancy)?;
    state.check_aliases(staged.objects.iter().map(|it| &it.key))?;
    delete_unused_frameworks(state);
    for key in removals() {
        if let Some(reason) = deletion_blocker(state, key) {
            let message = format!("framework {} stays: {reason}", key.name);
            state.push_event(context.event("FrameworkHeld", Some(key), message));
        }
    }
    state.drop_staged(&command.source);
    let message = format!(
        "revision {} accepted: {} applied, {} removed",
        command.revision.short(),
        staged.objects.len(),
        removals()
            .filter(|key| !new_owners.contains_key(key))
            .count()
    );
    let blamed = changes.iter().filter_map(|it| it.commit.as_ref());
    let message = match blamed.min_by_key(|it| it.author != context.principal.actor) {
        Some(CommitRef { revision, author }) if *revision != command.revision => {
            format!("{message}, with {} by {author}", revision.short())
        }
        Some(_) | None => message,
    };
    // The recorded health describes the previous objects, not changed ones.
    let is_same = !is_new && (changes.is_empty() || outcome == Outcome::Restored);
    if is_new || !changes.is_empty() {
        let (name, revision) = (&command.source, Some(&command.revision));
        let row = context.history_row(name, revision, outcome, &message);
        let mut released = command.released.iter();
        let plan = released.find(|it| source.has_approval(it, context.wall));
        state.push_history(Happening {
            changes,
            plan: plan.cloned(),
            ..row
        });
    }
    if is_new {
        state.push_event(context.event(
            "RevisionAccepted",
            None,
            with_source_prefix(&command.source, message),
        ));
    }
    let accepted = Some(command.revision.clone());
    // Writing the objects may have ended a rollback.
    let written = state.sources.get(&command.source);
    let source = written.map_or(source, |it| SourceRecord::clone(it));
    // A confirmation covers one hold. The same revision may be held again later.
    let (used, released): (Vec<Release>, Vec<Release>) = source
        .released
        .iter()
        .cloned()
        .partition(|release| command.released.contains(&release.digest));
    let is_confirmed = used.iter().any(|it| it.reason == HoldReason::PruneGuard);
    let pruned = if is_confirmed {
        // A user has reviewed the past and pending deletions, so the count restarts.
        Vec::new()
    } else {
        count_pruned(source.pruned.clone(), auto_pruned, context.wall)
    };
    let mut overrides = source.overrides.clone();
    overrides
        .retain(|it| !matches!(&it.order, Order::Approve(plan) if command.released.contains(plan)));
    let has_confirmed = |is: fn(&HoldReason) -> bool| used.iter().any(|it| is(&it.reason));
    // At a pinned or promoted revision, a new selection is held until it is confirmed.
    let takes_selection = source.selection.is_none()
        || source.pin(context.wall).is_none()
        || has_confirmed(HoldReason::is_destructive);
    let takes_selection = compat::takes_selection(state.cluster_version, is_new, is_confirmed)
        .unwrap_or(takes_selection);
    let selection = match takes_selection {
        true => state.selection(&command.source),
        false => source.selection.clone(),
    };
    let mut baselines = source.baselines.clone();
    let follows_branch = is_new && source.pinned(context.wall).is_none();
    (baselines.history).take_if(|_| follows_branch || has_confirmed(HoldReason::is_history));
    (baselines.changes).take_if(|_| has_confirmed(HoldReason::is_destructive));
    let source = SourceRecord {
        name: command.source.clone(),
        ..source
    };
    state.put_source(SourceRecord {
        unfinished: unfinished
            .map(|it| &it.revisions)
            .or(source.unfinished.as_ref())
            .cloned(),
        selection,
        baselines,
        soak: state.stored_soak(&source),
        overrides,
        fate: source.fate.filter(|_| is_same),
        consent: command.consent.clone(),
        released,
        held_deletion: source.held_deletion.clone().filter(|_| !is_confirmed),
        pruned,
        applied: accepted,
        held: None,
        holds: Vec::new(),
        ..source
    });
    state.track_accepted(
        context,
        (&command.source, &command.revision),
        is_new,
        replaced,
    );
    Ok(context.done(None))
}

fn stale(message: String) -> Refusal {
    refusal(Code::StalePlan, message, "plan again")
}

fn permission_denied(objection: String) -> Refusal {
    let hint = "extend `spec.may` in the source's declaration";
    refusal(Code::BeyondRights, objection, hint)
}

/// Checks that the source may apply these objects and touches none that another source owns.
/// Returns its permissions, which a pruned object needs only if it is deleted rather than
/// transferred.
fn check_permissions(state: &State, command: &Accept, staged: &Staged) -> Result<Tenancy, Refusal> {
    let source = &command.source;
    let Some(tenancy) = state.tenancy(source) else {
        return Err(stale(format!("the source {source} is no longer declared")));
    };
    let denial = tenancy.orphan_denial();
    if let Some(why) = denial.or_else(|| state.deployment_denial(source)) {
        return Err(stale(why));
    }
    for desired in &staged.objects {
        let before = state.objects.get(&desired.key).map(|it| it.accepted_spec());
        let kept = before.map(|before| desired.lifecycle.preserve_ignored(&desired.spec, before));
        if let Some(objection) =
            tenancy.object_denial(&desired.key, kept.as_ref().unwrap_or(&desired.spec))
        {
            return Err(permission_denied(objection));
        }
        check_branch_namespace(state, desired)?;
        let objection = tenancy.instance_denial(&desired.key, &desired.spec);
        if let Some(objection) = objection.filter(|_| state.has(Feature::Fleets)) {
            return Err(permission_denied(objection));
        }
    }
    let others = |key: &ObjectKey| {
        let object = state.objects.get(key)?;
        (object.source.as_ref()? != source).then_some(object)
    };
    let set = staged.objects.iter().filter_map(|it| others(&it.key));
    let taken = set.filter(|it| !it.is_removed && !state.is_orphan(it));
    let removals = staged.prune.iter().chain(&command.prune);
    match taken.chain(removals.filter_map(others)).next() {
        Some(object) => Err(refusal(
            Code::StalePlan,
            format!("{} belongs to another source", object.key),
            "only the source that owns an object can change or remove it",
        )),
        None => Ok(tenancy),
    }
}

/// An override applies from its entry on, even to a plan made earlier.
fn check_overrides(
    state: &State,
    context: &Context,
    command: &Accept,
    record: &SourceRecord,
    staged: &Staged,
) -> Result<(), Refusal> {
    let set = staged.objects.iter().map(|it| &it.key);
    let touched = || set.clone().chain(&staged.prune).chain(&command.prune);
    let suspending = record
        .active_overrides(context.wall)
        .find(|it| match &it.order {
            Order::Suspend(None) => true,
            Order::Suspend(Some(object)) => {
                let is_moved = |it: &Arc<DesiredObject>| {
                    it.lifecycle.previous_key(&it.key).as_ref() == Some(object)
                };
                let exists = state.objects.contains_key(object);
                touched().any(|key| key == object) || exists && staged.objects.iter().any(is_moved)
            }
            Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => false,
        });
    let parent = || state.parent_source(&command.source);
    let inherited = || record.inherited_suspension(parent()?, context.wall);
    if let Some(suspending) = suspending.or_else(inherited) {
        return Err(stale(suspending.to_string()));
    }
    if record.landed() == Some(&command.revision) && record.pinned(context.wall).is_none() {
        return Ok(());
    }
    let is_applied = record.applied.as_ref() == Some(&command.revision);
    match record.pin(context.wall) {
        Some((pinned, by)) if *pinned != command.revision && !is_applied => {
            return Err(stale(by.to_string()));
        }
        // Pinning a revision approves it.
        Some((pinned, by)) if *pinned == command.revision && matches!(by.order, Order::Pin(_)) => {
            return Ok(());
        }
        Some(_) | None => {}
    }
    let declaration = state.declaration(&command.source);
    let is_manual = declaration.is_some_and(|it| it.approve == ApprovalMode::Manual);
    let approves = |plan: &Digest| record.has_approval(plan, context.wall);
    let needs_no_approval = (command.consent.is_none() || command.consent == record.consent)
        && (is_applied || command.consent.is_some() || touched().next().is_none());
    if is_manual && !needs_no_approval && !command.released.iter().any(approves) {
        return Err(stale("the plan has not been approved".to_owned()));
    }
    Ok(())
}

/// A digest of the manual edits to these objects.
fn manual_edits_digest<'a>(state: &State, keys: impl Iterator<Item = &'a ObjectKey>) -> Digest {
    let known = keys.filter_map(|key| state.objects.get_key_value(key));
    let changed = known.filter(|(_, object)| object.by_hand.is_some() && !object.is_removed);
    drift::manual_changes_digest(changed.map(|(key, object)| (key, object.generation)))
}

/// Adds a revision's deletions to the prune guard's history.
fn count_pruned(mut pruned: Vec<Pruned>, objects: u32, at: WallTime) -> Vec<Pruned> {
    if objects > 0 {
        pruned.push(Pruned { at, objects });
    }
    if pruned.len() > SourceRecord::MAX_PRUNE_RECORDS {
        // Merge the two oldest under the newer timestamp, so that they count for too long rather
        // than too briefly.
        let oldest = pruned.remove(0);
        if let Some(next) = pruned.first_mut() {
            next.objects = next.objects.saturating_add(oldest.objects);
        }
    }
    pruned
}
