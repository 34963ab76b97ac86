//! Executes a plan: uploads its blobs, stages its objects in parts, then switches the revision.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{Digest, Revision};
use kelson_model::object::DesiredObject;
use kelson_model::request::Refusal;
use kelson_reconciler_core::manifest::LoadedObject;
use kelson_reconciler_core::plan::{Plan, StepKind};

use super::submit::{RevisionSwitch, Submitter};
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::revision::blame::Blame;
use crate::revision::tip::TipWatcher;
use crate::source::{GitSource, ManifestSource as _};
use crate::sync::retry::{PassError, blocking};

/// The digests of the plan's files that the kernel lacks.
pub(crate) async fn missing_files(
    plan: &Plan,
    desired: &DesiredState,
    submitter: &Submitter,
) -> Result<Vec<Digest>, PassError> {
    let staged = plan
        .to_stage(&desired.loaded)
        .filter_map(|object| desired.loaded.object(&object.key))
        .collect::<Vec<&LoadedObject>>();
    let needed: BTreeSet<Digest> = referenced_digests(staged);
    if needed.is_empty() {
        return Ok(Vec::new());
    }
    let needed = needed.into_iter().collect();
    Ok(submitter.port().missing_blobs(needed).await?)
}

/// The digests of the files that these objects reference.
fn referenced_digests<'a>(objects: impl IntoIterator<Item = &'a LoadedObject>) -> BTreeSet<Digest> {
    let pinned = objects.into_iter().flat_map(LoadedObject::pinned);
    pinned.map(|(_, digest)| digest).collect()
}

/// Uploads any files of an applied revision that the kernel has lost.
pub(crate) async fn restore_blobs(
    git: &Arc<GitSource>,
    revision: &Revision,
    desired: &DesiredState,
    submitter: &Submitter,
    tip_watcher: &mut TipWatcher,
) -> Result<(), PassError> {
    let needed = referenced_digests(desired.loaded.objects.iter().map(AsRef::as_ref));
    if needed.is_empty() {
        return Ok(());
    }
    let needed = needed.into_iter().collect();
    let missing = submitter.port().missing_blobs(needed).await?;
    upload(git, revision, desired, missing, submitter, tip_watcher).await
}

/// Uploads files of a revision to the kernel.
pub(crate) async fn upload(
    git: &Arc<GitSource>,
    revision: &Revision,
    desired: &DesiredState,
    missing: Vec<Digest>,
    submitter: &Submitter,
    tip_watcher: &mut TipWatcher,
) -> Result<(), PassError> {
    for digest in missing {
        tip_watcher.ensure_newest(revision).await?;
        let Some(path) = desired
            .loaded
            .referenced_files
            .path(&digest)
            .map(str::to_owned)
        else {
            continue;
        };
        let files = git.at(revision.clone());
        let artifact = match blocking(move || files.read_at(&path)).await? {
            Ok(artifact) => artifact,
            Err(error) => return Err(PassError::Unreadable(Box::new(error))),
        };
        let stored = submitter.port().put_blob(artifact.bytes).await?;
        tracing::info!(%digest, is_same = stored == digest, "a file of the revision is stored");
    }
    Ok(())
}

/// Stages and accepts an unblocked plan. A permanent refusal is returned as the inner error.
pub(crate) async fn execute_plan(
    plan: &Plan,
    revision: &Revision,
    previous: Option<&Revision>,
    desired: &DesiredState,
    mirror: &Mirror,
    Blame {
        mut commits,
        author,
    }: Blame,
    (submitter, tip_watcher): (&mut Submitter, &mut TipWatcher),
) -> Result<Result<(), Refusal>, PassError> {
    let set = plan.to_stage(&desired.loaded).map(|object| &object.key);
    // Reverting drift is not attributed to the commit's author.
    let mut unheld = plan.steps.iter().filter(|it| it.held.is_none());
    let only_reverts = previous == Some(revision) && unheld.all(|it| it.is_drift);
    let with_commits = |object: &DesiredObject| DesiredObject {
        commits: commits.remove(&object.key).unwrap_or_default(),
        ..object.clone()
    };
    let switch = RevisionSwitch {
        revision,
        previous: previous.cloned(),
        objects: plan.to_stage(&desired.loaded).map(with_commits).collect(),
        prune: plan.to_prune().cloned().collect(),
        released: plan.released.clone(),
        manual_changes: mirror.manual_changes_digest(set.chain(plan.to_prune())),
        consent: plan.consent.clone(),
        transfers: plan
            .steps
            .iter()
            .filter(|it| it.kind == StepKind::Transfer)
            .count(),
        unfinished: plan.remainder(),
        author: author.filter(|_| !only_reverts),
        is_cancellable: true,
    };
    submitter.switch_revision(switch, tip_watcher).await
}
