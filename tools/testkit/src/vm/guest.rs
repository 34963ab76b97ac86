//! A running guest, and the host's side of the protocol in `serve.sh`.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

use super::image::VmBuilder;
use crate::debian::Tree;
use crate::guardian::Guardian;

/// The variable that is set for every command in a guest.
pub(super) const IN_GUEST: &str = "KELSON_TEST_GUEST";

/// Debian's cloud kernel has NVMe and ext4 built in, so it boots without an initramfs.
const QEMU_ARGUMENTS: &str = "-accel tcg -nodefaults -nic none -display none -no-reboot \
    -drive file=disk,format=raw,if=none,id=disk,cache=unsafe -device nvme,drive=disk,serial=disk \
    -serial file:console -serial stdio";
/// Without `norandmaps`, QEMU translates a program again each time it starts.
const LINUX_ARGUMENTS: &str = "root=/dev/nvme0n1 rootwait rw rootflags=noinit_itable console=ttyS0 \
    quiet panic=-1 mitigations=off norandmaps no_timer_check init=/lib/systemd/systemd \
    systemd.unit=serve.service systemd.condition-needs-update=0 systemd.mask=tmp.mount";

/// Whether this process runs in a guest, so that a test can run its own binary there.
#[must_use]
pub fn is_guest() -> bool {
    std::env::var_os(IN_GUEST).is_some()
}

/// A guest. Dropping it stops it and deletes its disk.
#[derive(Debug)]
pub struct Vm {
    qemu: Child,
    serial: BufReader<UnixStream>,
    directory: TempDir,
    _guardian: Guardian,
}

impl Vm {
    /// Starts with systemd, dpkg, the usual shell tools and all modules of Debian's cloud kernel.
    pub fn builder() -> VmBuilder {
        VmBuilder::default()
    }

    pub(super) fn start(
        tools: &Tree,
        linux: &Path,
        directory: TempDir,
        machine: &str,
        timeout: Duration,
    ) -> Result<Self> {
        let guardian = Guardian::watch(directory.path(), directory.path())?;
        let (serial, remote) = UnixStream::pair()?;
        serial.set_read_timeout(Some(timeout))?;
        serial.set_write_timeout(Some(timeout))?;
        let path = |relative: &str| tools.root.join(relative);
        let qemu = tools
            .command("usr/bin/qemu-system-x86_64")
            .args(QEMU_ARGUMENTS.split(' '))
            .args(machine.split(' '))
            .args(["-L".into(), path("usr/share/qemu")])
            .args(["-L".into(), path("usr/share/seabios")])
            .args(["-append", LINUX_ARGUMENTS, "-kernel"])
            .arg(linux)
            .env("QEMU_MODULE_DIR", path("usr/lib/x86_64-linux-gnu/qemu"))
            // The guardian finds the process by this path.
            .env("TMPDIR", directory.path())
            .current_dir(&directory)
            .stdin(OwnedFd::from(remote.try_clone()?))
            .stdout(OwnedFd::from(remote))
            .stderr(File::create(directory.path().join("stderr"))?)
            .spawn()
            .context("cannot start QEMU")?;
        let mut vm = Self {
            qemu,
            serial: BufReader::new(serial),
            directory,
            _guardian: guardian,
        };
        let ready = vm.reply();
        ready.with_context(|| format!("the guest did not boot:\n{}", vm.console()))?;
        Ok(vm)
    }

    /// Runs a script with `sh -e` as root, and returns its stdout and stderr, interleaved.
    ///
    /// # Errors
    /// The script fails; the error has its status and output. Or it times out, after which the
    /// guest is unusable.
    pub fn run(&mut self, script: &str) -> Result<String> {
        let request = script.replace('\\', r"\\").replace('\n', r"\n");
        writeln!(self.serial.get_mut(), "{request}")?;
        let (status, output) = self
            .reply()
            .with_context(|| format!("`{script}` did not finish:\n{}", self.console()))?;
        ensure!(status == 0, "`{script}` exited with {status}:\n{output}");
        Ok(output)
    }

    fn reply(&mut self) -> Result<(u8, String)> {
        let mut head = String::new();
        self.serial.read_line(&mut head).context("no reply")?;
        let (status, length) = head.trim().split_once(' ').context("QEMU has exited")?;
        let mut output = vec![0; length.parse()?];
        self.serial.read_exact(&mut output)?;
        Ok((status.parse()?, String::from_utf8_lossy(&output).into()))
    }

    fn console(&self) -> String {
        let read = |name| fs::read(self.directory.path().join(name)).unwrap_or_default();
        String::from_utf8_lossy(&["console", "stderr"].map(read).concat()).into()
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        drop(self.qemu.kill());
        drop(self.qemu.wait());
    }
}
