//! Lists the manifests of a commit incrementally, reading only the trees that changed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use git2::{ObjectType, Odb, Oid, Repository, Tree};
use imbl::OrdSet;

use super::entries::{CommitTree, drop_harmless_links};
use super::error::SourceError;
use super::ignore::{FILE_NAME, IgnoreFile, IgnoreFileError, IgnoreStack};
use super::large_directories::LargeDirectories;
use super::limits::Limits;
use super::listing::{FileMode, Listing, TreeError, TreeErrorKind, TreeFile, display_name};
use super::object_id::BlobId;
use super::path::{directories_down_to, joined};
use super::selection::{is_candidate, is_skipped_directory, link_error};

const LINK: i32 = 0o120_000;
/// A gitlink: a submodule, or a nested repository that was added like a file.
const REPOSITORY: i32 = 0o160_000;
const DIRECTORY: i32 = 0o040_000;
const EXECUTABLE: i32 = 0o100_755;

/// The cache key of a directory's listing: its tree, its path and the applicable ignore files.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct DirectoryKey {
    tree: Oid,
    path: Arc<str>,
    ignores: Vec<BlobId>,
}

/// The listing of one directory, including its subdirectories.
#[derive(Debug)]
struct DirectoryListing {
    key: DirectoryKey,
    /// Sorted by path.
    files: Vec<TreeFile>,
    errors: Vec<TreeError>,
    /// Sorted by path.
    directories: Vec<Arc<DirectoryListing>>,
    /// The number of entries of any type, recursively.
    entries: usize,
    /// The number of subdirectories, recursively.
    descendants: usize,
    /// The total size of the manifests, recursively.
    bytes: u64,
    /// Whether any subdirectory has an error.
    has_errors_below: bool,
}

impl DirectoryListing {
    fn child(&self, path: &str) -> Option<&Arc<DirectoryListing>> {
        let at = self
            .directories
            .binary_search_by(|it| (*it.key.path).cmp(path));
        self.directories.get(at.ok()?)
    }

    fn has_errors(&self) -> bool {
        self.has_errors_below || !self.errors.is_empty()
    }
}

/// Caches directory listings and blob sizes, so that a listing reads only new objects.
///
/// *Guarantees.* Its size is proportional to the last listing: unused entries are evicted when it
/// reaches several times that.
#[derive(Debug, Default)]
pub(super) struct TreeCache {
    directories: HashMap<DirectoryKey, Arc<DirectoryListing>>,
    sizes: HashMap<Oid, u64>,
    last: Option<(DirectoryKey, Arc<Listing>)>,
    /// The directory that was listed last, and all manifests below it.
    root: Option<Arc<DirectoryListing>>,
    files: OrdSet<TreeFile>,
    pub(super) large: LargeDirectories,
    /// The number of trees read so far, for tests.
    pub(super) trees_read: u64,
}

/// Lists the manifests below one directory of a commit.
pub(super) fn list(
    repository: &Repository,
    cache: &mut TreeCache,
    limits: &Limits,
    top: &Tree<'_>,
    directory: &str,
) -> Result<Arc<Listing>, SourceError> {
    let odb = repository
        .odb()
        .map_err(SourceError::git("to open the object database"))?;
    let mut walk = Walk {
        repository,
        odb,
        limits,
        cache,
        entries: 0,
    };
    let mut stack = IgnoreStack::default();
    let mut start = top.clone();
    let mut errors = Vec::new();
    for path in directories_down_to(directory) {
        if !path.is_empty() {
            let name = path.rsplit('/').next().unwrap_or(path);
            start = walk.subtree(&start, name, path)?;
        }
        if path != directory {
            match walk.stack_of(&start, path, &stack, &mut errors)? {
                Some(with) => stack = with,
                None => {
                    return Ok(Arc::new(Listing::bounded(
                        directory,
                        (OrdSet::new(), 0),
                        errors,
                        limits,
                    )));
                }
            }
        }
    }
    let key = DirectoryKey {
        tree: start.id(),
        path: Arc::from(directory),
        ignores: stack.blob_ids(),
    };
    if let Some((last, listing)) = &walk.cache.last
        && *last == key
        && errors.is_empty()
        && walk.cache.root.as_ref().is_some_and(|it| !it.has_errors())
    {
        return Ok(Arc::clone(listing));
    }
    let root = walk.directory(&start, directory, &stack, 0)?;
    if root.entries > limits.entries {
        let cause = TreeErrorKind::TooManyEntries {
            limit: limits.entries,
        };
        errors.push(TreeError {
            path: Arc::from(directory),
            cause,
        });
    }
    drop(walk);
    let before = cache.root.replace(Arc::clone(&root));
    // If the manifest directory has changed, so have all paths.
    let before = before.filter(|before| before.key.path == root.key.path);
    if before.is_none() {
        cache.files.clear();
    }
    apply_diff(&mut cache.files, before.as_ref(), Some(&root));
    collect_errors(&root, &mut errors);
    drop_harmless_links(&CommitTree(repository, top), directory, limits, &mut errors);
    let files = (cache.files.clone(), root.bytes);
    let listing = Arc::new(Listing::bounded(directory, files, errors, limits));
    cache.sweep(&root, &listing);
    cache.last = Some((key, Arc::clone(&listing)));
    Ok(listing)
}

