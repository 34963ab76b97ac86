//! What a source that has only some namespaces may learn of the rest.

use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::spec::Spec;
use kelson_reconciler_core::manifest::check_permissions;
use serde_json::{Value, json};

use super::world::load_texts;

/// Whether a manifest is taken of a source with these rights, which one with those has declared.
fn is_taken(manifest: &str, may: &Value, above: &Value) -> bool {
    let [own, above] = [may, above].map(|may| Spec::from(json!({"may": may})));
    let tenancy = Tenancy::resolve("Source/shop/own", |key| match key.name.as_str() {
        "own" => Some((&own, Some("Source/above"))),
        _ => Some((&above, Some("dev"))),
    });
    let mut loaded = load_texts(&[("a.yaml".to_owned(), manifest.to_owned())]);
    assert_eq!(loaded.faults, []);
    check_permissions(&mut loaded, &tenancy.unwrap());
    assert!(loaded.faults.iter().all(|it| it.code == Code::BeyondRights));
    !loaded.objects.is_empty()
}

fn depending_on(namespace: &str) -> String {
    let on = format!("dependsOn: [{{kind: Service, name: db, namespace: {namespace}}}]");
    format!(
        "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: web, namespace: shop, lifecycle: {{{on}}}}}\nspec: {{run: {{command: web}}}}\n"
    )
}

#[test]
fn a_tenant_cannot_see_the_health_of_an_object_in_another_namespace() {
    let (usual, both) = (json!({}), json!({"namespaces": ["shop", "bank"]}));
    assert!(is_taken(&depending_on("shop/data"), &usual, &usual));
    assert!(is_taken(&depending_on("bank"), &both, &usual));
    assert!(!is_taken(&depending_on("bank"), &usual, &usual));
    let narrow = json!({"namespaces": ["shop"]});
    assert!(!is_taken(&depending_on("bank"), &both, &narrow));
}

#[test]
fn a_tenant_declares_no_source_that_reads_the_files_of_a_member() {
    let declaring = |git: &str| {
        format!(
            "apiVersion: kelson/v1\nkind: Source\nmetadata: {{name: peek, namespace: shop}}\nspec: {{git: {{{git}}}}}\n"
        )
    };
    let may = json!({"kinds": ["*", "Source"], "urls": ["*"]});
    for git in [
        "url: 'https://forge/shop'",
        "url: 'git@forge:shop', credentials: shop",
        "url: 'git@forge:shop', auth: {secretRef: key, knownHosts: forge}",
    ] {
        assert!(is_taken(&declaring(git), &may, &may), "{git}");
    }
    for git in [
        "url: 'file:///srv/bank'",
        "url: 'file:///srv/bank', credentials: shop",
        "url: 'http://127.0.0.1:3000/bank'",
        "url: 'http://forge/bank'",
        "url: 'git://forge/bank'",
        "url: /srv/bank",
        "url: 'ssh://localhost/srv/bank'",
    ] {
        assert!(!is_taken(&declaring(git), &may, &may), "{git}");
        // A source that has every namespace may.
        let all = Spec::from(json!({"may": may}));
        let tenancy = Tenancy::resolve("Source/fleet", |_| Some((&all, Some("hand"))));
        let mut loaded = load_texts(&[("a.yaml".to_owned(), declaring(git))]);
        check_permissions(&mut loaded, &tenancy.unwrap());
        assert_eq!(loaded.faults, []);
    }
}

#[test]
fn depending_on_a_namespace_needs_the_consent_of_every_delegating_source() {
    let shown = json!({"namespaces": ["shop"], "dependOn": ["platform"]});
    let (usual, narrow) = (json!({}), json!({"namespaces": ["shop"]}));
    assert!(is_taken(&depending_on("platform/db"), &shown, &usual));
    assert!(is_taken(&depending_on("platform"), &shown, &shown));
    assert!(!is_taken(&depending_on("platform"), &shown, &narrow));
    assert!(!is_taken(&depending_on("bank"), &shown, &usual));
    let there = depending_on("platform").replace("namespace: shop", "namespace: platform");
    assert!(!is_taken(&there, &shown, &usual));
}

#[test]
fn a_source_declares_only_addresses_that_every_delegating_source_allows() {
    let declaring = |url: &str| {
        format!(
            "apiVersion: kelson/v1\nkind: Source\nmetadata: {{name: peek, namespace: shop}}\nspec: {{git: {{url: '{url}'}}}}\n"
        )
    };
    let any = json!({"kinds": ["*", "Source"], "urls": ["*"]});
    let none = json!({"kinds": ["*", "Source"]});
    assert!(!is_taken(&declaring("https://forge/shop"), &none, &any));
    let some = json!({"kinds": ["*", "Source"], "urls": ["https://forge/shop"]});
    for (may, above) in [(&some, &any), (&any, &some)] {
        assert!(is_taken(&declaring("https://forge/shop/web"), may, above));
        for url in ["https://forge/shopping", "https://10.0.0.1/shop"] {
            assert!(!is_taken(&declaring(url), may, above), "{url}");
        }
    }
}
