//! Tests of the prune guard and of prune confirmations.

use kelson_model::declared::{selection_digest, source_key};
use serde_json::{Value, json};

use super::harness::{Harness, manifest, service};
use super::stepped_loop::SteppedLoop;

const STAGING: &str = "Environment/staging";

#[tokio::test]
async fn an_empty_tree_is_held_and_pruned_once_it_is_confirmed() {
    let harness = Harness::with(&["web", "api"]).await;
    let commit = harness.remove(&["web.yaml", "api.yaml"]);
    harness.held("PruneGuard").await;
    harness.kernel.inspect(|state| {
        let held = state.source.held.as_ref().unwrap();
        assert_eq!(held.confirm, Some(format!("kelson confirm {commit}")));
        assert_eq!(held.objects.len(), 2);
        assert_eq!(state.objects.len(), 2);
    });
    harness.kernel.confirm("PruneGuard");
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert!(state.objects.is_empty()));
}

#[tokio::test]
async fn confirming_rewritten_history_does_not_release_the_prune_guard() {
    let harness = Harness::with(&["web", "api"]).await;
    harness
        .repository
        .git(["checkout", "--quiet", "--orphan", "other"]);
    let commit = harness.remove(&["web.yaml", "api.yaml"]);
    harness.repository.git(["branch", "-f", "main", "other"]);
    harness.held("ForcePush").await;
    harness.kernel.inspect(|state| {
        let reasons: Vec<&str> = state
            .source
            .holds
            .iter()
            .map(|it| it.reason.word())
            .collect();
        assert_eq!(reasons, ["ForcePush", "PruneGuard"]);
    });
    harness.kernel.confirm("ForcePush");
    harness.held("PruneGuard").await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.objects.len(), 2));
    harness.kernel.confirm("PruneGuard");
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert!(state.objects.is_empty()));
}

#[tokio::test]
async fn deletions_spread_over_commits_are_held_like_a_single_one() {
    let harness = Harness::with(&["a", "b", "c"]).await;
    for path in ["a.yaml", "b.yaml"] {
        let commit = harness.remove(&[path]);
        harness.settled(&commit).await;
    }
    harness.remove(&["c.yaml"]);
    harness.held("PruneGuard").await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["c"]));
}

#[tokio::test]
async fn a_held_commit_applies_nothing_and_a_partial_revert_leaves_the_rest_held() {
    let harness = Harness::with(&["a", "b", "c", "d", "e", "f"]).await;
    std::fs::remove_file(harness.repository.path.join("a.yaml")).unwrap();
    std::fs::remove_file(harness.repository.path.join("b.yaml")).unwrap();
    std::fs::remove_file(harness.repository.path.join("c.yaml")).unwrap();
    std::fs::remove_file(harness.repository.path.join("d.yaml")).unwrap();
    harness.commit(&[("f.yaml", service("f", 4))]);
    harness.held("PruneGuard").await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.objects.len(), 6);
        assert_eq!(state.spec("f").unwrap()["instances"], 1);
    });
    let better = harness.commit(&[("a.yaml", service("a", 1)), ("b.yaml", service("b", 1))]);
    harness.reported(&better).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.held(), Some("PruneGuard"));
        assert_eq!(state.objects.len(), 6);
    });
    harness.kernel.confirm("PruneGuard");
    harness.settled(&better).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["a", "b", "e", "f"]));
}

#[tokio::test]
async fn one_deleted_manifest_among_others_is_pruned_without_confirmation() {
    let harness = Harness::with(&["web", "api"]).await;
    let commit = harness.remove(&["api.yaml"]);
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["web"]));
}

