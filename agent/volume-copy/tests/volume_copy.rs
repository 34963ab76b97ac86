//! Copies between two directories over a socket pair.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use kelson_volume_copy::{CopyError, Sender, receive};
use rustix::fs::{
    CWD, FallocateFlags, Mode, XattrFlags, fallocate, lgetxattr, lsetxattr, mkfifoat,
};

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// A connection that breaks after so many bytes.
struct Limited(UnixStream, usize);

impl Read for Limited {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes)
    }
}

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(&bytes[..bytes.len().min(self.1)])?;
        self.1 -= written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Disks(tempfile::TempDir);

impl Disks {
    fn new() -> Self {
        let disks = Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        for name in ["from/data", "to", "outside"] {
            fs::create_dir_all(disks.path(name)).unwrap();
        }
        fs::write(disks.path("outside/secret"), "secret").unwrap();
        disks
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs one connection, and returns whether the receiver completed.
    fn copy(
        &self,
        limit: usize,
        passes: impl FnOnce(&mut Sender<'_>) -> Result<(), CopyError>,
    ) -> bool {
        let ((near, far), to) = (UnixStream::pair().unwrap(), self.path("to"));
        let receiver = std::thread::spawn(move || receive(far, &to));
        let sent = Sender::connect(Limited(near, limit), &self.path("from"), &["data"])
            .and_then(|mut it| passes(&mut it));
        let outcomes = [sent, receiver.join().unwrap()];
        assert!(
            outcomes
                .iter()
                .all(|it| matches!(it, Ok(()) | Err(CopyError::Connection(_)))),
            "{outcomes:?}"
        );
        outcomes[1].is_ok()
    }

    fn tree(&self, name: &str) -> BTreeMap<PathBuf, String> {
        let (root, mut all, mut inodes) = (self.path(name), BTreeMap::new(), BTreeMap::new());
        for path in paths(&root) {
            let (stat, name) = (
                path.symlink_metadata().unwrap(),
                path.strip_prefix(&root).unwrap(),
            );
            let first = inodes.entry(stat.ino()).or_insert(name.to_owned());
            let content = stat
                .is_file()
                .then(|| twox_hash::XxHash3_128::oneshot(&fs::read(&path).unwrap()));
            let mut value = [0_u8];
            let has_value = lgetxattr(&path, "user.test", &mut value).is_ok();
            let facts = (
                first,
                stat.mode(),
                stat.uid(),
                stat.gid(),
                stat.modified().unwrap(),
                content,
                path.read_link().ok(),
                has_value,
                value,
            );
            all.insert(name.to_owned(), format!("{facts:?}"));
        }
        all
    }

    /// Makes a random change, which may not apply to the entry that it picks.
    fn change(&self, random: &mut Random) -> io::Result<()> {
        let all = paths(&self.path("from/data"));
        let mut pick = |is_wanted: fn(fs::Metadata) -> bool| {
            let wanted = Vec::from_iter(
                all.iter()
                    .filter(|it| is_wanted(it.symlink_metadata().unwrap())),
            );
            wanted
                .get(random.below(wanted.len().max(1) as u64) as usize)
                .map_or_else(PathBuf::new, |it| it.to_path_buf())
        };
        let (any, file, directory) = (
            pick(|_| true),
            pick(|it| it.is_file()),
            pick(|it| it.is_dir()),
        );
        let new = directory.join(random.below(5).to_string());
        let (offset, data) = (
            random.below(300_000),
            vec![random.below(256) as u8; 1 + random.below(70_000) as usize],
        );
        let open = || File::options().write(true).open(&file);
        match random.below(16) {
            0..=2 => File::create_new(new)?.write_all(&data),
            3 | 4 => open()?.write_all_at(&data, offset),
            5 => open()?.set_len(offset),
            6 => Ok(fallocate(
                open()?,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                offset / 4,
                100_000,
            )?),
            7 => fs::create_dir(new),
            8 => fs::rename(any, new),
            9 => fs::hard_link(any, new),
            10 => fs::remove_file(any),
            11 => {
                drop(fs::remove_dir_all(&new));
                symlink(self.path("outside"), new)
            }
            12 => fs::set_permissions(file, Permissions::from_mode(0o600 | offset as u32 & 0o7777)),
            13 => lchown(any, Some(offset as u32 % 1000), Some(7)),
            14 => Ok(lsetxattr(
                any,
                "user.test",
                &data[..1],
                XattrFlags::empty(),
            )?),
            _ => Ok(mkfifoat(CWD, new, Mode::RUSR)?),
        }
    }
}

fn paths(root: &Path) -> Vec<PathBuf> {
    let mut all = vec![root.to_owned()];
    if root.symlink_metadata().unwrap().is_dir() {
        all.extend(
            fs::read_dir(root)
                .unwrap()
                .flat_map(|it| paths(&it.unwrap().path())),
        );
    }
    all.sort();
    all
}

#[test]
fn a_final_pass_gives_an_equal_tree_after_any_changes_and_interruptions() {
    for seed in 0..40 {
        let (disks, mut random) = (Disks::new(), Random(seed));
        let outside = disks.tree("outside");
        for attempt in 0..4 {
            let limit = if attempt < 3 {
                random.below(800_000) as usize
            } else {
                usize::MAX
            };
            let is_complete = disks.copy(limit, |sender| {
                for is_final in [false, false, true] {
                    (0..25).for_each(|_| drop(disks.change(&mut random)));
                    sender.pass(is_final, &mut |_| {
                        drop((!is_final).then(|| disks.change(&mut random)))
                    })?;
                }
                Ok(())
            });
            assert!(is_complete || attempt < 3, "seed {seed}");
            assert!(
                paths(&disks.path("to"))
                    .iter()
                    .all(|it| !it.ends_with("secret")),
                "seed {seed}"
            );
            if is_complete {
                assert_eq!(
                    disks.tree("to/data"),
                    disks.tree("from/data"),
                    "seed {seed}"
                );
            }
        }
        assert_eq!(disks.tree("outside"), outside, "seed {seed}");
    }
}

#[test]
fn only_changed_blocks_are_sent_again_and_holes_stay_holes() {
    let disks = Disks::new();
    let file = File::create(disks.path("from/data/large")).unwrap();
    file.write_all_at(&vec![1; 12 << 20], 40 << 20).unwrap();
    assert!(!disks.copy(usize::MAX, |it| {
        it.pass(false, &mut drop)
            .map(|it| assert_eq!(it.sent, 12 << 20))
    }));
    assert!(disks.copy(usize::MAX, |sender| {
        assert_eq!(sender.pass(false, &mut drop)?.sent, 0, "it resumes");
        file.write_all_at(b"new", 50 << 20)?;
        assert_eq!(sender.pass(true, &mut drop)?.sent, 32 << 10);
        Ok(())
    }));
    assert_eq!(disks.tree("to/data"), disks.tree("from/data"));
    assert!(disks.path("to/data/large").metadata().unwrap().blocks() * 512 < 13 << 20);
}

#[test]
fn settled_files_are_skipped_but_not_after_a_mapped_or_backdated_write() {
    let disks = Disks::new();
    for name in ["idle", "mapped", "backdated"] {
        fs::write(disks.path("from/data").join(name), [0; 1000]).unwrap();
    }
    let script = "import mmap,sys\nf=open('mapped','r+b')\nm=mmap.mmap(f.fileno(),0)\nm[0]=1\nprint(flush=True)\nsys.stdin.read()\nm[1]=1";
    let mut writer = Command::new("python3")
        .args(["-c", script])
        .current_dir(disks.path("from/data"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    BufReader::new(writer.stdout.take().unwrap())
        .read_line(&mut String::new())
        .unwrap();
    let kind = i128::from(rustix::fs::statfs(disks.path("from")).unwrap().f_type);
    let skips = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010].contains(&kind);
    assert!(disks.copy(usize::MAX, |sender| {
        let deadline = Instant::now() + Duration::from_secs(120);
        while sender.pass(false, &mut drop)?.read > 0 && skips {
            assert!(Instant::now() < deadline, "unchanged files are still read");
            std::thread::sleep(Duration::from_millis(250));
        }
        assert!(writer.wait()?.success());
        let file = File::options()
            .write(true)
            .open(disks.path("from/data/backdated"))?;
        let before = file.metadata()?.modified()?;
        file.write_all_at(b"new", 0)?;
        file.set_modified(before)?;
        assert_eq!(
            sender.pass(true, &mut drop)?.read,
            if skips { 2000 } else { 3000 }
        );
        Ok(())
    }));
    assert_eq!(disks.tree("to/data"), disks.tree("from/data"));
}

#[test]
fn the_receiver_writes_through_no_link_even_if_the_sender_asks_for_it() {
    let disks = Disks::new();
    let outside = disks.tree("outside");
    let ((near, far), to) = (UnixStream::pair().unwrap(), disks.path("to"));
    let receiver = std::thread::spawn(move || receive(far, &to));
    let mut sender = Sender::connect(near, &disks.path("from"), &["data"]).unwrap();
    symlink(disks.path("outside"), disks.path("to/data")).unwrap();
    fs::write(disks.path("from/data/secret"), "overwritten").unwrap();
    assert!(sender.pass(true, &mut drop).is_err());
    assert!(matches!(
        receiver.join().unwrap(),
        Err(CopyError::Protocol(_))
    ));
    assert_eq!(disks.tree("outside"), outside);
}
