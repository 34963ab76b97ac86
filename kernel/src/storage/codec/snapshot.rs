//! Encodes and decodes snapshots as a stream of checksummed chunks.
//!
//! ```text
//!  0  u8[8]   "KELSONST"
//!  8  u32     version, 2
//! 12  ...     chunks, table by table, then a trailer
//!
//! a chunk:
//!  0  u32     table number; 0 for the trailer
//!  4  u32     version of the table's encoding
//!  8  u32     row count
//! 12  u32     length of the rows in bytes
//! 16  u32     CRC-32C of the preceding fields and the rows
//! 20  ...     rows
//!
//! the body of the trailer:
//!     u64     total chunks before it
//!     u64     total rows
//!     u64     total bytes, including chunk headers
//! ```
//!
//! Numbers are little-endian. A chunk holds at most 1 MiB, or a single row. Reading and writing
//! keep only one chunk in memory.

use std::io::{self, Read, Write};

use kelson_state::State;
use kelson_state::codec::{CHUNK_BYTES, Chunk, MAX_ROW_BYTES, SnapshotDecoder, chunks};

use super::{CodecError, format_v1};

/// The snapshot version that this binary writes.
const VERSION: u32 = 2;
/// The magic number of a snapshot.
const MAGIC: &[u8; 8] = b"KELSONST";
/// Bytes before the rows of a chunk.
const HEADER_BYTES: usize = 20;
/// Size of the trailer's body.
const TRAILER_BYTES: usize = 24;

/// Running totals for the trailer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Totals {
    chunks: u64,
    rows: u64,
    bytes: u64,
}

impl Totals {
    fn add(&mut self, chunk: &Chunk) {
        let length = u64::try_from(HEADER_BYTES + chunk.bytes.len()).unwrap_or(u64::MAX);
        self.chunks = self.chunks.saturating_add(1);
        self.rows = self.rows.saturating_add(chunk.rows.into());
        self.bytes = self.bytes.saturating_add(length);
    }

    /// The chunk that ends a snapshot.
    fn trailer(self) -> Chunk {
        let numbers = [self.chunks, self.rows, self.bytes];
        Chunk {
            table: 0,
            version: 1,
            rows: 0,
            bytes: numbers.map(u64::to_le_bytes).concat(),
        }
    }
}

/// Writes a snapshot.
///
/// # Errors
/// The writer failed, or the cluster version cannot encode a row.
pub fn write_snapshot(state: &State, to: &mut dyn Write) -> io::Result<()> {
    to.write_all(MAGIC)?;
    to.write_all(&VERSION.to_le_bytes())?;
    let mut totals = Totals::default();
    for chunk in chunks(state) {
        let chunk = chunk.map_err(io::Error::other)?;
        write_chunk(&chunk, to)?;
        totals.add(&chunk);
    }
    write_chunk(&totals.trailer(), to)
}

fn write_chunk(chunk: &Chunk, to: &mut dyn Write) -> io::Result<()> {
    let length = u32::try_from(chunk.bytes.len()).map_err(io::Error::other)?;
    let numbers = [chunk.table, chunk.version, chunk.rows, length];
    let header = numbers.map(u32::to_le_bytes).concat();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header), &chunk.bytes);
    to.write_all(&header)?;
    to.write_all(&checksum.to_le_bytes())?;
    to.write_all(&chunk.bytes)
}

/// Reads a snapshot of this version or the first.
///
/// # Errors
/// See [`CodecError`].
pub fn read_snapshot(from: &mut dyn Read) -> Result<State, CodecError> {
    let magic: [u8; 8] = read_array(from)?;
    if magic != *MAGIC {
        return Err(CodecError::NotASnapshot);
    }
    match u32::from_le_bytes(read_array(from)?) {
        format_v1::VERSION => format_v1::read_state(from),
        VERSION => read_chunks(from),
        version => Err(CodecError::Version(version)),
    }
}

fn read_chunks(from: &mut dyn Read) -> Result<State, CodecError> {
    let mut state = SnapshotDecoder::default();
    let mut totals = Totals::default();
    loop {
        let chunk = read_chunk(from)?;
        if chunk.table == 0 {
            return if chunk != totals.trailer() {
                Err(CodecError::Damaged("chunks are missing, or too many"))
            } else if from.read(&mut [0])? > 0 {
                Err(CodecError::Damaged("it has trailing data"))
            } else {
                Ok(state.finish()?)
            };
        }
        state.add(&chunk)?;
        totals.add(&chunk);
    }
}

fn read_chunk(from: &mut dyn Read) -> Result<Chunk, CodecError> {
    let header: [u8; HEADER_BYTES - 4] = read_array(from)?;
    let checksum = u32::from_le_bytes(read_array(from)?);
    let mut numbers = header.chunks_exact(4).map(|bytes| {
        let bytes = bytes.try_into().unwrap_or_default();
        u32::from_le_bytes(bytes)
    });
    let mut next = || numbers.next().unwrap_or_default();
    let (table, version, rows, length) = (next(), next(), next(), next());
    let max = match (table, rows) {
        (0, _) => TRAILER_BYTES,
        (_, 1) => MAX_ROW_BYTES,
        _ => CHUNK_BYTES,
    };
    if usize::try_from(length).is_ok_and(|length| length > max) {
        return Err(CodecError::Damaged("a chunk exceeds the maximum size"));
    }
    // Grow the buffer as bytes arrive: the length is untrusted until the checksum matches.
    let mut bytes = Vec::new();
    from.take(length.into()).read_to_end(&mut bytes)?;
    if u32::try_from(bytes.len()) != Ok(length)
        || crc32c::crc32c_append(crc32c::crc32c(&header), &bytes) != checksum
    {
        return Err(CodecError::Damaged(
            "the checksum of a chunk does not match",
        ));
    }
    Ok(Chunk {
        table,
        version,
        rows,
        bytes,
    })
}

fn read_array<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
