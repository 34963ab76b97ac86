//! Reads manifests from a directory on disk, for `kelson validate` and `kelson plan`.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use git2::{ObjectType, Oid, Repository};
use kelson_model::id::Revision;
use parking_lot::Mutex;

use super::entries::{Entries, Entry, drop_harmless_links, paths_below};
use super::error::SourceError;
use super::ignore::{FILE_NAME, IgnoreFile, IgnoreFileError, IgnoreStack};
use super::limits::Limits;
use super::listing::{
    Artifact, FileMode, Listing, ManifestSource, TreeError, TreeErrorKind, TreeFile, display_name,
    is_lfs_pointer,
};
use super::object_id::BlobId;
use super::path::{directories_down_to, joined, normalised};
use super::repository::discover;
use super::selection::{DEFAULT_DIRECTORY, is_candidate, is_skipped_directory, link_error};

/// Reads the working tree of a repository, or any directory.
///
/// *Guarantees.* It lists what a commit of all changes would: the same selection rules and limits
/// apply, links are not followed, and git-ignored files are excluded unless they are tracked.
/// [`ManifestSource::read`] returns the content at the latest listing, even if the file has changed
/// since.
///
/// *Caveats.* The content is that on disk, so blob IDs differ from the commit's if git converts
/// line endings.
pub struct WorkTree {
    root: PathBuf,
    repository: Option<Mutex<Repository>>,
    /// Such as a sparse index, which libgit2 would parse again for each path.
    has_unreadable_index: AtomicBool,
    subpath: Option<String>,
    limits: Limits,
    contents: Mutex<HashMap<BlobId, Bytes>>,
}

impl WorkTree {
    /// Opens the work tree that contains `path`, or `path` itself if there is no repository.
    /// `subpath` is the manifest directory, from the root.
    ///
    /// # Errors
    /// `BadPath`, `NotOwned`, `Unsupported`; `NotAFile` for a bare repository, which has no work
    /// tree; `NotADirectory` for a file outside a repository; `Io` if the directory does not exist.
    pub fn open(path: &Path, subpath: Option<&str>) -> Result<Self, SourceError> {
        Self::open_with(path, subpath, Limits::default())
    }

    /// Opens a work tree with other limits; see [`open`](Self::open).
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_with(
        path: &Path,
        subpath: Option<&str>,
        limits: Limits,
    ) -> Result<Self, SourceError> {
        let subpath = subpath.map(normalised).transpose()?;
        let (root, repository) = match discover(path) {
            Ok(repository) => match repository.workdir().map(Path::to_owned) {
                Some(root) => (root, Some(Mutex::new(repository))),
                None => {
                    let path = path.display().to_string();
                    return Err(SourceError::NotAFile {
                        path,
                        found: "a bare repository, without a work tree",
                    });
                }
            },
            Err(SourceError::NotFound { .. }) if path.is_file() => {
                return Err(SourceError::NotADirectory { path: path.into() });
            }
            Err(SourceError::NotFound { .. }) => {
                (path.canonicalize().map_err(SourceError::io(path))?, None)
            }
            Err(error) => return Err(error),
        };
        Ok(Self {
            root,
            repository,
            has_unreadable_index: AtomicBool::new(false),
            subpath,
            limits,
            contents: Mutex::default(),
        })
    }

    /// Returns the root that paths are relative to.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the manifest directory, from the root.
    pub(super) fn directory(&self) -> &str {
        match &self.subpath {
            Some(path) => path,
            None if is_directory(&self.root.join(DEFAULT_DIRECTORY)) => DEFAULT_DIRECTORY,
            None => "",
        }
    }

    /// Collects the ignore files from the root down to a directory. Returns `None` if one is
    /// unusable.
    pub(super) fn stack_down_to(
        &self,
        directory: &str,
        errors: &mut Vec<TreeError>,
    ) -> Option<IgnoreStack> {
        directories_down_to(directory).try_fold(IgnoreStack::default(), |stack, directory| {
            self.stack_of(directory, &stack, errors)
        })
    }

