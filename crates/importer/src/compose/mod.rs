//! Docker Compose.

mod build;
mod merge;
mod project;
mod service;
mod storage;
mod variables;

pub(crate) use project::convert;
