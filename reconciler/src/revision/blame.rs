//! Finds the commits of a revision that changed each object of a plan.
//!
//! *Flow*: if one commit alone changed an object's manifest, overlays or referenced files, it is
//! the cause. Otherwise a bisection renders commits to find those that changed the object's release
//! or, if none did, anything else of it.
//!
//! *Caveats*: the search has a time limit, after which the remaining objects get no commits. A
//! return to an earlier revision gets only the commit that made each release that it restores.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::release::CommitRef;
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit};
use kelson_reconciler_core::plan::{Plan, StepKind};

use crate::load::desired::Loader;
use crate::load::validator::SchemaOnly;
use crate::observed::mirror::Mirror;
use crate::source::{FileCommit, FileHistory, GitSource, SourceError};
use crate::sync::retry::{PassError, blocking};

/// The longest that a search delays a revision.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// A source with more objects takes too long to render again, so only its files are compared.
const MAX_RENDERED_OBJECTS: usize = 20_000;
/// How many invalid commits in a row are passed over.
const MAX_INVALID_COMMITS: usize = 32;

/// The commits behind a plan.
#[derive(Debug, Default)]
pub(crate) struct Blame {
    /// The commits that changed each object, newest first.
    pub(crate) commits: BTreeMap<ObjectKey, Vec<CommitRef>>,
    /// The author of the newest of them.
    pub(crate) author: Option<String>,
}

/// An object that a plan changes.
struct Subject {
    key: ObjectKey,
    files: Vec<String>,
    /// The last revision that is known not to have the change.
    before: Option<Revision>,
}

/// Finds the commits behind a plan for `revision`. A repository that cannot be searched yields
/// none, which delays no deployment.
pub(crate) async fn blame(
    git: &Arc<GitSource>,
    (revision, loaded): (&Revision, &LoadedCommit),
    plan: &Plan,
    source: &str,
    mirror: &Mirror,
) -> Result<Blame, PassError> {
    let applied = mirror.source(source).and_then(|it| it.applied.as_ref());
    // An instance is created by one commit, and no manifest has a fleet's objects.
    let instance = mirror.instance(source).map(|it| &it.instance);
    if instance.is_some() && applied.is_none() || mirror.fleet(source).is_some() {
        return Ok(Blame::default());
    }
    let steps = plan.steps.iter().filter(|it| {
        let kinds = [StepKind::Create, StepKind::Update, StepKind::Delete];
        kinds.contains(&it.kind) && it.held.is_none() && !it.is_drift && !it.is_run()
    });
    let subjects = Vec::from_iter(steps.map(|step| {
        let live = mirror.objects().get(&step.object);
        let live = live.filter(|it| it.source.as_deref() == Some(source));
        let old = live.and_then(|it| it.origin.as_ref());
        let mut files = Vec::from_iter(old.map(|it| it.file.clone()));
        if let Some(object) = loaded.object(&step.object) {
            files.push(object.desired.origin.file.clone());
            files.extend(object.overlays().map(str::to_owned));
            files.extend(object.file_refs.iter().flat_map(|it| it.paths.clone()));
        }
        files.extend(instance.and_then(|it| it.file()).map(str::to_owned));
        // A new object of a later wave was added before the revision was applied.
        let before = live.and_then(|it| it.revision.as_ref());
        let before = before.or(applied.filter(|it| *it != revision)).cloned();
        let key = step.object.clone();
        Subject { key, files, before }
    }));
    if subjects.is_empty() {
        return Ok(Blame::default());
    }
    let options = mirror.load_options(source).unwrap_or_default();
    let may_render = loaded.objects.len() <= MAX_RENDERED_OBJECTS;
    let (git, revision, kinds) = (Arc::clone(git), revision.clone(), mirror.kinds().clone());
    let search = move || {
        let mut loader = Loader::new(Arc::new(SchemaOnly));
        loader.set_options(options.for_history());
        let renderer = Renderer {
            git: &git,
            kinds: &kinds,
            loader,
            rendered: BTreeMap::new(),
        };
        find_commits(&git, may_render.then_some(renderer), &subjects, &revision)
    };
    Ok(blocking(search).await?.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot find the commits that changed the objects of a revision");
        Blame::default()
    }))
}

