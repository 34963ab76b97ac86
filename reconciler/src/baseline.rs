//! Compares a revision with the manifests that the cluster's objects came from, for the guard.
//!
//! The kernel stores rendered objects, which do not show which file was a base, where a variable
//! was used, or whether a default was explicit. Earlier commits are loaded only if the plan raises
//! one of those questions.
//!
//! *Caveats*: a commit that the repository lacks, as a shallow clone may, is not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::object::{ObjectKey, PrunePolicy};
use kelson_model::source::SourceRecord;
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit, OVERLAY, Parameters, decode_lossy};
use kelson_reconciler_core::observed::Observed;
use kelson_reconciler_core::plan::{Baseline, Effect, EffectKind, Plan, SkipReason, StepKind};

use crate::load::desired::Loader;
use crate::load::validator::SchemaOnly;
use crate::packages::{CompareOptions, InstancePath, changed_option};
use crate::source::{GitSource, ManifestSource, SourceError};

/// The earlier commits of one source.
#[derive(Clone)]
pub(crate) struct Baselines {
    git: Arc<GitSource>,
    overlay: Option<String>,
    parameters: Parameters,
    compare_options: CompareOptions,
    /// The commits that the last comparison loaded, since a held plan is made repeatedly.
    loaded: BTreeMap<Revision, Arc<LoadedCommit>>,
}

/// A revision or a working tree, and what its plan changes.
pub(crate) struct Candidate {
    files: Arc<dyn ManifestSource>,
    loaded: LoadedCommit,
    observed: Observed,
    kinds: Kinds,
    /// The applied revision or, while a hold is undecided, the one from before it.
    applied: Option<Revision>,
    /// The created and updated objects. Empty once the revision is applied, because its later waves
    /// need no second confirmation.
    written: Vec<ObjectKey>,
    deleted: Vec<ObjectKey>,
    /// The removed objects that have an effect.
    guarded: Vec<ObjectKey>,
}

impl Candidate {
    /// Returns `None` if the plan changes nothing that a baseline could affect.
    pub(crate) fn new(
        plan: &Plan,
        (files, loaded): (Arc<dyn ManifestSource>, &LoadedCommit),
        record: &SourceRecord,
        observed: &Observed,
        kinds: &Kinds,
    ) -> Option<Self> {
        let keys = |wanted: &[StepKind]| {
            let steps = plan.all_steps().filter(|it| !it.is_drift && !it.is_run());
            let steps = steps.filter(|it| wanted.contains(&it.kind));
            Vec::from_iter(steps.map(|it| it.object.clone()))
        };
        let applied = record.changes_baseline().cloned();
        let written = match applied.is_none() || applied == files.revision() {
            true => Vec::new(),
            false => {
                // A suspended object takes its change later, with nothing left to compare.
                let suspended = plan
                    .report
                    .iter()
                    .filter(|it| it.why == SkipReason::Suspended);
                let mut written = keys(&[StepKind::Create, StepKind::Update]);
                written.extend(suspended.map(|it| it.object.clone()));
                written
            }
        };
        let deleted = keys(&[StepKind::Delete]);
        let guarded = plan.effects.iter().filter_map(|it| it.object.clone());
        let guarded = Vec::from_iter(guarded.filter(|it| loaded.object(it).is_none()));
        (written.len() + deleted.len() + guarded.len() > 0).then(|| Self {
            files,
            loaded: loaded.clone(),
            observed: observed.clone(),
            kinds: kinds.clone(),
            applied,
            written,
            deleted,
            guarded,
        })
    }

    /// Whether a file exists and has no document.
    fn is_empty(&self, path: &str) -> bool {
        self.files.read_at(path).is_ok_and(|file| {
            let text = decode_lossy(&file.bytes);
            let lines = text.lines();
            let mut code = lines.map(|it| it.split('#').next().unwrap_or_default().trim());
            code.all(|it| matches!(it, "" | "---" | "..."))
        })
    }
}

impl Baselines {
    pub(crate) fn new(
        git: Arc<GitSource>,
        overlay: Option<String>,
        compare_options: CompareOptions,
    ) -> Self {
        Self {
            git,
            overlay,
            parameters: Parameters::default(),
            compare_options,
            loaded: BTreeMap::new(),
        }
    }

    /// Sets the parameters of the overlay. Returns whether they have changed.
    pub(crate) fn set_parameters(&mut self, parameters: &Parameters) -> bool {
        let is_other = self.parameters != *parameters;
        if is_other {
            self.parameters = parameters.clone();
            self.clear();
        }
        is_other
    }

    /// Releases the loaded commits.
    pub(crate) fn clear(&mut self) {
        self.loaded.clear();
    }

    /// Compares a candidate with the earlier commits. Blocks on git.
    ///
    /// # Errors
    /// A read failed that may succeed on retry.
    pub(crate) fn compare(&mut self, candidate: &Candidate) -> Result<Baseline, SourceError> {
        let previous = std::mem::take(&mut self.loaded);
        let mut comparer = Comparer {
            baselines: self,
            previous,
            candidate,
        };
        let before = comparer.before_overlay_change()?;
        let mut effects = comparer.immutable_options()?;
        effects.extend(before.iter().flat_map(|it| former_bases(it, candidate)));
        Ok(Baseline {
            effects,
            disposable: comparer.disposable()?,
            emptied: emptied(before.as_deref(), candidate),
        })
    }
}

/// One comparison.
struct Comparer<'a> {
    baselines: &'a mut Baselines,
    previous: BTreeMap<Revision, Arc<LoadedCommit>>,
    candidate: &'a Candidate,
}

