//! The HTTP client of all crates: hyper-util's, over connections that the caller controls.
//!
//! Callers differ in how they connect (member failover, a pinned CA, public CAs, plain TCP), which
//! is why this is not a client that owns TLS. It follows no redirect and reads no proxy variable.
//! Deadlines are the caller's.
//!
//! `kelson-trust` re-exports it. It is a separate crate so that the test harness, and with it
//! `cargo xtask`, builds without the product.

mod client;
mod error;

pub use client::{HttpClient, HttpStream};
pub use error::HttpError;
