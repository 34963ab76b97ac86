//! Tests of source names and permissions.

#![expect(clippy::unwrap_used, reason = "tests")]
use serde_json::{Value, json};

use super::*;

fn key(kind: &str, namespace: &str, name: &str) -> ObjectKey {
    ObjectKey::new(kind, namespace.parse().unwrap(), name)
}

fn missing_for_object(may: Value, object: &ObjectKey, spec: Value) -> Option<String> {
    let permissions = SourcePermissions::from_declaration(
        &key(SOURCE, "default", "a"),
        &json!({"may": may}).into(),
    );
    permissions.missing_for_object(object, &spec.into())
}

#[test]
fn a_source_name_round_trips_to_its_key() {
    for (name, object) in [
        ("Source/shop", key(SOURCE, "default", "shop")),
        ("Environment/a/b/prod", key(ENVIRONMENT, "a/b", "prod")),
    ] {
        assert_eq!(source_name(&object), name);
        assert_eq!(source_key(name), Some(object));
    }
    assert_eq!((source_key("dev"), source_key("Service/web")), (None, None));
}

#[test]
fn a_prefix_never_matches_another_host() {
    for rest in [".evil/a", "@evil/a", ":8443/a", ".git"] {
        let url = format!("https://forge{rest}");
        assert!(!has_prefix(&url, "https://forge"), "{url}");
    }
    for prefix in ["https://forge/shop", "git@forge:shop"] {
        assert!(has_prefix(&format!("{prefix}.git"), prefix), "{prefix}");
    }
}

#[test]
fn reserved_kinds_must_be_granted_by_name() {
    for kind in RESERVED_KINDS {
        let object = key(kind, "default", "x");
        assert!(
            missing_for_object(json!({}), &object, json!({})).is_some(),
            "{kind}"
        );
        let may = json!({"kinds": ["*", kind]});
        assert_eq!(missing_for_object(may, &object, json!({})), None);
    }
}

#[test]
fn a_source_cannot_grant_more_than_it_has() {
    let may = || json!({"namespaces": ["shop"], "kinds": ["*", SOURCE, POLICY, "Framework"]});
    let child = key(SOURCE, "shop", "child");
    assert_eq!(missing_for_object(may(), &child, json!({})), None);
    for more in [
        json!({"namespaces": ["bank"]}),
        json!({"kinds": [NAMESPACE]}),
    ] {
        assert!(missing_for_object(may(), &child, json!({"may": more})).is_some());
    }
    let serving = json!({"namespaces": ["shop/a", "bank"]});
    assert!(missing_for_object(may(), &key("Framework", "shop", "f"), serving).is_some());
    let spaces = json!({"namespaces": ["shop"], "kinds": [NAMESPACE]});
    assert!(
        missing_for_object(
            spaces,
            &key(NAMESPACE, "shop", "a"),
            json!({"reservations": [{}]})
        )
        .is_some()
    );
    // In the default namespace, both apply everywhere.
    let top = json!({"namespaces": ["default"], "kinds": ["*", SOURCE, POLICY]});
    for kind in [SOURCE, POLICY] {
        assert!(missing_for_object(top.clone(), &key(kind, "default", "x"), json!({})).is_some());
    }
}

#[test]
fn revoking_a_permission_also_revokes_it_from_declared_sources() {
    let narrow: Spec = json!({"may": {"namespaces": ["shop/a"]}}).into();
    let wide: Spec = json!({"may": {"kinds": ["*", SOURCE]}}).into();
    let find = |key: &ObjectKey| match key.name.as_str() {
        "parent" => Some((&narrow, Some("dev"))),
        "child" => Some((&wide, Some("Source/parent"))),
        _ => None,
    };
    let child = Tenancy::resolve("Source/shop/child", find).unwrap();
    assert_eq!(child.key_denial(&key("Service", "shop/a", "w")), None);
    assert!(child.key_denial(&key("Service", "shop", "w")).is_some());
    let own = child.key_denial(&key(SOURCE, "shop", "child"));
    assert!(own.unwrap().contains("its own manifests"));
    assert!(
        child.is_delegated_from("Source/parent")
            && child.is_delegated_from("dev")
            && !child.is_delegated_from("Source/x")
    );
    let cut = Tenancy::resolve("Source/shop/child", |key| {
        find(key).filter(|_| key.name == "child")
    });
    assert!(
        cut.unwrap()
            .key_denial(&key("Service", "shop/a", "w"))
            .is_some()
    );
    assert_eq!(Tenancy::resolve("Source/gone", find), None);
    assert_eq!(Tenancy::resolve("dev", find), Some(Tenancy::default()));
}
