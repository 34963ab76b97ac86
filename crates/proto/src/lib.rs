//! The `kelson/v1` protobuf definitions, their generated code, and conversions to and from the
//! model.
//!
//! This crate defines the wire format but no behavior. Read `kelson/v1/agents.proto` (agent
//! sessions), `kelson/v1/kernel.proto` (clients), `kelson/v1/members.proto` (Raft) and
//! `kelson/v1/relay.proto` (forwarding to the leader), then `convert.rs`. `streams.rs` multiplexes
//! request streams over a session.

mod convert;
mod streams;

pub use convert::{ConvertError, session_end};
pub use streams::{Frames, STREAM_MESSAGE, STREAM_WINDOW, Stream, StreamError, Streams};

/// Largest message that either side accepts, in bytes.
pub const MAX_MESSAGE: usize = 4 << 20;
/// The size at which a list is split into another message. It is well below [`MAX_MESSAGE`], since
/// a page may exceed it by one item, whose size the log bounds.
pub const PAGE: usize = 1 << 20;
/// Maximum sessions on one multiplexed (`Rack`) stream.
pub const MAX_MULTIPLEXED_SESSIONS: usize = 4096;
/// Maximum size of a blob chunk, in bytes.
pub const BLOB_CHUNK: usize = 256 << 10;

/// The generated code of package `kelson.v1`.
#[expect(
    missing_docs,
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated code; its documentation stands in the proto files"
)]
pub mod v1 {
    tonic::include_proto!("kelson.v1");
}
