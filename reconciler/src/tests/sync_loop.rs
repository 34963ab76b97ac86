//! Tests of the basic path from a commit to accepted objects.

use kelson_model::code::Code;

use super::fake_kernel::InjectedFailure;
use super::harness::{Harness, service};

#[tokio::test]
async fn a_commit_is_accepted_and_then_nothing_more_is_written() {
    let mut harness = Harness::new();
    let first = harness.commit(&[("web.yaml", service("web", 3))]);
    harness.start();
    harness.settled(&first).await;
    let (origin, instances) = harness.kernel.inspect(|state| {
        let held = state.objects.values().next().unwrap();
        let origin = held.desired.origin.file.clone();
        (origin, held.desired.spec.value()["instances"].clone())
    });
    assert_eq!(origin, "web.yaml");
    assert_eq!(instances, 3);
    let before = harness.kernel.inspect(|state| state.requests.clone());
    assert_eq!(before, ["stage", "accept", "report"]);
    // Another branch moves: the loop wakes and checks, but reports nothing.
    harness.repository.git(["branch", "other"]);
    let second = harness.commit(&[("api.yaml", service("api", 1))]);
    harness.settled(&second).await;
    let after = harness.kernel.inspect(|state| state.requests.clone());
    assert_eq!(after[3..], ["stage", "accept", "report"]);
}

#[tokio::test]
async fn only_what_changed_is_staged_and_the_others_keep_their_generation() {
    let harness = Harness::with(&["web", "api"]).await;
    let second = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&second).await;
    harness.kernel.inspect(|state| {
        let generations: Vec<(&str, u64, bool)> = state
            .objects
            .iter()
            .map(|(key, held)| (&*key.name, held.generation, held.revision == second))
            .collect();
        assert_eq!(generations, [("api", 1, false), ("web", 2, true)]);
    });
}

#[tokio::test]
async fn a_revision_that_changes_no_manifest_is_applied_without_staging() {
    let harness = Harness::with(&["web"]).await;
    let staged = harness.kernel.inspect(|state| state.count("stage"));
    let second = harness.commit(&[("README.md", "hello")]);
    harness.settled(&second).await;
    assert_eq!(harness.kernel.inspect(|state| state.count("stage")), staged);
}

#[tokio::test]
async fn of_two_commits_in_quick_succession_the_newest_wins() {
    let harness = Harness::with(&["web"]).await;
    // The second comes while the first is being staged.
    let path = harness.repository.path.clone();
    let (reported, newest) = std::sync::mpsc::channel();
    harness.kernel.on("stage", move || {
        let repository = crate::source::tests::Repository::at(path);
        reported
            .send(repository.commit(&[("web.yaml", &service("web", 3))]))
            .unwrap();
    });
    let overtaken = harness.commit(&[("web.yaml", service("web", 2))]);
    let newest = tokio::task::spawn_blocking(move || newest.recv().unwrap());
    let newest = newest.await.unwrap();
    harness.settled(&newest).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.spec("web").unwrap()["instances"], 3);
        assert!(
            !state.accepted.contains(&overtaken),
            "an older one was accepted"
        );
    });
}

#[tokio::test]
async fn a_commit_that_is_reverted_while_it_is_staged_leaves_nothing_behind() {
    let harness = Harness::with(&["web"]).await;
    let path = harness.repository.path.clone();
    let (reported, newest) = std::sync::mpsc::channel();
    harness.kernel.on("accept", move || {
        let repository = crate::source::tests::Repository::at(path);
        reported
            .send(repository.commit(&[("web.yaml", &service("web", 1))]))
            .unwrap();
    });
    // The objects are staged, and then the kernel's state changes.
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::Refused(Code::StalePlan));
    harness.commit(&[("web.yaml", service("web", 2))]);
    let newest = tokio::task::spawn_blocking(move || newest.recv().unwrap());
    let newest = newest.await.unwrap();
    harness.settled(&newest).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.objects.values().next().unwrap().generation, 1);
    });
}

#[tokio::test]
async fn a_conflict_with_the_kernel_causes_a_new_plan() {
    let harness = Harness::with(&["web"]).await;
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::Refused(Code::StalePlan));
    harness
        .kernel
        .inject_failure("stage", InjectedFailure::Refused(Code::NotStaged));
    let second = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&second).await;
}

#[tokio::test]
async fn a_permanent_refusal_is_reported_and_not_retried_until_the_next_commit() {
    let harness = Harness::with(&["web"]).await;
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::Refused(Code::AgentRefused));
    let refused = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.reported(&refused).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.source.errors[0].code, Code::AgentRefused);
        assert_eq!(state.spec("web").unwrap()["instances"], 1);
    });
    let better = harness.commit(&[("web.yaml", service("web", 3))]);
    harness.settled(&better).await;
    harness
        .kernel
        .inspect(|state| assert!(!state.accepted.contains(&refused)));
}

#[tokio::test]
async fn a_restart_finds_nothing_to_do() {
    let mut harness = Harness::with(&["web", "api"]).await;
    harness.stop().await;
    let before = harness.kernel.inspect(|state| state.requests.len());
    harness.start();
    let next = harness.commit(&[("new.yaml", service("new", 1))]);
    harness.settled(&next).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.requests[before..], ["stage", "accept", "report"]);
        assert!(state.ledger.is_empty());
    });
}

#[tokio::test]
async fn an_uncommitted_edit_is_reported_once() {
    let harness = Harness::with(&["web"]).await;
    harness.repository.write("web.yaml", service("web", 9));
    harness
        .kernel
        .until("it is mentioned", |state| {
            let note = state.notes.first()?;
            note.contains("web.yaml is changed").then_some(())
        })
        .await;
    // Each poll causes a wakeup, and the commit proves that one has occurred.
    harness
        .repository
        .git(["commit", "--quiet", "--allow-empty", "-m", "x"]);
    let second = harness.repository.head();
    harness.settled(&second).await;
    assert_eq!(harness.kernel.inspect(|state| state.notes.len()), 1);
    harness
        .kernel
        .inspect(|state| assert_eq!(state.spec("web").unwrap()["instances"], 1));
}
