//! Finds the overlay of an Environment and validates all overlays of a tree, for the CLI.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, InstanceOrigin, SourceSpec, Tenancy};
use kelson_model::object::ObjectKey;
use kelson_model::report::Validation;
use kelson_model::source::{Fault, Related};
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::fleet::Fleet;
use kelson_reconciler_core::manifest::{
    Kinds, LoadedCommit, LoadedObject, Parameters, decode_lossy, diagnostic_at, named_overlays,
    sort_and_truncate,
};

use super::framework_changes::{Components, SourceChecker};
use super::offline::validation;
use crate::load::desired::LoadOptions;
use crate::load::instances::list_instances;
use crate::source::{ManifestSource, SourceError};

/// Why an environment's overlay cannot be determined from a tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverlayLookupError {
    /// No valid file declares it.
    #[error("there is no Environment {0}")]
    Unknown(String),
    /// Several namespaces have one of the name.
    #[error("several namespaces have an Environment {0}; write NAMESPACE/{0}")]
    Ambiguous(String),
    /// It reads the repository of a Source.
    #[error("the Environment {0} reads the repository of another source")]
    OtherRepository(String),
}

/// The name of the branch with which a fleet of branches is rendered.
const SAMPLE_NAME: &str = "example";

/// How to load an Environment among the plain objects: once, or for a fleet once per instance.
/// `name` is `prod` or `shop/prod`, or for one instance `customers-acme`.
///
/// # Errors
/// The files of a fleet cannot be listed.
pub fn environment_options(
    source: &dyn ManifestSource,
    loaded: &LoadedCommit,
    name: &str,
) -> Result<Result<Vec<LoadOptions>, OverlayLookupError>, SourceError> {
    let is_named =
        |key: &ObjectKey| key.name == name || format!("{}/{}", key.namespace, key.name) == name;
    let (mut named, mut instances) = (Vec::new(), Vec::new());
    for (object, spec) in environments(loaded) {
        let key = &object.desired.key;
        let own = name.rsplit('/').next().unwrap_or(name);
        let own = own
            .strip_prefix(key.name.as_str())
            .and_then(|it| it.strip_prefix('-'));
        if is_named(key) {
            let all = deployments(source, object, &spec, SAMPLE_NAME)?;
            named.push((spec, all));
        } else if let Some(own) = own.filter(|_| spec.each.is_some()) {
            let mut all = deployments(source, object, &spec, own)?;
            all.retain(|it| is_named(&it.0));
            instances.extend((!all.is_empty()).then_some((spec, all)));
        }
    }
    let mut found = if named.is_empty() { instances } else { named }.into_iter();
    Ok(match (found.next(), found.next()) {
        (None, _) => Err(OverlayLookupError::Unknown(name.to_owned())),
        (Some(_), Some(_)) => Err(OverlayLookupError::Ambiguous(name.to_owned())),
        (Some((spec, all)), None) if spec.source.is_none() => {
            Ok(all.into_iter().map(|it| it.1).collect())
        }
        (Some(_), None) => Err(OverlayLookupError::OtherRepository(name.to_owned())),
    })
}

fn fleet_of(object: &LoadedObject) -> Option<Fleet> {
    let desired = &object.desired;
    Fleet::new(&desired.key, &desired.spec, &Tenancy::default())
}

/// What an Environment deploys: itself or its instances, each with its options. A fleet of branches
/// gets one instance, with the name `branch`.
fn deployments(
    source: &dyn ManifestSource,
    object: &LoadedObject,
    spec: &SourceSpec,
    branch: &str,
) -> Result<Vec<(ObjectKey, LoadOptions)>, SourceError> {
    let options = |parameters| LoadOptions {
        overlay: spec.overlay.clone(),
        parameters,
        ..LoadOptions::default()
    };
    let Some(fleet) = fleet_of(object) else {
        return Ok(vec![(
            object.desired.key.clone(),
            options(Parameters::of(spec)),
        )]);
    };
    let instances = match fleet.files() {
        Some(pattern) => {
            let files = list_instances(source, pattern)?.names.into_iter();
            Vec::from_iter(
                files.map(|(path, name)| fleet.instance(&name, InstanceOrigin::File(path))),
            )
        }
        None => vec![fleet.instance(branch, InstanceOrigin::Branch(branch.to_owned()))],
    };
    let all = instances.iter().filter_map(|instance| {
        let (_, parameters) = fleet.selection(instance).ok()?;
        Some((fleet.key_of(&instance.name), options(parameters)))
    });
    Ok(all.collect())
}

fn environments(loaded: &LoadedCommit) -> impl Iterator<Item = (&LoadedObject, SourceSpec)> {
    let objects = loaded.objects.iter().map(Arc::as_ref);
    let objects = objects.filter(|object| object.desired.key.kind == ENVIRONMENT);
    objects.filter_map(|object| Some((object, SourceSpec::from_spec(&object.desired.spec).ok()?)))
}