impl Comparer<'_> {
    fn files(&self, revision: &Revision) -> Arc<dyn ManifestSource> {
        Arc::new(self.baselines.git.at(revision.clone()))
    }

    /// Loads an earlier commit. One that cannot be read has no objects.
    fn load(&mut self, revision: &Revision) -> Result<Arc<LoadedCommit>, SourceError> {
        let known = self.baselines.loaded.get(revision).cloned();
        let loaded = match known.or_else(|| self.previous.remove(revision)) {
            Some(known) => known,
            None => {
                let mut loader = Loader::new(Arc::new(SchemaOnly));
                loader.select(self.baselines.overlay.clone());
                loader.set_parameters(self.baselines.parameters.clone());
                let desired = loader.load(&*self.files(revision), &self.candidate.kinds);
                Arc::new(if_readable(desired)?.unwrap_or_default().loaded)
            }
        };
        let cache = &mut self.baselines.loaded;
        cache.insert(revision.clone(), Arc::clone(&loaded));
        Ok(loaded)
    }

    /// The applied commit, if the candidate may have changed or removed one of its overlays.
    fn before_overlay_change(&mut self) -> Result<Option<Arc<LoadedCommit>>, SourceError> {
        let Candidate { files, applied, .. } = self.candidate;
        let Some(applied) = applied.as_ref().filter(|_| *applied != files.revision()) else {
            return Ok(None);
        };
        let old = self.files(applied);
        let Some(before) = if_readable(old.files())? else {
            return Ok(None);
        };
        let after = files.files()?;
        for file in after.changes_since(&before).0 {
            if if_readable(old.read(file))?.is_some_and(|it| decode_lossy(&it).contains(OVERLAY)) {
                return self.load(applied).map(Some);
            }
        }
        Ok(None)
    }

    /// The removed objects whose last manifest spelled out `prune: auto`.
    fn disposable(&mut self) -> Result<BTreeSet<ObjectKey>, SourceError> {
        let Candidate {
            observed,
            applied,
            guarded,
            ..
        } = self.candidate;
        let mut disposable = BTreeSet::new();
        let removed = guarded.iter().filter_map(|key| observed.get(key));
        for live in removed.filter(|it| it.lifecycle.prune == PrunePolicy::Auto) {
            // The applied commit lacks the manifest if it has deferred the deletion.
            for revision in applied.iter().chain(&live.revision) {
                if let Some(object) = self.load(revision)?.object(&live.key) {
                    if object.spans.is_explicit("/metadata/lifecycle/prune") {
                        disposable.insert(live.key.clone());
                    }
                    break;
                }
            }
        }
        Ok(disposable)
    }

    /// Compares each updated object of a package with the commit that it was accepted from. The
    /// applied one is no baseline: an error may have kept its options from being deployed.
    fn immutable_options(&mut self) -> Result<Vec<Effect>, SourceError> {
        let candidate = self.candidate;
        let mut updated: BTreeMap<(InstancePath, &Revision), Vec<_>> = BTreeMap::new();
        for object in candidate
            .written
            .iter()
            .filter_map(|it| candidate.loaded.object(it))
        {
            let live = candidate.observed.get(&object.desired.key);
            let instance = InstancePath::containing(&object.desired.origin.file);
            if let Some(group) = instance.zip(live.and_then(|it| it.revision.as_ref())) {
                updated.entry(group).or_default().push(object);
            }
        }
        let mut effects = Vec::new();
        for ((instance, accepted), objects) in updated {
            let commits = [self.files(accepted), Arc::clone(&candidate.files)];
            for option in (self.baselines.compare_options)(&instance, commits) {
                let before = self.load(accepted)?;
                effects.extend(objects.iter().find_map(|new| {
                    let key = &new.desired.key;
                    let message = changed_option(&instance, &option, before.object(key), new)?;
                    Some(Effect::new(
                        EffectKind::ChangesImmutableOption,
                        key,
                        message,
                    ))
                }));
            }
        }
        Ok(effects)
    }
}

/// Separates an error that a retry may fix from a commit that is missing or damaged.
fn if_readable<T>(read: Result<T, SourceError>) -> Result<Option<T>, SourceError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(error @ (SourceError::Gone { .. } | SourceError::Io { .. })) => Err(error),
        Err(error) => {
            tracing::info!(%error, "cannot compare with an earlier commit");
            Ok(None)
        }
    }
}

/// The objects that would be deployed without the overlays that their file was a base of.
fn former_bases(before: &LoadedCommit, candidate: &Candidate) -> Vec<Effect> {
    let written = candidate.written.iter();
    let effects = written.filter_map(|key| {
        let object = candidate.loaded.object(key)?;
        let file = object.desired.origin.file.as_str();
        (object.overlay().is_none() && before.bases.contains(file)).then(|| {
            let message =
                format!("{key} is deployed unpatched, because {file} is no longer a base");
            Effect::new(EffectKind::DeploysBase, key, message)
        })
    });
    effects.collect()
}

/// The deleted objects whose file is empty, or one of whose overlays in `before` is.
fn emptied(before: Option<&LoadedCommit>, candidate: &Candidate) -> Vec<(ObjectKey, String)> {
    let mut known = BTreeMap::new();
    let emptied = candidate.deleted.iter().filter_map(|key| {
        let origin = candidate.observed.get(key)?.origin.as_ref();
        let overlays = before.and_then(|it| it.object(key)).into_iter();
        let overlays = overlays.flat_map(|it| it.overlays());
        let mut files = origin
            .map(|it| it.file.as_str())
            .into_iter()
            .chain(overlays);
        let file = files.find(|it| *known.entry(*it).or_insert_with(|| candidate.is_empty(it)))?;
        Some((key.clone(), file.to_owned()))
    });
    emptied.collect()
}
