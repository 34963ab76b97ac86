//! The stored status of a source: its revisions, diagnostics, holds and overrides.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use crate::code::{Code, ToldCode};
use crate::id::{Digest, Index, Revision};
use crate::object::{Health, ObjectKey, Sync};
use crate::outlook::{Outlook, RolledBack};
use crate::overrides::{Order, Override};
use crate::ownership::Ownership;
use crate::quantity::Millis;
use crate::reason::{HoldReason, KeptReason};
use crate::soak::{Soak, SoakClock, Version};
use crate::time::{ClusterTime, WallTime};

/// A diagnostic for a manifest, a commit or a request. `kelson explain` describes each code.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Fault {
    /// The error code.
    pub code: ToldCode,
    /// Relative to the repository root; empty if it concerns no file.
    pub file: String,
    /// Begins at 1; 0 without a position.
    pub line: u32,
    /// Begins at 1, in characters; 0 without a position.
    pub column: u32,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub hint: String,
    /// At most 200 characters of the line of the file, those around `column`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source_line: String,
    /// The column of the first character of `source_line`; 0 where the line is shown from its
    /// beginning.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub source_column: u32,
    /// The line of the span's exclusive end; 0 if only the start is known.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub end_line: u32,
    /// The column of the span's exclusive end; 0 if only the start is known.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub end_column: u32,
    /// Related locations; at most [`Fault::MAX_RELATED`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<Related>,
    /// The suggested fix, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Replacement>,
}

impl Fault {
    /// Whether it blocks part of its revision, by [`Code::is_blocking`]. An unknown code does.
    pub fn is_blocking(&self) -> bool {
        self.code.known().is_none_or(Code::is_blocking)
    }

    /// Maximum number of related locations.
    pub const MAX_RELATED: usize = 4;

    /// A diagnostic for a whole file, or for none if `file` is empty.
    pub fn for_file(
        code: impl Into<ToldCode>,
        file: impl Into<String>,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self {
            code: code.into(),
            file: file.into(),
            message: message.into(),
            hint: hint.into(),
            line: 0,
            column: 0,
            source_line: String::new(),
            source_column: 0,
            end_line: 0,
            end_column: 0,
            related: Vec::new(),
            replacement: None,
        }
    }
}

/// A location related to a diagnostic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Related {
    /// Relative to the repository's root.
    pub file: String,
    /// Begins at 1.
    pub line: u32,
    /// Begins at 1, in characters.
    pub column: u32,
    /// Describes the location.
    pub message: String,
}

/// A suggested edit to the diagnostic's file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Replacement {
    /// The first line of the replaced span; begins at 1.
    pub line: u32,
    /// The first column of the replaced span; begins at 1, in characters.
    pub column: u32,
    /// The line of the span's exclusive end.
    pub end_line: u32,
    /// The column of the span's exclusive end. An empty span is an insertion.
    pub end_column: u32,
    /// The new text; at most [`Replacement::MAX_TEXT`] bytes.
    pub text: String,
    /// Whether the fix is unambiguous, so that `kelson validate --fix` applies it.
    pub certain: bool,
}

impl Replacement {
    /// Maximum length of the text, in bytes.
    pub const MAX_TEXT: usize = 2000;
}

pub(crate) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// A hold: a condition that blocks a revision or part of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Held {
    /// `PruneGuard`, `ForcePush`, …
    pub reason: HoldReason,
    /// The command that releases it, if any.
    pub confirm: Option<String>,
    /// A human-readable message.
    pub message: String,
    /// The affected objects; may be truncated.
    #[serde(default)]
    pub objects: Vec<ObjectKey>,
    /// The number of omitted objects.
    #[serde(default, skip_serializing_if = "is_none_more")]
    pub more: u64,
    /// Identifies what a confirmation releases: see [`Held::digest_of`]. Absent if it cannot be
    /// confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
}

fn is_none_more(more: &u64) -> bool {
    *more == 0
}

impl Held {
    /// The digest of a hold's reason, revision and affected objects, in any order. A confirmation
    /// for other objects therefore does not match.
    pub fn digest_of<'a>(
        reason: &HoldReason,
        revision: &Revision,
        objects: impl IntoIterator<Item = &'a ObjectKey>,
    ) -> Digest {
        let mut keys: Vec<String> = objects.into_iter().map(ToString::to_string).collect();
        keys.sort_unstable();
        Digest::of(format!("{reason}\n{revision}\n{}", keys.join("\n")).as_bytes())
    }
}

