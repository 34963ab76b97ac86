//! The shelf: the files of a commit that need no look, kept apart from those that do.
//!
//! Checks are written for a whole commit. They are given less: the files on the desk. A file goes
//! on the shelf when all its objects have passed and nothing else depends on what they say, and
//! comes down again when something changes that its own verdict depends on. Its objects are
//! those of its share: of a base, what the overlay makes of it; none, where nobody asks for them.
//!
//! *Guarantees*: desk and shelf together come to what all files would come to on the desk.
//!
//! *Assumes*: whoever checks takes all files down when something changes that any may depend on,
//! such as a Namespace, a Policy or the [`crate::manifest::Layout`]. Objects of Kelson's own kinds
//! and overlays stay on the desk for that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use kelson_model::object::ObjectKey;

use super::commit::{Checker, Loaded, LoadedObject, ManifestFile, ParseCache};
use super::file::Outcome;
use super::objects::Objects;
use super::referenced_files::Named;
use crate::manifest::builtin::priority::may_ask_for_priority;
use crate::manifest::overlay::{Mark, Share, Shares};
use crate::manifest::schema::kinds::Kinds;

/// The files that have something in common, by what that is.
type Index<K> = BTreeMap<K, BTreeSet<Arc<str>>>;

/// A file with all that is known of it.
#[derive(Debug)]
struct Known {
    file: ManifestFile,
    outcome: Arc<Outcome>,
    share: Share,
}

/// The manifest files of one commit after another.
#[derive(Debug, Default)]
pub struct Shelf {
    /// What the files on the desk came to.
    pub cache: ParseCache,
    pub(crate) shares: Shares,
    desk: BTreeSet<ManifestFile>,
    shelved: BTreeMap<Arc<str>, Known>,
    /// The objects of the shelved files, pinned.
    objects: Objects,
    named: Named,
    /// Shelved files by the paths that they name, whether or not there is a file.
    by_need: Index<String>,
    /// Shelved files by the objects that they depend on.
    by_dependency: Index<ObjectKey>,
    /// Shelved bases by the variables and patches that they are good for.
    by_mark: Index<Mark>,
    /// What shelved bases have taken of the overlay's budget.
    work: usize,
}

impl Shelf {
    /// Whether all files are on the desk.
    pub fn is_empty(&self) -> bool {
        self.shelved.is_empty()
    }

    /// The paths of the files that have no document.
    pub fn empty_files(&self) -> BTreeSet<&str> {
        let desk = self
            .desk
            .iter()
            .filter_map(|it| Some((it, self.cache.outcomes.get(it)?)));
        let all = desk.chain(self.shelved.values().map(|it| (&it.file, &it.outcome)));
        all.filter(|(_, it)| it.is_plain() && it.objects.is_empty())
            .map(|(file, _)| &*file.path)
            .collect()
    }

    pub(crate) fn desk(&self) -> impl Iterator<Item = &ManifestFile> {
        self.desk.iter()
    }

    /// Whether a file is on the desk or on the shelf.
    pub(crate) fn has(&self, file: &ManifestFile) -> bool {
        self.desk.contains(file) || self.shelved.contains_key(&file.path)
    }

    pub(crate) fn work(&self) -> usize {
        self.work
    }

    /// The names that shelved bases have marked a step with.
    pub(crate) fn marks(&self, step: usize) -> Vec<String> {
        let marks = self
            .by_mark
            .range((step, String::new())..(step + 1, String::new()));
        marks.map(|((_, name), _)| name.clone()).collect()
    }

    /// Takes in what a commit has changed; a file with another content has gone, and come.
    pub fn change(&mut self, gone: Vec<ManifestFile>, come: Vec<ManifestFile>) {
        for file in gone {
            self.take_down(&file.path);
            self.desk.remove(&file);
        }
        self.desk.extend(come);
    }

    /// Whether shelved files name this path, or one above or below it.
    pub fn needs(&self, place: &str) -> bool {
        self.needing(place).next().is_some()
    }

