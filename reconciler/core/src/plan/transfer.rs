//! Transfers: what one source wants no more and another one does changes hands, and runs on.
//!
//! Nothing is removed that another source wants, or may want, at the tip of its branch; and nothing
//! goes over to one whose applied revision would remove it.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{self, Git, MAX_SOURCES, SourceSpec, Tenancy, declares};
use kelson_model::object::{Namespace, ObjectKey, Sync};
use kelson_model::overrides::{Order, Override};
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, SourceRecord};

use super::shape::{Context, Plan, Step, StepKind, Why, is_ours, line};
use crate::manifest::Loaded;
use crate::observed::{Observed, ObservedObject};

/// The holds of a source that does not see what its branch has.
const CUT_OFF: [HoldReason; 4] = [
    HoldReason::Unreachable,
    HoldReason::BadCredentials,
    HoldReason::RepositoryMissing,
    HoldReason::BranchMissing,
];

/// Another source, with its rights now and once the plan is carried out.
struct Other<'a> {
    record: &'a SourceRecord,
    rights: [Tenancy; 2],
    /// What declares it.
    spec: Option<SourceSpec>,
    /// The one namespace of all that it asks for at this revision, where that is known.
    namespace: Option<Namespace>,
}

impl<'a> Other<'a> {
    fn of(
        record: &'a SourceRecord,
        loaded: &Loaded,
        observed: &Observed,
        context: Context<'_>,
    ) -> Option<Self> {
        let source = context.source;
        let rights = |is_after: bool| {
            Tenancy::of(&record.name, |key| {
                let live = observed.get(key)?;
                let set = loaded
                    .object(key)
                    .filter(|_| is_after && is_ours(live, source));
                let spec = set.map_or(&live.spec, |it| &it.desired.spec);
                Some((spec, live.source.as_deref()))
            })
        };
        let rights = [rights(false)?, rights(true)?];
        Some(Self {
            record,
            rights,
            spec: declaration(&record.name, observed),
            namespace: namespace_of(&record.name, loaded, observed, context),
        })
    }

    /// Whether this revision may give it an object, by what its overlay says.
    fn may_make(&self, key: &ObjectKey) -> bool {
        self.namespace
            .as_ref()
            .is_none_or(|it| *it == key.namespace)
    }

    /// What else ends a wait for it, as the end of a sentence.
    fn ways_out(&self) -> &'static str {
        match &self.spec {
            Some(spec) if spec.overlay.is_some() && self.namespace.is_none() => {
                "; or until its `may` leaves this object out, or its overlay names another `namespace`"
            }
            Some(_) => "; or until its `may` leaves this object out",
            None => "",
        }
    }

    fn may_have(&self, key: &ObjectKey) -> bool {
        self.rights
            .iter()
            .all(|it| it.objection_to_key(key).is_none())
    }

    /// Whether its claims are those of the revision that it has applied, and stays at.
    fn has_applied_its_claims(&self) -> bool {
        let applied = self.record.applied.as_ref();
        let leads_away = |it: &Override| matches!(&it.order, Order::Pin(to) if Some(to) != applied);
        self.record.observed.as_ref() == applied && !self.record.overrides.iter().any(leads_away)
    }

    /// A source lists only the first of what it wants. Once it has those, it lists the next.
    fn wants_more(&self, going: &BTreeSet<&ObjectKey>, observed: &Observed) -> bool {
        let record = self.record;
        let has = |key: &ObjectKey| {
            observed
                .get(key)
                .is_some_and(|it| is_ours(it, &record.name))
        };
        record.waiting_more > 0 && record.claims().any(|it| going.contains(it) || has(it))
    }

    /// What has to happen before it is known what it wants, where that is not known.
    fn awaited(&self, observed: &Observed, context: Context<'_>) -> Option<&'static str> {
        let record = self.record;
        let is_first = self.spec.as_ref().is_none_or(|it| it.after.is_none());
        let mut orders = record.overrides.iter().map(|it| &it.order);
        let follows = is_first && !orders.any(|it| matches!(it, Order::Pin(_) | Order::Promote(_)));
        let is_here = record.observed.is_some() && record.observed.as_ref() == context.revision;
        let is_earlier = context.terms.earlier.contains(&record.name);
        let is_beside = branch(&record.name, observed) == branch(context.source, observed);
        // A rollback waits only for who is on the way to its revision.
        let is_on_the_way = is_here || follows && is_earlier;
        if is_pinned(context.terms.overrides) && !is_on_the_way {
            return None;
        }
        if !follows && !is_here {
            return if !is_beside || comes_after(&record.name, context.source, observed) {
                None
            } else if is_pinned(&record.overrides) {
                Some("is unpinned: a commit may give it to that one")
            } else {
                // Before its first promotion has arrived, it is at no revision.
                let is_behind = is_earlier || record.observed.is_none();
                is_behind.then_some("is promoted to this revision, which may give it to that one")
            };
        }
        let is_held = |reason| record.holds.iter().any(|it| it.reason == reason);
        // One repository may have two addresses: who cannot look may be on the same branch.
        if (is_here || is_beside || is_earlier) && CUT_OFF.into_iter().any(is_held) {
            return Some("can read its repository: a commit may give it to that one");
        }
        if !is_here && !is_beside {
            None
        } else if record.errors.iter().any(Fault::keeps_back) {
            Some("has no errors: a file that it cannot read may ask for it")
        } else if is_held(HoldReason::Suspended) {
            Some("is resumed: a commit may give it to that one")
        } else if is_held(HoldReason::Unverified) || is_held(HoldReason::EmptyTree) {
            Some("can read its revision, which may give it to that one")
        } else if record.sync == Sync::Unknown && record.holds.is_empty() {
            Some("has told its errors: a file that it cannot read may ask for it")
        } else {
            is_earlier.then_some("has read this revision, which may give it to that one")
        }
    }
}

