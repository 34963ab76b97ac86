//! What other sources go by: what a loop says meanwhile, and the rows that all loops share.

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

use super::kernel::{Kernel, State, framework, service_key};
use super::stand::{Stand, service};
use crate::client::{Batch, Row, RowKind};
use crate::observed::mirror::Mirror;
use crate::observed::watch::Mirroring;
use crate::revision::hold;
use crate::source::tests::Repository;
use crate::sync::sibling_sources::Others;
use crate::sync::supervisor::failure;

#[tokio::test]
async fn a_revision_with_a_typo_never_looks_like_one_without() {
    let stand = Stand::with(&["web"]).await;
    let (kernel, (told, meanwhile)) = (stand.kernel.clone(), std::sync::mpsc::channel());
    stand.kernel.on("stage", move || {
        told.send(kernel.look(|state| state.source.clone()))
            .unwrap();
    });
    // A file to store is a reason to say something before the revision is accepted.
    let with_file = "command: web, files: [{path: a, source: a.txt}]";
    let revision = stand.commit(&[
        (
            "web.yaml",
            &*service("web", 1).replace("command: web", with_file),
        ),
        ("a.txt", "a"),
        ("typo.yaml", "kind: ["),
    ]);
    stand.reported(&revision).await;
    let meanwhile = meanwhile.try_recv().unwrap();
    assert_eq!(meanwhile.observed, Some(revision));
    assert_eq!(meanwhile.sync, Sync::Unknown);
}

#[tokio::test]
async fn a_source_that_loses_its_branch_keeps_its_errors() {
    let stand = Stand::with(&["web"]).await;
    let revision = stand.commit(&[("typo.yaml", "kind: [")]);
    stand.reported(&revision).await;
    stand
        .repository
        .git(["update-ref", "-d", "refs/heads/main"]);
    stand.held("BranchMissing").await;
    assert_eq!(stand.kernel.look(|state| state.source.errors.len()), 1);
}

#[tokio::test]
async fn a_source_that_is_pinned_goes_on_saying_what_it_wanted_of_others() {
    let stand = Stand::with(&["web"]).await;
    let kernel = &stand.kernel;
    let before = kernel.look(|state| state.source.applied.clone().unwrap());
    let wanting = stand.commit(&[("api.yaml", service("api", 1))]);
    stand.settled(&wanting).await;
    let tells = |reason: KeptReason| {
        move |state: &State| (state.source.kept.first()?.reason == reason).then_some(())
    };
    kernel.change(|state| {
        let key = service_key("api");
        state.index += 1;
        state.objects.get_mut(&key).unwrap().source = "other".to_owned();
        state.tell_object(&key);
    });
    kernel
        .until("a claim", tells(KeptReason::OtherSource))
        .await;
    let pin = Override {
        order: Order::Pin(before),
        by: Principal::reconciler(),
        reason: String::new(),
        at: WallTime(1),
        lasts: None,
    };
    for (overrides, reason) in [
        (vec![pin], KeptReason::WantedBeforePin),
        (Vec::new(), KeptReason::OtherSource),
    ] {
        kernel.change(|state| {
            state.index += 1;
            state.source.overrides = overrides;
            state.tell_source();
        });
        kernel.until("it is still wanted", tells(reason)).await;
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
    mirror.take_in(batch, WallTime(1));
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
        // The branch was set back, and the other one has yet to see that.
        (None, 1),
    ] {
        let mut record = at_bad("Environment/prod");
        record.overrides.extend(order.map(|order| Override {
            order,
            by: Principal::reconciler(),
            reason: String::new(),
            at: WallTime(1),
            lasts: None,
        }));
        let mut others = Others::default();
        let earlier = others.earlier((&good, &plan), &record, &mirror, &git);
        assert_eq!(earlier.await.unwrap().len(), awaited);
    }
}

#[test]
fn a_loop_that_cannot_begin_leaves_its_source_its_claims_and_its_errors() {
    let record = SourceRecord {
        observed: "a".repeat(40).parse().ok(),
        errors: vec![Fault::of_file(Code::Syntax, "typo.yaml", "no", "")],
        kept: vec![Kept {
            object: service_key("web"),
            reason: KeptReason::OtherSource,
            message: String::new(),
        }],
        waiting_more: 7,
        ..SourceRecord::default()
    };
    let report = failure("Source/shop", record.clone(), hold::branch_missing("main"));
    assert_eq!((report.errors, report.kept), (record.errors, record.kept));
    assert_eq!((report.observed, report.waiting_more), (record.observed, 7));
}

#[tokio::test]
async fn loops_share_rows_and_kinds_also_after_one_has_had_the_watch_begun_again() {
    let kernel = Kernel::new();
    let mut first = Mirroring::begin(Arc::new(kernel.clone()));
    let known = first.whole().await.unwrap();
    let mut late = first.clone();
    assert!(Arc::ptr_eq(
        late.next().await.unwrap().kinds(),
        known.kinds()
    ));
    first.begin_again(1);
    late.begin_again(1);
    kernel.put_framework("birds", framework("birds", &["Bird"]));
    let mirror = loop {
        let mirror = late.next().await.unwrap();
        if mirror.is_current() && mirror.watch() > 0 {
            break mirror;
        }
    };
    assert_eq!(mirror.watch(), 1);
    assert_eq!(mirror.kinds().framework_of("Bird"), Some("birds"));
}
