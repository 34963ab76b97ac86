//! Plans pruning: an object without a manifest is deleted or kept. `guard` decides which
//! deletions wait for confirmation.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{self, Instance, Tenancy, declares_source};
use kelson_model::object::{ObjectKey, PrunePolicy};
use kelson_model::overrides::Order;

use super::comparison::Comparison;
use super::model::{Plan, PlanContext, SkipReason, Step, StepKind, line};
use super::moves::{defer, plan_moves, suspected_renames};
use super::transfer::{ReservationCause, plan_transfers};
use crate::manifest::{FRAMEWORK, Kinds, LoadedCommit};
use crate::observed::{Observed, ObservedObject};
use kelson_model::prune_guard::{self, PruneCounts};

/// Identifies the reason of a hold for a manifest that is no longer read.
const SKIPPED_FILE: &str = "would be deleted because";

/// The objects that no manifest declares, by what happens to them.
#[derive(Default)]
pub(super) struct Removals<'a> {
    /// Those with `prune: auto`.
    pub(super) automatic: Vec<&'a ObservedObject>,
    /// Those with `prune: confirm`, of their own or of the source.
    pub(super) on_confirmation: Vec<&'a ObservedObject>,
    /// Those that stay only because another file has an error.
    pub(super) postponed: Vec<&'a ObservedObject>,
    /// Those whose successor in another namespace is healthy.
    pub(super) replaced: Vec<ObjectKey>,
    /// Why the deletions look like a mistake.
    pub(super) suspicions: Vec<String>,
    /// Whether the source has `prune: confirm`.
    pub(super) confirms_all: bool,
}

/// The objects that the revision would delete, regardless of other waits, for showing in a hold on
/// the whole revision. Empty while any file of the source has an error.
pub(super) fn pending_deletions(
    loaded: &LoadedCommit,
    compared: &Comparison,
    source: &str,
) -> Vec<ObjectKey> {
    if !loaded.faults.is_empty() {
        return Vec::new();
    }
    let mut deletions = unwanted(loaded, compared);
    deletions.retain(|live| live.lifecycle.prune != PrunePolicy::Never);
    let permissions = permissions_of(source, &compared.observed);
    deletions.retain(|live| permissions.key_denial(&live.key).is_none());
    deletions.iter().map(|live| live.key.clone()).collect()
}

/// A source's current permissions, which may no longer cover all objects that it owns.
fn permissions_of(source: &str, observed: &Observed) -> Tenancy {
    let permissions = Tenancy::resolve(source, |key| {
        let live = observed.get(key)?;
        Some((&live.spec, live.source.as_deref()))
    });
    permissions.unwrap_or_default()
}

/// Whether a source is declared with `prune: confirm`.
fn confirms_every_deletion(source: &str, observed: &Observed) -> bool {
    let declaration = declared::source_key(source).and_then(|key| observed.get(&key));
    declaration
        .and_then(|it| it.spec.pointer("/prune"))
        .is_some_and(|it| it == "confirm")
}

/// The owned objects that no manifest declares.
fn unwanted<'a>(loaded: &LoadedCommit, compared: &'a Comparison) -> Vec<&'a ObservedObject> {
    let ours = compared.unsettled_owned();
    ours.filter(|live| !loaded.wants(&live.key)).collect()
}

