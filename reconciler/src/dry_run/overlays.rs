//! Finds the overlay of an Environment and validates all overlays of a tree, for the CLI.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, SourceSpec};
use kelson_model::report::Validation;
use kelson_model::source::Fault;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::manifest::{
    Kinds, LoadedCommit, LoadedObject, diagnostic_at, sort_and_truncate,
};

use super::framework_changes::{Components, SourceChecker};
use super::offline::validation;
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

/// The overlay of an Environment among the plain objects, or `None` if it deploys the plain
/// objects. `name` is `prod` or `shop/prod`.
///
/// # Errors
/// See [`OverlayLookupError`].
pub fn overlay_of(loaded: &LoadedCommit, name: &str) -> Result<Option<String>, OverlayLookupError> {
    let mut named = environments(loaded).filter(|(object, _)| {
        let key = &object.desired.key;
        key.name == name || format!("{}/{}", key.namespace, key.name) == name
    });
    match (named.next(), named.next()) {
        (None, _) => Err(OverlayLookupError::Unknown(name.to_owned())),
        (Some(_), Some(_)) => Err(OverlayLookupError::Ambiguous(name.to_owned())),
        (Some((_, spec)), None) if spec.source.is_none() => Ok(spec.overlay),
        (Some(_), None) => Err(OverlayLookupError::OtherRepository(name.to_owned())),
    }
}

fn environments(loaded: &LoadedCommit) -> impl Iterator<Item = (&LoadedObject, SourceSpec)> {
    let objects = loaded.objects.iter().map(Arc::as_ref);
    let objects = objects.filter(|object| object.desired.key.kind == ENVIRONMENT);
    objects.filter_map(|object| Some((object, SourceSpec::from_spec(&object.desired.spec).ok()?)))
}

/// Checks the plain manifests of a source and each of its overlays, as [`crate::check_source`]
/// does one of them. Returns the kinds of the plain ones, too. Blocks.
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
    for (object, spec) in environments(loaded).filter(|(_, spec)| spec.source.is_none()) {
        if let Some(name) = spec.overlay.filter(|name| !loaded.overlays.contains(name)) {
            let message = format!("there is no Overlay {name}");
            let hint = "commit the Overlay with the manifests, or choose another".to_owned();
            let fault = diagnostic_at(object, "/spec/overlay", Code::BadOverlay, message, hint);
            all.errors.push(fault);
        }
    }
    for name in loaded.overlays.difference(&loaded.deployed_overlays) {
        let (rendered, _) = checker.check(frameworks.clone(), Some(name), false)?;
        let one = validation(&rendered.desired);
        all.objects += one.objects;
        all.errors = merge_diagnostics(all.errors, one.errors);
        all.warnings = merge_diagnostics(all.warnings, one.warnings);
    }
    all.warnings = merge_diagnostics(all.warnings, checker.skipped());
    all.errors = sort_and_truncate(all.errors);
    all.valid = all.errors.is_empty();
    Ok((all, plain.kinds))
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
