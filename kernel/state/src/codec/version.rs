//! Maps encoding versions to the cluster versions that introduced them.

use crate::encoding::{CodecError, Reader};

/// The first byte of an entry or reply. Format 1 began with 8, so a binary that supports only that
/// format rejects this one.
pub const FORMAT_BYTE: u8 = 2;

/// The cluster version that introduced each encoding version, starting with version 1.
pub(super) type Since = &'static [u32];

/// The newest encoding version that a cluster supports, and its level.
pub(super) fn newest(
    versions: Since,
    what: &'static str,
    cluster_version: u32,
) -> Result<(u64, u32), CodecError> {
    let known = (1..).zip(versions.iter().copied());
    known
        .take_while(|(_, since)| *since <= cluster_version)
        .last()
        .ok_or(CodecError::NotYet {
            what,
            since: versions.first().copied().unwrap_or(u32::MAX),
            version: cluster_version,
        })
}

/// The level of a version.
pub(super) fn level_of(
    versions: Since,
    what: &'static str,
    version: u64,
) -> Result<u32, CodecError> {
    let place = version.checked_sub(1).map(usize::try_from);
    place
        .and_then(|place| versions.get(place.ok()?))
        .copied()
        .ok_or(CodecError::Version { what, version })
}

/// Reads and checks the format byte.
pub(super) fn take_format_byte(from: &mut Reader<'_>) -> Result<(), CodecError> {
    match from.byte()? {
        FORMAT_BYTE => Ok(()),
        byte => Err(CodecError::Unknown {
            what: "form",
            number: u64::from(byte),
        }),
    }
}
