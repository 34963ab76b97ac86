//! Validates a source whose framework components no kernel has loaded yet. Each component is
//! described in a local sandbox, and the manifests are loaded as they will be once it is activated
//! or rejected.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::certification::CertificationRequirement;
use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::framework::{
    Description, FrameworkClaim, FrameworkFailureCause, FrameworkSpec, KindDescription, Limits,
    kind_conflict, name_conflict, serves,
};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::manifest::{
    Kinds, KindsError, LoadedCommit, LoadedObject, commit_warnings, diagnostic_at,
};
use kelson_reconciler_core::observed::Observed;
use kelson_trust::check_certified;
use parking_lot::RwLock;
use serde::Deserialize as _;

use crate::load::desired::{DesiredState, LoadOptions, Loader};
use crate::load::kinds;
use crate::load::validator::{Problem, Validator, change_baseline};
use crate::source::{Artifact, ManifestSource, SourceError};

/// The sandbox that runs components to describe them and validate specifications.
///
/// *Assumes*: calls are pure. They may be slow, and are made where blocking is allowed.
pub trait Components: Send + Sync + 'static {
    /// Whether this sandbox runs a component. If not, its framework's active component is used.
    fn can_run(&self, _component: &Digest) -> bool {
        true
    }

    /// Returns a component's description.
    ///
    /// # Errors
    /// A message that explains why it cannot be used.
    fn describe(
        &self,
        component: &Digest,
        bytes: &[u8],
        limits: &Limits,
    ) -> Result<Description, String>;

    /// Validates a specification, and its change from `before`, with a component. Returns no
    /// problems if the component was not described here.
    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &Spec,
        before: Option<&Spec>,
    ) -> Vec<Problem>;
}

/// A source as it will be loaded once its frameworks are activated.
#[derive(Debug)]
pub struct PredictedSource {
    /// Its objects and errors, including those of its components.
    pub desired: DesiredState,
    /// The kinds that it was read with.
    pub kinds: Kinds,
}

/// Loads and validates all manifests of a source. Blocks.
///
/// `frameworks` are the existing ones, and the source's components update them by the kernel's
/// rules: an unusable component is reported, but its Framework object is still accepted and the
/// previous component stays active. An overlay's objects use the frameworks of the plain manifests.
/// `objects` are the existing objects, whose changes are also validated.
///
/// # Errors
/// The source as a whole cannot be read.
pub fn check_source(
    source: &dyn ManifestSource,
    frameworks: Vec<FrameworkRow>,
    objects: Observed,
    components: &Arc<dyn Components>,
    reading: LoadOptions,
) -> Result<PredictedSource, SourceError> {
    let mut checker = SourceChecker::new(source, objects, components);
    let overlay = reading.overlay.clone();
    let frameworks = match overlay {
        Some(_) => checker.check(frameworks, None, false)?.1,
        None => frameworks,
    };
    // Frameworks that are missing from a declared source usually belong to other sources.
    let prunes_frameworks = overlay.is_none() && reading.tenancy == Tenancy::default();
    checker.loader.set_options(reading);
    Ok(checker
        .check(frameworks, overlay.as_deref(), prunes_frameworks)?
        .0)
}

/// Checks one source several times, and reads each file once.
pub(crate) struct SourceChecker<'a> {
    source: &'a dyn ManifestSource,
    validator: Arc<SandboxValidator>,
    loader: Loader,
}

impl<'a> SourceChecker<'a> {
    pub(crate) fn new(
        source: &'a dyn ManifestSource,
        objects: Observed,
        components: &Arc<dyn Components>,
    ) -> Self {
        let validator = Arc::new(SandboxValidator {
            rows: RwLock::default(),
            objects,
            components: Arc::clone(components),
        });
        let loader = Loader::new(validator.clone());
        Self {
            source,
            validator,
            loader,
        }
    }

    /// Sets the options of later checks, apart from their overlay.
    pub(crate) fn set_options(&mut self, options: LoadOptions) {
        self.loader.set_options(options);
    }

