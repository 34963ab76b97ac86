//! Manages volumes: directories that outlive the tasks that use them.
//!
//! *Flow*: a volume is created for its first task and attached to the directory of each later one,
//! by a private bind mount if the agent may mount, otherwise by a symbolic link. *Guarantees*: only
//! an order from the kernel deletes a volume's data; deleting a task's directory never does. A
//! volume is attached only to the slot in its label, and a missing one is never replaced by an
//! empty one. *Caveats*: without `enforceSize`, a size is enforced only under disk pressure.

mod incoming;
mod loop_disk;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use kelson_agent_core::{PlannedVolume, VolumeOrder};
use kelson_model::id::VolumeId;
use kelson_model::quantity::Bytes;
use kelson_model::volume::VolumeLabel;
use kelson_shim::disk_usage::measure;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use self::incoming::{INCOMING_PREFIX, is_abandoned};
use self::loop_disk::LoopDisk;
pub(crate) use self::loop_disk::can_enforce_sizes;
use crate::isolation::BindMount;
use crate::record::{RECORD_VERSION, RecordError, read_record, sync, write_record};

/// The file with a volume's label.
pub(crate) const LABEL: &str = "volume.json";
/// The subdirectory that a task sees.
const DATA: &str = "data";
/// The name prefix of a volume that is being deleted.
const DELETED_PREFIX: &str = ".deleted-";
/// The IDs from here up are beyond those of any cluster.
const FIRST_SCRATCH_ID: u64 = u64::MAX << 16;
/// Maximum number of entries that are visited to describe a volume.
const MAX_DESCRIBED_ENTRIES: u64 = 100_000;

/// `volume.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LabelRecord {
    version: u32,
    label: VolumeLabel,
}

/// The volumes of one agent. All operations block, indefinitely if the disk hangs.
#[derive(Debug)]
pub(crate) struct Volumes {
    root: PathBuf,
    /// The number of creations and deletions since the agent started.
    changes: AtomicU64,
    /// Held while a label is written, since the users of a Volume start concurrently.
    labelling: Mutex<()>,
    /// Volumes that were filling the disk, with the sizes that they exceeded.
    suspended: Mutex<BTreeMap<VolumeId, Bytes>>,
}

/// A snapshot of the existing volumes.
#[derive(Debug)]
pub(crate) struct VolumeInventory {
    pub(crate) labels: Vec<VolumeLabel>,
    changes: u64,
}

