//! A source keeps what its siblings declare. Their loops never run here, as if they were pinned.

use kelson_model::id::Revision;
use kelson_model::object::Health;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::reason::KeptReason;

use super::harness::service;
use super::stepped_loop::SteppedLoop;

fn object(kind: &str, spec: &str) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: prod}}\nspec: {{{spec}}}\n")
}

/// Removes `web` and, in the same commit, declares the Environment `prod` with this base.
fn reorganize(it: &SteppedLoop, base: &str, overlay: &str, environment: &str) -> Revision {
    let repository = &it.stand.repository;
    repository.write("base/app.yaml", base);
    repository.write(
        "prod.yaml",
        object("Overlay", &format!("bases: [base], {overlay}")),
    );
    repository.write(
        "env.yaml",
        object("Environment", &format!("overlay: prod, {environment}")),
    );
    it.stand.remove(&["web.yaml"])
}

fn pin(it: &SteppedLoop, revision: Revision) {
    it.stand.kernel.change(|state| {
        state.index += 1;
        state.source.overrides = vec![Override {
            order: Order::Pin(revision),
            by: Principal::reconciler(),
            reason: String::new(),
            at: it.now,
            lasts: None,
            by_team: false,
        }];
        state.publish_source();
    });
}

async fn keeps_web(it: &mut SteppedLoop) -> bool {
    it.after(0).await;
    it.stand.kernel.inspect(|state| {
        assert_eq!(state.source.errors, []);
        let is_kept = (state.source.kept.iter()).any(|it| it.reason == KeptReason::Transferring);
        assert_eq!(is_kept, state.spec("web").is_some(), "{:?}", state.source);
        is_kept
    })
}

#[tokio::test]
async fn an_object_stays_only_if_a_permitted_environment_declares_it_or_is_unreadable() {
    let (web, other) = (service("web", 1), service("other", 1));
    let variable = |to: &str| format!("namespace: $(vars.to), vars: {{to: {to}}}");
    for (base, overlay, environment, stays) in [
        (&*web, "", "", true),
        (&*web, "", "after: staging", true),
        (&*web, &*variable("shop"), "", true),
        (&*web, &*variable("bank"), "after: staging", false),
        (&*web, "namespace: bank", "", false),
        (&*web, "", "may: {namespaces: [bank]}", false),
        (&*other, "", "after: staging", false),
        ("kind: [", "", "", true),
        ("kind: [", "namespace: bank", "", false),
    ] {
        let mut it = SteppedLoop::new().await;
        reorganize(&it, base, overlay, environment);
        assert_eq!(
            keeps_web(&mut it).await,
            stays,
            "{base} {overlay} {environment}"
        );
    }
}

#[tokio::test]
async fn a_pinned_source_reads_both_its_revision_and_the_tip() {
    let (web, other, broken) = (&*service("web", 1), &*service("other", 1), "kind: [");
    for (pinned, tip, stays) in [
        (other, web, true),
        (web, other, true),
        (broken, broken, true),
        (other, broken, false),
        (broken, other, false),
    ] {
        let mut it = SteppedLoop::new().await;
        pin(&it, reorganize(&it, pinned, "", ""));
        it.stand.commit(&[("base/app.yaml", tip)]);
        assert_eq!(keeps_web(&mut it).await, stays, "{pinned} then {tip}");
    }
}

#[tokio::test]
async fn a_deletion_waits_for_the_first_fetch_of_a_new_source() {
    let mut it = SteppedLoop::new().await;
    let source = object("Source", "git: {url: 'file:///elsewhere'}");
    it.stand.repository.write("source.yaml", source);
    it.stand.remove(&["web.yaml"]);
    assert!(keeps_web(&mut it).await);
}

#[tokio::test]
async fn a_failed_object_that_awaits_a_promotion_does_not_block_it() {
    let mut it = SteppedLoop::new().await;
    it.stand.kernel.put_environment("staging");
    let staging = object("Environment", "overlay: prod").replacen("prod", "staging", 1);
    it.stand.repository.write("staging.yaml", staging);
    it.stand.kernel.set_health("web", Health::Degraded);
    reorganize(&it, &service("web", 1), "", "after: staging");
    assert!(keeps_web(&mut it).await);
    it.after(60_000).await;
    assert_eq!(
        it.stand.kernel.inspect(|state| state.source.health()),
        Health::Healthy
    );
}

#[tokio::test]
async fn an_object_stays_while_another_source_renames_it() {
    let mut it = SteppedLoop::new().await;
    let renamed = "apiVersion: kelson/v1\nkind: Service\nspec: {run: {command: serve}}\n\
        metadata: {name: site, namespace: shop, lifecycle: {movedFrom: {name: web}}}\n";
    reorganize(&it, renamed, "", "");
    assert!(keeps_web(&mut it).await);
    let kept = it
        .stand
        .kernel
        .inspect(|state| format!("{:?}", state.source.kept));
    assert!(kept.contains("movedFrom"), "{kept}");
}
