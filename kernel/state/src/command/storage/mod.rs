//! Commands for blobs, volumes and backups.

pub(super) mod advance_volumes;
pub(super) mod backups;
pub(super) mod change_volumes;
pub(super) mod delete_volume;
pub(super) mod forget_blobs;
pub(super) mod record_blobs;
pub(super) mod record_volumes;
pub(super) mod repositories;
