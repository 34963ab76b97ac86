//! Blobs and volumes.

mod blobs;
