//! The incremental plan equals one made from scratch, and its cost follows the changes.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod costs;
mod histories;
mod world;
