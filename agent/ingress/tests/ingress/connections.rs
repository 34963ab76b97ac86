//! Limits, timeouts and the drain.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::support::{
    GET, OK, Proxy, accept, assert_has, echo, listen, service, soon, to_web, until, until_closed,
    write,
};

fn impatient(backend: SocketAddr) -> Proxy {
    Proxy::start([service("web", &[backend]), to_web(json!({}))], |it| {
        it.limits.first_request = Duration::from_millis(400);
        it.limits.idle = Duration::from_millis(400);
    })
}

#[tokio::test]
async fn large_headers_are_rejected() {
    let proxy = Proxy::to(&[echo("web").await]);
    for (size, status) in [(60_000, "200 OK"), (140_000, "431 Request")] {
        let header = format!("Cookie: {}\n\n", "x".repeat(size));
        assert_has(&proxy.request("GET /", "a.test", &header).await, status);
    }
}

#[tokio::test]
async fn slow_clients_are_closed_while_a_quiet_stream_stays_open() {
    let (listener, address) = listen().await;
    let proxy = impatient(address);
    let (mut subscriber, mut events) = (proxy.send(GET).await, accept(&listener).await);
    write(&mut events, "HTTP/1.0 200 OK\n\nfirst").await;
    until(&mut subscriber, "first").await;

    for text in ["", "GET / HTTP/1.1\nHost:"] {
        assert_eq!(until_closed(proxy.send(text).await).await, "");
    }
    let (_never_reads, mut download) = (proxy.send(GET).await, accept(&listener).await);
    write(&mut download, "HTTP/1.0 200 OK\n\n").await;
    assert!(soon(download.write_all(&vec![0; 256 << 20])).await.is_err());

    write(&mut events, "second").await;
    until(&mut subscriber, "second").await;
}

#[tokio::test]
async fn a_silent_backend_and_a_stalled_upload_time_out() {
    let (_listener, address) = listen().await;
    let proxy = Proxy::start(
        [
            service("web", &[address]),
            to_web(json!({"timeout": "100ms"})),
        ],
        |_| {},
    );
    assert_has(&proxy.get().await, "504 Gateway");
    assert_has(
        &proxy.request("PUT /", "a", "Content-Length: 9\n\nx").await,
        "504 Gateway",
    );
    assert_eq!(proxy.retries(), 0);
}

#[tokio::test]
async fn clients_beyond_the_limit_wait() {
    let changes = [service("web", &[echo("web").await]), to_web(json!({}))];
    let proxy = Proxy::start(changes, |it| it.limits.connections = 1);
    let (mut first, mut second) = (proxy.send(GET).await, proxy.send(GET).await);
    until(&mut first, "web").await;
    assert_has(&proxy.ingress.problems()[0], "limit of 1 connections");
    assert_eq!(proxy.ingress.counters()[0], ("requests", 1));
    drop(first);
    until(&mut second, "web").await;
}

#[tokio::test]
async fn a_shutdown_closes_idle_connections_and_waits_for_requests() {
    let (listener, address) = listen().await;
    let mut proxy = Proxy::to(&[address]);
    let idle = proxy.send("").await;
    let (client, mut backend) = (proxy.send(GET).await, accept(&listener).await);
    proxy.running.take();
    assert_eq!(until_closed(idle).await, "");
    assert!(!proxy.served.is_finished());
    write(&mut backend, OK).await;
    let response = until_closed(client).await;
    assert_has(&response, "connection: close");
    assert_has(&response, "done");
    soon(proxy.served).await.unwrap();
}

#[tokio::test]
async fn each_worker_reuses_its_own_backend_connection() {
    let (listener, address) = listen().await;
    let changes = [service("web", &[address]), to_web(json!({}))];
    let proxy = Proxy::start(changes, |it| it.workers = 2);
    let mut pairs = Vec::new();
    for _ in 0..2 {
        let (mut client, mut backend) = (proxy.send(GET).await, accept(&listener).await);
        write(&mut backend, OK).await;
        until(&mut client, "done").await;
        pairs.push((client, backend));
    }
    for (client, backend) in &mut pairs {
        write(client, GET).await;
        until(backend, "\r\n\r\n").await;
        write(backend, OK).await;
        until(client, "done").await;
    }
}

#[tokio::test]
async fn an_idle_connection_that_the_backend_closed_is_closed_and_not_reused() {
    let (listener, address) = listen().await;
    let proxy = Proxy::to(&[address]);
    let (mut client, mut backend) = (proxy.send(GET).await, accept(&listener).await);
    write(&mut backend, OK).await;
    until(&mut client, "done").await;
    backend.shutdown().await.unwrap();
    assert_eq!(until_closed(backend).await, "");
    write(&mut client, GET).await;
    write(&mut accept(&listener).await, OK).await;
    until(&mut client, "done").await;
    assert_eq!(proxy.retries(), 0);
}
