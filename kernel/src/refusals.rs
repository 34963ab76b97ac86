//! Refusals: who was not let through to what, in files of this member.
//!
//! *Flow:* whoever refuses hands over a row and goes on; a task writes them to the disk.
//! *Guarantees:* there are two files, of a few MiB each, whatever is asked; no secret is in them.
//! *Caveats:* where more is refused than can be written, and when the process is killed, the newest
//! rows are lost: nobody can stop a member by asking for what is refused.

use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use kelson_model::audit::RefusedRow;
use kelson_model::request::Refusal;
use kelson_model::text;
use kelson_model::time::WallTime;
use kelson_state::access::Who;
use tokio::sync::mpsc;

/// Bytes after which a file is put aside, in place of the one before.
const FILE_BYTES: u64 = 4 << 20;
/// Bytes of what was asked for that are kept.
const WHAT_BYTES: usize = 256;
/// Rows that may wait for the disk.
const WAITING: usize = 1024;
/// How many rows are told, the newest.
const TOLD: usize = 1000;

/// The way to the files; clones are the same.
#[derive(Debug, Clone)]
pub(crate) struct Refusals {
    member: String,
    path: PathBuf,
    rows: mpsc::Sender<RefusedRow>,
}

impl Refusals {
    /// Keeps them in a data directory. The task that writes ends with the last clone.
    pub(crate) fn keep(data_dir: &Path, member: String) -> Self {
        let path = data_dir.join("refused.jsonl");
        let (rows, waiting) = mpsc::channel(WAITING);
        tokio::spawn(run(path.clone(), waiting));
        Self { member, path, rows }
    }

    /// Notes that somebody was refused something.
    pub(crate) fn note(&self, at: WallTime, who: &Who, what: &str, refusal: &Refusal) {
        // Whoever asks chooses its length.
        let what = text::cut(what, WHAT_BYTES);
        tracing::info!(?who, what, %refusal, "refused");
        let actor = match who {
            Who::Known(known) => Some(known.name.clone()),
            Who::Local | Who::Stranger(_) => None,
        };
        let row = RefusedRow {
            at: at.to_string(),
            member: self.member.clone(),
            actor,
            from: who.from().map(|from| from.to_string()),
            what,
            code: refusal.code.to_string(),
            message: text::message(&refusal.message),
        };
        // Where the disk is behind, it stands in the log of the process alone.
        let _ = self.rows.try_send(row);
    }

    /// The newest ones, oldest first.
    pub(crate) async fn newest(&self) -> Vec<RefusedRow> {
        let path = self.path.clone();
        let read = tokio::task::spawn_blocking(move || {
            let files = [before(&path), path];
            let files = files.iter().filter_map(|path| fs::File::open(path).ok());
            let lines = files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
            // A line that was cut off by a crash is none.
            let rows = lines.filter_map(|line| serde_json::from_str(&line).ok());
            let mut rows: Vec<RefusedRow> = rows.collect();
            rows.drain(..rows.len().saturating_sub(TOLD));
            rows
        });
        read.await.unwrap_or_default()
    }
}

fn before(path: &Path) -> PathBuf {
    path.with_extension("before.jsonl")
}

async fn run(path: PathBuf, mut waiting: mpsc::Receiver<RefusedRow>) {
    let mut rows = Vec::new();
    while waiting.recv_many(&mut rows, WAITING).await > 0 {
        let (path, batch) = (path.clone(), std::mem::take(&mut rows));
        let written = tokio::task::spawn_blocking(move || append(&path, &batch)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "refusals could not be written");
        }
    }
}

fn append(path: &Path, rows: &[RefusedRow]) -> std::io::Result<()> {
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)?;
    let mut text = Vec::new();
    for row in rows {
        serde_json::to_writer(&mut text, row)?;
        text.push(b'\n');
    }
    file.write_all(&text)?;
    if file.metadata()?.len() > FILE_BYTES {
        fs::rename(path, before(path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn two_files_are_kept_however_much_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("refused.jsonl");
        let row = |number: u64| RefusedRow {
            at: number.to_string(),
            member: "mbr_1".to_owned(),
            actor: None,
            from: None,
            what: "/v1/status".to_owned(),
            code: "K".to_owned(),
            message: "x".repeat(1000),
        };
        let rows: Vec<RefusedRow> = (0..1000).map(row).collect();
        for _ in 0..20 {
            append(&path, &rows).unwrap();
        }
        let files = fs::read_dir(folder.path()).unwrap();
        let sizes = files.map(|file| file.unwrap().metadata().unwrap().len());
        let sizes: Vec<u64> = sizes.collect();
        assert!(sizes.len() <= 2, "{sizes:?}");
        assert!(sizes.iter().all(|size| *size < 2 * FILE_BYTES), "{sizes:?}");
    }
}
