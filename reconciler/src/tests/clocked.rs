//! A loop whose passes are made here, at times that the test says.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use kelson_model::time::WallTime;
use serde_json::json;

use super::stand::{Stand, service};
use crate::client::{BatchStream, KernelPort as _};
use crate::config::{Config, Hooks};
use crate::observed::mirror::{MIRRORED, Mirror};
use crate::revision::tip::Beats;
use crate::source::RefWatcher;
use crate::sync::pass::Reconciler;
use crate::sync::retry::Trouble;

pub(super) struct Clocked {
    pub(super) stand: Stand,
    pub(super) reconciler: Reconciler,
    rows: BatchStream,
    pub(super) mirror: Mirror,
    pub(super) now: WallTime,
    config: Config,
    refs: RefWatcher,
}

/// A loop that knows nothing yet.
fn begin(stand: &Stand, config: &Config, refs: &RefWatcher) -> Reconciler {
    let hooks = Hooks {
        validator: Arc::clone(&stand.validator),
        ..Hooks::default()
    };
    Reconciler::new(
        config,
        (Arc::new(config.open().unwrap()), None),
        Arc::new(stand.kernel.clone()),
        &hooks,
        Beats::Refs(refs.subscribe()),
    )
}

impl Clocked {
    /// With the Services `web` and `api` applied.
    pub(super) async fn new() -> Self {
        Self::of(Stand::new(), "dev").await
    }

    /// The same for an Environment, whose fate is kept.
    pub(super) async fn of_environment() -> Self {
        let stand = Stand::new();
        stand.kernel.put_environment("staging");
        Self::of(stand, "Environment/staging").await
    }

    async fn of(stand: Stand, source: &str) -> Self {
        stand.commit(&[
            ("web.yaml", service("web", 1)),
            ("api.yaml", service("api", 1)),
        ]);
        let config = Config {
            source: source.to_owned(),
            ..Config::dev(stand.repository.path.clone())
        };
        let git = config.open().unwrap();
        let refs = RefWatcher::spawn(git.watch_paths(), config.poll).unwrap();
        let reconciler = begin(&stand, &config, &refs);
        let mut clocked = Self {
            rows: stand.kernel.watch(&MIRRORED),
            stand,
            reconciler,
            mirror: Mirror::default(),
            now: WallTime(1_000_000),
            config,
            refs,
        };
        clocked.after(0).await;
        clocked
    }

    /// Lets milliseconds go by, then makes passes until one writes nothing.
    pub(super) async fn after(&mut self, millis: u64) {
        self.now = WallTime(self.now.0 + millis);
        if self.reconciler.wake().is_some_and(|due| due <= self.now) {
            self.reconciler.stir();
        }
        for _ in 0..20 {
            if !self.pass().await.unwrap() {
                return;
            }
        }
        panic!("the loop does not come to rest");
    }

    /// Makes one pass; says whether it has written anything.
    pub(super) async fn pass(&mut self) -> Result<bool, Trouble> {
        // A task that has used up its turn would find no rows.
        tokio::task::yield_now().await;
        while let Some(Some(batch)) = self.rows.next().now_or_never() {
            self.mirror.take_in(batch, self.now);
        }
        self.reconciler.take_in(self.mirror.clone());
        let before = self.stand.kernel.look(|state| state.index);
        self.reconciler.pass(self.now).await?;
        Ok(self.stand.kernel.look(|state| state.index) != before)
    }

    /// Drops the loop with all that it knows, as a crash does, and begins another.
    pub(super) fn begin_anew(&mut self) {
        self.reconciler = begin(&self.stand, &self.config, &self.refs);
        self.rows = self.stand.kernel.watch(&MIRRORED);
        self.mirror = Mirror::default();
    }

    /// Changes a Service by hand; says whether it is put back at once.
    pub(super) async fn change(&mut self, name: &str) -> bool {
        self.stand.kernel.set(name, "/instances", json!(5));
        self.after(0).await;
        self.has(name, 1)
    }

    pub(super) fn has(&self, name: &str, instances: u32) -> bool {
        let spec = self.stand.kernel.look(|state| state.spec(name));
        spec.unwrap()["instances"] == instances
    }
}