fn find_commits(
    git: &GitSource,
    mut renderer: Option<Renderer<'_>>,
    subjects: &[Subject],
    tip: &Revision,
) -> Result<Blame, SourceError> {
    let all = subjects.iter().flat_map(|it| &it.files).map(String::as_str);
    let history = FileHistory::new(git, all, Instant::now() + TIME_LIMIT);
    // Two commits are enough to know that rendering must decide.
    let limit = renderer.as_ref().map_or(CommitRef::MAX_PER_CHANGE, |_| 2);
    let mut searched = Vec::new();
    for subject in subjects {
        let touching = history.changes(&subject.paths(), (tip, subject.before.as_ref()), limit)?;
        if history.is_late() {
            break;
        }
        searched.push((subject, touching));
    }
    let (mut blame, mut nearest) = (Blame::default(), usize::MAX);
    for (subject, mut found) in searched {
        if let Some(renderer) = renderer.as_mut().filter(|_| found.len() != 1) {
            found = renderer.search(&history, subject, tip, !found.is_empty())?;
        }
        if let Some(newest) = found.first().filter(|it| it.depth < nearest) {
            nearest = newest.depth;
            blame.author = Some(newest.commit.author_name().to_owned());
        }
        let commits = found.iter().map(|it| CommitRef {
            revision: it.commit.revision.clone(),
            author: it.commit.author_name().to_owned(),
        });
        blame.commits.insert(subject.key.clone(), commits.collect());
    }
    if history.is_late() {
        tracing::warn!("the search for the commits that changed each object has timed out");
    }
    Ok(blame)
}

impl Subject {
    fn paths(&self) -> Vec<&str> {
        self.files.iter().map(String::as_str).collect()
    }
}

/// What is compared between two commits.
#[derive(Debug, Clone, Copy)]
enum Aspect {
    Release,
    Manifest,
}

/// Renders the commits of one source.
struct Renderer<'a> {
    git: &'a Arc<GitSource>,
    kinds: &'a Kinds,
    loader: Loader,
    rendered: BTreeMap<Revision, LoadedCommit>,
}

impl Renderer<'_> {
    /// The commits that changed an object. Unless `is_in_files`, the change is in none of its
    /// present files, as after the deletion of an overlay.
    fn search(
        &mut self,
        history: &FileHistory<'_>,
        subject: &Subject,
        tip: &Revision,
        is_in_files: bool,
    ) -> Result<Vec<FileCommit>, SourceError> {
        let (files, range) = (subject.paths(), (tip, subject.before.as_ref()));
        for aspect in [Aspect::Release, Aspect::Manifest] {
            let mut differs =
                |new: &Revision, old: Option<&Revision>| -> Result<_, SourceError> {
                    if is_in_files && !history.differ(&files, new, old)? {
                        return Ok(false);
                    }
                    Ok(self.digest(Some(new), subject, aspect)?
                        != self.digest(old, subject, aspect)?)
                };
            let found = history.bisect(range, CommitRef::MAX_PER_CHANGE, &mut differs)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        self.origin(history, subject, tip)
    }

    /// The commit that made an object's release at `tip`, if a return to `tip` restores it.
    fn origin(
        &mut self,
        history: &FileHistory<'_>,
        subject: &Subject,
        tip: &Revision,
    ) -> Result<Vec<FileCommit>, SourceError> {
        let before = subject.before.as_ref();
        let before = before.filter(|it| self.git.commit(it).is_ok());
        let mut differs = |new: &Revision, old: Option<&Revision>| -> Result<_, SourceError> {
            let new = self.digest(Some(new), subject, Aspect::Release)?;
            Ok(new != self.digest(old, subject, Aspect::Release)?)
        };
        if before.is_none() || history.is_late() || !differs(tip, before)? {
            return Ok(Vec::new());
        }
        let mut found = history.bisect((tip, None), 1, &mut differs)?;
        // Its author did not cause the return.
        found.iter_mut().for_each(|it| it.depth = usize::MAX);
        Ok(found)
    }

    /// Identifies an object at a commit or, if its file is invalid there, at the last valid one.
    /// `None` if it does not exist.
    fn digest(
        &mut self,
        revision: Option<&Revision>,
        Subject { key, files, .. }: &Subject,
        aspect: Aspect,
    ) -> Result<Option<Digest>, SourceError> {
        let (git, kinds, mut next) = (self.git, self.kinds, revision.cloned());
        for _ in 0..MAX_INVALID_COMMITS {
            let Some(revision) = next else {
                break;
            };
            let loaded = self.load(&revision)?;
            if let Some(desired) = loaded.object(key).map(|it| &it.desired) {
                let whole = (&desired.labels, &desired.lifecycle, &desired.spec);
                return Ok(match aspect {
                    Aspect::Release => Some(kinds.release_digest(&key.kind, &desired.spec)),
                    Aspect::Manifest => serde_json::to_vec(&whole).ok().map(|it| Digest::of(&it)),
                });
            }
            let is_invalid = loaded.in_invalid_files.contains_key(key)
                || files.iter().any(|it| loaded.invalid_files.contains(it));
            if !is_invalid {
                break;
            }
            next = git.commit(&revision)?.parents.into_iter().next();
        }
        Ok(None)
    }

    fn load(&mut self, revision: &Revision) -> Result<&LoadedCommit, SourceError> {
        Ok(match self.rendered.entry(revision.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let files = self.git.at(revision.clone());
                place.insert(match self.loader.load(&files, self.kinds) {
                    Err(SourceError::NoManifestDirectory { .. }) => LoadedCommit::default(),
                    desired => desired?.loaded,
                })
            }
        })
    }
}
