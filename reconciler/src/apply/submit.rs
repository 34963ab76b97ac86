//! Submits changes to the kernel one at a time, and classifies its answers for the sync loop.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::{Digest, Index, Revision};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::request::{Accept, Answer, Refusal, Request, Stage, Unfinished};

use super::stage::parts;
use crate::client::KernelPort;
#[cfg(doc)]
use crate::observed::mirror::Mirror;
use crate::revision::tip::TipWatcher;
use crate::sync::retry::PassError;

/// Whether a refusal calls for a new plan: another revision was applied, or staged objects or blobs
/// are missing.
fn is_conflict(refusal: &Refusal) -> bool {
    matches!(
        refusal.code.known(),
        Some(Code::StalePlan | Code::NotStaged | Code::BlobMissing)
    )
}

/// After this many consecutive conflicts, a switch overwrites concurrent manual changes, so that
/// repeated edits cannot starve a revision.
const MAX_SWITCH_CONFLICTS: u32 = 8;

/// An atomic switch to a revision.
pub(crate) struct RevisionSwitch<'a> {
    pub(crate) revision: &'a Revision,
    pub(crate) previous: Option<Revision>,
    pub(crate) objects: Vec<DesiredObject>,
    pub(crate) prune: Vec<ObjectKey>,
    /// The confirmations that it relies on.
    pub(crate) released: Vec<Digest>,
    /// The digest of the manual changes to these objects; see [`Mirror::hands`].
    pub(crate) manual_changes: Digest,
    /// The digest of the desired state that has passed the gates after the switch.
    pub(crate) consent: Option<Digest>,
    /// How many of the pruned objects are transferred to other sources.
    pub(crate) transfers: usize,
    /// What remains of the release after the switch; `None` leaves that unchanged.
    pub(crate) unfinished: Option<Unfinished>,
    /// The author of the newest commit that changed an object, unless it only reverts drift.
    pub(crate) author: Option<String>,
    /// Whether a newer revision cancels it.
    pub(crate) is_cancellable: bool,
}

/// Submits requests and tracks this loop's writes.
pub(crate) struct Submitter {
    source: String,
    port: Arc<dyn KernelPort>,
    /// The log index of the last write.
    written: Index,
    /// Whether the kernel may have parts of a revision that was not accepted.
    has_leftovers: bool,
    /// The number of consecutive conflicts of any request.
    conflicts: u32,
    /// The number of consecutive conflicts of a revision switch.
    switch_conflicts: u32,
}

impl Submitter {
    pub(crate) fn new(source: &str, port: Arc<dyn KernelPort>) -> Self {
        Self {
            source: source.to_owned(),
            port,
            written: Index(0),
            has_leftovers: true,
            conflicts: 0,
            switch_conflicts: 0,
        }
    }

    /// The port itself, for blobs.
    pub(crate) fn port(&self) -> &Arc<dyn KernelPort> {
        &self.port
    }

    /// The log index of the last write.
    pub(crate) fn written(&self) -> Index {
        self.written
    }

    /// Resets the index, because a kernel that has lost its state counts from the start again.
    pub(crate) fn reset_written(&mut self) {
        self.written = Index(0);
    }

    /// Submits a change and records its index. The loop decides nothing more until the mirror has
    /// reached it.
    pub(crate) async fn change(
        &mut self,
        request: Request,
    ) -> Result<Result<Index, Refusal>, PassError> {
        self.change_by(None, request).await
    }

    async fn change_by(
        &mut self,
        author: Option<&str>,
        request: Request,
    ) -> Result<Result<Index, Refusal>, PassError> {
        let answer = self.submit(author, request).await?;
        if let Ok(index) = &answer {
            self.written = self.written.max(*index);
            self.conflicts = 0;
        }
        Ok(answer)
    }

    /// Submits a request. A conflict is the outer error, and any other refusal the inner one.
    async fn submit(
        &mut self,
        author: Option<&str>,
        request: Request,
    ) -> Result<Result<Index, Refusal>, PassError> {
        let response = match author {
            Some(author) => self.port.submit_by(author, request),
            None => self.port.submit(request),
        };
        match response.await? {
            Answer::Done { index, .. } => Ok(Ok(index)),
            Answer::Refused(refusal) if is_conflict(&refusal) => {
                self.conflicts = self.conflicts.saturating_add(1);
                self.has_leftovers = true;
                Err(PassError::Conflict(refusal, self.conflicts))
            }
            Answer::Refused(refusal) => {
                tracing::warn!(%refusal, "the kernel refused");
                Ok(Err(refusal))
            }
        }
    }

    /// Stages and accepts a revision. A permanent refusal is returned as the inner error.
    pub(crate) async fn switch_revision(
        &mut self,
        switch: RevisionSwitch<'_>,
        tip_watcher: &mut TipWatcher,
    ) -> Result<Result<(), Refusal>, PassError> {
        let max = Stage::MAX_OBJECTS;
        if switch.objects.len().max(switch.prune.len()) > max {
            return Ok(Err(Refusal {
                code: Code::RequestLimitExceeded.into(),
                message: format!(
                    "the revision sets {} objects and removes {}; the limit is {max} each",
                    switch.objects.len(),
                    switch.prune.len()
                ),
                hint: "split the change into several commits".to_owned(),
            }));
        }
        let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
        let (objects, pruned_count) = (count(switch.objects.len()), count(switch.prune.len()));
        let mut parts = parts(switch.objects, switch.prune);
        if parts.is_empty() && self.has_leftovers {
            // An empty part discards the staged parts of a superseded revision.
            parts.push((Vec::new(), Vec::new()));
        }
        let part_count = count(parts.len());
        for (part, (objects, prune)) in (0..).zip(parts) {
            if switch.is_cancellable {
                tip_watcher.ensure_newest(switch.revision).await?;
            }
            let stage = Request::Stage(Stage {
                source: self.source.clone(),
                revision: switch.revision.clone(),
                part,
                objects,
                prune,
            });
            self.has_leftovers = true;
            if let Err(refusal) = self.submit(None, stage).await? {
                return Ok(Err(refusal));
            }
        }
        if switch.is_cancellable {
            tip_watcher.ensure_newest(switch.revision).await?;
        }
        let accept = Request::Accept(Accept {
            source: self.source.clone(),
            revision: switch.revision.clone(),
            previous: switch.previous,
            parts: part_count,
            prune: Vec::new(),
            objects,
            going: pruned_count,
            released: switch.released,
            hands: (self.switch_conflicts < MAX_SWITCH_CONFLICTS).then_some(switch.manual_changes),
            consent: switch.consent,
            transfers: count(switch.transfers),
            unfinished: switch.unfinished,
        });
        let done = self.change_by(switch.author.as_deref(), accept).await;
        if matches!(done, Err(PassError::Conflict(..))) {
            self.switch_conflicts = self.switch_conflicts.saturating_add(1);
        }
        Ok(match done? {
            Ok(index) => {
                self.has_leftovers = false;
                self.switch_conflicts = 0;
                let revision = switch.revision.short();
                tracing::info!(revision, objects, pruned = pruned_count, %index, "accepted");
                Ok(())
            }
            Err(refusal) => Err(refusal),
        })
    }
}
