//! Plans what a set of manifests would change for one source.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::declared::{self, Instance};
use kelson_model::id::Digest;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::preview::PlanRequest;
use kelson_model::reason::HoldReason;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::{FRAMEWORK, Kinds};
use kelson_reconciler_core::plan::{Baseline, Plan, Reservation, StepKind};

use super::checker::ManifestChecker;
use super::declarations::PlannedDeclaration;
use super::error::PlanError;
use super::images::{Lookup, Resolutions, pin};
use super::namespace_scope::NamespaceScope;
use super::source_name::{SourceNameError, resolve_source};
use crate::baseline::{Baselines, Candidate};
use crate::dry_run::framework_changes::PredictedSource;
use crate::dry_run::offline::plan_reserving;
use crate::fleet::assignment::predicted;
use crate::load::desired::{DesiredState, LoadOptions};
use crate::move_detection::{Deletions, Inventory, Selection};
use crate::observed::mirror::Mirror;
use crate::packages::CompareOptions;
use crate::planning::Lineage;
use crate::source::{
    Artifact, GitSource, ManifestLocation, ManifestSource, SourceError, Tip, open_repository,
    open_within, skipped_files,
};

/// The inputs of a dry run. Its methods block on git and on the sandbox.
pub struct Planner<'a> {
    /// The kernel's objects, sources and frameworks.
    pub live: &'a Mirror,
    /// Set if the caller can read only one namespace.
    pub scope: Option<&'a NamespaceScope>,
    /// The manifests, as the caller selected them.
    pub location: &'a ManifestLocation,
    /// Validates them.
    pub checker: &'a ManifestChecker,
    /// Lists the immutable options of installed packages.
    pub compare_options: CompareOptions,
    /// The time at which overrides and sync windows are evaluated.
    pub now: WallTime,
}

/// Which plan to make.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanOptions<'a> {
    /// The source or environment, possibly abbreviated; `None` infers it from the repository.
    pub source: Option<&'a str>,
    /// Whether the plan is saved to be applied later.
    pub is_saved: bool,
    /// The answers to [`Draft::unresolved`] of an earlier draft.
    pub images: Option<&'a Resolutions>,
}

/// A plan that the kernel has not previewed yet.
pub struct Draft {
    /// The source that is planned.
    pub record: SourceRecord,
    /// The kernel's state, with the source declared as in the planned files.
    pub mirror: Mirror,
    /// The loaded manifests.
    pub desired: DesiredState,
    /// The steps and holds.
    pub plan: Plan,
    /// The tags whose digests the kernel must look up.
    pub unresolved: BTreeSet<Lookup>,
    /// Why the check for a force-push failed. The plan then assumes that there was none.
    pub history_error: Option<SourceError>,
    /// The status of backups, which the caller can add for warnings about volumes.
    pub backups: Option<Vec<kelson_model::backup_status::BackupStatus>>,
    pub(super) declared: Option<PlannedDeclaration>,
    pub(super) kinds: Kinds,
    pub(super) files: Arc<dyn ManifestSource>,
    /// Whether the caller named no source, and no overlay applies.
    pub(super) is_default: bool,
}

impl Draft {
    /// Whether the report needs the current usage of namespaces.
    pub fn changes_namespaces(&self) -> bool {
        self.plan.all_steps().any(|it| it.object.kind == NAMESPACE)
    }

    /// The cluster that deploys the planned source, unless that is this one, whose name is `own`.
    pub fn other_cluster(&self, own: Option<&str>) -> Option<String> {
        let record = &self.record;
        let is_new = own.is_some() && self.mirror.source(&record.name).is_none();
        let spec = self.mirror.declaration(&record.name);
        let named = spec.own_cluster().filter(|it| Some(*it) != own);
        let cluster = record.remote().map(|it| it.cluster.as_str()).or(named)?;
        (is_new || record.is_remote()).then(|| cluster.to_owned())
    }

    /// The component of a Framework, which the kernel needs in order to run it in the preview.
    pub fn component(&self, object: &DesiredObject) -> Option<Artifact> {
        if object.key.kind != FRAMEWORK {
            return None;
        }
        let digest: Digest = object.spec.pointer("/digest")?.as_str()?.parse().ok()?;
        let path = self.desired.loaded.referenced_files.path(&digest)?;
        self.files.read_at(path).ok()
    }
}

