//! Fetches blobs from the kernel by digest and caches them on disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use kelson_model::id::{Digest, Digester};
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::v1::{BlobChunk, BlobRequest};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::connection::retry_backoff;

/// Maximum size of a task's file, in bytes.
const MAX_BLOB: u64 = 256 << 20;
/// Maximum size of the cache. The oldest blobs are evicted first.
const MAX_CACHE_BYTES: u64 = 2 << 30;
/// The total time allowed for fetching a blob, not counting the wait for other blobs.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// A download that receives nothing for this long is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of concurrent downloads.
const MAX_CONCURRENT_FETCHES: usize = 8;

/// A blob could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobError {
    #[error("cannot fetch {digest} from the kernel: {message}")]
    Fetch {
        digest: Digest,
        code: Code,
        message: String,
    },
    #[error("{digest} could not be fetched within {} s: {last}", FETCH_TIMEOUT.as_secs())]
    TimedOut { digest: Digest, last: String },
    #[error("the content received for {0} does not match its digest")]
    Mismatch(Digest),
    #[error("{0} is larger than {MAX_BLOB} bytes")]
    TooLarge(Digest),
    #[error("the file cache: {0}")]
    Io(#[from] std::io::Error),
}

impl BlobError {
    /// Whether a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::Fetch { code, .. } => !matches!(
                code,
                Code::NotFound
                    | Code::InvalidArgument
                    | Code::DataLoss
                    | Code::Unimplemented
                    | Code::PermissionDenied
                    | Code::Unauthenticated
            ),
            Self::TimedOut { .. } | Self::Mismatch(_) | Self::TooLarge(_) | Self::Io(_) => false,
        }
    }
}

/// The agent's blob cache.
///
/// *Guarantees:* a digest has one download at a time, however many tasks wait for it; content is
/// verified against its digest; while the kernel is unreachable, the download is retried until a
/// timeout. *Caveats:* an evicted blob stays readable through files that are already open.
#[derive(Debug, Clone)]
pub(crate) struct BlobCache {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    channel: Channel,
    /// One lock per digest, which serializes its downloads.
    digest_locks: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    fetches: Semaphore,
    /// A counter for unique temporary file names.
    next: AtomicU64,
}

impl BlobCache {
    pub(crate) fn new(directory: PathBuf, channel: Channel) -> Self {
        remove_partial_downloads(&directory);
        Self {
            inner: Arc::new(Inner {
                directory,
                channel,
                digest_locks: Mutex::default(),
                fetches: Semaphore::new(MAX_CONCURRENT_FETCHES),
                next: AtomicU64::new(0),
            }),
        }
    }

