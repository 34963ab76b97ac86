//! What RFC 9110, 9112 and 9113 require of a gateway.

use std::future::poll_fn;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Bytes;
use tokio::io::AsyncWriteExt as _;

use crate::support::{
    GET, OK, Proxy, accept, assert_has, echo, listen, soon, until, until_closed, write,
};

const DENIED: &str = "HTTP/1.1 401 Unauthorized\nContent-Length: 0\n\n";
const HINTS: &str = "HTTP/1.1 103 Early Hints\nLink: </a.css>\n\n";

async fn advance(seconds: u64) {
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn requests_are_forwarded_or_answered_as_a_gateway_must() {
    let proxy = Proxy::to(&[echo("web").await]);
    proxy
        .check(&[
            ("GET /", "Via: 1.0 a\n", "'1.0 a', 'via': '1.1 kelson'"),
            (
                "GET /",
                "TE: gzip, trailers\n",
                "'te': 'trailers', 'connection': 'TE'",
            ),
            ("POST /", "", "'content-length': '0'"),
            ("OPTIONS *", "", "200 OK"),
            ("OPTIONS /", "Max-Forwards: 0\n", "allow: GET"),
            ("TRACE /", "Max-Forwards: 0\n", "405 Method"),
            ("TRACE /", "Max-Forwards: 2\n", "'max-forwards': '1'"),
            ("GET /?a=\"<", "", "percent-encode"),
        ])
        .await;
    for (request, expected) in [
        ("GET / HTTP/1.0\n\n", "'via': '1.0 kelson'"),
        ("GET / HTTP/1.1\nConnection: close\n\n", "400 Bad"),
        (
            format!("{GET}GET /< HTTP/1.1\n\n").as_str(),
            "percent-encode",
        ),
    ] {
        assert_has(&until_closed(proxy.send(request).await).await, expected);
    }
}

#[tokio::test]
async fn responses_are_repaired_and_reach_a_client_that_has_half_closed() {
    let (listener, address) = listen().await;
    let many = format!("HTTP/1.1 204 X\n{}Last: 1\n\n", "A: b\n".repeat(300));
    let (hinted, coded) = (
        format!("{HINTS}{OK}"),
        "HTTP/1.1 200 OK\nTransfer-Encoding: gzip, chunked\n\n0\n\n",
    );
    for (version, response, expected) in [
        ("1.1", "HTTP/1.1 204 X\nA : b\n\n", "\na: b\r"),
        ("1.1", "HTTP/1.1 204 X\nA: b\n c\n\n", "\na: b c\r"),
        ("1.1", many.as_str(), "last: 1"),
        ("1.1", coded, "transfer-encoding: gzip, chunked"),
        ("1.0", coded, "502 Bad"),
        (
            "1.1",
            hinted.as_str(),
            "^HTTP/1.1 103 Early Hints\r\nlink: </a.css>\r\n\r\nHTTP/1.1 200",
        ),
        ("1.0", hinted.as_str(), "^HTTP/1.0 200"),
    ] {
        let proxy = Proxy::to(&[address]);
        let mut client = proxy.send(&GET.replace("1.1", version)).await;
        client.shutdown().await.unwrap();
        write(&mut accept(&listener).await, response).await;
        assert_has(&format!("^{}", until_closed(client).await), expected);
    }
}

#[tokio::test]
async fn a_client_that_gives_up_cancels_its_request() {
    let (listener, address) = listen().await;
    let proxy = Proxy::without_workers(&[address]);
    let (client, backend) = (proxy.send(GET).await, accept(&listener).await);
    advance(2).await;
    drop(client);
    assert_eq!(until_closed(backend).await, "");
    let mut sender = proxy.http2().await;
    let stream = sender
        .send_request(Request::get("http://a/").body(()).unwrap(), true)
        .unwrap();
    let backend = accept(&listener).await;
    drop(stream);
    assert_eq!(until_closed(backend).await, "");
}

#[tokio::test]
async fn the_backend_decides_an_expectation_unless_it_ignores_it() {
    const PUT: &str = "PUT / HTTP/1.1\nHost: a\nExpect: 100-continue\nContent-Length: 5\n\n";
    let (listener, address) = listen().await;
    let proxy = Proxy::without_workers(&[address]);
    let (mut client, mut backend) = (
        proxy.send(PUT).await,
        soon(listener.accept()).await.unwrap().0,
    );
    assert_has(
        &until(&mut backend, "\r\n\r\n").await,
        "Expect: 100-continue",
    );
    write(&mut backend, DENIED).await;
    let response = until(&mut client, "\r\n\r\n").await;
    assert_has(&response, "401 Un");
    assert_has(&response, "connection: close");
    let (mut client, mut ignorant) = (proxy.send(PUT).await, accept(&listener).await);
    advance(2).await;
    until(&mut client, "100 Continue").await;
    write(&mut client, "order").await;
    until(&mut ignorant, "order").await;
}

#[tokio::test]
async fn an_early_response_reaches_a_client_that_reads_only_after_its_upload() {
    let (listener, address) = listen().await;
    let proxy = Proxy::to(&[address]);
    let mut client = proxy
        .send("PUT / HTTP/1.1\nHost: a\nContent-Length: 30000000\n\n")
        .await;
    let deny = async { write(&mut accept(&listener).await, DENIED).await };
    let body = vec![0; 30_000_000];
    tokio::join!(soon(client.write_all(&body)), deny).0.unwrap();
    assert_has(&until_closed(client).await, "401 Un");
}

#[tokio::test]
async fn an_http2_client_gets_interim_responses() {
    let (listener, address) = listen().await;
    let proxy = Proxy::to(&[address]);
    let request = Request::put("http://a/")
        .header("expect", "100-continue")
        .body(())
        .unwrap();
    let mut sender = proxy.http2().await;
    let (mut response, mut body) = sender.send_request(request, false).unwrap();
    let mut backend = accept(&listener).await;
    for (sent, status) in [("HTTP/1.1 100 Continue\n\n", 100), (HINTS, 103)] {
        write(&mut backend, sent).await;
        let interim = soon(poll_fn(|it| response.poll_informational(it))).await;
        assert_eq!(interim.unwrap().unwrap().status(), status);
    }
    body.send_data(Bytes::from("order"), true).unwrap();
    until(&mut backend, "order\r\n0\r\n\r\n").await;
    write(&mut backend, OK).await;
    assert!(soon(response).await.unwrap().headers().contains_key("date"));
}

#[tokio::test]
async fn a_grpc_stream_can_wait_long_for_its_first_message() {
    let (listener, address) = listen().await;
    let proxy = Proxy::without_workers(&[address]);
    let request = Request::post("http://a/Watch")
        .header("content-type", "application/grpc")
        .body(())
        .unwrap();
    let mut sender = proxy.http2().await;
    let (response, _body) = sender.send_request(request, false).unwrap();
    let mut server = h2::server::handshake(soon(listener.accept()).await.unwrap().0)
        .await
        .unwrap();
    let (_request, mut reply) = soon(server.accept()).await.unwrap().unwrap();
    tokio::spawn(async move { server.accept().await.is_none() });
    advance(600).await;
    reply
        .send_response(
            Response::builder()
                .header("grpc-status", "0")
                .body(())
                .unwrap(),
            true,
        )
        .unwrap();
    assert_eq!(soon(response).await.unwrap().headers()["grpc-status"], "0");
}

#[tokio::test]
async fn concurrent_http2_streams_pass_bodies_larger_than_their_windows() {
    let proxy = Proxy::to(&[echo("web").await]);
    let mut sender = proxy.http2().await;
    let streams = (0..8).map(|_| {
        let (response, mut body) = sender
            .send_request(Request::put("http://a/").body(()).unwrap(), false)
            .unwrap();
        body.send_data(vec![b'#'; 600_000].into(), true).unwrap();
        async move {
            let (mut body, mut count) = (response.await.unwrap().into_body(), 0);
            while let Some(data) = body.data().await.transpose().unwrap() {
                body.flow_control().release_capacity(data.len()).unwrap();
                count += data.iter().filter(|it| **it == b'#').count();
            }
            count
        }
    });
    assert_eq!(
        soon(futures_util::future::join_all(streams)).await,
        [600_000; 8]
    );
}
