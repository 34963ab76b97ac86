//! Plans ownership transfers: an object that moves from one source to another keeps running.
//!
//! An object is transferred only to a source whose applied revision claims it, and is not deleted
//! while it has a [`Reservation`]. The caller finds reservations in the manifests of the sources on
//! the same branch. A source with another URL is assessed here, by its status.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{self, Git, SourceSpec, Tenancy, declares_source};
use kelson_model::object::{ObjectKey, Sync};
use kelson_model::overrides::{Order, Override};
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, SourceRecord};

use super::model::{Plan, PlanContext, SkipReason, Step, StepKind, is_owned_by, line};
use crate::manifest::LoadedCommit;
use crate::observed::{Observed, ObservedObject};

/// The holds of a source that cannot read its branch.
const FETCH_FAILURES: [HoldReason; 4] = [
    HoldReason::Unreachable,
    HoldReason::BadCredentials,
    HoldReason::RepositoryMissing,
    HoldReason::BranchMissing,
];

const UNTIL_APPLIED: &str = "has applied a revision that declares it";

/// Keeps an object from deletion because another source declares it, or might.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reservation {
    /// The object that is kept.
    pub object: ObjectKey,
    /// Why it is kept.
    pub cause: ReservationCause,
    /// The source that it is kept for, which need not exist yet.
    pub source: String,
}

/// What is known about the source of a [`Reservation`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReservationCause {
    /// Its manifests declare the object.
    Declared,
    /// Its manifests name the object in `movedFrom`, and the successor is not healthy yet.
    Renamed,
    /// Some of its manifests are invalid or unreadable.
    Unreadable,
    /// The object is declared behind one of its symbolic links.
    Linked,
    /// It has not finished its first fetch.
    Starting,
    /// This file declares the object and is not loaded. A confirmation permits the deletion.
    Skipped(String),
    /// The same for a new file outside all manifest directories.
    MovedOut(String),
}

impl ReservationCause {
    /// Whether a manifest that wants the object was found.
    pub fn is_certain(&self) -> bool {
        matches!(
            self,
            Self::Declared | Self::Renamed | Self::Linked | Self::Skipped(_) | Self::MovedOut(_)
        )
    }

    /// What the source has to do; `None` if the prune guard decides.
    fn until(&self) -> Option<&'static str> {
        Some(match self {
            Self::Declared => UNTIL_APPLIED,
            Self::Renamed => "runs the workload that names it in `movedFrom`",
            Self::Unreadable => "has no errors: an invalid file may declare it",
            Self::Linked => "reads it: it is behind a symbolic link, which is not followed",
            Self::Starting => "has read its repository, which may declare it",
            Self::Skipped(_) | Self::MovedOut(_) => return None,
        })
    }
}

/// Another source, with its permissions before and after the plan.
struct OtherSource<'a> {
    record: &'a SourceRecord,
    permissions: [Tenancy; 2],
    /// Its declaration.
    spec: Option<SourceSpec>,
}

impl<'a> OtherSource<'a> {
    fn new(
        record: &'a SourceRecord,
        loaded: &LoadedCommit,
        observed: &Observed,
        context: PlanContext<'_>,
    ) -> Option<Self> {
        let source = context.source;
        let permissions = |is_after: bool| {
            Tenancy::resolve(&record.name, |key| {
                let live = observed.get(key)?;
                let set = loaded
                    .object(key)
                    .filter(|_| is_after && is_owned_by(live, source));
                let spec = set.map_or(&live.spec, |it| &it.desired.spec);
                Some((spec, live.source.as_deref()))
            })
        };
        let permissions = [permissions(false)?, permissions(true)?];
        Some(Self {
            record,
            permissions,
            spec: declaration(&record.name, observed),
        })
    }

    fn may_own(&self, key: &ObjectKey) -> bool {
        self.permissions
            .iter()
            .all(|it| it.key_denial(key).is_none())
    }

    /// Whether its claims come from its applied revision, and no pin will move it to another.
    fn has_applied_its_claims(&self) -> bool {
        let applied = self.record.applied.as_ref();
        let pins_elsewhere =
            |it: &Override| matches!(&it.order, Order::Pin(to) if Some(to) != applied);
        self.record.observed.as_ref() == applied
            && !self.record.overrides.iter().any(pins_elsewhere)
    }

    /// Whether it may claim more than it lists. A source lists a limited number of claims, and the
    /// next ones once it owns those.
    fn has_unlisted_claims(&self, undeclared: &BTreeSet<&ObjectKey>, observed: &Observed) -> bool {
        let record = self.record;
        let has = |key: &ObjectKey| {
            observed
                .get(key)
                .is_some_and(|it| is_owned_by(it, &record.name))
        };
        record.waiting_more > 0 && record.claims().any(|it| undeclared.contains(it) || has(it))
    }