impl TreeCache {
    #[cfg(test)]
    pub(super) fn cache_sizes(&self) -> (usize, usize) {
        (self.directories.len(), self.sizes.len())
    }

    fn sweep(&mut self, root: &Arc<DirectoryListing>, listing: &Listing) {
        if self.directories.len() > 4 * root.descendants + 256 {
            self.directories.clear();
            let mut waiting = vec![root];
            while let Some(directory) = waiting.pop() {
                self.directories
                    .insert(directory.key.clone(), Arc::clone(directory));
                waiting.extend(&directory.directories);
            }
        }
        if self.sizes.len() > 4 * listing.files.len() + 256 {
            let oids = listing
                .files
                .iter()
                .filter_map(|file| Some((file.blob.oid().ok()?, file.size)));
            self.sizes = oids.collect();
        }
    }
}

struct Walk<'r, 'c> {
    repository: &'r Repository,
    odb: Odb<'r>,
    limits: &'c Limits,
    cache: &'c mut TreeCache,
    entries: usize,
}

impl<'r> Walk<'r, '_> {
    fn subtree(
        &mut self,
        tree: &Tree<'r>,
        name: &str,
        path: &str,
    ) -> Result<Tree<'r>, SourceError> {
        let found = tree
            .get_name(name)
            .filter(|entry| entry.filemode() == DIRECTORY)
            .map(|entry| entry.id());
        let id = found.ok_or_else(|| SourceError::NoManifestDirectory {
            path: path.to_owned(),
            location: "the commit".to_owned(),
        })?;
        self.tree(id, path)
    }

    fn tree(&mut self, id: Oid, path: &str) -> Result<Tree<'r>, SourceError> {
        self.cache.trees_read += 1;
        self.repository
            .find_tree(id)
            .map_err(SourceError::damaged(format!("the folder `{path}` ({id})")))
    }

    fn size(&mut self, id: Oid, path: &str) -> Result<u64, SourceError> {
        if let Some(size) = self.cache.sizes.get(&id) {
            return Ok(*size);
        }
        let header = self.odb.read_header(id);
        let (size, _) =
            header.map_err(SourceError::damaged(format!("the file `{path}` ({id})")))?;
        let size = size as u64;
        self.cache.sizes.insert(id, size);
        Ok(size)
    }

    /// Adds the directory's own ignore file, if any. Returns `None` if that is unusable.
    fn stack_of(
        &mut self,
        tree: &Tree<'r>,
        path: &str,
        above: &IgnoreStack,
        errors: &mut Vec<TreeError>,
    ) -> Result<Option<IgnoreStack>, SourceError> {
        let Some(entry) = tree.get_name(FILE_NAME) else {
            return Ok(Some(above.clone()));
        };
        let file = joined(path, FILE_NAME);
        let parsed = if entry.kind() != Some(ObjectType::Blob) || entry.filemode() == LINK {
            Err(IgnoreFileError::whole_file("it is not a file"))
        } else if self.size(entry.id(), &file)? > self.limits.ignore_bytes {
            Err(IgnoreFileError::whole_file("it is larger than 64 KiB"))
        } else {
            let object = self.odb.read(entry.id());
            let object = object.map_err(SourceError::damaged(format!("the file `{file}`")))?;
            IgnoreFile::parse(object.data())
        };
        match parsed {
            Ok(parsed) => {
                let blob = BlobId::from_oid(entry.id());
                Ok(Some(above.with(path, blob, Arc::new(parsed))))
            }
            Err(invalid) => {
                errors.push(TreeError {
                    path: Arc::from(file),
                    cause: invalid.cause(),
                });
                Ok(None)
            }
        }
    }

    fn directory(
        &mut self,
        tree: &Tree<'r>,
        path: &str,
        above: &IgnoreStack,
        depth: usize,
    ) -> Result<Arc<DirectoryListing>, SourceError> {
        let mut directory = DirectoryListing {
            key: DirectoryKey {
                tree: tree.id(),
                path: Arc::from(path),
                ignores: above.blob_ids(),
            },
            files: Vec::new(),
            errors: Vec::new(),
            directories: Vec::new(),
            entries: tree.len(),
            descendants: 0,
            bytes: 0,
            has_errors_below: false,
        };
        self.entries += tree.len();
        let Some(stack) = self.stack_of(tree, path, above, &mut directory.errors)? else {
            // The exclusions are unknown, so nothing in this directory is read.
            return Ok(Arc::new(directory));
        };
        let mut names = HashSet::new();
        for entry in tree {
            if self.entries > self.limits.entries {
                break;
            }
            let mode = entry.filemode();
            let skipped = match mode {
                DIRECTORY => is_skipped_directory(entry.name_bytes()),
                REPOSITORY => false,
                mode => !is_candidate(entry.name_bytes(), mode == LINK),
            };
            if skipped {
                continue;
            }
            let Ok(name) = std::str::from_utf8(entry.name_bytes()) else {
                let path = joined(path, &display_name(entry.name_bytes()));
                directory.errors.push(TreeError {
                    path: Arc::from(path),
                    cause: TreeErrorKind::NameNotUtf8,
                });
                continue;
            };
            let inner = joined(path, name);
            if stack.ignores(&inner, mode == DIRECTORY || mode == REPOSITORY) {
                continue;
            }
            let error = match mode {
                // Each path must resolve to the same single entry for every reader of the commit.
                _ if name.contains('/') || !names.insert(name.to_owned()) => {
                    Some(TreeErrorKind::MalformedName)
                }
                DIRECTORY if depth >= self.limits.depth => Some(TreeErrorKind::TooDeep {
                    limit: self.limits.depth,
                }),
                DIRECTORY => {
                    let child = self.child(entry.id(), &inner, &stack, depth + 1)?;
                    directory.entries = directory.entries.saturating_add(child.entries);
                    directory.descendants += child.descendants + 1;
                    directory.bytes = directory.bytes.saturating_add(child.bytes);
                    directory.has_errors_below |= child.has_errors();
                    directory.directories.push(child);
                    None
                }
                REPOSITORY => Some(TreeErrorKind::OtherRepository),
                LINK => link_error(&inner, &stack),
                mode => {
                    let size = self.size(entry.id(), &inner)?;
                    if size > self.limits.manifest_bytes {
                        Some(TreeErrorKind::TooLarge {
                            size,
                            limit: self.limits.manifest_bytes,
                        })
                    } else {
                        directory.bytes = directory.bytes.saturating_add(size);
                        directory.files.push(TreeFile {
                            path: Arc::from(inner.as_str()),
                            blob: BlobId::from_oid(entry.id()),
                            size,
                            mode: file_mode(mode),
                        });
                        None
                    }
                }
            };
            if let Some(cause) = error {
                directory.errors.push(TreeError {
                    path: Arc::from(inner),
                    cause,
                });
            }
        }
        directory.files.sort_unstable();
        directory
            .directories
            .sort_by(|a, b| a.key.path.cmp(&b.key.path));
        let directory = Arc::new(directory);
        if self.entries <= self.limits.entries {
            self.cache
                .directories
                .insert(directory.key.clone(), Arc::clone(&directory));
        }
        Ok(directory)
    }

    fn child(
        &mut self,
        id: Oid,
        path: &str,
        stack: &IgnoreStack,
        depth: usize,
    ) -> Result<Arc<DirectoryListing>, SourceError> {
        let key = DirectoryKey {
            tree: id,
            path: Arc::from(path),
            ignores: stack.blob_ids(),
        };
        if let Some(known) = self.cache.directories.get(&key) {
            let known = Arc::clone(known);
            self.entries = self.entries.saturating_add(known.entries);
            return Ok(known);
        }
        let tree = self.tree(id, path)?;
        self.directory(&tree, path, stack, depth)
    }
}

