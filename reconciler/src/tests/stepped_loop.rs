//! A test harness that runs sync passes step by step on a simulated clock.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use kelson_model::time::WallTime;
use serde_json::json;

use super::harness::{Harness, service};
use crate::client::{BatchStream, KernelPort as _};
use crate::config::{ReconcilerConfig, ReconcilerHooks};
use crate::observed::mirror::{MIRRORED, Mirror};
use crate::revision::tip::ChangeSignal;
use crate::source::RefWatcher;
use crate::sync::pass::Reconciler;
use crate::sync::retry::PassError;

pub(super) struct SteppedLoop {
    pub(super) stand: Harness,
    pub(super) reconciler: Reconciler,
    rows: BatchStream,
    pub(super) mirror: Mirror,
    pub(super) now: WallTime,
    config: ReconcilerConfig,
    refs: RefWatcher,
}

/// Creates a loop with empty state.
fn new_reconciler(harness: &Harness, config: &ReconcilerConfig, refs: &RefWatcher) -> Reconciler {
    let hooks = ReconcilerHooks {
        validator: Arc::clone(&harness.validator),
        ..ReconcilerHooks::default()
    };
    Reconciler::new(
        config,
        (Arc::new(config.open().unwrap()), None),
        Arc::new(harness.kernel.clone()),
        &hooks,
        ChangeSignal::Refs(refs.subscribe()),
    )
}

impl SteppedLoop {
    /// With the Services `web` and `api` applied.
    pub(super) async fn new() -> Self {
        Self::for_source(Harness::new(), "dev").await
    }

    /// The same for an Environment, whose revision health is recorded.
    pub(super) async fn for_environment() -> Self {
        let harness = Harness::new();
        harness.kernel.put_environment("staging");
        Self::for_source(harness, "Environment/staging").await
    }

    async fn for_source(harness: Harness, source: &str) -> Self {
        harness.commit(&[
            ("web.yaml", service("web", 1)),
            ("api.yaml", service("api", 1)),
        ]);
        let config = ReconcilerConfig {
            source: source.to_owned(),
            ..ReconcilerConfig::dev(harness.repository.path.clone())
        };
        let git = config.open().unwrap();
        let refs = RefWatcher::spawn(git.watch_paths(), config.poll).unwrap();
        let reconciler = new_reconciler(&harness, &config, &refs);
        let mut clocked = Self {
            rows: harness.kernel.watch(&MIRRORED),
            stand: harness,
            reconciler,
            mirror: Mirror::default(),
            now: WallTime(1_000_000),
            config,
            refs,
        };
        clocked.after(0).await;
        clocked
    }

    /// Advances the clock, then runs passes until one writes nothing.
    pub(super) async fn after(&mut self, millis: u64) {
        self.now = WallTime(self.now.0 + millis);
        if self.reconciler.wake().is_some_and(|due| due <= self.now) {
            self.reconciler.mark_dirty();
        }
        for _ in 0..20 {
            if !self.pass().await.unwrap() {
                return;
            }
        }
        panic!("the loop does not come to rest");
    }

    /// Runs one pass. Returns whether it wrote anything.
    pub(super) async fn pass(&mut self) -> Result<bool, PassError> {
        // A task that has exhausted its cooperative budget would find no rows.
        tokio::task::yield_now().await;
        while let Some(Some(batch)) = self.rows.next().now_or_never() {
            self.mirror.apply_batch(batch, self.now);
        }
        self.reconciler.update_mirror(self.mirror.clone());
        let before = self.stand.kernel.inspect(|state| state.index);
        self.reconciler.pass(self.now).await?;
        Ok(self.stand.kernel.inspect(|state| state.index) != before)
    }

    /// Replaces the loop with a new one, as after a crash.
    pub(super) fn restart(&mut self) {
        self.reconciler = new_reconciler(&self.stand, &self.config, &self.refs);
        self.rows = self.stand.kernel.watch(&MIRRORED);
        self.mirror = Mirror::default();
    }

    /// Changes a Service manually. Returns whether it is reverted immediately.
    pub(super) async fn change(&mut self, name: &str) -> bool {
        self.stand.kernel.set(name, "/instances", json!(5));
        self.after(0).await;
        self.has(name, 1)
    }

    pub(super) fn has(&self, name: &str, instances: u32) -> bool {
        let spec = self.stand.kernel.inspect(|state| state.spec(name));
        spec.unwrap()["instances"] == instances
    }
}
