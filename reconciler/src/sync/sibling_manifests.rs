//! Reads and caches the manifests of other sources while a plan deletes something.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_reconciler_core::manifest::{Kinds, SkippedPath};
use kelson_reconciler_core::plan::{Plan, Reservation};

use super::retry::{PassError, blocking};
use crate::load::desired::{DesiredState, Loader};
use crate::load::validator::SchemaOnly;
use crate::move_detection::{Deletions, Inventory, Selection};
use crate::observed::mirror::Mirror;
use crate::source::{GitSource, Limits, Search, SourceError, Tip, skipped_files};

#[derive(Default)]
struct Cache {
    inventories: BTreeMap<(Revision, Selection), Arc<Inventory>>,
    skipped: BTreeMap<(Revision, Search), Arc<[SkippedPath]>>,
}

/// Finds the reservations for the plans of one sync loop.
pub(crate) struct SiblingManifests {
    git: Arc<GitSource>,
    /// False if commits must be signed: the tip may not be verified yet.
    reads_tip: bool,
    /// What the last plan needed, and the kinds that it was read with.
    cache: Option<(Arc<Kinds>, Cache)>,
}

impl SiblingManifests {
    pub(crate) fn new(git: Arc<GitSource>, reads_tip: bool) -> Self {
        Self {
            git,
            reads_tip,
            cache: None,
        }
    }

    /// Reserves what another source declares in the planned revision or at the tip. Errors reserve
    /// an object only if both have them, so a broken tip blocks no rollback, and a fix needs no
    /// promotion.
    pub(crate) async fn reservations(
        &mut self,
        plan: &Plan,
        source: &str,
        desired: &DesiredState,
        mirror: &Mirror,
    ) -> Result<Vec<Reservation>, PassError> {
        let cache = self.cache.take();
        let deletions = Deletions::from_plan(plan, source, desired, mirror);
        let Some((deletions, revision)) = deletions.zip(desired.revision.clone()) else {
            return Ok(Vec::new());
        };
        let cache = cache.filter(|(kinds, _)| Arc::ptr_eq(kinds, mirror.kinds()));
        let (git, reads_tip) = (Arc::clone(&self.git), self.reads_tip);
        let mut reader = CachingReader {
            git: Arc::clone(&git),
            directory: mirror.manifest_directory(source),
            kinds: Arc::clone(mirror.kinds()),
            loader: None,
            previous: cache.map(|(_, cache)| cache).unwrap_or_default(),
            used: Cache::default(),
        };
        let (reserved, cache) = blocking(move || {
            let findings = deletions.reserve(Some(&git), &mut |it, limits| {
                reader.read(&revision, it, limits)
            });
            let mut reserved =
                deletions.with_skipped(findings, Some(&git), |it| reader.skipped(&revision, it));
            if reads_tip
                && let Ok(Tip::Commit(tip)) = git.tip()
                && tip != revision
                && git.is_ancestor(&revision, &tip).unwrap_or(false)
            {
                let at_tip = deletions
                    .reserve(None, &mut |it, limits| reader.read(&tip, it, limits))
                    .reserved;
                let is_declared = |it: &Reservation| it.cause.is_certain();
                reserved.retain(|it| is_declared(it) || at_tip.contains(it));
                reserved.extend(at_tip.into_iter().filter(is_declared));
            }
            (reserved, (reader.kinds, reader.used))
        })
        .await?;
        self.cache = Some(cache);
        Ok(reserved.into_iter().collect())
    }
}

struct CachingReader {
    git: Arc<GitSource>,
    /// The directory that `git` reads.
    directory: Option<String>,
    kinds: Arc<Kinds>,
    /// Shared by the overlays of that directory, so that each file is parsed once.
    loader: Option<Loader>,
    previous: Cache,
    used: Cache,
}

impl CachingReader {
    fn read(
        &mut self,
        revision: &Revision,
        selection: &Selection,
        limits: Limits,
    ) -> Arc<Inventory> {
        let key = (revision.clone(), selection.clone());
        let known = self
            .used
            .inventories
            .get(&key)
            .or(self.previous.inventories.get(&key))
            .cloned();
        let (found, is_transient) = match known {
            Some(known) => (known, false),
            None => match self.load(revision, selection, limits) {
                Ok(desired) => (
                    Arc::new(Inventory::from_desired(&desired)),
                    desired.has_transient_error,
                ),
                Err(error) => {
                    tracing::info!(%error, ?selection, "cannot read another source's manifests");
                    (Arc::default(), error.is_transient())
                }
            },
        };
        if !is_transient {
            self.used.inventories.insert(key, Arc::clone(&found));
        }
        found
    }

    fn skipped(&mut self, revision: &Revision, search: Search) -> Arc<[SkippedPath]> {
        let key = (revision.clone(), search);
        let known = self.previous.skipped.remove(&key);
        let found = known.unwrap_or_else(|| {
            let files = self.git.at(revision.clone());
            skipped_files(&files, Some(&self.git), &key.1).into()
        });
        self.used.skipped.insert(key, Arc::clone(&found));
        found
    }

    fn load(
        &mut self,
        revision: &Revision,
        selection: &Selection,
        limits: Limits,
    ) -> Result<DesiredState, SourceError> {
        let mut separate = None;
        let (git, loader) = if selection.directory == self.directory {
            (Arc::clone(&self.git), &mut self.loader)
        } else {
            let (branch, directory) = (Some(self.git.branch()), selection.directory.as_deref());
            let git = GitSource::open_with(self.git.path(), branch, directory, limits)?;
            (Arc::new(git), &mut separate)
        };
        let loader = loader.get_or_insert_with(|| Loader::new(Arc::new(SchemaOnly)));
        loader.select(selection.overlay.clone());
        loader.set_parameters(selection.parameters.clone());
        loader.load(&git.at(revision.clone()), &self.kinds)
    }
}
