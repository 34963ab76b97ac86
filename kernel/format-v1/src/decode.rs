//! The decoders. Both take `dyn Read`, because each reader type would duplicate all of the code.

use std::io::Read;

use kelson_state::{Entry, Records};
use rmp_serde::decode::Error;

/// Reads the body of a log entry.
///
/// # Errors
/// The bytes are not an entry.
pub fn read_entry(from: &mut dyn Read) -> Result<Entry, Error> {
    rmp_serde::from_read(from)
}

/// Reads the body of a snapshot.
///
/// # Errors
/// The bytes are not a snapshot.
pub fn read_records(from: &mut dyn Read) -> Result<Records, Error> {
    rmp_serde::from_read(from)
}
