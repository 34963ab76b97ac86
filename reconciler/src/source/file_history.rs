//! Finds the commits of a range that changed something, by bisection along first parents.
//!
//! A search compares a number of commits that is logarithmic in the length of the range. If a merge
//! made the change, it continues on the merged branch. All searches of one [`FileHistory`] share
//! its ranges, its comparisons and its deadline.
//!
//! *Caveats*: a change that a later commit of the range has reverted may be missed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

use git2::Oid;
use kelson_model::id::Revision;

use super::commits::{find_commit, revision_of};
use super::error::SourceError;
use super::git::GitSource;
use super::history::CommitInfo;

/// How far a search goes back along one branch, in commits.
const MAX_RANGE: usize = 10_000;
/// How many merges of merges it follows.
const MAX_NESTING: usize = 16;

/// The first parents of a range, newest first, and then the commit before it: `None` after a root.
type Chain = Rc<Vec<Option<Revision>>>;

/// Tells whether something differs between a commit and an older one, or the empty repository.
pub type Comparison<'a> = dyn FnMut(&Revision, Option<&Revision>) -> Result<bool, SourceError> + 'a;

/// A commit that a search has found.
#[derive(Debug, Clone)]
pub struct FileCommit {
    /// The commit.
    pub commit: CommitInfo,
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
    chains: RefCell<BTreeMap<(Revision, Vec<Revision>), Chain>>,
    differences: RefCell<BTreeMap<(Revision, Revision), BTreeSet<String>>>,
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
            chains: RefCell::default(),
            differences: RefCell::default(),
        }
    }

    /// Whether the deadline has passed, so that a search may be incomplete.
    pub fn is_late(&self) -> bool {
        Instant::now() > self.deadline
    }

    /// Up to `limit` commits after `before` and up to `tip` that changed one of `files`, newest
    /// first.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn changes(
        &self,
        files: &[&str],
        range: (&Revision, Option<&Revision>),
        limit: usize,
    ) -> Result<Vec<FileCommit>, SourceError> {
        self.bisect(range, limit, &mut |new, old| self.differ(files, new, old))
    }

    /// Like [`Self::changes`], for whatever `differs` compares.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`, and those of `differs`.
    pub fn bisect(
        &self,
        (tip, before): (&Revision, Option<&Revision>),
        limit: usize,
        differs: &mut Comparison<'_>,
    ) -> Result<Vec<FileCommit>, SourceError> {
        let mut search = Search {
            history: self,
            differs,
            limit,
            excluded: Vec::from_iter(before.cloned()),
            found: Vec::new(),
        };
        search.branch(tip, 0)?;
        Ok(search.found)
    }

    /// Whether one of `files` differs between a commit and an older one, or the empty repository.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn differ(
        &self,
        files: &[&str],
        new: &Revision,
        old: Option<&Revision>,
    ) -> Result<bool, SourceError> {
        let Some(old) = old else {
            return Ok(self.git.blob_ids(new, files)?.iter().any(Option::is_some));
        };
        let (pair, mut known) = ((new.clone(), old.clone()), self.differences.borrow_mut());
        if !known.contains_key(&pair) {
            let is_relevant = |path: &str| self.relevant.contains(path);
            let changed = self.git.differences((new, old), &is_relevant)?;
            known.insert(pair.clone(), changed.into_iter().collect());
        }
        let mut paths = files.iter().flat_map(|it| with_directories(it));
        let changed = known.get(&pair);
        Ok(changed.is_some_and(|changed| paths.any(|it| changed.contains(it))))
    }

    /// The chain from `tip` down to the ancestors of the excluded commits that the repository has.
    fn chain(&self, tip: &Revision, excluded: &[Revision]) -> Result<Chain, SourceError> {
        let key = (tip.clone(), excluded.to_vec());
        if let Some(known) = self.chains.borrow().get(&key) {
            return Ok(Rc::clone(known));
        }
        let chain = Rc::new(self.git.read(|repository| {
            let what = || SourceError::damaged(format!("the history of commit {tip}"));
            let top = find_commit(repository, tip)?.id();
            let mut walk = repository.revwalk().map_err(what())?;
            walk.simplify_first_parent().map_err(what())?;
            walk.push(top).map_err(what())?;
            for revision in excluded {
                if let Ok(commit) = find_commit(repository, revision) {
                    walk.hide(commit.id()).map_err(what())?;
                }
            }
            let inside: Result<BTreeSet<Oid>, _> = walk.take(MAX_RANGE).collect();
            let inside = inside.map_err(what())?;
            let (mut chain, mut next) = (Vec::new(), Some(top));
            while let Some(id) = next {
                chain.push(Some(revision_of(id)?));
                if !inside.contains(&id) {
                    return Ok(chain);
                }
                let commit = repository.find_commit(id).map_err(what())?;
                next = commit.parent_id(0).ok();
            }
            // The first commit of a shallow clone only appears to add every file.
            if !repository.is_shallow() {
                chain.push(None);
            }
            Ok(chain)
        })?);
        self.chains.borrow_mut().insert(key, Rc::clone(&chain));
        Ok(chain)
    }
}

/// One bisection.
struct Search<'s, 'h, 'c> {
    history: &'s FileHistory<'h>,
    differs: &'s mut Comparison<'c>,
    limit: usize,
    /// The commits whose ancestors are outside the branch that is being searched.
    excluded: Vec<Revision>,
    found: Vec<FileCommit>,
}

impl Search<'_, '_, '_> {
    fn is_over(&self) -> bool {
        self.found.len() >= self.limit || self.history.is_late()
    }

    fn branch(&mut self, tip: &Revision, depth: usize) -> Result<(), SourceError> {
        if self.is_over() || self.excluded.len() > MAX_NESTING {
            return Ok(());
        }
        let chain = self.history.chain(tip, &self.excluded)?;
        self.part(&chain, depth)
    }

    /// Searches a part of a chain, whose last commit is the one before it.
    fn part(&mut self, chain: &[Option<Revision>], depth: usize) -> Result<(), SourceError> {
        let [Some(new), .., old] = chain else {
            return Ok(());
        };
        if self.is_over() || !(self.differs)(new, old.as_ref())? {
            return Ok(());
        }
        if chain.len() > 2 {
            let middle = chain.len() / 2;
            self.part(chain.get(..=middle).unwrap_or_default(), depth)?;
            return self.part(chain.get(middle..).unwrap_or_default(), depth + middle);
        }
        let commit = self.history.git.commit(new)?;
        let (known, mut is_own) = (self.found.len(), true);
        for merged in commit.parents.iter().skip(1) {
            let outer = self.excluded.len();
            self.excluded.extend(old.clone());
            self.branch(merged, depth + 1)?;
            self.excluded.truncate(outer);
            is_own &= self.found.len() == known && (self.differs)(new, Some(merged))?;
        }
        if is_own && !self.is_over() {
            self.found.push(FileCommit { commit, depth });
        }
        Ok(())
    }
}