    /// Checks the plain manifests or an overlay, and also returns the resulting frameworks. With
    /// `prunes_frameworks`, those without a manifest are removed.
    pub(crate) fn check(
        &mut self,
        frameworks: Vec<FrameworkRow>,
        overlay: Option<&str>,
        prunes_frameworks: bool,
    ) -> Result<(PredictedSource, Vec<FrameworkRow>), SourceError> {
        let (source, validator, loader) = (self.source, &self.validator, &mut self.loader);
        let components = &validator.components;
        *validator.rows.write() = frameworks.clone();
        loader.select(overlay.map(str::to_owned));
        let (mut kinds, mut errors) = kinds::compile_kinds(&frameworks);
        let mut desired = loader.load(source, &kinds)?;
        let mut simulation = FrameworkSimulation {
            rows: frameworks.clone(),
            described: BTreeSet::new(),
            faults: Vec::new(),
            warnings: Vec::new(),
            wanted: desired.loaded.wanted().into_iter().cloned().collect(),
            removed: BTreeSet::new(),
        };
        if prunes_frameworks {
            simulation.mark_removed(&desired.loaded);
        }
        let declared = desired.loaded.frameworks.clone();
        let mut names = BTreeSet::new();
        for object in &declared {
            // A duplicate name is reported by manifest validation.
            if names.insert(object.desired.key.name.as_str()) {
                let is_valid = desired.loaded.object(&object.desired.key).is_some();
                simulation.activate(object, is_valid, source, components.as_ref());
            }
        }
        simulation.drop_unused();
        if simulation.rows != frameworks || !simulation.described.is_empty() {
            *validator.rows.write() = simulation.rows.clone();
            loader.invalidate_components(&simulation.described);
            (kinds, errors) = kinds::compile_kinds(&simulation.rows);
            desired = loader.load(source, &kinds)?;
        }
        let unusable = errors.iter().filter_map(|error| {
            let object = declared
                .iter()
                .find(|it| it.desired.key.name == error.framework())?;
            let hint = match error {
                KindsError::Taken { .. } | KindsError::Name { .. } => ANOTHER_NAME,
                KindsError::Schema { .. } | KindsError::ConfigSchema { .. } => {
                    "ask the component's author to fix its schema"
                }
            };
            Some(unusable(object, error.to_string(), hint))
        });
        desired
            .warnings
            .extend(commit_warnings(&desired.loaded, &kinds));
        desired.warnings.extend(loader.empty_file_warnings());
        desired.warnings.extend(simulation.warnings);
        desired.components = simulation.faults;
        desired.components.extend(unusable);
        Ok((PredictedSource { desired, kinds }, simulation.rows))
    }

    /// Warns of manifests that the last check has skipped because of their extension.
    pub(crate) fn skipped(&self) -> Vec<Fault> {
        crate::source::skipped_manifests(self.source, self.loader.directory())
    }
}

const ANOTHER_NAME: &str =
    "only one framework can handle a kind; ask the component's author to rename it";

fn unusable(object: &LoadedObject, message: String, hint: &str) -> Fault {
    diagnostic_at(
        object,
        "/spec/component/path",
        Code::Rejected,
        message,
        hint.to_owned(),
    )
}

/// The file that a manifest names in a field.
fn file_at(object: &LoadedObject, field: &str, source: &dyn ManifestSource) -> Option<Artifact> {
    let file_ref = object
        .file_refs
        .iter()
        .find(|file_ref| file_ref.pointer == field)?;
    file_ref
        .paths
        .iter()
        .find_map(|path| source.read_at(path).ok())
}

/// The error if a component lacks the certification that its manifest requires.
fn uncertified(
    object: &LoadedObject,
    component: &Digest,
    source: &dyn ManifestSource,
) -> Option<Fault> {
    const FIELD: &str = "/spec/certified/path";
    let wanted =
        CertificationRequirement::deserialize(object.desired.spec.pointer("/certified")?).ok()?;
    let why = check_certified(&file_at(object, FIELD, source)?.bytes, component, &wanted).err()?;
    let hint = "have one of its signers run `kelson framework certify --sign KEY`";
    Some(diagnostic_at(
        object,
        FIELD,
        Code::Rejected,
        why,
        hint.to_owned(),
    ))
}

/// Simulates the kernel's activation of frameworks, one at a time.
///
/// Two rules are omitted because only the kernel can check them: what its operator allows, and
/// whether a kind that would be removed has live tasks.
struct FrameworkSimulation {
    rows: Vec<FrameworkRow>,
    /// The components that were described and can now validate objects.
    described: BTreeSet<Digest>,
    faults: Vec<Fault>,
    warnings: Vec<Fault>,
    /// The source's desired objects.
    wanted: Vec<ObjectKey>,
    /// The frameworks that it no longer declares. As in the kernel, each stays active for the
    /// objects that no other takes over.
    removed: BTreeSet<(Namespace, String)>,
}

