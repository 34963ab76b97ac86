//! Records blobs that a quorum of members has stored durably, so that commands may reference them.

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::record::{BlobRecord, MAX_BLOBS};
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Records stored blobs. Recording a known one resets its age.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordBlobs {
    /// Their digests and sizes in bytes; at most [`RecordBlobs::MAX_PER_ENTRY`].
    pub blobs: Vec<(Digest, u64)>,
}

impl RecordBlobs {
    /// Maximum number of blobs per entry.
    pub const MAX_PER_ENTRY: usize = 1000;
}

form!(RecordBlobs { blobs });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordBlobs,
) -> Result<Reply, Refusal> {
    if command.blobs.len() > RecordBlobs::MAX_PER_ENTRY {
        return Err(refusal(
            Code::RequestLimitExceeded,
            format!(
                "at most {} blobs are recorded at once",
                RecordBlobs::MAX_PER_ENTRY
            ),
            "record them in smaller batches",
        ));
    }
    for (digest, size) in &command.blobs {
        if !state.blobs.contains_key(digest) && state.blobs.len() >= MAX_BLOBS {
            return Err(refusal(
                Code::RequestLimitExceeded,
                format!("the limit of {MAX_BLOBS} stored files and components is reached"),
                "unreferenced ones are garbage-collected within a few hours",
            ));
        }
        let record = BlobRecord {
            size: *size,
            since: context.now,
        };
        state.put_blob(digest.clone(), record);
    }
    Ok(context.done(None))
}