/// Adds the steps and report lines of the objects that no manifest declares.
pub(super) fn prune<'a>(
    loaded: &LoadedCommit,
    compared: &'a Comparison,
    context: PlanContext<'_>,
    plan: &mut Plan,
) -> Removals<'a> {
    let mut unwanted = unwanted(loaded, compared);
    if unwanted.is_empty() {
        return Removals::default();
    }
    let observed = &compared.observed;
    let replaced = plan_moves(&mut unwanted, loaded, observed, context, plan);
    let is_lost = |live: &&&ObservedObject| replaced.binary_search(&live.key).is_err();
    let lost: Vec<&ObservedObject> = unwanted.iter().filter(is_lost).copied().collect();
    if !loaded.faults.is_empty() {
        let suspects = suspected_renames(lost.iter().copied(), loaded, observed, plan);
        defer(&suspects, SkipReason::FaultsElsewhere, plan);
        keep_all(loaded, &unwanted, plan);
        let is_removed = |live: &&ObservedObject| {
            let file = live.origin.as_ref().map(|it| &it.file);
            live.lifecycle.prune != PrunePolicy::Never
                && !loaded.in_invalid_files.contains_key(&live.key)
                && file.is_some_and(|it| !loaded.invalid_files.contains(it))
        };
        return Removals {
            postponed: lost.into_iter().filter(is_removed).collect(),
            ..Removals::default()
        };
    }
    plan_transfers(&mut unwanted, loaded, observed, context, plan);
    let undecided = plan
        .report
        .iter()
        .filter(|it| it.why == SkipReason::Transferring);
    let undecided: BTreeSet<&ObjectKey> = undecided.map(|it| &it.object).collect();
    let staying = lost.into_iter().filter(|it| undecided.contains(&it.key));
    let in_doubt = suspected_renames(staying, loaded, observed, plan);
    defer(&in_doubt, SkipReason::WaitsForOthers, plan);
    if let Some(message) = hidden_by_symlink(loaded, &unwanted) {
        let kept = unwanted
            .iter()
            .map(|live| line(&live.key, SkipReason::FaultsElsewhere, message.as_str()));
        plan.report.extend(kept);
        return Removals::default();
    }
    let mut deleted: Vec<&ObservedObject> = Vec::new();
    let mut needing_confirmation: Vec<&ObservedObject> = Vec::new();
    let (permissions, mut auto_prunable) = (
        permissions_of(context.source, observed),
        compared.auto_prunable,
    );
    let confirms_all = confirms_every_deletion(context.source, observed);
    for live in &unwanted {
        if let Some(denial) = permissions.key_denial(&live.key) {
            let message = format!(
                "no manifest declares it, but {denial}: it is kept until the permission \
                 is restored or another source declares it"
            );
            plan.report
                .push(line(&live.key, SkipReason::BeyondRights, message));
            auto_prunable = auto_prunable
                .saturating_sub(usize::from(live.lifecycle.prune == PrunePolicy::Auto));
            continue;
        }
        match live.lifecycle.prune {
            PrunePolicy::Never => plan.report.push(line(
                &live.key,
                SkipReason::PruneNever,
                "no manifest declares it; `lifecycle.prune: never` keeps it",
            )),
            PrunePolicy::Confirm => needing_confirmation.push(live),
            PrunePolicy::Auto if confirms_all => needing_confirmation.push(live),
            PrunePolicy::Auto => deleted.push(live),
        }
    }
    for live in deleted.iter().filter(|live| live.key.kind == FRAMEWORK) {
        let stays = unwanted
            .iter()
            .filter(|other| other.lifecycle.prune == PrunePolicy::Never)
            .map(|other| &other.key);
        let mut staying = loaded.wanted().into_iter().chain(stays);
        if let Some(object) = staying.find(|key| is_handled_by(key, &live.key, context.kinds)) {
            plan.report.push(line(
                &live.key,
                SkipReason::InUse,
                format!(
                    "no manifest declares it, but {object} needs it: it stays active until \
                     its last object is deleted or another framework provides their kinds"
                ),
            ));
        }
    }
    // A rename leaves as many objects as before, so it is no step of a gradual deletion.
    let mut net: BTreeMap<&str, isize> = BTreeMap::new();
    for live in deleted.iter().filter(is_lost) {
        *net.entry(&live.key.kind).or_default() -= 1;
    }
    for step in plan.steps.iter().filter(|it| it.kind == StepKind::Create) {
        *net.entry(&step.object.kind).or_default() += 1;
    }
    let shrinks = net.values().any(|it| *it < 0);
    let counts = PruneCounts {
        existing: compared.owned,
        wanted: compared.owned - unwanted.len(),
        prunable: auto_prunable,
        pruned: deleted.iter().filter(is_lost).count(),
        recent: if shrinks { context.recently_pruned } else { 0 },
    };
    let is_empty_revision = loaded.objects.is_empty() && loaded.waiting.is_empty();
    let lost = unwanted.iter().filter(is_lost).copied();
    // Only the source that the kernel was started with can delete its last object without
    // confirmation.
    let empties =
        is_empty_revision && counts.pruned > 0 && declared::source_key(context.source).is_some();
    // Deleting a branch is the request to delete its instance.
    let is_of_branch = |live: &&ObservedObject| {
        Instance::of(&live.key, &live.spec).is_some_and(|it| it.branch().is_some())
    };
    let is_excessive = empties || prune_guard::should_hold(counts);
    let too_much = (is_excessive && !deleted.iter().all(is_of_branch))
        .then(|| guard_message(counts, is_empty_revision));
    let suspect = suspected_renames(lost, loaded, observed, plan)
        .into_values()
        .next();
    let ended = (deleted.iter().chain(&needing_confirmation))
        .find_map(|live| ends_override(&live.key, context));
    let skipped = in_skipped_file(deleted.iter().filter(is_lost).copied(), context);
    let reselected = (context.controls.is_reselected && !deleted.is_empty()).then(|| {
        "the source's overlay or path has changed, which deletes objects without a promotion"
            .to_owned()
    });
    let mut reasons: Vec<String> = [too_much, suspect, ended, reselected]
        .into_iter()
        .flatten()
        .collect();
    if reasons.is_empty() {
        reasons.extend(still_held(deleted.iter().filter(is_lost).copied(), context));
    }
    reasons.extend(skipped);
    let steps = deleted.iter().chain(&needing_confirmation);
    plan.steps.extend(steps.map(|live| Step {
        wave: if live.key.kind == FRAMEWORK { 3 } else { 2 },
        kind: StepKind::Delete,
        object: live.key.clone(),
        fields: Vec::new(),
        origin: live.origin.clone(),
        is_drift: false,
        held: None,
    }));
    Removals {
        automatic: deleted,
        on_confirmation: needing_confirmation,
        postponed: Vec::new(),
        replaced,
        suspicions: reasons,
        confirms_all,
    }
}

