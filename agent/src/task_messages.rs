//! Serves the Unix sockets over which tasks exchange JSON lines with their schedulers.
//!
//! *Flow*: a task finds its socket's path in its environment and connects. Each message that it
//! writes is saved, passed to the supervisor for the kernel, and acknowledged. Each message for it
//! is written to every connection until the task acknowledges it. *Guarantees*: a message
//! acknowledged to a task survives both the agent and the task until the kernel has it; if the
//! kernel accepts nothing, the task blocks. *Caveats*: a restarted agent listens at the same path,
//! and clients must reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_core::{Mailbox, SOCKET_NAME, TaskOrder};
use kelson_model::id::TaskId;
use kelson_proto::v1;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::layout::Layout;
use crate::record::{RECORD_VERSION, read_record, remove_record, replace_record};
use crate::supervisor::SupervisorEvent;

/// Maximum length of a socket path on Linux, in bytes.
const MAX_SOCKET_PATH: usize = 107;
/// Maximum length of a line. A message may be longer as written than in its stored, compact
/// encoding.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// Maximum number of connections to one task's socket.
const MAX_CONNECTIONS: usize = 16;
/// The number of replies buffered for a task that does not read.
const REPLY_QUEUE_LENGTH: usize = 16;
/// The size at which a batch for the kernel is cut off.
const MAX_BATCH_BYTES: usize = 100 << 10;
/// The delay after a failed accept.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// `words/tsk_7.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MailboxRecord {
    version: u32,
    mailbox: Mailbox,
}

/// One line written by a task.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    /// The message's sequence number, if the task numbers its messages.
    seq: Option<u64>,
    /// The message.
    body: Option<Value>,
    /// The number of the last incoming message that the task has consumed.
    ack: Option<u64>,
}

/// A task's mailbox, shared by its connections.
#[derive(Debug)]
struct TaskChannel {
    task: TaskId,
    directory: PathBuf,
    mailbox: Mutex<Mailbox>,
    /// Held while the record is written.
    write_lock: Mutex<()>,
    /// Notifies the connections of changes to the mailbox.
    changed: watch::Sender<()>,
}

/// The message channels of all of the agent's tasks.
#[derive(Debug)]
pub(crate) struct TaskMessages {
    directory: PathBuf,
    notices: mpsc::Sender<SupervisorEvent>,
    /// Each channel with its listener, which stops when dropped. A deleted task has no listener.
    channels: BTreeMap<TaskId, (Arc<TaskChannel>, JoinSet<()>)>,
    /// Tasks that may have something to send to the kernel.
    unsent: BTreeSet<TaskId>,
}

/// A socket in a directory of its own is open to any user for whom that is mounted. The directory
/// outlives the agent, so that the mount shows the next agent's socket.
fn bind(path: &Path, has_directory: bool) -> std::io::Result<UnixListener> {
    let Some(directory) = path.parent().filter(|_| has_directory) else {
        return UnixListener::bind(path);
    };
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o666))?;
    Ok(listener)
}

fn record_name(task: TaskId) -> String {
    format!("{task}.json")
}

