//! Compares a planned revision with earlier manifests, on a blocking thread.

use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::source::SourceRecord;
use kelson_reconciler_core::plan::{Baseline, Plan};

use crate::baseline::{Baselines, Candidate};
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::source::GitSource;
use crate::sync::retry::{PassError, blocking};

/// What the comparison adds to a plan, if anything.
pub(super) async fn compare(
    baselines: &mut Baselines,
    (git, revision, desired): (&Arc<GitSource>, &Revision, &DesiredState),
    plan: &Plan,
    record: &SourceRecord,
    mirror: &Mirror,
) -> Result<Option<Baseline>, PassError> {
    let manifests = (Arc::new(git.at(revision.clone())) as _, &desired.loaded);
    let candidate = Candidate::new(plan, manifests, record, mirror.objects(), mirror.kinds());
    let Some(candidate) = candidate else {
        baselines.clear();
        return Ok(None);
    };
    let mut moved = baselines.clone();
    let (found, moved) = blocking(move || (moved.compare(&candidate), moved)).await?;
    *baselines = moved;
    let found = found.map_err(|error| PassError::Unreadable(Box::new(error)))?;
    Ok(Some(found).filter(|it| *it != Baseline::default()))
}
