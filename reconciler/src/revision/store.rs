//! Loads and caches revisions with the current kinds, and determines their ancestry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::secret::KeyView;
use kelson_model::source::SourceRecord;
use kelson_reconciler_core::manifest::{LoadedCommit, Selector};

use super::target_revision::Upstream;
use crate::config::{HasApplied, ReconcilerHooks};
use crate::load::desired::{DesiredState, LoadOptions, Loader};
use crate::load::pool::LoaderPool;
use crate::load::validator::Validator;
use crate::observed::mirror::{Frameworks, Mirror};
use crate::planning::Lineage;
use crate::source::{GitSource, SourceError};
use crate::sync::retry::{PassError, blocking};

/// Maximum number of cached revisions that are only looked at.
const MAX_PREVIEWS: usize = 4;

/// Loads revisions and caches the most recent ones.
pub(crate) struct RevisionStore {
    git: Arc<GitSource>,
    pub(crate) validator: Arc<dyn Validator>,
    has_applied: HasApplied,
    loader: Option<Loader>,
    /// For an instance: the loaders that it uses instead.
    pub(crate) pool: Option<Arc<LoaderPool>>,
    /// The frameworks that the cached revisions were loaded with.
    frameworks: Frameworks,
    desired: Option<Arc<DesiredState>>,
    /// The applied revision, if it is not the newest. The inner value is `None` if git cannot read
    /// it.
    applied_state: Option<(Revision, Option<Arc<DesiredState>>)>,
    /// Other revisions, which the source's outlook depends on.
    previews: BTreeMap<Revision, Arc<DesiredState>>,
    /// The revision of another branch that was applied at startup. Moving on from it does not count
    /// as rewritten history.
    switched_from: Option<Option<Revision>>,
    /// The result of the last ancestry query.
    lineage: Option<(Revision, Revision, Lineage)>,
    options: LoadOptions,
    /// The keys with which the secrets of `desired` were checked.
    keys: Vec<KeyView>,
    /// The objects in invalid files of `desired` that existed in the kernel when it was loaded.
    rejected_updates: Vec<ObjectKey>,
}

impl RevisionStore {
    pub(crate) fn new(git: Arc<GitSource>, hooks: &ReconcilerHooks) -> Self {
        Self {
            git,
            validator: Arc::clone(&hooks.validator),
            has_applied: Arc::clone(&hooks.has_applied),
            loader: None,
            pool: None,
            frameworks: Frameworks::default(),
            desired: None,
            applied_state: None,
            previews: BTreeMap::new(),
            switched_from: None,
            lineage: None,
            options: LoadOptions::default(),
            keys: Vec::new(),
            rejected_updates: Vec::new(),
        }
    }

    /// Switches to a mirror's frameworks, and invalidates the results of those that changed.
    pub(crate) fn set_frameworks(&mut self, mirror: &Mirror) {
        let now = mirror.framework_rows();
        if self.frameworks.ptr_eq(now) {
            return;
        }
        let before = std::mem::replace(&mut self.frameworks, now.clone());
        let removed = before
            .iter()
            .filter(|(key, row)| now.get(*key) != Some(row));
        let added = now
            .iter()
            .filter(|(key, row)| before.get(*key) != Some(row));
        let mut kinds = BTreeSet::new();
        for (_, row) in removed.chain(added) {
            (self.desired, self.applied_state) = (None, None);
            self.previews.clear();
            let described = row.description.iter().flat_map(|it| &it.kinds);
            kinds.extend(described.map(|it| it.kind.clone()));
        }
        if let Some(loader) = &mut self.loader {
            loader.invalidate_kinds(&kinds);
        }
    }

    /// Sets the load options. Returns whether they changed.
    pub(crate) fn set_options(&mut self, options: LoadOptions) -> bool {
        let is_other = self.options != options;
        if is_other {
            (self.options, self.desired, self.applied_state) = (options, None, None);
            self.previews.clear();
        }
        is_other
    }

