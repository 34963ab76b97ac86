//! Files in memory, for programs that want a secret as a file.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd;

use rustix::fs::{MemfdFlags, Mode, SealFlags, fchmod, fcntl_add_seals, memfd_create};

/// A file that is on no disk, has no name and cannot be changed; for its owner alone. It is gone
/// with the last process that has it open.
///
/// # Errors
/// The system makes none.
pub fn in_memory(content: &[u8]) -> std::io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut file = File::from(memfd_create("secret", flags)?);
    file.write_all(content)?;
    fchmod(&file, Mode::RUSR | Mode::WUSR)?;
    fcntl_add_seals(
        &file,
        SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK,
    )?;
    Ok(file)
}

/// Where other processes of this user open a file, for as long as this process holds it.
pub fn path_of_open(file: &impl AsRawFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}
