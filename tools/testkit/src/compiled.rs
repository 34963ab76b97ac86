//! The cache of compiled schedulers that the kernels of all tests share: compiling takes seconds of
//! both processors, and gives the same result for each.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::programs;

/// Makes the kernel of a data directory use the shared cache. One that has already compiled
/// something keeps its own.
///
/// # Errors
/// The folder cannot be written.
pub fn share(data_dir: &Path) -> Result<()> {
    let programs = programs::folder()?;
    let target = programs.parent().context("no target directory")?;
    // The tests of the sandbox keep theirs there too.
    share_in(data_dir, &target.join("tmp/compiled"))
}

/// The same for a `kelson` whose `XDG_CACHE_HOME` is this folder.
///
/// # Errors
/// The folder cannot be written.
pub fn share_as_cache(home: &Path) -> Result<()> {
    share(&home.join("kelson"))
}

fn share_in(data_dir: &Path, shared: &Path) -> Result<()> {
    let mut folders = DirBuilder::new();
    folders.recursive(true).mode(0o700);
    folders.create(data_dir)?;
    folders.create(shared)?;
    let own = data_dir.join("components");
    // The empty folder that `kernel init` has left is replaced; anything else stays.
    drop(fs::remove_dir(&own));
    match symlink(shared, &own) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(error).with_context(|| format!("cannot make {}", own.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_kernel_that_has_compiled_nothing_shares_and_one_that_has_keeps_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let place = |name: &str| folder.path().join(name);
        fs::create_dir_all(place("founded/components")).unwrap();
        fs::create_dir_all(place("old/components/compiled")).unwrap();
        for data_dir in ["new", "founded", "old", "new"] {
            share_in(&place(data_dir), &place("shared")).unwrap();
        }
        for data_dir in ["new", "founded"] {
            let own = place(data_dir).join("components");
            assert_eq!(fs::read_link(own).unwrap(), place("shared"));
        }
        assert!(fs::read_link(place("old/components")).is_err());
        assert!(place("old/components/compiled").is_dir());
    }
}
