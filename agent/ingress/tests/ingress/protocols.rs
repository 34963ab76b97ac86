//! HTTP/2, gRPC, WebSocket and the framing of bodies.

use futures_util::{SinkExt as _, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_tungstenite::tungstenite::Message;
use tonic::transport::{Channel, Server};
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{
    GET, Proxy, accept, assert_has, echo, listen, service, soon, to_web, until, until_closed, write,
};

#[tokio::test]
async fn http2_and_http1_are_translated_in_both_directions() {
    let backend = echo("web").await;
    let proxy = Proxy::to(&[backend]);
    let stream = TokioIo::new(proxy.send("").await);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
            .await
            .unwrap();
    tokio::spawn(connection);
    let request = http::Request::post("http://a.test/x")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let response = soon(sender.send_request(request.body("order".to_owned()).unwrap()))
        .await
        .unwrap();
    let seen = response.collect().await.unwrap().to_bytes();
    for part in ["/x HTTP/1.1", "'host': 'a.test'", "'a=1; b=2'", "b'order'"] {
        assert_has(str::from_utf8(&seen).unwrap(), part);
    }
    let proxy = Proxy::start(
        [
            service("web", &[backend]),
            to_web(json!({"protocol": "http2"})),
        ],
        |_| {},
    );
    assert_has(&proxy.post().await, "http://a.test/ HTTP/2.0");
}

#[tokio::test]
async fn grpc_calls_streams_and_errors_pass() {
    let (listener, address) = listen().await;
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(
        Server::builder()
            .add_service(health)
            .serve_with_incoming(TcpListenerStream::new(listener)),
    );
    let proxy = Proxy::to(&[address]);
    let channel = Channel::from_shared(format!("http://{}", proxy.address)).unwrap();
    let mut client = HealthClient::new(channel.connect().await.unwrap());
    let of = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };
    let mut stream = client.watch(of("")).await.unwrap().into_inner();
    assert_eq!(soon(stream.message()).await.unwrap().unwrap().status, 1);
    let response = client.check(of("")).await.unwrap();
    assert_eq!(response.metadata().get("grpc-status").unwrap(), "0");
    assert_eq!(
        client.check(of("other")).await.unwrap_err().code(),
        tonic::Code::NotFound
    );
    proxy
        .catalog
        .apply([crate::support::endpoint("web", address, false)]);
    assert_eq!(
        client.check(of("")).await.unwrap_err().code(),
        tonic::Code::Unavailable
    );
    reporter
        .set_service_status("", ServingStatus::NotServing)
        .await;
    assert_eq!(soon(stream.message()).await.unwrap().unwrap().status, 2);
}

#[tokio::test]
async fn a_websocket_passes_and_outlives_the_start_of_a_drain() {
    let (listener, address) = listen().await;
    let mut proxy = Proxy::to(&[address]);
    let client = tokio_tungstenite::client_async("ws://a.test/chat", proxy.send("").await);
    let server =
        async { tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await };
    let ((mut client, _), mut server) = tokio::try_join!(soon(client), server).unwrap();
    proxy.running.take();
    client.send(Message::text("ping")).await.unwrap();
    assert_eq!(
        soon(server.next()).await.unwrap().unwrap(),
        Message::text("ping")
    );
    server.send(Message::text("pong")).await.unwrap();
    assert_eq!(
        soon(client.next()).await.unwrap().unwrap(),
        Message::text("pong")
    );
    assert!(!proxy.served.is_finished());
    drop(server);
    soon(proxy.served).await.unwrap();
}

#[tokio::test]
async fn request_bodies_have_one_unambiguous_length() {
    let proxy = Proxy::to(&[echo("web").await]);
    let both = "Content-Length: 1\nTransfer-Encoding: chunked\n\n5\norder\n0\n\n";
    let seen = proxy.request("GET /", "a.test", both).await;
    assert!(
        seen.contains("b'order'") && !seen.contains("'content-length'"),
        "{seen}"
    );
    for (rest, expected) in [
        (
            "Connection: content-length\nContent-Length: 5\n\norder",
            "b'order'",
        ),
        ("Transfer-Encoding: gzip, chunked\n\n0\n\n", "501 Not"),
        ("Transfer-Encoding: chunked\n\nzz\n", "400 Bad"),
    ] {
        assert_has(&proxy.request("POST /", "a.test", rest).await, expected);
    }
    let mut client = proxy
        .send("PUT / HTTP/1.1\nHost: a\nExpect: 100-continue\nContent-Length: 5\n\n")
        .await;
    until(&mut client, "100 Continue").await;
    write(&mut client, "order").await;
    until(&mut client, "b'order'").await;
}

#[tokio::test]
async fn responses_keep_their_length_and_a_truncated_one_stays_incomplete() {
    let (listener, address) = listen().await;
    let proxy = Proxy::to(&[address]);
    let mut client = proxy.send("HEAD / HTTP/1.1\nHost: a\n\n").await;
    let mut backend = accept(&listener).await;
    write(&mut backend, "HTTP/1.1 200 OK\nContent-Length: 77\n\n").await;
    assert_has(&until(&mut client, "\r\n\r\n").await, "content-length: 77");
    write(&mut client, GET).await;
    until(&mut backend, "\r\n\r\n").await;
    write(
        &mut backend,
        "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n4\npart\n",
    )
    .await;
    until(&mut client, "part\r\n").await;
    drop(backend);
    assert_eq!(until_closed(client).await, "");
}

/// Reads HTTP/2 frames until a stream ends, and returns its ID.
async fn ended_stream(socket: &mut tokio::net::TcpStream) -> [u8; 4] {
    use tokio::io::AsyncReadExt as _;
    until(socket, "SM\r\n\r\n").await;
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        socket
            .read_exact(&mut vec![0; length as usize])
            .await
            .unwrap();
        if head[3] <= 1 && head[4] & 1 == 1 {
            return head[5..].try_into().unwrap();
        }
    }
}

#[tokio::test]
async fn a_post_is_sent_again_only_if_the_backend_declares_it_unprocessed() {
    use tokio::io::AsyncWriteExt as _;
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    let reset = |code: u8| vec![0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, code];
    let go_away =
        |last: u8, code: u8| vec![0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last, 0, 0, 0, code];
    for (frame, expected) in [
        (reset(7), "b'order'"),
        (go_away(0, 0), "b'order'"),
        (reset(2), "502 Bad Gateway"),
        (go_away(1, 0), "502 Bad Gateway"),
        (go_away(1, 2), "502 Bad Gateway"),
    ] {
        let (listener, address) = listen().await;
        let changes = [
            service("web", &[address]),
            to_web(json!({"protocol": "http2"})),
        ];
        let proxy = Proxy::start(changes, |_| {});
        let backend = async {
            let mut socket = accept(&listener).await;
            assert_eq!(soon(ended_stream(&mut socket)).await, [0, 0, 0, 1]);
            socket
                .write_all(&[SETTINGS, &frame].concat())
                .await
                .unwrap();
            socket.shutdown().await.unwrap();
            crate::support::echo_on(listener, "web");
            socket
        };
        let request = proxy.request("POST /", "a.test", "Content-Length: 5\n\norder");
        assert_has(&tokio::join!(request, backend).0, expected);
    }
}
