//! Tests of the revert backoff for an object that keeps being changed.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::object::Sync;
use kelson_model::time::WallTime;

use super::fake_kernel::service_key;
use super::harness::service;
use super::stepped_loop::SteppedLoop;
use crate::{Lineage, Loader, plan_source};

#[tokio::test]
async fn repeated_changes_are_reverted_with_backoff_until_a_quiet_period() {
    for is_held in [false, true] {
        let mut it = SteppedLoop::new().await;
        if is_held {
            it.stand.remove(&["web.yaml", "api.yaml"]);
            it.after(0).await;
        }
        for _ in 0..5 {
            assert!(it.change("web").await);
        }
        for seconds in [10, 20, 40, 80, 160, 300, 300] {
            assert!(!it.change("web").await);
            let due = WallTime(it.now.0 + seconds * 1000);
            assert_eq!(it.reconciler.wake(), Some(due));
            let source = it.stand.kernel.inspect(|state| state.source.clone());
            assert_eq!((source.sync, source.errors.len()), (Sync::OutOfSync, 1));
            let warning = &source.errors[0];
            assert!(warning.code == Code::RepeatedDrift && !warning.is_blocking());
            for part in ["shop/web", "alice", due.to_string().as_str()] {
                assert!(warning.message.contains(part), "{warning:?}");
            }
            // This is what `kelson why web` shows.
            let kept = source
                .kept
                .iter()
                .find(|it| it.object == service_key("web"));
            assert!(kept.unwrap().message.contains(&due.to_string()));
            it.reconciler.mark_dirty();
            it.after(seconds * 1000 - 1).await;
            assert!(it.has("web", 5));
            it.after(1).await;
            assert!(it.has("web", 1));
            assert!(
                it.stand
                    .kernel
                    .inspect(|state| state.source.errors.is_empty())
            );
        }
        it.after(15 * 60_000).await;
        for _ in 0..5 {
            assert!(it.change("web").await);
        }
    }
}

#[tokio::test]
async fn a_pause_delays_neither_other_objects_nor_commits() {
    let mut it = SteppedLoop::new().await;
    for _ in 0..5 {
        assert!(it.change("web").await);
    }
    assert!(!it.change("web").await);
    assert!(it.change("api").await);
    it.stand.commit(&[("api.yaml", service("api", 2))]);
    it.after(0).await;
    assert!(it.has("api", 2) && it.has("web", 5));
    let commit = it.stand.commit(&[("web.yaml", service("web", 3))]);
    it.after(0).await;
    assert!(it.has("web", 3));
    it.stand.settled(&commit).await;
}

#[tokio::test]
async fn a_dry_run_skips_paused_reverts_and_reports_until_when() {
    let mut it = SteppedLoop::new().await;
    for _ in 0..6 {
        it.change("web").await;
    }
    let repository = &it.stand.repository;
    let files = repository.open().at(repository.head());
    let mut loader = Loader::new(Arc::clone(&it.stand.validator));
    let desired = loader.load(&files, it.mirror.kinds()).unwrap();
    let record = it.mirror.source("dev").unwrap();
    let plan = plan_source(
        &desired,
        &it.mirror,
        record,
        None,
        Lineage::FastForward,
        it.now,
    );
    assert!(plan.is_empty());
    let due = it.reconciler.wake().unwrap().to_string();
    assert!(plan.report[0].message.contains(&due), "{plan:?}");
}
