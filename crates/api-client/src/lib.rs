//! The client of the kernel's HTTP API, for the CLI and for nodes.
//!
//! This crate sends requests, bounds their size and duration, and classifies failures. A change
//! whose outcome is unknown is retried with the same client name and sequence number, so the kernel
//! applies it once. The crate prints nothing and does not choose the cluster: the caller passes an
//! [`Address`].
//!
//! Read `api.rs` first, then `transport.rs` (one request), `stream.rs` (streamed responses) and
//! `task_logs.rs` (logs that resume on another member). `tunnel.rs` is the WebSocket of exec and
//! port-forward.

mod address;
mod api;
mod error;
mod known_members;
mod lists;
mod objects;
mod relay;
mod retry;
mod stream;
mod task_logs;
mod transport;
mod tunnel;

pub use address::{Address, DEFAULT_ADDRESS, Supervisor, parse_addresses};
pub use api::{Client, Done, WatchBatch, WatchRow, user};
pub use error::{ClientError, ErrorKind};
pub use lists::PagedList;
pub use objects::object_query;
pub use retry::{RETRY_PAUSE, RetryWindow};
pub use stream::ByteStream;
pub use task_logs::{LogFilter, TaskLogStream};
pub use tunnel::{TunnelReceiver, TunnelSender};