/// The reason for a hold, if the revision deletes an object whose deletion was held before. The
/// original cause may have expired, but that is not a decision.
fn still_held<'a>(
    mut deleted: impl Iterator<Item = &'a ObservedObject>,
    context: PlanContext<'_>,
) -> Option<String> {
    let hold = context.prune_hold?;
    // A skipped file is listed last among the reasons. If it was the only one, the hold lasts until
    // the file is ignored or removed, which is a decision.
    let (first_reason, _) = hold.message.split_once("; ")?;
    if first_reason.contains(SKIPPED_FILE) {
        return None;
    }
    let held: BTreeSet<&ObjectKey> = hold.objects.iter().collect();
    let live = deleted.find(|it| hold.more > 0 || held.contains(&it.key))?;
    Some(format!(
        "the deletion of {} was held, and has not been confirmed or reverted",
        live.key
    ))
}

/// The reason for a hold, if deleting this Source or Environment would drop a pin or a suspension.
/// The next owner of its objects would then apply what a user has blocked.
fn ends_override(key: &ObjectKey, context: PlanContext<'_>) -> Option<String> {
    let name = declares_source(&key.kind).then(|| declared::source_name(key))?;
    let record = context.controls.others.iter().find(|it| it.name == name)?;
    let mut overrides = record.overrides.iter();
    let active = overrides.find(|it| matches!(it.order, Order::Pin(_) | Order::Suspend(_)))?;
    Some(format!(
        "{name} would be deleted along with its override ({active})"
    ))
}

