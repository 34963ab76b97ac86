//! Tests of the reference watcher. Every wait is for an event and has a deadline.

use std::time::Duration;

use super::fixture::{Repository, git_in};
use crate::source::{GitSource, RefWatcher, Tip, WakeupCause, WatchMode};

const DEADLINE: Duration = Duration::from_secs(30);
/// Longer than any test waits, so a detected change must come from a notification.
const NEVER: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_millis(20);

/// Checks the tip after each wakeup, as the sync loop does, until it matches.
async fn until(watcher: &mut RefWatcher, source: &GitSource, wanted: impl Fn(Option<Tip>) -> bool) {
    let looked = async {
        while !wanted(source.tip().ok()) {
            assert!(watcher.changed().await);
        }
    };
    tokio::time::timeout(DEADLINE, looked).await.unwrap();
}

async fn armed(source: &GitSource, interval: Duration) -> RefWatcher {
    let mut watcher = RefWatcher::spawn(source.watch_paths(), interval).unwrap();
    tokio::time::timeout(DEADLINE, watcher.changed())
        .await
        .unwrap();
    assert_eq!(watcher.subscribe().borrow().mode, WatchMode::Notify);
    watcher
}

#[tokio::test]
async fn a_commit_is_noticed_by_notification() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    let mut watcher = armed(&source, NEVER).await;
    for number in 0..3 {
        let next = Tip::Commit(repository.commit(&[("a.yaml", &format!("{number}"))]));
        until(&mut watcher, &source, |tip| tip.as_ref() == Some(&next)).await;
        assert_eq!(watcher.subscribe().borrow().cause, WakeupCause::Change);
    }
    watcher.stop();
}

#[tokio::test]
async fn the_first_commit_of_an_unborn_branch_is_noticed() {
    let repository = Repository::new();
    let source = repository.open();
    let mut watcher = armed(&source, NEVER).await;
    let first = Tip::Commit(repository.commit(&[("a.yaml", "1")]));
    until(&mut watcher, &source, |tip| tip.as_ref() == Some(&first)).await;
}

#[tokio::test]
async fn packing_and_deleting_a_branch_are_noticed() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    let mut watcher = armed(&source, NEVER).await;
    repository.git(["pack-refs", "--all"]);
    tokio::time::timeout(DEADLINE, watcher.changed())
        .await
        .unwrap();
    assert!(matches!(source.tip().unwrap(), Tip::Commit(_)));
    repository.git(["update-ref", "-d", "refs/heads/main"]);
    until(&mut watcher, &source, |tip| tip == Some(Tip::Missing)).await;
}

#[tokio::test]
async fn a_branch_in_a_new_directory_is_noticed() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = GitSource::open(&repository.path, Some("team/deep/one"), None).unwrap();
    // A new directory is watched only after a short delay. Polling covers that gap.
    let mut watcher = armed(&source, SOON).await;
    repository.git(["branch", "team/deep/one"]);
    until(&mut watcher, &source, |tip| {
        matches!(tip, Some(Tip::Commit(_)))
    })
    .await;
}

#[tokio::test]
async fn a_commit_in_a_linked_work_tree_is_noticed() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let linked = repository.path.parent().unwrap().join("linked");
    repository.git([
        "worktree",
        "add",
        "--quiet",
        "-b",
        "side",
        linked.to_str().unwrap(),
    ]);
    let source = GitSource::open(&linked, None, None).unwrap();
    let before = source.tip().unwrap();
    let mut watcher = armed(&source, NEVER).await;
    git_in(
        &linked,
        ["commit", "--quiet", "--allow-empty", "--message", "side"],
    );
    until(&mut watcher, &source, |tip| {
        tip.is_some_and(|tip| tip != before)
    })
    .await;
}

#[tokio::test]
async fn a_repository_that_comes_back_is_watched_again() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    let mut watcher = armed(&source, SOON).await;
    std::fs::remove_dir_all(&repository.path).unwrap();
    until(&mut watcher, &source, |tip| tip.is_none()).await;
    let polling = async {
        while watcher.subscribe().borrow().mode != WatchMode::Polling {
            assert!(watcher.changed().await);
        }
    };
    tokio::time::timeout(DEADLINE, polling).await.unwrap();
    repository.init();
    let notified = async {
        while watcher.subscribe().borrow().mode != WatchMode::Notify {
            assert!(watcher.changed().await);
        }
    };
    tokio::time::timeout(DEADLINE, notified).await.unwrap();
    let next = Tip::Commit(repository.commit(&[("b.yaml", "1")]));
    until(&mut watcher, &source, |tip| tip.as_ref() == Some(&next)).await;
}

#[tokio::test]
async fn unreceived_wakeups_are_coalesced() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    let mut watcher = armed(&source, NEVER).await;
    repository.commit(&[("a.yaml", "2")]);
    let last = Tip::Commit(repository.commit(&[("a.yaml", "3")]));
    until(&mut watcher, &source, |tip| tip.as_ref() == Some(&last)).await;
    watcher.stop();
}

#[tokio::test]
async fn stopping_a_watcher_wakes_its_subscribers() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let watcher = armed(&repository.open(), NEVER).await;
    let mut other = watcher.subscribe();
    watcher.stop();
    let ended = async { while other.changed().await.is_ok() {} };
    tokio::time::timeout(DEADLINE, ended).await.unwrap();
}
