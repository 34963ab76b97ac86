//! `snapshot`: how long a member with a million tasks is held up by its own snapshot.
//!
//! The state is built by applying commands and written to a data directory, and a member is started
//! on it: a real log, a real disk, and no leader loops or scheduler. Small changes are submitted
//! continuously, first without snapshots, then while snapshots are written. Their latency shows
//! what a snapshot delays.

use std::time::{Duration, Instant};

use crate::{
    Bar, Histogram, Insider, Measure, Options, Plot, Report, Series, peak_memory, start_alone,
    write_crowd,
};
use anyhow::{Context, Result};

/// How long changes are asked for in peace.
const PEACE: Duration = Duration::from_secs(10);
/// Changes between two snapshots.
const BETWEEN: u64 = 100;

#[tokio::main]
pub(super) async fn main() -> Result<()> {
    let options = Options::from_arguments()?;
    let tasks: u64 = options.pick(1_000_000, 50_000);
    let snapshots = options.pick(5, 2);
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    write_crowd(folder.path(), tasks)?;
    let begun = Instant::now();
    let kernel = start_alone(folder.path()).await?;
    let mut started = Series::default();
    started.push(begun.elapsed());

    let mut client = Insider::new(&kernel, "bench".to_owned());
    let (mut unloaded, mut held) = (Series::default(), Series::default());
    let begun = Instant::now();
    while begun.elapsed() < PEACE {
        unloaded.push(client.change().await?);
    }
    let mut written = Series::default();
    for _ in 0..snapshots {
        let own = kernel.clone();
        let begun = Instant::now();
        let writing = tokio::spawn(async move { own.member().snapshot_now().await });
        while !writing.is_finished() {
            held.push(client.change().await?);
        }
        writing.await??;
        written.push(begun.elapsed());
        for _ in 0..BETWEEN {
            client.change().await?;
        }
    }
    let peak = peak_memory(std::process::id()).context("no peak")?;
    kernel.member().shutdown().await;

    let what = format!(
        "a member with {tasks} tasks of 1,000 workloads on 5,000 agents, alone, with a log on disk; one client repeatedly sets a namespace's weight while {snapshots} snapshots are written"
    );
    let reference = Measure::of("a change, without a snapshot", &unloaded);
    let mut report = Report::new("snapshot", what, options);
    report.measures =
        vec![Measure::of("a change while a snapshot is written", &held).against(&reference)];
    report.reference = vec![reference];
    report.breakdown = vec![
        Measure::of("a snapshot, written and synced", &written),
        Measure::of("startup from that snapshot", &started),
    ];
    report.peak_memory = Some(peak);
    let bars: Vec<Bar> = report
        .measures
        .iter()
        .chain(&report.reference)
        .map(Bar::from)
        .collect();
    let title = format!("snapshot: {tasks} tasks");
    let plot = Plot::new(&title, "latency of a small change, in ms")
        .bars("answered after", "ms", &bars)
        .histogram(&Histogram {
            title: "while a snapshot is written".to_owned(),
            unit: "ms".to_owned(),
            values: held.values().to_vec(),
            marks: Vec::new(),
        });
    report.publish(&plot)
}
