//! Syslog, as rsyslog parses it.

use std::collections::BTreeSet;

use kelson_log_shipping::RecordType;
use kelson_testkit::Rsyslog;
use kelson_testkit::processes::{Signal, signal};
use serde_json::json;

use crate::node::{Node, certify, lines};

fn assert_delivers(rsyslog: &Rsyslog, node: &Node, fields: &[(&str, &str)]) {
    let (forged, long) = ("17 <14>1 - - - - - - \r\t\"é\"", "€".repeat(4000));
    node.sink(&[fields, &[("labels", r#"site=a"b]c\d"#)]].concat());
    node.log("tsk_1", "shop")
        .write(format!("{forged}\n{long}\nend\n"));
    node.shipper.append(
        None,
        RecordType::Audit,
        &[r#"{"at":"2026-01-02T03:04:05.060Z"}"#.to_owned()],
    );
    let mut message = rsyslog.await_message(forged).unwrap();
    message["time"].take();
    let expected = json!({
        "priority": 14, "time": null, "hostname": "node_1", "app-name": "web", "procid": "1",
        "msgid": "stdout", "msg": forged,
        "data": {"kelson@32473": {
            "type": "tasks", "namespace": "shop", "workload": "web", "task": "tsk_1",
            "stream": "stdout", "site": r#"a"b]c\d"#,
        }},
    });
    assert_eq!(message, expected);
    let audit = rsyslog.await_message("2026").unwrap();
    assert!(
        audit["priority"] == 110 && audit["time"] == "2026-01-02T03:04:05.060Z",
        "{audit}"
    );
    rsyslog.await_message("end").unwrap();
    assert_eq!(
        node.until(|it| it.sent_records >= 4 && it.pending_bytes == 0)
            .error,
        None
    );
    let all = rsyslog.messages();
    let parts: BTreeSet<_> = all
        .iter()
        .filter_map(|it| it["msg"].as_str())
        .filter(|it| it.starts_with('€'))
        .collect();
    assert!(parts.len() == 2 && String::from_iter(parts) == long);
}

#[test]
fn rsyslog_parses_every_field_over_tcp_and_udp() {
    for transport in ["tcp", "udp"] {
        let Some(mut rsyslog) = Rsyslog::find().unwrap() else {
            return;
        };
        rsyslog.listen().unwrap();
        assert_delivers(&rsyslog, &Node::new(), &[("url", &rsyslog.url(transport))]);
    }
}

#[test]
fn tls_verifies_both_sides_and_a_rejected_client_loses_nothing() {
    let Some(mut rsyslog) = Rsyslog::find().unwrap() else {
        return;
    };
    let (node, url, pem) = (Node::new(), rsyslog.url("tls"), certify(rsyslog.folder()));
    rsyslog.listen_tls().unwrap();
    node.log("tsk_0", "shop").write("early\n");
    node.sink(&[("url", &url)]);
    node.fails_with("certificate");
    node.sink(&[("url", &url), ("ca.pem", &pem[0])]);
    assert_eq!(node.fails_with("cannot send").sent_records, 0);
    assert_delivers(
        &rsyslog,
        &node,
        &[
            ("url", &url),
            ("ca.pem", &pem[0]),
            ("client.pem", &pem.concat()),
        ],
    );
    rsyslog.await_message("early").unwrap();
}

#[test]
fn lines_in_the_socket_of_a_killed_receiver_are_sent_again() {
    let Some(mut rsyslog) = Rsyslog::find().unwrap() else {
        return;
    };
    rsyslog.listen().unwrap();
    let node = Node::new();
    let log = node.log("tsk_1", "shop");
    node.sink(&[("url", &rsyslog.url("tcp"))]);
    assert!(signal(rsyslog.pid().unwrap(), Signal::STOP));
    for number in 1..=3 {
        log.write(lines((number - 1) * 50..number * 50));
        node.until(|it| it.pending_bytes == number * 5000);
    }
    rsyslog.kill();
    assert_eq!(node.fails_with("Connection refused").sent_records, 0);
    rsyslog.listen().unwrap();
    node.until(|it| it.sent_records == 150 && rsyslog.messages().len() == 150);
}

#[test]
fn plain_tcp_has_one_line_for_each_record_unless_octets_are_counted() {
    let receive = |more: &[(&str, &str)]| {
        let (listener, node) = (
            std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
            Node::new(),
        );
        let url = format!("syslog+tcp://{}", listener.local_addr().unwrap());
        node.log("tsk_1", "shop").write("a\0b\n\n");
        node.sink(&[&[("url", url.as_str())], more].concat());
        std::io::read_to_string(listener.accept().unwrap().0).unwrap()
    };
    let text = receive(&[]);
    let bodies = text
        .split_inclusive('\n')
        .map(|it| it.split_once("] ").unwrap().1);
    assert_eq!(Vec::from_iter(bodies), ["a b\n", " \n"]);
    let counted = receive(&[("framing", "octet-counting")]);
    let (length, rest) = counted.split_once(' ').unwrap();
    assert!(rest[..length.parse().unwrap()].ends_with("] a\0b"));
}