/// A user's confirmation that releases one hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Release {
    /// The hold's reason.
    pub reason: HoldReason,
    /// What it releases, [`Held::digest`].
    pub digest: Digest,
}

/// The objects that one revision pruned automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Pruned {
    /// The time of the prune.
    pub at: WallTime,
    /// How many objects.
    pub objects: u32,
}

/// An object whose change a plan skips or defers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Kept {
    /// The object; it may never have been accepted.
    pub object: ObjectKey,
    /// `WaitsForFramework`, `PruneNever`, `DriftReported`, …
    pub reason: KeptReason,
    /// A human-readable reason, including what ends the wait.
    pub message: String,
}

/// An obsolete field, which is accepted when reading and never written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IgnoredField;

impl<'de> Deserialize<'de> for IgnoredField {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(from).map(|_| Self)
    }
}

/// The kernel's record of one source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SourceRecord {
    /// `dev`.
    pub name: String,
    /// The tracked branch.
    pub branch: String,
    /// The newest revision that was seen.
    pub observed: Option<Revision>,
    /// The newest revision of which anything was accepted, or that had no error.
    pub applied: Option<Revision>,
    /// Whether the two agree and there are no errors.
    pub sync: Sync,
    /// The first of `holds`.
    pub held: Option<Held>,
    /// Why `observed`, or a part of it, is not applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Held>,
    /// What is wrong with `observed`; at most 1,000.
    #[serde(default)]
    pub errors: Vec<Fault>,
    /// Obsolete; only older versions wrote it.
    #[serde(default, skip_serializing)]
    pub confirmed: IgnoredField,
    /// The holds of `observed` that a user has released.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Release>,
    /// Recent prunes, oldest first; at most [`SourceRecord::MAX_PRUNE_RECORDS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pruned: Vec<Pruned>,
    /// The prune guard's time window; absent until the reconciler reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_window: Option<Millis>,
    /// The changes in `observed` that the plan skips or defers; may be truncated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Kept>,
    /// The number of objects that wait for a framework and are omitted from `kept`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waiting_more: u32,
    /// The author of `observed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_by: Option<String>,
    /// The author of `applied`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_by: Option<String>,
    /// Its overrides, which may include expired ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// The health of `applied`, once it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fate: Option<RevisionHealth>,
    /// The digest of the desired state when a plan last passed approval and sync windows. Its
    /// remaining changes need no new approval. Absent if the source uses neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Digest>,
    /// The log index of the last fetch request.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub asked: Index,
    /// The deletion that awaits a decision. Older CLIs reject unknown fields, so only the
    /// reconciler's watch includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_deletion: Option<HeldDeletion>,
    /// The [selection](crate::declared::selection_digest) that its objects come from, or that was
    /// confirmed. Only the reconciler's watch includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Digest>,
    /// While changes wait for their wave: the revisions whose objects they wait for. Absent until a
    /// revision is accepted at cluster version 5. Only the reconciler's watch includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Vec<Revision>>,
    /// The soak of an environment; see [`SourceRecord::soak`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<Soak>,
    /// The releases that it has rolled back, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<RolledBack>,
    /// What ending its overrides would do.
    #[serde(default, skip_serializing_if = "Outlook::is_empty")]
    pub outlook: Outlook,
    /// What undecided holds compare with.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub baselines: Baselines,
    /// For an Environment that has, or had, a `cluster`: this cluster's part in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Box<Ownership>>,
}

/// The revisions that were applied when holds began that are neither confirmed nor reverted. A pin
/// or a partly valid commit moves the applied revision, and must not hide their cause.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Baselines {
    /// For rewritten history.
    pub history: Option<Revision>,
    /// For destructive changes.
    pub changes: Option<Revision>,
}

/// The prune guard's last hold. It outlives the reports that omit it, such as those of an invalid
/// commit or an unreachable repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HeldDeletion {
    /// The hold.
    pub hold: Held,
    /// The revision that was applied at the time.
    pub applied: Option<Revision>,
}

/// The health of an applied revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevisionHealth {
    /// The worst health of the source's objects, once the revision is fully released.
    pub health: Health,
    /// When it reached that health.
    pub since: WallTime,
    /// The last settled health: Healthy or Degraded.
    pub settled: Health,
}

