//! Writes and commits a change in the user's repository, and touches nothing else in it.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use kelson_reconciler::source::{Edits, ManifestSource, WorkTree, open_repository};

use crate::{Cause, Error, Files, Repository, manifest_directory};

/// A repository with a working tree.
pub struct Checkout {
    /// The top of the working tree.
    pub root: PathBuf,
    /// The files on disk.
    pub working: Repository,
    /// The files of `HEAD`; none before the first commit.
    pub committed: Repository,
}

impl Checkout {
    /// Opens the repository that holds the current directory.
    pub fn open(directory: Option<&str>) -> Result<Self> {
        Self::open_in(Path::new("."), directory)
    }

    /// `directory` is the manifest directory, if it is known.
    pub fn open_in(repository: &Path, directory: Option<&str>) -> Result<Self> {
        let git = Arc::new(open_repository(repository, None)?);
        let working = Arc::new(WorkTree::open(repository, None)?);
        let head = git.resolve("HEAD").ok().map(|it| Arc::new(git.at(it)));
        let committed = head.map_or(Repository::empty().files(), |it| {
            it as Arc<dyn ManifestSource>
        });
        let directory = match directory {
            Some(path) if path.starts_with('/') || path.split('/').any(|it| it == "..") => {
                bail!(Error::new(
                    Cause::Request,
                    "--path must be relative to the repository root, without ..",
                    ""
                ))
            }
            Some(path) => path.to_owned(),
            None if committed.revision().is_none() => manifest_directory(&[&*working])?,
            None => manifest_directory(&[&*committed, &*working])?,
        };
        Ok(Self {
            root: working.root().canonicalize()?,
            working: Repository::new(working, &directory),
            committed: Repository::new(committed, &directory),
        })
    }

    /// The commit that is checked out.
    pub fn head(&self) -> Result<String> {
        let id = self.git(&["rev-parse", "HEAD"], b"")?;
        Ok(String::from_utf8_lossy(&id).trim().to_owned())
    }

    /// The branch that is checked out.
    pub fn branch(&self) -> Option<String> {
        let name = self
            .git(&["symbolic-ref", "-q", "--short", "HEAD"], b"")
            .ok()?;
        Some(String::from_utf8_lossy(&name).trim().to_owned())
    }

