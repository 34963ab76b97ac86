//! Serves the leader's backup jobs.
//!
//! *Caveats*: a job ends with its session, and the leader repeats it.

use kelson_model::backup_status::Backup;
use kelson_proto::v1::BackupRequest;
use kelson_proto::{Stream, StreamError};
use kelson_restic::{Access, Error, Job, Progress, Report, Repository, Summary, VolumeBackup};
use kelson_shim::account::Account;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;

use super::save::back_up;
use super::task_user::restrict;
use crate::layout::Layout;

/// The size of the messages of a dump.
const CHUNK_BYTES: usize = 32 << 10;
/// Keeps a message within the limit of a stream.
const BACKUPS_PER_MESSAGE: usize = 16;

pub(crate) async fn serve(
    layout: &Layout,
    task_user: Option<&Account>,
    request: BackupRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    // The parser's message could quote a secret.
    let job = serde_json::from_slice(&request.job).map_err(|_| {
        StreamError::unsupported("the agent cannot read this backup job; upgrade it")
    })?;
    stream.accept().await?;
    let last = match job {
        Job::Run(access, operation) => {
            let access = restrict(access, task_user);
            let found = Repository::execute(&access, &layout.backups(), &operation).await;
            if let Ok(list) = &found {
                for part in list.items.chunks(BACKUPS_PER_MESSAGE) {
                    send(stream, &Report::Backups(part.to_vec())).await?;
                }
                for error in &list.errors {
                    send(stream, &Report::Unreadable(error.clone())).await?;
                }
            }
            found.map(|_| Report::Done)
        }
        Job::Backup(access, order) => {
            let saved = save(layout, restrict(access, task_user), vec![*order], stream).await?;
            saved.map(|mut it| Report::Saved(it.pop().unwrap_or_default()))
        }
        Job::Unit(access, orders) => {
            let saved = save(layout, restrict(access, task_user), orders, stream).await?;
            saved.map(Report::SavedUnit)
        }
        Job::Dump(access, backup) => {
            return send_dump(layout, &restrict(access, task_user), &backup, stream).await;
        }
    };
    send(stream, &last.unwrap_or_else(Report::Failed)).await
}

async fn send(stream: &Stream, report: &Report) -> Result<(), StreamError> {
    stream
        .send(
            serde_json::to_vec(report)
                .map_err(StreamError::failed)?
                .into(),
        )
        .await
}

async fn save(
    layout: &Layout,
    access: Access,
    orders: Vec<VolumeBackup>,
    stream: &Stream,
) -> Result<Result<Vec<Summary>, Error>, StreamError> {
    // A task of its own, so that it can clean up. Dropping the receiver cancels it.
    let (sender, mut progress) = watch::channel(Progress::default());
    let backup = tokio::spawn(back_up(layout.clone(), access, orders, sender));
    while progress.changed().await.is_ok() {
        let now = *progress.borrow();
        send(stream, &Report::Progress(now)).await?;
    }
    backup.await.map_err(StreamError::failed)
}

async fn send_dump(
    layout: &Layout,
    access: &Access,
    backup: &Backup,
    stream: &Stream,
) -> Result<(), StreamError> {
    let (mut writer, mut reader) = tokio::io::duplex(CHUNK_BYTES);
    let read = async move {
        let repository = Repository::open(access, &layout.backups()).await?;
        repository.read_dump(backup, &mut writer, drop).await
    };
    let relay = async {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            match reader
                .read_buf(&mut chunk)
                .await
                .map_err(StreamError::failed)?
            {
                0 => return Ok(()),
                _ => stream.send(chunk.into()).await?,
            }
        }
    };
    tokio::try_join!(async { read.await.map_err(StreamError::failed) }, relay).map(drop)
}
