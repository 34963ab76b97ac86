//! Commands for blobs, volumes and backups.

pub(super) mod advance_volumes;
pub(super) mod backups;
pub(super) mod change_volumes;
pub(super) mod delete_volume;
pub(super) mod forget_blobs;
pub(super) mod record_blobs;
pub(super) mod record_volumes;
pub(super) mod repositories;

pub use self::advance_volumes::AdvanceVolumes;
pub use self::backups::RecordBackups;
pub use self::forget_blobs::ForgetBlobs;
pub use self::record_blobs::RecordBlobs;
pub use self::record_volumes::RecordVolumes;
pub use self::repositories::RecordRepository;