    /// Loads a revision, or returns it from the cache.
    pub(crate) async fn desired(
        &mut self,
        revision: &Revision,
        mirror: &Mirror,
    ) -> Result<Result<Arc<DesiredState>, SourceError>, PassError> {
        let keys = self.validator.keys();
        if self.keys != keys {
            (self.keys, self.desired) = (keys, None);
        }
        let existing = mirror.changeable();
        let exists = |key: &ObjectKey| existing.contains_key(key);
        // If such an object is gone, a manifest that was rejected as a change to it is now a
        // creation.
        let removed = self.rejected_updates.iter().filter(|key| !exists(key));
        let kinds: BTreeSet<String> = removed.map(|key| key.kind.clone()).collect();
        if !kinds.is_empty() {
            if let Some(loader) = &mut self.loader {
                loader.invalidate_kinds(&kinds);
            }
            (self.desired, self.rejected_updates) = (None, Vec::new());
        }
        if let Some(desired) = &self.desired
            && desired.revision.as_ref() == Some(revision)
            && !desired.has_transient_error
        {
            return Ok(Ok(Arc::clone(desired)));
        }
        let loaded = self.load(revision, mirror).await?.map(Arc::new);
        if let Ok(desired) = &loaded {
            let bad = desired.loaded.in_invalid_files.keys();
            self.rejected_updates = bad.filter(|key| exists(key)).cloned().collect();
            self.desired = Some(Arc::clone(desired));
        }
        Ok(loaded)
    }

    /// Loads the applied revision, for its file positions. `None` if git cannot read it.
    pub(crate) async fn applied_state(
        &mut self,
        applied: &Revision,
        mirror: &Mirror,
    ) -> Result<Option<Arc<DesiredState>>, PassError> {
        if let Some(desired) = &self.desired
            && desired.revision.as_ref() == Some(applied)
            && !desired.has_transient_error
        {
            return Ok(Some(Arc::clone(desired)));
        }
        if let Some((known, applied_state)) = &self.applied_state
            && known == applied
            && !applied_state
                .as_ref()
                .is_some_and(|it| it.has_transient_error)
        {
            return Ok(applied_state.clone());
        }
        let applied_state = match self.load(applied, mirror).await? {
            Ok(desired) => Some(Arc::new(desired)),
            Err(error) => {
                let applied = applied.short();
                tracing::info!(%error, applied, "cannot read the applied revision from git");
                // Do not cache the failure: a new leader's mirror may be about to fetch the commit.
                if error.is_transient() || matches!(error, SourceError::NoSuchRevision { .. }) {
                    return Ok(None);
                }
                None
            }
        };
        self.applied_state = Some((applied.clone(), applied_state.clone()));
        Ok(applied_state)
    }

    /// Loads a revision that is not to be applied now. `None` if git cannot read all of it.
    pub(crate) async fn preview(
        &mut self,
        revision: &Revision,
        mirror: &Mirror,
    ) -> Result<Option<Arc<DesiredState>>, PassError> {
        let is_usable = |it: &&Arc<DesiredState>| {
            it.revision.as_ref() == Some(revision) && !it.has_transient_error
        };
        let mut known = self.desired.iter().chain(self.previews.get(revision));
        if let Some(known) = known.find(is_usable) {
            return Ok(Some(Arc::clone(known)));
        }
        let loaded = match self.load(revision, mirror).await? {
            Ok(loaded) if loaded.has_transient_error => return Ok(None),
            Ok(loaded) => Arc::new(loaded),
            Err(error) => {
                tracing::debug!(%error, revision = revision.short(), "cannot preview a revision");
                return Ok(None);
            }
        };
        if self.previews.len() >= MAX_PREVIEWS {
            self.previews.clear();
        }
        self.previews.insert(revision.clone(), Arc::clone(&loaded));
        Ok(Some(loaded))
    }

    async fn load(
        &mut self,
        revision: &Revision,
        mirror: &Mirror,
    ) -> Result<Result<DesiredState, SourceError>, PassError> {
        let kinds = Arc::clone(mirror.kinds());
        let (mut loader, _permit) = match (&self.pool, self.loader.take()) {
            (Some(pool), _) => pool.take(&self.validator).await,
            (None, Some(loader)) => (loader, None),
            (None, None) => (Loader::new(Arc::clone(&self.validator)), None),
        };
        loader.set_options(self.options.clone());
        let files = self.git.at(revision.clone());
        let (loader, loaded) = blocking(move || {
            let loaded = loader.load(&files, &kinds);
            (loader, loaded)
        })
        .await?;
        match &self.pool {
            Some(pool) => pool.put(loader),
            None => self.loader = Some(loader),
        }
        Ok(loaded)
    }