    /// How many paths shelved files name.
    pub fn needed(&self) -> usize {
        self.by_need.len()
    }

    /// Takes down the files that name this path, or one above or below it.
    pub fn take_down_needing(&mut self, place: &str) {
        let files: Vec<Arc<str>> = self.needing(place).flatten().cloned().collect();
        for file in files {
            self.take_down(&file);
        }
    }

    fn needing(&self, place: &str) -> impl Iterator<Item = &BTreeSet<Arc<str>>> {
        let folder = match place {
            "" => String::new(),
            _ => format!("{place}/"),
        };
        let below = self
            .by_need
            .range::<str, _>((Included(&*folder), Unbounded));
        let below = below.take_while(move |(path, _)| path.starts_with(&folder));
        let parents = place
            .match_indices('/')
            .filter_map(|(at, _)| place.get(..at));
        let around = parents
            .chain([place])
            .filter_map(|path| self.by_need.get(path));
        around.chain(below.map(|(_, files)| files))
    }

    /// Puts all files on the desk. None is parsed again for that.
    pub fn take_down_all(&mut self) {
        for known in std::mem::take(&mut self.shelved).into_values() {
            self.put_on_desk(known);
        }
        (self.objects, self.named) = Default::default();
        (self.by_need, self.by_dependency) = Default::default();
        (self.by_mark, self.work) = Default::default();
    }

    /// Puts a file on the desk; its objects, if it was shelved.
    pub fn take_down(&mut self, path: &str) -> Vec<Arc<LoadedObject>> {
        let Some(known) = self.shelved.remove(path) else {
            return Vec::new();
        };
        let objects: Vec<Arc<LoadedObject>> = known.share.objects().cloned().collect();
        let keys = objects.iter().map(|it| &it.desired.key);
        for object in keys.filter_map(|key| self.objects.remove(key)) {
            self.named.forget(&object);
            for needed in object.needs.iter().flat_map(|need| &need.paths) {
                strike(&mut self.by_need, needed, path);
            }
            for key in dependencies(&object) {
                strike(&mut self.by_dependency, &key, path);
            }
        }
        for mark in &known.share.marks {
            strike(&mut self.by_mark, mark, path);
        }
        self.work = self.work.saturating_sub(known.share.work);
        self.put_on_desk(known);
        objects
    }

    fn put_on_desk(&mut self, known: Known) {
        self.desk.insert(known.file.clone());
        self.shares.insert(known.file.clone(), known.share);
        self.cache.outcomes.insert(known.file, known.outcome);
    }

