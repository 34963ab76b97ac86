//! Encodes and decodes log entries and replies.

use kelson_state::codec::DecodedEntry;
use kelson_state::{Entry, Reply, codec};

use super::{CodecError, format_v1};

// The simulator applies this limit without depending on the Raft crate.
const _: () = assert!(codec::MAX_ENTRY_BYTES == kelson_kernel_raft::MAX_PAYLOAD_BYTES);

/// Encodes an entry for a cluster version.
///
/// # Errors
/// That version does not support the entry.
pub fn encode_entry(entry: &Entry, cluster_version: u32) -> Result<Vec<u8>, CodecError> {
    Ok(codec::encode_entry(entry, cluster_version)?)
}

/// Reads an entry.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_entry(bytes: &[u8]) -> Result<DecodedEntry, CodecError> {
    match bytes.first() {
        Some(&format_v1::FIRST_BYTE) => format_v1::decode_entry(bytes),
        _ => Ok(codec::decode_entry(bytes)?),
    }
}

/// Encodes a reply for a cluster version.
///
/// # Errors
/// As [`encode_entry`].
pub fn encode_reply(reply: &Reply, cluster_version: u32) -> Result<Vec<u8>, CodecError> {
    Ok(codec::encode_reply(reply, cluster_version)?)
}

/// Reads a reply.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_reply(bytes: &[u8]) -> Result<Reply, CodecError> {
    Ok(codec::decode_reply(bytes)?)
}
