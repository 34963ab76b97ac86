//! Docker Compose.

mod build;
mod container;
mod lifecycle;
mod load;
mod merge;
mod mounts;
mod networks;
mod ports;
mod project;
mod service;
mod storage;
mod unsupported;
mod variables;

pub(crate) use load::{files_of, is_section};
pub(crate) use project::convert;
