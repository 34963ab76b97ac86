//! Pins and pre-pulls the images of `kelson set`, as the reconciler does for a commit.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::code::Code;
use kelson_model::image_pins::{
    PrefetchStatus, Resolution, ResolveRequest, SecretFiles, unpin_changed,
};
use kelson_model::object::ObjectKey;
use kelson_reconciler_core::manifest::Kinds;
use kelson_reconciler_core::pinning::{needs_pull, tags};
use serde_json::Value;

use crate::exit::{Exit, Failure};
use crate::output::eprint_line;

/// Each poll waits for up to a minute.
const MAX_POLLS: usize = 30;

/// The images of one object.
pub(super) struct Images<'a> {
    pub(super) client: &'a Client,
    pub(super) key: &'a ObjectKey,
    pub(super) kinds: &'a Kinds,
}

impl Images<'_> {
    /// Appends its digest to each tag that a change at `pointer` sets.
    pub(super) async fn pin(&self, before: &Value, after: &mut Value, pointer: &str) -> Result<()> {
        let kind = &self.key.kind;
        let programs = self.kinds.programs(kind, after);
        unpin_changed(before, after, pointer, &programs);
        let tags = tags(kind, &after.clone().into(), self.kinds);
        for mut tag in tags.into_iter().filter(|it| it.digest.is_none()) {
            tag.runs
                .retain(|run| format!("{run}/image/").starts_with(&format!("{pointer}/")));
            if tag.runs.is_empty() {
                continue;
            }
            let path = format!("/v1/images/resolve?namespace={}", self.key.namespace);
            let request = ResolveRequest {
                query: tag.query,
                files: SecretFiles::new(),
            };
            let digest = match self.client.post_as(&path, &request).await? {
                Resolution::Digest(digest) => digest,
                Resolution::Unresolved(delay) => {
                    let failure = Failure::new(Exit::Refused, delay.message)
                        .with_code(Code::DownloadFailed)
                        .with_hint("nothing was changed; NAME:TAG@sha256:DIGEST needs no lookup");
                    return Err(failure.into());
                }
            };
            for run in &tag.runs {
                if let Some(image) = after.pointer_mut(&format!("{run}/image")) {
                    *image = format!("{}@{digest}", request.query.image).into();
                }
            }
        }
        Ok(())
    }

    /// Waits until the object's agents have the images and artifacts that `after` adds.
    pub(super) async fn pull(&self, before: Value, after: Value) -> Result<()> {
        let ObjectKey {
            kind,
            namespace,
            name,
        } = self.key;
        if !needs_pull(kind, &before.into(), &after.clone().into(), self.kinds) {
            return Ok(());
        }
        let path = format!("/v1/images/prefetch?kind={kind}&namespace={namespace}&name={name}");
        for _ in 0..MAX_POLLS {
            eprint_line("waiting for the agents to download the new version");
            let status: PrefetchStatus = self.client.post_as(&path, &after).await?;
            if status.done {
                return Ok(());
            }
        }
        let message = format!("the download did not finish within {MAX_POLLS} minutes");
        let hint = "nothing was changed; --no-pull skips the download";
        Err(Failure::new(Exit::TimedOut, message).with_hint(hint).into())
    }
}
