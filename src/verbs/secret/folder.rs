//! The folder of secrets in a working tree: their files, and for whom they are encrypted.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use kelson_model::object::{Namespace, is_valid_name};
use kelson_model::secret::{FOLDER, Kept, KeysReport, MAX_FILE, SecretName, key_id};

use crate::exit::Failure;
use crate::files;

/// The file that lists public keys, one on each line.
const RECIPIENTS: &str = "recipients";
const HEAD: &str = "# The public keys for which secrets are encrypted, here and below.\n";

/// A folder `secrets`, which need not be there yet.
pub(super) struct Folder(PathBuf);

impl Folder {
    /// The nearest one from the current folder upwards; else that at the top of the repository.
    pub(super) fn here() -> Result<Self> {
        let here = std::env::current_dir()?;
        let is_it = |at: &&Path| at.join(FOLDER).is_dir() || at.join(".git").exists();
        let outside = || Failure::usage("this is no repository; secrets stand beside manifests");
        let found = here
            .ancestors()
            .position(|at| is_it(&at))
            .ok_or_else(outside)?;
        let up: PathBuf = std::iter::repeat_n("..", found).collect();
        Ok(Self(up.join(FOLDER)))
    }

    pub(super) fn path(&self, secret: &SecretName, kept: Kept) -> PathBuf {
        self.0.join(format!("{secret}.{}", kept.extension()))
    }

    /// Where its value is, and its file.
    pub(super) fn read(&self, secret: &SecretName) -> Result<(Kept, Vec<u8>)> {
        let mut there = Kept::ALL.into_iter();
        let kept = there.find(|kept| self.path(secret, *kept).exists());
        let kept = kept.ok_or_else(|| {
            let path = self.path(secret, Kept::Encrypted);
            Failure::usage(format!("there is no {}", path.display()))
                .with_hint("name its namespace with -n; `kelson secret encrypt` makes a new one")
        })?;
        let file = files::read_bounded(&self.path(secret, kept), MAX_FILE as u64)?;
        Ok((kept, file))
    }

    /// Writes the one file of a secret; gives its path.
    pub(super) fn write(&self, secret: &SecretName, kept: Kept, file: &str) -> Result<PathBuf> {
        let path = self.path(secret, kept);
        std::fs::create_dir_all(self.0.join(secret.namespace.as_str()))?;
        files::replace(&path, file.as_bytes())?;
        let others = Kept::ALL.map(|other| self.path(secret, other));
        for other in others.iter().filter(|it| **it != path && it.exists()) {
            std::fs::remove_file(other)?;
        }
        Ok(path)
    }

    /// All that are encrypted, in order.
    pub(super) fn encrypted(&self) -> Result<Vec<SecretName>> {
        let (mut found, mut waiting) = (Vec::new(), vec![String::new()]);
        let ending = format!(".{}", Kept::Encrypted.extension());
        while let Some(below) = waiting.pop() {
            let folder = self.0.join(&below);
            let entries = std::fs::read_dir(&folder);
            for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if entry.file_type()?.is_dir() {
                    waiting.push(Path::new(&below).join(name).display().to_string());
                } else if let Some(name) = name.strip_suffix(&ending).filter(|it| is_valid_name(it))
                    && let Ok(namespace) = below.parse()
                {
                    let name = name.to_owned();
                    found.push(SecretName { namespace, name });
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// The list of recipients that counts for a namespace: the nearest from its folder upwards.
    pub(super) fn recipients(&self, namespace: &Namespace) -> Result<Option<Recipients>> {
        let folders = Path::new(namespace.as_str()).ancestors();
        let mut paths = folders.map(|folder| self.0.join(folder).join(RECIPIENTS));
        let Some(path) = paths.find(|path| path.exists()) else {
            return Ok(None);
        };
        let text = files::read_bounded(&path, MAX_FILE as u64)?;
        let text = String::from_utf8_lossy(&text).into_owned();
        Ok(Some(Recipients { path, text }))
    }

    /// Begins the list for all namespaces with one key.
    pub(super) fn begin_recipients(&self, key: &str) -> Result<Recipients> {
        let (path, text) = (self.0.join(RECIPIENTS), format!("{HEAD}{key}\n"));
        std::fs::create_dir_all(&self.0)?;
        files::replace(&path, text.as_bytes())?;
        Ok(Recipients { path, text })
    }
}

/// One list of public keys.
pub(super) struct Recipients {
    pub(super) path: PathBuf,
    text: String,
}

impl Recipients {
    pub(super) fn keys(&self) -> Vec<String> {
        let lines = self.text.lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        keys.map(str::to_owned).collect()
    }

    /// Puts the newest key of a cluster in the place of its others.
    pub(super) fn renew(&mut self, cluster: &KeysReport) -> Result<()> {
        let is_its = |key: &String| cluster.items.iter().any(|it| it.key == key_id(key));
        let replace = |text: String, old: String| text.replace(&old, &cluster.recipient);
        let older = self.keys().into_iter().filter(is_its);
        let text = older.fold(self.text.clone(), replace);
        if text != self.text {
            files::replace(&self.path, text.as_bytes())?;
            self.text = text;
        }
        Ok(())
    }
}