    /// Returns the content from the cache or the kernel, verified in both cases.
    pub(crate) async fn get(&self, digest: &Digest) -> Result<File, BlobError> {
        let digest_lock = self.digest_lock(digest);
        // A caller that waited for the lock finds the blob in the cache.
        let _guard = digest_lock.lock().await;
        let mut backoff = retry_backoff();
        let mut last = "the download is incomplete".to_owned();
        let mut left = FETCH_TIMEOUT;
        loop {
            if let Some(file) = self.cached(digest).await {
                return Ok(file);
            }
            let permit = self.inner.fetches.acquire().await;
            // The wait for a permit does not count against the timeout.
            let begun = Instant::now();
            let fetched = timeout(left, self.fetch(digest)).await;
            drop(permit);
            match fetched {
                Ok(Err(error)) if error.is_transient() => {
                    tracing::info!(%error, "cannot fetch a blob; retrying");
                    last = error.to_string();
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                Ok(fetched) => return fetched,
                Err(_) => {
                    return Err(BlobError::TimedOut {
                        digest: digest.clone(),
                        last,
                    });
                }
            }
            left = left.saturating_sub(begun.elapsed());
        }
    }

    fn digest_lock(&self, digest: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut digest_locks = self.inner.digest_locks.lock();
        if let Some(digest_lock) = digest_locks.get(digest).and_then(Weak::upgrade) {
            return digest_lock;
        }
        digest_locks.retain(|_, digest_lock| digest_lock.strong_count() > 0);
        let digest_lock = Arc::default();
        digest_locks.insert(digest.clone(), Arc::downgrade(&digest_lock));
        digest_lock
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.inner.directory.join(digest.hex())
    }

    /// Returns the cached blob. A file that does not match its digest is deleted.
    async fn cached(&self, digest: &Digest) -> Option<File> {
        let (path, digest) = (self.path(digest), digest.clone());
        let lookup = move || {
            let mut file = File::open(&path).ok()?;
            if digest_of(&mut file).ok()? == digest {
                return Some(file);
            }
            let _ = fs::remove_file(path);
            None
        };
        tokio::task::spawn_blocking(lookup).await.ok().flatten()
    }

    /// Makes one download attempt. The caller must hold a permit.
    async fn fetch(&self, digest: &Digest) -> Result<File, BlobError> {
        let refused = |status: Status| BlobError::Fetch {
            digest: digest.clone(),
            code: status.code(),
            message: status.message().to_owned(),
        };
        let stalled = || {
            let message = format!("no data received for {} s", STALL_TIMEOUT.as_secs());
            refused(Status::deadline_exceeded(message))
        };
        let mut client = KernelClient::new(self.inner.channel.clone())
            .max_decoding_message_size(kelson_proto::MAX_MESSAGE);
        let request = BlobRequest {
            digest: digest.to_string(),
            ..BlobRequest::default()
        };
        let answer = timeout(STALL_TIMEOUT, client.get_blob(request)).await;
        let mut stream = answer
            .map_err(|_| stalled())?
            .map_err(refused)?
            .into_inner();
        let temporary = self.temporary(digest)?;
        let mut file = tokio::fs::File::from_std(temporary.file.try_clone()?);
        let (mut size, mut digester) = (0, Digester::default());
        while let Some(chunk) = next(&mut stream)
            .await
            .ok_or_else(stalled)?
            .map_err(refused)?
        {
            size += chunk.data.len() as u64;
            if size > MAX_BLOB {
                return Err(BlobError::TooLarge(digest.clone()));
            }
            digester.update(&chunk.data);
            file.write_all(&chunk.data).await?;
        }
        file.flush().await?;
        if digester.finish() != *digest {
            return Err(BlobError::Mismatch(digest.clone()));
        }
        let (blobs, path) = (self.clone(), self.path(digest));
        let persist = move || {
            blobs.evict_for(size);
            temporary.persist(&path)
        };
        let kept = tokio::task::spawn_blocking(persist).await;
        Ok(kept.map_err(std::io::Error::other)??)
    }

    fn temporary(&self, digest: &Digest) -> std::io::Result<TemporaryFile> {
        let directory = &self.inner.directory;
        fs::create_dir_all(directory)?;
        let number = self.inner.next.fetch_add(1, Ordering::Relaxed);
        let path = directory.join(format!(".{}.{number}", digest.hex()));
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        Ok(TemporaryFile { path, file })
    }

    /// Evicts the oldest blobs until `wanted` more bytes fit.
    fn evict_for(&self, wanted: u64) {
        let Ok(entries) = fs::read_dir(&self.inner.directory) else {
            return;
        };
        let mut kept: Vec<(SystemTime, u64, PathBuf)> = entries
            .flatten()
            .filter(|entry| !is_temporary(&entry.path()))
            .filter_map(|entry| {
                let metadata = entry.metadata().ok()?;
                Some((metadata.modified().ok()?, metadata.len(), entry.path()))
            })
            .collect();
        kept.sort();
        let mut sum: u64 = kept.iter().map(|(_, size, _)| size).sum();
        for (_, size, path) in kept {
            if sum.saturating_add(wanted) <= MAX_CACHE_BYTES {
                return;
            }
            let _ = fs::remove_file(path);
            sum = sum.saturating_sub(size);
        }
    }
}

/// The next chunk, or `None` if the stream stalls.
async fn next(stream: &mut Streaming<BlobChunk>) -> Option<Result<Option<BlobChunk>, Status>> {
    timeout(STALL_TIMEOUT, stream.message()).await.ok()
}

/// A temporary file, deleted on drop unless it is persisted.
#[derive(Debug)]
struct TemporaryFile {
    path: PathBuf,
    file: File,
}

impl TemporaryFile {
    /// Renames the file into place and returns it, rewound.
    fn persist(self, path: &Path) -> std::io::Result<File> {
        fs::rename(&self.path, path)?;
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // After `persist`, this path no longer exists.
        let _ = fs::remove_file(&self.path);
    }
}

fn is_temporary(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_none_or(|name| name.starts_with('.'))
}

/// Deletes the incomplete downloads of a previous run.
fn remove_partial_downloads(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if is_temporary(&entry.path()) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Hashes a file from its current position, then rewinds it.
fn digest_of(file: &mut File) -> std::io::Result<Digest> {
    let (mut digester, mut piece) = (Digester::default(), vec![0; 64 << 10]);
    loop {
        let count = file.read(&mut piece)?;
        if count == 0 {
            file.rewind()?;
            return Ok(digester.finish());
        }
        digester.update(piece.get(..count).unwrap_or_default());
    }
}
