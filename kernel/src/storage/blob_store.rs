//! The on-disk blob store. A blob is durable before its digest is returned.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kelson_model::id::{Digest, Digester};
use parking_lot::{Mutex, MutexGuard};

/// Largest blob, in bytes.
pub const MAX_BLOB: u64 = 64 << 20;

/// How much is read at a time.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Makes temporary file names unique.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// A shared handle to a directory of blobs.
#[derive(Debug, Clone)]
pub struct BlobStore {
    directory: PathBuf,
    access_times: Arc<Mutex<AccessTimes>>,
}

/// When each blob was last stored or read. The lock is held while a file is added or removed.
#[derive(Debug)]
struct AccessTimes {
    /// The assumed access time of blobs without an entry.
    since: Instant,
    last: BTreeMap<Digest, Instant>,
}

/// A blob could not be stored or found.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// There is none with this digest.
    #[error("blob {0} is not stored")]
    Missing(Digest),
    /// It is too large.
    #[error("a blob is limited to {MAX_BLOB} bytes")]
    TooLarge,
    /// An I/O operation failed.
    #[error("the blob store at {path} failed: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file does not match its digest.
    #[error("blob {0} is damaged on disk")]
    Damaged(Digest),
    /// The blob is recorded, but no other member currently provides it.
    #[error("blob {digest} is missing here, and no other member provided it: {last}")]
    Unavailable {
        /// The blob's digest.
        digest: Digest,
        /// The last error.
        last: String,
    },
}

