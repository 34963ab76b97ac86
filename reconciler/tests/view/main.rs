//! The plan as a view that is kept: it is what one made from nothing is, and costs what has changed.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod costs;
mod histories;
mod world;
