//! Cached directory trees of unpacked Debian packages.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

const UNPACK: &str = include_str!("unpack.sh");

/// Packages with all their dependencies. Their maintainer scripts have not run.
#[derive(Debug)]
pub struct Tree {
    /// Its root directory.
    pub root: PathBuf,
}

impl Tree {
    /// Downloads and unpacks the packages, unless the cache has this selection.
    pub fn of(packages: &BTreeSet<&str>) -> Result<Self> {
        let cache = &cache()?;
        let mut key = DefaultHasher::new();
        (UNPACK, packages).hash(&mut key);
        let root = cache.join(format!("{:016x}", key.finish()));
        let lock = File::create(cache.join("lock"))?;
        lock.lock()?;
        if !root.is_dir() {
            let work = tempfile::tempdir_in(cache)?;
            let mut unpack = Command::new("bash");
            unpack.args(["-c", UNPACK, "unpack"]).arg(cache.join("apt"));
            run(unpack.args(packages).current_dir(&work)).with_context(|| {
                format!("cannot unpack {packages:?}; the host must be Debian on x86-64")
            })?;
            fs::rename(work.path().join("root"), &root)?;
        }
        Ok(Self { root })
    }

    /// A command that runs one of the tree's programs on the host, with the tree's libraries.
    pub fn command(&self, program: &str) -> Command {
        let libraries = self.root.join("usr/lib/x86_64-linux-gnu");
        let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
        command.arg("--library-path").arg(libraries);
        command.arg(self.root.join(program));
        command
    }
}

pub(crate) fn cache() -> Result<PathBuf> {
    let cache = crate::programs::folder()?.with_file_name("vm");
    fs::create_dir_all(&cache)?;
    Ok(cache.canonicalize()?)
}

/// Runs a command on the host; a failure carries its stderr.
pub fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {stderr}");
    Ok(())
}
