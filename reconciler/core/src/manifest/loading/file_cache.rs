//! Caches fully validated files across commits, so that only the affected files are checked again.
//!
//! The checks are written for a whole commit but run only on the *working set*. A file moves from
//! the working set to the cache when all its objects pass and nothing else depends on their
//! content. It is invalidated, and moves back, when something that its result depends on changes. A
//! file's objects are those of its *contribution*: the rendered objects for a base, and none if the
//! file is not selected.
//!
//! *Guarantees*: the working set and the cache together give the same result as checking all files.
//!
//! *Assumes*: the caller invalidates all files after a change that may affect any of them, such as
//! to a Namespace, a Policy or the [`crate::manifest::Layout`]. For this reason overlays and
//! objects of Kelson's own kinds always stay in the working set.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use kelson_model::object::ObjectKey;

use super::commit::{Checker, LoadedCommit, LoadedObject, ManifestFile, ParseCache};
use super::file::FileOutcome;
use super::objects::Objects;
use super::referenced_files::ReferencedFiles;
use crate::fleet::Pattern;
use crate::manifest::builtin::priority::may_set_priority;
use crate::manifest::overlay::{Contribution, Contributions, UsageMark, instance_patterns};
use crate::manifest::schema::kinds::Kinds;

/// A reverse index from a key to file paths.
type Index<K> = BTreeMap<K, BTreeSet<Arc<str>>>;

/// A file with its result and its contribution.
#[derive(Debug)]
struct CachedFile {
    file: ManifestFile,
    outcome: Arc<FileOutcome>,
    contribution: Contribution,
}

/// The manifest files of successive commits, split into the working set and the cached files.
#[derive(Debug, Default)]
pub struct FileCache {
    /// The parse results of the working set.
    pub cache: ParseCache,
    pub(crate) contributions: Contributions,
    working_set: BTreeSet<ManifestFile>,
    cached: BTreeMap<Arc<str>, CachedFile>,
    /// The objects of the cached files, with their references pinned.
    objects: Objects,
    referenced: ReferencedFiles,
    /// Cached files by the paths that they reference, whether or not those exist.
    by_reference: Index<String>,
    /// Cached files by the objects that they depend on.
    by_dependency: Index<ObjectKey>,
    /// Cached bases by the variables that they use and the patches that match them.
    by_mark: Index<UsageMark>,
    /// The part of the overlay's work budget that cached bases have used.
    work: usize,
}

impl FileCache {
    /// Whether no file is cached.
    pub fn is_empty(&self) -> bool {
        self.cached.is_empty()
    }

    /// The paths of the files that have no document, except those of instances.
    pub fn empty_files(&self) -> BTreeSet<&str> {
        let working_set = self
            .working_set
            .iter()
            .filter_map(|it| Some((it, self.cache.outcomes.get(it)?)));
        let all = working_set.chain(self.cached.values().map(|it| (&it.file, &it.outcome)));
        let fleets = instance_patterns(all.clone().map(|(_, it)| Arc::as_ref(it)));
        let patterns = Vec::from_iter(fleets.iter().filter_map(|it| Pattern::parse(it).ok()));
        all.filter(|(_, it)| it.is_plain() && it.objects.is_empty())
            .map(|(file, _)| &*file.path)
            .filter(|path| patterns.iter().all(|it| it.file_name(path).is_none()))
            .collect()
    }

    pub(crate) fn working_set(&self) -> impl Iterator<Item = &ManifestFile> {
        self.working_set.iter()
    }

    /// Whether a file is in the working set or the cache.
    pub(crate) fn has(&self, file: &ManifestFile) -> bool {
        self.working_set.contains(file) || self.cached.contains_key(&file.path)
    }

    pub(crate) fn work(&self) -> usize {
        self.work
    }

    /// The names with which cached bases have marked a render step.
    pub(crate) fn marks(&self, step: usize) -> Vec<String> {
        let marks = self
            .by_mark
            .range((step, String::new())..(step + 1, String::new()));
        marks.map(|((_, name), _)| name.clone()).collect()
    }

    /// Applies a commit's file changes. A modified file is both removed and added.
    pub fn change(&mut self, removed: Vec<ManifestFile>, added: Vec<ManifestFile>) {
        for file in removed {
            self.invalidate(&file.path);
            self.working_set.remove(&file);
        }
        self.working_set.extend(added);
    }

