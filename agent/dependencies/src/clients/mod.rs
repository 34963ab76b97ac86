//! The four clients: each has its lockfile line, its installation and its resolver.

pub(crate) mod conda;
pub(crate) mod debian;
mod dispatch;
pub(crate) mod environment;
pub(crate) mod go;
pub(crate) mod maven;
pub(crate) mod pip;
pub(crate) mod verification;

pub(crate) use dispatch::install;
pub use dispatch::lock;