#[tokio::test]
async fn an_object_with_prune_confirm_waits_while_the_rest_is_applied() {
    let harness = Harness::with(&["web"]).await;
    let kept = harness.commit(&[(
        "db.yaml",
        manifest("db", 1, ", lifecycle: {prune: confirm}"),
    )]);
    harness.settled(&kept).await;
    std::fs::remove_file(harness.repository.path.join("db.yaml")).unwrap();
    let commit = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.held("PruneConfirm").await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["db", "web"]);
        assert_eq!(state.spec("web").unwrap()["instances"], 2);
        assert_eq!(state.source.applied, Some(commit.clone()));
    });
    harness.kernel.confirm("PruneConfirm");
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["web"]));
}

#[tokio::test]
async fn a_new_kelson_directory_replaces_the_manifests_at_the_root() {
    use super::fake_kernel::service_key;
    let harness = Harness::with(&["web"]).await;
    // With a `kelson` directory the other files are no longer manifests, so their object is pruned
    // as documented.
    let commit = harness.commit(&[("kelson/api.yaml", service("api", 1))]);
    harness.settled(&commit).await;
    harness.kernel.inspect(|state| {
        let keys: Vec<_> = state.objects.keys().cloned().collect();
        assert_eq!(keys, [service_key("api")]);
    });
}

#[tokio::test]
async fn a_commit_without_the_configured_directory_is_held_and_prunes_nothing() {
    let mut harness = Harness::new();
    harness.subpath = Some("deploy".to_owned());
    let web = [("deploy/web.yaml", service("web", 1))];
    let first = harness.commit(&web);
    harness.start();
    harness.settled(&first).await;
    std::fs::remove_dir_all(harness.repository.path.join("deploy")).unwrap();
    let moved = harness.commit(&[("elsewhere/api.yaml", service("api", 1))]);
    harness.reported(&moved).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.held(), Some("EmptyTree"));
        assert_eq!(state.source.applied.as_ref(), Some(&first));
        assert_eq!(state.names(), ["web"]);
    });
    let back = harness.commit(&web);
    harness.settled(&back).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.held(), None);
        assert_eq!(state.names(), ["web"]);
    });
}

/// Runs the loop, and checks its hold and whether `web` exists.
async fn assert_outcome(it: &mut SteppedLoop, held: Option<&str>, has_web: bool) {
    it.after(0).await;
    it.stand.kernel.inspect(|state| {
        assert_eq!(state.source.errors, []);
        assert_eq!((state.held(), state.spec("web").is_some()), (held, has_web));
    });
}

fn redeclare(it: &SteppedLoop, spec: Value) {
    let key = source_key(STAGING).unwrap();
    it.stand.kernel.change(|state| {
        state.index += 1;
        state.objects.get_mut(&key).unwrap().desired.spec = spec.into();
        state.publish_object(&key);
    });
}

#[tokio::test]
async fn a_source_with_prune_confirm_holds_any_deletion() {
    let mut it = SteppedLoop::for_environment().await;
    redeclare(&it, json!({"prune": "confirm"}));
    it.stand.remove(&["web.yaml"]);
    assert_outcome(&mut it, Some("PruneConfirm"), true).await;
    it.stand.kernel.confirm("PruneConfirm");
    assert_outcome(&mut it, None, false).await;
}

#[tokio::test]
async fn a_promoted_revision_deletes_under_another_overlay_only_after_confirmation() {
    for (accepted_with, held) in [
        (json!({}), None),
        (json!({"overlay": "old"}), Some("PruneGuard")),
    ] {
        let mut it = SteppedLoop::for_environment().await;
        let (kernel, spec) = (it.stand.kernel.clone(), accepted_with.into());
        let selection = selection_digest(STAGING, |_| Some((&spec, Some("dev"))));
        kernel.change(|state| state.source.selection = selection);
        kernel.set_applied(it.stand.remove(&["web.yaml"]));
        kernel.put_after("staging", "test");
        assert_outcome(&mut it, held, held.is_some()).await;
        if let Some(reason) = held {
            kernel.confirm(reason);
            assert_outcome(&mut it, None, false).await;
        }
    }
}
