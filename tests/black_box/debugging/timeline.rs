//! A release that answers 500 while it is healthy, as a team sees it afterwards.

use kelson_testkit::manifest::service;
use kelson_testkit::processes::{Signal, belonging_to, signal};
use kelson_testkit::{Cli, Members, TestRepo, http};
use serde_json::{Value, json};

use super::support::{Terminal, until};
use crate::cluster::{Cluster, DEADLINE, text};

const ROUTE: &str = "apiVersion: kelson/v1
kind: Route
metadata: {name: site, namespace: shop/eu}
spec: {hosts: [localhost], rules: [{path: /, service: web, port: http}]}
";

fn timeline(cli: &Cli, arguments: &str) -> Value {
    let line = format!("timeline --since 30m {arguments}");
    cli.json(&Vec::from_iter(line.split(' '))).unwrap()
}

fn sum(curve: &Value) -> f64 {
    curve
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_f64)
        .sum()
}

fn entry<'a>(timeline: &'a Value, category: &str, part: &str) -> Option<&'a Value> {
    let mut all = timeline["entries"].as_array().unwrap().iter();
    all.find(|it| it["category"] == category && it.to_string().contains(part))
}

#[test]
fn each_override_is_listed_once() {
    let (cluster, commit) = Cluster::with(&[("web", service("web").instances(0))]);
    let run = |line: &str| {
        let outcome = cluster.dev.run(&Vec::from_iter(line.split(' '))).unwrap();
        assert_eq!(outcome.code, Some(0), "{line}: {outcome}");
        outcome.stdout
    };
    let pin = format!("pin {commit} --reason x");
    let commands = [
        pin.as_str(),
        "unpin",
        "suspend --reason x",
        "resume",
        "suspend Service/web -n shop --reason x",
        "resume Service/web -n shop",
    ];
    for line in commands {
        run(line);
    }
    for scope in ["-A", "-n shop", "web -n shop"] {
        let seen: Value = serde_json::from_str(&run(&format!("timeline {scope} -o json"))).unwrap();
        let all = seen["entries"].as_array().unwrap().iter();
        let overrides = all.filter(|it| text(it, "/reason").starts_with("Overrid"));
        assert_eq!(overrides.count(), commands.len(), "{:#}", seen["entries"]);
    }
}