/// Whether this framework is not built in and provides the object's kind.
fn is_handled_by(object: &ObjectKey, framework: &ObjectKey, kinds: Option<&Kinds>) -> bool {
    let handles = kinds.and_then(|kinds| {
        let name = kinds.framework_of(&object.kind)?;
        let is_built_in = kinds.scope_of(name).is_some_and(|it| it.is_built_in);
        (!is_built_in).then_some(name)
    });
    handles == Some(framework.name.as_str())
}

/// Why a revision is held, if it deletes an object whose manifest was emptied or disabled.
fn in_skipped_file<'a>(
    deleted: impl Iterator<Item = &'a ObservedObject>,
    context: PlanContext<'_>,
) -> Option<String> {
    let deleted: BTreeSet<&ObjectKey> = deleted.map(|it| &it.key).collect();
    let mut emptied = context.controls.baseline.iter().flat_map(|it| &it.emptied);
    if let Some((key, path)) = emptied.find(|(key, _)| deleted.contains(key)) {
        return Some(format!(
            "{key} {SKIPPED_FILE} {path} is empty: to keep it, restore the file; to delete it, \
             confirm or delete the file"
        ));
    }
    context.controls.reservations.iter().find_map(|it| {
        let key = deleted.get(&it.object)?;
        let why = match &it.cause {
            ReservationCause::Skipped(path) => format!(
                "{path} is not read: to keep it, use a .yaml file outside dot directories"
            ),
            ReservationCause::MovedOut(path) => format!(
                "its manifest moved to {path}, outside the manifest directories: to keep it, move it back"
            ),
            _ => return None,
        };
        Some(format!(
            "{key} {SKIPPED_FILE} {why}; to delete it, confirm or list the file in .kelsonignore"
        ))
    })
}

/// Why nothing is pruned, if a symbolic link hides the manifest of an object.
fn hidden_by_symlink(loaded: &LoadedCommit, unwanted: &[&ObservedObject]) -> Option<String> {
    loaded.links.iter().find_map(|link| {
        let mut prunable = unwanted.iter().filter(|it| it.lifecycle.prune != PrunePolicy::Never);
        let (key, path) = (&prunable.find(|live| link.hides(live))?.key, &link.path);
        Some(format!(
            "nothing is pruned while {key} is behind the symbolic link {path}, which is not followed: replace the link, or list it in .kelsonignore"
        ))
    })
}

/// Keeps all objects, because nothing is pruned while any file of the source has an error.
fn keep_all(loaded: &LoadedCommit, unwanted: &[&ObservedObject], plan: &mut Plan) {
    for live in unwanted {
        let file = live
            .origin
            .as_ref()
            .map(|origin| origin.file.as_str())
            .unwrap_or_default();
        plan.report.push(if loaded.invalid_files.contains(file) {
            line(
                &live.key,
                SkipReason::BadFile,
                format!("{file} has an error; the object is unchanged"),
            )
        } else {
            // A file that failed validation, such as an overlay, may declare it without a trace.
            let message = match loaded.in_invalid_files.get(&live.key) {
                Some(bad) => format!("{bad} has an error; the object is unchanged"),
                None => "its manifest is invalid or was removed; the object is unchanged while \
                         any file of the source has an error"
                    .to_owned(),
            };
            line(&live.key, SkipReason::FaultsElsewhere, message)
        });
    }
}

fn guard_message(counts: PruneCounts, is_empty_revision: bool) -> String {
    let PruneCounts {
        existing,
        pruned: deleted,
        recent,
        ..
    } = counts;
    let before = match recent {
        0 => String::new(),
        recent => format!(", after {recent} deleted by recent revisions"),
    };
    let what = if is_empty_revision {
        "the revision declares no objects".to_owned()
    } else {
        format!("the revision deletes {deleted} of {existing} objects")
    };
    format!("{what}{before}")
}
