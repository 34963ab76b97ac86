//! Namespaces from the repository: their limits are enforced and reported.

use kelson_testkit::manifest::service;
use kelson_testkit::{Look, status};
use serde_json::Value;

use crate::cluster::{Cluster, DEADLINE, text};

/// The namespace `shop`, with a limit.
fn limited_to(cpus: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Namespace\nmetadata: {{name: shop}}\nspec: {{limit: {{cpus: {cpus}}}}}\n"
    )
}

#[test]
fn a_service_waits_for_the_limit_of_its_namespace_and_continues_once_it_is_raised() {
    let cluster = Cluster::empty();
    let repo = &cluster.repo;
    // A task takes 0.02 cpus.
    repo.write("kelson/web.yaml", service("web").instances(3).yaml())
        .unwrap();
    repo.write("kelson/shop.yaml", limited_to("0.04")).unwrap();
    repo.commit("a shop with little room").unwrap();
    let two_run = |now: &Value| {
        let web = status::object(now, "Service/web");
        web.is_some_and(|web| web["tasks"]["running"] == 2)
    };
    cluster
        .dev
        .wait_until("two run", DEADLINE, two_run)
        .unwrap();
    let reported = cluster.dev.wait_for("one waits", DEADLINE, |cli| {
        let why = cli.json(&["why", "web", "-n", "shop"])?;
        let lines = why["lines"].as_array().cloned().unwrap_or_default();
        let limit = lines.iter().find(|line| line["reason"] == "Limit");
        let reported = limit.map(|line| text(line, "/message").to_owned());
        Ok(reported.map_or_else(|| Look::NotYet(why.to_string()), Look::Found))
    });
    let reported = reported.unwrap();
    assert!(reported.contains("its quota of 0.04 cpus"), "{reported}");
    let pending = cluster.dev.ok(&["why", "web.2", "-n", "shop"]).unwrap();
    assert!(pending.contains("Service shop/web"), "{pending}");
    let named = cluster
        .dev
        .wait_for("status names the quota", DEADLINE, |cli| {
            let output = cli.run(&["status", "-n", "shop"])?.stderr;
            let is_named = output.contains("its quota of 0.04 cpus");
            Ok(if is_named {
                Look::Found(())
            } else {
                Look::NotYet(output)
            })
        });
    named.unwrap();
    let list = cluster.dev.json(&["namespaces"]).unwrap();
    let shop = &list["items"][0];
    assert_eq!(text(shop, "/name"), "shop");
    assert_eq!(text(shop, "/used/cpus"), "0.04");
    let raised = repo
        .commit_file("kelson/shop.yaml", limited_to("1"), "more room")
        .unwrap();
    cluster.dev.settle(&raised).unwrap();
    assert_eq!(cluster.dev.running("Service/web").unwrap().len(), 3);
}

#[test]
fn tasks_without_limits_cannot_exceed_the_memory_quota_together() {
    let cluster = Cluster::empty();
    let manifests = "\
apiVersion: kelson/v1
kind: Namespace
metadata: {name: shop}
spec: {limit: {memory: 100Mi}}
---
apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  instances: 2
  run: {command: sh, args: [-c, 'dd if=/dev/zero bs=64M count=1 | sleep 1000']}
  resources: {cpus: 0.02, memory: 16Mi}
  limits: none
";
    cluster
        .repo
        .commit_file("kelson/shop.yaml", manifests, "two tasks that each fit")
        .unwrap();
    let evicted = cluster.dev.wait_for("an eviction", DEADLINE, |cli| {
        let tasks = cli.json(&["tasks", "-n", "shop"])?.to_string();
        Ok(match tasks.contains("over its quota of 100Mi") {
            true => Look::Found(()),
            false => Look::NotYet(tasks),
        })
    });
    evicted.unwrap();
}
