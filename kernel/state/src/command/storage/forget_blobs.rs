//! ForgetBlobs: drops the records of contents that nothing names any more; each member then drops
//! the contents.

use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Lets blobs go. One that a row names again, or that was stored lately, stays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForgetBlobs {
    /// Their digests.
    pub blobs: Vec<Digest>,
}

impl ForgetBlobs {
    /// How long a blob stays although nothing names it: whoever stores one names it soon.
    pub const KEPT: Millis = Millis(60 * 60 * 1000);
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &ForgetBlobs,
) -> Result<Reply, Refusal> {
    let named = state.named_blobs();
    for digest in &command.blobs {
        let known = state.blobs.get(digest);
        let is_old = known.is_some_and(|it| context.now.since(it.since) >= ForgetBlobs::KEPT);
        if is_old && !named.contains(digest) {
            state.drop_blob(digest);
        }
    }
    Ok(context.done(None))
}
