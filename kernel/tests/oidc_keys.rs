//! Users with a token of an identity provider.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::access::Role;
use kelson_testkit::provider::{KEYS, TOKEN};
use serde_json::{Value, json};

use crate::access::Stage;

#[tokio::test]
async fn a_token_of_the_provider_gives_its_grants_while_the_provider_is_trusted() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let change = async |change: Value| {
        let asked = json!({"principal": {"actor": "admin", "via": "cli"}, "change": change});
        let admin = Some((Role::Admin, "admin"));
        let (number, answer) = stage.post(admin, "/v1/access", asked).await;
        assert_eq!(number, 200, "{answer}");
    };
    let ask = async |token: &str, namespace: &str| {
        let path = format!("/v1/status?namespace={namespace}");
        stage.get_by_token(token, &path).await.0
    };
    let provider = |audience: &str| {
        json!({"provider": {"issuer": "i", "audience": audience, "nameClaim": "sub",
            "groupsClaim": "groups", "keySet": KEYS}})
    };
    assert_eq!(ask(TOKEN, "shop").await, 401);
    change(provider("kelson")).await;
    assert_eq!(ask(TOKEN, "shop").await, 403);
    change(json!({"grant": {"who": "oidc:alice", "role": "reader", "namespace": "shop"}})).await;
    assert_eq!(ask(TOKEN, "shop").await, 200);
    assert_eq!(ask(TOKEN, "data").await, 403);
    assert_eq!(ask(&TOKEN.replace("DYLC", "DYLD"), "shop").await, 401);
    // Users cannot lock their own account, or a group that they are in.
    let mut in_a_group = provider("kelson");
    in_a_group["provider"]["groupsClaim"] = "sub".into();
    change(in_a_group).await;
    change(json!({"grant": {"who": "group:alice", "role": "admin"}})).await;
    for who in ["oidc:alice", "group:alice", "oidc:Alice", "group:ALICE"] {
        let lock = json!({"principal": {"actor": "alice", "via": "cli"},
            "change": {"lock": {"who": who}}});
        let (number, answer) = stage.post_by_token(TOKEN, "/v1/access", lock).await;
        assert_eq!(number, 409, "{answer}");
    }
    for who in ["oidc:Alice", "group:ALICE"] {
        change(json!({"lock": {"who": who}})).await;
        assert_eq!(ask(TOKEN, "shop").await, 403, "{who}");
        change(json!({"unlock": {"who": who}})).await;
    }
    for (scheme, status) in [("bearer", 200), ("BEARER  ", 200), ("Basic", 401)] {
        let request = format!(
            "GET /v1/status HTTP/1.1\r\nHost: one.example\r\nConnection: close\r\n\
             Authorization: {scheme} {TOKEN}\r\n\r\n"
        );
        assert_eq!(stage.send(None, request).await.0, status, "{scheme}");
    }
    change(provider("another")).await;
    assert_eq!(ask(TOKEN, "shop").await, 401);
}

#[tokio::test]
async fn the_audit_log_keeps_a_long_name_whole() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let name = "a".repeat(60);
    let grant = json!({"principal": {"actor": "admin", "via": "cli"},
        "change": {"grant": {"who": "bob", "role": "reader"}}});
    let (status, answer) = stage
        .post(Some((Role::Admin, &name)), "/v1/access", grant)
        .await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(stage.kernel.state().audit.last().unwrap().by.actor, name);
}
