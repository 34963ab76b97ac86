//! Tests of lost requests and lost answers between the loop and the kernel.

use tokio::time::timeout;

use super::fake_kernel::InjectedFailure;
use super::harness::{DEADLINE, Harness, service};

#[tokio::test]
async fn staging_is_repeated_after_a_lost_connection() {
    let harness = Harness::with(&["web"]).await;
    // Several parts: a hundred objects of some kilobytes each.
    let padding = format!("command: web, env: {{A: \"{}\"}}", "x".repeat(6_000));
    let files: Vec<(String, String)> = (0..100)
        .map(|n| {
            let name = format!("s{n}");
            let content = service(&name, 1).replace("command: web", &padding);
            (format!("{name}.yaml"), content)
        })
        .collect();
    harness
        .kernel
        .inject_failure("stage", InjectedFailure::AnswerLost);
    let kernel = harness.kernel.clone();
    harness.kernel.on("stage", move || kernel.break_watches());
    let commit = harness.commit(&files);
    harness.settled(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.objects.len(), 101);
        assert!(state.count("stage") > 4, "{:?}", state.requests);
    });
}

#[tokio::test]
async fn an_accept_whose_answer_is_lost_is_not_accepted_twice() {
    let harness = Harness::with(&["web"]).await;
    let accepts = harness.kernel.inspect(|state| state.count("accept"));
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::AnswerLost);
    let commit = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.count("accept"), accepts + 1);
        assert!(state.ledger.is_empty(), "it was taken for drift");
    });
}

#[tokio::test]
async fn a_lost_report_is_resent() {
    let harness = Harness::with(&["web"]).await;
    harness
        .kernel
        .inject_failure("report", InjectedFailure::Lost);
    let commit = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&commit).await;
}

#[tokio::test]
async fn a_loop_that_ends_between_staging_and_accepting_leaves_the_pruning_to_the_next() {
    let mut harness = Harness::with(&["web", "api", "old"]).await;
    let (reported, staged) = tokio::sync::oneshot::channel();
    harness
        .kernel
        .on("accept", move || reported.send(()).unwrap());
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::Lost);
    let commit = harness.remove(&["old.yaml"]);
    timeout(DEADLINE, staged).await.unwrap().unwrap();
    harness.stop().await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["api", "old", "web"]));
    harness.start();
    harness.settled(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["api", "web"]);
        assert!(state.objects.values().all(|it| it.generation == 1));
    });
}
