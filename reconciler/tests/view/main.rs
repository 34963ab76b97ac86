//! The plan that is kept is the one that is made from nothing, and costs what has changed.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod costs;
mod histories;
mod world;