    /// Whether a cached file references this path, an ancestor or a descendant.
    pub fn references(&self, changed: &str) -> bool {
        self.referencing(changed).next().is_some()
    }

    /// The number of paths that cached files reference.
    pub fn reference_count(&self) -> usize {
        self.by_reference.len()
    }

    /// Invalidates the files that reference this path, an ancestor or a descendant.
    pub fn invalidate_referencing(&mut self, changed: &str) {
        let files: Vec<Arc<str>> = self.referencing(changed).flatten().cloned().collect();
        for file in files {
            self.invalidate(&file);
        }
    }

    fn referencing(&self, changed: &str) -> impl Iterator<Item = &BTreeSet<Arc<str>>> {
        let prefix = match changed {
            "" => String::new(),
            _ => format!("{changed}/"),
        };
        let below = self
            .by_reference
            .range::<str, _>((Included(&*prefix), Unbounded));
        let below = below.take_while(move |(path, _)| path.starts_with(&prefix));
        let parents = changed
            .match_indices('/')
            .filter_map(|(at, _)| changed.get(..at));
        let ancestors = parents
            .chain([changed])
            .filter_map(|path| self.by_reference.get(path));
        ancestors.chain(below.map(|(_, files)| files))
    }

    /// Moves all files to the working set. They keep their parse results.
    pub fn invalidate_all(&mut self) {
        for entry in std::mem::take(&mut self.cached).into_values() {
            self.add_to_working_set(entry);
        }
        (self.objects, self.referenced) = Default::default();
        (self.by_reference, self.by_dependency) = Default::default();
        (self.by_mark, self.work) = Default::default();
    }

    /// Moves a file to the working set. Returns its objects if it was cached.
    pub fn invalidate(&mut self, path: &str) -> Vec<Arc<LoadedObject>> {
        let Some(entry) = self.cached.remove(path) else {
            return Vec::new();
        };
        let objects: Vec<Arc<LoadedObject>> = entry.contribution.objects().cloned().collect();
        let keys = objects.iter().map(|it| &it.desired.key);
        for object in keys.filter_map(|key| self.objects.remove(key)) {
            self.referenced.remove(&object);
            for needed in object.file_refs.iter().flat_map(|need| &need.paths) {
                unindex(&mut self.by_reference, needed, path);
            }
            for key in dependencies(&object) {
                unindex(&mut self.by_dependency, &key, path);
            }
        }
        for mark in &entry.contribution.marks {
            unindex(&mut self.by_mark, mark, path);
        }
        self.work = self.work.saturating_sub(entry.contribution.work);
        self.add_to_working_set(entry);
        objects
    }

    fn add_to_working_set(&mut self, entry: CachedFile) {
        self.working_set.insert(entry.file.clone());
        self.contributions
            .insert(entry.file.clone(), entry.contribution);
        self.cache.outcomes.insert(entry.file, entry.outcome);
    }

