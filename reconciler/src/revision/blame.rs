//! Finds the commits of a revision that changed each object of a plan.
//!
//! *Flow*: [`FileHistory`] lists the commits that changed an object's manifest, overlays or
//! referenced files. If there are several, a bisection renders some of them to find those that
//! changed its release or, if none did, anything else of it.
//!
//! *Caveats*: the search has a time limit. An object that it has not settled by then gets the
//! newest commits that changed its files, or none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::release::CommitRef;
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit};
use kelson_reconciler_core::plan::{Plan, StepKind};

use crate::load::desired::{LoadOptions, Loader};
use crate::load::validator::SchemaOnly;
use crate::observed::mirror::Mirror;
use crate::source::{FileCommit, FileHistory, GitSource, SourceError};
use crate::sync::retry::{PassError, blocking};

/// The longest that a search delays a revision.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// A source with more objects takes too long to render again.
const MAX_RENDERED_OBJECTS: usize = 20_000;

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
        // The cluster's current policies would reject manifests that were valid in their time.
        loader.set_options(LoadOptions {
            tenancy: options.tenancy,
            overlay: options.overlay,
            ..LoadOptions::default()
        });
        let renderer = Renderer {
            git: &git,
            kinds: &kinds,
            loader: may_render.then_some(loader),
            rendered: BTreeMap::new(),
            deadline: Instant::now() + TIME_LIMIT,
        };
        renderer.blame(&subjects, &revision)
    };
    Ok(blocking(search).await?.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot find the commits that changed the objects of a revision");
        Blame::default()
    }))
}

/// What is compared between two commits.
#[derive(Debug, Clone, Copy)]
enum Aspect {
    Release,
    Manifest,
}

/// An object at one commit.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Rendering {
    Valid(Digest),
    Absent,
    /// It may be in a file that has an error.
    Invalid,
}

/// Renders the commits of one source.
struct Renderer<'a> {
    git: &'a Arc<GitSource>,
    kinds: &'a Kinds,
    loader: Option<Loader>,
    rendered: BTreeMap<Revision, LoadedCommit>,
    deadline: Instant,
}

impl Renderer<'_> {
    fn blame(mut self, subjects: &[Subject], tip: &Revision) -> Result<Blame, SourceError> {
        let files = subjects.iter().flat_map(|it| &it.files).map(String::as_str);
        let mut history = FileHistory::new(self.git, files, self.deadline);
        let mut searched = Vec::new();
        for subject in subjects {
            let files = Vec::from_iter(subject.files.iter().map(String::as_str));
            searched.push(history.changes(&files, tip, subject.before.as_ref())?);
        }
        let (mut blame, mut nearest) = (Blame::default(), usize::MAX);
        for (subject, candidates) in subjects.iter().zip(&searched) {
            let found = self.select(&subject.key, candidates);
            let commits = Vec::from_iter(found.iter().map(|it| CommitRef {
                revision: it.commit.revision.clone(),
                author: it.commit.author_name().to_owned(),
            }));
            if let Some(newest) = found.first().filter(|it| it.depth < nearest) {
                nearest = newest.depth;
                blame.author = Some(newest.commit.author_name().to_owned());
            }
            blame.commits.insert(subject.key.clone(), commits);
        }
        Ok(blame)
    }

    /// The candidates that changed an object.
    fn select<'c>(&mut self, key: &ObjectKey, candidates: &'c [FileCommit]) -> Vec<&'c FileCommit> {
        let mut found = Vec::new();
        for aspect in [Aspect::Release, Aspect::Manifest] {
            if candidates.len() < 2 || !found.is_empty() {
                break;
            }
            let mut bisection = Bisection {
                renderer: self,
                key,
                aspect,
                candidates,
                found: &mut found,
            };
            if bisection.search(0, candidates.len()).is_none() {
                break;
            }
        }
        if found.is_empty() {
            found.extend(candidates.iter().take(CommitRef::MAX_PER_CHANGE));
        }
        // A merge differs from both parents even if it only combines their changes.
        if found.iter().any(|it| it.commit.parents.len() < 2) {
            found.retain(|it| it.commit.parents.len() < 2);
        }
        found
    }

    /// `None` if the commit cannot be rendered within the limits.
    fn render(&mut self, revision: &Revision, key: &ObjectKey, of: Aspect) -> Option<Rendering> {
        if Instant::now() > self.deadline {
            return None;
        }
        if !self.rendered.contains_key(revision) {
            let files = self.git.at(revision.clone());
            let loaded = match self.loader.as_mut()?.load(&files, self.kinds) {
                Ok(desired) => desired.loaded,
                Err(SourceError::NoManifestDirectory { .. }) => LoadedCommit::default(),
                Err(error) => {
                    tracing::info!(%error, "cannot render an earlier commit");
                    return Some(Rendering::Invalid);
                }
            };
            self.rendered.insert(revision.clone(), loaded);
        }
        let loaded = self.rendered.get(revision)?;
        Some(match (loaded.object(key), of) {
            (Some(object), Aspect::Release) => {
                Rendering::Valid(self.kinds.release_digest(&key.kind, &object.desired.spec))
            }
            (Some(object), Aspect::Manifest) => {
                let desired = &object.desired;
                let parts = (&desired.labels, &desired.lifecycle, &desired.spec);
                Rendering::Valid(Digest::of(&serde_json::to_vec(&parts).ok()?))
            }
            (None, _) if loaded.faults.is_empty() => Rendering::Absent,
            (None, _) => Rendering::Invalid,
        })
    }
}

/// The search among the candidates of one object, which are ordered from the newest.
struct Bisection<'a, 'r, 'c> {
    renderer: &'a mut Renderer<'r>,
    key: &'a ObjectKey,
    aspect: Aspect,
    candidates: &'c [FileCommit],
    found: &'a mut Vec<&'c FileCommit>,
}

impl Bisection<'_, '_, '_> {
    /// Adds the changes among the candidates from `newer` up to, but excluding, `older`. Returns
    /// `None` if it has reached a limit.
    fn search(&mut self, newer: usize, older: usize) -> Option<()> {
        let after = self.last_valid(newer)?;
        if self.found.len() >= CommitRef::MAX_PER_CHANGE || after == self.last_valid(older)? {
            return Some(());
        }
        if older - newer > 1 {
            let middle = newer.midpoint(older);
            self.search(newer, middle)?;
            return self.search(middle, older);
        }
        // The next candidate may be on another branch.
        let candidate = self.candidates.get(newer)?;
        for parent in &candidate.commit.parents {
            if self.renderer.render(parent, self.key, self.aspect)? == after {
                return Some(());
            }
        }
        self.found.push(candidate);
        Some(())
    }

    /// The object at a candidate or, if it is invalid there, at the next older one. The position
    /// after the last candidate stands for its parent.
    fn last_valid(&mut self, position: usize) -> Option<Rendering> {
        let older = self.candidates.iter().skip(position);
        let parent = self.candidates.last()?.commit.parents.first();
        for revision in older.map(|it| &it.commit.revision).chain(parent) {
            match self.renderer.render(revision, self.key, self.aspect)? {
                Rendering::Invalid => {}
                rendering => return Some(rendering),
            }
        }
        Some(Rendering::Absent)
    }
}
