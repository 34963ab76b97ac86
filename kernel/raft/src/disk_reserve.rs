//! Reserves a little disk space for recovering from a full disk.
//!
//! *Flow*: the reserve is a preallocated file. It is deleted when a log write hits a full disk,
//! which frees enough for in-flight writes, a vote and a purge of what snapshots already cover.
//! *Guarantees*: until it can be re-created, [`DiskReserve::is_missing`] is true and the member
//! rejects proposals, so the same load cannot consume the freed space. *Caveats*: other programs on
//! the disk still can.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::sync::watch;

/// The reserve file of one data directory.
#[derive(Debug)]
pub(crate) struct DiskReserve {
    path: PathBuf,
    bytes: u64,
    missing: watch::Sender<bool>,
    /// Held while the file and `missing` change, so that they agree afterwards.
    changing: Mutex<()>,
}

impl DiskReserve {
    /// Finds or makes the reserve; a disk too full for it is not an error here.
    pub(crate) fn open(directory: &Path, bytes: u64) -> Self {
        let reserve = Self {
            path: directory.join("reserve"),
            bytes,
            missing: watch::Sender::new(false),
            changing: Mutex::default(),
        };
        reserve.ensure();
        reserve
    }

    /// Re-creates a missing reserve if twice its size is free. Returns whether it exists.
    pub(crate) fn ensure(&self) -> bool {
        if self.bytes == 0 {
            return true;
        }
        let _changing = self.changing.lock();
        let present = fs::metadata(&self.path).is_ok_and(|found| found.len() == self.bytes)
            || self.has_space() && self.allocate().is_ok();
        let was_missing = self.missing.send_replace(!present);
        if !present && !was_missing {
            tracing::warn!(path = %self.path.display(), bytes = self.bytes, "not enough disk space for the reserve: writes are rejected until space is freed");
        }
        if present && was_missing {
            tracing::info!(path = %self.path.display(), "disk space is available again");
        }
        present
    }

    /// Frees the reserved space after a write hit a full disk.
    pub(crate) fn release(&self) -> bool {
        let _changing = self.changing.lock();
        // Free the space first: the flag starts a compaction, which needs it.
        let released = fs::remove_file(&self.path);
        let was_missing = self.missing.send_replace(true);
        match &released {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %self.path.display(), %error, "cannot release the disk reserve");
            }
            _ if was_missing => {}
            _ => {
                tracing::warn!(path = %self.path.display(), "the disk is full: writes are rejected until space is freed");
            }
        }
        released.is_ok()
    }

    /// Waits until the disk is too full for the reserve.
    pub(crate) async fn lost(&self) {
        // `self` owns the sender.
        let _ = self.missing.subscribe().wait_for(|missing| *missing).await;
    }

    /// Whether the reserve was missing at the last check.
    pub(crate) fn is_missing(&self) -> bool {
        *self.missing.borrow()
    }

    /// Rechecks the reserve and returns why proposals are rejected, if they are.
    pub(crate) fn problem(&self) -> Option<String> {
        if !self.is_missing() || self.ensure() {
            return None;
        }
        let directory = self.path.parent().unwrap_or(&self.path);
        Some(format!(
            "the disk is full: {} bytes free of the {} needed at {}; writes are rejected until space is freed",
            self.available().unwrap_or_default(),
            self.needed(),
            directory.display()
        ))
    }

    /// How many bytes must be free before the reserve is made again.
    fn needed(&self) -> u64 {
        self.bytes.saturating_mul(2)
    }

    /// The bytes available to an unprivileged user on this disk.
    pub(crate) fn available(&self) -> Option<u64> {
        #[cfg(feature = "testing")]
        if kelson_kernel_runtime::simulation::disk::space_at(&self.path).is_full() {
            return Some(0);
        }
        let found = statvfs(self.path.parent()?).ok()?;
        Some(found.f_bavail.saturating_mul(found.f_frsize))
    }

    /// The maximum size of a snapshot: the free space less headroom for the log.
    pub(crate) fn budget(&self) -> u64 {
        self.available().map_or(u64::MAX, |free| {
            free.saturating_sub(self.bytes.min(free / 2))
        })
    }

    fn has_space(&self) -> bool {
        self.available().is_none_or(|free| free >= self.needed())
    }

    fn allocate(&self) -> io::Result<()> {
        let file = File::create(&self.path)?;
        let made = match fallocate(&file, FallocateFlags::empty(), 0, self.bytes) {
            Ok(()) => Ok(()),
            // Some file systems cannot allocate ahead; writing the blocks does the same.
            Err(rustix::io::Errno::OPNOTSUPP) => {
                io::copy(&mut io::Read::take(io::repeat(0), self.bytes), &mut &file).map(|_| ())
            }
            Err(errno) => Err(errno.into()),
        };
        if made.is_err() {
            let _ = fs::remove_file(&self.path);
        }
        made
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn a_released_reserve_is_gone_until_it_is_made_again() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::open(directory.path(), 64 * 1024);
        assert_eq!(
            fs::metadata(directory.path().join("reserve"))
                .unwrap()
                .len(),
            64 * 1024
        );
        assert!(!reserve.is_missing());
        assert!(reserve.release() && !reserve.release());
        assert!(reserve.is_missing() && !directory.path().join("reserve").exists());
        assert!(reserve.ensure() && !reserve.is_missing());
    }
}
