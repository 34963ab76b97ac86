//! Stages the volumes that moves and restores fill.
//!
//! *Guarantees*: a volume gets its name in one rename, once it is complete and synced. Until then
//! it is neither reported nor mounted, and afterwards no transfer writes to it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use kelson_model::id::VolumeId;
use kelson_model::volume::VolumeLabel;

use super::{DATA, LABEL, LabelRecord, LoopDisk, Volumes, content_path, make_directory};
use crate::record::{RECORD_VERSION, sync, write_record};

pub(super) const INCOMING_PREFIX: &str = ".incoming-";
/// The kernel forgets a partial copy that it cannot order to be deleted.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// Exclusive access to a partial copy.
#[derive(Debug)]
pub(crate) struct Incoming {
    label: VolumeLabel,
    /// The directory that is to contain `data`.
    pub(crate) content: PathBuf,
    lock: File,
}

/// Whether no transfer has used a partial copy for a long time.
pub(super) fn is_abandoned(path: &Path) -> io::Result<bool> {
    let directory = File::open(path)?;
    if directory.try_lock().is_err() {
        return directory.set_modified(SystemTime::now()).map(|()| false);
    }
    Ok(directory
        .metadata()?
        .modified()?
        .elapsed()
        .is_ok_and(|it| it > ABANDONED_AFTER))
}

impl Volumes {
    pub(super) fn incoming_path(&self, id: VolumeId) -> PathBuf {
        self.root.join(format!("{INCOMING_PREFIX}{id}"))
    }

    /// Starts or resumes filling a volume; `None` if it is complete. The error is `WouldBlock`
    /// while an earlier attempt is ending.
    pub(crate) fn begin_incoming(&self, label: VolumeLabel) -> io::Result<Option<Incoming>> {
        if let Some(known) = self.label(label.id)? {
            return match known.is_same(&label) {
                true => sync(&self.root).map(|()| None).map_err(io::Error::other),
                false => Err(io::Error::other(format!(
                    "{} belongs to {} here",
                    known.id, known.object
                ))),
            };
        }
        let path = self.incoming_path(label.id);
        make_directory(&path)?;
        let lock = File::open(&path)?;
        lock.try_lock()?;
        lock.set_modified(SystemTime::now())?;
        if label.is_enforced {
            LoopDisk::of(&path).ensure(label.size)?;
        }
        Ok(Some(Incoming {
            label,
            content: content_path(&path),
            lock,
        }))
    }

    /// Turns a copy whose content is synced into a volume.
    pub(crate) fn finish_incoming(
        &self,
        Incoming {
            label,
            content,
            lock,
        }: Incoming,
    ) -> io::Result<()> {
        let (from, to) = (self.incoming_path(label.id), self.volume_path(label.id));
        if !content.join(DATA).symlink_metadata()?.is_dir() {
            return Err(io::Error::other("the copy has no data directory"));
        }
        write_record(
            &from,
            LABEL,
            &LabelRecord {
                version: RECORD_VERSION,
                label,
            },
        )
        .map_err(io::Error::other)?;
        fs::rename(from, to)?;
        self.changes.fetch_add(1, Ordering::SeqCst);
        drop(lock);
        self.root
            .ancestors()
            .take(2)
            .try_for_each(sync)
            .map_err(io::Error::other)
    }

    /// The directory that contains the `data` of a volume that is to be sent.
    pub(crate) fn outgoing(&self, label: &VolumeLabel) -> io::Result<PathBuf> {
        let known = self.label(label.id)?.filter(|it| it.is_same(label));
        self.mount(
            &known.ok_or_else(|| io::Error::other(format!("{} no longer exists", label.id)))?,
        )?;
        Ok(content_path(&self.volume_path(label.id)))
    }
}
