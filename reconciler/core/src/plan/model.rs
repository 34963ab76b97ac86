//! The data model of a plan: its context, steps, holds and skipped objects.

use std::collections::BTreeMap;

use kelson_model::declared;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::{DesiredObject, ObjectKey, Origin, Sync};
use kelson_model::overrides::Override;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::request::Unfinished;
use kelson_model::source::{Held, Kept, Release, SourceRecord};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::effects::{Baseline, Effect};
use super::release::Stamps;
use super::transfer::Reservation;
use crate::manifest::{Kinds, LoadedCommit};
use crate::observed::ObservedObject;

/// The inputs of a plan besides the desired and observed objects.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanContext<'a> {
    /// The source's name; objects of others are left alone.
    pub source: &'a str,
    /// The revision that the manifests are from; absent for a working tree.
    pub revision: Option<&'a Revision>,
    /// The revision that the kernel has accepted.
    pub applied: Option<&'a Revision>,
    /// Whether history was rewritten: the revision is not a descendant of the applied one.
    pub is_rewritten: bool,
    /// The holds of this revision that a user has confirmed.
    pub released: &'a [Release],
    /// The kinds, for normalizing manual changes and finding effects.
    pub kinds: Option<&'a Kinds>,
    /// The number of objects pruned without confirmation within the prune guard's window.
    pub recently_pruned: usize,
    /// The prune guard's undecided hold, from this revision or an earlier one.
    pub prune_hold: Option<&'a Held>,
    /// Whether to omit the fields of new objects, for a plan that is applied but not displayed.
    pub omits_new_fields: bool,
    /// The deleted objects whose tasks are still stopping.
    pub terminating: &'a [ObservedObject],
    /// The source's gates and overrides, and the other sources.
    pub controls: SourceControls<'a>,
}

/// The gates, overrides and other sources that constrain a source's plan.
#[derive(Debug, Clone, Copy, Default)]
pub struct SourceControls<'a> {
    /// The active overrides.
    pub overrides: &'a [Override],
    /// The other sources.
    pub others: &'a [&'a SourceRecord],
    /// The names of those whose newest revision is an ancestor of this one.
    pub earlier: &'a [String],
    /// The objects that must not be deleted, because other sources declare them or might.
    pub reservations: &'a [Reservation],
    /// The earlier revisions whose objects later waves wait for. `None` if a release is in progress
    /// and they are unknown, so that waves wait for every object.
    pub unfinished: Option<&'a [Revision]>,
    /// Whether hooks stay as they are and block nothing, as in a rollback: an old migration may
    /// refuse the newer schema.
    pub skips_hooks: bool,
    /// Whether an error blocks the whole revision.
    pub is_atomic: bool,
    /// Whether manual approval or windows hold changes that lack consent.
    pub is_gated: bool,
    /// The digest of the desired state that has already passed the gates.
    pub consent: Option<&'a Digest>,
    /// Whether changes require manual approval.
    pub is_manual: bool,
    /// The active component of each kind. An approval covers a change only as handled by that
    /// component.
    pub components: &'a [(&'a str, &'a Digest)],
    /// Why the sync windows are closed, if they are.
    pub closed: Option<&'a str>,
    /// Whether the revision is an ancestor of the applied one, as when a git replica lags.
    pub is_behind: bool,
    /// Whether the revision is pinned or promoted, and was applied with another overlay or path.
    pub is_reselected: bool,
    /// The comparison with earlier manifests, if one was made.
    pub baseline: Option<&'a Baseline>,
}

/// The kinds of steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepKind {
    /// No object has this key yet.
    Create,
    /// Its specification, labels or lifecycle differ from git.
    Update,
    /// The object is equivalent. Only its position in git or its spelling is updated.
    Move,
    /// No manifest declares the object any more.
    Delete,
    /// Another source now declares the object instead of this one. It changes owner and keeps
    /// running.
    Transfer,
}

impl StepKind {
    /// Whether the source no longer owns the object after this step.
    pub fn ends_ownership(self) -> bool {
        matches!(self, Self::Delete | Self::Transfer)
    }
}

