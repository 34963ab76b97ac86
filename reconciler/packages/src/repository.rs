//! A read-only view of a repository: a working tree or a commit.

use std::sync::Arc;

use bytes::Bytes;
use kelson_model::report::API_VERSION;
use kelson_reconciler::source::{EditedSource, Edits, ManifestSource, SourceError};
use kelson_reconciler_core::manifest::decode_lossy;

use crate::error::{Cause, Error, suggestion};
use crate::instance::{Instance, RECORD_FILE};

const USUAL_DIRECTORY: &str = "kelson";
/// Most entries that are listed below one directory.
const MAX_ENTRIES: usize = 200_000;

/// A repository, and the directory of its manifests.
#[derive(Clone)]
pub struct Repository {
    files: Arc<dyn ManifestSource>,
    directory: String,
}

/// The manifest directory of a source that names none. `views` are the last commit, if any, and
/// the working tree.
///
/// The first view with manifests decides, because a new `kelson/` would hide those at the root.
///
/// # Errors
/// A view cannot be read.
pub fn manifest_directory(views: &[&dyn ManifestSource]) -> Result<String, Error> {
    for view in views {
        let listing = view.files()?;
        let mut contents = listing.files.iter().filter_map(|it| view.read(it).ok());
        if !listing.directory.is_empty()
            || contents.any(|it| decode_lossy(&it).contains(API_VERSION))
        {
            return Ok(listing.directory.to_string());
        }
    }
    Ok(USUAL_DIRECTORY.to_owned())
}

/// `name` in a directory, which may be the root.
pub(crate) fn joined(directory: &str, name: &str) -> String {
    match directory {
        "" => name.to_owned(),
        _ => format!("{directory}/{name}"),
    }
}

impl Repository {
    /// `directory` is relative to the root, and need not exist yet.
    pub fn new(files: Arc<dyn ManifestSource>, directory: &str) -> Self {
        let parts = Vec::from_iter(directory.split('/').filter(|it| !matches!(*it, "" | ".")));
        Self {
            files,
            directory: parts.join("/"),
        }
    }

    /// A repository without files.
    pub fn empty() -> Self {
        let files = EditedSource::new(None, USUAL_DIRECTORY, Edits::new());
        Self::new(Arc::new(files), USUAL_DIRECTORY)
    }

    /// The manifest directory; empty for the root.
    pub fn directory(&self) -> &str {
        &self.directory
    }

    /// Its files, to validate or plan.
    pub fn files(&self) -> Arc<dyn ManifestSource> {
        self.edited(Edits::new()).files
    }

    /// The same repository after these edits.
    #[must_use]
    pub fn edited(&self, edits: Edits) -> Self {
        let files = EditedSource::new(Some(Arc::clone(&self.files)), &self.directory, edits);
        Self::new(Arc::new(files), &self.directory)
    }

    /// The directory of all instances.
    pub(crate) fn packages(&self) -> String {
        joined(&self.directory, "packages")
    }

    /// The content of a file; `None` if there is none.
    ///
    /// # Errors
    /// It cannot be read, or is not a regular file.
    pub fn read(&self, path: &str) -> Result<Option<Bytes>, Error> {
        match self.files.read_at(path) {
            Ok(file) => Ok(Some(file.bytes)),
            Err(SourceError::NoSuchPath { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The files below a directory, which may be missing.
    pub(crate) fn paths_below(&self, directory: &str) -> Result<Vec<String>, Error> {
        let paths = self.files().paths_below(directory, MAX_ENTRIES)?;
        paths.ok_or_else(|| {
            let message = format!("{directory} has more than {MAX_ENTRIES} files");
            Error::new(Cause::Unreadable, message, "")
        })
    }

    /// The names of the installed instances, in order.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn instance_names(&self) -> Result<Vec<String>, Error> {
        let (packages, ending) = (self.packages(), format!("/{RECORD_FILE}"));
        let name = |path: &String| {
            let name = path.get(packages.len() + 1..)?.strip_suffix(&ending)?;
            (!name.contains('/')).then(|| name.to_owned())
        };
        let mut names = Vec::from_iter(self.paths_below(&packages)?.iter().filter_map(name));
        names.sort();
        Ok(names)
    }

    /// An installed instance.
    ///
    /// # Errors
    /// There is none of this name, or its files cannot be read.
    pub fn instance(&self, name: &str) -> Result<Instance, Error> {
        let names = self.instance_names()?;
        if !names.iter().any(|it| it == name) {
            let message = format!("there is no instance \"{name}\" in {}", self.packages());
            let hint = match names.is_empty() {
                true => "install one with `kelson package install`, or pass --path".to_owned(),
                false => suggestion(name, names.iter().map(String::as_str)),
            };
            return Err(Error::new(Cause::NotFound, message, hint));
        }
        Instance::read(self, name)
    }

    /// All installed instances.
    ///
    /// # Errors
    /// The files of one cannot be read.
    pub fn instances(&self) -> Result<Vec<Instance>, Error> {
        let names = self.instance_names()?;
        names.iter().map(|it| Instance::read(self, it)).collect()
    }
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Repository")
            .field(&self.directory)
            .finish()
    }
}
