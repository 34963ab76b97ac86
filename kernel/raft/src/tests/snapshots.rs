//! Snapshots, compaction, and restarts across them.

use std::fs;
use std::process::Command;

use futures_util::future::try_join_all;

use super::*;
use crate::{RaftError, ReplayLimit, SnapshotError, inspect_directory};

async fn propose_numbers(running: &Running, range: std::ops::Range<usize>) {
    let lines = numbered(range).into_iter();
    let proposals = lines.map(|line| running.member.propose(line));
    within(try_join_all(proposals)).await.unwrap();
}

fn files(directory: &Path) -> Vec<std::path::PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    files
}

#[tokio::test]
async fn a_restart_across_a_snapshot_and_a_compaction_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let running = start(directory.path()).await;
    propose_numbers(&running, 0..300).await;
    within(running.member.snapshot_now()).await.unwrap();
    propose_numbers(&running, 300..600).await;
    within(running.member.snapshot_now()).await.unwrap();
    propose_numbers(&running, 600..650).await;
    let lines = running.lines();
    running.shutdown().await;
    let first = files(&directory.path().join("log"))
        .first()
        .unwrap()
        .clone();
    assert!(
        !first.ends_with("0000000000000001.wal"),
        "the oldest segments are gone: {}",
        first.display()
    );
    assert_eq!(files(&directory.path().join("snapshots")).len(), 2);

    let running = start(directory.path()).await;
    assert_eq!(running.lines(), lines);
    assert_eq!(running.propose("650").await, "line 651");
    running.shutdown().await;
}

#[tokio::test]
async fn a_damaged_newest_snapshot_costs_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let running = start(directory.path()).await;
    for range in [0..200, 200..400, 400..600] {
        propose_numbers(&running, range).await;
        within(running.member.snapshot_now()).await.unwrap();
    }
    propose_numbers(&running, 600..610).await;
    let lines = running.lines();
    running.shutdown().await;
    let newest = files(&directory.path().join("snapshots")).pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    let middle = bytes.len() / 2;
    *bytes.get_mut(middle).unwrap() ^= 4;
    fs::write(&newest, bytes).unwrap();

    let running = start(directory.path()).await;
    assert_eq!(running.lines(), lines);
    running.shutdown().await;
}

/// Starts a member so many times, each in a new term.
async fn start_again(directory: &Path, times: u32) -> Running {
    for _ in 1..times {
        start(directory).await.shutdown().await;
    }
    start(directory).await
}

/// Simulates a power failure after a leader's snapshot is in place but before the log is updated.
#[tokio::test]
async fn a_log_of_another_history_is_dropped_for_the_snapshot_that_was_being_installed() {
    // The log's term and its end are each before or after the snapshot's.
    for (terms, entries) in [(1, 20), (3, 20), (1, 2), (3, 2)] {
        let [own, leaders] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, leaders) = (own.path(), leaders.path());
        start(own).await.shutdown().await;
        let copied = Command::new("cp")
            .arg("-a")
            .args([&own.join("."), leaders])
            .status();
        assert!(copied.unwrap().success());
        let running = start_again(own, terms).await;
        propose_numbers(&running, 100..100 + entries).await;
        running.shutdown().await;
        let leader = start_again(leaders, 2).await;
        propose_numbers(&leader, 0..10).await;
        within(leader.member.snapshot_now()).await.unwrap();
        let lines = leader.lines();
        leader.shutdown().await;
        let snapshot = files(&leaders.join("snapshots")).pop().unwrap();
        let installed = own.join(snapshot.strip_prefix(leaders).unwrap());
        fs::copy(&snapshot, installed).unwrap();

        // A backup of this member also excludes that log.
        let mut journal = Journal::default();
        let found = inspect_directory(own, &mut journal, ReplayLimit::EndOfLog).unwrap();
        assert_eq!(found.committed, Some(found.applied), "a snapshot is agreed");
        assert_eq!((&journal.lines, found.errors), (&lines, Vec::new()));
        let running = start(own).await;
        assert_eq!(running.lines(), lines, "{terms} terms, {entries} entries");
        assert_eq!(running.propose("10").await, "line 11");
        running.shutdown().await;
        let running = start(own).await;
        assert_eq!(running.lines().len(), 11);
        running.shutdown().await;
    }
}

#[tokio::test]
async fn a_log_without_the_snapshot_that_it_follows_is_refused_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let running = start(directory.path()).await;
    for range in [0..200, 200..400] {
        propose_numbers(&running, range).await;
        within(running.member.snapshot_now()).await.unwrap();
    }
    running.shutdown().await;
    fs::remove_dir_all(directory.path().join("snapshots")).unwrap();
    let refused = start_with(config(directory.path())).await.err().unwrap();
    assert!(
        matches!(refused, RaftError::SnapshotBehindLog { snapshot: None, .. }),
        "{refused}"
    );
}

#[tokio::test]
async fn enough_logged_bytes_trigger_a_snapshot() {
    snapshots_are_made(|config| config.snapshot_after_bytes = 20_000).await;
}

#[tokio::test]
async fn a_long_apply_time_triggers_a_snapshot() {
    snapshots_are_made(|config| {
        config.snapshot_after_bytes = u64::MAX;
        config.snapshot_after_applying = Duration::from_millis(1);
    })
    .await;
}

async fn snapshots_are_made(set: impl FnOnce(&mut MemberConfig)) {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    set(&mut config);
    let running = start_with(config).await.unwrap();
    within(async {
        let mut next = 0;
        while files(&directory.path().join("snapshots"))
            .iter()
            .filter(|file| file.extension().is_some_and(|kind| kind == "snapshot"))
            .count()
            < 2
        {
            propose_numbers(&running, next..next + 50).await;
            next += 50;
        }
    })
    .await;
    let lines = running.lines();
    running.shutdown().await;
    assert_eq!(start(directory.path()).await.lines(), lines);
}

#[tokio::test]
async fn a_snapshot_without_new_entries_is_a_no_op() {
    let directory = tempfile::tempdir().unwrap();
    let running = start(directory.path()).await;
    propose_numbers(&running, 0..10).await;
    within(running.member.snapshot_now()).await.unwrap();
    let before = files(&directory.path().join("snapshots"));
    within(running.member.snapshot_now()).await.unwrap();
    assert_eq!(files(&directory.path().join("snapshots")), before);
    running.shutdown().await;
}

#[tokio::test]
async fn a_failed_snapshot_is_reported_and_the_member_continues() {
    let directory = tempfile::tempdir().unwrap();
    let running = start(directory.path()).await;
    for expected in [0, 1] {
        running.propose("a").await;
        running.propose("break snapshots").await;
        let failed = within(running.member.snapshot_now()).await.unwrap_err();
        assert!(matches!(*failed, SnapshotError::Io { .. }), "{failed}");
        assert_eq!(files(&directory.path().join("snapshots")).len(), expected);
        running.propose("mend snapshots").await;
        within(running.member.snapshot_now()).await.unwrap();
    }
    let lines = running.lines();
    running.shutdown().await;
    assert_eq!(start(directory.path()).await.lines(), lines);
}