impl Planner<'_> {
    /// Loads the manifests and plans them.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn draft(&self, options: PlanOptions<'_>) -> Result<Draft, PlanError> {
        self.draft_of(None, options)
    }

    /// The source that a draft is made for, if the cluster has it already.
    ///
    /// # Errors
    /// The name is unknown or ambiguous.
    pub fn source(&self, requested: Option<&str>) -> Result<SourceRecord, PlanError> {
        Ok(select_source(requested, self.location, self.live)?)
    }

    /// Plans `files`, if given, in place of the manifests at the location.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn draft_of(
        &self,
        files: Option<Arc<dyn ManifestSource>>,
        options: PlanOptions<'_>,
    ) -> Result<Draft, PlanError> {
        let (record, declared) = match select_source(options.source, self.location, self.live) {
            // A saved plan is applied under the active declaration.
            found if options.is_saved => (found?, None),
            Ok(record) => (record.clone(), self.existing_declaration(&record)),
            Err(error) => {
                let added = options
                    .source
                    .and_then(|requested| self.new_declaration(requested));
                added.map(|(record, it)| (record, Some(it))).ok_or(error)?
            }
        };
        let mirror = declared.as_ref().map_or(self.live, |it| &it.rows).clone();
        let mut reading = mirror.load_options(&record.name).unwrap_or_default();
        reading.overlay = self.location.overlay.clone().or(reading.overlay);
        let (overlay, parameters) = (reading.overlay.clone(), reading.parameters.clone());
        let is_fleet = reading.fleet.is_some();
        let is_plain = overlay.is_none();
        if let Some(scope) = self.scope {
            if options.is_saved {
                return Err(PlanError::ScopedSave);
            }
            if is_plain && let Some(error) = scope.missing_overlay_error(&record.name) {
                return Err(error);
            }
        }
        let mut location = self.location.clone();
        location.path = location
            .path
            .or_else(|| mirror.manifest_directory(&record.name));
        let files = files.map_or_else(|| location.open_with(mirror.limits(&record.name)), Ok)?;
        let PredictedSource { mut desired, kinds } =
            self.checker.check(files.as_ref(), &mirror, reading)?;
        if is_fleet {
            desired = predicted(&desired, &record.name, &mirror);
        }
        let mut unresolved = pin(&mut desired, &mirror, &kinds, options.images);
        unresolved.retain(|(of, _)| self.scope.is_none_or(|it| it.namespace() == of));
        let rewritten = is_rewritten(&location, &desired, &record);
        let lineage = match rewritten {
            Ok(true) => Lineage::Rewritten,
            Ok(false) | Err(_) => Lineage::FastForward,
        };
        let plan_by = |rows: &Mirror, known: (&[Reservation], Option<&Baseline>)| {
            let kinds = Some(&kinds);
            let plan = |rows: &Mirror| {
                plan_reserving(&desired, rows, &record, kinds, lineage, self.now, known)
            };
            match self.scope {
                Some(scope) => scope.plan((&desired.loaded, record.name.as_str()), rows, plan),
                None => plan(rows),
            }
        };
        let mut plan = plan_by(&mirror, (&[], None));
        let manifests = (Arc::clone(&files), &desired.loaded);
        let candidate = Candidate::new(&plan, manifests, &record, mirror.objects(), &kinds);
        let limits = mirror.limits(&record.name);
        let git = || open_within(&location.repo, location.path.as_deref(), limits).ok();
        let baseline = candidate.filter(|_| !is_fleet).and_then(|it| {
            let mut baselines = Baselines::new(Arc::new(git()?), overlay, self.compare_options);
            baselines.set_parameters(&parameters);
            Some(baselines.compare(&it))
        });
        let baseline = baseline
            .transpose()?
            .filter(|it| *it != Baseline::default());
        let (rows, reserved) = match self.scope {
            Some(_) => (None, Vec::new()),
            None => (
                with_claims(&plan, &record, &mirror, &location, self),
                reservations(&plan, &record, &desired, &mirror, &location, &*files, self),
            ),
        };
        if rows.is_some() || !reserved.is_empty() || baseline.is_some() {
            let rows = rows.as_ref().unwrap_or(&mirror);
            plan = plan_by(rows, (&reserved, baseline.as_ref()));
        }
        plan.fleet_step = declared.as_ref().and_then(|it| it.fleet_step);
        Ok(Draft {
            record,
            mirror,
            desired,
            plan,
            unresolved,
            history_error: rewritten.err(),
            backups: None,
            declared,
            kinds,
            files,
            is_default: is_plain && options.source.is_none(),
        })
    }

    /// The request for the kernel's preview of task starts and stops; `None` if none can be shown.
    pub fn preview_request(&self, draft: &Draft) -> Option<PlanRequest> {
        let Draft { plan, desired, .. } = draft;
        // An approver needs to see what a deliberate change does to tasks.
        let is_deliberate = |reason: &HoldReason| {
            reason.is_intentional()
                || matches!(
                    reason,
                    HoldReason::Destructive | HoldReason::ImmutableOption
                )
        };
        let will_apply = !plan.is_blocked || plan.holds.iter().all(|it| is_deliberate(&it.reason));
        let preview_source = self.preview_source(&draft.record.name, draft.declared.as_ref());
        let preview_source = preview_source.filter(|_| plan.has_changes() && will_apply)?;
        let namespace = self.scope.map(NamespaceScope::namespace);
        // The steps that wait may never run if an image cannot be pulled.
        let has_failed = desired.loaded.delayed.values().any(|it| it.is_failure);
        let later = plan.later.iter().filter(|_| !has_failed);
        let coming = later
            .clone()
            .filter_map(|step| desired.loaded.object(&step.object));
        // Transferred objects keep running, so only deletions count.
        let removed = plan.steps.iter().chain(later);
        let removed = removed.filter(|it| it.kind == StepKind::Delete);
        let removed = removed.filter(|it| it.held.as_ref().is_none_or(is_deliberate));
        // Only a fleet may set its instances, whose declarations start no task themselves.
        let is_own = preview_source == draft.record.name;
        let objects = plan
            .to_stage(&desired.loaded)
            .chain(coming.map(|it| &it.desired))
            .filter(|it| is_own || Instance::of(&it.key, &it.spec).is_none())
            // The kernel would reject a component that it has not downloaded yet.
            .filter(|it| it.key.kind != FRAMEWORK || it.spec.pointer("/component/url").is_none())
            .filter(|it| namespace.is_none_or(|own| it.key.namespace == *own));
        Some(PlanRequest {
            source: preview_source,
            objects: objects.cloned().collect(),
            prune: removed.map(|it| it.object.clone()).collect(),
        })
    }
}

