//! Divides the rows of each table into the chunks of a snapshot.

use super::table::{CHUNK_BYTES, Chunk, MAX_ROW_BYTES, Row, Rows, TABLES, Table};
use super::version::newest;
use crate::encoding::{CodecError, Writer};
use crate::state::State;

/// Lazily encodes a state into chunks, using the encodings of its cluster version.
pub fn chunks(state: &State) -> impl Iterator<Item = Result<Chunk, CodecError>> + '_ {
    let of_table = |table: &Table| ChunkEncoder {
        table: *table,
        cluster_version: state.cluster_version,
        rows: table.rows(state),
        next: None,
    };
    TABLES.iter().flat_map(of_table)
}

/// Fills chunks with the rows of one table.
struct ChunkEncoder<'a> {
    table: Table,
    cluster_version: u32,
    rows: Rows<'a>,
    /// The row that did not fit in the previous chunk.
    next: Option<Row<'a>>,
}

impl Iterator for ChunkEncoder<'_> {
    type Item = Result<Chunk, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.next.take().or_else(|| self.rows.next())?;
        Some(self.fill(first))
    }
}

impl<'a> ChunkEncoder<'a> {
    fn fill(&mut self, first: Row<'a>) -> Result<Chunk, CodecError> {
        let form = self.table.form();
        let (version, level) = newest(form.since, form.name, self.cluster_version)?;
        let mut to = Writer::new(level);
        first(&mut to);
        if to.len() > MAX_ROW_BYTES {
            return Err(CodecError::TooLarge {
                what: form.name,
                bytes: to.len(),
            });
        }
        let mut rows = 1;
        while to.len() < CHUNK_BYTES
            && let Some(row) = self.rows.next()
        {
            let mark = to.mark();
            row(&mut to);
            if to.len() > CHUNK_BYTES {
                to.rewind(mark);
                self.next = Some(row);
                break;
            }
            rows += 1;
        }
        Ok(Chunk {
            table: form.number,
            version: u32::try_from(version).map_err(|_| CodecError::Number)?,
            rows,
            bytes: to.finish()?,
        })
    }
}
