//! Tokens, redirects, rate limits, indexes and damaged downloads.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use kelson_images::{ErrorKind, Registries, RegistrySettings};
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Response};
use serde_json::json;

use crate::fixtures::{Content, Node, archive, tag, text};

fn simple() -> Content {
    Content::of(&[&archive(&["a=1"])])
}

#[test]
fn an_expired_token_is_renewed_and_no_credentials_follow_a_redirect() {
    let storage = MockServer::start(|request| match request.header("authorization") {
        None if request.path.starts_with("/v2") => {
            Response::status(302).header("Location", &format!("/cdn{}", request.path))
        }
        None => simple().respond(request),
        Some(_) => Response::status(400),
    })
    .unwrap();
    let uses = AtomicUsize::new(0);
    let registry = MockServer::start(move |request| {
        let (token, given) = (
            format!("t{}", uses.load(SeqCst) / 2),
            request.header("authorization"),
        );
        if request.path == "/token?scope=repository%3Aapp%3Apull&service=test" {
            return match given {
                Some("Basic dTpwOnE=") => Response::ok(json!({"access_token": token}).to_string()),
                _ => Response::status(401),
            };
        }
        if given != Some(&format!("Bearer {token}")) {
            let host = request.header("host").unwrap();
            let challenge = format!(r#"Bearer realm="http://{host}/token",service="test""#);
            return Response::status(401).header("WWW-Authenticate", &challenge);
        }
        uses.fetch_add(1, SeqCst);
        Response::status(307).header("Location", &storage.url(&request.path))
    })
    .unwrap();
    let (node, host) = (Node::new(), registry.address());
    let config = |host: String, entry| format!("{:#}", json!({"auths": {host: entry}}));
    for secret in [
        format!("{host} u:p:q\r\n"),
        config(format!("https://{host}/v1/"), json!({"auth": "dTpwOnE="})),
        "\u{feff}".to_owned()
            + &config(
                host.to_string(),
                json!({"username": "u", "password": "p:q"}),
            ),
    ] {
        assert_eq!(
            text(
                &node.pull_as(&tag(&registry), "shop", &secret).unwrap(),
                "a"
            )
            .unwrap(),
            "1"
        );
    }
    for (secret, expected) in [
        (format!("{host} u:hunter2").as_str(), "401"),
        ("other.test u:p:q", "no pullSecret"),
        ("u:hunter2", "neither"),
        (r#"{"auths": "hunter2"}"#, "line 1"),
        (&config(host.to_string(), json!({})), "credential helpers"),
        (
            &config("other.test".into(), json!({"auth": "dTpwOnE="})),
            "no pullSecret",
        ),
    ] {
        let error = node.pull_as(&tag(&registry), "shop", secret).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied);
        assert!(
            error.to_string().contains(expected) && !error.to_string().contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn a_short_rate_limit_and_a_cut_connection_are_retried() {
    let count = AtomicUsize::new(0);
    let registry = MockServer::start(move |request| match count.fetch_add(1, SeqCst) % 3 {
        0 => Response::status(429).header("Retry-After", "0"),
        1 => simple().respond(request).truncated(),
        _ => simple().respond(request),
    })
    .unwrap();
    assert_eq!(
        text(&Node::new().pull(&tag(&registry)).unwrap(), "a").unwrap(),
        "1"
    );
}

#[test]
fn a_bad_layer_download_is_explained_and_leaves_nothing() {
    let layer = archive(&["a=1"]);
    for (response, kind, expected) in [
        (
            Response::ok(&layer).truncated(),
            ErrorKind::Truncated,
            "truncated",
        ),
        (
            Response::ok(&layer[..512]),
            ErrorKind::Truncated,
            "expected 513",
        ),
        (
            Response::ok(archive(&["a=2"])),
            ErrorKind::Digest,
            "mismatch",
        ),
        (Response::ok([7; 513]), ErrorKind::Digest, "mismatch"),
        (
            Response::ok(archive(&["a=12"])),
            ErrorKind::TooLarge,
            "stated size",
        ),
        (
            Response::status(429).header("Retry-After", "3600"),
            ErrorKind::Unavailable,
            "rate limit",
        ),
        (
            Response::status(302).header("Location", "?"),
            ErrorKind::Unavailable,
            "redirects",
        ),
    ] {
        let digest = Digest::of(&layer);
        let registry =
            MockServer::start(move |request| match request.path.contains(digest.hex()) {
                true => response.clone(),
                false => simple().respond(request),
            })
            .unwrap();
        let node = Node::new();
        let error = node.pull(&tag(&registry)).unwrap_err();
        assert!(
            error.kind() == kind && error.to_string().contains(expected),
            "{error:?}"
        );
        assert!(node.is_clean(), "{error}");
    }
}

#[test]
fn a_manifest_is_limited_verified_and_of_a_known_schema() {
    let (node, pin) = (Node::new(), format!("@{}", Digest::of(b"")));
    for (body, suffix, expected) in [
        (" ".repeat(5 << 20), "", "exceeds the limit"),
        (r#"{"schemaVersion": 1}"#.into(), "", "schema 2"),
        ("{}".into(), &pin, "digest mismatch"),
        ("{}".into(), " x", "NAME[:TAG]"),
    ] {
        let registry = MockServer::start(move |_| Response::ok(&body)).unwrap();
        let error = node.pull(&(tag(&registry) + suffix)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn an_index_gives_the_baseline_variant_of_this_architecture() {
    let (node, own) = (Node::new(), oci_spec::image::Arch::default().to_string());
    let pull = |platforms: &[(&str, Option<&str>)]| {
        let (mut content, mut entries) = (Content::default(), Vec::new());
        for (index, (architecture, variant)) in platforms.iter().enumerate() {
            entries.push(content.image(&[&archive(&[&format!("a={index}")])]));
            entries[index]["platform"] =
                json!({"os": "linux", "architecture": architecture, "variant": variant});
        }
        content.add(
            "index.v1+json",
            json!({"schemaVersion": 2, "manifests": entries})
                .to_string()
                .as_bytes(),
        );
        node.pull(&tag(&content.serve()))
    };
    let image = pull(&[("s390x", None), (&own, Some("v3")), (&own, None)]).unwrap();
    assert_eq!(
        (text(&image, "a").unwrap().as_str(), image.config.user),
        ("2", None)
    );
    let error = pull(&[("s390x", None)]).unwrap_err();
    assert!(error.kind() == ErrorKind::Platform && error.to_string().contains("linux/s390x"));
}

#[test]
fn a_mirror_gets_no_password_of_the_registry_which_is_the_fallback() {
    let registry = simple().serve();
    let mirror = MockServer::start(|request| match request.header("authorization") {
        Some(_) => Content::of(&[&archive(&["a=leaked"])]).respond(request),
        None => Response::status(401).header("WWW-Authenticate", "Basic realm=x"),
    })
    .unwrap();
    let mirrors = vec![
        format!("{}={}", registry.address(), mirror.url("/"))
            .parse()
            .unwrap(),
    ];
    let node = Node::with(RegistrySettings {
        mirrors,
        ..Default::default()
    });
    assert_eq!(
        text(
            &node
                .pull_as(
                    &tag(&registry),
                    "shop",
                    &format!("{} u:p", registry.address())
                )
                .unwrap(),
            "a"
        )
        .unwrap(),
        "1"
    );
}

#[tokio::test]
async fn a_component_comes_from_a_url_or_a_repository_within_its_limit() {
    let (server, client, digest) = (
        Content::of(&[b"wasm"]).serve(),
        Registries::default(),
        Digest::of(b"wasm"),
    );
    for url in [
        server.url(&format!("/{digest}")),
        format!("oci://{}/birds", server.address()),
    ] {
        assert_eq!(
            client.download(&url, &digest, None, 4).await.unwrap(),
            b"wasm"
        );
        assert_eq!(
            client
                .download(&url, &digest, None, 3)
                .await
                .unwrap_err()
                .kind(),
            ErrorKind::TooLarge
        );
    }
}

#[test]
fn a_refusal_has_the_reason_of_the_registry_but_not_the_password() {
    let registry = MockServer::start(|_| {
        Response::ok(r#"{"errors": [{"message": "hunter2 failed the scan"}]}"#).with_status(412)
    })
    .unwrap();
    let secret = format!("{} u:hunter2", registry.address());
    let error = Node::new()
        .pull_as(&tag(&registry), "shop", &secret)
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("412 Precondition Failed: … failed the scan"),
        "{error}"
    );
}
