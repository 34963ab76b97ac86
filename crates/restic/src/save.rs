//! Writes snapshots.

use std::process::Stdio;

use kelson_model::backup_status::{BackupMethod, BackupProgress};
use kelson_model::time::WallTime;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, Command};
use tokio::sync::watch::Sender;
use tokio::time::timeout;

use crate::error::{Error, ErrorKind};
use crate::output::{Summary, has_vanished};
use crate::process::{Launcher, Process, STALL_LIMIT, Watch, stalled};
use crate::repository::Repository;
use crate::tags::Series;

impl Repository {
    fn backup(
        &self,
        launcher: Option<&Launcher>,
        (series, method): (&Series, BackupMethod),
    ) -> Result<Command, Error> {
        let mut command = self.transfer(launcher, "backup")?;
        command.args(["--host", &series.cluster, "--tag", &series.tags(method)]);
        if let Some(issued) = self.access.time {
            let elapsed = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or_default();
            let time = WallTime(issued.0.saturating_add(elapsed)).to_string();
            command.args(["--time", time.replace('T', " ").trim_end_matches('Z')]);
        }
        Ok(command)
    }

    /// Saves entries of the launcher's directory. [`Self::verify`] completes the backup.
    ///
    /// # Errors
    /// The store fails, or a file that still exists cannot be read.
    pub async fn save_files(
        &self,
        launcher: &Launcher,
        names: &[&str],
        exclude: &[String],
        tags: (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let attempt = |parent: Option<String>| async move {
            let mut command = self.backup(Some(launcher), tags)?;
            command
                .args(parent)
                .args(exclude.iter().map(|it| format!("--exclude={it}")))
                .arg("--")
                .args(names);
            let (mut process, _) = Process::spawn(&mut command, Stdio::null())?;
            let watch = Watch {
                progress: Some(progress),
                tolerates: Some(has_vanished),
                ..Watch::default()
            };
            let result = process.finish(watch).await;
            self.saved(process, result).await
        };
        // The parent snapshot only spares reading unchanged files, so no backup depends on one.
        let mut result = attempt(None).await;
        if let Err(error) = &result
            && error.message.contains("loading snapshot")
        {
            // restic's search for the parent ends at any unreadable snapshot.
            let backups = self.snapshots(&[]).await?.items;
            let parent = backups.iter().rfind(|it| tags.0.contains(it));
            let flag = parent.map_or("--force".to_owned(), |it| format!("--parent={}", it.id));
            result = attempt(Some(flag)).await;
        }
        match result {
            Err(error) if error.kind == ErrorKind::Damaged => {
                tracing::warn!(%error, "repeating a backup without its parent snapshot");
                attempt(Some("--force".to_owned())).await
            }
            result => result,
        }
    }

    /// Saves a stream as one file, if `producer` succeeds. [`Self::verify`] completes the backup.
    /// The launcher must kill restic if this process dies.
    ///
    /// # Errors
    /// The store or the producer fails, or the stream is empty.
    pub async fn save_stream(
        &self,
        launcher: &Launcher,
        (name, content): (&str, impl AsyncRead + Unpin),
        producer: impl Future<Output = Result<(), Error>>,
        tags: (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let mut command = self.backup(Some(launcher), tags)?;
        command
            .args(["--force", "--stdin"])
            .arg(format!("--stdin-filename={name}"));
        let spawned = Process::spawn(&mut command, Stdio::piped())?;
        // Closing the input commits the snapshot, so it is declared first and dropped last.
        let mut input = spawned.1;
        let mut process = spawned.0;
        let feed = async {
            let (length, ()) = tokio::try_join!(copy(content, input.as_mut()), producer)?;
            if length == 0 {
                return Err(Error::failed(
                    "the dump wrote nothing to its standard output",
                ));
            }
            input.take();
            Ok(())
        };
        let watch = Watch {
            progress: Some(progress),
            ..Watch::default()
        };
        let result = tokio::try_join!(process.finish(watch), feed).map(drop);
        self.saved(process, result).await
    }

    /// Saves an open file under a name. restic reads it directly, so the caller's death cannot
    /// truncate it. [`Self::verify`] completes the backup.
    ///
    /// # Errors
    /// The store fails.
    pub async fn save_file(
        &self,
        (name, content): (&str, std::fs::File),
        tags: (&Series, BackupMethod),
        progress: &Sender<BackupProgress>,
    ) -> Result<Summary, Error> {
        let mut command = self.backup(None, tags)?;
        command
            .args(["--force", "--stdin"])
            .arg(format!("--stdin-filename={name}"));
        let (mut process, _) = Process::spawn(&mut command, content.into())?;
        let result = process
            .finish(Watch {
                progress: Some(progress),
                ..Watch::default()
            })
            .await;
        self.saved(process, result).await
    }

    async fn saved(&self, process: Process, result: Result<(), Error>) -> Result<Summary, Error> {
        let (summary, has_file_error) = (process.summary.clone(), process.has_file_error);
        drop(process);
        let error = match result {
            Ok(()) if summary.id.is_empty() => Error::failed("restic reported no snapshot"),
            Ok(()) => {
                let repository = self.id.get().cloned().unwrap_or_default();
                return Ok(Summary {
                    repository,
                    ..summary
                });
            }
            Err(error)
                if has_file_error
                    && matches!(error.kind, ErrorKind::Denied | ErrorKind::Failed) =>
            {
                Error::failed(format!("cannot read the volume: {}", error.message))
            }
            Err(error) => self.locate(error),
        };
        Err(self.discard(&summary, error).await)
    }
}

/// Returns the number of bytes. If restic has exited, its own error ends the backup.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    to: Option<&mut ChildStdin>,
) -> Result<usize, Error> {
    let to = to.ok_or_else(|| Error::failed("restic has no input"))?;
    let (mut buffer, mut length) = (Vec::with_capacity(256 << 10), 0);
    while from.read_buf(&mut buffer).await? > 0 {
        let write = async {
            if to.write_all(&buffer).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        timeout(STALL_LIMIT, write).await.map_err(|_| stalled())?;
        length += buffer.len();
        buffer.clear();
    }
    Ok(length)
}