    fn stack_of(
        &self,
        directory: &str,
        above: &IgnoreStack,
        errors: &mut Vec<TreeError>,
    ) -> Option<IgnoreStack> {
        let path = joined(directory, FILE_NAME);
        let on_disk = self.root.join(&path);
        let parsed = match fs::symlink_metadata(&on_disk) {
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {
                return Some(above.clone());
            }
            Err(_) => Err(IgnoreFileError::whole_file("it cannot be read")),
            Ok(found) if !found.is_file() => Err(IgnoreFileError::whole_file("it is not a file")),
            Ok(found) if found.len() > self.limits.ignore_bytes => {
                Err(IgnoreFileError::whole_file("it is larger than 64 KiB"))
            }
            Ok(_) => match read_bounded(&on_disk, self.limits.ignore_bytes) {
                Ok(bytes) => IgnoreFile::parse(&bytes).map(|file| (blob_id(&bytes), file)),
                Err(_) => Err(IgnoreFileError::whole_file("it cannot be read")),
            },
        };
        match parsed {
            Ok((Some(blob), file)) => Some(above.with(directory, blob, Arc::new(file))),
            Ok((None, _)) => Some(above.clone()),
            Err(invalid) => {
                errors.push(TreeError {
                    path: Arc::from(path),
                    cause: invalid.cause(),
                });
                None
            }
        }
    }

    /// Lists the manifests below a directory, with their contents.
    fn list(
        &self,
        directory: String,
    ) -> Result<(Arc<Listing>, HashMap<BlobId, Bytes>), SourceError> {
        // Links are not followed at any level.
        if !directories_down_to(&directory).all(|it| is_directory(&self.root.join(it))) {
            let location = format!("`{}`", self.root.display());
            return Err(SourceError::NoManifestDirectory {
                path: directory,
                location,
            });
        }
        let mut walk = Walk {
            tree: self,
            files: Vec::new(),
            errors: Vec::new(),
            contents: HashMap::new(),
            entries: 0,
            total: 0,
        };
        let above = match directory.rsplit_once('/') {
            Some((above, _)) => self.stack_down_to(above, &mut walk.errors),
            None if directory.is_empty() => Some(IgnoreStack::default()),
            None => self.stack_down_to("", &mut walk.errors),
        };
        if let Some(above) = above {
            walk.visit_directory(&directory, &above, 0);
        }
        drop_harmless_links(self, &directory, &self.limits, &mut walk.errors);
        let files = (walk.files.into_iter().collect(), walk.total);
        let listing = Listing::bounded(&directory, files, walk.errors, &self.limits);
        Ok((Arc::new(listing), walk.contents))
    }

    /// Whether a path is git-ignored and untracked.
    fn is_git_ignored(&self, path: &str, is_directory: bool) -> bool {
        let Some(repository) = &self.repository else {
            return false;
        };
        let repository = repository.lock();
        let query = if is_directory {
            format!("{path}/")
        } else {
            path.to_owned()
        };
        // The index first: matching the ignore rules looks for their files in every parent.
        let index = match self.has_unreadable_index.load(Relaxed) {
            true => None,
            false => repository.index().ok(),
        };
        self.has_unreadable_index.store(index.is_none(), Relaxed);
        let tracked = index.is_some_and(|index| {
            let first = index.find_prefix(&query).ok().and_then(|at| index.get(at));
            first.is_some_and(|it| is_directory || it.path == path.as_bytes())
        });
        !tracked && repository.is_path_ignored(&query).unwrap_or(false)
    }
}

impl std::fmt::Debug for WorkTree {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("WorkTree")
            .field("top", &self.root)
            .field("subpath", &self.subpath)
            .finish()
    }
}

impl Entries for WorkTree {
    fn entry(&self, path: &str) -> Option<Entry> {
        let on_disk = self.root.join(path);
        let found = fs::symlink_metadata(&on_disk).ok()?;
        if self.is_git_ignored(path, found.is_dir()) {
            None
        } else if found.is_symlink() {
            let target = fs::read_link(on_disk).ok()?;
            Some(Entry::Link(display_name(target.as_os_str().as_bytes())))
        } else if found.is_dir() {
            (!on_disk.join(".git").exists()).then_some(Entry::Directory)
        } else {
            Some(Entry::File)
        }
    }