/// Checks the plain manifests of a source and each of its overlays, as [`crate::check_source`]
/// does one of them. An overlay that gets parameters from Environments is checked with those of
/// each, and of each instance. Returns the kinds of the plain ones, too. Blocks.
///
/// # Errors
/// When the source as a whole cannot be read.
pub fn check_tree(
    source: &dyn ManifestSource,
    frameworks: Vec<FrameworkRow>,
    components: &Arc<dyn Components>,
) -> Result<(Validation, Kinds), SourceError> {
    let mut checker = SourceChecker::new(source, Default::default(), components);
    let (plain, frameworks) = checker.check(frameworks, None, true)?;
    let mut all = validation(&plain.desired);
    let loaded = &plain.desired.loaded;
    let (mut checks, mut used) = (Vec::new(), BTreeSet::new());
    for (object, spec) in environments(loaded).filter(|(_, spec)| spec.source.is_none()) {
        if let Some(name) = spec
            .overlay
            .as_ref()
            .filter(|it| !loaded.overlays.contains(*it))
        {
            let message = format!("there is no Overlay {name}");
            let hint = "commit the Overlay with the manifests, or choose another".to_owned();
            let fault = diagnostic_at(object, "/spec/overlay", Code::BadOverlay, message, hint);
            all.errors.push(fault);
            continue;
        }
        // The fleet itself has the errors of its pattern, names and steps.
        checks.extend(fleet_of(object).map(|fleet| LoadOptions {
            fleet: Some(fleet),
            ..LoadOptions::default()
        }));
        for (_, options) in deployments(source, object, &spec, SAMPLE_NAME)? {
            let is_plain = options.parameters == Parameters::default();
            if !is_plain || !checks.contains(&options) {
                checks.push(options);
            }
        }
        used.extend(spec.overlay);
    }
    // Without the parameters of its invalid Environment, an overlay would have false errors.
    for file in loaded
        .invalid_files
        .iter()
        .filter_map(|it| source.read_at(it).ok())
    {
        used.extend(named_overlays(&decode_lossy(&file.bytes)));
    }
    let unused = loaded.overlays.iter().filter(|it| !used.contains(*it));
    let unused = unused.filter(|it| !loaded.deployed_overlays.contains(*it));
    checks.extend(unused.map(|name| LoadOptions {
        overlay: Some(name.clone()),
        ..LoadOptions::default()
    }));
    for options in checks {
        let (overlay, file) = (options.overlay.clone(), options.parameters.file.clone());
        checker.set_options(options);
        let (rendered, _) = checker.check(frameworks.clone(), overlay.as_deref(), false)?;
        let mut one = validation(&rendered.desired);
        if let Some(file) = file {
            one.errors.iter_mut().for_each(|it| add_instance(it, &file));
        }
        all.objects += one.objects;
        all.errors = merge_diagnostics(all.errors, one.errors);
        all.warnings = merge_diagnostics(all.warnings, one.warnings);
    }
    all.warnings = merge_diagnostics(all.warnings, checker.skipped());
    all.errors = sort_and_truncate(all.errors);
    all.valid = all.errors.is_empty();
    Ok((all, plain.kinds))
}

/// Names the instance in an error of a manifest that all instances share.
fn add_instance(fault: &mut Fault, file: &str) {
    if fault.file != file {
        fault.related.truncate(Fault::MAX_RELATED - 1);
        fault.related.push(Related {
            file: file.to_owned(),
            line: 1,
            column: 1,
            message: "with the variables of this instance".to_owned(),
        });
    }
}

/// The warnings of [`check_tree`] about manifests that are skipped because of their extension.
///
/// # Errors
/// When the source as a whole cannot be read.
pub fn extension_warnings(source: &dyn ManifestSource) -> Result<Vec<Fault>, SourceError> {
    Ok(crate::source::skipped_manifests(
        source,
        &source.files()?.directory,
    ))
}

/// Adds the diagnostics of another overlay. A duplicate, such as an error in a shared base,
/// contributes only its related positions.
fn merge_diagnostics(mut merged: Vec<Fault>, more: Vec<Fault>) -> Vec<Fault> {
    let mut new = Vec::new();
    for fault in more {
        let same = merged.iter_mut().find(|it| {
            (&it.file, it.line, it.column, &it.message)
                == (&fault.file, fault.line, fault.column, &fault.message)
        });
        let Some(same) = same else {
            new.push(fault);
            continue;
        };
        for place in fault.related {
            if same.related.len() < Fault::MAX_RELATED && !same.related.contains(&place) {
                same.related.push(place);
            }
        }
    }
    merged.extend(new);
    sort_and_truncate(merged)
}