/// Converts a tree entry's mode.
pub(super) fn file_mode(mode: i32) -> FileMode {
    if mode == EXECUTABLE {
        FileMode::Executable
    } else {
        FileMode::Plain
    }
}

/// Describes a tree entry that is not a regular file.
pub(super) fn not_a_file(mode: i32) -> Option<&'static str> {
    match mode {
        DIRECTORY => Some("a folder"),
        LINK => Some("a symbolic link"),
        REPOSITORY => Some("another git repository"),
        _ => None,
    }
}

/// Updates `files` from one listing of a directory to another. It visits only subtrees that differ,
/// and recursion is bounded by the listing's depth limit.
fn apply_diff(
    files: &mut OrdSet<TreeFile>,
    from: Option<&Arc<DirectoryListing>>,
    to: Option<&Arc<DirectoryListing>>,
) {
    if from.zip(to).is_some_and(|(from, to)| Arc::ptr_eq(from, to)) {
        return;
    }
    let has = |side: Option<&Arc<DirectoryListing>>, file| {
        side.is_some_and(|directory| directory.files.binary_search(file).is_ok())
    };
    if let Some(from) = from {
        for file in from.files.iter().filter(|file| !has(to, file)) {
            files.remove(file);
        }
        for directory in &from.directories {
            let other = to.and_then(|to| to.child(&directory.key.path));
            apply_diff(files, Some(directory), other);
        }
    }
    if let Some(to) = to {
        files.extend(to.files.iter().filter(|file| !has(from, file)).cloned());
        for directory in &to.directories {
            if from.is_none_or(|from| from.child(&directory.key.path).is_none()) {
                apply_diff(files, None, Some(directory));
            }
        }
    }
}

fn collect_errors(directory: &DirectoryListing, errors: &mut Vec<TreeError>) {
    errors.extend_from_slice(&directory.errors);
    for directory in directory.directories.iter().filter(|it| it.has_errors()) {
        collect_errors(directory, errors);
    }
}
