//! Rebuilds a state from the chunks of a snapshot.

use super::table::{Chunk, Table};
use crate::encoding::{CodecError, Reader};
use crate::state::{State, StateBuilder};

/// A state that is being read, chunk by chunk.
#[derive(Debug, Default)]
pub struct SnapshotDecoder {
    state: StateBuilder,
    /// The table of the previous chunk.
    last: Option<Table>,
}

impl SnapshotDecoder {
    /// Adds the next chunk. Tables must arrive in the order of their numbers.
    ///
    /// # Errors
    /// This binary cannot decode the chunk, or it is inconsistent with earlier ones.
    pub fn add(&mut self, chunk: &Chunk) -> Result<(), CodecError> {
        let table = Table::from_number(chunk.table)?;
        if self.last.is_some_and(|last| last > table) {
            return Err(CodecError::Order("tables"));
        }
        self.last = Some(table);
        let mut from = Reader::new(&chunk.bytes, table.level(chunk.version)?);
        for _ in 0..chunk.rows {
            table.take_row(&mut self.state, &mut from)?;
        }
        from.end()
    }

    /// Returns the state after the last chunk.
    ///
    /// # Errors
    /// The snapshot is incomplete.
    pub fn finish(self) -> Result<State, CodecError> {
        let whole = self.state.finish();
        whole.ok_or(CodecError::Value("a whole state"))
    }
}