fn is_pinned(overrides: &[Override]) -> bool {
    overrides.iter().any(|it| matches!(it.order, Order::Pin(_)))
}

fn declaration(source: &str, observed: &Observed) -> Option<SourceSpec> {
    let live = observed.get(&declared::key_of(source)?)?;
    SourceSpec::from_spec(&live.spec).ok()
}

/// The namespace that the overlay of another source names, where that one reads these manifests,
/// and is not about to read others.
fn namespace_of(
    other: &str,
    loaded: &Loaded,
    observed: &Observed,
    context: Context<'_>,
) -> Option<Namespace> {
    let spec = declaration(other, observed)?;
    let overlay = spec.overlay.as_ref()?;
    let mut overlays = context.terms.overlays.iter();
    let (_, namespace) = overlays.find(|(name, _)| name == overlay)?;
    let next = loaded.object(&declared::key_of(other)?);
    let next = next.and_then(|it| SourceSpec::from_spec(&it.desired.spec).ok());
    let is_kept = next.is_none_or(|it| {
        it.overlay == spec.overlay && it.source == spec.source && it.git == spec.git
    });
    let is_same = repository(other, observed).0 == repository(context.source, observed).0;
    (is_kept && is_same).then(|| namespace.clone())
}

/// Whether revisions are promoted to one source from another, in however many steps.
fn comes_after(later: &str, source: &str, observed: &Observed) -> bool {
    let mut at = later.to_owned();
    for _ in 0..MAX_SOURCES {
        match declaration(&at, observed).and_then(|spec| spec.before(&at)) {
            Some(before) if before == source => return true,
            Some(before) => at = before,
            None => break,
        }
    }
    false
}

/// The source whose repository and folder one reads, with what declares it.
fn repository(source: &str, observed: &Observed) -> (String, Option<SourceSpec>) {
    declared::repository_of(source, |name| {
        let live = observed.get(&declared::key_of(name)?)?;
        Some((
            SourceSpec::from_spec(&live.spec).ok()?,
            live.source.clone()?,
        ))
    })
}

/// What tells the branch that a source reads from others.
fn branch(source: &str, observed: &Observed) -> [Option<String>; 5] {
    let (at, spec) = repository(source, observed);
    let git = spec.and_then(|spec| spec.git).unwrap_or(Git {
        url: at,
        ..Git::default()
    });
    [Some(git.url), git.branch, git.tag, git.commit, git.semver]
}

/// Takes out of `unwanted` what goes over to another source, or may be about to.
pub(super) fn hand_over(
    unwanted: &mut Vec<&ObservedObject>,
    loaded: &Loaded,
    observed: &Observed,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let others = context.terms.others.iter();
    let others: Vec<Other<'_>> = others
        .filter_map(|it| Other::of(it, loaded, observed, context))
        .collect();
    let claimed = others
        .iter()
        .filter(|it| it.has_applied_its_claims())
        .flat_map(|it| it.record.claims().filter(|key| it.may_have(key)));
    let claimed: BTreeSet<&ObjectKey> = claimed.collect();
    let mut wanted: BTreeMap<&ObjectKey, &str> = BTreeMap::new();
    for other in &others {
        let wishes = other.record.kept.iter();
        let wishes = wishes.filter(|it| it.reason.wants() && other.may_have(&it.object));
        wanted.extend(wishes.map(|it| (&it.object, other.record.name.as_str())));
    }
    let going: BTreeSet<&ObjectKey> = unwanted.iter().map(|live| &live.key).collect();
    // Each with whether its overlay counts: what it wants already may be of another revision.
    let mut undecided: Vec<(&Other<'_>, &str, bool)> = Vec::new();
    for other in &others {
        if other.wants_more(&going, observed) {
            undecided.push((other, "has taken all that it wants", false));
        } else if let Some(until) = other.awaited(observed, context) {
            undecided.push((other, until, true));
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
        if let Some(other) = wanted.get(key) {
            let message = format!("it stays until {other} has applied a revision that wants it");
            plan.report.push(line(key, Why::Transferring, message));
            return false;
        }
        // One that may have everything must not keep a broken source from being taken away.
        let waits = undecided
            .iter()
            .filter(|(it, _, by_overlay)| !*by_overlay || it.may_make(key))
            .find(|(it, ..)| it.may_have(key) && !declares(&key.kind));
        if let Some((other, until, by_overlay)) = waits {
            let ways_out = if *by_overlay { other.ways_out() } else { "" };
            let message = format!("it stays until {} {until}{ways_out}", other.record.name);
            plan.report.push(line(key, Why::Transferring, message));
        }
        waits.is_none()
    });
}

/// Whether the source that had an object is declared no more, so that any other may have it.
pub(super) fn is_orphan(live: &ObservedObject, observed: &Observed) -> bool {
    let declaring = live.source.as_deref().and_then(declared::key_of);
    declaring.is_some_and(|key| !observed.contains_key(&key))
}
