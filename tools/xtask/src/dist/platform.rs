//! The architecture of a build, and the tools that compile and run its programs.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::{dev_tools, setup, shell};

const ARM64: &str = "aarch64-unknown-linux-gnu";
const CROSS_COMPILER: &str = "aarch64-linux-gnu-gcc";
/// Where Debian's cross toolchain keeps the C library.
pub(super) const CROSS_PREFIX: &str = "/usr/aarch64-linux-gnu";
const EMULATOR: &str = "qemu-execve-aarch64";

/// What the binary is built for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Platform {
    Host,
    /// On a host of another architecture.
    CrossArm64,
}

impl Platform {
    pub(super) fn arm64() -> Self {
        match cfg!(target_arch = "aarch64") {
            true => Self::Host,
            false => Self::CrossArm64,
        }
    }

    /// Cargo's `--target`, if it needs one.
    pub(super) fn target(self) -> Option<&'static str> {
        (self == Self::CrossArm64).then_some(ARM64)
    }

    /// As in the name of the tarball.
    pub(super) fn architecture(self) -> &'static str {
        match self {
            Self::Host => std::env::consts::ARCH,
            Self::CrossArm64 => "aarch64",
        }
    }

    /// Checks for the cross toolchain, and makes a `cargo build` use it.
    pub(super) fn configure(self, root: &Path, build: &mut Command) -> Result<()> {
        let Some(target) = self.target() else {
            return Ok(());
        };
        ensure!(
            shell::has(CROSS_COMPILER),
            "{CROSS_COMPILER} is not on PATH (Debian: apt-get install gcc-aarch64-linux-gnu \
             libc6-dev-arm64-cross)"
        );
        setup::ensure_target(root, target)?;
        build.args(["--target", target]);
        build.env(
            "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER",
            CROSS_COMPILER,
        );
        Ok(())
    }

    /// Returns the command that runs a program of this platform, with an empty environment.
    pub(super) fn command(self, root: &Path, program: &Path) -> Result<Command> {
        let mut command = Command::new(program);
        if self == Self::CrossArm64 {
            command = Command::new(dev_tools::locate(root, EMULATOR)?);
            command.args(["-L", CROSS_PREFIX]).arg(program);
        }
        command.env_clear();
        Ok(command)
    }

    /// Returns the command that runs a shell script, which can start programs of this platform.
    pub(super) fn script(self, root: &Path) -> Result<Command> {
        if self == Self::Host {
            return Ok(Command::new("sh"));
        }
        let mut unshare = Command::new("unshare");
        unshare.args([
            "--map-root-user",
            "--mount",
            "sh",
            "tools/packaging/emulate.sh",
        ]);
        unshare.arg(dev_tools::locate(root, EMULATOR)?);
        unshare.args([CROSS_PREFIX, "sh"]);
        Ok(unshare)
    }
}
