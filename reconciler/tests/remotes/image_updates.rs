//! New versions of tracked images as commits on the branch.

use std::os::unix::fs::PermissionsExt as _;

use kelson_model::declared::{Verify, VerifyMode};
use kelson_model::image_pins::{Delay, RegistryFailure};
use kelson_model::quantity::Millis;
use kelson_reconciler::remote::Verified;

use crate::forge::{Forge, TOKEN, ssh_key};
use crate::origin::{Origin, of_url};
use crate::tracking::{Tracking, overlay, version};

const RANGE: &str = "semver: ^1";

fn hook(origin: &Origin, script: &str) {
    let path = origin.path("shop/.git/hooks/pre-receive");
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

#[tokio::test]
async fn the_highest_tag_in_the_range_is_committed_once_with_its_digest() {
    let tracking = Tracking::start(RANGE).await;
    tracking.checked().await;
    assert_eq!(tracking.origin.git("rev-list --count main"), "1");
    for tag in ["1.9.0", "1.10.0", "2.0.0"] {
        tracking.push(tag, tag);
    }
    tracking.commits("1.10.0").await;
    tracking.checked().await;
    assert_eq!(
        tracking.origin.git("log --format=%an:%s main"),
        "Kelson:Update staging to registry.example/shop:1.10.0\nAda:change"
    );
    assert_eq!(tracking.origin.git("status --porcelain"), "");
    assert_eq!(tracking.port.world.lock().warnings, []);
}

#[tokio::test]
async fn a_rejected_pull_secret_does_not_stop_tracking_while_another_works() {
    let tracking = Tracking::start(RANGE).await;
    tracking.port.world.lock().rejected_users = 30;
    tracking.checked().await;
    tracking.push("1.5.0", "1.5.0");
    tracking.commits("1.5.0").await;
}

#[tokio::test]
async fn a_tag_that_moves_gets_its_new_digest() {
    let tracking = Tracking::start(r"pattern: '1\.4\.0'").await;
    tracking.push("1.4.0", "rebuilt");
    tracking.commits_to("web.yaml", "1.4.0", "rebuilt").await;
}

#[tokio::test]
async fn a_commit_that_the_mirror_lacks_or_that_lands_during_the_push_is_kept() {
    let tracking = Tracking::start(RANGE).await;
    let origin = &tracking.origin;
    let unfetched = origin.commit(format!("# unfetched\n{}", overlay(RANGE)));
    let tree = "commit-tree main^{tree} -p main -m racing";
    let racing = origin.git(tree);
    let race = format!(
        "rm \"$0\"; env -i PATH=\"$PATH\" git --git-dir=. update-ref refs/heads/main {racing}"
    );
    hook(origin, &race);
    origin.git("config core.bare true");
    tracking.push("1.5.0", "1.5.0");
    tracking.commits("1.5.0").await;
    assert_eq!(origin.git("rev-parse main~1"), racing);
    assert_eq!(origin.git("rev-parse main~2"), unfetched.as_str());
    assert!(origin.git("show main:web.yaml").starts_with("# unfetched"));
}

#[tokio::test]
async fn a_reverted_version_is_not_committed_again_even_after_a_rename_and_a_new_leader() {
    let mut tracking = Tracking::start(RANGE).await;
    tracking.push("1.5.0", "1.5.0");
    tracking.push("1.6.0", "1.6.0");
    tracking.commits("1.6.0").await;
    tracking.git("revert --no-edit HEAD").await;
    tracking.warns("1.6.0 was set in commit").await;
    tracking.git("mv web.yaml staging.yaml").await;
    tracking.git("commit -m rename").await;
    let head = tracking.origin.head();
    tracking.restart().await;
    tracking.push("1.6.1", "1.6.0");
    tracking.warns("1.6.1 was set in commit").await;
    assert_eq!(tracking.origin.head(), head);
    let warning = tracking.port.world.lock().warnings.pop().unwrap();
    assert_eq!((warning.file.as_str(), warning.line), ("staging.yaml", 8));
    tracking.push("1.7.0", "1.7.0");
    tracking.commits_to("staging.yaml", "1.7.0", "1.7.0").await;
}

#[tokio::test]
async fn a_version_that_was_force_pushed_away_or_rolled_back_is_not_committed_again() {
    let tracking = Tracking::start(RANGE).await;
    let first = tracking.origin.head();
    tracking.push("1.5.0", "1.5.0");
    tracking.commits("1.5.0").await;
    {
        let mut world = tracking.port.world.lock();
        world.versions.push(version("1.5.0", "1.5.0"));
        world.applied = Some(tracking.origin.head());
    }
    tracking.checked().await;
    tracking.git("reset --hard HEAD~1").await;
    tracking.warns("which left the branch").await;
    {
        let mut world = tracking.port.world.lock();
        world.versions.push(version("1.4.0", "1.4.0"));
        world.applied = Some(first.clone());
    }
    tracking.webhook();
    tracking.warns("was rolled back from 1.5.0").await;
    assert_eq!(tracking.origin.head(), first);
}

#[tokio::test]
async fn a_protected_branch_and_an_edited_working_tree_are_reported_until_they_accept() {
    let tracking = Tracking::start(RANGE).await;
    let origin = &tracking.origin;
    hook(origin, "exit 1");
    tracking.push("1.5.0", "1.5.0");
    tracking.warns("pre-receive hook declined").await;
    std::fs::write(origin.path("shop/web.yaml"), "unsaved work").unwrap();
    hook(origin, "exit 0");
    tracking.webhook();
    tracking.warns("unstaged changes").await;
    assert_eq!(origin.git("status --porcelain"), "M web.yaml");
    origin.git("checkout web.yaml");
    tracking.webhook();
    tracking.commits("1.5.0").await;
}

#[tokio::test]
async fn a_rate_limited_registry_is_left_alone_despite_webhooks() {
    let tracking = Tracking::start(RANGE).await;
    tracking.port.world.lock().failure = Some(RegistryFailure {
        delay: Delay::transient("it answered 429"),
        pause: Some(Millis(3_600_000)),
    });
    tracking.push("1.5.0", "1.5.0");
    tracking.warns("429").await;
    let listings = tracking.port.world.lock().listings;
    tracking.checked().await;
    assert_eq!(tracking.port.world.lock().listings, listings);
}

#[tokio::test]
async fn an_unsigned_image_waits_and_a_lower_signed_one_is_committed() {
    let tracking = Tracking::start(RANGE).await;
    tracking.port.world.lock().unsigned.insert("1.6.0");
    tracking.push("1.5.0", "1.5.0");
    tracking.push("1.6.0", "1.6.0");
    tracking.commits("1.5.0").await;
    tracking.warns("1.6.0 is unsigned").await;
    tracking.port.world.lock().unsigned.clear();
    tracking.webhook();
    tracking.commits("1.6.0").await;
}

#[tokio::test]
async fn a_verified_source_gets_a_signed_commit_and_only_on_top_of_a_signed_one() {
    let origin = Origin::new();
    origin.commit(overlay(RANGE));
    origin.git("config http.receivepack true");
    origin.git("config receive.denyCurrentBranch updateInstead");
    let url = format!("{}/closed/shop", Forge::start(&origin, "http").await.origin);
    origin.hold("acme/url", &url);
    origin.hold("acme/token", TOKEN);
    let verify = Verify {
        mode: VerifyMode::Head,
        signers: vec![ssh_key(&origin, "ada"), ssh_key(&origin, "bot")],
    };
    let mut git = of_url(url);
    git.credentials = Some("acme".to_owned());
    let tracking = Tracking::of(origin, git.clone()).await;
    let origin = &tracking.origin;
    let key = |name: &str| std::fs::read_to_string(origin.path(name)).unwrap();
    origin.hold("acme/commit-key", &key("bot"));
    tracking.port.world.lock().verify = verify.clone();
    tracking.push("1.5.0", "1.5.0");
    tracking.warns("the branch is unverified").await;

    ssh_key(origin, "unlisted");
    origin.hold("acme/commit-key", &key("unlisted"));
    origin.git("config gpg.format ssh");
    origin.git("config user.signingKey ../ada");
    tracking.git("commit -S --allow-empty -m signed").await;
    tracking.warns("none of its signers' keys").await;

    origin.hold("acme/commit-key", &key("bot"));
    tracking.webhook();
    tracking.commits("1.5.0").await;
    let remote = origin.open(&git).await;
    let head = remote.fetch().await.unwrap().revision;
    let verified = remote.verify(&verify, &head, None).await;
    assert_eq!(verified, Ok(Verified::By("bot".to_owned())));
}
