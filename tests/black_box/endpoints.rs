//! `kelson endpoints`, `kelson virtual-ips`, Prometheus service discovery and connection draining.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use kelson_testkit::programs::Package;
use kelson_testkit::{Dev, Look, PortRange, http, wait_for};
use serde_json::{Value, json};

use crate::bootstrap::Running;
use crate::cluster::{Cluster, DEADLINE};
use crate::images::{fails, manifest};

const PAGE: &str = include_str!("../../docs/networking/endpoints.md");
/// An HTTP server that dies on SIGTERM, with its open connections.
const SERVER: &str = r#"run: {command: python3, args: [-m, http.server, --bind, "${HOST}", "${PORT}"], files: [{path: metrics, content: "answer 42\n"}]}, ports: [{name: metrics, servicePort: 80}], readiness: {tcp: {port: metrics}}"#;

fn deploy(manifests: &[String]) -> Cluster {
    let cluster = Cluster::empty();
    let revision = cluster
        .repo
        .commit_file("kelson/all.yaml", manifests.concat(), "deploy");
    cluster
        .dev
        .ok(&["wait", "--revision", &revision.unwrap()])
        .unwrap();
    cluster
}

fn service_when(dev: &Dev, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let found = dev.wait_for("the endpoints change", DEADLINE, |cli| {
        let service = cli.json(&["endpoints", name])?["items"][0].clone();
        Ok(if holds(&service) {
            Look::Found(service)
        } else {
            Look::NotYet(service.to_string())
        })
    });
    found.unwrap()
}

#[test]
fn a_stopping_task_leaves_the_endpoints_and_runs_until_its_connections_close() {
    let patient = "stop: {drain: 10m}";
    let cluster = deploy(&[
        manifest("Service", "web", &format!("{SERVER}, {patient}")),
        manifest(
            "Service",
            "proxied",
            &format!(
                "run: {{command: sleep, args: ['600']}}, {patient}, sidecars: [{{name: proxy, {SERVER}, stop: {{drain: 0s}}}}]"
            ),
        ),
        manifest(
            "Service",
            "hasty",
            &format!("{SERVER}, stop: {{drain: 1500ms}}"),
        ),
    ]);
    let dev = &cluster.dev;
    let [web, proxied, mut hasty] = ["web", "proxied", "hasty"].map(|name| {
        let service = service_when(dev, name, |it| it["endpoints"][0]["isReady"] == true);
        let port = &service["endpoints"][0]["ports"][0]["hostPort"];
        let connection = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
        connection.set_read_timeout(Some(DEADLINE)).unwrap();
        cluster
            .repo
            .edit(
                "kelson/all.yaml",
                &format!("{name}}}\nspec: {{"),
                &format!("{name}}}\nspec: {{instances: 0, "),
            )
            .unwrap();
        connection
    });
    cluster.repo.commit("scale down").unwrap();
    // The short drain expires with its connection open, long after the others could have ended.
    assert_eq!(hasty.read(&mut [0]).unwrap(), 0);
    for (name, mut connection) in [("web", web), ("proxied", proxied)] {
        let why = dev.ok(&["why", name]).unwrap();
        assert!(
            why.contains("NoEndpoints: no task is ready for traffic: 1 stopping"),
            "{why}"
        );
        connection
            .write_all(b"GET /metrics HTTP/1.0\r\n\r\n")
            .unwrap();
        assert!(
            std::io::read_to_string(connection)
                .unwrap()
                .ends_with("answer 42\n")
        );
        let service = service_when(dev, name, |it| it["endpoints"] == json!([]));
        assert!(service["virtualIp"].is_string(), "{service}");
    }
}

#[test]
fn a_stateful_names_its_members_and_its_primary_keeps_an_address_through_a_promotion() {
    let spec = format!(
        "minHealthyTime: 0s, groups: [{{name: pg, count: 2, primary: {{}}}}], tasks: [{{name: server, group: pg, {SERVER}, volumes: [{{name: data, size: 1Mi, path: data}}], unreachable: {{tasks: fence}}}}]"
    );
    let cluster = deploy(&[manifest("Stateful", "db", &spec)]);
    let dev = &cluster.dev;
    let before = service_when(dev, "db", |it| it["endpoints"][1]["isReady"] == true);
    let subsets = before["subsets"].as_array().unwrap().iter();
    let subsets: Value = subsets
        .map(|it| json!([it["label"], it["slots"], it["includesUnready"]]))
        .collect();
    assert_eq!(
        subsets,
        json!([
            ["pg", ["0", "1"], false],
            ["pg-0", ["0"], true],
            ["pg-1", ["1"], true],
            ["pg-primary", ["0"], false],
            ["primary", ["0"], false]
        ])
    );
    dev.ok(&[
        "framework",
        "call",
        "stateful",
        "promote",
        r#"{"name": "db", "member": "pg-1"}"#,
    ])
    .unwrap();
    let after = service_when(dev, "db", |it| it["subsets"][4]["slots"] == json!(["1"]));
    let address = before["subsets"][4]["virtualIp"].as_str().unwrap();
    assert_eq!(after["subsets"][4]["virtualIp"], address);
    for command in [&["endpoints", "db"][..], &["virtual-ips"]] {
        let table = dev.ok(command).unwrap();
        assert!(
            table
                .lines()
                .any(|it| it.contains(address)
                    && it.contains("primary.db.default.kelson-task.internal")),
            "{table}"
        );
    }

    fails(
        dev,
        &["virtual-ips", "set-range", "10.99.0.0/24"],
        1,
        "changes 6 of 6",
    );
    dev.ok(&["virtual-ips", "set-range", "10.99.0.0/24", "--yes"])
        .unwrap();
    assert!(dev.ok(&["endpoints"]).unwrap().contains("10.99.0."));
}

#[test]
fn prometheus_discovers_and_scrapes_tasks_with_the_documented_configuration() {
    let Some(package) = Package::find("prometheus").unwrap() else {
        return;
    };
    let cluster = deploy(&[manifest("Service", "web", SERVER)]);
    let block = PAGE
        .split("```yaml\n")
        .find(|it| it.starts_with("scrape_configs:"));
    let (block, _) = block.unwrap().split_once("```").unwrap();
    let block = block.replace(
        "127.0.0.1:7460",
        cluster.dev.address().trim_start_matches("http://"),
    );
    let (folder, ports) = (tempfile::tempdir().unwrap(), PortRange::take().unwrap());
    fs::write(
        folder.path().join("prometheus.yml"),
        format!("global: {{scrape_interval: 1s}}\n{block}"),
    )
    .unwrap();
    let address = format!("127.0.0.1:{}", ports.nth(0));
    let server = Command::new(package.file("usr/bin/prometheus"))
        .args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--log.level=warn",
        ])
        .arg(format!("--web.listen-address={address}"))
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .spawn();
    let _server = Running(server.unwrap());
    let scraped = wait_for("Prometheus has scraped the task", DEADLINE, || {
        let answer = http::get(
            &format!("http://{address}/api/v1/query?query=answer"),
            DEADLINE,
        );
        let body = answer.map(|it| it.body).unwrap_or_default();
        Ok(if body.contains(r#""service":"web""#) {
            Look::Found(())
        } else {
            Look::NotYet(body)
        })
    });
    scraped.unwrap();
}