impl SourceRecord {
    /// Maximum number of entries in `kept`.
    pub const MAX_KEPT: usize = 300;

    /// The objects that it declares and another source owns; may be truncated.
    pub fn claims(&self) -> impl Iterator<Item = &ObjectKey> {
        let claims = self
            .kept
            .iter()
            .filter(|it| it.reason == KeptReason::OtherSource);
        claims.map(|kept| &kept.object)
    }

    /// The unexpired overrides.
    pub fn active_overrides(&self, now: WallTime) -> impl Iterator<Item = &Override> {
        self.overrides.iter().filter(move |it| it.is_active(now))
    }

    /// The override that suspends just this object or, without one, the whole source.
    pub fn suspension(&self, object: Option<&ObjectKey>, now: WallTime) -> Option<&Override> {
        let is_match =
            |it: &&Override| matches!(&it.order, Order::Suspend(of) if of.as_ref() == object);
        self.active_overrides(now).find(is_match)
    }

    /// The suspension of its parent source that an Environment obeys. A later pin of the
    /// Environment takes precedence, so that it can still be rolled back.
    pub fn inherited_suspension<'a>(
        &self,
        parent: &'a Self,
        now: WallTime,
    ) -> Option<&'a Override> {
        let suspension = parent.suspension(None, now);
        suspension.filter(|it| self.pinned(now).is_none_or(|pin| pin.at < it.at))
    }

    /// Its pin, as opposed to a promotion.
    pub fn pinned(&self, now: WallTime) -> Option<&Override> {
        let mut overrides = self.active_overrides(now);
        overrides.find(|it| matches!(it.order, Order::Pin(_)))
    }

    /// The promoted revision, even if a pin takes precedence.
    pub fn promoted(&self, now: WallTime) -> Option<&Revision> {
        self.active_overrides(now).find_map(|it| match &it.order {
            Order::Promote(revision) => Some(revision),
            Order::Suspend(_) | Order::Pin(_) | Order::Approve(_) => None,
        })
    }

    /// The revision that a new one must descend from.
    pub fn history_baseline(&self) -> Option<&Revision> {
        self.baselines.history.as_ref().or(self.applied.as_ref())
    }

    /// The revision that the guard for destructive changes compares a new one with.
    pub fn changes_baseline(&self) -> Option<&Revision> {
        self.baselines.changes.as_ref().or(self.applied.as_ref())
    }

    /// The pinned or promoted revision, with its override.
    pub fn pin(&self, now: WallTime) -> Option<(&Revision, &Override)> {
        let pins = self.active_overrides(now).filter_map(|it| match &it.order {
            Order::Pin(revision) => Some((0, revision, it)),
            Order::Promote(revision) => Some((1, revision, it)),
            Order::Suspend(_) | Order::Approve(_) => None,
        });
        let first = pins.min_by_key(|(rank, ..)| *rank);
        first.map(|(_, revision, by)| (revision, by))
    }

    /// Whether a user has approved the plan with this digest.
    pub fn is_approved(&self, plan: &Digest, now: WallTime) -> bool {
        let is_match = |it: &Override| matches!(&it.order, Order::Approve(of) if of == plan);
        self.active_overrides(now).any(is_match)
    }

    /// Whether a user has approved the plan with this digest, or released its hold.
    pub fn has_approval(&self, plan: &Digest, now: WallTime) -> bool {
        let is_match = |it: &Release| it.reason == HoldReason::Approval && it.digest == *plan;
        self.released.iter().any(is_match) || self.is_approved(plan, now)
    }

    /// The worst reported health of its objects.
    pub fn health(&self) -> Health {
        match self.fate {
            None => Health::Progressing,
            Some(_) if self.deviates_from_branch() => Health::Healthy,
            Some(fate) => fate.health,
        }
    }

    /// Describes how a source with these overrides deviates from its branch, as a phrase to follow
    /// its name. The kernel records no cause other than a pin or a suspension.
    pub fn deviation_reason(overrides: &[Override]) -> String {
        let other = "is at a commit that is not known to be on its branch, \
            or has manual changes (see `kelson drift -A`)";
        let mut orders = overrides.iter().map(|it| &it.order);
        let order = orders.find(|it| matches!(it, Order::Pin(_) | Order::Suspend(None)));
        order.map_or_else(|| other.to_owned(), |order| format!("is {order}"))
    }

    /// Whether it is healthy but deviates from its branch, so that no soak time accrues.
    pub fn deviates_from_branch(&self) -> bool {
        self.fate.is_some_and(|it| it.health == Health::Suspended)
    }

    /// The applied revision, if it is healthy, and since when.
    pub fn healthy(&self) -> Option<(&Revision, WallTime)> {
        let fate = self.fate.filter(|fate| fate.health == Health::Healthy)?;
        Some((self.applied.as_ref()?, fate.since))
    }

    /// The soak of its versions. Until one is stored, the applied revision is the only version.
    pub fn soak(&self) -> Cow<'_, Soak> {
        if let Some(soak) = &self.soak {
            return Cow::Borrowed(soak);
        }
        let mut soak = Soak::default();
        if let Some((revision, wall)) = self.healthy() {
            let cluster = ClusterTime(0);
            soak.clock = Some(SoakClock { wall, cluster });
            soak.versions.push(Version {
                revision: revision.clone(),
                soaked: Some(Millis(0)),
                changes: Default::default(),
            });
        }
        Cow::Owned(soak)
    }

    /// The prune guard's hold that is neither confirmed nor reverted, if any.
    pub fn prune_hold(&self) -> Option<&Held> {
        let mut reported = self.holds.iter();
        let reported = reported.find(|it| it.reason == HoldReason::PruneGuard);
        reported.or(self.held_deletion.as_ref().map(|it| &it.hold))
    }

    /// Maximum number of individually recorded prunes.
    pub const MAX_PRUNE_RECORDS: usize = 100;

    /// The number of objects pruned automatically within `window` before `now`.
    pub fn pruned_within(&self, window: Millis, now: WallTime) -> usize {
        let since = now.0.saturating_sub(window.0);
        let recent = self.pruned.iter().filter(|pruned| pruned.at.0 > since);
        recent
            .map(|pruned| usize::try_from(pruned.objects).unwrap_or(usize::MAX))
            .fold(0, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Namespace;

    #[test]
    fn obsolete_fields_are_read_but_not_written() {
        let revision = "a".repeat(40);
        for confirmed in [format!("\"{revision}\""), "null".to_owned()] {
            let text = format!(
                r#"{{"name":"dev","branch":"main","observed":null,"applied":null,"sync":"Synced","held":null,"confirmed":{confirmed}}}"#
            );
            let read: Result<SourceRecord, _> = serde_json::from_str(&text);
            let written = read.and_then(|read| serde_json::to_string(&read));
            let is_gone = written.is_ok_and(|it| !it.contains("confirmed"));
            assert!(is_gone, "{text}");
        }
    }

    #[test]
    fn a_hold_digest_covers_reason_revision_and_objects_in_any_order() {
        let key = |name: &str| ObjectKey::new("Service", Namespace::default_namespace(), name);
        let (a, b) = (key("a"), key("b"));
        let revision = |digit: &str| digit.repeat(40).parse::<Revision>();
        let (Ok(one), Ok(two)) = (revision("1"), revision("2")) else {
            unreachable!()
        };
        let digest = Held::digest_of(&HoldReason::PruneGuard, &one, [&a, &b]);
        assert_eq!(
            digest,
            Held::digest_of(&HoldReason::PruneGuard, &one, [&b, &a])
        );
        assert_ne!(
            digest,
            Held::digest_of(&HoldReason::PruneGuard, &two, [&a, &b])
        );
        assert_ne!(
            digest,
            Held::digest_of(&HoldReason::ForcePush, &one, [&a, &b])
        );
        assert_ne!(digest, Held::digest_of(&HoldReason::PruneGuard, &one, [&a]));
    }

    #[test]
    fn prunes_before_the_window_are_not_counted() {
        let pruned = |at, objects| Pruned {
            at: WallTime(at),
            objects,
        };
        let record = SourceRecord {
            pruned: vec![pruned(100, 5), pruned(1000, 2), pruned(1500, 1)],
            ..SourceRecord::default()
        };
        assert_eq!(record.pruned_within(Millis(1000), WallTime(1600)), 3);
        assert_eq!(record.pruned_within(Millis(1000), WallTime(2500)), 0);
        assert_eq!(record.pruned_within(Millis(5000), WallTime(1600)), 8);
    }
}
