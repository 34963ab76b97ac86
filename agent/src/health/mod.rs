//! Health and readiness probes: HTTP, gRPC, TCP and command; and role checks.

mod command;
mod dialer;
mod grpc;
mod http;
mod image;
mod once;
mod prober;
mod role;
mod role_server;
mod status_line;

pub(crate) use command::run_with_streams;
pub(crate) use dialer::Dialer;
pub(crate) use image::add_image_checks;
pub use once::probe_once;
pub(crate) use prober::Prober;
pub(crate) use role::{RoleResult, check_role};
pub(crate) use role_server::serve_claims;
