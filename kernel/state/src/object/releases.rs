//! Groups an object's generations into releases, and records where each came from.
//!
//! *Guarantees*: while any generation of a release is retained, so is the one that began it. No
//! number of other changes evicts the last [`RETAINED_RELEASES`] releases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::history::{Change, Operation};
use kelson_model::id::Revision;
use kelson_model::release::{CommitRef, ReleaseRef, ReleaseState, ReleaseView};
use kelson_model::template_reader::TemplateReader;
use kelson_model::workload_record::{GenerationCause, GenerationInfo};
use kelson_scheduler_api::RETAINED_GENERATIONS;

use super::{Generation, Object, policy_history};
use crate::compat::{self, RetentionCandidate};
use crate::context::Context;

/// How many of the newest releases are retained, and how many of those that an undo returns to.
const RETAINED_RELEASES: usize = 5;

impl Generation {
    /// The number of the generation that began its release.
    pub fn release(&self) -> u64 {
        match self.release {
            0 => self.restores().unwrap_or(self.number),
            release => release,
        }
    }

    /// The newest commit that made it or, if that is unknown, the revision that deployed it.
    pub fn commit(&self) -> Option<&Revision> {
        let info = self.info.as_ref()?;
        let newest = info.commits.first().map(|it| &it.revision);
        newest.or(info.revision.as_ref())
    }

    /// Whether a commit or a rollback created it, as opposed to an edit or a restart.
    pub fn is_from_git(&self) -> bool {
        !self.has_cause(GenerationCause::Edit) && !self.has_cause(GenerationCause::Restart)
    }

    fn restores(&self) -> Option<u64> {
        self.info.as_ref()?.restores
    }

    fn has_cause(&self, cause: GenerationCause) -> bool {
        self.info.as_ref().is_some_and(|it| it.cause == cause)
    }
}

impl Object {
    /// The release that new tasks run.
    pub fn release(&self) -> u64 {
        self.target_generation().map_or(0, |it| it.release())
    }

    /// That release with its commit, from cluster version 5 on.
    pub fn release_ref(&self) -> Option<ReleaseRef> {
        let number = Some(self.target_generation()?.release).filter(|it| *it > 0)?;
        let commit = self.start_of(number).and_then(|it| it.commit()).cloned();
        Some(ReleaseRef { number, commit })
    }

    /// Its newest generation as a change in its source's history.
    pub(crate) fn change(&self, operation: Operation, fields: Vec<String>) -> Change {
        let newest = self.workload.and(self.history.last());
        Change {
            fields,
            release: newest.map_or(0, |it| it.release),
            ..Change::new(self.key.clone(), operation, self.generation)
        }
    }

    /// The oldest retained generation of a release, which records its origin.
    pub fn start_of(&self, release: u64) -> Option<&Arc<Generation>> {
        self.history.iter().find(|it| it.release() == release)
    }

    /// The generation that a return to a release starts from: its newest, unless that never
    /// completed its rollout or has manual edits.
    pub fn restore_point(&self, release: u64) -> Option<&Arc<Generation>> {
        let generations = self.history.iter().filter(|it| it.release() == release);
        generations.max_by_key(|it| (!self.is_unproven(it), !it.has_cause(GenerationCause::Edit)))
    }

    /// Whether a generation is known never to have completed its rollout.
    pub fn is_unproven(&self, generation: &Generation) -> bool {
        let is_newer = generation.number > self.good_generation;
        self.good_generation > 0 && generation.info.as_ref().map_or(is_newer, |it| !it.was_good)
    }

    /// Whether a release failed or was replaced by an older one, and has not run since.
    pub fn is_rolled_back(&self, release: u64) -> bool {
        let mut successor = None;
        for generation in self.history.iter().rev() {
            if generation.release() == release {
                return release != self.release()
                    && (generation.has_failed || successor.is_none_or(|it| it < release));
            }
            successor = Some(generation.release());
        }
        false
    }

