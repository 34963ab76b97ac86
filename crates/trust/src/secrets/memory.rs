//! Files in memory, for programs that want a secret as a file.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd;

use rustix::fs::{MemfdFlags, Mode, SealFlags, fchmod, fcntl_add_seals, memfd_create};

/// Creates a sealed, owner-only memfd, which disappears when its last descriptor closes.
///
/// # Errors
/// The memfd cannot be created.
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

/// The `/proc` path at which this user's other processes can open a file while this process holds
/// it.
pub fn path_of_open(file: &impl AsRawFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}
