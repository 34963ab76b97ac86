//! Blobs and volumes.

mod adoption;
mod blobs;
