//! Reads a dump back as a stream.

use std::process::Stdio;

use kelson_model::backup_status::Backup;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::error::Error;
use crate::process::{Process, STALL_LIMIT, Watch, stalled};
use crate::repository::Repository;

const CHUNK_BYTES: usize = 64 << 10;

impl Repository {
    /// Writes a dump to `output`, and reports the bytes written so far. Each block is authenticated
    /// before it is written. `output` stays open, so that its reader sees no end after a failure.
    ///
    /// # Errors
    /// The backup is no dump or cannot be read, or `output` fails.
    pub async fn read_dump(
        &self,
        backup: &Backup,
        output: &mut (impl AsyncWrite + Unpin),
        mut report: impl FnMut(u64),
    ) -> Result<(), Error> {
        let file = backup.file.as_ref();
        let file =
            file.ok_or_else(|| Error::failed(format!("{} is no dump", backup.short_id())))?;
        let mut command = self.command(None)?;
        command.args(["dump", "--quiet", "--no-lock", "--", &backup.id]);
        command.arg(format!("/{file}"));
        let (mut process, _) = Process::spawn(&mut command, Stdio::null())?;
        let content = process.take_output();
        let mut content = content.ok_or_else(|| Error::failed("restic has no output"))?;
        let copy = async {
            let (mut chunk, mut length) = (Vec::with_capacity(CHUNK_BYTES), 0_u64);
            loop {
                chunk.clear();
                let read = timeout(STALL_LIMIT, content.read_buf(&mut chunk)).await;
                if read.map_err(|_| stalled())?? == 0 {
                    return Ok::<(), Error>(());
                }
                output.write_all(&chunk).await?;
                length = length.saturating_add(chunk.len().try_into().unwrap_or(u64::MAX));
                report(length);
            }
        };
        tokio::try_join!(process.finish(Watch::default()), copy).map(drop)
    }
}
