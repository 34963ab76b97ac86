//! Compares the rendered manifests of a source at two commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::repository::{Commit, FileChange, ManifestChange, RevisionDiff, TextChange};
use kelson_model::secret::SecretStorage;
use kelson_reconciler_core::manifest::{LoadedCommit, LoadedObject};

use super::budget::{Budget, MAX_TEXT_BYTES};
use super::repository::Repository;
use crate::load::desired::{DesiredState, Loader};
use crate::load::validator::SchemaOnly;
use crate::observed::mirror::Mirror;
use crate::source::SourceError;

impl Repository {
    /// Renders both commits with the source's current overlay and compares them. Blocks.
    ///
    /// # Errors
    /// A commit cannot be read.
    pub fn diff(
        &self,
        cluster: &Mirror,
        from: Option<Commit>,
        to: Commit,
    ) -> Result<RevisionDiff, SourceError> {
        let current = cluster.load_options(&self.source).unwrap_or_default();
        let mut loader = Loader::new(Arc::new(SchemaOnly));
        loader.set_options(current.for_history());
        let mut load = |commit: &Commit| match loader
            .load(&self.git.at(commit.revision.clone()), cluster.kinds())
        {
            Err(SourceError::NoManifestDirectory { .. }) => Ok(DesiredState::default()),
            loaded => loaded,
        };
        let old = from
            .as_ref()
            .map(&mut load)
            .transpose()?
            .unwrap_or_default();
        let new = load(&to)?;

        let (mut budget, mut objects) = (Budget::default(), Vec::new());
        let (mut old_files, mut new_files) = (BTreeMap::new(), BTreeMap::new());
        let all = old.loaded.objects.iter().chain(new.loaded.objects.iter());
        let keys: BTreeSet<&ObjectKey> = all.map(|it| &it.desired.key).collect();
        // An invalid overlay renders nothing, which removes nothing.
        let is_rendered = new.loaded.faults.is_empty() || !new.loaded.objects.is_empty();
        for key in keys.into_iter().filter(|_| is_rendered) {
            let (before, after) = (old.loaded.objects.get(key), new.loaded.objects.get(key));
            let Some(object) = after.or(before).filter(|_| before != after) else {
                continue;
            };
            if is_unreadable(&old.loaded, object) || is_unreadable(&new.loaded, object) {
                continue;
            }
            old_files.extend(before.into_iter().flat_map(|it| self.files_of(&old, it)));
            new_files.extend(after.into_iter().flat_map(|it| self.files_of(&new, it)));
            let [before, after] = [before, after].map(|side| side.map(|it| it.manifest()));
            if before != after {
                objects.extend(budget.admit(|| ManifestChange {
                    object: key.clone(),
                    origin: object.desired.origin.clone(),
                    before,
                    after,
                }));
            }
        }
        let mut paths: BTreeSet<&String> = old_files.keys().chain(new_files.keys()).collect();
        paths.retain(|path| old_files.get(*path) != new_files.get(*path));
        let change = |path: &String| {
            let before = self.text(from.as_ref().filter(|_| old_files.contains_key(path)), path);
            let after = self.text(new_files.contains_key(path).then_some(&to), path);
            let text = before.zip(after);
            FileChange {
                path: path.clone(),
                text: text.map(|(before, after)| TextChange { before, after }),
            }
        };
        let files = paths.into_iter();
        let files = files
            .filter_map(|path| budget.admit(|| change(path)))
            .collect();
        Ok(RevisionDiff {
            from,
            to,
            objects,
            files,
            omitted: budget.omitted,
            from_errors: old.errors(),
            to_errors: new.errors(),
        })
    }

    /// The paths and digests of the files that an object references.
    fn files_of(&self, desired: &DesiredState, object: &LoadedObject) -> Vec<(String, Digest)> {
        let exists = |path: &&String| {
            let ids = desired
                .revision
                .as_ref()
                .map(|it| self.git.blob_ids(it, &[path.as_str()]));
            matches!(ids, Some(Ok(ids)) if ids.iter().any(Option::is_some))
        };
        object
            .pinned()
            .filter_map(|(file_ref, digest)| {
                Some((file_ref.paths.iter().find(exists)?.clone(), digest))
            })
            .collect()
    }

    /// The content of a file, or `None` if it must not or cannot be shown.
    fn text(&self, commit: Option<&Commit>, path: &str) -> Option<String> {
        if path.rsplit('.').next() == Some(SecretStorage::Encrypted.extension()) {
            return None;
        }
        let Some(commit) = commit else {
            return Some(String::new());
        };
        let bytes = self.git.blob_at(&commit.revision, path).ok()?.bytes;
        let is_shown = bytes.len() <= MAX_TEXT_BYTES && !bytes.contains(&0);
        is_shown.then(|| String::from_utf8(bytes.to_vec()).ok())?
    }
}

/// Whether a commit may declare an object that it did not load. That is no addition or removal.
fn is_unreadable(loaded: &LoadedCommit, object: &LoadedObject) -> bool {
    let key = &object.desired.key;
    loaded.objects.get(key).is_none()
        && (loaded.in_invalid_files.contains_key(key)
            || loaded.invalid_files.contains(&object.desired.origin.file)
            || loaded
                .waiting
                .binary_search_by(|it| it.key.cmp(key))
                .is_ok())
}