impl TaskMessages {
    /// Loads the mailboxes that a previous run saved.
    pub(crate) fn load(layout: &Layout, notices: mpsc::Sender<SupervisorEvent>) -> Self {
        let directory = layout.messages();
        let made = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory);
        if let Err(error) = made {
            tracing::warn!(%error, "task messages are unavailable");
        }
        let mut this = Self {
            directory,
            notices,
            channels: BTreeMap::new(),
            unsent: BTreeSet::new(),
        };
        let entries = fs::read_dir(&this.directory).into_iter().flatten();
        let names = entries.flatten().map(|entry| entry.file_name());
        let tasks: Vec<TaskId> = names
            .filter_map(|name| name.to_str()?.strip_suffix(".json")?.parse().ok())
            .collect();
        for task in tasks {
            this.channel(task);
        }
        this
    }

    /// The path of a task's socket; `None` if it would be too long.
    pub(crate) fn socket(&self, order: &TaskOrder) -> Option<PathBuf> {
        let separator = if order.has_socket_directory() {
            '/'
        } else {
            '.'
        };
        let path = self
            .directory
            .join(format!("{}{separator}{SOCKET_NAME}", order.task));
        (path.as_os_str().as_bytes().len() <= MAX_SOCKET_PATH).then_some(path)
    }

    fn channel(&mut self, task: TaskId) -> &mut (Arc<TaskChannel>, JoinSet<()>) {
        self.channels.entry(task).or_insert_with(|| {
            let channel = TaskChannel::load(self.directory.clone(), task);
            (Arc::new(channel), JoinSet::new())
        })
    }

    /// Listens for a task that is about to run, or runs.
    pub(crate) fn open(&mut self, order: &TaskOrder) {
        let task = order.task;
        let Some(path) = self.socket(order) else {
            tracing::warn!(%task, "the data directory's path is too long for sockets");
            return;
        };
        // Remove the stale socket of a previous run.
        let _ = fs::remove_file(&path);
        match bind(&path, order.has_socket_directory()) {
            Ok(listener) => {
                let notices = self.notices.clone();
                let (channel, listening) = self.channel(task);
                *listening = JoinSet::new();
                listening.spawn(listen(listener, Arc::clone(channel), notices));
            }
            Err(error) => {
                tracing::warn!(%task, %error, "the task cannot exchange messages with its scheduler");
            }
        }
    }

    /// Closes a deleted task's socket. Its unacknowledged messages are kept.
    pub(crate) fn close(&mut self, task: TaskId) {
        if let Some((_, listening)) = self.channels.get_mut(&task) {
            *listening = JoinSet::new();
        }
        let directory = self.directory.join(task.to_string());
        let _ = fs::remove_file(directory.with_extension(SOCKET_NAME));
        let _ = fs::remove_dir_all(directory);
        self.remove_if_flushed(task);
    }

    /// Closes the channels of tasks that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(TaskId) -> bool) {
        let all: Vec<TaskId> = self.channels.keys().copied().collect();
        for task in all.into_iter().filter(|task| !exists(*task)) {
            self.close(task);
        }
    }

    /// Drops a closed channel once the kernel has acknowledged all its messages.
    fn remove_if_flushed(&mut self, task: TaskId) {
        let is_done = |(channel, listening): &(Arc<TaskChannel>, JoinSet<()>)| {
            listening.is_empty() && channel.mailbox.lock().is_flushed()
        };
        if self.channels.get(&task).is_some_and(is_done) {
            self.channels.remove(&task);
            remove_record(&self.directory, &record_name(task));
        }
    }

    /// Sends each new value as a message of the task. Values are skipped while the kernel has not
    /// acknowledged the previous one, so an outage leaves no backlog.
    pub(crate) fn send_latest(
        &mut self,
        task: TaskId,
        mut values: watch::Receiver<Value>,
    ) -> impl Future<Output = ()> + use<> {
        let notices = self.notices.clone();
        let (channel, listening) = self.channel(task);
        // The channel must stay open even if the task has no socket.
        listening.spawn(std::future::pending());
        let channel = Arc::clone(channel);
        let mut backoff = kelson_backoff::Backoff::new(ACCEPT_RETRY_DELAY, Duration::from_secs(10));
        async move {
            let mut changes = channel.changed.subscribe();
            while values.changed().await.is_ok() {
                drop(
                    changes
                        .wait_for(|()| channel.mailbox.lock().is_flushed())
                        .await,
                );
                let (body, channel, notices) = (
                    values.borrow_and_update().clone(),
                    Arc::clone(&channel),
                    notices.clone(),
                );
                // Both steps happen even if this future is dropped, or the task's exit would wait.
                let sent = tokio::task::spawn_blocking(move || {
                    let queued = channel.enqueue(None, &body);
                    drop(notices.blocking_send(SupervisorEvent::MailboxChanged(task)));
                    queued
                });
                match sent.await {
                    Ok(Ok(Some(_))) => backoff.reset(),
                    failure => {
                        tracing::warn!(%task, ?failure, "cannot queue a message; will retry");
                        values.mark_changed();
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                }
            }
        }
    }

    /// Records that a task has sent or consumed a message.
    pub(crate) fn mark_dirty(&mut self, task: TaskId) {
        self.unsent.insert(task);
    }

    /// Marks everything unacknowledged for resending in a new session.
    pub(crate) fn resend(&mut self) {
        for (task, (channel, _)) in &self.channels {
            channel.mailbox.lock().resend();
            self.unsent.insert(*task);
        }
    }

    /// Takes the next batch for the kernel.
    pub(crate) fn take_unsent(&mut self) -> Option<v1::Words> {
        let (mut tasks, mut bytes) = (Vec::new(), 0);
        while bytes < MAX_BATCH_BYTES
            && let Some(task) = self.unsent.pop_first()
        {
            let channel = self.channels.get(&task).map(|(channel, _)| channel);
            let outgoing = channel.and_then(|channel| channel.mailbox.lock().take_unsent());
            tasks.extend(outgoing.map(|outgoing| {
                bytes += outgoing.messages.iter().map(String::len).sum::<usize>();
                v1::TaskWords {
                    task: task.0,
                    first: outgoing.first,
                    said: outgoing.messages,
                    taken: outgoing.taken,
                    recorded: outgoing.recorded,
                }
            }));
        }
        (!tasks.is_empty()).then_some(v1::Words { tasks })
    }

    /// Applies the kernel's acknowledgements.
    pub(crate) fn acknowledge(&mut self, acks: v1::WordAcks) {
        for ack in acks.acks {
            let task = TaskId(ack.task);
            if let Some((channel, _)) = self.channels.get(&task) {
                channel.mailbox.lock().acknowledge(ack.said, ack.again);
                channel.changed.send_replace(());
                self.unsent.insert(task);
            }
            self.remove_if_flushed(task);
        }
    }

    /// Delivers scheduler messages to their tasks.
    pub(crate) fn deliver(&mut self, incoming: Vec<v1::Told>) {
        for incoming in incoming {
            let task = TaskId(incoming.task);
            if let Some((channel, _)) = self.channels.get(&task) {
                channel
                    .mailbox
                    .lock()
                    .deliver(incoming.first, incoming.messages);
                channel.changed.send_replace(());
                self.unsent.insert(task);
            }
        }
    }

    /// Whether the kernel has acknowledged all messages of one task.
    pub(crate) fn is_task_flushed(&self, task: TaskId) -> bool {
        let channel = self.channels.get(&task);
        channel.is_none_or(|(channel, _)| channel.mailbox.lock().is_flushed())
    }

    /// Whether the kernel has acknowledged all messages of all tasks.
    pub(crate) fn is_flushed(&self) -> bool {
        let mut channels = self.channels.values();
        channels.all(|(channel, _)| channel.mailbox.lock().is_flushed())
    }
}

