//! Somebody keeps changing an object. The passes are made here, at times that the test says.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use kelson_model::code::Code;
use kelson_model::object::Sync;
use kelson_model::time::WallTime;
use serde_json::json;

use super::stand::{Stand, service};
use crate::client::{BatchStream, KernelPort as _};
use crate::config::Config;
use crate::observed::{MIRRORED, Mirror};
use crate::reconciler::Reconciler;
use crate::source::RefWatcher;
use crate::tip::Beats;

struct Clocked {
    stand: Stand,
    reconciler: Reconciler,
    rows: BatchStream,
    mirror: Mirror,
    now: WallTime,
    _refs: RefWatcher,
}

impl Clocked {
    /// With the Services `web` and `api` applied.
    async fn new() -> Self {
        let stand = Stand::new();
        stand.commit(&[
            ("web.yaml", service("web", 1)),
            ("api.yaml", service("api", 1)),
        ]);
        let config = Config::dev(stand.repository.path.clone());
        let git = Arc::new(config.open().unwrap());
        let refs = RefWatcher::spawn(git.watch_paths(), config.poll).unwrap();
        let reconciler = Reconciler::new(
            &config,
            (git, None),
            Arc::new(stand.kernel.clone()),
            Arc::clone(&stand.validator),
            Beats::Refs(refs.subscribe()),
        );
        let mut clocked = Self {
            rows: stand.kernel.watch(&MIRRORED),
            stand,
            reconciler,
            mirror: Mirror::default(),
            now: WallTime(1_000_000),
            _refs: refs,
        };
        clocked.after(0).await;
        clocked
    }

    /// Lets milliseconds go by, then makes passes until one writes nothing.
    async fn after(&mut self, millis: u64) {
        self.now = WallTime(self.now.0 + millis);
        if self.reconciler.wake().is_some_and(|due| due <= self.now) {
            self.reconciler.stir();
        }
        for _ in 0..20 {
            while let Some(Some(batch)) = self.rows.next().now_or_never() {
                self.mirror.take_in(batch, self.now);
            }
            self.reconciler.take_in(self.mirror.clone());
            let before = self.stand.kernel.look(|state| state.index);
            self.reconciler.pass(self.now).await.unwrap();
            if self.stand.kernel.look(|state| state.index) == before {
                return;
            }
        }
        panic!("the loop does not come to rest");
    }

    /// Changes a Service by hand; says whether it is put back at once.
    async fn change(&mut self, name: &str) -> bool {
        self.stand.kernel.set(name, "/instances", json!(5));
        self.after(0).await;
        self.has(name, 1)
    }

    fn has(&self, name: &str, instances: u32) -> bool {
        let spec = self.stand.kernel.look(|state| state.spec(name));
        spec.unwrap()["instances"] == instances
    }
}

#[tokio::test]
async fn what_is_changed_again_and_again_is_put_back_ever_later_until_it_was_quiet() {
    for is_held in [false, true] {
        let mut it = Clocked::new().await;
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
            let source = it.stand.kernel.look(|state| state.source.clone());
            assert_eq!((source.sync, source.errors.len()), (Sync::OutOfSync, 1));
            let warning = &source.errors[0];
            assert!(warning.code == Code::KeepsDrifting && !warning.keeps_back());
            for part in ["shop/web", "alice", due.to_string().as_str()] {
                assert!(warning.message.contains(part), "{warning:?}");
            }
            it.reconciler.stir();
            it.after(seconds * 1000 - 1).await;
            assert!(it.has("web", 5));
            it.after(1).await;
            assert!(it.has("web", 1));
            assert!(it.stand.kernel.look(|state| state.source.errors.is_empty()));
        }
        it.after(15 * 60_000).await;
        for _ in 0..5 {
            assert!(it.change("web").await);
        }
    }
}

#[tokio::test]
async fn a_pause_keeps_neither_other_objects_nor_commits_waiting() {
    let mut it = Clocked::new().await;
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
