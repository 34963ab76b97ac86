//! The disk of the log: that it is one, and what a durable write takes there.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{FsWord, statfs};

use crate::clock::timed;
use crate::measure::Measure;
use crate::series::Series;

/// What Linux calls a file system that is memory.
const TMPFS: FsWord = 0x0102_1994;
/// Durable writes by which the disk is judged.
const SYNCS: usize = 100;

/// A run has one disk.
static MEASURED: OnceLock<Measure> = OnceLock::new();

/// Makes sure that a folder is on a disk, and measures that the first time: before the workload
/// writes there.
///
/// # Errors
/// It is in memory, or cannot be written.
pub(crate) fn examine(folder: &Path) -> Result<()> {
    ensure!(
        statfs(folder)?.f_type != TMPFS,
        "{} is on tmpfs, where a sync writes nothing: make it a link to a folder on a disk",
        folder.display()
    );
    if MEASURED.get().is_none() {
        let own = tempfile::tempdir_in(folder)?;
        let took = syncs(own.path(), SYNCS)?;
        MEASURED.get_or_init(|| Measure::of("write of 4 KiB and fdatasync", &took));
    }
    Ok(())
}

/// What a durable write has taken, where this run has used a disk.
pub(crate) fn measured() -> Option<Measure> {
    MEASURED.get().cloned()
}

/// Appends 4 KiB to a file in a folder, durably, so many times.
///
/// # Errors
/// When it cannot be written.
pub fn syncs(folder: &Path, samples: usize) -> Result<Series> {
    let mut file = File::create(folder.join("reference.log"))?;
    let block = [7_u8; 4096];
    Series::take(samples, |_| {
        let (written, took, _) = timed(|| {
            file.write_all(&block)?;
            file.sync_data()
        });
        written.context("cannot write durably")?;
        Ok(took)
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_folder_in_memory_is_refused() {
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
        if mounts.contains(" /dev/shm tmpfs ") {
            let error = examine(Path::new("/dev/shm")).unwrap_err().to_string();
            assert!(error.starts_with("/dev/shm is on tmpfs"), "{error}");
        }
    }
}
