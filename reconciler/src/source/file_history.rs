//! Finds the commits that changed given files, as `git log -- FILES` does.
//!
//! At a merge, the search follows only a parent that has the same files, if there is one. All
//! searches of one [`FileHistory`] share its comparisons of commits, and its limits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Instant;

use kelson_model::id::Revision;

use super::error::SourceError;
use super::git::GitSource;
use super::history::CommitInfo;

/// How far a search goes back from the tip, in commits.
const MAX_DEPTH: usize = 10_000;
/// The same, if no earlier revision ends it.
const MAX_OPEN_DEPTH: usize = 1_000;

/// A commit that changed one of the files of a search.
#[derive(Debug, Clone)]
pub struct FileCommit {
    /// The commit.
    pub commit: Rc<CommitInfo>,
    /// Its distance from the tip, in commits.
    pub depth: usize,
}

/// Searches the history of some files.
#[derive(Debug)]
pub struct FileHistory<'a> {
    git: &'a GitSource,
    /// The files of all searches, and their directories.
    relevant: BTreeSet<&'a str>,
    deadline: Instant,
    commits: BTreeMap<Revision, Rc<CommitInfo>>,
    differences: BTreeMap<(Revision, Revision), BTreeSet<String>>,
    ancestry: BTreeMap<(Revision, Revision), bool>,
}

/// A path and the directories that contain it.
fn with_directories(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.match_indices('/').map(|(at, _)| at);
    ends.filter_map(|end| path.get(..end)).chain([path, ""])
}

impl<'a> FileHistory<'a> {
    /// Prepares searches for any of `files`. After `deadline`, they return what they have found.
    pub fn new(
        git: &'a GitSource,
        files: impl IntoIterator<Item = &'a str>,
        deadline: Instant,
    ) -> Self {
        Self {
            git,
            relevant: files.into_iter().flat_map(with_directories).collect(),
            deadline,
            commits: BTreeMap::new(),
            differences: BTreeMap::new(),
            ancestry: BTreeMap::new(),
        }
    }

    /// The commits after `before` and up to `tip` that changed one of `files`, nearest first. If
    /// `before` does not precede them, as after a rollback, earlier commits are searched too.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn changes(
        &mut self,
        files: &[&str],
        tip: &Revision,
        before: Option<&Revision>,
    ) -> Result<Vec<FileCommit>, SourceError> {
        if let Some(before) = before.filter(|it| self.commit(it).is_ok()) {
            if !self.differ(files, tip, before)? {
                return Ok(Vec::new());
            }
            let found = self.walk(files, tip, Some(before))?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        self.walk(files, tip, None)
    }

    fn walk(
        &mut self,
        files: &[&str],
        tip: &Revision,
        before: Option<&Revision>,
    ) -> Result<Vec<FileCommit>, SourceError> {
        let max_depth = before.map_or(MAX_OPEN_DEPTH, |_| MAX_DEPTH);
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        let mut waiting = VecDeque::from([(tip.clone(), 0)]);
        'commits: while let Some((revision, depth)) = waiting.pop_front() {
            if depth > max_depth || Instant::now() > self.deadline {
                break;
            } else if Some(&revision) == before || !seen.insert(revision.clone()) {
                continue;
            }
            let commit = self.commit(&revision)?;
            for parent in &commit.parents {
                if !self.differ(files, &revision, parent)? {
                    waiting.push_back((parent.clone(), depth + 1));
                    continue 'commits;
                }
            }
            let is_out_of_range = match before {
                Some(before) => self.is_ancestor(&revision, before)?,
                None => false,
            };
            // The first commit of a shallow clone only appears to add every file.
            if is_out_of_range || commit.parents.is_empty() && self.git.is_shallow()? {
                continue;
            }
            for parent in &commit.parents {
                if before.map_or(Ok(true), |it| self.differ(files, parent, it))? {
                    waiting.push_back((parent.clone(), depth + 1));
                }
            }
            found.push(FileCommit { commit, depth });
        }
        Ok(found)
    }

    fn commit(&mut self, revision: &Revision) -> Result<Rc<CommitInfo>, SourceError> {
        if let Some(known) = self.commits.get(revision) {
            return Ok(Rc::clone(known));
        }
        let commit = Rc::new(self.git.commit(revision)?);
        self.commits.insert(revision.clone(), Rc::clone(&commit));
        Ok(commit)
    }

    fn differ(
        &mut self,
        files: &[&str],
        one: &Revision,
        other: &Revision,
    ) -> Result<bool, SourceError> {
        let pair = (one.clone(), other.clone());
        if !self.differences.contains_key(&pair) {
            let is_relevant = |path: &str| self.relevant.contains(path);
            let changed = self.git.differences((one, other), &is_relevant)?;
            (self.differences).insert(pair.clone(), changed.into_iter().collect());
        }
        let changed = self.differences.get(&pair);
        let mut paths = files.iter().flat_map(|it| with_directories(it));
        Ok(changed.is_some_and(|changed| paths.any(|it| changed.contains(it))))
    }

    fn is_ancestor(&mut self, older: &Revision, newer: &Revision) -> Result<bool, SourceError> {
        let pair = (older.clone(), newer.clone());
        if let Some(known) = self.ancestry.get(&pair) {
            return Ok(*known);
        }
        let is_ancestor = self.git.is_ancestor(older, newer)?;
        self.ancestry.insert(pair, is_ancestor);
        Ok(is_ancestor)
    }
}
