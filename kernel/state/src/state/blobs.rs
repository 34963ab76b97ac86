//! Stores and deletes blob records.

use kelson_model::id::Digest;

use super::State;
use crate::record::BlobRecord;

impl State {
    pub(crate) fn put_blob(&mut self, digest: Digest, record: BlobRecord) {
        self.records.blobs.insert(digest, record);
    }

    pub(crate) fn drop_blob(&mut self, digest: &Digest) {
        self.records.blobs.remove(digest);
    }
}
