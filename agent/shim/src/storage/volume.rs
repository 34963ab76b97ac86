//! Gives a volume or scratch directory its first content and its owner.
//!
//! *Flow*: lock the directory above the data, finish an interrupted copy, copy the image, set the
//! owner, write the seeds, apply `fsGroup`. A copy is staged and synced beside the data, recorded
//! as pending, and only then moved in.
//!
//! *Guarantees*: no container starts on a partial copy, even after a power failure. Nothing that an
//! application wrote is replaced. Mount points, and the copy of a container that only reads, are
//! placeholders: they do not stop the first writer's image from being copied.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock, syncfs};
use serde::{Deserialize, Serialize};

use super::image_copy::{copy, merge};
use super::node::{Node, ignoring};
use super::seed::{Seed, checksum, find_file, overwrite, remove};

/// The names beside the data.
pub(super) const RECORD: &str = "contents.json";
const STAGED_COPY: &str = "copy";
const STAGED_SEED: &str = "seed";

/// What one mount asks of its volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeSetup {
    /// Whether the container can write to it.
    pub is_writable: bool,
    /// Whether it starts as the image's directory.
    pub copies_image: bool,
    /// Whether that is the default, which must not take the volume from a user that needs it.
    #[serde(default)]
    pub is_copy_implicit: bool,
    /// Who gets it if it still belongs to root, and no image has decided that.
    pub owner: Option<(u32, u32)>,
    /// The group that gets write access to all of it.
    pub group: Option<u32>,
    /// The files to copy into it.
    pub seeds: Vec<Seed>,
    /// Identifies `seeds` across versions of the program.
    #[serde(default)]
    pub seed_list: String,
}

/// What has been done to a volume. Paths are relative to its data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The directory into which a complete staged copy is being moved.
    pending: Option<PathBuf>,
    /// Directories that have received a copy.
    copied: BTreeSet<PathBuf>,
    /// Directories whose owner is decided.
    owned: BTreeSet<PathBuf>,
    /// The modification times of placeholders, by inode.
    placeholders: BTreeMap<u64, (i64, i64)>,
    /// The checksum of each seed's last version.
    seeds: BTreeMap<PathBuf, u64>,
    /// The paths in the last version of each list of seeds.
    seed_lists: BTreeMap<String, BTreeSet<PathBuf>>,
    /// Files that are the `subPath` of a mount, which pins their inodes.
    mounted_files: BTreeSet<PathBuf>,
    /// The mounted file that the staged seed is overwriting, and its checksum before that.
    overwriting: Option<(PathBuf, u64)>,
    group: Option<u32>,
}

fn stamp(node: &Node) -> (i64, i64) {
    match node.stat.is_dir() {
        true => (0, -1),
        false => (node.stat.mtime(), node.stat.mtime_nsec()),
    }
}

impl Record {
    fn add_placeholder(&mut self, node: &Node) {
        self.placeholders.insert(node.stat.ino(), stamp(node));
    }