    fn children(&self, directory: &str) -> Result<Vec<(String, bool)>, SourceError> {
        let on_disk = self.root.join(directory);
        let mut children = Vec::new();
        for entry in fs::read_dir(&on_disk).map_err(SourceError::io(&on_disk))? {
            let entry = entry.map_err(SourceError::io(&on_disk))?;
            let path = joined(directory, &display_name(entry.file_name().as_bytes()));
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if entry.file_name() != ".git" && !self.is_git_ignored(&path, is_directory) {
                children.push((path, is_directory && !entry.path().join(".git").exists()));
            }
        }
        Ok(children)
    }
}

impl ManifestSource for WorkTree {
    fn revision(&self) -> Option<Revision> {
        None
    }

    fn files(&self) -> Result<Arc<Listing>, SourceError> {
        let (listing, contents) = self.list(self.directory().to_owned())?;
        *self.contents.lock() = contents;
        Ok(listing)
    }

    fn files_in(&self, directory: &str) -> Result<Arc<Listing>, SourceError> {
        let (listing, more) = self.list(normalised(directory)?)?;
        let mut contents = self.contents.lock();
        contents.extend(more);
        Ok(listing)
    }

    fn paths_below(
        &self,
        directory: &str,
        mut limit: usize,
    ) -> Result<Option<Vec<String>>, SourceError> {
        paths_below(self, &normalised(directory)?, &mut limit)
    }

    fn read(&self, file: &TreeFile) -> Result<Bytes, SourceError> {
        let contents = self.contents.lock();
        contents
            .get(&file.blob)
            .cloned()
            .ok_or(SourceError::NoSuchBlob { id: file.blob })
    }

    fn read_at(&self, path: &str) -> Result<Artifact, SourceError> {
        let path = normalised(path)?;
        let no_such = || SourceError::NoSuchPath {
            path: path.clone(),
            location: format!("`{}`", self.root.display()),
        };
        let mut on_disk = self.root.clone();
        let mut found = fs::symlink_metadata(&on_disk).map_err(SourceError::io(&on_disk))?;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            if !found.is_dir() {
                return Err(no_such());
            }
            on_disk.push(name);
            found = fs::symlink_metadata(&on_disk).map_err(|cause| match cause.kind() {
                std::io::ErrorKind::NotFound => no_such(),
                _ => SourceError::io(&on_disk)(cause),
            })?;
        }
        let kind = found.file_type();
        let what = match () {
            () if kind.is_file() => None,
            () if kind.is_dir() => Some("a folder"),
            () if kind.is_symlink() => Some("a symbolic link"),
            () => Some("a device, a socket or a pipe"),
        };
        if let Some(found) = what {
            return Err(SourceError::NotAFile { path, found });
        }
        let limit = self.limits.artifact_bytes;
        let bytes = read_bounded(&on_disk, limit).map_err(SourceError::io(&on_disk))?;
        let size = found.len().max(bytes.len() as u64);
        if size > limit {
            return Err(SourceError::TooLarge { path, size, limit });
        }
        if is_lfs_pointer(&bytes) {
            return Err(SourceError::LfsPointer { path });
        }
        let blob = blob_id(&bytes).ok_or_else(no_such)?;
        Ok(Artifact {
            blob,
            mode: mode_of(&found),
            bytes,
        })
    }
}

struct Walk<'a> {
    tree: &'a WorkTree,
    files: Vec<TreeFile>,
    errors: Vec<TreeError>,
    contents: HashMap<BlobId, Bytes>,
    entries: usize,
    total: u64,
}

