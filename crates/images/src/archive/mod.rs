//! Unpacks untrusted archives. Everything here blocks.

pub(crate) mod tar_archive;
pub(crate) mod tree;
pub(crate) mod whiteouts;
pub(crate) mod zip_archive;
