//! The formats of a pull secret, and its rotation.

use kelson_images::{ErrorKind, Pull};
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Response};
use serde_json::json;

use crate::fixtures::{Content, Node, archive, request};

/// Accepts the password `u:p`, the identity token `a&b` and the access token `t`.
fn registry() -> (MockServer, String) {
    let content = Content::of(&[&archive(&["a=1"])]);
    let digest = Digest::of(&content.0["1"]);
    let server = MockServer::start(move |request| {
        let is_refresh = request.method == "POST"
            && [
                "grant_type=refresh_token",
                "refresh_token=a%26b",
                "service=test",
            ]
            .iter()
            .all(|it| request.body.contains(it));
        match request.header("authorization") {
            Some("Bearer t") if request.path.starts_with("/v2/") => content.respond(request),
            given if is_refresh || given == Some("Basic dTpw") => {
                Response::ok(r#"{"access_token": "t"}"#)
            }
            _ => {
                let host = request.header("host").unwrap();
                let challenge = format!(r#"Bearer realm="http://{host}/token",service="test""#);
                Response::status(401).header("WWW-Authenticate", &challenge)
            }
        }
    })
    .unwrap();
    let image = format!("{}/team/app@{digest}", server.address());
    (server, image)
}

#[test]
fn the_files_of_docker_podman_and_credential_helpers_are_accepted() {
    let (server, image) = registry();
    let host = &server.address().to_string();
    let (right, wrong) = (json!({"auth": "dTpwCg"}), json!({"auth": "dTp4"}));
    let path = |it: &str| format!("{host}/{it}");
    for secret in [
        json!({"auths": {host: wrong, path("team"): right, path("team/ap"): wrong}}),
        json!({"auths": {path("other"): wrong, format!("https://{host}/v1/"): right}}),
        json!({"auths": {host.replacen("127", "*", 1): right}}),
        json!({"auths": {host: {"auth": "dTo=", "identitytoken": "a&b"}}}),
        json!({"auths": {host: {"registrytoken": "t"}}}),
        json!({host: right}),
        json!({"ServerURL": host, "Username": "u", "Secret": "p"}),
        json!({"ServerURL": host, "Username": "<token>", "Secret": "a&b"}),
    ] {
        let pulled = Node::new().pull_as(&image, "shop", &secret.to_string());
        assert!(pulled.is_ok(), "{secret}: {pulled:?}");
    }
}

#[test]
fn a_cached_image_belongs_to_the_namespace_whatever_its_current_password() {
    let ((server, image), node) = (registry(), Node::new());
    let [first, second] = ["p", "q"].map(|it| format!("{} u:{it}", server.address()));
    node.pull_as(&image, "shop", &first).unwrap();
    let before_rollout = node.pull_as(&image, "shop", &second);
    assert_eq!(before_rollout.unwrap_err().kind(), ErrorKind::Denied);
    let start = |namespace| {
        node.run(Pull {
            namespace,
            secret: Some(second.as_bytes()),
            holder: Some(node.directory.path()),
            ..request(&image)
        })
    };
    assert_eq!(start("bank").unwrap_err().kind(), ErrorKind::Denied);
    drop(server);
    start("shop").unwrap();
}