    /// Its retained releases, newest first.
    pub fn releases(&self) -> Vec<ReleaseView> {
        let numbers = BTreeSet::from_iter(self.history.iter().map(|it| it.release()));
        let numbers = numbers.into_iter().rev();
        numbers.filter_map(|it| self.release_view(it)).collect()
    }

    /// Describes a retained release.
    pub fn release_view(&self, number: u64) -> Option<ReleaseView> {
        let info = self.start_of(number)?.info.as_ref();
        let state = if number == self.release() {
            ReleaseState::Current
        } else if self.is_rolled_back(number) {
            ReleaseState::RolledBack
        } else if self.is_unproven(self.restore_point(number)?) {
            ReleaseState::Incomplete
        } else {
            ReleaseState::Superseded
        };
        Some(ReleaseView {
            number,
            state,
            revision: info.and_then(|it| it.revision.clone()),
            previous: info.and_then(|it| it.previous.clone()),
            commits: info.map(|it| it.commits.clone()).unwrap_or_default(),
            by: info.map(|it| it.by.clone()),
            at: info.map(|it| it.at.to_string()),
        })
    }

    fn is_manual(&self, release: u64) -> bool {
        let start = self.start_of(release);
        start.is_some_and(|it| it.has_cause(GenerationCause::Edit))
    }

    /// The restore points of the releases from git that completed their rollout, newest first,
    /// without those that a rollback has undone or skipped.
    pub(super) fn proven_releases(&self) -> impl Iterator<Item = &Arc<Generation>> {
        let mut oldest = u64::MAX;
        let releases = self.history.iter().rev().map(|it| it.release());
        releases
            .filter(move |it| {
                let is_older = *it < oldest;
                oldest = oldest.min(*it);
                is_older
            })
            .filter(|it| !self.is_manual(*it) && !self.is_rolled_back(*it))
            .filter_map(|it| self.restore_point(it))
            .filter(|it| !self.is_unproven(it))
    }

    /// Assigns a release to each generation that has none: a new one, and those from before
    /// cluster version 5.
    pub(crate) fn assign_releases(&mut self, reader: TemplateReader<'_>) {
        if !Feature::Releases.is_in(reader.version) {
            return;
        }
        while let Some(index) = self.history.iter().position(|it| it.release == 0) {
            let release = self.continued_release(index, reader);
            if let Some(generation) = self.history.get_mut(index).map(Arc::make_mut) {
                generation.release = release.unwrap_or(generation.number).max(1);
            }
        }
    }

    /// The earlier release that the generation at an index of the history belongs to.
    fn continued_release(&self, index: usize, reader: TemplateReader<'_>) -> Option<u64> {
        let generation = self.history.get(index)?;
        let earlier = || self.history.iter().take(index).rev();
        let restored = earlier().find(|it| Some(it.number) == generation.restores());
        // The revert of a manual release returns to the one from git.
        let from_git = earlier().find(|it| !self.is_manual(it.release));
        let from_git = from_git.filter(|it| {
            earlier()
                .next()
                .is_some_and(|last| last.number != it.number)
        });
        let mut candidates = earlier().next().into_iter().chain(from_git);
        let same = || candidates.find(|it| reader.is_same_release(&it.spec, &generation.spec));
        restored.or_else(same).map(|it| it.release)
    }