impl Volumes {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self {
            root,
            changes: AtomicU64::new(0),
            labelling: Mutex::default(),
            suspended: Mutex::default(),
        }
    }

    /// Attaches a task's volumes to its directory, creating the new ones. Returns the bind mounts
    /// to apply when the task starts: one per volume, or none.
    ///
    /// # Errors
    /// A human-readable message.
    pub(crate) fn attach(
        &self,
        work: &Path,
        volumes: &[PlannedVolume],
        binds: bool,
        is_resumed: bool,
    ) -> Result<Vec<BindMount>, String> {
        let mut bindings = Vec::new();
        for PlannedVolume { order, path } in volumes {
            let its = format!("its volume {} ({})", order.label.id, order.label.name);
            let directory = self.directory(order)?;
            let at = work.join(path);
            let attached = if binds {
                make_directory(&at)
            } else if is_resumed {
                let parts = path.split('/').filter(|it| !matches!(*it, "" | "."));
                let path = Vec::from_iter(parts).join("/");
                kelson_shim::files::replace_link(work, &path, &directory.to_string_lossy())
            } else {
                let parent = at.parent().map_or(Ok(()), make_directory);
                parent.and_then(|()| symlink(&directory, &at))
            };
            attached.map_err(|error| format!("{its} cannot be attached at '{path}': {error}"))?;
            if binds {
                bindings.push(BindMount { directory, at });
            }
        }
        Ok(bindings)
    }

    /// Returns a volume's directory, creating it if the volume is new.
    pub(crate) fn directory(&self, order: &VolumeOrder) -> Result<PathBuf, String> {
        let VolumeLabel { id, name, .. } = &order.label;
        self.open(order)
            .map_err(|error| format!("its volume {id} ({name}) {error}"))
    }

    fn open(&self, VolumeOrder { label, is_new }: &VolumeOrder) -> Result<PathBuf, String> {
        if self
            .suspended()
            .get(&label.id)
            .is_some_and(|it| label.size <= *it)
        {
            let fix = "raise the size, or free space on the node";
            return Err(format!(
                "exceeds its size while the disk is almost full; {fix}"
            ));
        }
        let describe = |error: &dyn Display| format!("cannot be used: {error}");
        let volume_path = self.volume_path(label.id);
        let known = read_label(&volume_path).map_err(|error| describe(&error))?;
        match &known {
            None if !is_new => return Err("no longer exists on this agent".to_owned()),
            Some(known) if !known.is_same(label) => {
                let VolumeLabel { object, slot, .. } = known;
                return Err(format!("belongs to slot {slot} of {object} here"));
            }
            Some(known) => {
                self.mount(known).map_err(|error| describe(&error))?;
                // The supervisor grows a loop file, so that a failure does not block the start.
                if known != label && !known.is_enforced {
                    self.commit(&VolumeLabel {
                        size: label.size,
                        ..known.clone()
                    })
                    .map_err(|error| describe(&error))?;
                }
            }
            None => self.commit(label).map_err(|error| describe(&error))?,
        }
        Ok(self.data_path(label.id))
    }

    /// Creates or grows a volume, and then writes its label.
    fn commit(&self, label: &VolumeLabel) -> std::io::Result<()> {
        let _turn = self.labelling.lock();
        let volume_path = self.volume_path(label.id);
        if label.is_enforced {
            LoopDisk::of(&volume_path).ensure(label.size)?;
        }
        make_directory(&self.data_path(label.id))?;
        if label.is_enforced {
            sync(&content_path(&volume_path)).map_err(std::io::Error::other)?;
        }
        let record = LabelRecord {
            version: RECORD_VERSION,
            label: label.clone(),
        };
        let written = write_record(&volume_path, LABEL, &record);
        let mut above = self.root.ancestors().take(2);
        written
            .and_then(|()| above.try_for_each(sync))
            .map_err(std::io::Error::other)?;
        self.changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Grows a loop file to the size in a label, while it is in use.
    pub(crate) fn grow(&self, label: &VolumeLabel) -> std::io::Result<()> {
        let known = self.label(label.id)?;
        match known.is_some_and(|it| it.is_same(label) && it.is_enforced && it.size < label.size) {
            true => self.commit(label),
            false => Ok(()),
        }
    }

    fn mount(&self, label: &VolumeLabel) -> std::io::Result<()> {
        match label.is_enforced {
            true => LoopDisk::of(&self.volume_path(label.id)).mount(),
            false => Ok(()),
        }
    }

    /// Unmounts all loop files, so that the directory can be deleted.
    pub(crate) fn unmount_all(&self) -> std::io::Result<()> {
        self.names()?
            .iter()
            .try_for_each(|it| LoopDisk::of(&self.root.join(it)).unmount())
    }

    /// Lists all volumes. Fails if any of them cannot be read now.
    pub(crate) fn inventory(&self) -> std::io::Result<VolumeInventory> {
        let changes = self.changes.load(Ordering::SeqCst);
        let mut labels = Vec::new();
        for name in self.names()? {
            if let Ok(id) = name.parse() {
                labels.extend(self.label(id)?);
            }
        }
        // After a reboot, a backup needs the data of a volume that no task has mounted.
        for label in &labels {
            if let Err(error) = self.mount(label) {
                tracing::error!(id = %label.id, %error, "cannot mount a volume");
            }
        }
        Ok(VolumeInventory { labels, changes })
    }

    /// Describes all volumes, like `vol_3 (data of slot 0 of Service default/db, 1.5Gi)`.
    pub(crate) fn describe_all(&self) -> std::io::Result<Vec<String>> {
        let names = self.names()?.into_iter();
        let ids = names.filter_map(|name| name.parse::<VolumeId>().ok());
        let descriptions = ids.map(|id| match self.label(id) {
            Ok(Some(VolumeLabel {
                object, slot, name, ..
            })) => {
                let usage = measure(&self.data_path(id), MAX_DESCRIBED_ENTRIES);
                let size = Bytes(usage.bytes).humanize();
                let more = if usage.is_partial { " or more" } else { "" };
                format!("{id} ({name} of slot {slot} of {object}, {size}{more})")
            }
            // It may contain data even without a label.
            Ok(None) | Err(_) => id.to_string(),
        });
        Ok(descriptions.collect())
    }

    /// Whether no volume was created or deleted since the inventory was taken.
    pub(crate) fn is_current(&self, inventory: &VolumeInventory) -> bool {
        inventory.changes == self.changes.load(Ordering::SeqCst)
    }

    /// A volume's label; `None` if it is missing or invalid.
    fn label(&self, id: VolumeId) -> std::io::Result<Option<VolumeLabel>> {
        match read_label(&self.volume_path(id)) {
            Ok(label) => Ok(label.filter(|label| label.id == id)),
            Err(RecordError::Io { source, .. }) => Err(source),
            Err(error) => {
                tracing::error!(%id, %error, "cannot read a volume's label");
                Ok(None)
            }
        }
    }

    /// Makes a volume unavailable immediately, and leaves its data to
    /// [`purge_deleted`](Self::purge_deleted). Returns `false` if it does not exist. A different
    /// volume with the same ID is kept, since it may come from another cluster.
    pub(crate) fn mark_deleted(&self, label: &VolumeLabel) -> std::io::Result<bool> {
        let id = label.id;
        match fs::rename(
            self.incoming_path(id),
            self.root.join(format!("{DELETED_PREFIX}incoming-{id}")),
        ) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) if !self.volume_path(id).exists() => return Ok(true),
            Ok(()) | Err(_) => {}
        }
        let known = self.label(id)?;
        if !known.is_some_and(|known| known.is_same(label)) {
            return Ok(false);
        }
        fs::rename(
            self.volume_path(id),
            self.root.join(format!("{DELETED_PREFIX}{id}")),
        )?;
        self.changes.fetch_add(1, Ordering::SeqCst);
        Ok(true)
    }

    /// Removes the data of deleted volumes and of abandoned copies, also from a previous run.
    pub(crate) fn purge_deleted(&self) {
        let names = self.names().unwrap_or_default();
        for name in &names {
            let mut path = self.root.join(name);
            if name.starts_with(INCOMING_PREFIX) && is_abandoned(&path).unwrap_or(false) {
                // A transfer that resumes now must not write into what is being deleted.
                let partial =
                    std::mem::replace(&mut path, self.root.join(format!("{DELETED_PREFIX}{name}")));
                if let Err(error) = fs::rename(partial, &path) {
                    tracing::warn!(name, %error, "cannot delete an abandoned copy");
                }
            } else if !name.starts_with(DELETED_PREFIX) {
                continue;
            }
            if let Err(error) = LoopDisk::of(&path)
                .unmount()
                .and_then(|()| crate::driver::remove_tree(&path))
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!(name, %error, "a deleted volume is still on disk");
            }
        }
    }

    /// Refuses to attach a volume until it is resumed or its size grows.
    pub(crate) fn suspend(&self, label: &VolumeLabel) {
        self.suspended().insert(label.id, label.size);
    }

    pub(crate) fn resume(&self, id: VolumeId) {
        self.suspended().remove(&id);
    }

    fn suspended(&self) -> MutexGuard<'_, BTreeMap<VolumeId, Bytes>> {
        self.suspended.lock()
    }

    /// The directory that a task sees.
    pub(crate) fn data_path(&self, id: VolumeId) -> PathBuf {
        content_path(&self.volume_path(id)).join(DATA)
    }

    /// The directory of a volume, with its label and its `data`.
    pub(crate) fn volume_path(&self, id: VolumeId) -> PathBuf {
        match id.0.checked_sub(FIRST_SCRATCH_ID) {
            Some(number) => self.scratch_root().join(number.to_string()),
            None => self.root.join(id.to_string()),
        }
    }

    /// The directory of a restore test. The volumes in it are in no inventory.
    pub(crate) fn scratch_root(&self) -> PathBuf {
        self.root.join(".test")
    }

    /// The ID of a volume of a restore test.
    pub(crate) fn scratch_id(number: usize) -> VolumeId {
        VolumeId(FIRST_SCRATCH_ID.saturating_add(number.try_into().unwrap_or(u64::MAX)))
    }

    fn names(&self) -> std::io::Result<BTreeSet<String>> {
        let entries = match fs::read_dir(&self.root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
            Err(error) => return Err(error),
        };
        let mut names = BTreeSet::new();
        for entry in entries {
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }
}

