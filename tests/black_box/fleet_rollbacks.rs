//! Rollbacks of a fleet whose release has not reached every instance.

use kelson_testkit::{Dev, TestRepo};

use crate::cluster::Cluster;
use crate::fleets::{BASE, applied, manifest, until, wait, write_app};

/// Deploys the canary `a`, and `b` and `c`. Returns the commit.
fn three_shops(repo: &TestRepo, dev: &Dev, soak: &str) -> String {
    write_app(repo, BASE, "one");
    let steps = format!("steps: [{{labels: {{ring: canary}}, soak: {soak}}}, {{atOnce: 1}}]");
    let fleet = format!("overlay: app, each: {{files: \"shops/*.yaml\"}}, {steps}");
    let fleet = manifest("Environment", "shops", &fleet);
    repo.write("kelson/shops.yaml", fleet).unwrap();
    for (name, content) in [("a", "labels: {ring: canary}"), ("b", ""), ("c", "")] {
        repo.write(&format!("shops/{name}.yaml"), content).unwrap();
    }
    let first = repo.commit("three shops").unwrap();
    dev.settle(&first).unwrap();
    wait(dev, "shops");
    first
}

/// Waits until the canary has applied a commit.
fn reach_canary(dev: &Dev, commit: &str) {
    let history = ["history", "--source", "shops-a", "-o", "json"];
    until(dev, &history, |it| {
        let mut rows = it.lines();
        rows.any(|row| row.contains(commit) && row.contains("\"applied\""))
    });
}

fn roll_back(dev: &Dev) -> String {
    let arguments = ["rollback", "--env", "shops", "--reason", "test"];
    dev.cli().ok(&arguments).unwrap()
}

#[test]
fn a_rollback_skips_a_release_that_has_not_reached_every_instance() {
    let Cluster { repo, dev } = Cluster::empty();
    let first = three_shops(&repo, &dev, "1h");
    write_app(&repo, BASE, "two");
    reach_canary(&dev, &repo.commit("a release that soaks").unwrap());
    let added = repo.commit_file("shops/d.yaml", "", "a shop").unwrap();
    until(&dev, &["status"], |_| applied(&dev).contains(&added));

    let plan = roll_back(&dev);
    for part in [
        "update Environment default/shops-a",
        "update Service shops/a/web",
        "delete Environment default/shops-d",
    ] {
        assert!(plan.contains(part), "{plan}");
    }
    assert!(
        !plan.contains("shops-b") && !plan.contains("content"),
        "{plan}"
    );
    until(&dev, &["status"], |_| applied(&dev) == [&*first; 3]);
}

#[test]
fn a_pin_skips_the_steps_only_for_instances_that_have_had_its_release() {
    let Cluster { repo, dev } = Cluster::empty();
    three_shops(&repo, &dev, "1s");
    write_app(&repo, BASE, "bad");
    let bad = repo.commit("a bad release").unwrap();
    until(&dev, &["why", "Environment/shops"], |it| {
        it.contains("shops-a has failed")
    });
    write_app(&repo, BASE, "two");
    let fix = repo.commit("the fix").unwrap();
    until(&dev, &["status"], |_| applied(&dev) == [&*fix; 3]);

    let pin = [
        "pin", &bad, "--env", "shops", "--reason", "test", "--anyway",
    ];
    dev.cli().ok(&pin).unwrap();
    until(&dev, &["why", "Environment/shops"], |it| {
        it.contains("shops-a has failed")
    });
    assert_eq!(applied(&dev)[1..], [&*fix; 2]);
}
