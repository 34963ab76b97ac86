//! A disk: whether it has room, and what a power cut leaves of it.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::context::below;

/// How much room a disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// Writes succeed.
    Enough,
    /// What the reserve gives back, and no more.
    Full,
    /// Others have taken that as well: nothing is written.
    Stuffed,
}

impl Room {
    /// Whether the file system reports no free space.
    pub fn is_full(self) -> bool {
        self != Self::Enough
    }
}

thread_local! {
    static ROOMS: RefCell<BTreeMap<PathBuf, Room>> = const { RefCell::new(BTreeMap::new()) };
    static SYNCED: RefCell<Option<Vec<PathBuf>>> = const { RefCell::new(None) };
}

/// Notes that a file or a directory is synced, if somebody wants to know.
pub fn note_synced(path: &Path) {
    SYNCED.with_borrow_mut(|synced| {
        if let Some(synced) = synced {
            synced.push(path.to_owned());
        }
    });
}

/// What is noted as synced on this thread during some work.
pub fn synced_by(work: impl FnOnce()) -> Vec<PathBuf> {
    SYNCED.set(Some(Vec::new()));
    work();
    SYNCED.take().unwrap_or_default()
}

/// Says how much room a disk has from now on.
pub fn set_room(disk: &Path, room: Room) {
    ROOMS.with_borrow_mut(|rooms| rooms.insert(disk.to_owned(), room));
}

/// How much room the disk of a file has.
pub fn room_at(file: &Path) -> Room {
    let on = |disk: &Path| ROOMS.with_borrow(|rooms| rooms.get(disk).copied());
    file.ancestors().find_map(on).unwrap_or(Room::Enough)
}

/// A place in memory, where the system has one.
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
            // What was not synced is not there, or it is, or as far as the disk had come.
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
