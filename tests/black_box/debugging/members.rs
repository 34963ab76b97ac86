//! The tools through each member of a cluster with TLS and access control.

use kelson_api_client::{Address, parse_addresses};
use kelson_model::code::Code;
use kelson_testkit::manifest::service;
use kelson_testkit::{Members, TestRepo, http};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::support::{Terminal, until};
use super::{exec, port_forward, top};
use crate::cluster::{DEADLINE, text};

#[test]
fn processes_are_reached_through_any_member_with_authorization_and_audit() {
    let repo = TestRepo::init().unwrap();
    let web = service("web").namespace("default").yaml();
    let commit = repo.commit_file("kelson/web.yaml", web, "web").unwrap();
    let mut members = Members::following(repo.path(), 3).unwrap();
    members.join_agent(&[]).unwrap();
    members
        .cli()
        .ok(&["wait", "web", "--revision", &commit, "--timeout", "3m"])
        .unwrap();

    // With the agent on a follower, the three members need zero, one and two relays.
    let scraper = http::Client::with_credentials(&members.credentials()).unwrap();
    let exports = |member, query: &str| {
        let url = format!(
            "https://{}/metrics{query}",
            members.address(member).unwrap()
        );
        let page = scraper.get(&url, DEADLINE).unwrap().body;
        page.contains("kelson_task_cpu_seconds_total{namespace=\"default\",kind=\"Service\"")
    };
    let exporters = || {
        (0..3)
            .filter(|member| exports(*member, ""))
            .collect::<Vec<_>>()
    };
    let home = until(exporters, |found| found.len() == 1)[0];
    assert!(!exports(home, "?tasks=false"));
    members.lead((home + 1) % 3).unwrap();
    for member in 0..3 {
        let cli = members.cli_of(member).unwrap();
        top::measures_the_task(&cli);
        exec::passes_streams_and_exit_statuses(&cli);
    }
    let farthest = (home + 2) % 3;
    let cli = members.cli_of(farthest).unwrap();
    exec::provides_a_terminal(&cli);
    exec::survives_a_stalled_client_and_kills_its_command(&cli);
    port_forward::supports_half_close_and_reports_a_closed_port(&cli);
    port_forward::reaches_a_named_port_across_a_restart(&cli);
    only_operators_of_the_namespace_get_in(&members, farthest);
    repeated_reads_share_an_audit_row(&members, farthest);

    let mut session = Terminal::run(
        &cli,
        &["exec", "web", "--", "sh", "-c", "echo in; sleep 600"],
    );
    session.shows("in\r\n");
    members.kill_agent(0).unwrap();
    session.shows("the connection to the agent was lost");
    assert_eq!(session.exit_code(), Some(5));
}

fn repeated_reads_share_an_audit_row(members: &Members, member: usize) {
    let cli = members.cli_of(member).unwrap();
    let token = members
        .token(&["--name", "rob", "--role", "reader", "-n", "default"])
        .unwrap();
    let reader = cli.clone().with_credentials(cli.folder().join("rob"));
    reader
        .ok(&["login", members.address(member).unwrap(), "--token", &token])
        .unwrap();
    for command in ["logs", "top", "logs", "top"] {
        reader.ok(&[command, "web", "-n", "default"]).unwrap();
    }
    let audit = cli.json(&["audit"]).unwrap();
    let rows = audit["items"].as_array().unwrap().iter();
    let rows = rows.filter(|it| it["actor"] == "rob" && it["what"] != "useToken");
    assert_eq!(
        Vec::from_iter(rows.map(|it| (text(it, "/what"), text(it, "/about")))),
        [("logs", "Service default/web"), ("top", "tasks in default")]
    );
}

fn only_operators_of_the_namespace_get_in(members: &Members, member: usize) {
    let (cli, address) = (
        members.cli_of(member).unwrap(),
        members.address(member).unwrap(),
    );
    let token = |name, role, namespace| {
        members
            .token(&["--name", name, "--role", role, "-n", namespace])
            .unwrap()
    };
    let task = text(&cli.running("Service/web").unwrap()[0], "/id").to_owned();
    let echo = format!("/v1/exec?task={task}&command=%5B%22echo%22,%22hunter2%22%5D");
    let forward = format!("/v1/port-forward?task={task}&port=http");
    for denied in [
        token("rita", "reader", "default"),
        token("otto", "operator", "other"),
    ] {
        for target in [&echo, &forward] {
            let response = as_browser(address, target, &denied, address);
            assert!(response.contains(Code::Denied.id()), "{response}");
        }
    }
    let alice = token("alice", "operator", "default");
    assert!(as_browser(address, &echo, &alice, "other.example").contains(Code::CrossOrigin.id()));
    let response = as_browser(address, &echo, &alice, address);
    for part in [
        "HTTP/1.1 101",
        "protocol: kelson.v1\r\n",
        "\x09\x01hunter2\n",
        "\x02\x03\x00",
    ] {
        assert!(response.contains(part), "{part:?} in {response:?}");
    }
    let audit = cli.json(&["audit"]).unwrap();
    let last = audit["items"].as_array().unwrap().last().unwrap();
    assert_eq!(
        (text(last, "/actor"), text(last, "/what")),
        ("alice", "exec")
    );
    assert_eq!(
        last["about"],
        format!("{task} of Service default/web: \"echo\"")
    );
    for what in ["portForward", "restartWorkload"] {
        assert!(audit.to_string().contains(what), "{audit}");
    }

    let own = cli.clone().with_credentials(cli.folder().join("alice"));
    own.ok(&["login", address, "--token", &alice]).unwrap();
    let mut session = Terminal::run(
        &own,
        &["exec", "web", "--", "sh", "-c", "echo in; sleep 600"],
    );
    session.shows("in\r\n");
    cli.ok(&["access", "lock", "alice"]).unwrap();
    session.shows(Code::LockedOut.id());
    assert_eq!(session.exit_code(), Some(5));
}

/// Sends a browser's handshake, and reads up to a close frame or the end of an error.
#[tokio::main(flavor = "current_thread")]
async fn as_browser(address: &str, target: &str, token: &str, origin: &str) -> String {
    let authority = format!("sha256:{}", token.rsplit('.').next().unwrap())
        .parse()
        .unwrap();
    let member = Address::pinned(parse_addresses(address).unwrap(), &authority).unwrap();
    let (mut socket, _) = member.dialer().connect().await.unwrap();
    let request = format!(
        "GET {target} HTTP/1.1\r\nHost: {address}\r\nOrigin: https://{origin}\r\n\
         Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
         Sec-WebSocket-Protocol: kelson.v1, kelson.bearer.{token}\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.flush().await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\x88\x00") && !response.ends_with(b"}}") {
        response.push(
            tokio::time::timeout(DEADLINE, socket.read_u8())
                .await
                .unwrap()
                .unwrap(),
        );
    }
    String::from_utf8_lossy(&response).into_owned()
}
