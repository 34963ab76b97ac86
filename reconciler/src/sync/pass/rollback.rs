//! Tells a pin that rolls back from one that freezes a revision or applies a saved plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::source::SourceRecord;
use kelson_reconciler_core::plan::is_owned_by;

use crate::observed::mirror::Mirror;
use crate::planning::Lineage;
use crate::source::GitSource;
use crate::sync::retry::{PassError, blocking};

/// Whether a pinned revision precedes what the source has applied. A rollback leaves the hooks at
/// their later revision, so the answer stays the same once it is the applied revision itself.
pub(super) async fn lineage(
    git: &Arc<GitSource>,
    pinned: &Revision,
    record: &SourceRecord,
    mirror: &Mirror,
) -> Result<Lineage, PassError> {
    let objects = mirror.objects().values();
    let hooks = objects.filter(|it| it.lifecycle.hook.is_some() && is_owned_by(it, &record.name));
    let revisions = hooks.filter_map(|it| it.revision.as_ref());
    let revisions = revisions.chain(&record.applied).filter(|it| *it != pinned);
    let revisions = BTreeSet::from_iter(revisions.cloned());
    let (git, pinned) = (Arc::clone(git), pinned.clone());
    // A commit that the repository has lost is no known descendant.
    let is_later = move |it: &Revision| git.is_ancestor(&pinned, it).unwrap_or(false);
    Ok(
        match blocking(move || revisions.iter().any(is_later)).await? {
            true => Lineage::Rollback,
            false => Lineage::FastForward,
        },
    )
}