#[test]
fn a_team_traces_errors_to_their_commit_after_the_agents_and_proxies_have_restarted() {
    let (repo, web) = (TestRepo::init().unwrap(), || {
        service("web").namespace("shop/eu")
    });
    repo.write("kelson/route.yaml", ROUTE).unwrap();
    repo.write(
        "kelson/other.yaml",
        service("ledger").namespace("shopping").yaml(),
    )
    .unwrap();
    let good = repo
        .commit_file("kelson/web.yaml", web().yaml(), "Open the shop")
        .unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    for _ in 0..2 {
        members.join_agent(&["--ingress", "127.0.0.1:0"]).unwrap();
    }
    let admin = members.cli();
    let token = members
        .token(&["--name", "rob", "--role", "reader", "-n", "shop"])
        .unwrap();
    let team = admin.clone().with_credentials(admin.folder().join("rob"));
    team.ok(&["login", members.address(0).unwrap(), "--token", &token])
        .unwrap();
    let deploy = |revision: &str| {
        admin
            .ok(&[
                "wait",
                "web",
                "-n",
                "shop/eu",
                "--revision",
                revision,
                "--timeout",
                "3m",
            ])
            .unwrap()
    };
    deploy(&good);
    let url_of = |agent: usize| {
        let address = until(
            || admin.json(&["agents"]).unwrap()["items"][agent]["proxy"]["ingress"].clone(),
            Value::is_string,
        );
        text(&address, "").replace("127.0.0.1", "http://localhost") + "/?key=secret"
    };
    let each_answers = |status| {
        for url in &[0, 1].map(url_of) {
            until(
                || http::get(url, DEADLINE).unwrap().status,
                |it| *it == status,
            );
        }
    };
    each_answers(200);
    let following = Terminal::run(&team, &["logs", "site", "-n", "shop/eu", "-f"]);
    following.shows("GET localhost");
    let broken = web().args(["--file", "missing.html"]).yaml();
    let bad = repo
        .commit_file("kelson/web.yaml", broken, "Serve a file")
        .unwrap();
    deploy(&bad);
    each_answers(500);
    following.shows("500 server_error");
    drop(following);
    let failed_requests = || {
        let line = "logs Route/site -n shop/eu --errors --contains server_error";
        team.ok(&Vec::from_iter(line.split(' '))).unwrap()
    };
    let has_both = |log: &String| log.matches("workload=web generation=2").count() == 2;
    until(failed_requests, has_both);

    let has_bad_release = |timeline: &Value| {
        let mut rows = timeline["metrics"]["workloads"].as_array().unwrap().iter();
        rows.any(|it| {
            it["generation"] == 2
                && it["outcomes"]["server_error"] == 2
                && it["peakTaskMemoryBytes"].as_u64() > Some(0)
        })
    };
    until(|| timeline(&team, "-n shop"), has_bad_release);
    for agent in 0..2 {
        members.kill_agent(agent).unwrap();
        let own = belonging_to(members.agent_dir(agent).unwrap());
        assert!(signal(
            own.iter()
                .find(|it| it.is_kelson("network-proxy"))
                .unwrap()
                .pid,
            Signal::KILL
        ));
    }
    let blind = timeline(&admin, "-A")["metrics"].take();
    assert!(
        text(&blind, "/missing/1/name").starts_with("machine-"),
        "{blind}"
    );
    assert!(
        blind["total"]["errors"]
            .as_array()
            .unwrap()
            .iter()
            .all(Value::is_null)
    );
    (0..2).for_each(|agent| members.run_agent(agent).unwrap());
    until(|| timeline(&team, "-n shop"), has_bad_release);

    let pid = || {
        http::get(&url_of(0).replace("/?", "/pid?"), DEADLINE)
            .ok()?
            .body
            .trim()
            .parse()
            .ok()
    };
    assert!(signal(until(pid, Option::is_some).unwrap(), Signal::KILL));
    until(
        || timeline(&team, "-n shop"),
        |it| entry(it, "failure", &bad).is_some(),
    );
    admin.ok(&["restart", "web", "-n", "shop/eu"]).unwrap();
    for scope in ["-n shop", "web -n shop/eu", "route/site -n shop/eu"] {
        let seen = until(
            || timeline(&team, scope),
            |it| it["metrics"]["missing"] == json!([]),
        );
        for (category, part) in [
            ("commit", "Serve a file"),
            ("errors", bad.as_str()),
            ("failure", "web.0"),
            ("manual", "web"),
            ("node", "agt_"),
        ] {
            assert!(
                entry(&seen, category, part).is_some(),
                "no {category} in {seen:#}"
            );
        }
        assert!(!seen.to_string().contains("ledger"), "{seen:#}");
        assert!(sum(&seen["metrics"]["total"]["errors"]) >= 2.0);
        assert_eq!(seen["metrics"]["total"]["errors"][0], Value::Null);
        assert_eq!(seen["metrics"]["node"], Value::Null);
    }
    until(
        || timeline(&admin, "--agent machine-0")["metrics"]["node"].take(),
        |it| it.is_object() && sum(&it["memoryBytes"]) > 0.0,
    );
    let table = team.ok(&["timeline", "-n", "shop"]).unwrap();
    assert!(
        table.contains("\"Serve a file\" by ") && table.contains('█'),
        "{table}"
    );
    let log = failed_requests();
    assert!(has_both(&log) && !log.contains("secret"), "{log}");

    for route in ["timeline", "metrics/history", "access-log"] {
        for (query, status) in [
            ("namespace=shop", 200),
            ("", 403),
            ("agent=agt_1", 403),
            ("namespace=shopping", 403),
            ("kind=Route&name=site", 403),
            ("namespace=shop&kind=Service&name=typo", 404),
            ("namespace=shop&since=yesterday", 400),
            ("namespace=shop&since=1h&until=2h", 400),
            ("namespace=shop&points=0", 400),
        ] {
            let url = format!("https://{}/v1/{route}?{query}", members.address(0).unwrap());
            let mut curl = kelson_testkit::command("curl");
            curl.args(["-sk", "--noproxy", "*", "-m120", "-w%{http_code}", &url]);
            let output = curl.args(["--oauth2-bearer", &token]).output().unwrap();
            assert!(
                output.stdout.ends_with(status.to_string().as_bytes()),
                "{url}: {output:?}"
            );
        }
    }

    members.join_agent(&[]).unwrap();
    until(
        || admin.json(&["agents"]).unwrap()["items"][2]["state"].clone(),
        |state| state == "ready",
    );
    members.kill_agent(2).unwrap();
    let client = http::Client::with_credentials(&members.credentials()).unwrap();
    for (query, missing) in [("", 1), ("ingress=true", 0)] {
        let address = members.address(0).unwrap();
        let url = format!("https://{address}/v1/metrics/history?{query}");
        let body = client.get(&url, DEADLINE).unwrap().body;
        let seen: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(seen["missing"].as_array().unwrap().len(), missing, "{body}");
        assert!(sum(&seen["total"]["errors"]) >= 2.0, "{body}");
    }
}
