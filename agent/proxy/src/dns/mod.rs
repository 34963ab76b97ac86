//! The DNS server of an agent.
//!
//! It is authoritative for the cluster's zones, which it answers from the catalog, and forwards
//! other queries for local clients. It has no cache, so a change shows in the next answer.
//!
//! `zone.rs` maps names to records, `response.rs` encodes them, `server.rs` decides how a query is
//! answered, and `transport.rs` serves sockets.

mod client_limit;
mod forward;
mod kubernetes;
mod mesos;
mod resolv_conf;
mod response;
mod server;
mod task_names;
mod transport;
mod zone;

pub use forward::Upstreams;
pub use server::{Router, Server, Settings};
