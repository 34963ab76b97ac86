//! Tests of the holds that depend on the manifests of earlier commits.

use super::harness::{Harness, manifest, service};

const NAMESPACE: &str = "apiVersion: kelson/v1\nkind: Namespace\nmetadata: {name: lab}\nspec: {}\n";

fn overlay(fields: &str) -> String {
    let head = "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {name: prod}";
    format!("{head}\nspec: {{bases: [base], {fields}}}\n")
}

fn assert_hold_contains(harness: &Harness, text: &str) {
    harness.kernel.inspect(|state| {
        let message = &state.source.held.as_ref().unwrap().message;
        assert!(message.contains(text), "{message}");
    });
}

#[tokio::test]
async fn an_emptied_manifest_is_held_until_its_file_is_deleted() {
    for content in ["", "---\n# kind: Service\n"] {
        let harness = Harness::with(&["web", "api"]).await;
        harness.commit(&[("api.yaml", content)]);
        harness.held("PruneGuard").await;
        assert_hold_contains(&harness, "api.yaml is empty");
        harness.settled(&harness.remove(&["api.yaml"])).await;
        harness
            .kernel
            .inspect(|state| assert_eq!(state.names(), ["web"]));
    }
}

#[tokio::test]
async fn an_emptied_overlay_is_held() {
    let harness = Harness::with(&["web"]).await;
    let deployed = overlay("deploy: true, namespace: prod");
    let files = [
        ("base/job.yaml", service("job", 1)),
        ("prod.yaml", deployed),
    ];
    harness.settled(&harness.commit(&files)).await;
    harness.commit(&[("prod.yaml", "")]);
    harness.held("PruneGuard").await;
    assert_hold_contains(&harness, "prod.yaml is empty");
}

#[tokio::test]
async fn a_base_whose_last_overlay_is_deleted_is_deployed_only_after_confirmation() {
    for fields in ["namespace: prod", "deploy: true, labels: {tier: prod}"] {
        let harness = Harness::with(&["web"]).await;
        let files = [
            ("base/job.yaml", service("job", 1)),
            ("prod.yaml", overlay(fields)),
        ];
        harness.settled(&harness.commit(&files)).await;
        let commit = harness.remove(&["prod.yaml"]);
        harness.held("Destructive").await;
        assert_hold_contains(&harness, "base/job.yaml is no longer a base");
        harness.kernel.confirm("Destructive");
        harness.settled(&commit).await;
        harness
            .kernel
            .inspect(|state| assert_eq!(state.names(), ["job", "web"]));
    }
}

#[tokio::test]
async fn an_overlay_and_its_base_are_deleted_together_without_confirmation() {
    let harness = Harness::with(&["web"]).await;
    let files = [
        ("base/job.yaml", service("job", 1)),
        ("prod.yaml", overlay("deploy: true")),
    ];
    harness.settled(&harness.commit(&files)).await;
    harness.commit(&[("api.yaml", manifest("api", 1, ""))]);
    harness
        .settled(&harness.remove(&["prod.yaml", "base/job.yaml"]))
        .await;
}

#[tokio::test]
async fn only_an_explicit_prune_auto_exempts_a_deletion_from_the_guard() {
    let harness = Harness::with(&["web"]).await;
    harness
        .settled(&harness.commit(&[("lab.yaml", NAMESPACE)]))
        .await;
    harness.remove(&["lab.yaml"]);
    harness.held("Destructive").await;
    let explicit = NAMESPACE.replace("lab", "lab, lifecycle: {prune: auto}");
    harness
        .settled(&harness.commit(&[("lab.yaml", explicit)]))
        .await;
    harness.settled(&harness.remove(&["lab.yaml"])).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["web"]));
}
