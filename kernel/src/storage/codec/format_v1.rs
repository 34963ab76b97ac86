//! Reads storage format 1, which is no longer written: MessagePack with named fields in a protobuf
//! envelope. Its types have since gained only fields with defaults.

use std::io::Read;

use kelson_state::codec::DecodedEntry;
use kelson_state::{Records, State};
use prost::Message;

use super::CodecError;

/// The version in the envelope and in the snapshot header.
pub(super) const VERSION: u32 = 1;
/// The first byte of an envelope.
pub(super) const FIRST_BYTE: u8 = 8;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Envelope {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) body: Vec<u8>,
}

/// Reads an entry.
pub(super) fn decode_entry(bytes: &[u8]) -> Result<DecodedEntry, CodecError> {
    let envelope = Envelope::decode(bytes)?;
    if envelope.version != VERSION {
        return Err(CodecError::Version(envelope.version));
    }
    Ok(DecodedEntry {
        entry: kelson_format_v1::read_entry(&mut envelope.body.as_slice())?,
        since: 0,
    })
}

/// Reads the state that follows the snapshot header.
pub(super) fn read_state(from: &mut dyn Read) -> Result<State, CodecError> {
    let records: Records = kelson_format_v1::read_records(from)?;
    Ok(State::from(records))
}