impl TaskChannel {
    fn load(directory: PathBuf, task: TaskId) -> Self {
        let record = read_record::<MailboxRecord>(&directory, &record_name(task));
        let record = record.unwrap_or_else(|error| {
            tracing::error!(%task, %error, "the task's last message is lost");
            None
        });
        Self {
            task,
            directory,
            mailbox: Mutex::new(record.map(|record| record.mailbox).unwrap_or_default()),
            write_lock: Mutex::new(()),
            changed: watch::Sender::new(()),
        }
    }

    /// Saves a task's message to disk, then queues it; `None` if the mailbox is full. Blocks.
    fn enqueue(&self, number: Option<u64>, body: &Value) -> Result<Option<u64>, String> {
        let _guard = self.write_lock.lock();
        let mut after = self.mailbox.lock().clone();
        if !after.has_capacity() {
            return Ok(None);
        }
        let sequence = after
            .send(number, body)
            .map_err(|error| error.to_string())?;
        let record = MailboxRecord {
            version: RECORD_VERSION,
            mailbox: after,
        };
        let written = replace_record(&self.directory, &record_name(self.task), &record);
        written.map_err(|error| format!("cannot store the message: {error}"))?;
        // Acknowledgements that arrived meanwhile do not change the number.
        let kept = self.mailbox.lock().send(number, body);
        kept.map_err(|error| error.to_string())?;
        Ok(Some(sequence))
    }
}

