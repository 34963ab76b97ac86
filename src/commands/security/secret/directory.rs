//! Reads and writes a working tree's `secrets` directory: secret files and their recipient lists.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use kelson_model::object::{Namespace, is_valid_name};
use kelson_model::secret::{
    KeysReport, MAX_FILE, SECRETS_DIRECTORY, SecretName, SecretStorage, key_id,
};
use kelson_reconciler_core::manifest::encode_like;

use crate::exit::Failure;
use crate::files;

/// The file that lists public keys, one on each line.
const RECIPIENTS: &str = "recipients";
const RECIPIENTS_HEADER: &str =
    "# The public keys for which secrets are encrypted, here and below.\n";

/// A `secrets` directory, which may not exist yet.
pub(super) struct SecretsDirectory(PathBuf);

impl SecretsDirectory {
    /// The nearest one from the current directory upwards; by default the one at the repository
    /// root.
    pub(super) fn nearest() -> Result<Self> {
        let here = std::env::current_dir()?;
        let is_root = |at: &&Path| at.join(SECRETS_DIRECTORY).is_dir() || at.join(".git").exists();
        let outside =
            || Failure::usage("not in a git repository; secrets are stored next to the manifests");
        let found = here
            .ancestors()
            .position(|at| is_root(&at))
            .ok_or_else(outside)?;
        let up: PathBuf = std::iter::repeat_n("..", found).collect();
        Ok(Self(up.join(SECRETS_DIRECTORY)))
    }

    /// The repository's other secrets directories, as listed by git. Each applies to the manifests
    /// next to and below it.
    pub(super) fn others(&self) -> Vec<Self> {
        let pattern = format!(":(top,glob)**/{SECRETS_DIRECTORY}/**");
        let mut git = Command::new("git");
        let listed = git.args(["ls-files", "-zco", "--exclude-standard", "--", &pattern]);
        let listed = listed.output().map(|it| it.stdout).unwrap_or_default();
        let directory_of = |file: &[u8]| {
            let above = Path::new(OsStr::from_bytes(file)).ancestors().skip(1);
            let outermost = above.filter(|it| it.ends_with(SECRETS_DIRECTORY)).last();
            outermost.map(Path::to_owned)
        };
        let directories: BTreeSet<PathBuf> = listed
            .split(|it| *it == 0)
            .filter_map(directory_of)
            .collect();
        let own = self.0.canonicalize().ok();
        let is_other = |it: &PathBuf| it.is_dir() && it.canonicalize().ok() != own;
        directories.into_iter().filter(is_other).map(Self).collect()
    }

    /// How a secret is stored, if it has a file here.
    pub(super) fn storage_of(&self, secret: &SecretName) -> Option<SecretStorage> {
        let mut all = SecretStorage::ALL.into_iter();
        all.find(|storage| self.path(secret, *storage).exists())
    }

    pub(super) fn path(&self, secret: &SecretName, storage: SecretStorage) -> PathBuf {
        self.0.join(format!("{secret}.{}", storage.extension()))
    }

    /// The error for a secret that has no file here.
    pub(super) fn not_found(&self, secret: &SecretName) -> Failure {
        let path = self.path(secret, SecretStorage::Encrypted);
        Failure::usage(format!("{} does not exist", path.display()))
            .with_hint("select its namespace with -n, or create it with `kelson secret encrypt`")
    }

    /// Returns how a secret is stored, and its file's content.
    pub(super) fn read(&self, secret: &SecretName) -> Result<(SecretStorage, Vec<u8>)> {
        let storage = self
            .storage_of(secret)
            .ok_or_else(|| self.not_found(secret))?;
        self.refuse_links(&self.path(secret, storage))?;
        let file = files::read_bounded(&self.path(secret, storage), MAX_FILE as u64)?;
        Ok((storage, file))
    }

    /// Writes a secret's file, removes any file of the other storage kind, and returns the path.
    pub(super) fn write(
        &self,
        secret: &SecretName,
        storage: SecretStorage,
        file: &str,
    ) -> Result<PathBuf> {
        let path = self.path(secret, storage);
        self.refuse_links(&path)?;
        std::fs::create_dir_all(self.0.join(secret.namespace.as_str()))?;
        files::replace(&path, file.as_bytes())?;
        let others = SecretStorage::ALL.map(|other| self.path(secret, other));
        for other in others.iter().filter(|it| **it != path && it.exists()) {
            std::fs::remove_file(other)?;
        }
        Ok(path)
    }

    /// With a symbolic link, a committer could have another directory's secret encrypted for their
    /// own recipients.
    fn refuse_links(&self, path: &Path) -> Result<(), Failure> {
        let mut within = path.ancestors().take_while(|it| it.starts_with(&self.0));
        match within.find(|it| it.is_symlink()) {
            Some(link) => Err(
                Failure::usage(format!("{} is a symbolic link", link.display())).with_hint(
                    "the cluster does not follow symbolic links; put the file itself there",
                ),
            ),
            None => Ok(()),
        }
    }

