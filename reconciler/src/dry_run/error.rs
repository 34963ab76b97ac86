//! The errors that prevent a dry run. Invalid manifests are not among them: the report lists those.

use kelson_model::object::{Namespace, ObjectKey};

use super::source_name::SourceNameError;
use crate::source::SourceError;

/// Why no plan can be made.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The repository, commit or directory cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The source to plan is unknown or ambiguous.
    #[error(transparent)]
    SourceName(#[from] SourceNameError),
    /// Saving a plan requires read access to all namespaces.
    #[error("the plan of one namespace is not saved")]
    ScopedSave,
    /// The caller cannot read the Environment from this namespace, and has named no overlay.
    #[error("{0} cannot be read from {1}")]
    UnreadableEnvironment(ObjectKey, Namespace),
}
