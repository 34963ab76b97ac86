//! Enforces a volume's size with an XFS file system in a preallocated loop file. All of it blocks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use kelson_model::quantity::Bytes;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs, major, minor};
use rustix::mount::{UnmountFlags, unmount};

use crate::driver::find_program;

const IMAGE: &str = "disk.xfs";
const MOUNT_POINT: &str = "mnt";
const PROGRAMS: [&str; 4] = ["mkfs.xfs", "xfs_growfs", "losetup", "mount"];

/// Whether this agent can create such volumes.
pub(crate) fn can_enforce_sizes() -> bool {
    rustix::process::geteuid().is_root()
        && PROGRAMS.iter().all(|it| find_program(it).is_some())
        && File::open("/dev/loop-control").is_ok()
}

fn run(program: &str, flags: &[&str], paths: &[&Path]) -> io::Result<()> {
    let path = find_program(program)
        .ok_or_else(|| io::Error::other(format!("{program} is not installed")))?;
    let output = Command::new(path).args(flags).args(paths).output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "{program}: {}",
            message.lines().next().unwrap_or("failed")
        ))),
    }
}

/// Extends a file without filling the disk in vain.
fn allocate(file: &File, size: Bytes) -> io::Result<()> {
    let (length, disk) = (file.metadata()?.len(), fstatvfs(file)?);
    let (more, free) = (
        size.0.saturating_sub(length),
        Bytes(disk.f_bavail.saturating_mul(disk.f_frsize)),
    );
    if more > free.0 {
        return Err(io::Error::other(format!(
            "the disk is too full for {}: it has {} free",
            size.humanize(),
            free.humanize()
        )));
    }
    if more > 0 {
        fallocate(file, FallocateFlags::empty(), length, more)
            .inspect_err(|_| drop(file.set_len(length)))?;
    }
    file.sync_all()
}

/// The loop file in a volume's directory.
pub(super) struct LoopDisk {
    image: PathBuf,
    pub(super) mount_point: PathBuf,
}

impl LoopDisk {
    pub(super) fn of(volume: &Path) -> Self {
        Self {
            image: volume.join(IMAGE),
            mount_point: volume.join(MOUNT_POINT),
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.image.exists()
    }

    /// Creates the file system unless it exists, mounts it, and grows it to `size`.
    pub(super) fn ensure(&self, size: Bytes) -> io::Result<()> {
        if self.image.try_exists()? {
            return self.mount().and_then(|()| self.grow(size));
        }
        super::make_directory(&self.mount_point)?;
        let staged = self.image.with_extension("new");
        let file = File::create(&staged)?;
        // Without -K, it would release the reserved space.
        let formatted =
            allocate(&file, size).and_then(|()| run("mkfs.xfs", &["-q", "-K"], &[&staged]));
        formatted.inspect_err(|_| drop(fs::remove_file(&staged)))?;
        file.sync_all()?;
        fs::rename(staged, &self.image)?;
        self.mount()
    }

    fn is_mounted(&self) -> io::Result<bool> {
        Ok(self.mount_point.metadata()?.dev() != self.mount_point.join("..").metadata()?.dev())
    }

    pub(super) fn mount(&self) -> io::Result<()> {
        static MOUNTING: Mutex<()> = Mutex::new(());
        let _turn = MOUNTING.lock();
        if self.is_mounted()? {
            return Ok(());
        }
        run(
            "mount",
            &["-t", "xfs", "-o", "loop"],
            &[&self.image, &self.mount_point],
        )
    }

    /// Each step can be repeated after a crash.
    fn grow(&self, size: Bytes) -> io::Result<()> {
        allocate(&File::options().write(true).open(&self.image)?, size)?;
        let number = self.mount_point.metadata()?.dev();
        let link = fs::read_link(format!(
            "/sys/dev/block/{}:{}",
            major(number),
            minor(number)
        ))?;
        run(
            "losetup",
            &["--set-capacity"],
            &[&Path::new("/dev").join(link.file_name().unwrap_or_default())],
        )?;
        run("xfs_growfs", &["-d"], &[&self.mount_point])
    }

    /// The loop device is released with the last user of the file system.
    pub(super) fn unmount(&self) -> io::Result<()> {
        if self.mount_point.exists() && self.is_mounted()? {
            unmount(&self.mount_point, UnmountFlags::DETACH)?;
        }
        Ok(())
    }
}