/// Whether a framework provides a kind.
fn provides(row: &FrameworkRow, kind: &str) -> bool {
    let described = row.description.iter().flat_map(|it| &it.kinds);
    described
        .into_iter()
        .any(|described| described.kind == kind)
}

/// Whether a framework serves the namespace of an object.
fn is_served(row: &FrameworkRow, key: &ObjectKey) -> bool {
    serves(
        &row.namespace,
        &row.namespaces,
        row.built_in,
        &key.namespace,
    )
}

/// The name and kinds that a framework holds exclusively.
fn claim(row: &FrameworkRow) -> FrameworkClaim<'_> {
    FrameworkClaim {
        namespace: &row.namespace,
        name: &row.name,
        is_active: row.component.is_some(),
        description: row.description.as_ref(),
    }
}

impl FrameworkSimulation {
    /// Marks the frameworks that the source no longer declares. As with all pruning, none are
    /// removed while a file is invalid.
    fn mark_removed(&mut self, loaded: &LoadedCommit) {
        if !loaded.invalid_files.is_empty() {
            return;
        }
        let is_declared = |row: &&FrameworkRow| {
            let mut objects = loaded.frameworks.iter().map(|it| &it.desired.key);
            objects.any(|key| key.name == row.name && key.namespace == row.namespace)
        };
        let gone = self.rows.iter().filter(|row| !row.built_in);
        let gone = gone.filter(|row| !is_declared(row));
        self.removed = gone
            .map(|row| (row.namespace.clone(), row.name.clone()))
            .collect();
    }

    fn is_removed(&self, row: &FrameworkRow) -> bool {
        let key = (row.namespace.clone(), row.name.clone());
        self.removed.contains(&key)
    }

    /// Whether `other` provides a kind and retains it, because it stays or has objects that `by`
    /// does not serve.
    fn keeps(&self, other: &FrameworkRow, kind: &str, by: &FrameworkRow) -> bool {
        let mut objects = self.wanted.iter().filter(|key| key.kind == kind);
        provides(other, kind)
            && (!self.is_removed(other)
                || objects.any(|key| is_served(other, key) && !is_served(by, key)))
    }

    /// Drops the removed frameworks that have no objects left.
    fn drop_unused(&mut self) {
        let rows = std::mem::take(&mut self.rows);
        let is_used = |row: &FrameworkRow| {
            let mut wanted = self.wanted.iter();
            wanted.any(|key| provides(row, &key.kind) && is_served(row, key))
        };
        let stays = |row: &FrameworkRow| !self.is_removed(row) || is_used(row);
        self.rows = rows.into_iter().filter(stays).collect();
    }

    /// Describes and activates one framework's component. One in an invalid file is checked for
    /// errors but not activated.
    fn activate(
        &mut self,
        object: &LoadedObject,
        is_valid: bool,
        source: &dyn ManifestSource,
        components: &dyn Components,
    ) {
        let key = &object.desired.key;
        let artifact = file_at(object, "/spec/component/path", source);
        // Manifest validation reports name conflicts and missing components.
        let Some(artifact) = artifact.filter(|_| !self.is_name_taken(key)) else {
            return;
        };
        let (limits, namespaces) = FrameworkSpec::deserialize(object.desired.spec.value())
            .map_or_else(
                |_| (Limits::default(), Vec::new()),
                |it| (it.limits, it.namespaces),
            );
        let component = Digest::of(&artifact.bytes);
        if !components.can_run(&component) {
            self.warnings.push(diagnostic_at(
                object,
                "/spec/component/path",
                Code::SuspiciousValue,
                format!("the new component of {key} was not used to validate this plan"),
                "run `kelson plan` in a clone to try it".to_owned(),
            ));
            return;
        }
        let described = components.describe(&component, &artifact.bytes, &limits);
        if described.is_ok() {
            self.described.insert(component.clone());
        }
        let outcome = match described {
            Ok(_) if let Some(fault) = uncertified(object, &component, source) => {
                Err((FrameworkFailureCause::NotCertified, fault))
            }
            Ok(description) => match self.kind_conflict(key, &namespaces, &description) {
                None => Ok(description),
                Some(taken) => Err((
                    FrameworkFailureCause::NotAllowed,
                    unusable(object, taken, ANOTHER_NAME),
                )),
            },
            Err(reason) => Err((
                FrameworkFailureCause::BadComponent,
                unusable(
                    object,
                    format!("the component cannot be used: {reason}"),
                    "build it against the scheduler API in wit/, with no other imports",
                ),
            )),
        };
        if let Err((_, fault)) = &outcome {
            self.faults.push(fault.clone());
        }
        if is_valid {
            let mut row = self.row(key);
            row.namespaces = namespaces;
            match outcome {
                Ok(description) => {
                    self.take_over(&description);
                    row.component = Some(component);
                    row.description = Some(description);
                }
                Err((cause, fault)) => {
                    row.fault = Some(fault.message);
                    row.fault_of = Some(component);
                    row.fault_cause = cause;
                }
            }
            self.rows.push(row);
        }
    }

