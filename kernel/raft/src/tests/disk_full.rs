//! Tests of a full disk. They mount a small tmpfs, so without root they are skipped with a message.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use kelson_model::report::{LoopReport, LoopState};

use super::harness::{Cluster, Load, assert_exactly_once};
use super::*;
use crate::config::WriteObserver;
use crate::disk_reserve::DiskReserve;
use crate::log::{LogOptions, LogStore};
use crate::{ProposeError, RaftError};
use kelson_kernel_runtime::watchdog::Watchdog;

/// A small file system that is unmounted when dropped.
struct SmallDisk {
    directory: tempfile::TempDir,
}

impl SmallDisk {
    fn mount(bytes: usize) -> Option<Self> {
        Self::mount_at(tempfile::tempdir().unwrap(), bytes)
    }

    fn mount_at(directory: tempfile::TempDir, bytes: usize) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            kelson_testkit::skip("only root can mount a small tmpfs");
            return None;
        }
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"])
            .arg(directory.path())
            .output();
        match mounted {
            Ok(output) if output.status.success() => Some(Self { directory }),
            Ok(output) => {
                kelson_testkit::skip(format!(
                    "no tmpfs can be mounted here: {}",
                    String::from_utf8_lossy(&output.stderr).trim()
                ));
                None
            }
            Err(error) => {
                kelson_testkit::skip(format!("mount cannot be run: {error}"));
                None
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.directory.path())
            .status();
    }
}

impl SmallDisk {
    fn resize(&self, bytes: usize) {
        let resized = Command::new("mount")
            .args(["-o", &format!("remount,size={bytes}")])
            .arg(self.directory.path())
            .status()
            .unwrap();
        assert!(resized.success());
    }
}

fn small_disk_config(directory: &Path) -> MemberConfig {
    MemberConfig {
        reserve_bytes: 256 << 10,
        segment_bytes: 64 << 10,
        ..config(directory)
    }
}