    /// All files, each as its relative directory and its name.
    fn files(&self) -> Result<Vec<(String, String)>> {
        let mut found = Vec::new();
        let mut waiting = Vec::from_iter(self.0.is_dir().then(String::new));
        while let Some(below) = waiting.pop() {
            let directory = self.0.join(&below);
            let entries = std::fs::read_dir(&directory);
            for entry in entries.with_context(|| format!("cannot read {}", directory.display()))? {
                let entry = entry?;
                let Ok(name) = entry.file_name().into_string() else {
                    continue;
                };
                match entry.file_type()?.is_dir() {
                    true => waiting.push(Path::new(&below).join(name).display().to_string()),
                    false => found.push((below.clone(), name)),
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// All encrypted secrets, sorted.
    pub(super) fn encrypted(&self) -> Result<Vec<SecretName>> {
        let ending = format!(".{}", SecretStorage::Encrypted.extension());
        let secret = |(below, name): (String, String)| {
            let name = name.strip_suffix(&ending).filter(|it| is_valid_name(it))?;
            let (namespace, name) = (below.parse().ok()?, name.to_owned());
            Some(SecretName { namespace, name })
        };
        Ok(self.files()?.into_iter().filter_map(secret).collect())
    }

    /// The paths of all recipient lists.
    pub(super) fn lists(&self) -> Result<Vec<PathBuf>> {
        let lists = self.files()?.into_iter().filter(|it| it.1 == RECIPIENTS);
        let path = |(below, name): (String, String)| self.0.join(below).join(name);
        Ok(lists.map(path).collect())
    }

    /// The recipient list for a namespace: the nearest from its directory upwards.
    pub(super) fn recipients(&self, namespace: &Namespace) -> Result<Option<Recipients>> {
        let directories = Path::new(namespace.as_str()).ancestors();
        let mut paths = directories.map(|directory| self.0.join(directory).join(RECIPIENTS));
        let path = paths.find(|path| path.exists());
        path.map(Recipients::read).transpose()
    }

    /// Creates the top-level recipient list with one key.
    pub(super) fn create_recipients(&self, key: &str) -> Result<Recipients> {
        let (path, text) = (
            self.0.join(RECIPIENTS),
            format!("{RECIPIENTS_HEADER}{key}\n"),
        );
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
    fn read(path: PathBuf) -> Result<Self> {
        let text = files::read_text(&path, MAX_FILE as u64)?;
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let (what, hint) = match line {
                _ if line.starts_with("AGE-SECRET-KEY-") => (
                    "this is a private key: do not commit it",
                    "replace it with the public key from `age-keygen -y FILE`",
                ),
                _ if line.is_empty() || line.starts_with('#') || line.starts_with("age1pq1") => {
                    continue;
                }
                _ => (
                    "expected a post-quantum age key, age1pq1…",
                    "create one with `age-keygen -pq` (age 1.3 or later)",
                ),
            };
            let failure = Failure::usage(format!("{}:{number}: {what}", path.display()));
            return Err(failure.with_hint(hint).into());
        }
        Ok(Self { path, text })
    }

    pub(super) fn keys(&self) -> Vec<String> {
        let lines = self.text.lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        keys.map(str::to_owned).collect()
    }

    /// This list with the cluster's older keys replaced by its newest, if the keys are known.
    pub(super) fn renewed(&self, cluster: Option<&KeysReport>) -> Self {
        let (path, mut text) = (self.path.clone(), self.text.clone());
        if let Some(cluster) = cluster {
            let is_cluster_key = |key: &String| {
                let id = key_id(key);
                cluster.items.iter().any(|it| it.key == id)
            };
            let older: BTreeSet<String> = self.keys().into_iter().filter(is_cluster_key).collect();
            for old in older {
                text = text.replace(&old, &cluster.recipient);
            }
        }
        Self { path, text }
    }

    /// Writes the [renewed](Self::renewed) list, and returns its path if it changed.
    pub(super) fn renew(path: PathBuf, cluster: Option<&KeysReport>) -> Result<Option<PathBuf>> {
        let before = Self::read(path)?;
        let Self { path, text } = before.renewed(cluster);
        if text == before.text {
            return Ok(None);
        }
        let original = files::read_bounded(&path, MAX_FILE as u64)?;
        files::replace(&path, &encode_like(&original, &text))?;
        Ok(Some(path))
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_tenants_files_cannot_break_the_listing_or_link_to_another_secret() {
        let top = tempfile::tempdir().unwrap();
        let [own, theirs] = ["own", "theirs"].map(|it| SecretsDirectory(top.path().join(it)));
        let (namespace, name) = ("shop".parse().unwrap(), "db".to_owned());
        let secret = SecretName { namespace, name };
        own.write(&secret, SecretStorage::Encrypted, "own").unwrap();
        std::fs::create_dir_all(theirs.0.join(OsStr::from_bytes(b"\xff"))).unwrap();
        std::os::unix::fs::symlink("../own/shop", theirs.0.join("shop")).unwrap();
        assert_eq!(theirs.encrypted().unwrap(), []);
        assert!(theirs.read(&secret).is_err());
        assert!(
            theirs
                .write(&secret, SecretStorage::Encrypted, "theirs")
                .is_err()
        );
        assert_eq!(own.read(&secret).unwrap().1, b"own");
    }

    #[test]
    fn a_recipient_list_may_have_a_byte_order_mark() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join(RECIPIENTS);
        for mark in [&b"\xef\xbb\xbf"[..], b"\xff\xfe"] {
            for text in ["age1pq1a\r\n", "# Ours.\r\nage1pq1a\r\n"] {
                std::fs::write(&path, encode_like(mark, text)).unwrap();
                assert_eq!(Recipients::read(path.clone()).unwrap().keys(), ["age1pq1a"]);
            }
        }
    }
}
