//! Carrying out a plan: blobs first, then the objects in parts, then the flip.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::id::{Digest, Revision};
use kelson_model::request::Refusal;
use kelson_reconciler_core::manifest::LoadedObject;
use kelson_reconciler_core::plan::{Plan, StepKind};

use super::submit::{Flip, Submitter};
use crate::load::desired::Desired;
use crate::observed::mirror::Mirror;
use crate::revision::tip::Lookout;
use crate::source::{GitSource, ManifestSource as _};
use crate::sync::retry::{Trouble, blocking};

/// What of a plan's files the kernel does not have.
pub(crate) async fn missing_files(
    plan: &Plan,
    desired: &Desired,
    submitter: &Submitter,
) -> Result<Vec<Digest>, Trouble> {
    let staged = plan
        .to_stage(&desired.loaded)
        .filter_map(|object| desired.loaded.object(&object.key))
        .collect::<Vec<&LoadedObject>>();
    let needed: BTreeSet<Digest> = needed_by(staged);
    if needed.is_empty() {
        return Ok(Vec::new());
    }
    let needed = needed.into_iter().collect();
    Ok(submitter.port().missing_blobs(needed).await?)
}

/// The digests of the files that these objects name.
fn needed_by<'a>(objects: impl IntoIterator<Item = &'a LoadedObject>) -> BTreeSet<Digest> {
    let pinned = objects.into_iter().flat_map(LoadedObject::pinned);
    pinned.map(|(_, digest)| digest).collect()
}

/// Gives the kernel again what it has lost of the files of a revision that is applied.
pub(crate) async fn restock(
    git: &Arc<GitSource>,
    revision: &Revision,
    desired: &Desired,
    submitter: &Submitter,
    lookout: &mut Lookout,
) -> Result<(), Trouble> {
    let needed = needed_by(desired.loaded.objects.iter().map(AsRef::as_ref));
    if needed.is_empty() {
        return Ok(());
    }
    let needed = needed.into_iter().collect();
    let missing = submitter.port().missing_blobs(needed).await?;
    upload(git, revision, desired, missing, submitter, lookout).await
}

/// Gives the kernel files of a revision.
pub(crate) async fn upload(
    git: &Arc<GitSource>,
    revision: &Revision,
    desired: &Desired,
    missing: Vec<Digest>,
    submitter: &Submitter,
    lookout: &mut Lookout,
) -> Result<(), Trouble> {
    for digest in missing {
        lookout.ensure_newest(revision).await?;
        let Some(path) = desired.loaded.named.path(&digest).map(str::to_owned) else {
            continue;
        };
        let files = git.at(revision.clone());
        let artifact = match blocking(move || files.read_at(&path)).await? {
            Ok(artifact) => artifact,
            Err(error) => return Err(Trouble::Unreadable(Box::new(error))),
        };
        let stored = submitter.port().put_blob(artifact.bytes).await?;
        tracing::info!(%digest, is_same = stored == digest, "a file of the revision is stored");
    }
    Ok(())
}

/// Stages and accepts what a plan that nothing blocks asks for; the refusal where the kernel
/// refuses for good.
pub(crate) async fn carry_out(
    plan: &Plan,
    revision: &Revision,
    previous: Option<&Revision>,
    desired: &Desired,
    mirror: &Mirror,
    author: Option<String>,
    (submitter, lookout): (&mut Submitter, &mut Lookout),
) -> Result<Result<(), Refusal>, Trouble> {
    let set = plan.to_stage(&desired.loaded).map(|object| &object.key);
    // Whoever has made the commit has not put back what was changed by hand since.
    let mut going_ahead = plan.steps.iter().filter(|it| it.held.is_none());
    let only_puts_back = previous == Some(revision) && going_ahead.all(|it| it.is_drift);
    let flip = Flip {
        revision,
        previous: previous.cloned(),
        objects: plan.to_stage(&desired.loaded).cloned().collect(),
        prune: plan.to_prune().cloned().collect(),
        released: plan.released.clone(),
        hands: mirror.hands(set.chain(plan.to_prune())),
        consent: plan.consent.clone(),
        transfers: plan
            .steps
            .iter()
            .filter(|it| it.kind == StepKind::Transfer)
            .count(),
        author: author.filter(|_| !only_puts_back),
        yields: true,
    };
    submitter.flip(flip, lookout).await
}
