//! The shelf: the files of a commit that need no look, kept apart from those that do.
//!
//! Checks are written for a whole commit. They are given less: the files on the desk. A file goes
//! on the shelf when all its objects have passed and nothing else depends on what they say, and
//! comes down again when something changes that its own verdict depends on.
//!
//! *Guarantees*: desk and shelf together come to what all files would come to on the desk.
//!
//! *Assumes*: whoever checks takes all files down when something changes that any may depend on,
//! such as a Namespace or a Policy. Objects of Kelson's own kinds stay on the desk for that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use kelson_model::object::ObjectKey;

use super::file::Outcome;
use super::kinds::Kinds;
use super::load::{Checker, Files, Loaded, LoadedObject, ManifestFile, ParseCache};
use super::named::Named;
use super::objects::Objects;
use super::priority::may_ask_for_priority;

/// The files that have something in common, by what that is.
type Index<K> = BTreeMap<K, BTreeSet<Arc<str>>>;

/// The manifest files of one commit after another.
#[derive(Debug, Default)]
pub struct Shelf {
    /// What the files on the desk came to.
    pub cache: ParseCache,
    desk: BTreeSet<ManifestFile>,
    shelved: BTreeMap<Arc<str>, (ManifestFile, Arc<Outcome>)>,
    /// The objects of the shelved files, pinned.
    objects: Objects,
    named: Named,
    /// Shelved files by the paths that they name, whether or not there is a file.
    by_need: Index<String>,
    /// Shelved files by the objects that they depend on.
    by_dependency: Index<ObjectKey>,
}

impl Shelf {
    /// Whether all files are on the desk.
    pub fn is_empty(&self) -> bool {
        self.shelved.is_empty()
    }

    /// Takes in what a commit has changed; a file with another content has gone, and come.
    pub fn change(&mut self, gone: Vec<ManifestFile>, come: Vec<ManifestFile>) {
        for file in gone {
            self.take_down(&file.path);
            self.desk.remove(&file);
        }
        self.desk.extend(come);
    }

    /// Whether shelved files name this path, or one below it.
    pub fn needs(&self, place: &str) -> bool {
        self.needing(place).next().is_some()
    }

    /// How many paths shelved files name.
    pub fn needed(&self) -> usize {
        self.by_need.len()
    }

    /// Takes down the files that name this path, or one below it.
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
        let itself = self.by_need.get(place);
        itself.into_iter().chain(below.map(|(_, files)| files))
    }

    /// Puts all files on the desk. None is parsed again for that.
    pub fn take_down_all(&mut self) {
        for (file, outcome) in std::mem::take(&mut self.shelved).into_values() {
            self.desk.insert(file.clone());
            self.cache.outcomes.insert(file, outcome);
        }
        (self.objects, self.named) = Default::default();
        (self.by_need, self.by_dependency) = Default::default();
    }

    /// Puts a file on the desk; what it came to, if it was shelved.
    pub fn take_down(&mut self, path: &str) -> Option<Arc<Outcome>> {
        let (file, outcome) = self.shelved.remove(path)?;
        let keys = outcome.objects.iter().map(|it| &it.desired.key);
        for object in keys.filter_map(|key| self.objects.remove(key)) {
            self.named.forget(&object);
            for needed in object.needs.iter().flat_map(|need| &need.paths) {
                strike(&mut self.by_need, needed, path);
            }
            for key in dependencies(&object) {
                strike(&mut self.by_dependency, &key, path);
            }
        }
        self.desk.insert(file.clone());
        self.cache.outcomes.insert(file, Arc::clone(&outcome));
        Some(outcome)
    }

    /// What the files on the desk come to, with those that they cannot be judged without. `check`
    /// is given the files that are not known, as by [`super::load`].
    pub fn read<'a>(
        &'a mut self,
        kinds: &'a Kinds,
        check: impl FnOnce(&[&ManifestFile], Checker<'_>) -> Vec<Outcome>,
    ) -> Files<'a> {
        if !self
            .cache
            .kinds
            .as_ref()
            .is_some_and(|it| it.is_like(kinds))
        {
            self.take_down_all();
        }
        self.cache.read(self.desk.iter(), kinds, check);
        if !self.is_empty() {
            self.take_down_neighbours();
        }
        self.cache.files(kinds)
    }

    /// Takes down the files that have a key of the desk too, or depend on one; and all that any of
    /// these depend on in turn, so that every circle is seen whole.
    fn take_down_neighbours(&mut self) {
        let mut waiting: Vec<Arc<Outcome>> = self.cache.outcomes.values().cloned().collect();
        for outcome in waiting.clone() {
            for key in outcome.objects.iter().map(|it| &it.desired.key) {
                waiting.extend(self.take_down_holder(key));
                for file in self.by_dependency.get(key).cloned().unwrap_or_default() {
                    waiting.extend(self.take_down(&file));
                }
            }
        }
        while let Some(outcome) = waiting.pop() {
            for key in outcome.objects.iter().flat_map(|it| dependencies(it)) {
                waiting.extend(self.take_down_holder(&key));
            }
        }
    }

    fn take_down_holder(&mut self, key: &ObjectKey) -> Option<Arc<Outcome>> {
        let object = Arc::clone(self.objects.get(key)?);
        self.take_down(&object.desired.origin.file)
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
                let passed = outcome.objects.iter().map(|object| {
                    let pinned = loaded.objects.get(&object.desired.key);
                    pinned.filter(|it| rests(it))
                });
                let passed: Option<Vec<_>> = passed.collect();
                let is_good = outcome.is_plain() && !loaded.bad_files.contains(&*file.path);
                match passed.filter(|_| is_good) {
                    Some(objects) => self.shelve(file, outcome, &objects, &is_there),
                    None => drop(self.cache.outcomes.insert(file, outcome)),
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
        file: ManifestFile,
        outcome: Arc<Outcome>,
        objects: &[&Arc<LoadedObject>],
        is_there: impl Fn(&str) -> bool,
    ) {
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
        self.desk.remove(&file);
        self.shelved.insert(Arc::clone(&file.path), (file, outcome));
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
