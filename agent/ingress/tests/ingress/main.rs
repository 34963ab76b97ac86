//! The ingress between real clients and servers on loopback. TLS is tested end to end.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod access;
mod balancing;
mod conformance;
mod connections;
mod filters;
mod moved;
mod pacing;
mod protocols;
mod routing;
mod scale_to_zero;
mod servers;
mod support;
mod tcp;
mod telemetry;
