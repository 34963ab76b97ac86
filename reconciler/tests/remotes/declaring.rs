//! The valid fields of a Source, and how often it is polled.

use std::time::Duration;

use kelson_model::quantity::Millis;
use kelson_reconciler::remote::{Remote, RemoteError, check_git, next_fetch_delay};
use kelson_reconciler_core::manifest::Selector;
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
        "http://forge/shop",
        "git://forge/shop",
        "https://acme@dev.azure.com/acme/Gr%C3%B6%C3%9Fe%20(EU)/_git/shop",
        "https://ada%40example.org@forge/größe",
        "ssh://ada@example.org@forge:2022/shop",
        "git+ssh://git@forge/shop",
        "git@[::1]:shop",
        "file://localhost/srv/shop",
        "/srv/our shop",
    ] {
        assert_eq!(check_git(&of_url(url)), [], "{url}");
    }
}

#[tokio::test]
async fn a_url_can_neither_run_a_program_nor_hold_a_secret() {
    let home = Origin::new().home();
    for url in [
        "",
        "../shop",
        "/srv/../shop",
        "ext::sh -c canary",
        "ext::canary",
        "fd::7",
        "ftp://forge/shop",
        "--upload-pack=canary:x",
        "ssh://-oProxyCommand=canary/shop",
        "ssh://-l@forge/shop",
        "git@forge:-canary",
        "git@forge:shop;canary",
        "ada:canary@forge:shop",
        "ssh://ada:canary@forge/shop",
        "https://ada:canary@forge/shop",
        "https://ghp_canary012345678901234567890123456789@forge/shop",
        "https://glpat-canary@forge/shop",
        "https://ada%3Acanary@forge/shop",
        "https://forge/shop%2F..%2Fbank",
        "https://forge/shop/%252e%252e/bank",
        "https://forge/shop%0Ahost=evil",
        "ssh://forge/shop@%5Bevil%5D/bank",
        "git@forge:shop@[::1]:bank",
        "https://forge/shop?token=canary",
        "https://forge/shop/../bank",
        "https://forge/shop/%2e%2e/bank",
        "https://forge/shop\nhost=evil",
        "https://forge\\.evil/shop",
        "file://forge/shop",
    ] {
        let error = Remote::open(&home, SOURCE, &of_url(url)).await.unwrap_err();
        let is_url = matches!(error, RemoteError::InvalidDeclaration { field: "url", .. });
        assert!(is_url && !format!("{error:?}").contains("canary"), "{url}");
    }
    assert!(!home.mirrors.exists());
}

#[test]
fn an_error_names_its_field() {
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
        ("semver", "1.x || 2.x", "1.x ||"),
        ("semver", "1 - 2", "1 -"),
        ("semver", ">= 1 < 2", ">=1 2"),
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
fn ranges_are_read_in_the_syntax_of_cargo_npm_and_flux() {
    let tags = ["v1.0.0", "v1.4.0", "v1.4.1", "2.0.0", "v3.0.0-rc.1"];
    for (text, highest) in [
        (">=1.0.0 <2.0.0", "v1.4.1"),
        (">= v1.0, < v1.4", "v1.0.0"),
        ("^1 !=1.4.1", "v1.4.0"),
        ("1.0 - 1.4", "v1.4.1"),
        ("1.0.x || v2.x", "2.0.0"),
        ("*", "2.0.0"),
        (">=3.0.0-0", "v3.0.0-rc.1"),
    ] {
        let git = serde_json::from_value(json!({"url": "", "semver": text})).unwrap();
        let is_right = matches!(Selector::from_git(&git), Ok(Selector::Semver(range))
            if range.highest(tags.into_iter()) == Some(highest));
        assert!(is_right, "{text}");
    }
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
        let pauses: Vec<Duration> = (0..20)
            .map(|_| next_fetch_delay(interval, failures))
            .collect();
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
            prop_assert!(!url.starts_with(['-', 'e']) && !url.contains('\n'));
            prop_assert!(!url.contains(' ') || url.starts_with(['/', 'f']));
            prop_assert!(!url.contains("://-") && !url.contains("@-"));
            prop_assert!(!url.contains("::") || url.contains('['));
        }
    }
}
