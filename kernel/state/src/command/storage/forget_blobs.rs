//! Garbage-collects the records of unreferenced blobs. Each member then deletes the contents.

use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Deletes blob records, except those that are referenced again or were stored recently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForgetBlobs {
    /// Their digests.
    pub blobs: Vec<Digest>,
}

impl ForgetBlobs {
    /// How long an unreferenced blob is retained, so that its uploader has time to reference it.
    pub const GRACE_PERIOD: Millis = Millis(60 * 60 * 1000);
}

form!(ForgetBlobs { blobs });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &ForgetBlobs,
) -> Result<Reply, Refusal> {
    let referenced = state.referenced_blobs();
    for digest in &command.blobs {
        let known = state.blobs.get(digest);
        let is_old =
            known.is_some_and(|it| context.now.since(it.since) >= ForgetBlobs::GRACE_PERIOD);
        if is_old && !referenced.contains(digest) {
            state.drop_blob(digest);
        }
    }
    Ok(context.done(None))
}
