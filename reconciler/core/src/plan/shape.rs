//! The shape of a plan: steps, holds, and what is left as it is.

use std::collections::BTreeMap;

use kelson_model::declared;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::{DesiredObject, ObjectKey, Origin, Sync};
use kelson_model::overrides::Override;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::source::{Held, Kept, Release, SourceRecord};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::release::Stamps;
use super::transfer::Reservation;
use crate::manifest::{Kinds, Loaded};
use crate::observed::ObservedObject;

/// What a plan is made for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Context<'a> {
    /// The source's name; objects of others are left alone.
    pub source: &'a str,
    /// The revision that the manifests are from; absent for a working tree.
    pub revision: Option<&'a Revision>,
    /// The revision that the kernel has accepted.
    pub applied: Option<&'a Revision>,
    /// Whether history was rewritten: the revision does not come after the applied one.
    pub is_rewritten: bool,
    /// The holds of this revision that a person has released.
    pub released: &'a [Release],
    /// The kinds, to bring what was set by hand into normal form.
    pub kinds: Option<&'a Kinds>,
    /// How many objects recent revisions took away without a person's word, within the guard's
    /// window.
    pub recently_pruned: usize,
    /// Whether it is only carried out: nobody reads the fields of what is new, which are left out.
    pub is_unread: bool,
    /// The objects that are removed, and whose tasks are still ending.
    pub leaving: &'a [ObservedObject],
    /// What holds for this source, and which others there are.
    pub terms: Terms<'a>,
}

/// What holds for a source beside its manifests.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms<'a> {
    /// The overrides in force.
    pub overrides: &'a [Override],
    /// The other sources.
    pub others: &'a [&'a SourceRecord],
    /// The names of those of them whose newest revision comes before this one.
    pub earlier: &'a [String],
    /// The objects that must not be deleted, because other sources declare them or might.
    pub reservations: &'a [Reservation],
    /// Whether a fault keeps the whole revision back.
    pub is_atomic: bool,
    /// Whether it has approval or windows, which hold what it has no consent for.
    pub is_gated: bool,
    /// What it has consent for.
    pub consent: Option<&'a Digest>,
    /// Whether a change waits for a person.
    pub is_manual: bool,
    /// Kinds, each with the component in force: an approval is for what that makes of a change.
    pub components: &'a [(&'a str, &'a Digest)],
    /// Why its windows let no change through now.
    pub closed: Option<&'a str>,
    /// Whether the revision that does not come after the applied one comes before it, and may be
    /// that of a replica which lags.
    pub is_behind: bool,
}

/// The kinds of steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepKind {
    /// No object has this key yet.
    Create,
    /// Its specification, labels or lifecycle differ from what git asks.
    Update,
    /// The object means the same: only where it stands in git, or how it is spelt, is recorded
    /// anew.
    Move,
    /// No manifest wants the object any more.
    Delete,
    /// No manifest of this source wants it, and another source does: it goes over, and runs on.
    Transfer,
}

impl StepKind {
    /// Whether the source has the object no more afterwards.
    pub fn lets_go(self) -> bool {
        matches!(self, Self::Delete | Self::Transfer)
    }
}

/// One field that a step changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FieldChange {
    /// A JSON pointer into the document: `/spec/instances`.
    pub path: String,
    /// The same for people, with the names of a list's elements in place of their numbers:
    /// `spec.ports[http].port`.
    #[serde(default)]
    pub at: String,
    /// What is; absent where the field is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// What will be; absent where the field goes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
    /// The place of the field in git; absent for what stands nowhere, such as a default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// What happens to one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Step {
    /// Steps of a lower wave come first: frameworks before the objects of their kinds, and the
    /// other way round when they go.
    pub wave: u32,
    /// Whether it makes, changes, moves or removes the object.
    pub kind: StepKind,
    /// What names the object; no other step of the plan has it.
    pub object: ObjectKey,
    /// The fields that change, of an update; those that the manifest spells out, of a new object.
    #[serde(default)]
    pub fields: Vec<FieldChange>,
    /// Where the object stands in git; of a deletion, where it stood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Whether the difference came about without a commit, so that the step undoes a change by
    /// hand.
    #[serde(default)]
    pub is_drift: bool,
    /// The reason of the hold that this deletion waits for; absent: nothing holds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HoldReason>,
}

impl Step {
    /// Whether it only runs a hook, whose manifest has not changed.
    pub fn is_run(&self) -> bool {
        self.kind == StepKind::Update && self.fields.is_empty()
    }
}

/// Why an object is left as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Why {
    /// Its file has a fault.
    BadFile,
    /// Nothing is taken away while a file of the source has a fault.
    FaultsElsewhere,
    /// `lifecycle.prune: never`.
    PruneNever,
    /// Its kind may come with a framework that is not there yet.
    WaitsForFramework,
    /// The new version of its framework comes with the same commit, and is held.
    FrameworkHeld,
    /// It was changed by hand, and `lifecycle.drift` is `report`.
    DriftReported,
    /// It is changed by hand again and again, and put back only after a pause.
    DriftPaused,
    /// Another source, named in the message, has accepted an object of this key.
    OtherSource,
    /// Its newest version was rolled back, and git still asks for it.
    RolledBack,
    /// A framework that no manifest wants is in force as long as it has objects.
    InUse,
    /// Its step is among [`Plan::later`]: others have to do well or go, or a window to open.
    WaitsForOthers,
    /// A person has suspended it.
    Suspended,
    /// Another source, named in the message, takes objects over, and may want this one.
    Transferring,
    /// No manifest wants it, and its source may not touch it any more.
    BeyondRights,
}

