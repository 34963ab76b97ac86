//! Encodes log entries: the format byte 2, a header, and one separately versioned command.

use kelson_model::principal::Principal;
use kelson_model::time::{ClusterTime, WallTime};

use super::command::{put_command, take_command};
use super::version::{FORMAT_BYTE, Since, level_of, newest, take_format_byte};
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::entry::{Entry, RequestOrigin};

/// Maximum size of an encoded entry. The Raft log rejects larger payloads.
pub const MAX_ENTRY_BYTES: usize = 256 * 1024;

/// The cluster version that introduced each header version.
const HEADER_SINCE: Since = if cfg!(feature = "next") {
    &[0, 5, 6]
} else {
    &[0, 5]
};

/// A decoded entry with the version that it requires.
#[derive(Debug, Clone, PartialEq)]
pub struct DecodedEntry {
    /// The entry.
    pub entry: Entry,
    /// The cluster version that introduced its encoding. `apply` rejects it in an older cluster.
    pub since: u32,
}

/// All fields of an entry except its command.
struct Header {
    principal: Principal,
    at: ClusterTime,
    wall: WallTime,
    term: u64,
    client: Option<(String, u64)>,
    since: Option<ClusterTime>,
    asked: Option<RequestOrigin>,
}

form!(Header {
    principal,
    at,
    wall,
    term,
    client,
    since,
    asked,
});

/// Encodes an entry in the newest encoding that the cluster version supports.
///
/// # Errors
/// The command or one of its fields needs a newer cluster version.
pub fn encode_entry(entry: &Entry, cluster_version: u32) -> Result<Vec<u8>, CodecError> {
    let Entry {
        principal,
        at,
        wall,
        term,
        client,
        since,
        asked,
        command,
    } = entry;
    let head = Header {
        principal: principal.clone(),
        at: *at,
        wall: *wall,
        term: *term,
        client: client.clone(),
        since: *since,
        asked: *asked,
    };
    let (version, level) = newest(HEADER_SINCE, "the head of an entry", cluster_version)?;
    let mut to = Writer::new(level);
    to.byte(FORMAT_BYTE);
    to.number(version);
    head.put(&mut to);
    put_command(command, cluster_version, &mut to)?;
    to.finish()
}

/// Decodes an entry.
///
/// # Errors
/// This binary cannot decode the bytes. The member must then stop.
pub fn decode_entry(bytes: &[u8]) -> Result<DecodedEntry, CodecError> {
    let mut from = Reader::new(bytes, 0);
    take_format_byte(&mut from)?;
    let version = from.number()?;
    from.set_level(level_of(HEADER_SINCE, "the head of an entry", version)?);
    let Header {
        principal,
        at,
        wall,
        term,
        client,
        since,
        asked,
    } = Header::take(&mut from)?;
    let level = from.level();
    let command = take_command(&mut from)?;
    from.end()?;
    Ok(DecodedEntry {
        entry: Entry {
            principal,
            at,
            wall,
            term,
            client,
            since,
            asked,
            command,
        },
        since: level.max(from.level()),
    })
}