    /// Whether git would leave one of these paths out of `git add`.
    pub fn ignores_any<'a>(&self, paths: impl Iterator<Item = &'a String>) -> bool {
        let listed = self.git(&["check-ignore", "-z", "--stdin"], &terminated(paths));
        listed.is_ok_and(|it| !it.is_empty())
    }

    /// Whether a file exists, and `HEAD` lacks its content on disk or in the index.
    pub fn is_uncommitted(&self, path: &str) -> Result<bool> {
        let Some(working) = self.working.read(path)? else {
            return Ok(false);
        };
        let Some(committed) = self.committed.read(path)? else {
            return Ok(true);
        };
        if working != committed {
            // Git may have converted line endings at checkout; `hash-object` converts them back.
            let blob = self.git(&["hash-object", "--", path], b"")?;
            let in_head = format!("HEAD:{path}");
            if blob != self.git(&["rev-parse", in_head.as_str()], b"")? {
                return Ok(true);
            }
        }
        let staged = [
            "--literal-pathspecs",
            "diff",
            "--cached",
            "--name-only",
            "--",
            path,
        ];
        Ok(!self.git(&staged, b"")?.is_empty())
    }

    /// Writes and deletes files. After an error, all are as before.
    pub fn write(&self, edits: &Edits) -> Result<Edits> {
        let mut before = Edits::new();
        for path in edits.keys() {
            let mut above = Path::new(path).ancestors().map(|it| self.root.join(it));
            if let Some(link) = above.find(|it| it.is_symlink()) {
                bail!(Error::new(
                    Cause::Request,
                    format!("{} is a symbolic link", link.display()),
                    "the cluster does not follow links; use a directory"
                ));
            }
            before.insert(path.clone(), self.working.read(path)?);
        }
        self.put(edits).inspect_err(|_| drop(self.put(&before)))?;
        Ok(before)
    }

    fn put(&self, edits: &Edits) -> Result<()> {
        // Deletions first: a file may become a directory.
        for (path, _) in edits.iter().filter(|(_, it)| it.is_none()) {
            let file = self.root.join(path);
            if file.exists() {
                std::fs::remove_file(&file).with_context(|| format!("cannot delete {path}"))?;
            }
            let mut above = file.ancestors().skip(1).take_while(|it| *it != self.root);
            above.find(|it| std::fs::remove_dir(it).is_err());
        }
        for (path, bytes) in edits
            .iter()
            .filter_map(|(path, it)| Some((path, it.as_ref()?)))
        {
            let file = self.root.join(path);
            let made = std::fs::create_dir_all(file.parent().unwrap_or(&self.root));
            let written = made.and_then(|()| std::fs::write(&file, bytes));
            written.with_context(|| format!("cannot write {path}"))?;
        }
        Ok(())
    }

    /// Writes `edits`, and commits the paths of `own`. `None`: `HEAD` has them already. If git or
    /// a hook refuses, the files and the index are as before.
    pub fn commit(&self, edits: &Edits, own: &Edits, message: &str) -> Result<Option<String>> {
        let paths = Vec::from_iter(own.keys().map(String::as_str));
        let staged = self.git(
            &[
                &["--literal-pathspecs", "ls-files", "-sz", "--"],
                &paths[..],
            ]
            .concat(),
            b"",
        )?;
        let before = self.write(edits)?;
        self.stage_and_commit(own, &paths, message)
            .or_else(|error| {
                self.put(&before)?;
                self.git(
                    &["update-index", "--force-remove", "-z", "--stdin"],
                    &terminated(own.keys()),
                )?;
                self.git(&["update-index", "-z", "--index-info"], &staged)?;
                bail!(Error::new(
                    Cause::Request,
                    format!("cannot commit: {error}"),
                    "nothing was changed; --no-commit only writes the files"
                ))
            })
    }

    fn stage_and_commit(
        &self,
        own: &Edits,
        paths: &[&str],
        message: &str,
    ) -> Result<Option<String>> {
        // Unlike `git add`, this takes ignored files, such as *.lock, and missing ones.
        self.git(
            &[
                "update-index",
                "--add",
                "--remove",
                "--replace",
                "-z",
                "--stdin",
            ],
            &terminated(own.keys()),
        )?;
        let list = [
            "--literal-pathspecs",
            "diff",
            "--cached",
            "--name-only",
            "--no-renames",
            "-z",
            "--",
        ];
        let changed = self.git(&[&list, paths].concat(), b"")?;
        if changed.is_empty() {
            return Ok(None);
        }
        let mut commit = vec!["--literal-pathspecs"];
        if self.git(&["config", "user.email"], b"").is_err() {
            commit.extend([
                "-c",
                "user.name=kelson package",
                "-c",
                "user.email=kelson@localhost",
            ]);
        }
        commit.extend(["commit", "-q", "--only", "-m", message]);
        commit.extend(["--pathspec-from-file=-", "--pathspec-file-nul"]);
        self.git(&commit, &changed)?;
        self.head().map(Some)
    }

    fn git(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        // A file instead of a pipe, which could fill while git waits to write.
        let mut stdin = tempfile::tempfile()?;
        stdin.write_all(input)?;
        std::io::Seek::rewind(&mut stdin)?;
        let mut git = Command::new("git");
        git.current_dir(&self.root)
            .args(arguments)
            .stdin(Stdio::from(stdin));
        let output = git.output().context("cannot run git")?;
        if !output.status.success() {
            let stderr = OsStr::from_bytes(output.stderr.trim_ascii()).to_string_lossy();
            bail!("git failed ({}): {stderr}", output.status);
        }
        Ok(output.stdout)
    }
}

fn terminated<'a>(paths: impl Iterator<Item = &'a String>) -> Vec<u8> {
    paths.flat_map(|it| it.bytes().chain([0])).collect()
}

/// Writes a package into a directory, and returns the paths.
pub fn write_files(directory: &Path, files: &Files) -> Result<Vec<PathBuf>> {
    let write = |(path, bytes): (&String, &bytes::Bytes)| {
        let file = directory.join(path);
        let made = std::fs::create_dir_all(file.parent().unwrap_or(directory));
        let written = made.and_then(|()| std::fs::write(&file, bytes));
        written.with_context(|| format!("cannot write {}", file.display()))?;
        Ok(file)
    };
    files.iter().map(write).collect()
}
