//! Builds a guest's disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::guest::{IN_GUEST, Vm};
use crate::debian::{Tree, cache, run};

const HOST_PACKAGES: [&str; 2] = ["qemu-system-x86", "e2fsprogs"];
const GUEST_PACKAGES: &str = "linux-image-cloud-amd64 systemd kmod base-files base-passwd bash \
    coreutils dash diffutils dpkg findutils grep init-system-helpers libc-bin mawk procps sed \
    util-linux";

/// The content of a virtual machine that has not booted yet.
#[derive(Debug, Default)]
#[must_use]
pub struct VmBuilder {
    packages: Vec<String>,
    files: Vec<(PathBuf, PathBuf)>,
    size: Option<(u8, u8)>,
    counts_instructions: bool,
    timeout: Option<Duration>,
}

impl VmBuilder {
    /// Adds Debian packages and their dependencies, without running their maintainer scripts.
    pub fn packages(mut self, names: &[&str]) -> Self {
        self.packages.extend(names.iter().map(|&it| it.to_owned()));
        self
    }

    /// Copies a file or directory of the host to an absolute path in the guest, outside `/run`.
    pub fn file(mut self, host: impl Into<PathBuf>, guest: impl Into<PathBuf>) -> Self {
        self.files.push((host.into(), guest.into()));
        self
    }

    /// Sets the CPUs and the memory. The default is one CPU and 2 GiB.
    pub fn size(mut self, cpus: u8, gibibytes: u8) -> Self {
        self.size = Some((cpus, gibibytes));
        self
    }

    /// Advances the clock of a busy guest by a nanosecond per instruction. Its programs then keep
    /// their own timeouts however slow the emulation is. All its CPUs share one of the host's.
    pub fn count_instructions(mut self) -> Self {
        self.counts_instructions = true;
        self
    }

    /// Limits the boot and each command. The default is 15 minutes.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Boots from a fresh disk and waits until the guest accepts commands.
    ///
    /// # Errors
    /// A package or file is unavailable, or the guest does not boot.
    pub fn boot(self) -> Result<Vm> {
        let tools = Tree::of(&HOST_PACKAGES.into())?;
        let extra = self.packages.iter().map(String::as_str);
        let system = Tree::of(&GUEST_PACKAGES.split(' ').chain(extra).collect())?;

        let directory = tempfile::tempdir_in(cache()?)?;
        let root = directory.path().join("root");
        run(Command::new("cp").arg("-al").arg(&system.root).arg(&root))?;
        self.add_files(&root)?;
        let mut format = tools.command("usr/sbin/mke2fs");
        format.env("MKE2FS_CONFIG", tools.root.join("etc/mke2fs.conf"));
        format.args("-q -t ext4 -O ^has_journal -d root disk 16G".split(' '));
        run(format.current_dir(&directory)).context("cannot create the guest's disk")?;
        fs::remove_dir_all(root)?;
        let timeout = self.timeout.unwrap_or(Duration::from_mins(15));
        let (cpus, gibibytes) = self.size.unwrap_or((1, 2));
        let mut machine = format!("-smp {cpus} -m {gibibytes}G");
        if self.counts_instructions {
            machine += " -icount shift=0";
        }
        let linux = system.root.join("vmlinuz");
        Vm::start(&tools, &linux, directory, &machine, timeout)
    }

    fn add_files(&self, root: &Path) -> Result<()> {
        fs::write(root.join("serve.sh"), include_str!("serve.sh"))?;
        let unit = format!(
            "[Service]\nExecStart=sh /serve.sh\nEnvironment={IN_GUEST}=1 HOME=/root\n\
             OOMPolicy=continue\n"
        );
        fs::write(root.join("etc/systemd/system/serve.service"), unit)?;
        // Guest paths often mirror the host's, whose target directory may be under /tmp.
        fs::write(root.join("etc/tmpfiles.d/tmp.conf"), "")?;
        for (host, guest) in &self.files {
            let target = root.join(guest.strip_prefix("/").unwrap_or(guest));
            let parent = target.parent().unwrap_or(root);
            let resolved = parent.ancestors().find_map(|it| it.canonicalize().ok());
            ensure!(
                resolved.is_some_and(|it| it.starts_with(root)),
                "{} is behind an absolute symbolic link; use the link's target",
                guest.display()
            );
            fs::create_dir_all(parent)?;
            // An existing file is a hard link into the cache, and must not be written through.
            let mut copy = Command::new("cp");
            copy.args(["-RHT", "--preserve=mode", "--remove-destination"]);
            run(copy.arg(host).arg(&target))?;
        }
        Ok(())
    }
}
