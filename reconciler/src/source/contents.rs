//! Reads the contents of a commit's files.

use bytes::Bytes;
use git2::{ErrorCode, ObjectType, Odb, Oid, Repository};
use kelson_model::id::Revision;

use super::commits::tree_of;
use super::error::{SourceError, commit_location};
use super::git::GitSource;
use super::listing::{Artifact, TreeFile, is_lfs_pointer};
use super::object_id::BlobId;
use super::path::normalised;
use super::tree::{file_mode, not_a_file};

impl GitSource {
    /// Reads a manifest from a listing, which has already checked its size.
    ///
    /// # Errors
    /// `NoSuchBlob`, `Damaged`, `Gone`.
    pub fn blob(&self, file: &TreeFile) -> Result<Bytes, SourceError> {
        let id = file.blob;
        let oid = id.oid().map_err(|_| SourceError::NoSuchBlob { id })?;
        self.read(|repository| content(repository, oid, &file.path))
    }

    /// Reads any file of a commit, by its path from the top of the repository.
    ///
    /// # Errors
    /// `BadPath`, `NoSuchPath`, `NotAFile`, `TooLarge`, `LfsPointer`, `NoSuchRevision`, `Damaged`,
    /// `Gone`.
    pub fn blob_at(&self, revision: &Revision, path: &str) -> Result<Artifact, SourceError> {
        let path = normalised(path)?;
        self.read_paths(|repository, directories| {
            if path.is_empty() {
                return Err(SourceError::NotAFile {
                    path: ".".to_owned(),
                    found: "a folder",
                });
            }
            let tree = tree_of(repository, revision)?;
            let (id, mode) = directories
                .entry(repository, &tree, &path)
                .map_err(|cause| match cause.code() {
                    ErrorCode::NotFound => SourceError::NoSuchPath {
                        path: path.clone(),
                        location: commit_location(revision),
                    },
                    _ => SourceError::damaged(format!("the path `{path}` of commit {revision}"))(
                        cause,
                    ),
                })?;
            if let Some(found) = not_a_file(mode) {
                return Err(SourceError::NotAFile {
                    path: path.clone(),
                    found,
                });
            }
            self.check_size(repository, id, &path)?;
            let bytes = content(repository, id, &path)?;
            if is_lfs_pointer(&bytes) {
                return Err(SourceError::LfsPointer { path: path.clone() });
            }
            let mode = file_mode(mode);
            Ok(Artifact {
                blob: BlobId::from_oid(id),
                mode,
                bytes,
            })
        })
    }

    /// The blob IDs of files in a commit, with `None` for each path that is not a regular file.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn blob_ids(
        &self,
        revision: &Revision,
        paths: &[&str],
    ) -> Result<Vec<Option<BlobId>>, SourceError> {
        self.read_paths(|repository, directories| {
            let tree = tree_of(repository, revision)?;
            let id_of = |path: &&str| {
                let path = normalised(path).ok().filter(|path| !path.is_empty())?;
                let (id, mode) = directories.entry(repository, &tree, &path).ok()?;
                not_a_file(mode).is_none().then(|| BlobId::from_oid(id))
            };
            Ok(paths.iter().map(id_of).collect())
        })
    }

    /// Checks a blob against the artifact size limit before it is read.
    fn check_size(&self, repository: &Repository, oid: Oid, name: &str) -> Result<(), SourceError> {
        let header = store(repository)?.read_header(oid);
        let (size, _) = header.map_err(|cause| unreadable(oid, name, cause))?;
        let (size, limit) = (size as u64, self.limits().artifact_bytes);
        if size > limit {
            return Err(SourceError::TooLarge {
                path: name.to_owned(),
                size,
                limit,
            });
        }
        Ok(())
    }
}

fn store(repository: &Repository) -> Result<Odb<'_>, SourceError> {
    let store = repository.odb();
    store.map_err(SourceError::git("to open the object database"))
}

fn content(repository: &Repository, oid: Oid, name: &str) -> Result<Bytes, SourceError> {
    let store = store(repository)?;
    let object = store.read(oid);
    let object = object.map_err(|cause| unreadable(oid, name, cause))?;
    if object.kind() != ObjectType::Blob {
        return Err(SourceError::NoSuchBlob {
            id: BlobId::from_oid(oid),
        });
    }
    Ok(Bytes::copy_from_slice(object.data()))
}

fn unreadable(oid: Oid, name: &str, cause: git2::Error) -> SourceError {
    match cause.code() {
        ErrorCode::NotFound => SourceError::NoSuchBlob {
            id: BlobId::from_oid(oid),
        },
        _ => SourceError::damaged(format!("the file `{name}` ({oid})"))(cause),
    }
}
