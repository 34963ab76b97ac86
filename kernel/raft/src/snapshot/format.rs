//! The snapshot file format.
//!
//! ```text
//!  0  u8[8]   "KELSNAP" and zero
//!  8  u32     format version
//! 12  u32     length of the metadata
//! 16  ...     metadata: cluster ID (16), last log ID (1 or 17),
//!             membership's log ID (1 or 17), membership; in version 2 also the
//!             number of departed members (u32) and their IDs (8 each)
//!     u32     CRC-32C of all preceding bytes
//!     ...     body: the encoded state
//!     u64     length of the body
//!     u32     CRC-32C of the body
//!     u8[4]   "KEND"
//! ```
//!
//! Version 2 is written only if a member has departed. Numbers are little-endian. The length and
//! checksum come last because the body is streamed.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use super::directory::SnapshotMeta;
use crate::ClusterId;
use crate::field_reader::FieldReader;
use crate::types::{
    StoredMembership, decode_membership, decode_optional_log_id, encode_membership,
    encode_optional_log_id,
};

/// The newest format version that this binary reads and writes.
pub(crate) const VERSION: u32 = 2;
/// The format without departed members.
const WITHOUT_DEPARTED: u32 = 1;
/// The size of the footer.
pub(crate) const FOOTER: usize = 16;

const MAGIC: &[u8; 8] = b"KELSNAP\0";
const END: &[u8; 4] = b"KEND";
/// Maximum size of the metadata, in bytes.
const MAX_METADATA: u32 = 1 << 20;

/// Why a snapshot file is invalid.
#[derive(Debug)]
pub(crate) enum FormatError {
    /// It is truncated or fails its checksum.
    Damaged(&'static str),
    /// A newer binary wrote it.
    Version(u32),
    /// It could not be read.
    Io(io::Error),
}

/// A snapshot's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    /// The cluster that the snapshot belongs to.
    pub(crate) cluster: ClusterId,
    /// Its last log ID and membership.
    pub(crate) meta: SnapshotMeta,
    /// Removed members, whose IDs are never reused.
    pub(crate) departed: BTreeSet<u64>,
}

impl Header {
    /// Encodes the header. Returns `None` if the metadata is too large.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let mut metadata = Vec::new();
        metadata.extend(self.cluster.to_bytes());
        encode_optional_log_id(&mut metadata, self.meta.last_log_id.as_ref());
        encode_optional_log_id(&mut metadata, self.meta.last_membership.log_id().as_ref());
        encode_membership(&mut metadata, self.meta.last_membership.membership());
        let version = if self.departed.is_empty() {
            WITHOUT_DEPARTED
        } else {
            let count = u32::try_from(self.departed.len()).ok()?;
            metadata.extend(count.to_le_bytes());
            for member in &self.departed {
                metadata.extend(member.to_le_bytes());
            }
            VERSION
        };
        let length = u32::try_from(metadata.len())
            .ok()
            .filter(|length| *length <= MAX_METADATA)?;
        let mut out = Vec::with_capacity(metadata.len() + 20);
        out.extend(MAGIC);
        out.extend(version.to_le_bytes());
        out.extend(length.to_le_bytes());
        out.extend(metadata);
        let checksum = crc32c::crc32c(&out);
        out.extend(checksum.to_le_bytes());
        Some(out)
    }

    /// Reads a header and returns it with its size in bytes.
    pub(crate) fn read(from: &mut impl Read) -> Result<(Self, u64), FormatError> {
        let mut bytes = vec![0; 16];
        read_all(from, &mut bytes)?;
        let mut fields = FieldReader::new(&bytes);
        if fields.array::<8>().as_ref() != Some(MAGIC) {
            return Err(FormatError::Damaged("it has no snapshot header"));
        }
        let version = fields.u32().unwrap_or_default();
        if !(WITHOUT_DEPARTED..=VERSION).contains(&version) {
            return Err(FormatError::Version(version));
        }
        let length = fields
            .u32()
            .filter(|length| *length <= MAX_METADATA)
            .ok_or(FormatError::Damaged("its metadata is too long"))?;
        let mut metadata = vec![0; usize::try_from(length).unwrap_or_default()];
        read_all(from, &mut metadata)?;
        let mut checksum = [0; 4];
        read_all(from, &mut checksum)?;
        if crc32c::crc32c_append(crc32c::crc32c(&bytes), &metadata) != u32::from_le_bytes(checksum)
        {
            return Err(FormatError::Damaged(
                "the checksum of its header does not match",
            ));
        }
        let header = Self::parse(version, &metadata)
            .ok_or(FormatError::Damaged("its metadata is invalid"))?;
        Ok((header, 16 + u64::from(length) + 4))
    }

    fn parse(version: u32, metadata: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(metadata);
        let cluster = ClusterId::from_bytes(fields.array()?);
        let last_log_id = decode_optional_log_id(&mut fields)?;
        let membership_id = decode_optional_log_id(&mut fields)?;
        let last_membership = StoredMembership::new(membership_id, decode_membership(&mut fields)?);
        let mut departed = BTreeSet::new();
        if version > WITHOUT_DEPARTED {
            for _ in 0..fields.u32()? {
                departed.insert(fields.u64()?);
            }
        }
        fields.is_empty().then_some(Self {
            cluster,
            meta: SnapshotMeta {
                last_log_id,
                last_membership,
            },
            departed,
        })
    }
}

