//! Tests of what other sources rely on: a loop's interim status and the shared rows.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::object::Sync;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::reason::KeptReason;
use kelson_model::source::{Fault, Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{Plan, Step, StepKind};
use serde_json::json;

use super::fake_kernel::{Kernel, State, framework, service_key};
use super::harness::{Harness, service};
use crate::client::{Batch, Row, RowKind};
use crate::observed::mirror::Mirror;
use crate::observed::watch::MirrorSubscription;
use crate::revision::hold;
use crate::source::tests::Repository;
use crate::sync::sibling_sources::SiblingSources;
use crate::sync::supervisor::blocked_report;

#[tokio::test]
async fn a_revision_with_errors_never_appears_error_free() {
    let harness = Harness::with(&["web"]).await;
    let (kernel, (reported, meanwhile)) = (harness.kernel.clone(), std::sync::mpsc::channel());
    harness.kernel.on("stage", move || {
        reported
            .send(kernel.inspect(|state| state.source.clone()))
            .unwrap();
    });
    // A file upload causes a report before the revision is accepted.
    let with_file = "command: web, files: [{path: a, source: a.txt}]";
    let revision = harness.commit(&[
        (
            "web.yaml",
            &*service("web", 1).replace("command: web", with_file),
        ),
        ("a.txt", "a"),
        ("typo.yaml", "kind: ["),
    ]);
    harness.reported(&revision).await;
    let meanwhile = meanwhile.try_recv().unwrap();
    assert_eq!(meanwhile.observed, Some(revision));
    assert_eq!(meanwhile.sync, Sync::Unknown);
}

#[tokio::test]
async fn a_source_that_loses_its_branch_keeps_its_errors() {
    let harness = Harness::with(&["web"]).await;
    let revision = harness.commit(&[("typo.yaml", "kind: [")]);
    harness.reported(&revision).await;
    harness
        .repository
        .git(["update-ref", "-d", "refs/heads/main"]);
    harness.held("BranchMissing").await;
    assert_eq!(harness.kernel.inspect(|state| state.source.errors.len()), 1);
}

#[tokio::test]
async fn a_pinned_source_keeps_its_claims() {
    let harness = Harness::with(&["web"]).await;
    let kernel = &harness.kernel;
    let before = kernel.inspect(|state| state.source.applied.clone().unwrap());
    let wanting = harness.commit(&[("api.yaml", service("api", 1))]);
    harness.settled(&wanting).await;
    let reports = |reason: KeptReason| {
        move |state: &State| (state.source.kept.first()?.reason == reason).then_some(())
    };
    kernel.change(|state| {
        let key = service_key("api");
        state.index += 1;
        state.objects.get_mut(&key).unwrap().source = "other".to_owned();
        state.publish_object(&key);
    });
    kernel
        .until("a claim", reports(KeptReason::OtherSource))
        .await;
    let pin = Override {
        order: Order::Pin(before),
        by: Principal::reconciler(),
        reason: String::new(),
        at: WallTime(1),
        lasts: None,
        by_team: false,
    };
    for (overrides, reason) in [
        (vec![pin], KeptReason::WantedBeforePin),
        (Vec::new(), KeptReason::OtherSource),
    ] {
        kernel.change(|state| {
            state.index += 1;
            state.source.overrides = overrides;
            state.publish_source();
        });
        kernel.until("it is still wanted", reports(reason)).await;
    }
}

#[tokio::test]
async fn a_rollback_does_not_wait_for_a_source_at_the_revision_that_it_leaves() {
    let repository = Repository::new();
    let good = repository.commit(&[("a.txt", "good")]);
    let bad = repository.commit(&[("a.txt", "bad")]);
    let at_bad = |name: &str| SourceRecord {
        name: name.to_owned(),
        observed: Some(bad.clone()),
        applied: Some(bad.clone()),
        ..SourceRecord::default()
    };
    let row = Row {
        kind: RowKind::Source,
        key: "dev".to_owned(),
        json: Some(json!(at_bad("dev")).to_string()),
    };
    let batch = Batch {
        index: Index(1),
        is_restart: true,
        is_current: true,
        rows: vec![row],
    };
    let (mut mirror, mut plan) = (Mirror::default(), Plan::default());
    mirror.apply_batch(batch, WallTime(1));
    plan.steps.push(Step {
        wave: 2,
        kind: StepKind::Delete,
        object: service_key("web"),
        fields: Vec::new(),
        origin: None,
        is_drift: false,
        held: None,
    });
    let git = repository.open();
    for (order, awaited) in [
        (Some(Order::Pin(good.clone())), 0),
        (Some(Order::Promote(good.clone())), 0),
        // The branch was reset, and the other source has not seen that yet.
        (None, 1),
    ] {
        let mut record = at_bad("Environment/prod");
        record.overrides.extend(order.map(|order| Override {
            order,
            by: Principal::reconciler(),
            reason: String::new(),
            at: WallTime(1),
            lasts: None,
            by_team: false,
        }));
        let mut others = SiblingSources::default();
        let earlier = others.earlier((&good, &plan), &record, &mirror, &git);
        assert_eq!(earlier.await.unwrap().len(), awaited);
    }
}

#[test]
fn a_loop_that_cannot_start_preserves_its_claims_and_errors() {
    let record = SourceRecord {
        observed: "a".repeat(40).parse().ok(),
        errors: vec![Fault::for_file(Code::Syntax, "typo.yaml", "no", "")],
        kept: vec![Kept {
            object: service_key("web"),
            reason: KeptReason::OtherSource,
            message: String::new(),
        }],
        waiting_more: 7,
        ..SourceRecord::default()
    };
    let report = blocked_report("Source/shop", record.clone(), hold::branch_missing("main"));
    assert_eq!((report.errors, report.kept), (record.errors, record.kept));
    assert_eq!((report.observed, report.waiting_more), (record.observed, 7));
}

#[tokio::test]
async fn loops_share_rows_and_kinds_after_a_watch_restart() {
    let kernel = Kernel::new();
    let mut first = MirrorSubscription::start(Arc::new(kernel.clone()));
    let known = first.wait_current().await.unwrap();
    let mut late = first.clone();
    assert!(Arc::ptr_eq(
        late.next().await.unwrap().kinds(),
        known.kinds()
    ));
    first.restart(1);
    late.restart(1);
    kernel.put_framework("birds", framework("birds", &["Bird"]));
    let mirror = loop {
        let mirror = late.next().await.unwrap();
        if mirror.is_current() && mirror.watch_generation() > 0 {
            break mirror;
        }
    };
    assert_eq!(mirror.watch_generation(), 1);
    assert_eq!(mirror.kinds().framework_of("Bird"), Some("birds"));
}
