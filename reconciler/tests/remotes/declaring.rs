//! What a Source may say, and how often it is asked.

use std::time::Duration;

use kelson_model::quantity::Millis;
use kelson_reconciler::remote::{Remote, RemoteError, check_git, pause};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::origin::{Origin, SOURCE, of_url};

#[test]
fn the_usual_urls_are_taken() {
    for url in [
        "https://github.com/acme/shop.git",
        "https://dev.azure.com:8443/acme/Our%20Shop/_git/shop",
        "ssh://git@[2001:db8::1]:2222/~ada/shop",
        "git@github.com:acme/shop.git",
        "forge:/srv/shop",
        "file:///srv/git/shop.git",
        "http://127.0.0.1:3000/shop",
        "http://[::1]/shop",
    ] {
        assert_eq!(check_git(&of_url(url)), [], "{url}");
    }
}

#[tokio::test]
async fn a_url_can_neither_run_a_program_nor_hold_a_secret() {
    let home = Origin::new().home();
    for url in [
        "",
        "/srv/shop",
        "ext::sh -c canary",
        "ext::canary",
        "fd::7",
        "git://forge/shop",
        "--upload-pack=canary:x",
        "ssh://-oProxyCommand=canary/shop",
        "ssh://-l@forge/shop",
        "git@forge:-canary",
        "git@forge:shop;canary",
        "ada:canary@forge:shop",
        "ssh://ada:canary@forge/shop",
        "https://ada:canary@forge/shop",
        "https://canary@forge/shop",
        "https://forge/shop?token=canary",
        "https://forge/shop/../bank",
        "https://forge/shop/%2e%2e/bank",
        "https://forge/shop\nhost=evil",
        "https://forge\\.evil/shop",
        "http://forge/shop",
        "http://127.0.0.1.evil/shop",
        "http://localhost@evil/shop",
        "file://forge/shop",
    ] {
        let error = Remote::open(&home, SOURCE, &of_url(url)).await.unwrap_err();
        let is_url = matches!(error, RemoteError::Declared { field: "url", .. });
        assert!(is_url && !format!("{error:?}").contains("canary"), "{url}");
    }
    assert!(!home.mirrors.exists());
}

#[test]
fn a_fault_names_its_field() {
    let fields = |mut git: Value| -> Vec<&str> {
        let url = json!("https://forge/shop");
        git.as_object_mut().unwrap().insert("url".into(), url);
        let found = check_git(&serde_json::from_value(git).unwrap());
        found.into_iter().map(|(field, ..)| field).collect()
    };
    for (field, good, bad) in [
        ("branch", "release/1.x", "--upload-pack=x"),
        ("branch", "größe", "a:refs/heads/b"),
        ("branch", "a.b", "refs/heads/main"),
        ("tag", "v1+2", "v*"),
        ("commit", &"a".repeat(40), "abc1234"),
        ("semver", ">=1.2, <2", "newest"),
        ("semver", "1.x", "1.2.3"),
        ("credentials", "forge-1", "../trust"),
        ("webhook", "shop.hook", "/etc/passwd"),
        ("interval", "1s", "1ms"),
    ] {
        assert_eq!(fields(json!({field: good})), [""; 0], "{good}");
        assert_eq!(fields(json!({field: bad})), [field], "{bad}");
    }
    assert_eq!(fields(json!({"branch": "a", "tag": "b"})), ["tag"]);
    let both = json!({"webhook": "a", "webhookSecret": {"secretRef": "b"}});
    assert_eq!(fields(both), ["webhookSecret"]);
}

#[test]
fn failures_never_make_a_repository_be_asked_more_often() {
    for (interval, failures, seconds) in [
        (None, 0, 30),
        (None, 1, 30),
        (None, 3, 120),
        (None, u32::MAX, 300),
        (Some(Millis(3_600_000)), 9, 3_600),
    ] {
        let whole = Duration::from_secs(seconds);
        let pauses: Vec<Duration> = (0..20).map(|_| pause(interval, failures)).collect();
        assert!(
            pauses
                .iter()
                .all(|it| (whole * 9 / 10..=whole).contains(it))
        );
        assert!(pauses.iter().min() < pauses.iter().max());
    }
}

proptest! {
    #[test]
    fn no_url_that_is_taken_looks_like_an_option_or_a_transport_helper(
        url in "(https://|ssh://|file://|ext::|)([-a.:@/%2 \\[\\]\n]|::1|\\.\\.){0,12}",
    ) {
        if check_git(&of_url(&url)).is_empty() {
            prop_assert!(!url.starts_with(['-', 'e']) && !url.contains([' ', '\n']));
            prop_assert!(!url.contains("://-") && !url.contains("@-"));
            prop_assert!(!url.contains("::") || url.contains('['));
        }
    }
}
