//! Simulates full disks and the effects of a power failure.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::context::below;

/// A disk's free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskSpace {
    /// Writes succeed.
    Enough,
    /// Only the released reserve is available.
    Full,
    /// Even that is used up, so writes block.
    Exhausted,
}

impl DiskSpace {
    /// Whether the file system reports no free space.
    pub fn is_full(self) -> bool {
        self != Self::Enough
    }
}

thread_local! {
    static SPACE: RefCell<BTreeMap<PathBuf, DiskSpace>> = const { RefCell::new(BTreeMap::new()) };
    static SYNCED: RefCell<Option<Vec<PathBuf>>> = const { RefCell::new(None) };
}

/// Records a sync, if [`synced_by`] is active.
pub fn note_synced(path: &Path) {
    SYNCED.with_borrow_mut(|synced| {
        if let Some(synced) = synced {
            synced.push(path.to_owned());
        }
    });
}

/// The paths that `work` syncs on this thread.
pub fn synced_by(work: impl FnOnce()) -> Vec<PathBuf> {
    SYNCED.set(Some(Vec::new()));
    work();
    SYNCED.take().unwrap_or_default()
}

/// Sets a disk's free space.
pub fn set_space(disk: &Path, space: DiskSpace) {
    SPACE.with_borrow_mut(|spaces| spaces.insert(disk.to_owned(), space));
}

/// The free space of the disk that holds `file`.
pub fn space_at(file: &Path) -> DiskSpace {
    let on = |disk: &Path| SPACE.with_borrow(|spaces| spaces.get(disk).copied());
    file.ancestors().find_map(on).unwrap_or(DiskSpace::Enough)
}

/// Creates an empty disk, in memory if possible.
pub fn empty() -> TempDir {
    let memory = Path::new("/dev/shm");
    let made = if memory.is_dir() {
        tempfile::tempdir_in(memory)
    } else {
        tempfile::tempdir()
    };
    made.unwrap()
}

/// The disk as a power cut leaves it: `durable` is where its log was synced up to.
pub fn after_power_cut(disk: &Path, durable: (u64, u64)) -> TempDir {
    let after = empty();
    copy(disk, after.path(), durable).unwrap();
    after
}

fn copy(from: &Path, to: &Path, durable: (u64, u64)) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let mut entries: Vec<PathBuf> = fs::read_dir(from)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<io::Result<_>>()?;
    entries.sort();
    for path in &entries {
        let target = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            copy(path, &target, durable)?;
            continue;
        }
        fs::copy(path, &target)?;
        // A segment is synced before the next one is made, so only the last can be torn.
        let is_segment = path.extension().is_some_and(|extension| extension == "wal");
        let name = format!("{:016x}", durable.0);
        let is_last = Some(path) == entries.last();
        if is_segment && is_last && path.file_stem().is_some_and(|stem| *stem == *name) {
            let length = fs::metadata(&target)?.len();
            let synced = durable.1.min(length);
            // Unsynced data is lost, kept or torn.
            let kept = match below(4) {
                0..=1 => synced,
                2 => length,
                _ => synced + below(length - synced + 1),
            };
            File::options().write(true).open(&target)?.set_len(kept)?;
        }
    }
    Ok(())
}