    /// Reads the files on the desk, for [`crate::manifest::Overlays::gather`]. `check` is given
    /// those that are not known, as by [`super::commit`].
    pub fn read(
        &mut self,
        kinds: &Kinds,
        check: impl FnOnce(&[&ManifestFile], Checker<'_>) -> Vec<Outcome>,
    ) {
        let before = self.cache.kinds.as_ref();
        let is_like = before.is_some_and(|it| it.is_like(kinds));
        let is_same = before.is_some_and(|it| it.fingerprint() == kinds.fingerprint());
        if !is_like {
            self.take_down_all();
        }
        if !is_same {
            self.shares.clear();
        }
        self.cache.read(self.desk.iter(), kinds, check);
    }

    /// Takes down the files that have a key of the desk too, or depend on one; and all that any of
    /// these depend on in turn, so that every circle is seen whole. Says whether there were any.
    pub(crate) fn take_down_neighbours(&mut self) -> bool {
        if self.is_empty() {
            return false;
        }
        let count = self.shelved.len();
        let objects = self.shares.values().flat_map(Share::objects);
        let mut waiting: Vec<Arc<LoadedObject>> = objects.cloned().collect();
        for object in waiting.clone() {
            let key = &object.desired.key;
            waiting.extend(self.take_down_holder(key));
            for file in self.by_dependency.get(key).cloned().unwrap_or_default() {
                waiting.extend(self.take_down(&file));
            }
        }
        while let Some(object) = waiting.pop() {
            for key in dependencies(&object) {
                waiting.extend(self.take_down_holder(&key));
            }
        }
        self.shelved.len() < count
    }

    fn take_down_holder(&mut self, key: &ObjectKey) -> Vec<Arc<LoadedObject>> {
        let object = self.objects.get(key).cloned();
        object.map_or_else(Vec::new, |it| self.take_down(&it.desired.origin.file))
    }

    /// Makes the whole commit of what the desk came to after all checks, and shelves the files of
    /// which nothing is left to say. `may_rest` says which objects that can be; `is_there`, which
    /// of the paths that they name are files.
    pub fn complete(
        &mut self,
        mut loaded: Loaded,
        kinds: &Kinds,
        may_rest: Option<impl Fn(&ObjectKey) -> bool>,
        is_there: impl Fn(&str) -> bool,
    ) -> Loaded {
        loaded.files += self.shelved.len();
        if let Some(may_rest) = may_rest {
            let rests = |object: &Arc<LoadedObject>| {
                let key = &object.desired.key;
                // Beside a bad file, priorities are not checked.
                let is_checked = loaded.bad_files.is_empty() || !may_ask_for_priority(object);
                kinds.framework_of(&key.kind).is_some() && is_checked && may_rest(key)
            };
            for (file, outcome) in std::mem::take(&mut self.cache.outcomes) {
                let share = self.shares.remove(&file).unwrap_or_default();
                let passed = share.objects().map(|object| {
                    let pinned = loaded.objects.get(&object.desired.key);
                    pinned.filter(|it| rests(it))
                });
                let passed: Option<Vec<_>> = passed.collect();
                let is_good = share.is_plain() && !loaded.bad_files.contains(&*file.path);
                let is_done = is_good && !outcome.concerns_others();
                let known = Known {
                    file,
                    outcome,
                    share,
                };
                match passed.filter(|_| is_done) {
                    Some(objects) => self.shelve(known, &objects, &is_there),
                    None => self.put_on_desk(known),
                }
            }
        }
        let desk = std::mem::replace(&mut loaded.objects, self.objects.clone());
        loaded.named = self.named.clone();
        let is_shelved = |it: &LoadedObject| self.objects.get(&it.desired.key).is_some();
        for object in desk.iter().filter(|it| !is_shelved(it)) {
            loaded.named.note(object, &is_there);
            loaded.objects.insert(Arc::clone(object));
        }
        loaded
    }

    fn shelve(
        &mut self,
        known: Known,
        objects: &[&Arc<LoadedObject>],
        is_there: impl Fn(&str) -> bool,
    ) {
        let file = &known.file;
        for object in objects {
            self.objects.insert(Arc::clone(object));
            self.named.note(object, &is_there);
            for needed in object.needs.iter().flat_map(|need| &need.paths) {
                let files = self.by_need.entry(needed.clone()).or_default();
                files.insert(Arc::clone(&file.path));
            }
            for key in dependencies(object) {
                let files = self.by_dependency.entry(key).or_default();
                files.insert(Arc::clone(&file.path));
            }
        }
        for mark in &known.share.marks {
            let files = self.by_mark.entry(mark.clone()).or_default();
            files.insert(Arc::clone(&file.path));
        }
        self.work += known.share.work;
        self.desk.remove(file);
        let path = Arc::clone(&file.path);
        self.shelved.insert(path, known);
    }
}

/// The objects whose manifests have a say in the verdict about this one.
fn dependencies(object: &LoadedObject) -> impl Iterator<Item = ObjectKey> {
    let (key, lifecycle) = (&object.desired.key, &object.desired.lifecycle);
    let named = lifecycle.depends_on.iter().map(|it| it.key(key));
    named.chain(lifecycle.former(key))
}

fn strike<K: Ord>(index: &mut Index<K>, key: &K, file: &str) {
    let is_last = index.get_mut(key).is_some_and(|files| {
        files.remove(file);
        files.is_empty()
    });
    if is_last {
        index.remove(key);
    }
}
