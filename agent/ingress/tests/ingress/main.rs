//! The ingress between real clients and servers on loopback. TLS is tested end to end.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod balancing;
mod connections;
mod protocols;
mod routing;
mod support;
