//! Blobs and volumes.

mod adoption;
pub(crate) mod backups;
mod blobs;
pub(crate) mod samples;