    /// What must happen before its claims are known, if they are not.
    fn awaited(&self, observed: &Observed, context: PlanContext<'_>) -> Option<&'static str> {
        let record = self.record;
        if branch(&record.name, observed) == branch(context.source, observed) {
            return None;
        }
        let is_first = self.spec.as_ref().is_none_or(|it| it.after.is_none());
        let mut orders = record.overrides.iter().map(|it| &it.order);
        let tracks_branch =
            is_first && !orders.any(|it| matches!(it, Order::Pin(_) | Order::Promote(_)));
        let is_here = record.observed.is_some() && record.observed.as_ref() == context.revision;
        let is_coming = tracks_branch && context.controls.earlier.contains(&record.name);
        let is_held = |reason| record.holds.iter().any(|it| it.reason == reason);
        // One repository may have two URLs, so a source that cannot fetch may be on this branch.
        if (is_here || is_coming) && FETCH_FAILURES.into_iter().any(is_held) {
            Some("can read its repository: a commit may transfer the object there")
        } else if !is_here {
            None
        } else if record.errors.iter().any(Fault::is_blocking) {
            Some("has no errors: an unreadable file may declare it")
        } else if is_held(HoldReason::Suspended) {
            Some("is resumed: a commit may transfer the object there")
        } else if is_held(HoldReason::Unverified) || is_held(HoldReason::EmptyTree) {
            Some("can read its revision, which may transfer the object there")
        } else if record.sync == Sync::Unknown && record.holds.is_empty() {
            Some("has reported its errors: an unreadable file may declare it")
        } else {
            None
        }
    }
}

fn declaration(source: &str, observed: &Observed) -> Option<SourceSpec> {
    let live = observed.get(&declared::source_key(source)?)?;
    SourceSpec::from_spec(&live.spec).ok()
}

/// The source whose repository and directory `source` reads, with its declaration.
fn repository(source: &str, observed: &Observed) -> (String, Option<SourceSpec>) {
    declared::repository_of(source, |name| {
        let live = observed.get(&declared::source_key(name)?)?;
        Some((
            SourceSpec::from_spec(&live.spec).ok()?,
            live.source.clone()?,
        ))
    })
}

/// Identifies the repository and the branch, tag or commit that a source tracks.
pub fn branch(source: &str, observed: &Observed) -> [Option<String>; 5] {
    let (at, spec) = repository(source, observed);
    let git = spec.and_then(|spec| spec.git).unwrap_or(Git {
        url: at,
        ..Git::default()
    });
    [Some(git.url), git.branch, git.tag, git.commit, git.semver]
}

/// Removes from `unwanted` the objects that are, or may soon be, transferred to another source.
pub(super) fn plan_transfers(
    unwanted: &mut Vec<&ObservedObject>,
    loaded: &LoadedCommit,
    observed: &Observed,
    context: PlanContext<'_>,
    plan: &mut Plan,
) {
    let others = context.controls.others.iter();
    let others: Vec<OtherSource<'_>> = others
        .filter_map(|it| OtherSource::new(it, loaded, observed, context))
        .collect();
    let claimed = others
        .iter()
        .filter(|it| it.has_applied_its_claims())
        .flat_map(|it| it.record.claims().filter(|key| it.may_own(key)));
    let claimed: BTreeSet<&ObjectKey> = claimed.collect();
    let mut reserved = BTreeMap::new();
    for other in &others {
        let claims = other.record.kept.iter();
        let claims = claims.filter(|it| it.reason.is_claim() && other.may_own(&it.object));
        let wait = (&other.record.name, UNTIL_APPLIED);
        reserved.extend(claims.map(|it| (&it.object, wait)));
    }
    for it in context.controls.reservations {
        if let Some(until) = it.cause.until() {
            reserved.entry(&it.object).or_insert((&it.source, until));
        }
    }
    let undeclared: BTreeSet<&ObjectKey> = unwanted.iter().map(|live| &live.key).collect();
    let mut undecided: Vec<(&OtherSource<'_>, &str)> = Vec::new();
    for other in &others {
        if other.has_unlisted_claims(&undeclared, observed) {
            undecided.push((other, "has adopted all objects that it declares"));
        } else if let Some(until) = other.awaited(observed, context) {
            undecided.push((other, until));
        }
    }
    unwanted.retain(|live| {
        let key = &live.key;
        if claimed.contains(key) {
            plan.steps.push(Step {
                wave: 2,
                kind: StepKind::Transfer,
                object: key.clone(),
                fields: Vec::new(),
                origin: live.origin.clone(),
                is_drift: false,
                held: None,
            });
            return false;
        }
        // A source with full permissions must not prevent the deletion of a broken source.
        let possible = undecided
            .iter()
            .find(|(it, _)| it.may_own(key) && !declares_source(&key.kind))
            .map(|(it, until)| (&it.record.name, *until));
        let waits = reserved.get(key).copied().or(possible);
        if let Some((other, until)) = waits {
            let message = format!("it stays until {other} {until}");
            plan.report
                .push(line(key, SkipReason::Transferring, message));
        }
        waits.is_none()
    });
}

/// Whether an object's source no longer exists, so that any other may adopt it.
pub(super) fn is_orphan(live: &ObservedObject, observed: &Observed) -> bool {
    let declaring = live.source.as_deref().and_then(declared::source_key);
    declaring.is_some_and(|key| !observed.contains_key(&key))
}