    /// Records, once, whether the applied revision came from another branch. All tags in a range
    /// count as one branch, and a source that requires signatures never moves backwards
    /// automatically.
    pub(crate) fn note_branch(
        &mut self,
        record: &SourceRecord,
        branch: &str,
        upstream: Option<&Upstream>,
    ) {
        if self.switched_from.is_none() && !upstream.is_some_and(Upstream::is_signed) {
            let is_in_range = matches!(upstream.and_then(selector), Some(Selector::Semver(range))
                if range.highest(std::iter::once(record.branch.as_str())).is_some());
            let is_other = !record.branch.is_empty() && record.branch != branch && !is_in_range;
            self.switched_from = Some(record.applied.clone().filter(|_| is_other));
        }
    }

    /// The relation of a branch's or tag's commit to the applied one. Switching from another branch
    /// is not rewritten history, and a tag that needs no signature may move anywhere except
    /// backwards. Without the applied commit, the direction is unknown.
    pub(crate) async fn lineage(
        &mut self,
        (revision, label): (&Revision, &str),
        record: &SourceRecord,
        upstream: Option<&Upstream>,
    ) -> Result<Lineage, PassError> {
        let Some(applied) = record.history_baseline() else {
            return Ok(Lineage::FastForward);
        };
        if applied == revision {
            // The applied revision is now on this branch.
            self.switched_from = Some(None);
        }
        if self.switched_from.as_ref() == Some(&record.applied) {
            return Ok(Lineage::FastForward);
        }
        let lineage = self.between(applied, revision).await?;
        if lineage == Some(Lineage::FastForward) {
            return Ok(Lineage::FastForward);
        }
        // Only a remote repository can be a lagging replica.
        let Some(upstream) = upstream else {
            return Ok(Lineage::Rewritten);
        };
        // A new leader's mirror has only what that replica has.
        let (git, old) = (Arc::clone(&self.git), applied.clone());
        let lacks_applied = blocking(move || git.commit(&old).is_err()).await?;
        let is_before =
            lineage == Some(Lineage::Behind) || lacks_applied && (self.has_applied)(revision);
        let may_jump = !upstream.is_branch && !upstream.is_signed();
        let is_lower = matches!(selector(upstream), Some(Selector::Semver(range))
            if range.highest([label, record.branch.as_str()].into_iter()) != Some(label));
        Ok(match selector(upstream) {
            Some(Selector::Commit(_)) if may_jump => Lineage::FastForward,
            Some(_) | None if is_before || may_jump && is_lower => Lineage::Behind,
            Some(_) | None if may_jump && !lacks_applied => Lineage::FastForward,
            Some(_) | None => Lineage::Rewritten,
        })
    }

    /// A revision's git ancestry relative to the applied one, used for both holds and soaks. `None`
    /// if the history cannot be read.
    pub(crate) async fn between(
        &mut self,
        applied: &Revision,
        revision: &Revision,
    ) -> Result<Option<Lineage>, PassError> {
        if applied == revision {
            return Ok(Some(Lineage::FastForward));
        }
        if let Some((old, new, lineage)) = &self.lineage
            && old == applied
            && new == revision
        {
            return Ok(Some(*lineage));
        }
        let (git, old, new) = (Arc::clone(&self.git), applied.clone(), revision.clone());
        let query = blocking(move || {
            // Fail if the mirror has not fetched the commit yet, so that no result is cached.
            git.commit(&new)?;
            let has_old = git.commit(&old).is_ok();
            let lineage = if git.is_ancestor(&old, &new)? {
                Lineage::FastForward
            } else if has_old && git.is_ancestor(&new, &old)? {
                Lineage::Behind
            } else {
                Lineage::Rewritten
            };
            Ok::<_, SourceError>((lineage, has_old))
        });
        match query.await? {
            Ok((lineage, is_cacheable)) => {
                self.lineage = is_cacheable.then(|| (applied.clone(), revision.clone(), lineage));
                Ok(Some(lineage))
            }
            Err(SourceError::NoSuchRevision { .. }) => Ok(None),
            Err(error) => {
                tracing::warn!(%error, "the history cannot be read");
                Ok(None)
            }
        }
    }
}

/// The commit selector of a remote repository.
fn selector(upstream: &Upstream) -> Option<Selector> {
    let remote = upstream.fetch_status.borrow().remote.clone()?;
    Some(remote.selector().clone())
}

/// The manifests of a loaded revision, for file positions.
pub(crate) fn loaded(desired: Option<&Arc<DesiredState>>) -> Option<&LoadedCommit> {
    desired.map(|desired| &desired.loaded)
}
