//! The sandbox with real components, compiled from source.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod alike;
mod bench;
mod demand;
mod faults;
mod hostile;
mod limits;
mod loading;
mod offers;
mod recording;
mod service;
mod turns;