impl Walk<'_> {
    fn report(&mut self, path: &str, cause: TreeErrorKind) {
        self.errors.push(TreeError {
            path: Arc::from(path),
            cause,
        });
    }

    fn unreadable(&mut self, path: &str, cause: &std::io::Error) {
        self.report(
            path,
            TreeErrorKind::Unreadable {
                reason: cause.to_string(),
            },
        );
    }

    fn visit_directory(&mut self, directory: &str, above: &IgnoreStack, depth: usize) {
        let Some(stack) = self.tree.stack_of(directory, above, &mut self.errors) else {
            // The exclusions are unknown, so nothing in this directory is read.
            return;
        };
        let entries = match fs::read_dir(self.tree.root.join(directory)) {
            Ok(entries) => entries,
            Err(cause) => return self.unreadable(directory, &cause),
        };
        for entry in entries {
            if self.is_full() {
                return;
            }
            self.entries += 1;
            if self.entries > self.tree.limits.entries {
                return self.report(
                    directory,
                    TreeErrorKind::TooManyEntries {
                        limit: self.tree.limits.entries,
                    },
                );
            }
            match entry.and_then(|entry| Ok((entry.file_name(), entry.file_type()?))) {
                Ok((name, kind)) => self.entry(directory, &name, kind, &stack, depth),
                // It was deleted after the directory was opened.
                Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
                Err(cause) => self.unreadable(directory, &cause),
            }
        }
    }

    /// Whether an overall limit is exceeded, so that further entries would be discarded.
    fn is_full(&self) -> bool {
        let limits = &self.tree.limits;
        self.entries > limits.entries
            || self.files.len() > limits.files
            || self.total > limits.total_bytes
    }

    fn entry(
        &mut self,
        directory: &str,
        name: &OsStr,
        kind: fs::FileType,
        stack: &IgnoreStack,
        depth: usize,
    ) {
        let skipped = if kind.is_dir() {
            is_skipped_directory(name.as_bytes())
        } else {
            !is_candidate(name.as_bytes(), kind.is_symlink())
        };
        if skipped {
            return;
        }
        let Some(name) = name.to_str() else {
            return self.report(
                &joined(directory, &display_name(name.as_bytes())),
                TreeErrorKind::NameNotUtf8,
            );
        };
        let path = joined(directory, name);
        if stack.ignores(&path, kind.is_dir()) || self.tree.is_git_ignored(&path, kind.is_dir()) {
            return;
        }
        if kind.is_symlink() {
            if let Some(cause) = link_error(&path, stack) {
                self.report(&path, cause);
            }
        } else if kind.is_file() {
            self.file(&path);
        } else if !kind.is_dir() {
            self.report(&path, TreeErrorKind::NotAFile);
        } else if self.tree.root.join(&path).join(".git").exists() {
            self.report(&path, TreeErrorKind::OtherRepository);
        } else if depth >= self.tree.limits.depth {
            self.report(
                &path,
                TreeErrorKind::TooDeep {
                    limit: self.tree.limits.depth,
                },
            );
        } else {
            self.visit_directory(&path, stack, depth + 1);
        }
    }

    fn file(&mut self, path: &str) {
        let on_disk = self.tree.root.join(path);
        let limit = self.tree.limits.manifest_bytes;
        let read = fs::symlink_metadata(&on_disk)
            .and_then(|found| Ok((mode_of(&found), found.len(), read_bounded(&on_disk, limit)?)));
        match read {
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
            Err(cause) => self.unreadable(path, &cause),
            Ok((mode, size, bytes)) => {
                let size = size.max(bytes.len() as u64);
                if size > limit {
                    return self.report(path, TreeErrorKind::TooLarge { size, limit });
                }
                if let Some(blob) = blob_id(&bytes) {
                    let size = bytes.len() as u64;
                    self.total = self.total.saturating_add(size);
                    self.contents.insert(blob, bytes);
                    self.files.push(TreeFile {
                        path: Arc::from(path),
                        blob,
                        size,
                        mode,
                    });
                }
            }
        }
    }
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

fn mode_of(found: &Metadata) -> FileMode {
    if found.permissions().mode() & 0o100 == 0 {
        FileMode::Plain
    } else {
        FileMode::Executable
    }
}

/// Reads at most one byte more than the limit.
fn read_bounded(path: &Path, limit: u64) -> std::io::Result<Bytes> {
    // `Take` has no size hint, so an empty vector would start with reads of a few bytes.
    let mut bytes = Vec::with_capacity(4096);
    File::open(path)?
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)?;
    bytes.shrink_to_fit();
    Ok(Bytes::from(bytes))
}

/// Computes the git blob ID of any content.
pub(super) fn blob_id(bytes: &[u8]) -> Option<BlobId> {
    Oid::hash_object(ObjectType::Blob, bytes)
        .ok()
        .map(BlobId::from_oid)
}