/// The directory with a volume's `data` and the shim's records about it.
fn content_path(volume_path: &Path) -> PathBuf {
    let disk = LoopDisk::of(volume_path);
    if disk.exists() {
        disk.mount_point
    } else {
        volume_path.to_owned()
    }
}

/// Reads the label of the volume in a directory, if there is one.
fn read_label(volume_path: &Path) -> Result<Option<VolumeLabel>, RecordError> {
    let path = volume_path.join(DATA);
    match fs::metadata(&path) {
        Ok(data) if data.is_dir() => {}
        Err(_) if LoopDisk::of(volume_path).exists() => {}
        Ok(_) => return Ok(None),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(source) => return Err(RecordError::Io { path, source }),
    }
    let record = read_record::<LabelRecord>(volume_path, LABEL)?;
    Ok(record.map(|record| record.label))
}

fn make_directory(path: &Path) -> std::io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::io::Write;

    use kelson_model::object::{Namespace, ObjectKey};

    use super::*;

    fn planned(id: u64, workload: &str, is_new: bool) -> [PlannedVolume; 1] {
        let label = VolumeLabel {
            id: VolumeId(id),
            object: ObjectKey::new("Service", Namespace::default_namespace(), workload),
            slot: 0,
            name: "data".to_owned(),
            size: Bytes(1 << 30),
            is_enforced: false,
        };
        [PlannedVolume {
            order: VolumeOrder { label, is_new },
            path: "var/data".to_owned(),
        }]
    }

    #[test]
    fn volume_data_outlives_task_directories() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().join("volumes"));
        let work = root.path().join("work");
        for (is_new, before) in [(true, ""), (false, "x"), (true, "xx")] {
            let bindings = volumes.attach(&work, &planned(4, "db", is_new), false, false);
            assert_eq!(bindings, Ok(Vec::new()));
            let file = work.join("var/data/file");
            assert_eq!(fs::read_to_string(&file).unwrap_or_default(), before);
            fs::write(&file, format!("{before}x")).unwrap();
            fs::remove_dir_all(&work).unwrap();
        }
        let labels = volumes.inventory().unwrap().labels;
        assert_eq!(labels, planned(4, "db", true).map(|one| one.order.label));
    }

    #[test]
    fn a_copy_is_a_volume_only_once_it_is_finished_and_an_abandoned_one_is_purged() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().to_owned());
        let [kept, left] = [4, 5]
            .map(|id| planned(id, "db", false).map(|it| it.order.label))
            .map(|[it]| it);
        let begin = |label: &VolumeLabel| volumes.begin_incoming(label.clone());
        let incoming = begin(&kept).unwrap().unwrap();
        fs::create_dir(incoming.content.join(DATA)).unwrap();
        assert_eq!(begin(&kept).unwrap_err().kind(), ErrorKind::WouldBlock);
        make_directory(&volumes.incoming_path(left.id)).unwrap();
        for id in [kept.id, left.id] {
            fs::File::open(volumes.incoming_path(id))
                .unwrap()
                .set_modified(std::time::UNIX_EPOCH)
                .unwrap();
        }
        volumes.purge_deleted();
        assert_eq!(volumes.inventory().unwrap().labels, []);
        volumes.finish_incoming(incoming).unwrap();
        assert!(begin(&kept).unwrap().is_none());
        assert_eq!(volumes.inventory().unwrap().labels, [kept]);
        assert_eq!(volumes.names().unwrap().len(), 1);
    }

    #[test]
    fn bind_mounts_are_deferred_until_the_task_starts() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().join("volumes"));
        let work = root.path().join("work");
        let bindings = volumes
            .attach(&work, &planned(4, "db", true), true, false)
            .unwrap();
        let binding = BindMount {
            directory: root.path().join("volumes/vol_4/data"),
            at: work.join("var/data"),
        };
        assert!(binding.directory.is_dir() && binding.at.is_dir());
        assert_eq!(bindings, [binding]);
    }

    #[test]
    fn a_missing_or_foreign_volume_is_not_replaced() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().join("volumes"));
        let work = root.path().join("work");
        let attach = |planned: [PlannedVolume; 1]| volumes.attach(&work, &planned, false, false);
        let gone = attach(planned(4, "db", false)).unwrap_err();
        assert_eq!(
            gone,
            "its volume vol_4 (data) no longer exists on this agent"
        );
        assert!(volumes.inventory().unwrap().labels.is_empty());
        attach(planned(4, "db", true)).unwrap();
        let anothers = attach(planned(4, "web", true)).unwrap_err();
        assert!(
            anothers.ends_with("belongs to slot 0 of Service default/db here"),
            "{anothers}"
        );
    }

    #[test]
    fn a_temporarily_unreadable_volume_is_not_reported_missing() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().join("volumes"));
        let [planned] = planned(4, "db", true);
        let work = root.path().join("work");
        volumes
            .attach(&work, std::slice::from_ref(&planned), false, false)
            .unwrap();
        let label = root.path().join("volumes/vol_4").join(LABEL);
        let written = fs::read(&label).unwrap();
        fs::remove_file(&label).unwrap();
        fs::create_dir(&label).unwrap();
        assert!(volumes.inventory().is_err());
        assert!(volumes.mark_deleted(&planned.order.label).is_err());
        fs::remove_dir(&label).unwrap();
        fs::write(&label, written).unwrap();
        assert_eq!(volumes.inventory().unwrap().labels, [planned.order.label]);
    }

    #[test]
    fn a_deleted_volume_disappears_immediately_and_is_purged_later() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(root.path().join("volumes"));
        let work = root.path().join("work");
        volumes
            .attach(&work, &planned(4, "db", true), false, false)
            .unwrap();
        let mut file = fs::File::create(work.join("var/data/file")).unwrap();
        file.write_all(&[1; 100_000]).unwrap();
        file.sync_all().unwrap();
        let [anothers] = planned(4, "web", true).map(|one| one.order.label);
        assert!(!volumes.mark_deleted(&anothers).unwrap(), "it is another's");
        let [label] = planned(4, "db", true).map(|one| one.order.label);
        let inventory = volumes.inventory().unwrap();
        assert_eq!(inventory.labels, std::slice::from_ref(&label));
        let grown = VolumeLabel {
            size: Bytes(2 << 30),
            ..label
        };
        assert!(volumes.mark_deleted(&grown).unwrap());
        assert!(!volumes.mark_deleted(&grown).unwrap());
        assert!(!volumes.is_current(&inventory));
        assert!(volumes.inventory().unwrap().labels.is_empty());
        let left = || fs::read_dir(root.path().join("volumes")).unwrap().count();
        assert_eq!(left(), 1);
        volumes.purge_deleted();
        assert_eq!(left(), 0);
    }
}
