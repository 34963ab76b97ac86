//! What survives outages, restarts, rotation and deletion, and what is counted as dropped.

use std::fs;
use std::time::Duration;

use kelson_log_shipping::RecordType;
use kelson_telemetry::access_log::{MAX_BYTES, Writer, directory};
use serde_json::json;

use crate::node::{Node, lines};
use crate::otlp::Receiver;

#[test]
fn a_log_that_is_rotated_and_deleted_during_an_outage_arrives_after_a_restart() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let node = Node::new();
    let log = node.log("tsk_1", "shop");
    node.sink(&[("url", &receiver.url)]);
    log.write(lines(0..10));
    node.until(|it| it.sent_records == 10);
    receiver.set_mode("503");
    // Each file ends inside a line.
    for (part, number) in lines(10..100).as_bytes().chunks(1125).zip(1..) {
        log.rotate();
        log.write(part);
        node.until(|it| it.pending_bytes == number * 1125);
    }
    log.write("last");
    node.shipper.finish("tsk_1");
    fs::remove_file(&log.0).unwrap();
    let node = node.restart();
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    node.sink(&[("url", &receiver.url)]);
    assert_eq!(node.until(|it| it.sent_records == 91).dropped_records, 0);
    assert_eq!(receiver.text(), lines(10..100) + "last\n");
    node.until(|_| !node.folder.path().join("queues/logs/tsk_1").exists());
}

#[test]
fn files_that_are_rotated_away_while_the_shipper_is_down_are_counted() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let node = Node::new();
    node.log("tsk_1", "shop").write(lines(0..5));
    node.sink(&[("url", &receiver.url)]);
    node.until(|it| it.sent_records == 5);
    let node = node.restart();
    let log = node.log("tsk_1", "shop");
    log.write(lines(5..10));
    for first in [10, 20, 30, 40] {
        log.rotate();
        log.write(lines(first..first + 10));
    }
    node.sink(&[("url", &receiver.url)]);
    assert_eq!(node.until(|it| it.sent_records == 25).dropped_bytes, 2000);
    assert_eq!(receiver.text(), lines(0..10) + &lines(30..50));
}

#[test]
fn access_logs_that_are_created_and_deleted_while_the_shipper_is_down_are_counted_once() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let mut node = Node::new();
    let logs = directory(node.folder.path());
    let mut writer = Writer::new(logs.clone(), MAX_BYTES);
    // The first deletion precedes the sink. The others include a file that was shipped.
    for (unseen, dropped) in [(7, (0, 0)), (3, (1, 300)), (0, (0, 0))] {
        writer
            .append("unseen", lines(0..unseen).as_bytes())
            .unwrap();
        writer.prune(Duration::MAX).unwrap();
        writer.append("shipped", lines(0..2).as_bytes()).unwrap();
        node.shipper.follow_access_logs(logs.clone());
        node.sink(&[("url", &receiver.url), ("include", "access")]);
        let status = node.until(|it| it.sent_records == 2);
        assert_eq!((status.dropped_records, status.dropped_bytes), dropped);
        node = node.restart();
    }
}

#[test]
fn a_full_buffer_drops_and_counts_the_oldest_lines_of_the_noisiest_task() {
    let Some(down) = Receiver::start("503") else {
        return;
    };
    let node = Node::new();
    node.sink(&[("url", &down.url), ("buffer", "1Mi")]);
    node.log("tsk_1", "shop").write("quiet\n");
    node.shipper.finish("tsk_1");
    let log = node.log("tsk_2", "shop");
    for number in 0..6 {
        if number > 0 {
            log.rotate();
        }
        log.write(lines(number * 4000..(number + 1) * 4000));
        node.until(|it| it.pending_bytes + it.dropped_bytes == 6 + (number + 1) * 400_000);
    }
    node.until(|it| it.dropped_records == 8000);
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    node.sink(&[("url", &receiver.url)]);
    node.until(|it| it.sent_records == 16_001);
    assert!(receiver.text().replace("quiet\n", "") == lines(8000..24_000));
}

#[test]
fn a_truncated_log_continues_from_its_start() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let node = Node::new();
    let log = node.log("tsk_1", "shop");
    log.write(lines(0..5));
    node.sink(&[("url", &receiver.url)]);
    node.until(|it| it.sent_records == 5);
    fs::write(&log.0, lines(5..6)).unwrap();
    node.until(|_| receiver.text() == lines(0..6));
}

#[test]
fn a_sink_for_a_namespace_gets_nothing_of_others_or_of_the_cluster() {
    let Some(receiver) = Receiver::start("ok") else {
        return;
    };
    let (node, trace) = (Node::new(), "ab".repeat(16));
    let record = |namespace| {
        json!({"namespace": namespace, "unixMicros": 7000, "traceId": trace}).to_string()
    };
    let records = [None, Some("shopping"), Some("shop/eu")].map(record);
    node.log("tsk_1", "shopping")
        .write(record(Some("shop")) + "\n");
    node.log("tsk_2", "shop/eu").write("own\n");
    fs::write(
        node.folder.path().join("a.jsonl"),
        records.join("\n") + "\n",
    )
    .unwrap();
    node.shipper.follow_access_logs(node.folder.path().into());
    node.sink(&[
        ("url", &receiver.url),
        ("namespaces", "shop"),
        ("include", "tasks,access,events"),
    ]);
    node.shipper.append(None, RecordType::Audit, &records);
    node.shipper.append(None, RecordType::Events, &records);
    node.until(|it| it.sent_records >= 3 && it.pending_bytes == 0);
    let rows = receiver.rows("received");
    assert_eq!(
        Vec::from_iter(rows.iter().map(|it| &it["kelson.namespace"])),
        ["shop/eu"; 3]
    );
    let request = rows
        .iter()
        .find(|it| it["kelson.type"] == "access")
        .unwrap();
    assert!(
        request["trace"] == trace && request["time"].as_u64().unwrap() / 1_000_000 == 7,
        "{request}"
    );
}