    /// Whether the name is that of another framework.
    fn is_name_taken(&self, key: &ObjectKey) -> bool {
        let mut rows = self.rows.iter();
        let is_built_in = rows.any(|row| row.built_in && row.name == key.name);
        let staying = self.others(key).filter(|row| !self.is_removed(row));
        is_built_in || name_conflict(key, staying.map(claim)).is_some()
    }

    /// The error if another framework retains a kind of this description.
    fn kind_conflict(
        &self,
        key: &ObjectKey,
        namespaces: &[Namespace],
        description: &Description,
    ) -> Option<String> {
        let by = FrameworkRow {
            namespaces: namespaces.to_vec(),
            ..FrameworkRow::new(key)
        };
        let taken = |kind: &KindDescription| {
            let keeping = self
                .others(key)
                .filter(|other| self.keeps(other, &kind.kind, &by));
            kind_conflict(std::slice::from_ref(kind), keeping.map(claim))
        };
        description.kinds.iter().find_map(taken)
    }

    fn others(&self, key: &ObjectKey) -> impl Iterator<Item = &FrameworkRow> {
        let is_match = |row: &FrameworkRow| row.name == key.name && row.namespace == key.namespace;
        self.rows.iter().filter(move |row| !is_match(row))
    }

    /// Takes a framework's kinds away from the removed frameworks.
    fn take_over(&mut self, by: &Description) {
        for row in &mut self.rows {
            let key = (row.namespace.clone(), row.name.clone());
            let described = row.description.as_mut();
            if let Some(described) = described.filter(|_| self.removed.contains(&key)) {
                let is_provided = |kind: &str| by.kinds.iter().any(|it| it.kind == kind);
                described.kinds.retain(|it| !is_provided(&it.kind));
            }
        }
    }

    /// Removes and returns a framework's row, or a new one.
    fn row(&mut self, key: &ObjectKey) -> FrameworkRow {
        let is_match = |row: &FrameworkRow| row.name == key.name && row.namespace == key.namespace;
        match self.rows.iter().position(is_match) {
            Some(at) => self.rows.remove(at),
            None => FrameworkRow::new(key),
        }
    }
}

/// Validates each object with the component of its kind's framework.
struct SandboxValidator {
    rows: RwLock<Vec<FrameworkRow>>,
    objects: Observed,
    components: Arc<dyn Components>,
}

impl Validator for SandboxValidator {
    fn validate(&self, key: &ObjectKey, spec: &Spec) -> Vec<Problem> {
        let known = self.objects.get(key);
        let old = known.and_then(|it| {
            let is_manual = it.by_hand.is_some();
            change_baseline(spec, &it.spec, is_manual, it.generation, it.good_generation)
        });
        // Whether it serves the namespace is checked with the manifests.
        self.component(&key.kind)
            .map_or_else(Vec::new, |component| {
                self.components.validate(&component, &key.kind, spec, old)
            })
    }

    fn component(&self, kind: &str) -> Option<Digest> {
        let rows = self.rows.read();
        rows.iter().find_map(|row| {
            let mut kinds = row.description.as_ref()?.kinds.iter();
            kinds.find(|described| described.kind == kind)?;
            row.component.clone()
        })
    }
}
