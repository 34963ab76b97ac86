//! Archives: a cluster as one file, and a new cluster that begins with it.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests"
)]

use crate::support;

use std::fs::{self, File};
use std::path::Path;

use kelson_kernel::Kernel;
use kelson_kernel::backup::{BackupError, inspect_backup, restore_cluster, save_directory};
use kelson_model::code::Code;
use kelson_model::time::WallTime;
use kelson_state::Reply;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use self::support::{serve, start, weight, write};

/// Saves a running cluster by its API.
async fn save(kernel: &Kernel, file: &Path) {
    let address = serve(kernel).await;
    let mut stream = TcpStream::connect(&address).await.unwrap();
    let request = format!("GET /v1/snapshot HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let head = answer.windows(4).position(|four| four == b"\r\n\r\n");
    fs::write(file, &answer[head.unwrap() + 4..]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_starts_from_a_backup_and_adopts_none_of_its_members() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let file = folder.path().join("saved");
    let kernel = start(&old).await;
    write(&kernel, 1..20).await;
    let blob = kernel.put_blob(vec![7; 3 << 20]).await.unwrap();
    save(&kernel, &file).await;
    let before = kernel.state();
    let report = inspect_backup(&file).unwrap();
    assert_eq!(report.hash, before.hash().to_string());
    assert_eq!((report.head.index, report.blobs), (before.index, 1));

    let begun = restore_cluster(&file, &new, "", kernel.wall()).unwrap();
    let other = start(&new).await;
    let after = other.state();
    assert_eq!(after.cluster, begun.cluster.to_string());
    assert_ne!(after.cluster, before.cluster);
    assert_eq!(after.namespaces, before.namespaces);
    assert!(after.index.0 >= before.index.0 + 1_000_000);
    assert!(after.last_task.0 >= 1_000_000 && after.last_agent.0 >= 1_000_000);
    assert_eq!(other.blobs().get(&blob).unwrap(), vec![7; 3 << 20]);
    // A client of the old cluster is rejected as unknown.
    match other.submit(weight(19)).await.unwrap() {
        Reply::Refused(refusal) => assert_eq!(refusal.code, Code::ClientExpired),
        other => panic!("taken for new: {other:?}"),
    }
    // It is a cluster like any other, also after a restart.
    let since = after.time;
    let asked = |sequence| kelson_model::request::Submission {
        client: "another".to_owned(),
        since: kelson_model::time::ClusterTime(since.0 + 1),
        ..weight(sequence)
    };
    other.submit(asked(30)).await.unwrap();
    let hash = other.state().hash();
    other.member().shutdown().await;
    drop(other);
    let again = start(&new).await;
    assert_eq!(again.state().hash(), hash);
    assert!(matches!(
        again.submit(asked(31)).await.unwrap(),
        Reply::Done { .. }
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_survivor_that_does_not_run_is_enough() {
    let folder = tempfile::tempdir().unwrap();
    let (old, file) = (folder.path().join("old"), folder.path().join("saved"));
    let kernel = start(&old).await;
    write(&kernel, 1..10).await;
    kernel.member().snapshot_now().await.unwrap();
    write(&kernel, 10..20).await;
    let hash = kernel.state().hash().to_string();
    let in_use = save_directory(&old, WallTime(1), File::create(&file).unwrap());
    assert!(matches!(in_use, Err(BackupError::Raft(_))));
    kernel.member().shutdown().await;
    drop(kernel);
    let saved = save_directory(&old, WallTime(1), File::create(&file).unwrap()).unwrap();
    let report = inspect_backup(&file).unwrap();
    assert_eq!((report.hash, &report.head), (hash, &saved.head));
    let early = restore_cluster(&file, &folder.path().join("new"), "", WallTime(0));
    assert!(matches!(early, Err(BackupError::Clock { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_continue_after_all_that_others_may_have_assigned_while_the_survivor_was_down() {
    const WEEK: u64 = 7 * 24 * 3600;
    let folder = tempfile::tempdir().unwrap();
    let (old, file) = (folder.path().join("old"), folder.path().join("saved"));
    let kernel = start(&old).await;
    write(&kernel, 1..3).await;
    let later = WallTime(kernel.wall().0 + WEEK * 1000);
    kernel.member().shutdown().await;
    drop(kernel);
    save_directory(&old, later, File::create(&file).unwrap()).unwrap();
    let begun = restore_cluster(&file, &folder.path().join("new"), "", later).unwrap();
    assert!(begun.skipped > WEEK * 10_000, "{begun:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_is_cut_off_or_damaged_is_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("saved");
    let kernel = start(&folder.path().join("old")).await;
    kernel.put_blob(b"hello".to_vec()).await.unwrap();
    save(&kernel, &file).await;
    let good = fs::read(&file).unwrap();
    let other = folder.path().join("other");
    let refused = |bytes: &[u8], what: &str| {
        fs::write(&other, bytes).unwrap();
        let error = inspect_backup(&other).unwrap_err();
        assert!(matches!(error, BackupError::Damaged { .. }), "{what}");
        assert!(error.to_string().contains("other"), "{error}");
    };
    for cut in (0..good.len()).step_by(7) {
        refused(&good[..cut], &format!("cut at {cut}"));
    }
    for place in (0..good.len()).step_by(11) {
        let mut bad = good.clone();
        bad[place] ^= 1;
        refused(&bad, &format!("byte {place}"));
    }
    refused(&[&good[..], b"x"].concat(), "trailing data");
}
