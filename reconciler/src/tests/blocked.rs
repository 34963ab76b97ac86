//! A source that cannot start its sync loop reports that.

use std::sync::Arc;

use kelson_model::object::{Health, Sync};

use super::fake_kernel::InjectedFailure;
use super::stepped_loop::SteppedLoop;
use crate::config::ReconcilerHooks;
use crate::sync::supervisor::{pause_soaks, report_blocked};

#[tokio::test]
async fn a_blocked_source_is_reported_once_and_recovers() {
    let mut it = SteppedLoop::new().await;
    let kernel = it.stand.kernel.clone();
    let before = kernel.inspect(|state| state.count("report"));
    kernel.inject_failure("report", InjectedFailure::Lost);
    for _ in 0..3 {
        report_blocked(&kernel, "dev", "not mounted".to_owned()).await;
    }
    kernel.inspect(|state| {
        assert_eq!(state.source.sync, Sync::Unknown);
        assert_eq!(state.held(), Some("RepositoryMissing"));
        assert_eq!(state.count("report"), before + 1);
    });
    it.restart();
    it.after(0).await;
    assert_eq!(kernel.inspect(|state| state.source.sync), Sync::Synced);
}

#[tokio::test]
async fn retrying_a_soak_reset_does_not_feed_the_watchdog() {
    let it = SteppedLoop::for_environment().await;
    let (kernel, notes) = (&it.stand.kernel, it.stand.kernel.clone());
    let hooks = ReconcilerHooks {
        on_heartbeat: Arc::new(move |doing, _| notes.note(doing.to_owned())),
        ..ReconcilerHooks::default()
    };
    assert_eq!(
        kernel.inspect(|state| state.source.health()),
        Health::Healthy
    );
    for _ in 0..10 {
        kernel.inject_failure("fate", InjectedFailure::Lost);
    }
    tokio::time::pause();
    pause_soaks(kernel, &hooks).await;
    kernel.inspect(|state| {
        assert_eq!(state.notes.len(), 1);
        assert_eq!(state.source.health(), Health::Progressing);
    });
}