/// Accepts connections for as long as the task exists.
async fn listen(
    listener: UnixListener,
    channel: Arc<TaskChannel>,
    notices: mpsc::Sender<SupervisorEvent>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve_connection(stream, Arc::clone(&channel), notices.clone()));
                }
                Err(error) => {
                    tracing::debug!(task = %channel.task, %error, "cannot accept a task message connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Serves a connection until the task stops writing and has been sent all pending lines.
async fn serve_connection(
    stream: UnixStream,
    channel: Arc<TaskChannel>,
    notices: mpsc::Sender<SupervisorEvent>,
) {
    let (reading, writing) = stream.into_split();
    let (answers, answered) = mpsc::channel(REPLY_QUEUE_LENGTH);
    let changed = channel.changed.subscribe();
    tokio::join!(
        read_lines(reading, &channel, &notices, answers),
        write_lines(writing, &channel, changed, answered),
    );
}

/// Writes incoming messages, and replies to the task's own.
async fn write_lines(
    mut writing: OwnedWriteHalf,
    channel: &TaskChannel,
    mut changed: watch::Receiver<()>,
    mut answers: mpsc::Receiver<Value>,
) {
    let mut newest = 0;
    loop {
        let incoming = channel.mailbox.lock().inbox_after(newest);
        let mut lines = String::new();
        for (number, body) in incoming {
            lines.push_str(&format!("{{\"seq\":{number},\"body\":{body}}}\n"));
            newest = number;
        }
        if writing.write_all(lines.as_bytes()).await.is_err() {
            return;
        }
        let answer = tokio::select! {
            answer = answers.recv() => answer,
            Ok(()) = changed.changed() => continue,
        };
        let Some(answer) = answer else { return };
        let line = format!("{answer}\n");
        if writing.write_all(line.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Reads the task's lines. Reading pauses while the mailbox is full.
async fn read_lines(
    reading: OwnedReadHalf,
    channel: &Arc<TaskChannel>,
    notices: &mpsc::Sender<SupervisorEvent>,
    answers: mpsc::Sender<Value>,
) {
    let mut reading = BufReader::new(reading);
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut reading).take(MAX_LINE_BYTES);
        let count = limited.read_until(b'\n', &mut line).await.unwrap_or(0);
        if count == 0 {
            return;
        }
        let is_complete = limited.limit() > 0 || line.ends_with(b"\n");
        let answer = match line.trim_ascii() {
            [] => continue,
            _ if !is_complete => Err(format!("a line has more than {MAX_LINE_BYTES} bytes")),
            line => handle_line(line, channel, notices).await,
        };
        let answer = match answer {
            Ok(None) => continue,
            Ok(Some(sequence)) => json!({"ack": sequence}),
            Err(error) => json!({"error": error}),
        };
        if answers.send(answer).await.is_err() || !is_complete {
            return;
        }
    }
}

/// Handles one line, and returns the number of its message, if it has one.
async fn handle_line(
    line: &[u8],
    channel: &Arc<TaskChannel>,
    notices: &mpsc::Sender<SupervisorEvent>,
) -> Result<Option<u64>, String> {
    let line = serde_json::from_slice::<Line>(line);
    let Line { seq, body, ack } = line.map_err(|error| format!("invalid message: {error}"))?;
    if let Some(ack) = ack {
        channel.mailbox.lock().consume(ack);
    }
    let sequence = match body {
        Some(body) => Some(enqueue(seq, body, channel).await?),
        None if ack.is_none() => return Err("a line must have either 'body' or 'ack'".to_owned()),
        None => None,
    };
    // Notify before acknowledging, so that the task's later actions, including its exit, reach the
    // kernel after the message.
    let _ = notices
        .send(SupervisorEvent::MailboxChanged(channel.task))
        .await;
    Ok(sequence)
}

/// Queues a message, waiting until the mailbox has capacity.
async fn enqueue(
    number: Option<u64>,
    body: Value,
    channel: &Arc<TaskChannel>,
) -> Result<u64, String> {
    let mut changed = channel.changed.subscribe();
    let body = Arc::new(body);
    loop {
        let (channel, body) = (Arc::clone(channel), Arc::clone(&body));
        let sequence = tokio::task::spawn_blocking(move || channel.enqueue(number, &body)).await;
        if let Some(sequence) = sequence.map_err(|error| error.to_string())?? {
            return Ok(sequence);
        }
        let _ = changed.changed().await;
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_saved_mailbox_matches_the_golden_file() {
        let golden: Value = serde_json::from_str(include_str!("../golden/words-1.json")).unwrap();
        let record: MailboxRecord = serde_json::from_value(golden.clone()).unwrap();
        assert_eq!(serde_json::to_value(&record).unwrap(), golden);
    }
}
