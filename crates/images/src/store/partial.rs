//! Keeps the start of a large layer on disk, so that its download survives an outage or a restart.

use std::path::Path;

use bytes::Bytes;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::body::Body;
use crate::error::Error;

/// A smaller layer is downloaded again.
const MIN_SIZE: u64 = 4 << 20;
const CHUNK: usize = 256 << 10;

/// A download that first replays a file, and then appends to it.
pub(super) struct Partial<'a> {
    body: Body<'a>,
    file: Option<File>,
    /// The length of the file when it was opened.
    stored: u64,
}

impl<'a> Partial<'a> {
    pub(super) async fn open(body: Body<'a>, size: u64, path: &Path) -> Result<Self, Error> {
        if size < MIN_SIZE {
            return Ok(Self {
                body,
                file: None,
                stored: 0,
            });
        }
        let file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(path)
            .await?;
        // The server must deliver at least the last byte, and thereby grant access.
        let stored = file.metadata().await?.len().min(size - 1);
        file.set_len(stored).await?;
        Ok(Self {
            body,
            file: Some(file),
            stored,
        })
    }

    pub(super) fn is_resumed(&self) -> bool {
        self.stored > 0
    }

    pub(super) fn received(&self) -> u64 {
        self.body.received()
    }

    /// See [`Body::next`].
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(file) = &mut self.file else {
            return self.body.next().await;
        };
        if self.body.received() < self.stored {
            let left = usize::try_from(self.stored - self.body.received());
            let mut chunk = vec![0; left.unwrap_or(CHUNK).min(CHUNK)];
            file.read_exact(&mut chunk).await?;
            self.body.advance(&chunk);
            return Ok(Some(chunk.into()));
        }
        let chunk = self.body.next().await;
        match &chunk {
            Ok(Some(chunk)) => file.write_all(chunk).await?,
            Ok(None) | Err(_) => file.flush().await?,
        }
        chunk
    }
}