    /// Parses the working set, for [`crate::manifest::OverlaySelector::assemble`]. `check` receives
    /// the files that have no parse result yet, as in [`super::commit`].
    pub fn read(
        &mut self,
        kinds: &Kinds,
        check: impl FnOnce(&[&ManifestFile], Checker<'_>) -> Vec<FileOutcome>,
    ) {
        let before = self.cache.kinds.as_ref();
        let is_like = before.is_some_and(|it| it.is_equivalent(kinds));
        let is_same = before.is_some_and(|it| it.fingerprint() == kinds.fingerprint());
        if !is_like {
            self.invalidate_all();
        }
        if !is_same {
            self.contributions.clear();
        }
        self.cache.read(self.working_set.iter(), kinds, check);
    }

    /// Invalidates the files that declare or depend on a key in the working set, and all transitive
    /// dependencies, so that every cycle is checked in full. Returns whether any file was
    /// invalidated.
    pub(crate) fn invalidate_related(&mut self) -> bool {
        if self.is_empty() {
            return false;
        }
        let count = self.cached.len();
        let objects = self.contributions.values().flat_map(Contribution::objects);
        let mut waiting: Vec<Arc<LoadedObject>> = objects.cloned().collect();
        for object in waiting.clone() {
            let key = &object.desired.key;
            waiting.extend(self.invalidate_declaring(key));
            for file in self.by_dependency.get(key).cloned().unwrap_or_default() {
                waiting.extend(self.invalidate(&file));
            }
        }
        while let Some(object) = waiting.pop() {
            for key in dependencies(&object) {
                waiting.extend(self.invalidate_declaring(&key));
            }
        }
        self.cached.len() < count
    }

    fn invalidate_declaring(&mut self, key: &ObjectKey) -> Vec<Arc<LoadedObject>> {
        let object = self.objects.get(key).cloned();
        object.map_or_else(Vec::new, |it| self.invalidate(&it.desired.origin.file))
    }

    /// Merges the fully checked working set with the cache into the whole commit, and caches the
    /// files that need no further checks. `is_cacheable` selects the eligible objects, and `exists`
    /// reports which referenced paths are files.
    pub fn complete(
        &mut self,
        mut loaded: LoadedCommit,
        kinds: &Kinds,
        is_cacheable: Option<impl Fn(&ObjectKey) -> bool>,
        exists: impl Fn(&str) -> bool,
    ) -> LoadedCommit {
        loaded.files += self.cached.len();
        if let Some(is_cacheable) = is_cacheable {
            let can_cache = |object: &Arc<LoadedObject>| {
                let key = &object.desired.key;
                // Priorities are not checked while any file is invalid.
                let is_checked = loaded.invalid_files.is_empty() || !may_set_priority(object);
                kinds.framework_of(&key.kind).is_some() && is_checked && is_cacheable(key)
            };
            for (file, outcome) in std::mem::take(&mut self.cache.outcomes) {
                let contribution = self.contributions.remove(&file).unwrap_or_default();
                let passed = contribution.objects().map(|object| {
                    let pinned = loaded.objects.get(&object.desired.key);
                    pinned.filter(|it| can_cache(it))
                });
                let passed: Option<Vec<_>> = passed.collect();
                let is_good =
                    contribution.is_plain() && !loaded.invalid_files.contains(&*file.path);
                let is_done = is_good && !outcome.affects_other_files();
                let entry = CachedFile {
                    file,
                    outcome,
                    contribution,
                };
                match passed.filter(|_| is_done) {
                    Some(objects) => self.store(entry, &objects, &exists),
                    None => self.add_to_working_set(entry),
                }
            }
        }
        let working_set = std::mem::replace(&mut loaded.objects, self.objects.clone());
        loaded.referenced_files = self.referenced.clone();
        let is_cached = |it: &LoadedObject| self.objects.get(&it.desired.key).is_some();
        for object in working_set.iter().filter(|it| !is_cached(it)) {
            loaded.referenced_files.insert(object, &exists);
            loaded.objects.insert(Arc::clone(object));
        }
        loaded
    }

    fn store(
        &mut self,
        entry: CachedFile,
        objects: &[&Arc<LoadedObject>],
        exists: impl Fn(&str) -> bool,
    ) {
        let file = &entry.file;
        for object in objects {
            self.objects.insert(Arc::clone(object));
            self.referenced.insert(object, &exists);
            for needed in object.file_refs.iter().flat_map(|need| &need.paths) {
                let files = self.by_reference.entry(needed.clone()).or_default();
                files.insert(Arc::clone(&file.path));
            }
            for key in dependencies(object) {
                let files = self.by_dependency.entry(key).or_default();
                files.insert(Arc::clone(&file.path));
            }
        }
        for mark in &entry.contribution.marks {
            let files = self.by_mark.entry(mark.clone()).or_default();
            files.insert(Arc::clone(&file.path));
        }
        self.work += entry.contribution.work;
        self.working_set.remove(file);
        let path = Arc::clone(&file.path);
        self.cached.insert(path, entry);
    }
}

/// The objects whose manifests affect the validation of this one.
fn dependencies(object: &LoadedObject) -> impl Iterator<Item = ObjectKey> {
    let (key, lifecycle) = (&object.desired.key, &object.desired.lifecycle);
    let referenced = lifecycle.depends_on.iter().map(|it| it.key(key));
    referenced.chain(lifecycle.previous_key(key))
}

fn unindex<K: Ord>(index: &mut Index<K>, key: &K, file: &str) {
    let is_last = index.get_mut(key).is_some_and(|files| {
        files.remove(file);
        files.is_empty()
    });
    if is_last {
        index.remove(key);
    }
}
