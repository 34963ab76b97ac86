//! Streams the backup of a running member.

use std::io::{self, Write};

use bytes::Bytes;
use kelson_model::id::Digest;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::handle::kernel::Kernel;
use crate::storage::backup::save::{header_of, write};

/// Chunks buffered ahead of the reader.
const BUFFERED_CHUNKS: usize = 4;

/// Streams a backup of the current state. Missing blobs are fetched from other members.
pub(crate) fn stream_backup(kernel: &Kernel) -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, chunks) = mpsc::channel(BUFFERED_CHUNKS);
    let (kernel, runtime) = (kernel.clone(), Handle::current());
    // The thread exits if the receiver is dropped.
    spawn_blocking(move || {
        let state = kernel.state();
        let head = header_of(&state, kernel.member().id(), kernel.wall());
        let open = |digest: &Digest| runtime.block_on(kernel.open_blob(digest));
        let to = io::BufWriter::with_capacity(256 << 10, ChannelWriter(sender.clone()));
        if let Err(error) = write(&state, &head, open, to) {
            tracing::warn!(%error, "an archive was not finished");
            let _ = sender.blocking_send(Err(error));
        }
    });
    chunks
}

/// Adapts a channel to [`Write`].
struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
