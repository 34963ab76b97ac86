//! Serves the request stream of one volume.
//!
//! *Guarantees*: all work ends with the stream. The final pass starts only when no task on this
//! node uses the volume, including tasks that the kernel has marked lost.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kelson_model::backup_status::Backup;
use kelson_model::id::VolumeId;
use kelson_model::quantity;
use kelson_model::volume_transfer::{TransferOrder, TransferReport};
use kelson_proto::{Stream, StreamError};
use kelson_restic::{Access, ErrorKind, Progress};
use kelson_shim::storage::BACKUP_ENTRIES;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, oneshot, watch};

use super::copy_process::{INTERRUPTED, MODE};
use crate::backup::{restore, run_restore_commands};
use crate::driver::UserNamespace;
use crate::supervisor::SupervisorEvent;

type Supervisor = mpsc::Sender<SupervisorEvent>;
type Outcome<T = ()> = Result<T, StreamError>;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// What a new volume is filled with.
enum Content {
    Copy,
    Backup(Box<Access>, Box<Backup>),
    Empty,
}

async fn ask<T>(
    supervisor: &Supervisor,
    event: fn(oneshot::Sender<T>) -> SupervisorEvent,
) -> Outcome<T> {
    let (reply, answer) = oneshot::channel();
    supervisor
        .send(event(reply))
        .await
        .map_err(StreamError::unavailable)?;
    answer.await.map_err(StreamError::unavailable)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Outcome<T> {
    let outcome = tokio::task::spawn_blocking(work)
        .await
        .map_err(StreamError::failed)?;
    outcome.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StreamError::unavailable("an earlier attempt is still ending"),
        _ => StreamError::failed(error),
    })
}

async fn next_order(stream: &Stream) -> Outcome<(TransferOrder, Bytes)> {
    let bytes = stream
        .recv()
        .await?
        .ok_or_else(|| StreamError::unavailable("the request ended"))?;
    let order = serde_json::from_slice(&bytes)
        .map_err(|_| StreamError::unsupported("the order is unreadable; upgrade the agent"))?;
    Ok((order, bytes))
}

async fn report(stream: &Stream, report: &TransferReport) -> Outcome {
    stream
        .send(
            serde_json::to_vec(report)
                .map_err(StreamError::failed)?
                .into(),
        )
        .await
}

pub(crate) async fn serve(supervisor: &Supervisor, stream: &Stream) -> Outcome {
    stream.accept().await?;
    let (order, first) = next_order(stream).await?;
    let launcher = ask(supervisor, SupervisorEvent::Launcher).await?;
    let shared = Arc::clone(&launcher);
    let (label, content) = match order {
        TransferOrder::Send(label) => {
            let id = label.id;
            let directory = blocking(move || shared.volumes.outgoing(&label)).await?;
            return copy(supervisor, stream, id, &directory, first).await;
        }
        TransferOrder::Receive { label, .. } => (label, Content::Copy),
        TransferOrder::CreateEmpty(label) => (label, Content::Empty),
        TransferOrder::Restore {
            label,
            access,
            backup,
        } => (
            label,
            Content::Backup(Box::new(read_access(access)?), backup),
        ),
        TransferOrder::Load {
            volume,
            task,
            commands,
            access,
            backup,
        } => {
            let progress = watch::Sender::default();
            let node = (&launcher.layout, launcher.task_user.as_ref());
            let (source, target) = ((read_access(access)?, *backup), (volume, task));
            let run = run_restore_commands(node, source, target, *commands, progress.clone());
            follow(stream, run, &progress).await?;
            return report(stream, &TransferReport::Filled).await;
        }
        TransferOrder::Pair { .. } | TransferOrder::Pass { .. } => {
            return Err(StreamError::failed("the first order names no volume"));
        }
    };
    let id = label.id;
    if let Some(incoming) = blocking(move || shared.volumes.begin_incoming(label)).await? {
        let directory = &incoming.content;
        match &content {
            Content::Backup(access, backup) => {
                let (progress, layout) = (watch::Sender::default(), &launcher.layout);
                let user = launcher.task_user.as_ref();
                let run = restore(layout, user, access, backup, directory, &progress);
                follow(stream, run, &progress).await?;
            }
            Content::Empty => {
                let [data, _] = BACKUP_ENTRIES;
                let directory = directory.clone();
                blocking(move || {
                    let mut builder = std::fs::DirBuilder::new();
                    builder
                        .recursive(true)
                        .mode(0o700)
                        .create(directory.join(data))?;
                    std::fs::File::open(directory)?.sync_all()
                })
                .await?;
            }
            Content::Copy => copy(supervisor, stream, id, directory, first).await?,
        }
        blocking(move || launcher.volumes.finish_incoming(incoming)).await?;
        // An inventory from before may still be on its way.
        supervisor
            .send(SupervisorEvent::Volumes)
            .await
            .map_err(StreamError::unavailable)?;
    }
    report(stream, &TransferReport::Filled).await
}

