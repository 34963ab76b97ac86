//! Canary analysis of real HTTP requests through the ingress.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kelson_testkit::manifest::service;
use kelson_testkit::{Cli, Look, Members, TestRepo, http, wait_for};
use serde_json::Value;

use crate::cluster::{DEADLINE, text};
use crate::debugging::support::until;

/// A Service with one analysis step, and its Route.
fn manifest(name: &str, arguments: &str, soak: &str) -> String {
    let service = service(name)
        .namespace("default")
        .instances(1)
        .progress_deadline("5m");
    let steps = format!("update: {{steps: [{{share: 1, soak: {soak}, analysis: {{}}}}], ");
    let service = service
        .args(arguments.split(' '))
        .yaml()
        .replace("update: {", &steps);
    format!(
        "---\n{service}---
apiVersion: kelson/v1
kind: Route
metadata: {{name: {name}}}
spec: {{hosts: [localhost], rules: [{{path: /{name}, stripPrefix: true, service: {name}, port: http}}]}}
"
    )
}

fn status(cli: &Cli, name: &str) -> Value {
    let all = cli.status().unwrap_or_default();
    let mut objects = all["objects"].as_array().into_iter().flatten();
    objects
        .find(|it| it["kind"] == "Service" && it["name"] == name)
        .cloned()
        .unwrap_or_default()
}

fn await_status(cli: &Cli, name: &str, accept: impl Fn(&Value) -> bool) -> Value {
    let look = || {
        let seen = status(cli, name);
        Ok(match seen["generation"] == 2 && accept(&seen) {
            true => Look::Found(seen),
            false => Look::NotYet(seen.to_string()),
        })
    };
    wait_for(name, 3 * DEADLINE, look).unwrap()
}

fn is_over(status: &Value) -> bool {
    status["health"] == "Healthy" || status["reason"] == "RolledBack"
}

/// Sends up to 50 requests a second to each Service until the result is dropped.
fn send_load<'a>(cli: &Cli, names: impl IntoIterator<Item = &'a str>) -> Arc<()> {
    let address = until(
        || cli.json(&["agents"]).unwrap()["items"][0]["proxy"]["ingress"].clone(),
        Value::is_string,
    );
    let (base, guard) = (
        text(&address, "").replace("127.0.0.1", "http://localhost"),
        Arc::new(()),
    );
    for name in names {
        let (url, guard) = (format!("{base}/{name}/"), Arc::downgrade(&guard));
        thread::spawn(move || {
            while guard.strong_count() > 0 {
                drop(http::get(&url, DEADLINE));
                thread::sleep(Duration::from_millis(20));
            }
        });
    }
    guard
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_bad_canaries_roll_back_and_equal_ones_are_promoted_across_a_leader_kill() {
    let errors = |percent: u32, seed: u32| format!("--error-percent {percent} --seed {seed}");
    // Half of the baselines have errors of their own.
    let case = |kind: &str, seed: u32, increase: u32| {
        let percent = seed % 2 * 2;
        (
            format!("{kind}-{seed}"),
            [
                errors(percent, seed),
                errors(percent + increase, 100 + seed),
            ],
        )
    };
    let mut cases = Vec::from_iter((0..20).map(|seed| case("equal", seed, 0)));
    cases.extend((20..24).map(|seed| case("bad", seed, 5)));
    cases.push(("slow".to_owned(), [errors(0, 0), "--slow 200ms".to_owned()]));
    let repo = TestRepo::init().unwrap();
    let release = |version: usize| {
        let all: String = cases
            .iter()
            .map(|(name, it)| manifest(name, &it[version], "1m"))
            .collect();
        repo.commit_file("kelson/all.yaml", all, "Release").unwrap()
    };
    let first = release(0);
    let mut members = Members::following(repo.path(), 3).unwrap();
    members.join_agent(&["--ingress", "127.0.0.1:0"]).unwrap();
    let cli = members.cli();
    cli.ok(&["wait", "--revision", &first, "--timeout", "3m"])
        .unwrap();
    let _load = send_load(&cli, cases.iter().map(|it| it.0.as_str()));
    release(1);
    await_status(&cli, "slow", |it| it["reason"] == "Analyzing");
    members.kill(members.settle().unwrap()).unwrap();

    let mut promoted = 0;
    for (name, _) in &cases {
        let end = await_status(&cli, name, is_over);
        println!("{name}: {}", end["message"]);
        if name.starts_with("equal") {
            promoted += usize::from(end["health"] == "Healthy");
            continue;
        }
        let cause = if name == "slow" {
            "mean latency rose"
        } else {
            "error rate rose"
        };
        for command in ["status", "why", "timeline"] {
            let output = cli
                .run(&[command, &format!("Service/{name}"), "-o", "json"])
                .unwrap();
            assert!(
                output.stdout.contains(cause) && output.stdout.contains(", p99 "),
                "{output}"
            );
        }
    }
    assert!(promoted >= 19, "{promoted} of 20");
    let has_alert = |timeline: &Value| {
        let mut entries = timeline["entries"].as_array().unwrap().iter();
        entries.any(|it| {
            it["reason"] == "AlertFiring" && text(it, "/message").matches("p99").count() == 2
        })
    };
    until(
        || cli.json(&["timeline", "Service/bad-20"]).unwrap(),
        has_alert,
    );
}

#[test]
#[ignore = "slow: cargo xtask test --suite autoscale"]
fn slow_autoscale_a_verdict_needs_traffic_but_not_every_ingress_node() {
    let repo = TestRepo::init().unwrap();
    let release = |arguments| {
        repo.commit_file(
            "kelson/web.yaml",
            manifest("web", arguments, "1s"),
            "Release",
        )
        .unwrap()
    };
    let first = release("--seed 1");
    let mut members = Members::following(repo.path(), 1).unwrap();
    members.join_agent(&["--ingress", "127.0.0.1:0"]).unwrap();
    let cli = members.cli();
    cli.ok(&["wait", "--revision", &first, "--timeout", "3m"])
        .unwrap();
    release("--seed 2");
    let is_inconclusive = |cause: &str| {
        await_status(&cli, "web", |it| {
            it["reason"] == "AnalysisInconclusive" && text(it, "/message").contains(cause)
        })
    };
    is_inconclusive("too little traffic");
    let by_user = cli
        .run(&["framework", "call", "service", "kelson.analysis"])
        .unwrap();
    assert!(
        by_user.code != Some(0) && by_user.stderr.contains("member"),
        "{by_user}"
    );

    members.join_agent(&["--ingress", "127.0.0.1:0"]).unwrap();
    until(
        || cli.json(&["agents"]).unwrap(),
        |it| it["items"][1]["proxy"]["ingress"].is_string(),
    );
    cli.ok(&["agents", "cordon", "agt_2"]).unwrap();
    members.kill_agent(1).unwrap();
    is_inconclusive("does not answer");
    cli.ok(&["rollout", "promote", "Service/web"]).unwrap();
    assert_eq!(await_status(&cli, "web", is_over)["health"], "Healthy");

    let _load = send_load(&cli, ["web"]);
    release("--error-percent 50");
    let end = until(|| status(&cli, "web"), |it| it["reason"] == "RolledBack");
    assert!(
        text(&end, "/message").contains("1 of the ingress nodes"),
        "{end}"
    );
}
