//! The versions of an environment, and how long each has soaked.
//!
//! A *version* is rendered content that was healthy. Commits that change none of it extend the
//! last version. One clock counts for all versions, so each keeps soaking while later ones roll
//! out. A failure or rollback of an object ends the soak of the versions that contain it.

use serde::{Deserialize, Serialize};

use crate::id::{Digest, Index, Revision};
use crate::object::ObjectKey;
use crate::quantity::Millis;
use crate::time::{ClusterTime, WallTime};

/// The soak of an environment's versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Soak {
    /// Oldest first; at most [`Soak::MAX_VERSIONS`].
    pub versions: Vec<Version>,
    /// Absent while the soak is paused.
    pub clock: Option<SoakClock>,
    /// Whether something has changed or failed since the last healthy report.
    pub is_stale: bool,
    /// The changes since the last version.
    #[serde(skip)]
    pub pending: ChangeSet,
    /// The workloads in a slow crash loop, and when each counts as recovered.
    #[serde(skip)]
    pub crashing: Vec<(ObjectKey, WallTime)>,
}

/// The time from which the soak accrues. It is in the future during a slow crash loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoakClock {
    /// In wall time.
    pub wall: WallTime,
    /// In cluster time, which stands still while no leader observes the environment.
    pub cluster: ClusterTime,
}

/// Content that an environment has run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// The newest healthy commit with this content.
    pub revision: Revision,
    /// Its soak time when the clock last started; absent if its soak has ended.
    pub soaked: Option<Millis>,
    /// How it differs from the previous version.
    #[serde(skip)]
    pub changes: ChangeSet,
}

/// Changes of objects, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChangeSet {
    /// At most [`ChangeSet::MAX_CHANGES`].
    pub changes: Vec<ObjectChange>,
    /// Whether there were more.
    pub is_truncated: bool,
}

/// One change of an object by a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectChange {
    /// The object.
    pub object: ObjectKey,
    /// The log entry that applied it.
    pub index: Index,
    /// What it replaced; absent if it created the object.
    pub before: Option<ObjectContent>,
    /// Whether it changed the release.
    pub is_release: bool,
}

/// Identifies what git declares for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectContent {
    /// The digest of its labels, lifecycle and specification.
    pub all: Digest,
    /// The digest of its release, or of the specification if it is not a workload.
    pub release: Digest,
}

/// The earlier change that a commit takes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reverted {
    /// The log entry that applied it.
    pub index: Index,
    /// Whether the object returns to an earlier release.
    pub is_release: bool,
}

impl ChangeSet {
    /// Maximum number of recorded changes.
    pub const MAX_CHANGES: usize = 200;

    fn push(&mut self, change: ObjectChange) {
        match self.changes.len() < Self::MAX_CHANGES {
            true => self.changes.push(change),
            false => self.is_truncated = true,
        }
    }

    fn of<'a>(&'a self, object: &'a ObjectKey) -> impl Iterator<Item = &'a ObjectChange> {
        self.changes.iter().filter(move |it| it.object == *object)
    }
}

impl Soak {
    /// Maximum number of versions that soak at once. Beyond it, close neighbours are merged.
    pub const MAX_VERSIONS: usize = 32;
    /// Maximum number of remembered crash loops.
    const MAX_CRASHING: usize = 16;

    /// The versions whose soak has not ended, oldest first, with the time at which each completes
    /// `soak`. Empty while the soak is paused.
    pub fn due(&self, soak: Millis) -> impl DoubleEndedIterator<Item = (&Revision, WallTime)> {
        self.versions.iter().filter_map(move |it| {
            let left = soak.0.saturating_sub(it.soaked?.0);
            let due = WallTime(self.clock?.wall.0.saturating_add(left));
            Some((&it.revision, due))
        })
    }

    /// Whether a healthy environment must be reported as such, although its health is unchanged.
    pub fn awaits_report(&self) -> bool {
        self.clock.is_none() || self.is_stale
    }

    /// Stops the clock. Every version keeps its soak time.
    pub fn pause(&mut self, now: SoakClock) {
        let Some(since) = self.clock.take() else {
            return;
        };
        let elapsed = now.wall.0.saturating_sub(since.wall.0);
        let elapsed = elapsed.min(now.cluster.since(since.cluster).0);
        for soaked in self.versions.iter_mut().filter_map(|it| it.soaked.as_mut()) {
            soaked.0 = soaked.0.saturating_add(elapsed);
        }
    }

    /// Records that `revision` is healthy, and starts the clock. `may_soak` is false if it contains
    /// a rolled-back release. `longest` is the longest soak that any next environment asks for.
    pub fn record_healthy(
        &mut self,
        revision: &Revision,
        may_soak: bool,
        longest: Millis,
        now: SoakClock,
    ) {
        self.pause(now);
        let changes = std::mem::take(&mut self.pending);
        let soaked = may_soak.then_some(Millis(0));
        match self.versions.last_mut() {
            Some(last) if changes == ChangeSet::default() => {
                last.revision = revision.clone();
                last.soaked = last.soaked.filter(|_| may_soak).or(soaked);
            }
            Some(_) | None => self.versions.push(Version {
                revision: revision.clone(),
                soaked,
                changes,
            }),
        }
        self.trim(longest);
        self.crashing.retain(|(_, until)| *until > now.wall);
        let wall = self.crashing.iter().map(|(_, until)| *until).max();
        let wall = wall.unwrap_or(now.wall);
        let cluster = now.cluster.after(Millis(wall.0.saturating_sub(now.wall.0)));
        (self.clock, self.is_stale) = (Some(SoakClock { wall, cluster }), false);
    }