fn read_access(access: serde_json::Value) -> Outcome<Access> {
    // The parser's message could quote a secret.
    serde_json::from_value(access).map_err(|_| {
        StreamError::unsupported("the store's settings are unreadable; upgrade the agent")
    })
}

/// Reports the progress of a restore until it ends.
async fn follow(
    stream: &Stream,
    restoring: impl Future<Output = Result<(), kelson_restic::Error>>,
    progress: &watch::Sender<Progress>,
) -> Outcome {
    let mut restoring = std::pin::pin!(restoring);
    loop {
        if let Ok(outcome) = tokio::time::timeout(PROGRESS_INTERVAL, &mut restoring).await {
            return outcome.map_err(|error| {
                match matches!(error.kind, ErrorKind::Unreachable | ErrorKind::Locked) {
                    true => StreamError::unavailable(error),
                    false => StreamError::failed(error),
                }
            });
        }
        let Progress { done, total } = *progress.borrow();
        report(
            stream,
            &TransferReport::Progress(quantity::Bytes(done), quantity::Bytes(total)),
        )
        .await?;
    }
}

/// Relays between the stream and a copy process, until that exits.
async fn copy(
    supervisor: &Supervisor,
    stream: &Stream,
    id: VolumeId,
    directory: &Path,
    mut order: Bytes,
) -> Outcome {
    let namespace = blocking(UserNamespace::create).await?;
    let mut child = tokio::process::Command::new("/proc/self/exe")
        .arg0("kelson")
        .arg(MODE)
        .arg(directory)
        .args(namespace.as_ref().map(UserNamespace::path))
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(StreamError::unavailable)?;
    let (mut input, output) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .ok_or_else(|| StreamError::failed("the copy process has no pipes"))?;
    let orders = async {
        // If a write fails, the process has exited, and its status has the reason.
        while input.write_all(&[&*order, b"\n"].concat()).await.is_ok() {
            let (next, bytes) = next_order(stream).await?;
            if matches!(next, TransferOrder::Pass { is_final: true }) {
                check_unused(supervisor, id).await?;
            }
            order = bytes;
        }
        Outcome::Ok(())
    };
    let reports = async {
        let mut lines = BufReader::new(output).lines();
        while let Some(line) = lines.next_line().await.map_err(StreamError::unavailable)? {
            stream.send(line.into()).await?;
        }
        Outcome::Ok(())
    };
    tokio::select! {
        outcome = orders => outcome?,
        outcome = reports => outcome?,
    }
    let output = child
        .wait_with_output()
        .await
        .map_err(StreamError::unavailable)?;
    let message = match String::from_utf8_lossy(&output.stderr).trim() {
        "" => format!("the copy process ended with {}", output.status),
        message => message.to_owned(),
    };
    match output.status.code() {
        Some(0) => Ok(()),
        Some(code) if code != i32::from(INTERRUPTED) => Err(StreamError::failed(message)),
        Some(_) | None => Err(StreamError::unavailable(message)),
    }
}

async fn check_unused(supervisor: &Supervisor, id: VolumeId) -> Outcome {
    let tasks = ask(supervisor, SupervisorEvent::ListTasks).await?;
    let user = tasks
        .iter()
        .find(|it| it.order.volumes.iter().any(|it| it.label.id == id));
    user.map_or(Ok(()), |it| {
        Err(StreamError::unavailable(format!(
            "{} still uses {id}",
            it.task
        )))
    })
}
