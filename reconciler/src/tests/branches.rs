//! Tests of unborn, deleted and rewritten branches, and of missing repositories.

use kelson_model::object::{Namespace, ObjectKey};
use serde_json::json;

use super::harness::{Harness, service};
use super::stepped_loop::SteppedLoop;

#[tokio::test]
async fn an_unborn_branch_waits_for_its_first_commit() {
    let mut harness = Harness::new();
    harness.start();
    harness.held("Unborn").await;
    let first = harness.commit(&[("web.yaml", service("web", 1))]);
    harness.settled(&first).await;
}

#[tokio::test]
async fn a_deleted_branch_holds_the_source_and_keeps_its_objects_until_it_returns() {
    let harness = Harness::with(&["web"]).await;
    let commit = harness.repository.head();
    harness.repository.git(["checkout", "--quiet", "--detach"]);
    harness.repository.git(["branch", "-D", "main"]);
    harness.held("BranchMissing").await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["web"]);
        assert_eq!(state.source.observed, Some(commit.clone()));
    });
    harness.repository.git(["branch", "main"]);
    harness.settled(&commit).await;
}

#[tokio::test]
async fn rewritten_history_is_held_until_it_is_confirmed() {
    let harness = Harness::with(&["web"]).await;
    harness.commit(&[("web.yaml", service("web", 2))]);
    let second = harness.repository.head();
    harness.settled(&second).await;
    harness
        .repository
        .git(["reset", "--quiet", "--hard", "HEAD~1"]);
    let other = harness.commit(&[("web.yaml", service("web", 3))]);
    harness.held("ForcePush").await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.source.observed, Some(other.clone()));
        assert_eq!(state.source.applied, Some(second.clone()));
        let confirm = state.source.held.as_ref().unwrap().confirm.clone();
        assert_eq!(confirm, Some(format!("kelson confirm {other}")));
    });
    harness.kernel.confirm("ForcePush");
    harness.settled(&other).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.spec("web").unwrap()["instances"], 3));
}

#[tokio::test]
async fn rewritten_history_is_applied_if_the_source_allows_it_and_requires_no_signatures() {
    for (policy, mode, is_applied, warnings) in [
        ("allow", "off", true, 0),
        ("warn", "off", true, 1),
        ("allow", "head", false, 0),
    ] {
        let mut it = SteppedLoop::for_environment().await;
        let key = ObjectKey::new("Environment", Namespace::default_namespace(), "staging");
        let spec = json!({"git": {}, "forcePush": policy, "verify": {"mode": mode}});
        it.stand.kernel.change(|state| {
            state.index += 1;
            state.objects.get_mut(&key).unwrap().desired.spec = spec.into();
            state.publish_object(&key);
        });
        let amend = ["commit", "--quiet", "--amend", "--message", "other"];
        it.stand.repository.git(amend);
        it.after(0).await;
        let source = it.stand.kernel.inspect(|state| state.source.clone());
        let head = it.stand.repository.head();
        assert_eq!(source.applied == Some(head), is_applied, "{policy} {mode}");
        assert_eq!(source.errors.len(), warnings, "{policy} {mode}");
    }
}

#[tokio::test]
async fn starting_on_another_branch_is_not_rewritten_history() {
    let mut harness = Harness::with(&["web"]).await;
    harness.stop().await;
    harness
        .repository
        .git(["checkout", "--quiet", "--orphan", "next"]);
    let next = harness.commit(&[("web.yaml", service("web", 5))]);
    harness.start();
    harness.settled(&next).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.source.branch, "next"));
}

#[tokio::test]
async fn a_missing_repository_holds_the_source_until_it_returns() {
    let harness = Harness::with(&["web"]).await;
    let path = harness.repository.path.clone();
    let aside = path.with_file_name("aside");
    std::fs::rename(&path, &aside).unwrap();
    harness.held("RepositoryMissing").await;
    // The accepted state is still enforced.
    harness.kernel.set("web", "/instances", 7.into());
    harness
        .kernel
        .until("a change by hand is undone", |state| {
            (state.spec("web").unwrap()["instances"] == 1).then_some(())
        })
        .await;
    std::fs::rename(&aside, &path).unwrap();
    let commit = harness.repository.head();
    harness.settled(&commit).await;
    let next = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&next).await;
}
