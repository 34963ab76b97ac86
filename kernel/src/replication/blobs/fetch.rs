//! Opens blobs, fetching them from other members if needed.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::Digest;
use kelson_proto::v1;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_state::State;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::handle::kernel::Kernel;
use crate::storage::blob_store::BlobError;
use kelson_kernel_raft::MemberView;

/// Try the next member after this long without data.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Kernel {
    /// Opens a blob. A recorded blob is fetched if needed, and a large inline file is taken from
    /// its specification.
    ///
    /// # Errors
    /// The blob is unknown or currently unavailable.
    pub async fn open_blob(&self, digest: &Digest) -> Result<File, BlobError> {
        let error = match self.open_local_blob(digest).await {
            Err(error @ (BlobError::Missing(_) | BlobError::Damaged(_))) => error,
            other => return other,
        };
        let state = self.state();
        if state.blobs.contains_key(digest) {
            self.fetch_blob(digest, None).await?;
            return self.open_local_blob(digest).await;
        }
        let (blobs, wanted) = (self.blobs().clone(), digest.clone());
        let written = spawn_blocking(move || {
            let content = inline_content(&state, &wanted)?;
            Some(
                blobs
                    .put(content.as_bytes())
                    .and_then(|_| blobs.read(&wanted)),
            )
        });
        written.await.ok().flatten().unwrap_or(Err(error))
    }

    /// Reads a whole blob through [`Kernel::open_blob`].
    ///
    /// # Errors
    /// The blob is unknown or currently unavailable.
    pub(crate) async fn read_blob(&self, digest: &Digest) -> Result<Vec<u8>, BlobError> {
        let mut file = self.open_blob(digest).await?;
        let read = spawn_blocking(move || {
            let mut content = Vec::new();
            file.read_to_end(&mut content).map(|_| content)
        });
        let read = read.await.unwrap_or_else(|error| Err(error.into()));
        read.map_err(|error| unavailable(digest, error.to_string()))
    }

    /// Opens a blob from the local store only.
    ///
    /// # Errors
    /// The blob is missing or corrupt.
    pub(crate) async fn open_local_blob(&self, digest: &Digest) -> Result<File, BlobError> {
        let (blobs, wanted) = (self.blobs().clone(), digest.clone());
        let read = spawn_blocking(move || blobs.read(&wanted)).await;
        read.unwrap_or_else(|error| Err(unavailable(digest, error.to_string())))
    }

    /// Fetches a blob unless it is stored locally, trying `holder` first.
    ///
    /// # Errors
    /// No member provides it, or it cannot be written.
    pub(crate) async fn fetch_blob(
        &self,
        digest: &Digest,
        holder: Option<u64>,
    ) -> Result<(), BlobError> {
        let lock = self.blob_fetcher().lock_for(digest);
        // The previous holder of the lock may have fetched it.
        let lock = Arc::new(lock.lock_owned().await);
        match self.open_local_blob(digest).await {
            Err(BlobError::Missing(_) | BlobError::Damaged(_)) => {}
            other => return other.map(drop),
        }
        let _permit = self.blob_fetcher().permits.acquire().await;
        let mut others = self.member().members();
        others.retain(|other| other.id != self.member().id());
        others.sort_by_key(|other| (Some(other.id) != holder, !other.is_leader, other.id));
        let mut last = "there is no other member".to_owned();
        for other in others {
            match self.fetch_from(&other, digest, Arc::clone(&lock)).await {
                Ok(()) => return Ok(()),
                Err(error @ (BlobError::Io { .. } | BlobError::TooLarge)) => return Err(error),
                Err(error) => last = format!("member {}: {error}", other.id),
            }
        }
        Err(unavailable(digest, last))
    }

    async fn fetch_from(
        &self,
        other: &MemberView,
        digest: &Digest,
        lock: Arc<OwnedMutexGuard<()>>,
    ) -> Result<(), BlobError> {
        let failed = |reason: &dyn std::fmt::Display| unavailable(digest, reason.to_string());
        let stalled = || failed(&"it sent no data");
        let channel = self.blob_fetcher().links.channel(other.id, &other.address);
        let mut client = KernelClient::new(channel.map_err(|error| failed(&error))?)
            .max_decoding_message_size(kelson_proto::MAX_MESSAGE);
        let mut partial = self.blobs().resume(digest)?;
        let request = v1::BlobRequest {
            digest: digest.to_string(),
            offset: partial.length(),
            own: true,
        };
        let answer = timeout(STALL_TIMEOUT, client.get_blob(request)).await;
        let answer = answer.map_err(|_| stalled())?;
        let mut chunks = answer
            .map_err(|status| failed(&status.message()))?
            .into_inner();
        loop {
            let chunk = timeout(STALL_TIMEOUT, chunks.message()).await;
            let chunk = chunk.map_err(|_| stalled())?;
            match chunk.map_err(|status| failed(&status.message()))? {
                Some(chunk) => partial.add(&chunk.data)?,
                None => break,
            }
        }
        // This continues if the caller is cancelled, so it must hold the lock.
        let finish = move || {
            let _lock = lock;
            partial.finish()
        };
        let finished = spawn_blocking(finish).await;
        finished.unwrap_or_else(|error| Err(failed(&error)))
    }
}

fn unavailable(digest: &Digest, last: String) -> BlobError {
    BlobError::Unavailable {
        digest: digest.clone(),
        last,
    }
}

/// Finds an inline file that is large enough for agents to fetch as a blob.
fn inline_content(state: &State, digest: &Digest) -> Option<String> {
    let generations = state.objects.values().flat_map(|object| &object.history);
    let templates = generations.flat_map(|generation| &generation.templates);
    let contents = templates
        .flat_map(|template| template.files())
        .filter_map(|file| file.content.as_ref());
    contents
        .filter(|content| content.len() > crate::sessions::MAX_INLINE_BYTES)
        .find(|content| Digest::of(content.as_bytes()) == *digest)
        .cloned()
}