/// Selects the source to plan: the named one, the one with the given overlay, the first that has
/// applied a commit of this repository, or the only one.
fn select_source(
    requested: Option<&str>,
    location: &ManifestLocation,
    mirror: &Mirror,
) -> Result<SourceRecord, SourceNameError> {
    let names = mirror.sources().map(|record| record.name.as_str());
    let overlay = &location.overlay;
    let is_remote = |name: &str| mirror.source(name).is_some_and(SourceRecord::is_remote);
    let name = match (requested, overlay) {
        (Some(requested), _) => resolve_source(Some(requested), names)?,
        (None, Some(_)) => {
            let matching = names.filter(|it| {
                mirror.instance(it).is_none() && mirror.declaration(it).overlay == *overlay
            });
            let (remote, local): (Vec<&str>, Vec<&str>) = matching.partition(|it| is_remote(it));
            let candidates = if local.is_empty() { remote } else { local };
            resolve_source(None, candidates.into_iter())?
        }
        (None, None) => {
            let here = open_repository(&location.repo, None).ok();
            let is_here = |name: &str| {
                let applied = mirror.source(name).and_then(|it| it.applied.as_ref());
                here.as_ref()
                    .zip(applied)
                    .is_some_and(|(git, it)| git.commit(it).is_ok())
            };
            let is_overlay = |name: &str| mirror.declaration(name).overlay.is_some();
            let names = names.filter(|it| mirror.instance(it).is_none() && !is_remote(it));
            let (known, others): (Vec<&str>, Vec<&str>) = names.partition(|it| is_here(it));
            let order = |it: &&str| (is_overlay(it), declared::source_key(it));
            match known.into_iter().min_by_key(order) {
                Some(name) => name,
                None if others.is_empty() => "dev",
                // No source has applied a commit of this repository: none is guessed.
                None => resolve_source(None, others.into_iter().filter(|it| !is_overlay(it)))?,
            }
        }
    };
    Ok(mirror.source(name).cloned().unwrap_or(SourceRecord {
        name: name.to_owned(),
        ..SourceRecord::default()
    }))
}

