//! The encoding of OTLP, and its rules for responses.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, Stdio};

use kelson_log_shipping::validate_sink;
use kelson_task_log::time_index::index_path;
use kelson_testkit::programs::Package;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::{Node, certify, lines, values};

pub(crate) struct Receiver {
    child: Child,
    folder: TempDir,
    pub(crate) url: String,
}

impl Receiver {
    pub(crate) fn start(mode: &str) -> Option<Self> {
        Self::within(TempDir::new().unwrap(), mode)
    }

    fn within(folder: TempDir, mode: &str) -> Option<Self> {
        let mut python =
            kelson_testkit::command(Package::find("otlp").unwrap()?.file("bin/python"));
        python
            .args(["-c", include_str!("otlp_receiver.py")])
            .current_dir(&folder);
        let mut child = python.stdout(Stdio::piped()).spawn().unwrap();
        let port = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        let receiver = Self {
            child,
            folder,
            url: format!("http://127.0.0.1:{port}"),
        };
        receiver.set_mode(mode);
        Some(receiver)
    }

    pub(crate) fn set_mode(&self, mode: &str) {
        let [next, current] = ["next", "mode"].map(|it| self.folder.path().join(it));
        fs::write(&next, mode)
            .and_then(|()| fs::rename(next, current))
            .unwrap();
    }

    pub(crate) fn rows(&self, file: &str) -> Vec<Value> {
        fs::read_to_string(self.folder.path().join(file))
            .unwrap_or_default()
            .lines()
            .flat_map(serde_json::from_str)
            .collect()
    }

