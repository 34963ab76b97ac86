//! Tests of detecting, reporting and reverting drift.

use kelson_model::code::Code;
use kelson_model::drift::{DriftState, Plane};
use serde_json::json;

use super::fake_kernel::InjectedFailure;
use super::harness::{Harness, manifest, service};

#[tokio::test]
async fn a_manual_change_is_reverted_and_reported_with_both_values_and_its_line() {
    let harness = Harness::with(&["web"]).await;
    let commit = harness.repository.head();
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("it is healed", |state| {
            let item = state.ledger.first()?;
            (item.state == DriftState::Healed).then_some(())
        })
        .await;
    harness.settled(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.ledger.len(), 1);
        let item = &state.ledger[0];
        assert_eq!(item.plane, Plane::Specification);
        let field = &item.fields[0];
        assert_eq!(
            (&*field.path, &field.desired, &field.live),
            ("/spec/instances", &json!(1), &json!(5))
        );
        let origin = item.origin.as_ref().unwrap();
        assert_eq!((&*origin.file, origin.line), ("web.yaml", 5));
        assert_eq!(item.changed_by.actor, "alice");
        assert_eq!(state.spec("web").unwrap()["instances"], 1);
        assert_eq!(state.source.applied, Some(commit.clone()));
    });
}

#[tokio::test]
async fn a_commit_is_attributed_to_its_author_and_a_revert_is_not() {
    let harness = Harness::with(&["web"]).await;
    let named = || harness.kernel.inspect(|state| state.authors.len());
    let before = named();
    assert!(before > 0);
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("it is put back", |state| {
            (state.spec("web")?["instances"] == 1).then_some(())
        })
        .await;
    assert_eq!(named(), before);
}

#[tokio::test]
async fn a_change_during_a_revert_is_reported_before_it_is_reverted() {
    let harness = Harness::with(&["web"]).await;
    let kernel = harness.kernel.clone();
    harness.kernel.on("accept", move || {
        kernel.set("web", "/run/command", json!("other"));
    });
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("both are healed", |state| {
            let item = state.ledger.first()?;
            (item.state == DriftState::Healed).then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.ledger.len(), 1);
        let fields = state.ledger[0].fields.iter();
        let paths: Vec<&str> = fields.map(|field| &*field.path).collect();
        assert_eq!(paths, ["/spec/instances", "/spec/run/command"]);
        assert_eq!(state.spec("web").unwrap()["instances"], 1);
        assert_ne!(state.spec("web").unwrap()["run"]["command"], "other");
    });
}

#[tokio::test]
async fn the_report_policy_keeps_a_manual_change_until_git_changes_the_object() {
    let mut harness = Harness::new();
    let report = ", lifecycle: {drift: report}";
    let first = harness.commit(&[
        ("web.yaml", manifest("web", 1, report)),
        ("api.yaml", service("api", 1)),
    ]);
    harness.start();
    harness.settled(&first).await;
    harness.kernel.set("web", "/instances", json!(2));
    harness
        .kernel
        .until("it is open", |state| (state.open() == 1).then_some(()))
        .await;
    let elsewhere = harness.commit(&[("api.yaml", service("api", 2))]);
    harness
        .kernel
        .until("the other object is applied", |state| {
            (state.source.applied.as_ref() == Some(&elsewhere)).then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.spec("web").unwrap()["instances"], 2);
        assert_eq!(state.open(), 1);
    });
    let changed = harness.commit(&[("web.yaml", manifest("web", 3, report))]);
    harness.settled(&changed).await;
    harness
        .kernel
        .until("it is healed", |state| (state.open() == 0).then_some(()))
        .await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.spec("web").unwrap()["instances"], 3);
        assert_eq!(state.ledger.len(), 1);
    });
}

#[tokio::test]
async fn a_page_of_drift_that_is_refused_does_not_hide_the_others() {
    let mut harness = Harness::new();
    let names: Vec<String> = (0..300).map(|n| format!("s{n}")).collect();
    let manifests = names.iter().map(|name| {
        let text = manifest(name, 1, ", lifecycle: {drift: report}");
        (format!("{name}.yaml"), text)
    });
    let manifests: Vec<(String, String)> = manifests.collect();
    let commit = harness.commit(&manifests);
    harness.start();
    harness.settled(&commit).await;
    harness.stop().await;
    for name in &names {
        harness
            .kernel
            .set(name, "/run/command", json!("x".repeat(900)));
    }
    harness.kernel.inject_failure(
        "drift",
        InjectedFailure::Refused(Code::RequestLimitExceeded),
    );
    harness.start();
    // The second page is accepted and changes the ledger, so the first is sent again.
    harness
        .kernel
        .until("all are open", |state| {
            (state.open() == names.len()).then_some(())
        })
        .await;
}

