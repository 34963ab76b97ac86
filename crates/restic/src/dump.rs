//! Reads a dump back as a stream.

use std::process::Stdio;

use kelson_model::backup_status::Backup;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::error::{Error, ErrorKind};
use crate::output::is_absent;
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
        let file = backup.file.as_deref();
        let file =
            file.ok_or_else(|| Error::failed(format!("{} is no dump", backup.short_id())))?;
        let (source, mut written) = ((backup.id.as_str(), file), 0);
        let holder = self.holder_of(backup).await?;
        let holder = holder.as_ref().unwrap_or(self);
        let first = holder.dump_path(source, output, &mut written, &mut report);
        let Err(error) = first.await else {
            return Ok(());
        };
        holder.repair_for_read(error).await?;
        holder
            .dump_path(source, output, &mut written, &mut report)
            .await
    }

    /// Writes a snapshot's file, or a folder as an archive, after its first `written` bytes, and
    /// counts them.
    pub(crate) async fn dump_path(
        &self,
        (snapshot, path): (&str, &str),
        output: &mut (impl AsyncWrite + Unpin),
        written: &mut u64,
        report: &mut impl FnMut(u64),
    ) -> Result<(), Error> {
        let mut command = self.command(None)?;
        command.args(["dump", "--quiet", "--no-lock", "--", snapshot]);
        command.arg(format!("/{path}"));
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
                let skipped = usize::try_from(written.saturating_sub(length)).unwrap_or(usize::MAX);
                length = length.saturating_add(chunk.len().try_into().unwrap_or(u64::MAX));
                let mut rest = chunk.get(skipped..).unwrap_or_default();
                // Unlike `write_all`, this keeps the count exact if restic's error cancels it.
                while !rest.is_empty() {
                    let count = output.write_buf(&mut rest).await?;
                    if count == 0 {
                        return Err(Error::failed("the dump's reader has closed its input"));
                    }
                    *written = written.saturating_add(count.try_into().unwrap_or(u64::MAX));
                    report(*written);
                }
            }
        };
        let finish = async {
            process.finish(Watch::default()).await.map_err(|mut error| {
                if error.kind == ErrorKind::Failed && is_absent(&error.message) {
                    error.kind = ErrorKind::Damaged;
                }
                error
            })
        };
        tokio::try_join!(finish, copy).map(drop)
    }
}
