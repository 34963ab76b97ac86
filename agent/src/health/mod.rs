//! Health and readiness probes: HTTP, gRPC, TCP and command.

mod command;
mod dialer;
mod grpc;
mod http;
mod image;
mod once;
mod prober;
mod status_line;

pub(crate) use dialer::Dialer;
pub(crate) use image::image_probe;
pub use once::probe_once;
pub(crate) use prober::Prober;
