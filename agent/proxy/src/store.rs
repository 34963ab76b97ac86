//! Persists the catalog.
//!
//! The file has a header line, then one JSON list of changes per line: a snapshot, followed by the
//! batches since. It is rewritten once those outweigh the snapshot, so the cost follows change.
//!
//! *Guarantees:* a slow or full disk never delays a change. *Caveats:* a power loss can discard the
//! changes of the last second.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_catalog::{Catalog, Snapshot};
use kelson_model::discovery::Change;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

const HEADER: &str = r#"{"version":2}"#;
/// Has the same lines, but none with a Route's restrictions.
const VERSION_1_HEADER: &str = r#"{"version":1}"#;
/// Appended bytes that never cause a rewrite, and unwritten bytes that always do.
const SLACK_BYTES: usize = 1 << 20;
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Store {
    path: PathBuf,
    catalog: Catalog,
    /// Held while the catalog changes, so a snapshot has exactly the batches before it.
    queue: Mutex<Queue>,
    journal: Mutex<Option<Journal>>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    lines: Vec<u8>,
    needs_snapshot: bool,
    is_staging: bool,
    problem: Option<String>,
}

#[derive(Debug)]
struct Journal {
    file: File,
    /// Bytes that can be appended before a rewrite.
    budget: usize,
}

impl Store {
    /// Loads the file into the catalog, up to the first damaged line. Blocks.
    pub(crate) fn load(path: PathBuf, catalog: Catalog) -> Self {
        match replay(&path, &catalog) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, ?path, "ignoring the rest of the stored catalog");
            }
            _ => {}
        }
        catalog.disconnect();
        Self {
            path,
            catalog,
            queue: Mutex::default(),
            journal: Mutex::default(),
            wake: Notify::new(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.queue().problem.clone()
    }

    /// Applies a batch to the catalog, and queues it for the file.
    pub(crate) fn apply(&self, changes: Vec<Change>) {
        let queue = &mut *self.queue();
        let mut incremental = Vec::new();
        for change in &changes {
            match change {
                Change::Reset => queue.is_staging = true,
                Change::Synced { .. } => (queue.is_staging, queue.needs_snapshot) = (false, true),
                _ if queue.is_staging || queue.needs_snapshot => {}
                _ => incremental.push(change),
            }
        }
        if !incremental.is_empty() {
            let written = serde_json::to_writer(&mut queue.lines, &incremental);
            queue.lines.push(b'\n');
            queue.needs_snapshot |= written.is_err() || queue.lines.len() > SLACK_BYTES;
        }
        self.catalog.apply(changes);
        self.wake.notify_one();
    }

    /// Writes changes as they arrive.
    pub(crate) async fn run(self: Arc<Self>) {
        let written = Notify::new();
        let write = async {
            loop {
                self.wake.notified().await;
                while !self.flush().await {
                    tokio::time::sleep(RETRY).await;
                }
                written.notify_one();
            }
        };
        tokio::join!(write, self.sync(&written));
    }

    /// Makes appends durable, without delaying the next ones.
    async fn sync(&self, written: &Notify) {
        loop {
            written.notified().await;
            let path = self.path.clone();
            let synced = tokio::task::spawn_blocking(move || File::open(path)?.sync_data()).await;
            if let Ok(Err(error)) = synced
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(%error, "cannot sync the stored catalog");
            }
            tokio::time::sleep(SYNC_INTERVAL).await;
        }
    }

    /// Writes what is queued, and returns whether that succeeded.
    pub(crate) async fn flush(self: &Arc<Self>) -> bool {
        let this = Arc::clone(self);
        tokio::task::spawn_blocking(move || this.write())
            .await
            .unwrap_or(false)
    }

    fn write(&self) -> bool {
        let mut journal = self.journal.lock();
        let mut queue = self.queue();
        let lines = std::mem::take(&mut queue.lines);
        let written = match (std::mem::take(&mut queue.needs_snapshot), journal.as_mut()) {
            (false, _) if lines.is_empty() => return true,
            (false, Some(journal)) if lines.len() <= journal.budget => {
                drop(queue);
                journal.budget -= lines.len();
                journal.file.write_all(&lines)
            }
            _ => {
                let snapshot = self.catalog.snapshot();
                drop(queue);
                rewrite(&self.path, &snapshot).map(|it| *journal = Some(it))
            }
        };
        let mut queue = self.queue();
        queue.needs_snapshot |= written.is_err();
        queue.problem = written.err().map(|error| {
            format!(
                "cannot save the service catalog in {}: {error}",
                self.path.display()
            )
        });
        queue.problem.is_none()
    }
}

fn rewrite(path: &Path, snapshot: &Snapshot) -> io::Result<Journal> {
    let temporary = path.with_added_extension("new");
    let write = || {
        let mut out = BufWriter::new(File::create(&temporary)?);
        writeln!(out, "{HEADER}")?;
        for change in snapshot.changes() {
            serde_json::to_writer(&mut out, &[change])?;
            writeln!(out)?;
        }
        let file = out.into_inner()?;
        kelson_atomic_file::commit(&file, &temporary, path)?;
        let size = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
        let budget = size.max(SLACK_BYTES);
        Ok(Journal { file, budget })
    };
    write().inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}

fn replay(path: &Path, catalog: &Catalog) -> io::Result<()> {
    let mut lines = BufReader::new(File::open(path)?).lines();
    if !matches!(
        lines.next().transpose()?.as_deref(),
        Some(HEADER | VERSION_1_HEADER)
    ) {
        return Err(io::Error::other("unknown format"));
    }
    for line in lines {
        let changes: Vec<Change> = serde_json::from_str(&line?)?;
        for change in &changes {
            if let Change::Subscribed(name) = change {
                catalog.subscribe(name);
            }
        }
        catalog.apply(changes);
    }
    Ok(())
}