/// Encodes the footer.
pub(crate) fn encode_footer(length: u64, checksum: u32) -> Vec<u8> {
    let mut out = Vec::with_capacity(FOOTER);
    out.extend(length.to_le_bytes());
    out.extend(checksum.to_le_bytes());
    out.extend(END);
    out
}

/// Verifies the body against the footer and returns its length.
pub(crate) fn verify_body(from: &mut impl Read, remaining: u64) -> Result<u64, FormatError> {
    const SHORT: FormatError = FormatError::Damaged("it is incomplete");
    let length = remaining.checked_sub(FOOTER as u64).ok_or(SHORT)?;
    let mut sum = Checksummed::new(io::sink(), u64::MAX);
    let copied = io::copy(&mut from.by_ref().take(length), &mut sum).map_err(FormatError::Io)?;
    let mut footer = [0; FOOTER];
    read_all(from, &mut footer)?;
    let mut fields = FieldReader::new(&footer);
    if copied != length || fields.u64() != Some(length) {
        return Err(SHORT);
    }
    if fields.u32() != Some(sum.checksum) || fields.array::<4>().as_ref() != Some(END) {
        return Err(FormatError::Damaged(
            "the checksum of its content does not match",
        ));
    }
    Ok(length)
}

fn read_all(from: &mut impl Read, into: &mut [u8]) -> Result<(), FormatError> {
    from.read_exact(into).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => FormatError::Damaged("it is incomplete"),
        _ => FormatError::Io(error),
    })
}

/// A writer that counts and checksums its bytes and enforces a size limit.
pub(crate) struct Checksummed<W> {
    inner: W,
    /// CRC-32C so far.
    pub(crate) checksum: u32,
    /// Bytes so far.
    pub(crate) length: u64,
    budget: u64,
}

impl<W: Write> Checksummed<W> {
    /// Accepts at most `budget` bytes.
    pub(crate) fn new(inner: W, budget: u64) -> Self {
        Self {
            inner,
            checksum: 0,
            length: 0,
            budget,
        }
    }

    /// Returns the inner writer.
    pub(crate) fn into_inner(self) -> W {
        self.inner
    }
}

impl<W: Write> Write for Checksummed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let wanted = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if self.length.saturating_add(wanted) > self.budget {
            let text = format!(
                "a snapshot may take {} bytes now, and this one needs more",
                self.budget
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let written = self.inner.write(bytes)?;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes.get(..written).unwrap_or(bytes));
        self.length += u64::try_from(written).unwrap_or(u64::MAX);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use std::collections::BTreeMap;

    use super::*;
    use crate::types::{Membership, Peer, log_id};

    fn header() -> Header {
        let membership = Membership::new(
            vec![BTreeSet::from([1])],
            BTreeMap::from([(
                1,
                Peer {
                    address: "a:1".into(),
                },
            )]),
        )
        .unwrap();
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(3, 300)),
            last_membership: StoredMembership::new(Some(log_id(0, 0)), membership),
        };
        Header {
            cluster: ClusterId::from_bytes(*b"0123456789abcdef"),
            meta,
            departed: BTreeSet::new(),
        }
    }

    #[test]
    fn the_encoding_of_departed_members_is_stable() {
        let with = Header {
            departed: BTreeSet::from([2, 0x0102]),
            ..header()
        };
        let bytes = with.encode().unwrap();
        let without = header().encode().unwrap();
        let mut expected = b"KELSNAP\0\x02\0\0\0\x67\0\0\0".to_vec();
        expected.extend(without.get(16..without.len() - 4).unwrap());
        expected.extend(b"\x02\0\0\0\x02\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0");
        expected.extend(crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(bytes, expected);
        let (read, length) = Header::read(&mut bytes.as_slice()).unwrap();
        assert_eq!((read, length), (with, bytes.len() as u64));
    }

    /// Old snapshots must stay readable: a change of these bytes needs a new format version and a
    /// reader for this one.
    #[test]
    fn the_header_encoding_is_stable() {
        let bytes = header().encode().unwrap();
        let mut expected = b"KELSNAP\0\x01\0\0\0\x53\0\0\0".to_vec();
        expected.extend(b"0123456789abcdef\x01\x03\0\0\0\0\0\0\0\x2c\x01\0\0\0\0\0\0");
        expected.extend(b"\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
        expected
            .extend(b"\x01\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x03\0a:1");
        expected.extend(crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(bytes, expected);
        let (read, length) = Header::read(&mut bytes.as_slice()).unwrap();
        assert_eq!((read, length), (header(), bytes.len() as u64));
    }

    #[test]
    fn any_flipped_bit_of_a_snapshot_is_noticed() {
        let mut good = header().encode().unwrap();
        let body = b"the machine's bytes";
        good.extend(body);
        good.extend(encode_footer(body.len() as u64, crc32c::crc32c(body)));
        let check = |bytes: &[u8]| {
            let mut from = bytes;
            let (_, length) = Header::read(&mut from)?;
            verify_body(&mut from, bytes.len() as u64 - length)
        };
        assert_eq!(check(&good).unwrap(), body.len() as u64);
        for position in 0..good.len() * 8 {
            let mut bad = good.clone();
            *bad.get_mut(position / 8).unwrap() ^= 1 << (position % 8);
            assert!(check(&bad).is_err(), "bit {position}");
        }
        for cut in 0..good.len() {
            assert!(check(good.get(..cut).unwrap()).is_err(), "cut at {cut}");
        }
    }
}