impl BlobStore {
    /// Opens the store, creating its directory if needed.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(directory: &Path) -> Result<Self, BlobError> {
        fs::create_dir_all(directory).map_err(|source| BlobError::Io {
            path: directory.to_owned(),
            source,
        })?;
        Ok(Self {
            directory: directory.to_owned(),
            access_times: Arc::new(Mutex::new(AccessTimes {
                since: Instant::now(),
                last: BTreeMap::new(),
            })),
        })
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(digest.hex())
    }

    /// The path of a partial download.
    fn partial_path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(format!(".{}.part", digest.hex()))
    }

    fn access_times(&self) -> MutexGuard<'_, AccessTimes> {
        self.access_times.lock()
    }

    fn failed(path: &Path) -> impl FnOnce(io::Error) -> BlobError + use<> {
        let path = path.to_owned();
        move |source| BlobError::Io { path, source }
    }

    /// Whether a blob is stored.
    pub fn has(&self, digest: &Digest) -> bool {
        self.path(digest).is_file()
    }

    /// Marks a stored blob as used, which defers its garbage collection.
    fn touch(&self, digest: &Digest) {
        let mut access_times = self.access_times();
        if self.has(digest) {
            access_times.last.insert(digest.clone(), Instant::now());
        }
    }

    /// Stores a blob durably. Storing it again is cheap and repairs a corrupt copy.
    ///
    /// # Errors
    /// The blob is too large or cannot be written.
    pub fn put(&self, content: &[u8]) -> Result<Digest, BlobError> {
        if u64::try_from(content.len()).is_ok_and(|size| size > MAX_BLOB) {
            return Err(BlobError::TooLarge);
        }
        let digest = Digest::of(content);
        if self.read(&digest).is_ok() {
            return Ok(digest);
        }
        // Concurrent writers of the same content need separate files.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!(".{}.{}.{number}", digest.hex(), std::process::id());
        let temporary = self.directory.join(name);
        let write = || -> io::Result<File> {
            let mut file = File::create(&temporary)?;
            file.write_all(content)?;
            Ok(file)
        };
        let written = write().map_err(Self::failed(&temporary));
        let committed = written.and_then(|file| self.commit(&file, &temporary, &digest));
        committed.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        Ok(digest)
    }

    /// Syncs a temporary file and renames it into place.
    fn commit(&self, file: &File, temporary: &Path, digest: &Digest) -> Result<(), BlobError> {
        let path = self.path(digest);
        let commit = || -> io::Result<()> {
            file.sync_all()?;
            let mut access_times = self.access_times();
            fs::rename(temporary, &path)?;
            access_times.last.insert(digest.clone(), Instant::now());
            drop(access_times);
            File::open(&self.directory)?.sync_all()
        };
        commit().map_err(Self::failed(&path))
    }

    /// Starts or resumes a download.
    ///
    /// # Errors
    /// The partial file cannot be opened.
    pub(crate) fn resume(&self, digest: &Digest) -> Result<PartialBlob, BlobError> {
        let path = self.partial_path(digest);
        let open = || -> io::Result<(File, u64)> {
            let mut options = File::options();
            let mut file = options
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(&path)?;
            let length = file.seek(SeekFrom::End(0))?;
            Ok((file, length))
        };
        let (file, length) = open().map_err(Self::failed(&path))?;
        Ok(PartialBlob {
            blobs: self.clone(),
            digest: digest.clone(),
            path,
            file,
            length,
        })
    }

    /// The digests of all stored blobs.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self) -> Result<Vec<Digest>, BlobError> {
        let mut digests = Vec::new();
        for entry in fs::read_dir(&self.directory).map_err(Self::failed(&self.directory))? {
            let name = entry.map_err(Self::failed(&self.directory))?.file_name();
            // The names of temporary files do not parse as digests.
            let digest = name.to_str().map(|hex| format!("sha256:{hex}").parse());
            digests.extend(digest.into_iter().filter_map(Result::ok));
        }
        Ok(digests)
    }

    /// Deletes unwanted blobs and partial files that have been idle for `grace`. Returns the number
    /// of deleted blobs.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub(crate) fn sweep(
        &self,
        grace: Duration,
        is_wanted: impl Fn(&Digest) -> bool,
    ) -> Result<usize, BlobError> {
        let now = Instant::now();
        let mut removed = 0;
        for digest in self.list()? {
            let access_times = self.access_times();
            let used = access_times
                .last
                .get(&digest)
                .copied()
                .unwrap_or(access_times.since);
            if now.saturating_duration_since(used) >= grace && !is_wanted(&digest) {
                let path = self.path(&digest);
                fs::remove_file(&path).map_err(Self::failed(&path))?;
                removed += 1;
            }
        }
        self.access_times()
            .last
            .retain(|_, used| now.saturating_duration_since(*used) < grace);
        for entry in fs::read_dir(&self.directory).map_err(Self::failed(&self.directory))? {
            let entry = entry.map_err(Self::failed(&self.directory))?;
            let age = entry.metadata().and_then(|data| data.modified());
            let age = age.ok().and_then(|written| written.elapsed().ok());
            let is_temporary = entry.file_name().to_string_lossy().starts_with('.');
            if is_temporary && age.is_some_and(|age| age >= grace) {
                // A writer that is still active starts over.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(removed)
    }

    /// Opens a blob and verifies its digest.
    ///
    /// # Errors
    /// The blob is missing, unreadable or corrupt.
    pub fn read(&self, digest: &Digest) -> Result<File, BlobError> {
        self.touch(digest);
        let path = self.path(digest);
        let mut file = File::open(&path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => BlobError::Missing(digest.clone()),
            _ => BlobError::Io {
                path: path.clone(),
                source,
            },
        })?;
        let found = digest_of(&mut file).map_err(Self::failed(&path))?;
        match found == *digest {
            true => Ok(file),
            false => Err(BlobError::Damaged(digest.clone())),
        }
    }

    /// The whole content of a blob, checked.
    ///
    /// # Errors
    /// See [`BlobStore::read`].
    pub fn get(&self, digest: &Digest) -> Result<Vec<u8>, BlobError> {
        let mut content = Vec::new();
        let mut file = self.read(digest)?;
        file.read_to_end(&mut content)
            .map_err(Self::failed(&self.path(digest)))?;
        Ok(content)
    }
}

/// Hashes a whole file and rewinds it.
fn digest_of(file: &mut File) -> io::Result<Digest> {
    file.rewind()?;
    let (mut digester, mut chunk) = (Digester::default(), vec![0; READ_BUFFER_BYTES]);
    loop {
        let count = file.read(&mut chunk)?;
        if count == 0 {
            file.rewind()?;
            return Ok(digester.finish());
        }
        digester.update(chunk.get(..count).unwrap_or_default());
    }
}