    /// Drops the versions that every next environment has passed, and merges one into its
    /// successor if too many remain. The oldest is never merged, so that it completes its soak.
    fn trim(&mut self, longest: Millis) {
        let is_complete = |it: &Version| it.soaked.is_some_and(|soaked| soaked >= longest);
        let passed = self.versions.iter().rposition(is_complete);
        self.versions.drain(..passed.unwrap_or(0));
        if self.versions.len() <= Self::MAX_VERSIONS {
            return;
        }
        let gap = |three: &[Version]| match three {
            [
                before,
                Version {
                    soaked: Some(_), ..
                },
                after,
            ] => (before.soaked.zip(after.soaked))
                .map_or(u64::MAX, |(before, after)| before.0.saturating_sub(after.0)),
            _ => 0,
        };
        let gaps = self.versions.windows(3).map(gap).enumerate();
        let Some((before, _)) = gaps.min_by_key(|(_, gap)| *gap) else {
            return;
        };
        let merged = self.versions.remove(before + 1);
        if let Some(next) = self.versions.get_mut(before + 1) {
            let own = std::mem::replace(&mut next.changes, merged.changes);
            next.changes.is_truncated |= own.is_truncated;
            own.changes.into_iter().for_each(|it| next.changes.push(it));
        }
    }

    /// Records a change by a commit. A new release ends the crash loop of its workload.
    pub fn record_change(&mut self, change: ObjectChange) {
        if change.is_release {
            self.crashing.retain(|(object, _)| *object != change.object);
        }
        self.pending.push(change);
        self.is_stale = true;
    }

    /// Ends the soak of the versions since an object last had `content`, if it had. Call it before
    /// [`Self::record_change`]. `has_run` tells whether it ever had that release, which decides for
    /// a version whose changes were not all recorded.
    pub fn end_reverted(
        &mut self,
        change: &ObjectChange,
        content: Option<&ObjectContent>,
        has_run: impl FnOnce() -> bool,
    ) -> Option<Reverted> {
        let is_return = |earlier: &&ObjectChange| match change.is_release {
            true => {
                let before = earlier.before.as_ref();
                earlier.is_release && before.map(|it| &it.release) == content.map(|it| &it.release)
            }
            false => earlier.before.as_ref() == content,
        };
        let found = self.change_sets().rev().find_map(|(position, set)| {
            Some((
                position,
                set.of(&change.object).filter(is_return).last()?.index,
            ))
        });
        // A version may have changed the object without a record of that.
        let unknown = self.versions.iter().position(|it| {
            let is_listed = it.changes.of(&change.object).next().is_some();
            it.soaked.is_some() && it.changes.is_truncated && !is_listed
        });
        let unknown = unknown.filter(|_| change.is_release && has_run());
        if let Some(first) = found.map(|(position, _)| position).or(unknown) {
            self.end_from(first);
        }
        let is_release = change.is_release;
        found.map(|(_, index)| Reverted { index, is_release })
    }

    /// Ends the soak of the versions that contain a failed object's release. `is_newest` is false
    /// if the failure is that of the release which a rollout replaces.
    pub fn end_failed(&mut self, object: &ObjectKey, is_newest: bool) {
        let sets = self.change_sets().rev();
        let released = sets
            .filter(|(position, _)| is_newest || *position < self.versions.len())
            .find(|(_, set)| set.of(object).any(|it| it.is_release))
            .map(|(position, _)| position);
        self.end_from(released.unwrap_or(0));
    }

    /// Ends the soak of every version in which an object has a release, including those from before
    /// it returned to that release. `declared` is its release after the recorded changes.
    pub fn end_release(&mut self, object: &ObjectKey, release: &Digest, declared: &Digest) {
        let (mut has_it, mut is_unknown) = (declared == release, false);
        let mut later = &self.pending;
        for version in self.versions.iter_mut().rev() {
            match later.of(object).next() {
                Some(first) => {
                    has_it = (first.before.as_ref()).is_some_and(|it| it.release == *release);
                    is_unknown = false;
                }
                None => is_unknown |= later.is_truncated,
            }
            if (has_it || is_unknown) && version.soaked.take().is_some() {
                self.is_stale = true;
            }
            later = &version.changes;
        }
    }

    /// Pauses the soak until a crashing workload has recovered or gets a new release.
    pub fn pause_for_crash(&mut self, object: &ObjectKey, until: WallTime, now: SoakClock) {
        self.pause(now);
        match self.crashing.iter_mut().find(|(known, _)| known == object) {
            Some((_, known)) => *known = until.max(*known),
            None => self.crashing.push((object.clone(), until)),
        }
        self.crashing.sort_by_key(|(_, until)| *until);
        let surplus = self.crashing.len().saturating_sub(Self::MAX_CRASHING);
        self.crashing.drain(..surplus);
    }

    /// Follows the rename of an object.
    pub fn rename(&mut self, former: &ObjectKey, key: &ObjectKey) {
        let sets = self.versions.iter_mut().map(|it| &mut it.changes);
        let changes = sets
            .chain([&mut self.pending])
            .flat_map(|it| &mut it.changes);
        let crashing = self.crashing.iter_mut().map(|(object, _)| object);
        let objects = changes.map(|it| &mut it.object).chain(crashing);
        for object in objects.filter(|it| **it == *former) {
            object.clone_from(key);
        }
    }

    /// The changes of each version with its position, and then the pending ones.
    fn change_sets(&self) -> impl DoubleEndedIterator<Item = (usize, &ChangeSet)> {
        let versions = self.versions.iter().map(|it| &it.changes).enumerate();
        versions.chain([(self.versions.len(), &self.pending)])
    }

    fn end_from(&mut self, first: usize) {
        for version in self.versions.iter_mut().skip(first) {
            version.soaked = None;
            self.is_stale = true;
        }
    }
}
