//! The DNS server and its catalog, over real sockets.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod catalog;
mod fixture;
mod forwarding;
mod records;
mod resolvers;
mod task_names;