    pub(crate) fn text(&self) -> String {
        self.rows("received")
            .iter()
            .flat_map(|it| [it["body"].as_str().unwrap(), "\n"])
            .collect()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn records_arrive_over_https_with_their_labels_times_and_valid_text() {
    let (node, folder) = (Node::new(), TempDir::new().unwrap());
    let [ca, _] = certify(folder.path());
    let Some(receiver) = Receiver::within(folder, "ok") else {
        return;
    };
    let (log, long) = (node.log("tsk_1", "shop"), "€".repeat(30_000));
    log.write([b"one\r\n\n\xfftwo\n", long.as_bytes(), b"\nunterminated"].concat());
    let index = index_path(&log.0, fs::metadata(&log.0).unwrap().ino());
    fs::write(index, [0_u64, 1000, 6, 2000].map(u64::to_le_bytes).concat()).unwrap();
    let url = receiver.url.replace("http", "https");
    node.sink(&[("url", &url)]);
    node.fails_with("certificate");
    node.sink(&[("url", &url), ("ca.pem", &ca), ("labels", "cluster=prod")]);
    node.until(|it| it.sent_records == 6);
    let (head, tail) = long.split_at(65_535);
    assert!(receiver.text() == format!("one\n\n\u{fffd}two\n{head}\n{tail}\nunterminated\n"));
    let rows = receiver.rows("received");
    let expected = json!({
        "body": "one", "time": 1_000_000_000, "trace": "", "cluster": "prod", "host.name": "node 1",
        "service.name": "web", "service.namespace": "shop", "log.iostream": "stdout",
        "service.instance.id": "tsk_1/stdout",
        "kelson.type": "tasks", "kelson.namespace": "shop", "kelson.workload": "web",
        "kelson.task": "tsk_1", "kelson.stream": "stdout",
    });
    assert_eq!(rows[0], expected);
    assert_eq!(rows[1]["time"], 1_000_000_005);
    assert_eq!(rows[2]["time"], 2_000_000_000);
}

#[test]
fn retryable_statuses_lose_nothing_and_retry_after_is_honored() {
    let Some(receiver) = Receiver::start("429") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write(lines(0..100));
    node.sink(&[("url", &receiver.url)]);
    for status in ["429", "502", "503", "504"] {
        receiver.set_mode(status);
        node.fails_with(&format!("answered {status}"));
    }
    receiver.set_mode("ok");
    assert_eq!(node.until(|it| it.sent_records == 100).error, None);
    assert_eq!(receiver.text(), lines(0..100));
    let times = receiver.rows("requests");
    assert!(times[1].as_f64().unwrap() - times[0].as_f64().unwrap() >= 2.0);
}

#[test]
fn only_the_rejected_records_are_dropped() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let node = Node::new();
    let log = node.log("tsk_1", "shop");
    node.sink(&[("url", &format!("{}/otlp", receiver.url))]);
    for (round, (mode, reason)) in (1..).zip([
        ("ok", "bad lines are rejected"),
        ("strict", "a line is bad"),
        ("loki", "for stream"),
    ]) {
        receiver.set_mode(mode);
        log.write("a\na\nbad\na\n");
        let status = node.until(|it| it.sent_records == 3 * round && it.dropped_records == round);
        assert!(status.drop_reason.unwrap().ends_with(reason));
    }
    assert_eq!(receiver.text(), "a\n".repeat(9));
    let times = receiver
        .rows("received")
        .into_iter()
        .map(|it| it["time"].as_u64());
    assert_eq!(std::collections::BTreeSet::from_iter(times).len(), 9);
}

#[test]
fn a_status_that_an_empty_request_gets_too_drops_nothing() {
    let Some(receiver) = Receiver::start("400") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write(lines(0..20));
    node.sink(&[("url", &receiver.url)]);
    for status in ["400", "403", "500"] {
        receiver.set_mode(status);
        node.fails_with(&format!("answered {status}"));
    }
    receiver.set_mode("ok");
    assert_eq!(node.until(|it| it.sent_records == 20).dropped_records, 0);
    assert_eq!(receiver.text(), lines(0..20));
}

#[test]
fn records_wait_once_the_receiver_has_refused_several_in_a_row() {
    let Some(receiver) = Receiver::start("empty") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write(lines(0..20));
    node.sink(&[("url", &receiver.url)]);
    // Each attempt is the record, an empty request, and the record again.
    node.until(|_| receiver.rows("requests").len() >= 4 * 3);
    receiver.set_mode("ok");
    assert_eq!(
        node.until(|it| it.sent_records >= 16 && it.pending_bytes == 0)
            .dropped_records,
        3
    );
    assert_eq!(receiver.text(), lines(3..20));
}

#[test]
fn a_sink_with_nothing_left_to_send_recovers_with_its_receiver() {
    let Some(receiver) = Receiver::start("strict") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write("bad\n");
    node.sink(&[("url", &receiver.url)]);
    node.fails_with("answered 400");
    receiver.set_mode("401");
    node.fails_with("answered 401");
    receiver.set_mode("ok");
    let status = node.until(|it| it.error.is_none());
    assert_eq!((status.sent_records, status.dropped_records), (0, 1));
    assert!(status.drop_reason.unwrap().contains("answered 400"));
    assert_eq!(receiver.text(), "");
}

#[test]
fn batches_shrink_to_the_limit_of_the_receiver() {
    let Some(receiver) = Receiver::start("small") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop")
        .write(lines(0..200) + &"x".repeat(5000) + "\n" + &lines(200..300));
    node.sink(&[("url", &receiver.url)]);
    node.until(|it| it.sent_records == 300 && it.dropped_records == 1);
    assert_eq!(receiver.text(), lines(0..300));
}

#[test]
fn an_expired_token_neither_drains_the_queue_nor_appears_in_the_status() {
    let Some(receiver) = Receiver::start("token") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write(lines(0..1000));
    node.sink(&[
        ("url", &receiver.url),
        ("headers", "Authorization: Bearer expired-token"),
    ]);
    node.fails_with("401 Unauthorized: unknown token Bearer …");
    node.sink(&[
        ("url", &receiver.url),
        ("headers", "Authorization: Bearer current-token"),
    ]);
    node.until(|_| receiver.text() == lines(0..1000));
}

#[test]
fn invalid_fields_are_named_without_their_secrets() {
    for (field, value) in [
        ("url", "logs.test:514"),
        ("url", "https://me:hunter2@logs.test"),
        ("headers", "hunter2"),
        ("client.pem", "hunter2"),
        ("ca.pem", "ca.crt"),
        ("include", "task"),
        ("labels", "a b=c"),
        ("buffer", "1"),
        ("max-message", "2Ki"),
    ] {
        let error =
            validate_sink(&values(&[("url", "https://logs.test"), (field, value)])).unwrap_err();
        assert!(
            error.contains(&format!("`{field}`")) && !error.contains("hunter2"),
            "{error}"
        );
    }
}