    /// Whether a directory contains only unchanged placeholders.
    fn is_vacant(&self, directory: &Node) -> io::Result<bool> {
        for child in directory.children()? {
            let (_, node) = child?;
            if self.placeholders.get(&node.stat.ino()) != Some(&stamp(&node))
                || !self.is_vacant(&node)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A volume that no other shim sets up meanwhile.
pub(super) struct LockedVolume<'a> {
    data: &'a Path,
    root: Node,
    record: Record,
    saved: Record,
    lock: File,
}

impl<'a> LockedVolume<'a> {
    pub(super) fn open(data: &'a Path) -> io::Result<Self> {
        let lock = File::open(data.parent().ok_or(ErrorKind::NotFound)?)?;
        rustix::io::retry_on_intr(|| flock(&lock, FlockOperation::LockExclusive))?;
        let path = data.with_file_name(RECORD);
        let record: Record = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Record::default(),
            read => serde_json::from_slice(&read?).map_err(|error| {
                io::Error::other(format!(
                    "{} is damaged ({error}); delete it, which keeps the data",
                    path.display()
                ))
            })?,
        };
        let mut volume = Self {
            data,
            root: Node::open(data)?,
            saved: record.clone(),
            record,
            lock,
        };
        volume.finish_copy()?;
        volume.finish_overwrite()?;
        Ok(volume)
    }

    /// Writes nothing if nothing changed, so that a task restarts on a full disk.
    pub(super) fn save(&mut self) -> io::Result<()> {
        if self.record != self.saved {
            let (path, json) = (
                self.data.with_file_name(RECORD),
                serde_json::to_vec(&self.record)?,
            );
            kelson_atomic_file::replace(&path, &json, kelson_atomic_file::Mode::Private)?;
            self.saved.clone_from(&self.record);
        }
        Ok(())
    }

    /// Opens a path, and creates what is missing as placeholders.
    pub(super) fn ensure(&mut self, path: &Path, is_directory: bool) -> io::Result<Node> {
        self.root.ensure(path, is_directory, &mut |it| {
            self.record.add_placeholder(it)
        })
    }

    /// Sets up the part at `path`, and opens it. `image` is the directory to start from.
    pub(super) fn set_up(
        &mut self,
        path: &Path,
        setup: &VolumeSetup,
        image: Option<&Node>,
    ) -> io::Result<Node> {
        if setup.seeds.iter().all(|it| it.path != path) {
            let directory = self.ensure(path, true)?;
            if let Some(image) = image.filter(|it| it.stat.is_dir() && directory.stat.is_dir()) {
                self.stage_copy(path, &directory, image, setup)?;
                self.finish_copy()?;
            }
            self.claim(path, setup)?;
        }
        self.remove_unlisted_seeds(path, setup)?;
        for seed in &setup.seeds {
            self.update_seed(seed)?;
        }
        let node = self.ensure(path, setup.seeds.iter().all(|it| it.path != path))?;
        if node.stat.is_file() {
            self.record.mounted_files.insert(path.to_owned());
        }
        self.claim(path, setup)?;
        if let Some(group) = setup.group.filter(|it| self.record.group != Some(*it)) {
            self.root.reopen()?.walk(&mut |it| {
                it.set_owner(None, Some(group))?;
                it.set_mode(if it.stat.is_dir() {
                    it.stat.mode() | 0o2770
                } else {
                    it.stat.mode() & !0o6000 | 0o660
                })
            })?;
            self.record.group = Some(group);
        }
        self.save()?;
        Ok(node)
    }

    /// Deletes the unchanged copies of the seeds that have left the list of the mount at `path`. A
    /// mount without any seeds leaves the data to the application.
    fn remove_unlisted_seeds(&mut self, path: &Path, setup: &VolumeSetup) -> io::Result<()> {
        let key = format!("{}/{}", setup.seed_list, path.display());
        let before = self.record.seed_lists.remove(&key).unwrap_or_default();
        let listed: BTreeSet<_> = setup.seeds.iter().map(|it| it.path.clone()).collect();
        if listed.is_empty() {
            return Ok(());
        }
        for unlisted in before.difference(&listed) {
            if let Some(&previous) = self.record.seeds.get(unlisted)
                && !self.record.mounted_files.contains(unlisted)
                && remove(&self.root, unlisted, previous)?
            {
                self.record.seeds.remove(unlisted);
            }
        }
        self.record.seed_lists.insert(key, listed);
        // Even if a later step fails, a revert must restore what was deleted.
        self.save()
    }

    fn update_seed(&mut self, seed: &Seed) -> io::Result<()> {
        let (new, staged) = (
            checksum(&seed.source)?,
            self.data.with_file_name(STAGED_SEED),
        );
        let previous = self.record.seeds.insert(seed.path.clone(), new);
        if previous == Some(new) {
            return Ok(());
        }
        if let Some(previous) = previous.filter(|_| self.record.mounted_files.contains(&seed.path))
            && let Some((_, file)) = find_file(&self.root, &seed.path)?
            && checksum(&file.path())? == previous
        {
            // After a rename, running containers would write to an unlinked inode.
            fs::copy(&seed.source, &staged)?;
            File::open(&staged)?.sync_all()?;
            self.record.overwriting = Some((seed.path.clone(), previous));
            self.save()?;
            return self.finish_overwrite();
        }
        // The application has put something else in place of its directory.
        ignoring(
            ErrorKind::NotADirectory,
            seed.write(&self.root, &staged, previous),
        )
    }

    fn finish_overwrite(&mut self) -> io::Result<()> {
        let Some((path, previous)) = self.record.overwriting.take() else {
            return Ok(());
        };
        let staged = self.data.with_file_name(STAGED_SEED);
        if let Some((_, file)) = find_file(&self.root, &path)? {
            match overwrite(&file, &fs::read(&staged)?, previous) {
                // Nobody can write to a running executable, so a rename loses nothing.
                Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => {
                    let seed = Seed {
                        source: staged.clone(),
                        path,
                        owner: None,
                    };
                    seed.write(&self.root, &staged.with_extension("new"), Some(previous))?;
                }
                written => written?,
            }
        }
        self.save()?;
        fs::remove_file(staged)
    }

    fn stage_copy(
        &mut self,
        path: &Path,
        directory: &Node,
        image: &Node,
        setup: &VolumeSetup,
    ) -> io::Result<()> {
        let is_writer = setup.is_writable;
        let is_done = !is_writer && self.record.copied.contains(path) && !directory.is_empty()?;
        if is_done || !self.record.is_vacant(directory)? {
            return Ok(());
        }
        let has_content = !image.is_empty()?;
        let mut new_owner = None;
        if setup.is_copy_implicit {
            if is_writer {
                new_owner = inherit_access(directory, image, setup.owner)?;
            }
            self.record.group.take_if(|_| has_content);
        } else if is_writer && has_content || !self.record.owned.contains(path) {
            directory.set_access_like(image)?;
            self.record.group = None;
            // An empty directory of root is no reason to lock another writer out.
            if is_writer && (has_content || image.stat.uid() != 0) {
                self.record.owned.insert(path.to_owned());
            }
        }
        if !has_content {
            return Ok(());
        }
        let staged = self.data.with_file_name(STAGED_COPY);
        fs::create_dir(&staged)?;
        // On a full disk, the space matters more than a second error.
        copy(image, &staged, &mut BTreeMap::new())
            .inspect_err(|_| drop(fs::remove_dir_all(&staged)))?;
        if let Some((user, group)) = new_owner {
            Node::open(&staged)?.walk(&mut |it| it.set_owner(Some(user), Some(group)))?;
        }
        syncfs(&self.lock)?;
        for child in Node::open(&staged)?.children()?.take_while(|_| !is_writer) {
            child?.1.walk(&mut |it| {
                self.record.add_placeholder(it);
                Ok(())
            })?;
        }
        self.record.pending = Some(path.to_owned());
        self.record.copied.insert(path.to_owned());
        self.save()
    }

    /// Moves a complete copy in, or discards an incomplete one.
    fn finish_copy(&mut self) -> io::Result<()> {
        let staged = self.data.with_file_name(STAGED_COPY);
        if let Some(path) = self.record.pending.take() {
            let target = self.ensure(&path, true)?;
            merge(&Node::open(&staged)?, &target, &|it| {
                self.record.placeholders.contains_key(&it.stat.ino())
            })?;
            self.save()?;
        }
        ignoring(ErrorKind::NotFound, fs::remove_dir_all(staged))
    }

    /// Gives a path that belongs to root to its first other writer, with the seeds below it.
    fn claim(&mut self, path: &Path, setup: &VolumeSetup) -> io::Result<()> {
        let Some((user, group)) = setup.owner.filter(|_| !self.record.owned.contains(path)) else {
            return Ok(());
        };
        let node = self.ensure(path, true)?;
        let group = Some(self.record.group.unwrap_or(group));
        let mut give = |it: &Node| match it.stat.uid() {
            0 => it.set_owner(Some(user), group),
            _ => Ok(()),
        };
        let is_seeded = self.record.seeds.keys().any(|it| it.starts_with(path));
        if node.stat.is_dir() && (is_seeded || self.record.is_vacant(&node)?) {
            node.walk(&mut give)?;
        } else if node.stat.is_dir() || is_seeded {
            give(&node)?;
        }
        self.record.owned.insert(path.to_owned());
        Ok(())
    }
}

/// Gives an empty directory the owner and mode of the image's, except where a user other than root
/// has or needs it, or a program has changed its mode. Returns that user and group if the image has
/// another.
fn inherit_access(
    directory: &Node,
    image: &Node,
    writer: Option<(u32, u32)>,
) -> io::Result<Option<(u32, u32)>> {
    let (own, of_image) = (&directory.stat, (image.stat.uid(), image.stat.gid()));
    let current = (own.uid() != 0).then_some((own.uid(), own.gid()));
    let other = current.or(writer).filter(|it| it.0 != of_image.0);
    if own.mode() & 0o7777 == 0o755 {
        let (user, group) = other.unwrap_or(of_image);
        directory.set_owner(Some(user), Some(group))?;
        directory.set_mode(image.stat.mode() | 0o700)?;
    }
    Ok(other)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    struct Disk(tempfile::TempDir);

    impl Disk {
        fn new() -> Self {
            let disk = Self(tempfile::tempdir().unwrap());
            fs::create_dir(disk.path("data")).unwrap();
            for file in ["app/index", "app/lib/a", "app/lib/b", "proxy/index"] {
                disk.write(file, file);
            }
            disk
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn write(&self, name: &str, content: &str) {
            fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
            fs::write(self.path(name), content).unwrap();
        }

        fn content(&self) -> [String; 3] {
            ["data/index", "data/lib/a", "data/lib/b"]
                .map(|it| fs::read_to_string(self.path(it)).unwrap_or_default())
        }

        fn seed(&self, list: &str, sub_path: &str, paths: &[&str], content: &str) -> Node {
            self.write("source", content);
            let seed = |it: &&str| Seed {
                source: self.path("source"),
                path: it.into(),
                owner: None,
            };
            let setup = VolumeSetup {
                seeds: paths.iter().map(seed).collect(),
                seed_list: list.to_owned(),
                ..VolumeSetup::default()
            };
            LockedVolume::open(&self.path("data"))
                .unwrap()
                .set_up(Path::new(sub_path), &setup, None)
                .unwrap()
        }

        fn mount(&self, image: &str, is_writable: bool, seeds: Vec<Seed>) {
            let setup = VolumeSetup {
                is_writable,
                seeds,
                ..VolumeSetup::default()
            };
            let (data, image) = (self.path("data"), Node::open(&self.path(image)).ok());
            LockedVolume::open(&data)
                .unwrap()
                .set_up(Path::new(""), &setup, image.as_ref())
                .unwrap();
        }
    }

    const APP: [&str; 3] = ["app/index", "app/lib/a", "app/lib/b"];

    #[test]
    fn concurrent_first_users_end_with_the_image_of_the_writer() {
        let disk = &Disk::new();
        std::thread::scope(|scope| {
            for image in ["proxy", "app"].repeat(4) {
                scope.spawn(move || disk.mount(image, image == "app", Vec::new()));
            }
        });
        assert_eq!(disk.content(), APP);
    }

    #[test]
    fn an_edited_placeholder_is_data_and_prevents_a_copy() {
        let disk = Disk::new();
        File::open(disk.path("proxy/index"))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        disk.mount("proxy", false, Vec::new());
        disk.write("data/index", "edited");
        disk.mount("app", true, Vec::new());
        assert_eq!(disk.content(), ["edited", "", ""]);
    }

    #[test]
    fn a_copy_that_crashed_while_staging_starts_again() {
        let disk = Disk::new();
        disk.write("copy/index", "torn");
        disk.mount("app", true, Vec::new());
        assert_eq!(disk.content(), APP);
    }

    #[test]
    fn a_copy_that_crashed_while_moving_is_finished_by_any_user() {
        let disk = Disk::new();
        let [root, image] = ["data", "app"].map(|it| Node::open(&disk.path(it)).unwrap());
        LockedVolume::open(&disk.path("data"))
            .unwrap()
            .stage_copy(
                Path::new(""),
                &root,
                &image,
                &VolumeSetup {
                    is_writable: true,
                    ..VolumeSetup::default()
                },
            )
            .unwrap();
        fs::rename(disk.path("copy/index"), disk.path("data/index")).unwrap();
        disk.mount("absent", false, Vec::new());
        assert_eq!(disk.content(), APP);
        assert!(!disk.path("copy").exists());
    }

    #[test]
    fn a_new_seed_replaces_only_an_unchanged_copy() {
        let disk = Disk::new();
        let seed = |content| {
            disk.write("source", content);
            let seeds = ["index", "lib/a", "lib/b"].map(|it| Seed {
                source: disk.path("source"),
                path: it.into(),
                owner: None,
            });
            disk.mount("absent", true, seeds.into());
        };
        seed("one");
        disk.write("data/lib/a", "edited");
        fs::remove_file(disk.path("data/lib/b")).unwrap();
        for version in ["one", "two"] {
            seed(version);
            assert_eq!(disk.content(), [version, "edited", ""]);
        }
    }

    #[test]
    fn an_unlisted_seed_is_deleted_unless_it_was_changed_and_a_revert_restores_it() {
        let disk = Disk::new();
        disk.seed("web", "", &["index", "lib/a"], "git");
        disk.write("data/index", "edited");
        disk.seed("web", "", &["lib/b"], "git");
        assert_eq!(disk.content(), ["edited", "", "git"]);
        disk.seed("web", "", &["index", "lib/a"], "git");
        assert_eq!(disk.content(), ["edited", "git", ""]);
    }

    #[test]
    fn another_list_another_sub_path_and_an_empty_list_delete_nothing() {
        let disk = Disk::new();
        disk.seed("web", "", &["index"], "git");
        disk.seed("worker", "", &["lib/a"], "git");
        disk.seed("web", "lib", &["lib/b"], "git");
        disk.seed("web", "", &[], "git");
        assert_eq!(disk.content(), ["git"; 3]);
    }

    #[test]
    fn no_seed_is_deleted_through_a_link() {
        let disk = Disk::new();
        disk.seed("web", "", &["lib/a"], "git");
        fs::rename(disk.path("data/lib"), disk.path("outside")).unwrap();
        std::os::unix::fs::symlink(disk.path("outside"), disk.path("data/lib")).unwrap();
        disk.seed("web", "", &["index"], "git");
        assert!(disk.path("outside/a").exists());
    }

    #[test]
    fn a_mounted_file_keeps_its_inode() {
        let disk = Disk::new();
        let mounted = disk.seed("web", "index", &["index"], "first");
        disk.seed("worker", "", &["index"], "two");
        disk.seed("worker", "", &["lib/a"], "two");
        assert_eq!(fs::read(mounted.path()).unwrap(), b"two");
        fs::write(mounted.path(), "th").unwrap();
        disk.seed("web", "index", &["index"], "three");
        assert_eq!(disk.content(), ["th", "two", ""]);
    }

    #[test]
    fn an_interrupted_overwrite_is_finished_unless_the_application_wrote_since() {
        for (found, expected) in [("one", "two"), ("", "two"), ("tw", "two"), ("x", "x")] {
            let disk = Disk::new();
            disk.seed("web", "index", &["index"], "one");
            let overwriting = Some(("index".into(), checksum(&disk.path("source")).unwrap()));
            let record = Record {
                overwriting,
                ..Record::default()
            };
            disk.write(RECORD, &serde_json::to_string(&record).unwrap());
            disk.write(STAGED_SEED, "two");
            disk.write("data/index", found);
            disk.mount("absent", false, Vec::new());
            assert_eq!(disk.content(), [expected, "", ""]);
        }
    }

    #[test]
    fn no_path_leaves_the_volume() {
        let disk = Disk::new();
        let data = disk.path("data");
        std::os::unix::fs::symlink(disk.path("app"), data.join("link")).unwrap();
        let mut volume = LockedVolume::open(&data).unwrap();
        for path in [
            "link".into(),
            "link/new".into(),
            "../app/new".into(),
            disk.path("app/new"),
        ] {
            assert!(volume.ensure(&path, true).is_err(), "{path:?}");
        }
        assert!(!disk.path("app/new").exists());
    }
}