/// One field that a step changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FieldChange {
    /// A JSON pointer into the document: `/spec/instances`.
    pub path: String,
    /// The path for display, with element names instead of indices: `spec.ports[http].port`.
    #[serde(default)]
    pub at: String,
    /// The current value, unless the field is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value, unless the field is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
    /// The field's position in git, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The planned change to one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Step {
    /// Lower waves come first: frameworks are created before the objects of their kinds, and
    /// deleted after them.
    pub wave: u32,
    /// The type of change.
    pub kind: StepKind,
    /// The object's key, unique within the plan.
    pub object: ObjectKey,
    /// The changed fields of an update, or the explicit fields of a new object.
    #[serde(default)]
    pub fields: Vec<FieldChange>,
    /// The object's position in git. For a deletion, its former position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Whether the step reverts a manual change instead of applying a commit.
    #[serde(default)]
    pub is_drift: bool,
    /// The hold that blocks this deletion, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HoldReason>,
}

impl Step {
    /// Whether it only runs a hook, whose manifest has not changed.
    pub fn is_run(&self) -> bool {
        self.kind == StepKind::Update && self.fields.is_empty()
    }
}

/// Why a plan skips an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SkipReason {
    /// Its file has an error.
    BadFile,
    /// Nothing is pruned while any file of the source has an error.
    FaultsElsewhere,
    /// `lifecycle.prune: never`.
    PruneNever,
    /// A framework that is not loaded yet may provide its kind.
    WaitsForFramework,
    /// The new version of its framework comes with the same commit, and is held.
    FrameworkHeld,
    /// It was changed manually, and `lifecycle.drift` is `report`.
    DriftReported,
    /// It is changed manually so often that reverting it is backing off.
    DriftPaused,
    /// Another source, named in the message, has accepted an object of this key.
    OtherSource,
    /// Its newest version was rolled back, and git still specifies it.
    RolledBack,
    /// A framework without a manifest stays active while it has objects.
    InUse,
    /// Its step is in [`Plan::later`], and waits for other objects to become healthy or be deleted,
    /// or for a window.
    WaitsForOthers,
    /// A user has suspended it.
    Suspended,
    /// Another source, named in the message, may be about to adopt it.
    Transferring,
    /// No manifest declares it, but its source no longer has permission to delete it.
    BeyondRights,
    /// Its step is in [`Plan::later`], and the `steps` of its fleet have stopped the release.
    StepStopped,
}

impl SkipReason {
    /// Whether the object's step is deferred, as opposed to skipped.
    pub(crate) fn is_deferred(self) -> bool {
        matches!(self, Self::WaitsForOthers | Self::StepStopped)
    }

    /// The equivalent reason in the source's status.
    pub fn reason(self) -> KeptReason {
        match self {
            Self::BadFile => KeptReason::BadFile,
            Self::FaultsElsewhere => KeptReason::FaultsElsewhere,
            Self::PruneNever => KeptReason::PruneNever,
            Self::WaitsForFramework => KeptReason::WaitsForFramework,
            Self::FrameworkHeld => KeptReason::FrameworkHeld,
            Self::DriftReported => KeptReason::DriftReported,
            Self::DriftPaused => KeptReason::DriftPaused,
            Self::OtherSource => KeptReason::OtherSource,
            Self::RolledBack => KeptReason::RolledBack,
            Self::InUse => KeptReason::InUse,
            Self::WaitsForOthers => KeptReason::WaitsForOthers,
            Self::Suspended => KeptReason::Suspended,
            Self::Transferring => KeptReason::Transferring,
            Self::BeyondRights => KeptReason::BeyondRights,
            Self::StepStopped => KeptReason::StepStopped,
        }
    }
}

/// A skipped object and the reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReportLine {
    /// The object's key.
    pub object: ObjectKey,
    /// The machine-readable reason.
    pub why: SkipReason,
    /// An explanation, including what ends the wait.
    pub message: String,
}

/// The steps that bring the cluster to a revision, and what is skipped and why.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// The steps in order, including held deletions, which are marked.
    pub steps: Vec<Step>,
    /// The deferred steps, in their likely order. Each has a line in `report`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<Step>,
    /// Whether a deferred step cannot proceed without a new commit or user action.
    #[serde(skip)]
    pub is_stuck: bool,
    /// The root cause of each deferred step: the object at the end of its wait chain, and its
    /// state.
    #[serde(skip)]
    pub causes: BTreeMap<ObjectKey, String>,
    /// Whether the revision has an `onFailure` hook.
    #[serde(skip)]
    pub stands_by: bool,
    /// The stamped hooks to stage. They contain the revision, and are not part of a saved plan.
    #[serde(skip)]
    pub stamps: Stamps,
    /// The skipped objects, sorted by key.
    pub report: Vec<ReportLine>,
    /// The destructive effects, whether or not they are confirmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Effect>,
    /// The first of `holds`.
    pub held: Option<Held>,
    /// The holds. Each is released separately.
    #[serde(default)]
    pub holds: Vec<Held>,
    /// Whether the holds block all steps, not only the marked deletions.
    pub is_blocked: bool,
    /// The confirmations that the plan relies on, by the digests of what they release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Digest>,
    /// The digest of the desired state that has passed the gates once the plan is applied.
    #[serde(skip)]
    pub consent: Option<Digest>,
    /// The revisions that later waves wait for once the plan is applied, if it is ordered.
    #[serde(skip)]
    pub unfinished: Option<Vec<Revision>>,
    /// The text that an approval covers, one line per object. Empty if none is needed.
    #[serde(skip)]
    pub approving: String,
    /// In the dry run of an instance that may have to wait for others: the number of its step.
    #[serde(skip)]
    pub fleet_step: Option<usize>,
    /// The number of desired objects that are up to date.
    pub unchanged: usize,
}