impl Why {
    /// As it is said of the source.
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
        }
    }
}

/// One object that is left as it is, and why.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReportLine {
    /// What names the object.
    pub object: ObjectKey,
    /// The reason, for programs.
    pub why: Why,
    /// A sentence, and what ends the wait.
    pub message: String,
}

/// What closes the difference between a revision and what is, and what does not happen and why.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// In order. Deletions that are held are among them, and say so.
    pub steps: Vec<Step>,
    /// The steps whose turn has not come, in the order in which it is likely to. Each has a line in
    /// `report`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<Step>,
    /// Whether one of these has its turn only after a commit, or a person, has mended something.
    #[serde(skip)]
    pub is_stuck: bool,
    /// For each of these, the end of its chain: which object is the cause, and how that does.
    #[serde(skip)]
    pub causes: BTreeMap<ObjectKey, String>,
    /// Whether the revision has a hook for failures.
    #[serde(skip)]
    pub stands_by: bool,
    /// What is staged for hooks. It names the revision, and is no part of a plan that is saved.
    #[serde(skip)]
    pub stamps: Stamps,
    /// What is left as it is, ordered by object.
    pub report: Vec<ReportLine>,
    /// The first of `holds`.
    pub held: Option<Held>,
    /// What waits for a person; each is released by itself.
    #[serde(default)]
    pub holds: Vec<Held>,
    /// Whether the holds stop all steps, and not only the deletions that say so.
    pub is_blocked: bool,
    /// The confirmations that the plan relies on, by the digests of what they release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Digest>,
    /// What the source has consent for once the plan is carried out.
    #[serde(skip)]
    pub consent: Option<Digest>,
    /// What an approval of it names, a line for each object; empty where it needs none.
    #[serde(skip)]
    pub approving: String,
    /// How many wanted objects are as they should be.
    pub unchanged: usize,
}

impl Plan {
    /// Whether there is nothing to carry out; deletions that are held wait.
    pub fn is_empty(&self) -> bool {
        self.steps.iter().all(|step| step.held.is_some()) && self.stamps.voided.is_empty()
    }

    /// Whether the revision asks for a change of what is wished, now or later, held or not, rather
    /// than only of where it is written.
    pub fn has_changes(&self) -> bool {
        self.all_steps().any(|step| step.kind != StepKind::Move)
    }

    /// Whether something of it waits for objects to do well or to go, or for a window.
    pub fn waits_for_others(&self) -> bool {
        let waits = |line: &ReportLine| line.why == Why::WaitsForOthers;
        !self.later.is_empty() || self.report.iter().any(waits)
    }

    /// The steps of now, then those of later.
    pub fn all_steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().chain(&self.later)
    }

    /// The objects to stage, in order: what is new, changed or moved, and hooks with their stamps.
    pub fn to_stage<'a>(&'a self, loaded: &'a Loaded) -> impl Iterator<Item = &'a DesiredObject> {
        self.steps
            .iter()
            .filter(|step| !step.kind.lets_go())
            .filter_map(|step| loaded.object(&step.object))
            .map(|object| &object.desired)
            .map(|object| self.stamps.of_steps.get(&object.key).unwrap_or(object))
            .chain(&self.stamps.voided)
    }

    /// The objects to prune, in order, without those that are held.
    pub fn to_prune(&self) -> impl Iterator<Item = &ObjectKey> {
        self.steps
            .iter()
            .filter(|step| step.kind.lets_go() && step.held.is_none())
            .map(|step| &step.object)
    }

    /// Leaves as it is what would be put back, where its source has said that this is paused.
    pub fn note_pauses(&mut self, told: &[Kept]) {
        for paused in told
            .iter()
            .filter(|it| it.reason == KeptReason::DriftPaused)
        {
            let is_it = |step: &Step| step.is_drift && step.object == paused.object;
            if let Some(place) = self.steps.iter().position(is_it) {
                self.steps.remove(place);
                let message = paused.message.as_str();
                self.report
                    .push(line(&paused.object, Why::DriftPaused, message));
            }
        }
        self.report.sort();
    }

    /// What to say about the source while this plan is not carried out: whether what is accepted is
    /// what git asks for.
    pub fn sync(&self, loaded: &Loaded) -> Sync {
        let is_settled =
            |line: &ReportLine| matches!(line.why, Why::PruneNever | Why::BeyondRights);
        let waits = !self.report.iter().all(is_settled);
        if self.has_changes() || self.held.is_some() || waits || !loaded.faults.is_empty() {
            Sync::OutOfSync
        } else {
            Sync::Synced
        }
    }
}

/// Whether this source owns the object.
pub fn is_ours(observed: &ObservedObject, source: &str) -> bool {
    match &observed.source {
        Some(owner) => owner == source,
        None => declared::key_of(source).is_none(),
    }
}

pub(super) fn line(object: &ObjectKey, why: Why, message: impl Into<String>) -> ReportLine {
    ReportLine {
        object: object.clone(),
        why,
        message: message.into(),
    }
}
