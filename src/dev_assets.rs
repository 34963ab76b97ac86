//! What `init` and `import` prepare for `kelson dev`: a secret key and built images.
//!
//! They are outside the data directory, so that they survive `--reset` and fit any `--data-dir`.
//! They are also outside the work tree, which may be a build context. The link `.git/kelson` leads
//! to them, and moves with the repository.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use kelson_atomic_file::{Mode, replace};
use kelson_trust::{AgeKey, Keyring, KeyringFile, Secret};

use crate::dev_directory::state_home;
use crate::files;
use crate::processes::kernel::default_seal_file;

const MAX_FILE_BYTES: u64 = 64 << 10;

/// The assets of one repository, which need not exist yet.
pub(crate) struct DevAssets(PathBuf);

impl DevAssets {
    /// Locates them for a repository's root.
    pub(crate) fn of(repository: &Path) -> Self {
        let git = repository.join(".git");
        // In a submodule or a linked work tree, it is a file that names the directory.
        let text = files::read_bounded(&git, MAX_FILE_BYTES).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let linked = text
            .strip_prefix("gitdir:")
            .map(|it| repository.join(it.trim()));
        Self(linked.unwrap_or(git).join("kelson"))
    }

    /// Creates their directory, unless it exists.
    pub(crate) fn create(&self) -> Result<&Path> {
        let failed = || format!("cannot create {}", self.0.display());
        if !self.0.try_exists().with_context(failed)? {
            let all = state_home()?.join("kelson/projects");
            files::create_private_dir(&all)?;
            let own = tempfile::TempDir::with_prefix_in("", all)?;
            if self.0.is_symlink() {
                fs::remove_file(&self.0).with_context(failed)?;
            }
            std::os::unix::fs::symlink(own.path(), &self.0).with_context(failed)?;
            drop(own.keep());
        }
        Ok(&self.0)
    }

    /// The OCI layout of the built images.
    pub(crate) fn images(&self) -> PathBuf {
        self.0.join("images")
    }

    /// The development key; empty without one.
    pub(crate) fn keys(&self) -> Result<Keyring> {
        let file = self.0.join("key");
        let failed = || format!("cannot read the development key {}", file.display());
        if !file.try_exists().with_context(failed)? {
            return Ok(Keyring::default());
        }
        let text = String::from_utf8(files::read_bounded(&file, MAX_FILE_BYTES)?).ok();
        text.and_then(|it| Keyring::from_text(&Secret::new(it)))
            .with_context(failed)
    }

    /// The development key, which is generated if there is none.
    pub(crate) fn ensure_key(&self) -> Result<Keyring> {
        let mut keys = self.keys()?;
        if keys.recipient().is_none() {
            keys.add(AgeKey::generate());
            let file = self.create()?.join("key");
            replace(&file, keys.to_text().expose().as_bytes(), Mode::Private)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(keys)
    }

    /// Adds the key to the keyring of a stopped member. One that was dropped there stays dropped.
    pub(crate) fn install_key(&self, data_dir: &Path) -> Result<()> {
        let own = self.keys()?;
        if own.recipient().is_none() {
            return Ok(());
        }
        files::create_private_dir(data_dir)?;
        let seal = std::env::var_os("KELSON_SEAL").map(PathBuf::from);
        let file = KeyringFile::new(data_dir, seal.as_deref(), default_seal_file().as_deref())?;
        let mut keys = file.read()?;
        let before = keys.keys().len();
        keys.merge(own);
        if keys.keys().len() > before {
            file.save(&keys)?;
        }
        Ok(())
    }
}
