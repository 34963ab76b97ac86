//! The tools with the OCI driver.

use kelson_testkit::containers::{self, ImageBuilder, Registry};
use serde_json::json;

use super::support::manifest;
use super::{exec, port_forward, top};
use crate::cluster::Cluster;

#[test]
fn a_container_is_entered_as_its_user_and_reached_on_its_own_loopback() {
    if !containers::enter() {
        return;
    }
    let registry = Registry::start().unwrap();
    let image = ImageBuilder::busybox()
        .unwrap()
        .file("/srv/index.html", "web 1", 0o644)
        .unwrap();
    let image = image
        .user("app")
        .workdir("/srv")
        .cmd(&["httpd", "-f", "-p", "127.0.0.1:8080"]);
    let spec = json!({
        "run": {"image": image.push(&registry, "web:1").unwrap().reference},
        "ports": [{"name": "http", "containerPort": 8080}],
        "readiness": "none",
        "update": {"minHealthyTime": "500ms"},
        "stop": {"grace": "100ms"},
    });
    let cluster = Cluster::empty();
    let commit =
        cluster
            .repo
            .commit_file("kelson/web.yaml", manifest("Service", "web", &spec), "web");
    cluster.dev.settle(&commit.unwrap()).unwrap();
    let cli = cluster.dev.cli();
    let inside = cli.ok(&[
        "exec",
        "web",
        "--",
        "sh",
        "-c",
        "id -u; cat index.html >/dev/stdout",
    ]);
    assert_eq!(inside.unwrap(), "1000\nweb 1");
    top::measures_the_task(cli);
    exec::passes_streams_and_exit_statuses(cli);
    exec::provides_a_terminal(cli);
    exec::survives_a_stalled_client_and_kills_its_command(cli);
    port_forward::reaches_a_named_port_across_a_restart(cli);
}
