//! Finds the rows that differ between two members and writes the divergence report.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use kelson_model::id::MemberId;
use kelson_proto::v1;
use kelson_state::State;
use kelson_state::codec::{HASH_VERSION, StateHash, TABLES};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::handle::kernel::Kernel;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::divergence_marker::{DivergenceError, FILE};

/// Maximum rows listed per table.
const MAX_REPORTED_ROWS: usize = 100;
/// Rows of one message.
const ROWS_PER_MESSAGE: usize = 2000;
/// How long a request waits for this member to reach a checkpoint.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(2);

/// Returns a checkpoint's hash for another member.
///
/// # Errors
/// The checkpoint has not been reached or was evicted.
pub(crate) async fn checkpoint_hash(
    checkpoints: &Checkpoints,
    number: u64,
) -> Result<v1::StateHashes, Status> {
    let hash = checkpoints.hash(number, CHECKPOINT_WAIT).await;
    let hash = hash.ok_or_else(|| Status::out_of_range("this member does not know it"))?;
    Ok(v1::StateHashes {
        hashing: HASH_VERSION,
        hash: hash.0.to_le_bytes().to_vec().into(),
    })
}

/// Streams the hashes of all rows at a checkpoint.
///
/// # Errors
/// The checkpoint has not been reached or was evicted.
pub(crate) async fn checkpoint_row_hashes(
    checkpoints: &Checkpoints,
    number: u64,
) -> Result<mpsc::Receiver<Result<v1::RowHashes, Status>>, Status> {
    let state = checkpoints.state(number, CHECKPOINT_WAIT).await;
    let state = state.ok_or_else(|| Status::out_of_range("this member does not know it"))?;
    let (sender, parts) = mpsc::channel(4);
    // The thread exits after the last row. It no longer blocks once the receiver is dropped.
    spawn_blocking(move || {
        let mut part = v1::RowHashes::default();
        let mut hashes = Vec::new();
        let send = |part: &mut v1::RowHashes, hashes: &mut Vec<u8>| {
            part.hashes = std::mem::take(hashes).into();
            let _ = sender.blocking_send(Ok(std::mem::take(part)));
        };
        state.for_each_row_hash(&mut |table, name, hash| {
            let number = table.form().number;
            if part.table != number || part.names.len() >= ROWS_PER_MESSAGE {
                send(&mut part, &mut hashes);
                part.table = number;
            }
            part.names.push(name);
            hashes.extend(hash.0.to_le_bytes());
        });
        send(&mut part, &mut hashes);
    });
    Ok(parts)
}

/// Rows by table and name.
type Rows = BTreeMap<(u32, String), StateHash>;

/// The rows that differ between this member and another.
pub(super) struct RowDiff {
    own: Rows,
    /// Per table, the number of differing rows and the first names.
    found: BTreeMap<u32, (usize, Vec<String>)>,
}

impl RowDiff {
    pub(super) fn new(own: &State) -> Self {
        let mut rows = Rows::new();
        own.for_each_row_hash(&mut |table, name, hash| {
            rows.insert((table.form().number, name), hash);
        });
        Self {
            own: rows,
            found: BTreeMap::new(),
        }
    }

    fn note(&mut self, table: u32, name: String) {
        let (count, names) = self.found.entry(table).or_default();
        *count += 1;
        if names.len() < MAX_REPORTED_ROWS {
            names.push(name);
        }
    }

    /// Compares rows of the other member.
    pub(super) fn compare(&mut self, rows: v1::RowHashes) {
        let hashes = rows.hashes.chunks_exact(size_of::<u128>());
        for (name, hash) in rows.names.into_iter().zip(hashes) {
            let hash = hash.try_into().map(u128::from_le_bytes).map(StateHash);
            let key = (rows.table, name);
            if self.own.remove(&key) != hash.ok() {
                self.note(key.0, key.1);
            }
        }
    }

    /// Formats the result. Call it after all of the other member's rows were compared.
    pub(super) fn text(mut self) -> String {
        for (table, name) in std::mem::take(&mut self.own).into_keys() {
            self.note(table, name);
        }
        let mut text = String::new();
        for (number, (count, names)) in self.found {
            let table = TABLES.iter().find(|table| table.form().number == number);
            let table = table.map_or("a table", |table| table.form().name);
            let names = names.join(", ");
            // Writing to a string cannot fail.
            let _ = writeln!(text, "  {table}: {count} rows differ: {names}");
        }
        if text.is_empty() {
            text.push_str("  cluster-wide values: counters, time or cluster version\n");
        }
        text
    }
}

/// Writes the report of a member that stops.
pub(super) fn write(kernel: &Kernel, right: u64, number: u64, rows: &str) -> DivergenceError {
    let (own, right) = (MemberId(kernel.member().id()), MemberId(right));
    let report = kernel.config().data_dir.join(FILE);
    let text = format!(
        "The state of {own} has diverged from the cluster: it differs from that of {right}.\nCluster {cluster}, checkpoint {number}, kelson {version}. Differences:\n\n{rows}\n{own} has stopped and will not start while this file exists, because it would act on incorrect state. The cause is a disk or memory failure, or a bug in Kelson. Keep a copy of this directory for analysis. Then:\n\n1. kelson members remove {own}\n2. give the node an empty data directory, and join it again\n\nIf the cluster has no quorum without {own}, delete this file and restart the member. It participates until the next comparison, which is long enough for step 1.\n",
        cluster = kernel.member().cluster(),
        version = env!("CARGO_PKG_VERSION"),
    );
    tracing::error!(%own, %right, report = %report.display(), "stopping: this member's state has diverged from the cluster's\n{text}");
    if let Err(error) = std::fs::write(&report, text) {
        tracing::error!(%error, report = %report.display(), "the report could not be written");
    }
    DivergenceError { report }
}