#[tokio::test]
async fn drift_that_the_ledger_omits_is_reported_on_the_source() {
    let mut harness = Harness::new();
    let text = manifest("web", 1, ", lifecycle: {drift: report}");
    let commit = harness.commit(&[("web.yaml", text)]);
    harness.start();
    harness.settled(&commit).await;
    for _ in 0..100 {
        harness.kernel.inject_failure(
            "drift",
            InjectedFailure::Refused(Code::RequestLimitExceeded),
        );
    }
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("the source says so", |state| {
            let mut errors = state.source.errors.iter();
            let is_reported = errors.any(|fault| fault.code == Code::TooMuchDrift);
            is_reported.then_some(())
        })
        .await;
    harness.kernel.inspect(|state| assert_eq!(state.open(), 0));
}

#[tokio::test]
async fn drift_is_reverted_while_a_newer_revision_is_held() {
    let harness = Harness::with(&["web", "api"]).await;
    harness.remove(&["web.yaml", "api.yaml"]);
    harness.held("PruneGuard").await;
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("it is put back and held again", |state| {
            let is_back = state.spec("web").unwrap()["instances"] == 1;
            (is_back && state.held() == Some("PruneGuard") && state.open() == 0).then_some(())
        })
        .await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.objects.len(), 2));
}

#[tokio::test]
async fn drift_during_downtime_is_found_after_a_restart() {
    let mut harness = Harness::with(&["web"]).await;
    harness.stop().await;
    harness.kernel.set("web", "/instances", json!(5));
    harness.start();
    harness
        .kernel
        .until("it is healed", |state| {
            let item = state.ledger.first()?;
            (item.state == DriftState::Healed && item.origin.is_some()).then_some(())
        })
        .await;
}

/// Changes a field manually while the loop is stopped, then starts it and waits for the revert.
async fn assert_reverted_after_start(harness: &mut Harness) {
    harness.kernel.set("web", "/instances", json!(5));
    harness.start();
    harness
        .kernel
        .until("it is put back and told", |state| {
            let is_reported = state.ledger.iter().any(|it| it.state == DriftState::Healed);
            let is_back = state.spec("web").unwrap()["instances"] == 1;
            (is_back && is_reported && state.open() == 0).then_some(())
        })
        .await;
}

#[tokio::test]
async fn drift_is_reverted_after_a_restart_with_an_invalid_file_in_the_applied_revision() {
    let mut harness = Harness::with(&["web", "api"]).await;
    // The valid files of this commit are applied, which makes it the applied revision.
    let bad = harness.commit(&[
        ("web.yaml", "kind: [".to_owned()),
        ("api.yaml", service("api", 2)),
    ]);
    harness.reported(&bad).await;
    harness
        .kernel
        .until("the good file is applied", |state| {
            (state.source.applied.as_ref() == Some(&bad)).then_some(())
        })
        .await;
    harness.stop().await;
    assert_reverted_after_start(&mut harness).await;
}

#[tokio::test]
async fn drift_is_reverted_when_git_has_lost_the_applied_revision() {
    let mut harness = Harness::with(&["web"]).await;
    harness.stop().await;
    let lost = "1".repeat(40).parse().unwrap();
    harness.kernel.set_applied(lost);
    assert_reverted_after_start(&mut harness).await;
    harness.held("ForcePush").await;
}

#[tokio::test]
async fn drift_is_reverted_while_the_kernel_refuses_the_newest_revision() {
    let harness = Harness::with(&["web", "api"]).await;
    harness
        .kernel
        .inject_failure("accept", InjectedFailure::Refused(Code::AgentRefused));
    let refused = harness.commit(&[("api.yaml", service("api", 2))]);
    harness.reported(&refused).await;
    harness.kernel.set("web", "/instances", json!(5));
    harness
        .kernel
        .until("it is put back", |state| {
            let is_back = state.spec("web").unwrap()["instances"] == 1;
            (is_back && state.open() == 0).then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.source.errors[0].code, Code::AgentRefused);
        assert_eq!(state.spec("api").unwrap()["instances"], 1);
    });
}

#[tokio::test]
async fn an_externally_killed_task_is_reported_and_healed_by_its_replacement() {
    let harness = Harness::with(&["web"]).await;
    let row = |id: &str, state: &str, signal: Option<i32>| {
        json!({"id": id, "name": "web.0", "workload": {"kind": "Service", "namespace": "shop", "name": "web"}, "generation": 1,
            "agent": "agt_1", "state": state, "health": "healthy", "ready": true, "pid": 1, "address": null, "ports": {},
            "startedAt": null, "exit": {"code": null, "signal": signal, "oom": false, "reason": null}, "isolation": null,
            "message": null, "stop": null, "exitByAgent": false, "isEnded": signal.is_some()})
    };
    harness
        .kernel
        .put_task("tsk_1", row("tsk_1", "running", None));
    harness
        .kernel
        .put_task("tsk_1", row("tsk_1", "failed", Some(9)));
    harness
        .kernel
        .until("it is told", |state| {
            let item = state.ledger.first()?;
            (item.plane == Plane::Placement && item.changed_by.actor == "unknown").then_some(())
        })
        .await;
    harness
        .kernel
        .put_task("tsk_2", row("tsk_2", "running", None));
    harness
        .kernel
        .until("it is healed", |state| (state.open() == 0).then_some(()))
        .await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.ledger.len(), 1));
}
