//! Validates manifests as the sync loop does, without a kernel.

use std::sync::Arc;

use kelson_model::report::Validation;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::manifest::Kinds;

use crate::dry_run::framework_changes::{Components, PredictedSource, check_source};
use crate::dry_run::overlays::check_tree;
use crate::load::desired::LoadOptions;
use crate::load::kinds::compile_kinds;
use crate::observed::mirror::Mirror;
use crate::source::{ManifestSource, SourceError};

/// Validates manifests against the built-in frameworks and those that a source adds.
pub struct ManifestChecker {
    components: Arc<dyn Components>,
    built_in: Vec<FrameworkRow>,
}

impl ManifestChecker {
    /// Takes the sandbox that runs scheduler components, and the built-in frameworks.
    pub fn new(components: Arc<dyn Components>, built_in: Vec<FrameworkRow>) -> Self {
        Self {
            components,
            built_in,
        }
    }

    /// The built-in kinds.
    pub fn kinds(&self) -> Kinds {
        compile_kinds(&self.built_in).0
    }

    /// Loads and validates all manifests of a source, including those of kinds that its own
    /// frameworks provide. `live` is the known state of the target cluster.
    ///
    /// # Errors
    /// The source as a whole cannot be read.
    pub fn check(
        &self,
        source: &dyn ManifestSource,
        live: &Mirror,
        reading: LoadOptions,
    ) -> Result<PredictedSource, SourceError> {
        let objects = live.changeable();
        let live = live.frameworks().filter(|row| !row.built_in).cloned();
        let frameworks = self.built_in.iter().cloned().chain(live).collect();
        check_source(source, frameworks, objects, &self.components, reading)
    }

    /// Checks the plain manifests of a source and each of its overlays.
    ///
    /// # Errors
    /// When the source as a whole cannot be read.
    pub fn check_all(
        &self,
        source: &dyn ManifestSource,
    ) -> Result<(Validation, Kinds), SourceError> {
        check_tree(source, self.built_in.clone(), &self.components)
    }
}
