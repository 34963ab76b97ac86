//! Notifications and comments, against servers on loopback and real programs.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod comments;
mod forges;
mod member;
mod receivers;
mod server;
