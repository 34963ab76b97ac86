//! Image updates and signatures with a real registry, cosign and Gitea. Each test has a network
//! namespace without a route out.

use std::time::Instant;

use kelson_testkit::TestRepo;
use kelson_testkit::containers::{self, ImageBuilder, Pushed, Registry};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::delivery::{Cosign, Gitea};
use crate::image_updates::{Listening, OVERLAY, has_image, require_keys, shows, write_staging};
use crate::images::manifest;

fn push(registry: &Registry, tag: &str) -> Pushed {
    let image = ImageBuilder::busybox().unwrap().cmd(&["sleep", "600"]);
    let image = image.stop_signal("SIGKILL").file("tag", tag, 0o644);
    image
        .unwrap()
        .push(registry, &format!("shop:{tag}"))
        .unwrap()
}

#[test]
#[ignore = "slow suite: delivery"]
fn slow_delivery_only_images_that_cosign_signed_with_a_listed_key_are_accepted() {
    if !containers::enter() {
        return;
    }
    let (registry, cluster) = (Registry::start().unwrap(), Cluster::empty());
    let signers = [
        None,
        Some("EC -pkeyopt ec_paramgen_curve:P-384"),
        Some("RSA -pkeyopt rsa_keygen_bits:3072"),
    ];
    let (signers, unlisted) = (signers.map(Cosign::new), Cosign::new(None));
    let keys = signers.each_ref().map(Cosign::public_key);
    require_keys(&cluster, &keys.each_ref().map(String::as_str));
    let deploy = |image: &Pushed| {
        let spec = format!("instances: 0, run: {{image: '{}'}}", image.reference);
        let web = manifest("Service", "web, namespace: shop", &spec);
        cluster
            .repo
            .commit_file("kelson/web.yaml", web, "web")
            .unwrap();
    };
    for (number, signer) in signers.iter().enumerate() {
        for (format, verb) in [("new", "sign"), ("old", "sign --new-bundle-format=false")] {
            let image = push(&registry, &format!("{format}-{number}"));
            unlisted.make(verb, &image);
            signer.make(verb, &image);
            deploy(&image);
            has_image(&cluster.dev, &image.digest);
        }
    }
    let image = push(&registry, "attested");
    std::fs::write(signers[0].folder().join("predicate.json"), "{}").unwrap();
    signers[0].make("attest --predicate predicate.json", &image);
    unlisted.make("sign", &image);
    deploy(&image);
    shows(&cluster.dev, "status -A", "no key in security.imageKeys");
    has_image(&cluster.dev, "shop:old-2");
}

#[test]
#[ignore = "slow suite: delivery"]
fn slow_delivery_an_image_reaches_staging_by_a_push_or_through_a_protected_branch() {
    if !containers::enter() {
        return;
    }
    let (registry, gitea) = (Registry::start().unwrap(), Gitea::start());
    let (listening, clone) = (Listening::start(), TestRepo::init().unwrap());
    let dev = &listening.cluster.dev;
    gitea.add_origin(&clone);
    let (image, service) = (
        format!("{}/shop", registry.address()),
        "run: {image: 'IMAGE'}, update: {minHealthyTime: 100ms}",
    );
    write_staging(&clone, &image, service, "track: {semver: ^1}");
    clone.commit("staging").unwrap();
    clone.git(&["push", "origin", "main"]).unwrap();
    gitea.configure(dev.cli());
    push(&registry, "1.4.0");
    listening.track(&gitea.url(), "credentials: acme");
    let runs = |tag: &str| {
        has_image(dev, &format!("shop:{tag}"));
        let web = ["wait", "Service/web", "-n", "shop", "--for", "healthy"];
        dev.ok(&web).unwrap();
    };
    runs("1.4.0");

    let pushed = push(&registry, "1.5.0");
    let start = Instant::now();
    listening.ring();
    runs(&format!("1.5.0@{}", pushed.digest));
    eprintln!("from the webhook until healthy: {:?}", start.elapsed());

    let protect = |allows_push: bool| {
        let rule = json!({"rule_name": "main", "enable_push": allows_push});
        gitea.api("POST", "repos/ada/shop/branch_protections", &rule);
        gitea.api("PATCH", "repos/ada/shop/branch_protections/main", &rule);
    };
    protect(false);
    push(&registry, "1.6.0");
    listening.ring();
    shows(dev, "status -A", "the branch main rejects the push");

    protect(true);
    clone.git(&["pull", "origin", "main"]).unwrap();
    let proposing = "^1, pullRequest: forge";
    clone
        .commit_edit(OVERLAY, "^1", proposing, "review")
        .unwrap();
    clone.git(&["push", "origin", "main"]).unwrap();
    protect(false);
    listening.ring();
    shows(dev, "status -A", "1.6.0 waits in the pull request");
    let pushed = push(&registry, "1.7.0");
    listening.ring();
    shows(dev, "status -A", "/pulls/2");
    assert_eq!(gitea.pull_request(1)["state"], "closed");
    gitea.merge(2);
    listening.ring();
    runs(&format!("1.7.0@{}", pushed.digest));

    push(&registry, "1.8.0");
    listening.ring();
    shows(dev, "status -A", "/pulls/3");
    let closing = json!({"state": "closed"});
    gitea.api("PATCH", "repos/ada/shop/pulls/3", &closing);
    listening.ring();
    shows(dev, "status -A", "for 1.8.0 was closed");
    assert_eq!(gitea.pull_request(4)["number"], Value::Null);
}
