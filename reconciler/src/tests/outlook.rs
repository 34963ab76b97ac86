//! Tests of what a loop reports about revisions that it does not apply, and of undecided holds.

use kelson_model::id::{Index, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::outlook::{RollbackCause, RolledBack};
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::source::SourceRecord;
use serde_json::json;

use super::harness::{manifest, service};
use super::stepped_loop::SteppedLoop;

impl SteppedLoop {
    async fn change_source(&mut self, change: impl FnOnce(&mut SourceRecord)) {
        self.stand.kernel.change(|state| {
            state.index += 1;
            change(&mut state.source);
            state.publish_source();
        });
        self.after(0).await;
    }

    async fn set_override(&mut self, order: Order) {
        let set = Override {
            order,
            by: Principal::new("alice", "cli"),
            reason: String::new(),
            at: self.now,
            lasts: None,
            by_team: false,
        };
        self.change_source(|it| it.overrides = vec![set]).await;
    }

    async fn commit_web(&mut self, instances: u32, command: &str) -> Revision {
        let spec = json!({"instances": instances, "run": {"command": command}});
        let metadata = json!({"name": "web", "namespace": "shop"});
        let web = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": metadata, "spec": spec});
        self.commit_file("web.yaml", web.to_string()).await
    }

    async fn commit_file(&mut self, name: &str, text: String) -> Revision {
        let revision = self.stand.commit(&[(name, text)]);
        self.after(0).await;
        revision
    }

    fn record(&self) -> SourceRecord {
        self.stand.kernel.inspect(|state| state.source.clone())
    }
}

fn web() -> ObjectKey {
    ObjectKey::new("Service", "shop".parse().unwrap(), "web")
}

#[tokio::test]
async fn the_revision_behind_a_pin_restores_a_release_until_a_commit_replaces_it() {
    let mut it = SteppedLoop::new().await;
    let good = it.commit_web(1, "good").await;
    let bad = it.commit_web(1, "bad").await;
    it.set_override(Order::Pin(good.clone())).await;
    let rolled_back = RolledBack {
        object: web(),
        release: None,
        revision: bad,
        from: Index(1),
        until: Some((Index(2), good)),
        cause: RollbackCause::Pin,
        is_under_pin: true,
    };
    it.change_source(|it| it.rolled_back = vec![rolled_back])
        .await;
    let restores = |it: &SteppedLoop| {
        let waiting = it.record().outlook.waiting.unwrap();
        assert_eq!(waiting.revision, it.stand.repository.head());
        waiting.restores
    };
    assert_eq!(restores(&it), [web()]);
    it.commit_file("api.yaml", service("api", 2)).await;
    assert_eq!(restores(&it), [web()]);
    it.commit_web(3, "bad").await;
    assert_eq!(restores(&it), [web()], "a count is no release");
    it.commit_file("web.yaml", "kind: [".to_owned()).await;
    assert_eq!(restores(&it), [web()], "an error is no fix");
    let renamed = manifest("site", 1, ", lifecycle: {movedFrom: {name: web}}");
    let renamed = renamed.replace("command: web", "command: bad");
    it.commit_file("web.yaml", renamed).await;
    assert_eq!(restores(&it), [web()], "a rename is no fix");
    it.commit_web(3, "fixed").await;
    assert_eq!(restores(&it), []);

    let pinned = it.record().applied;
    it.commit_web(3, "bad").await;
    // An expiry, unlike an unpin, leaves the release marked.
    it.change_source(|it| it.overrides.clear()).await;
    it.stand.held("RolledBack").await;
    assert_eq!(it.record().applied, pinned);
    let fix = it.commit_web(3, "fixed").await;
    assert_eq!(it.record().applied, Some(fix));
}

#[tokio::test]
async fn a_manual_change_is_committed_only_by_a_commit_that_changes_its_field() {
    for order in [Order::Suspend(None), Order::Suspend(Some(web()))] {
        let mut it = SteppedLoop::new().await;
        it.commit_web(1, "one").await;
        it.set_override(order).await;
        assert!(!it.change("web").await);
        it.commit_web(1, "two").await;
        assert_eq!(it.record().outlook.committed, []);
        it.commit_web(5, "two").await;
        let committed = it.record().outlook.committed;
        assert_eq!(
            Vec::from_iter(committed.into_iter().map(|it| it.0)),
            [web()]
        );
    }
}

#[tokio::test]
async fn rewritten_history_stays_held_after_a_pin_to_the_common_ancestor() {
    let mut it = SteppedLoop::new().await;
    let common = it.stand.repository.head();
    let lost = it.commit_web(1, "lost").await;
    let reset = ["reset", "--quiet", "--hard", common.as_str()];
    it.stand.repository.git(reset);
    it.commit_web(1, "rewritten").await;
    it.change_source(|it| it.baselines.history = Some(lost))
        .await;
    it.set_override(Order::Pin(common.clone())).await;
    assert_eq!(it.record().applied, Some(common.clone()));
    it.change_source(|it| it.overrides.clear()).await;
    it.stand.held("ForcePush").await;
    assert_eq!(it.record().applied, Some(common));
}
