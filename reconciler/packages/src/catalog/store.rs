//! The files of a catalog, wherever they are.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kelson_reconciler::source::{CommitFiles, ManifestSource as _};
use tempfile::TempDir;

use crate::error::{Cause, Error};
use crate::package::Files;

static BUILT_IN: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/catalog.rs"));
/// The files of the built-in catalog that the binary lacks, with their digests.
pub(super) static OMITTED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/omitted.rs"));

/// Most files, and bytes, of one package.
const MAX_FILES: usize = 2_000;
const MAX_BYTES: u64 = 64 << 20;

/// Paths are relative to the catalog's root.
#[derive(Clone)]
pub(super) enum Store {
    Memory(Files),
    Directory(PathBuf),
    Commit {
        files: Arc<CommitFiles>,
        paths: Vec<String>,
        _mirror: Arc<TempDir>,
    },
}

impl Store {
    pub(super) fn built_in() -> Self {
        let files = BUILT_IN.iter();
        let files = files.map(|(path, bytes)| ((*path).to_owned(), Bytes::from_static(bytes)));
        Self::Memory(files.collect())
    }

    /// The names in a folder, or none if it is missing.
    pub(super) fn children(&self, folder: &str) -> BTreeSet<String> {
        let child = |path: &String| Some(below(path, folder)?.split('/').next()?.to_owned());
        match self {
            Self::Memory(files) => files.keys().filter_map(child).collect(),
            Self::Commit { paths, .. } => paths.iter().filter_map(child).collect(),
            Self::Directory(root) => {
                let entries = fs::read_dir(root.join(folder))
                    .into_iter()
                    .flatten()
                    .flatten();
                entries
                    .filter_map(|it| it.file_name().into_string().ok())
                    .collect()
            }
        }
    }

    /// The files of a package, by their paths below its folder.
    pub(super) fn files(&self, folder: &str) -> Result<Files, Error> {
        let own = |path: &str| {
            below(path, folder)
                .filter(|it| is_content(it))
                .map(str::to_owned)
        };
        let mut found = Collected::default();
        match self {
            Self::Memory(files) => {
                for (name, bytes) in files.iter().filter_map(|(path, it)| Some((own(path)?, it))) {
                    found.files.insert(name, bytes.clone());
                }
            }
            Self::Commit { files, paths, .. } => {
                for (name, path) in paths.iter().filter_map(|it| Some((own(it)?, it))) {
                    let bytes = files.read_at(path)?.bytes;
                    found.admit(bytes.len() as u64)?;
                    found.files.insert(name, bytes);
                }
            }
            Self::Directory(root) => found.walk(&root.join(folder), "")?,
        }
        Ok(found.files)
    }
}

#[derive(Default)]
struct Collected {
    files: Files,
    bytes: u64,
}

impl Collected {
    fn admit(&mut self, size: u64) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(size);
        if self.bytes > MAX_BYTES || self.files.len() >= MAX_FILES {
            let message = format!("a package has at most {MAX_FILES} files and 64 MiB");
            let hint = "fetch large files with `run.dependencies` or `run.artifacts`";
            return Err(Error::new(Cause::Invalid, message, hint));
        }
        Ok(())
    }

    fn walk(&mut self, directory: &Path, prefix: &str) -> Result<(), Error> {
        let unreadable = |path: &Path, why: &dyn std::fmt::Display| {
            let message = format!("cannot read {}: {why}", path.display());
            Error::new(Cause::Unreadable, message, "")
        };
        for entry in fs::read_dir(directory).map_err(|it| unreadable(directory, &it))? {
            let entry = entry.map_err(|it| unreadable(directory, &it))?;
            let (path, name) = (entry.path(), entry.file_name());
            let name = name
                .to_str()
                .ok_or_else(|| unreadable(&path, &"its name is not UTF-8"))?;
            let name = format!("{prefix}{name}");
            let metadata = entry.metadata().map_err(|it| unreadable(&path, &it))?;
            if !is_content(&name) {
                continue;
            } else if metadata.is_dir() {
                self.walk(&path, &format!("{name}/"))?;
            } else if metadata.is_file() {
                self.admit(metadata.len())?;
                let bytes = fs::read(&path).map_err(|it| unreadable(&path, &it))?;
                self.files.insert(name, bytes.into());
            } else {
                // A link could copy any file of this machine into a commit.
                return Err(unreadable(
                    &path,
                    &"a package has only files and folders, no links",
                ));
            }
        }
        Ok(())
    }
}

pub(super) fn below<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    match folder {
        "" => Some(path),
        _ => path.strip_prefix(folder)?.strip_prefix('/'),
    }
}

/// Leaves out what editors, git and Python add to a folder.
fn is_content(path: &str) -> bool {
    let is_own = |part: &str| part == ".kelsonignore" || !part.starts_with('.');
    path != ".kelsonignore" && path.split('/').all(|it| is_own(it) && it != "__pycache__")
}