/// The rows after the other sources on this branch have also read these files and claimed the
/// objects that the plan gives up. `None` if there are no such sources or objects.
fn with_claims(
    plan: &Plan,
    record: &SourceRecord,
    mirror: &Mirror,
    location: &ManifestLocation,
    planner: &Planner<'_>,
) -> Option<Mirror> {
    let removed = plan.all_steps().filter(|step| step.kind.ends_ownership());
    let removed: Vec<ObjectKey> = removed.map(|step| step.object.clone()).collect();
    if removed.is_empty() {
        return None;
    }
    let git = open_repository(&location.repo, None).ok()?;
    let is_sibling = |it: &&SourceRecord| {
        let is_here = it
            .observed
            .as_ref()
            .is_some_and(|at| git.commit(at).is_ok());
        let tracks_branch = it.branch == record.branch && it.pin(planner.now).is_none();
        let may_claim = mirror.instance(&it.name).is_none_or(|row| {
            let mut namespaces = removed.iter().map(|key| key.namespace.as_str());
            namespaces.any(|namespace| namespace == row.namespace)
        });
        it.name != record.name && !it.is_remote() && is_here && tracks_branch && may_claim
    };
    let claims_of = |name: &str| {
        let mut theirs = location.clone();
        if mirror.repository(name) != mirror.repository(&record.name) {
            theirs.path = mirror.manifest_directory(name);
        }
        let (files, reading) = (theirs.open().ok()?, mirror.load_options(name)?);
        let read = planner
            .checker
            .check(files.as_ref(), mirror, reading)
            .ok()?;
        let mut wanted = removed.clone();
        wanted.retain(|key| read.desired.loaded.object(key).is_some());
        Some(wanted)
    };
    let mut rows: Option<Mirror> = None;
    for other in mirror.sources().filter(is_sibling) {
        if let Some(wanted) = claims_of(&other.name) {
            let rows = rows.get_or_insert_with(|| mirror.clone());
            rows.assume_claims(&other.name, wanted);
        }
    }
    rows
}

/// The deleted objects that another source declares in these files. An object that is only kept
/// until more is known stays a deletion in the plan.
fn reservations(
    plan: &Plan,
    record: &SourceRecord,
    desired: &DesiredState,
    mirror: &Mirror,
    location: &ManifestLocation,
    files: &dyn ManifestSource,
    planner: &Planner<'_>,
) -> Vec<Reservation> {
    let Some(deletions) = Deletions::from_plan(plan, &record.name, desired, mirror) else {
        return Vec::new();
    };
    let git = open_repository(&location.repo, None).ok();
    let findings = deletions.reserve(git.as_ref(), &mut |selection: &Selection, limits| {
        let mut theirs = location.clone();
        if selection.directory != mirror.manifest_directory(&record.name) {
            theirs.path.clone_from(&selection.directory);
        }
        let reading = LoadOptions {
            overlay: selection.overlay.clone(),
            parameters: selection.parameters.clone(),
            ..LoadOptions::default()
        };
        let files = theirs.open_with(limits).ok();
        let read = files.and_then(|it| planner.checker.check(it.as_ref(), mirror, reading).ok());
        Arc::new(
            read.map(|it| Inventory::from_desired(&it.desired))
                .unwrap_or_default(),
        )
    });
    let git = git.as_ref();
    let mut reserved =
        deletions.with_skipped(findings, git, |it| skipped_files(files, git, &it).into());
    reserved.retain(|it| it.cause.is_certain());
    reserved.into_iter().collect()
}

/// Whether the planned files are on the tracked branch and its tip does not descend from the
/// applied revision.
fn is_rewritten(
    location: &ManifestLocation,
    desired: &DesiredState,
    record: &SourceRecord,
) -> Result<bool, SourceError> {
    let newest = || {
        let git = GitSource::open(&location.repo, Some(&record.branch), None).ok()?;
        let Tip::Commit(tip) = git.tip().ok()? else {
            return None;
        };
        let is_tracked = match &desired.revision {
            Some(revision) => *revision == tip,
            None => GitSource::open(&location.repo, None, None)
                .is_ok_and(|checked_out| checked_out.branch() == git.branch()),
        };
        is_tracked.then_some((git, tip))
    };
    let Some(((git, tip), applied)) = newest().zip(record.applied.as_ref()) else {
        return Ok(false);
    };
    Ok(!git.is_ancestor(applied, &tip)?)
}