    /// Drops the generations that are no longer needed.
    pub(super) fn prune_history(&mut self, cluster_version: u32) {
        let surplus = self.history.len().saturating_sub(RETAINED_GENERATIONS);
        if surplus == 0 {
            return;
        }
        let mut kept = BTreeSet::from_iter(self.history.iter().skip(surplus).map(|it| it.number));
        kept.insert(self.good_generation);
        kept.extend(policy_history::pinned_generations(self));
        let candidates = self.history.iter().rev().map(|it| RetentionCandidate {
            number: it.number,
            restores: it.restores(),
            is_proven: it.info.is_some() && it.is_from_git() && !self.is_unproven(it),
        });
        if let Some(retained) = compat::retained_generations(cluster_version, candidates) {
            kept.extend(retained);
        } else if self.workload.is_some() {
            let proven = self.proven_releases().take(RETAINED_RELEASES);
            kept.extend(proven.map(|it| it.number));
            // The last generation of a release shows whether it was rolled back.
            let last = BTreeMap::from_iter(self.history.iter().map(|it| (it.release(), it.number)));
            kept.extend(last.into_values().rev().take(RETAINED_RELEASES));
            kept.insert(self.quarantined_generation());
            let generations = self.history.iter().filter(|it| kept.contains(&it.number));
            let starts = Vec::from_iter(generations.map(|it| it.release()));
            kept.extend(starts);
        }
        self.history.retain(|it| kept.contains(&it.number));
    }

    /// Records the origin of the newest generation.
    pub(crate) fn record_origin(
        &mut self,
        cluster_version: u32,
        context: &Context,
        cause: GenerationCause,
    ) {
        if compat::omits_origin(cluster_version, self.workload.is_some()) {
            return;
        }
        if let Some(newest) = self.history.back_mut() {
            let was_good = newest
                .info
                .as_ref()
                .map_or(newest.number == self.good_generation, |it| it.was_good);
            Arc::make_mut(newest).info = Some(GenerationInfo {
                revision: self
                    .revision
                    .clone()
                    .filter(|_| cause == GenerationCause::Commit),
                by: context.principal.clone(),
                at: context.wall,
                cause,
                was_good,
                restores: None,
                previous: None,
                commits: Vec::new(),
            });
        }
    }

    /// Adds the commits since the revision `previous` to the origin of the newest generation. If
    /// they adopt a manual release, they become its origin too.
    pub(crate) fn record_commits(&mut self, previous: Option<Revision>, commits: &[CommitRef]) {
        let Some(newest) = self.history.back_mut().map(Arc::make_mut) else {
            return;
        };
        let Some(info) = &mut newest.info else {
            return;
        };
        info.previous = previous.filter(|it| Some(it) != info.revision.as_ref());
        info.commits = commits.to_vec();
        if let Some(commit) = commits.first() {
            info.by = commit.principal();
            self.changed_by = commit.principal();
        }
        let (origin, release) = (info.clone(), newest.release);
        let is_adopted =
            |it: &&mut Arc<Generation>| it.number == release && it.has_cause(GenerationCause::Edit);
        if let Some(start) = self.history.iter_mut().find(is_adopted)
            && let Some(info) = &mut Arc::make_mut(start).info
        {
            *info = GenerationInfo {
                was_good: info.was_good,
                ..origin
            };
        }
    }

    /// Marks the newest generation as a return to the release of `target`.
    pub(crate) fn record_restored(&mut self, target: &Generation) {
        let Some(newest) = self.history.back_mut().map(Arc::make_mut) else {
            return;
        };
        newest.release = target.release;
        if let Some(info) = &mut newest.info {
            info.cause = GenerationCause::Rollback;
            info.restores = Some(target.restored_number());
            info.revision = target.info.as_ref().and_then(|it| it.revision.clone());
            (info.previous, info.commits) = (None, Vec::new());
        }
    }

    /// Sets the good generation, which proves every generation with the same templates.
    pub(crate) fn set_good_generation(&mut self, number: u64) {
        self.good_generation = number;
        let good = self.generation_of(number).map(|it| it.template_ids.clone());
        for generation in self.history.iter_mut() {
            if Some(&generation.template_ids) == good.as_ref()
                && generation.info.as_ref().is_some_and(|it| !it.was_good)
                && let Some(info) = &mut Arc::make_mut(generation).info
            {
                info.was_good = true;
            }
        }
    }
}