impl Plan {
    /// Whether there is nothing to apply, apart from held deletions.
    pub fn is_empty(&self) -> bool {
        self.steps.iter().all(|step| step.held.is_some())
            && self.stamps.marked_due.is_empty()
            && self.stamps.widened.is_empty()
    }

    /// Whether any step, even a deferred or held one, changes the desired state and not only a
    /// position in git.
    pub fn has_changes(&self) -> bool {
        self.all_steps().any(|step| step.kind != StepKind::Move)
    }

    /// Whether any step waits for objects to become healthy or be deleted, or for a window.
    pub fn waits_for_others(&self) -> bool {
        let waits = |line: &ReportLine| line.why == SkipReason::WaitsForOthers;
        !self.later.is_empty() || self.report.iter().any(waits)
    }

    /// The immediate steps, then the deferred ones.
    pub fn all_steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().chain(&self.later)
    }

    /// The objects to stage, in order: new, changed and moved objects, then those without a step.
    pub fn to_stage<'a>(
        &'a self,
        loaded: &'a LoadedCommit,
    ) -> impl Iterator<Item = &'a DesiredObject> {
        self.steps
            .iter()
            .filter(|step| !step.kind.ends_ownership())
            .filter_map(|step| loaded.object(&step.object))
            .map(|object| &object.desired)
            .map(|object| self.stamps.replacements.get(&object.key).unwrap_or(object))
            .chain(&self.stamps.marked_due)
            .chain(&self.stamps.widened)
    }

    /// What remains of the release once [`Self::to_stage`] is applied, if the plan is ordered.
    pub fn remainder(&self) -> Option<Unfinished> {
        Some(Unfinished {
            revisions: self.unfinished.clone()?,
            widened: u32::try_from(self.stamps.widened.len()).unwrap_or(u32::MAX),
        })
    }

    /// The objects to prune, in order, without those that are held.
    pub fn to_prune(&self) -> impl Iterator<Item = &ObjectKey> {
        self.steps
            .iter()
            .filter(|step| step.kind.ends_ownership() && step.held.is_none())
            .map(|step| &step.object)
    }

    /// Skips the drift corrections that the source's status reports as paused.
    pub fn apply_drift_pauses(&mut self, kept: &[Kept]) {
        for paused in kept
            .iter()
            .filter(|it| it.reason == KeptReason::DriftPaused)
        {
            let is_match = |step: &Step| step.is_drift && step.object == paused.object;
            if let Some(place) = self.steps.iter().position(is_match) {
                self.steps.remove(place);
                let message = paused.message.as_str();
                self.report
                    .push(line(&paused.object, SkipReason::DriftPaused, message));
            }
        }
        self.report.sort();
    }

    /// The source's sync status before this plan is applied.
    pub fn sync(&self, loaded: &LoadedCommit) -> Sync {
        let is_settled = |line: &ReportLine| {
            matches!(line.why, SkipReason::PruneNever | SkipReason::BeyondRights)
        };
        let waits = !self.report.iter().all(is_settled);
        if self.has_changes() || self.held.is_some() || waits || !loaded.faults.is_empty() {
            Sync::OutOfSync
        } else {
            Sync::Synced
        }
    }
}

/// Whether this source owns the object.
pub fn is_owned_by(observed: &ObservedObject, source: &str) -> bool {
    match &observed.source {
        Some(owner) => owner == source,
        None => declared::source_key(source).is_none(),
    }
}

pub(super) fn line(object: &ObjectKey, why: SkipReason, message: impl Into<String>) -> ReportLine {
    ReportLine {
        object: object.clone(),
        why,
        message: message.into(),
    }
}