#[tokio::test]
async fn a_full_disk_rejects_proposals_until_space_is_freed() {
    let Some(disk) = SmallDisk::mount(2 << 20) else {
        return;
    };
    let directory = disk.directory.path().join("data");
    let running = start_with(small_disk_config(&directory)).await.unwrap();
    let mut answered = 0;
    let refused = loop {
        match within(
            running
                .member
                .propose(format!("{answered} {}", "x".repeat(1000))),
        )
        .await
        {
            Ok(_) => answered += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(
        refused,
        ProposeError::DiskFull,
        "what was given back is not for new load"
    );
    assert_eq!(running.lines().len(), answered, "it still answers");
    let late = running.member.inner.config.watchdog.unhealthy();
    let place = directory.display().to_string();
    let is_reported = |one: &LoopReport| {
        one.name == "log"
            && one.state == LoopState::Blocked
            && one.doing.starts_with("the disk is full: ")
            && one.doing.contains("of the 524288 needed at ")
            && one.doing.contains(&place)
    };
    assert!(late.iter().any(is_reported), "{late:?}");
    let lines = running.lines();
    running.shutdown().await;

    let running = start_with(small_disk_config(&directory)).await.unwrap();
    assert_eq!(running.lines(), lines, "everything answered is there");
    let refused = within(running.member.propose("more")).await.unwrap_err();
    assert_eq!(refused, ProposeError::DiskFull);
    disk.resize(8 << 20);
    running.propose("more").await;
    assert!(running.member.inner.config.watchdog.unhealthy().is_empty());
    for _ in 0..2 {
        within(running.member.snapshot_now()).await.unwrap();
        running.propose("and more").await;
    }
    running.shutdown().await;
}

#[tokio::test]
async fn a_write_blocked_by_a_full_disk_completes_when_space_is_freed() {
    let Some(disk) = SmallDisk::mount(1 << 20) else {
        return;
    };
    let directory = disk.directory.path().join("data");
    let without_reserve = MemberConfig {
        reserve_bytes: 0,
        ..config(&directory)
    };
    let running = start_with(without_reserve).await.unwrap();
    running.propose("before").await;
    let filler = disk.directory.path().join("filler");
    let _ = std::fs::write(&filler, vec![0; 1 << 20]);
    // Exceed the rest of the last page, which accepts a few bytes even on a full disk.
    let large = "x".repeat(10_000);
    let mut waits = Box::pin(running.member.propose(large.clone()));
    let early = tokio::time::timeout(Duration::from_millis(300), &mut waits).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(running.lines(), ["before"], "it still answers");
    std::fs::remove_file(&filler).unwrap();
    within(waits).await.unwrap();
    running.shutdown().await;
    let running = start_with(config(&directory)).await.unwrap();
    assert_eq!(running.lines(), ["before".to_owned(), large]);
    running.shutdown().await;
}

/// Proposes `line` until the disk has space for it.
async fn propose_when_accepted(running: &Running, line: &str) {
    within(async {
        while running.member.propose(line.to_owned()).await == Err(ProposeError::DiskFull) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_disk_full_of_old_entries_is_compacted_each_time() {
    let Some(disk) = SmallDisk::mount(2 << 20) else {
        return;
    };
    let directory = disk.directory.path().join("data");
    let running = start_with(small_disk_config(&directory)).await.unwrap();
    running.propose("kept").await;
    let noise = format!("noise {}", "x".repeat(20_000));
    for line in ["first", "second", "third"] {
        while within(running.member.propose(noise.clone())).await.is_ok() {}
        propose_when_accepted(&running, line).await;
    }
    assert_eq!(running.lines(), ["kept", "first", "second", "third"]);
    assert!(directory.join("reserve").exists());
    running.shutdown().await;
    let running = start_with(small_disk_config(&directory)).await.unwrap();
    assert_eq!(running.lines(), ["kept", "first", "second", "third"]);
    running.shutdown().await;
}

#[tokio::test]
async fn a_compaction_that_found_no_space_is_retried() {
    let Some(disk) = SmallDisk::mount(2 << 20) else {
        return;
    };
    let directory = disk.directory.path().join("data");
    let running = start_with(small_disk_config(&directory)).await.unwrap();
    running.propose("kept").await;
    let noise = format!("noise {}", "x".repeat(20_000));
    for _ in 0..45 {
        running.propose(noise.clone()).await;
    }
    running.propose("in a later segment").await;
    // Another program takes all free space, including that of the reserve.
    let filler = disk.directory.path().join("filler");
    std::fs::rename(
        directory.join("reserve"),
        disk.directory.path().join("taken"),
    )
    .unwrap();
    std::fs::write(&filler, vec![0; 2 << 20]).unwrap_err();
    running.member.inner.reserve.release();
    within(running.member.snapshot_now()).await.unwrap_err();
    // The member's own attempt fails meanwhile.
    tokio::time::sleep(Duration::from_millis(200)).await;
    // This frees enough for a snapshot, but not for the reserve.
    std::fs::remove_file(disk.directory.path().join("taken")).unwrap();
    propose_when_accepted(&running, "again").await;
    assert_eq!(running.lines(), ["kept", "in a later segment", "again"]);
    running.shutdown().await;
}

#[tokio::test]
async fn a_log_is_opened_with_the_reserve_on_a_disk_that_others_have_filled() {
    let Some(disk) = SmallDisk::mount(1 << 20) else {
        return;
    };
    let directory = disk.directory.path().join("data");
    let running = start_with(small_disk_config(&directory)).await.unwrap();
    let cluster = running.member.inner.cluster;
    running.propose("x".repeat(70_000)).await;
    running.propose("in a second segment").await;
    running.shutdown().await;
    let _ = std::fs::write(disk.directory.path().join("filler"), vec![0; 1 << 20]);
    // Each time the vote and the marks are written again, until the last page is full.
    for _ in 0..100 {
        let options = LogOptions {
            directory: directory.join("log"),
            cluster,
            segment_bytes: 64 << 10,
            cache_bytes: 0,
            reserve: Arc::new(DiskReserve::open(&directory, 256 << 10)),
            watchdog: Watchdog::default(),
            on_write: WriteObserver::default(),
        };
        let log = LogStore::open(options, None).unwrap();
        log.watch().close_and_wait();
    }
}

#[tokio::test]
async fn a_full_disk_is_reported_at_startup() {
    let Some(disk) = SmallDisk::mount(64 << 10) else {
        return;
    };
    let filler = disk.directory.path().join("filler");
    let _ = std::fs::write(&filler, vec![0; 64 << 10]);
    let refused = start_with(config(&disk.directory.path().join("data")))
        .await
        .err()
        .unwrap();
    let text = refused.to_string();
    assert!(
        matches!(
            refused,
            RaftError::Io { .. } | RaftError::Log(_) | RaftError::Snapshot(_) | RaftError::Fatal(_)
        ),
        "{text}"
    );
    assert!(
        text.to_lowercase().contains("no space") || text.contains("os error 28"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_steps_down_and_catches_up_later() {
    let mut cluster = Cluster::start_with(2, |config| {
        config.reserve_bytes = 256 << 10;
        config.segment_bytes = 64 << 10;
        config.kept_entries = 100_000;
    })
    .await;
    let Some(disk) = SmallDisk::mount(2 << 20) else {
        return;
    };
    cluster.move_to(3, disk.directory.path().join("data"));
    cluster.run(3).await;
    cluster.add_voter(1, 3).await;
    let members = [1, 2].map(|id| cluster.member(id).clone());
    let load = Load::start("load", 2, members.to_vec());
    within(cluster.member(1).transfer(3)).await.unwrap();
    // As the leader it writes until the disk is full. The other two then continue without it.
    for line in 0.. {
        let line = format!("{line} {}", "x".repeat(10_000));
        cluster.write(&[3, 1, 2], &line).await;
        if cluster.member(3).inner.reserve.is_missing() {
            break;
        }
    }
    cluster.write(&[1, 2], "without it").await;
    assert_ne!(cluster.leader_of(&[1, 2]).await, 3);
    disk.resize(64 << 20);
    let answered = load.stop().await;
    assert_exactly_once(&answered, &cluster.converge().await);
    cluster.shutdown().await;
}