/// An incomplete download, which the next attempt resumes.
pub(crate) struct PartialBlob {
    blobs: BlobStore,
    digest: Digest,
    path: PathBuf,
    file: File,
    length: u64,
}

impl PartialBlob {
    /// The bytes received so far.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// The blob is too large or cannot be written.
    pub(crate) fn add(&mut self, chunk: &[u8]) -> Result<(), BlobError> {
        self.length += u64::try_from(chunk.len()).unwrap_or(MAX_BLOB);
        if self.length > MAX_BLOB {
            let _ = fs::remove_file(&self.path);
            return Err(BlobError::TooLarge);
        }
        let written = self.file.write_all(chunk);
        // On a full disk, the partial file would hold space that the log needs.
        let written = written.inspect_err(|_| drop(fs::remove_file(&self.path)));
        written.map_err(BlobStore::failed(&self.path))
    }

    /// Verifies and commits the download. A mismatch discards it.
    ///
    /// # Errors
    /// The digest does not match, or an I/O operation failed.
    pub(crate) fn finish(mut self) -> Result<(), BlobError> {
        let found = digest_of(&mut self.file).map_err(BlobStore::failed(&self.path))?;
        if found != self.digest {
            let _ = fs::remove_file(&self.path);
            return Err(BlobError::Damaged(self.digest));
        }
        self.blobs.commit(&self.file, &self.path, &self.digest)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_same_content_can_be_stored_concurrently() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(directory.path()).unwrap();
        let content = vec![7; 1 << 20];
        std::thread::scope(|scope| {
            let storing: Vec<_> = (0..8)
                .map(|_| scope.spawn(|| blobs.put(&content)))
                .collect();
            for one in storing {
                assert_eq!(one.join().unwrap().unwrap(), Digest::of(&content));
            }
        });
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_corrupt_blob_is_reported_and_never_served() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(directory.path()).unwrap();
        let digest = blobs.put(b"hello").unwrap();
        assert_eq!(blobs.get(&digest).unwrap(), b"hello");
        fs::write(directory.path().join(digest.hex()), b"jello").unwrap();
        assert!(matches!(blobs.get(&digest), Err(BlobError::Damaged(_))));
        assert!(matches!(
            blobs.get(&Digest::of(b"other")),
            Err(BlobError::Missing(_))
        ));
    }

    #[test]
    fn downloads_resume_and_only_complete_ones_are_stored() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(directory.path()).unwrap();
        let digest = Digest::of(b"hello");
        blobs.resume(&digest).unwrap().add(b"hel").unwrap();
        let mut again = blobs.resume(&digest).unwrap();
        assert_eq!((again.length(), blobs.has(&digest)), (3, false));
        again.add(b"lo").unwrap();
        again.finish().unwrap();
        assert_eq!(blobs.get(&digest).unwrap(), b"hello");
        let other = Digest::of(b"other");
        let mut wrong = blobs.resume(&other).unwrap();
        wrong.add(b"ohter").unwrap();
        assert!(matches!(wrong.finish(), Err(BlobError::Damaged(_))));
        assert_eq!(blobs.resume(&other).unwrap().length(), 0);
    }

    #[test]
    fn unwanted_blobs_are_deleted_after_the_grace_period() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(directory.path()).unwrap();
        let (wanted, unwanted) = (blobs.put(b"a").unwrap(), blobs.put(b"b").unwrap());
        let is_wanted = |digest: &Digest| *digest == wanted;
        let hour = Duration::from_secs(3600);
        assert_eq!(blobs.sweep(hour, is_wanted).unwrap(), 0);
        blobs.resume(&Digest::of(b"never whole")).unwrap();
        assert_eq!(blobs.sweep(Duration::ZERO, is_wanted).unwrap(), 1);
        assert_eq!((blobs.has(&wanted), blobs.has(&unwanted)), (true, false));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
