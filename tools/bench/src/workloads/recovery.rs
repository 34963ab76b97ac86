//! `recovery`: how long a member with a million tasks takes from its start until it has answered a
//! change.
//!
//! The state is built by applying commands and written to a data directory as a snapshot, and a
//! member is started on it and stopped again: a real log, a real disk, and no scheduler. Then
//! changes are written after the snapshot, and the same is done with them. The reference, in the
//! same run: reading all files of the directory.

use std::path::Path;
use std::time::Instant;

use crate::{
    Bar, Insider, Measure, Options, Plot, Report, Series, peak_memory, start_alone, timed,
    write_crowd,
};
use anyhow::{Context, Result};
use serde_json::json;
use tokio::task::JoinSet;

/// Clients that write what stands behind the snapshot.
const CLIENTS: usize = 64;

#[tokio::main]
pub(super) async fn main() -> Result<()> {
    let (options, [tasks, changes, starts]) = Options::with_sizes([
        ("tasks", 1_000_000, 50_000),
        ("changes", 100_000, 5_000),
        ("starts", 5, 2),
    ])?;
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    write_crowd(folder.path(), u64::try_from(tasks)?)?;

    let mut of_snapshot = Found::default();
    for round in 0..starts {
        of_snapshot.start(folder.path(), round).await?;
    }
    write(folder.path(), changes).await?;
    let mut of_both = Found::default();
    for round in starts..starts * 2 {
        of_both.start(folder.path(), round).await?;
    }
    let mut bytes = 0;
    let read = Series::take(starts, |_| {
        let (read, took, _) = timed(|| read_all(&folder.path().join("raft")));
        bytes = read?;
        anyhow::Ok(took)
    })?;

    let what = format!(
        "a member with {tasks} tasks of 1,000 workloads on 5,000 agents, alone, started {starts} times on its snapshot, and {starts} times with {changes} changes to replay"
    );
    let reference = Measure::of("all files of the directory, read", &read);
    let of = |name: &str, series: &Series| Measure::of(name, series).against(&reference);
    let mut report = Report::new("recovery", what, options);
    report.measures = vec![
        of("start to the first acknowledged write", &of_snapshot.ready),
        of("the same, with changes to replay", &of_both.ready),
    ];
    report.breakdown = vec![
        of("start until elected leader", &of_snapshot.leads),
        of("the same, with changes to replay", &of_both.leads),
    ];
    report.reference = vec![reference];
    report.peak_memory = Some(peak_memory(std::process::id()).context("no peak")?);
    report.details = json!({"bytes": bytes});
    let bars: Vec<Bar> = report
        .measures
        .iter()
        .chain(&report.reference)
        .map(Bar::from)
        .collect();
    let title = format!("recovery: {tasks} tasks");
    let plot = Plot::new(&title, "ms from the start").bars("until", "ms", &bars);
    report.publish(&plot)
}

/// What came of all starts.
#[derive(Default)]
struct Found {
    leads: Series,
    ready: Series,
}

impl Found {
    async fn start(&mut self, folder: &Path, round: usize) -> Result<()> {
        let begun = Instant::now();
        let kernel = start_alone(folder).await?;
        self.leads.push(begun.elapsed());
        let mut client = Insider::new(&kernel, format!("start-{round}"));
        client.change().await?;
        self.ready.push(begun.elapsed());
        kernel.member().shutdown().await;
        Ok(())
    }
}

/// Writes changes into the log of the member with this data directory.
async fn write(folder: &Path, changes: usize) -> Result<()> {
    let kernel = start_alone(folder).await?;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let mut client = Insider::new(&kernel, format!("client-{number}"));
        clients.spawn(async move {
            for _ in 0..changes.div_ceil(CLIENTS) {
                client.change().await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(written) = clients.join_next().await {
        written??;
    }
    kernel.member().shutdown().await;
    Ok(())
}

/// Reads all files of a folder; gives how many bytes they have.
fn read_all(folder: &Path) -> Result<usize> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        bytes += if path.is_dir() {
            read_all(&path)?
        } else {
            std::fs::read(&path)?.len()
        };
    }
    Ok(bytes)
}
