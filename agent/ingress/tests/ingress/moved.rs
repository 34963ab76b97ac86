//! Routes whose Environment has moved to another cluster.

use std::net::SocketAddr;
use std::time::Duration;

use kelson_model::cluster_move::IngressNode;
use kelson_model::discovery::Change;
use kelson_model::route::{PrivatePem, RouteSpec, TlsUpdate};
use kelson_trust::connect_unverified;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::{
    Proxy, assert_has, certificate, echo, listen, name, route, service, soon, until, until_closed,
    write,
};

fn moved(spec: Value, to: SocketAddr) -> Vec<Change> {
    let node = IngressNode {
        address: to.ip(),
        http: Some(to.port()),
        https: Some(to.port()),
        pools: Vec::new(),
    };
    let spec: RouteSpec = serde_json::from_value(spec).unwrap();
    vec![Change::PutRoute(name("web"), spec.forwarded(&[node]))]
}

/// The shortest ClientHello with a server name.
fn client_hello(host: &str) -> Vec<u8> {
    let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat();
    let names = sized(&[vec![0], sized(host.as_bytes())].concat());
    let signatures = vec![0, 13, 0, 4, 0, 2, 4, 3];
    let extensions = sized(&[vec![0, 0], sized(&names), signatures].concat());
    let ciphers = vec![0, 0, 2, 0x13, 1, 1, 0];
    let body = [vec![3, 3], vec![7; 32], ciphers, extensions].concat();
    [vec![22, 3, 1], sized(&[vec![1, 0], sized(&body)].concat())].concat()
}

#[tokio::test]
async fn requests_go_on_unchanged_but_only_from_allowed_sources() {
    let spec = json!({"hosts": ["a.test"], "rules": [
        {"path": "/api", "service": "web", "port": "http", "stripPrefix": true},
        {"path": "/staff", "service": "web", "port": "http", "access": {"sourceRanges": ["192.0.2.1"]}},
    ]});
    let proxy = Proxy::start([moved(spec, echo("there").await)], |_| {});
    let response = proxy.request("GET /api/x", "a.test", "\n").await;
    assert_has(&response, "there /api/x");
    assert_has(&response, "'host': 'a.test'");
    proxy
        .check(&[("GET /staff", "", "403"), ("GET /", "", "404")])
        .await;
}

#[tokio::test]
async fn tls_is_passed_through_by_its_server_name() {
    let ((target, to), (front, address)) = (listen().await, listen().await);
    let allowing = |range: &str| {
        let rule = json!({"path": "/", "service": "web", "port": "http"});
        let access = json!({"sourceRanges": [range]});
        moved(
            json!({"hosts": ["a.test"], "rules": [rule], "access": access}),
            to,
        )
    };
    let proxy = Proxy::start([allowing("127.0.0.1")], |_| {});
    let (ingress, front) = (proxy.ingress.clone(), front.into_std().ok());
    tokio::spawn(async move { ingress.serve(None, front, std::future::pending()).await });
    let hello = client_hello("A.test");
    let mut client = TcpStream::connect(address).await.unwrap();
    for part in hello.chunks(40) {
        client.write_all(part).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (mut server, mut seen) = (soon(target.accept()).await.unwrap().0, hello.clone());
    let header = until(&mut server, "kelson:a.test").await;
    assert!(header.starts_with("\r\n\r\n\0\r\nQUIT\n"), "{header:?}");
    seen.fill(0);
    soon(server.read_exact(&mut seen)).await.unwrap();
    assert_eq!(seen, hello);
    write(&mut server, "answer").await;
    assert_eq!(until(&mut client, "answer").await, "answer");

    proxy.catalog.apply(allowing("192.0.2.1"));
    assert_eq!(until_closed(client).await, "");
}

fn for_host(host: &str) -> Value {
    json!({"hosts": [host], "rules": [{"path": "/", "service": "web", "port": "http"}]})
}

/// A target with the moved Route, and with `staff.test`, which allows only the old ingress.
async fn target(spec: Value, trusted: &[&str]) -> Proxy {
    let mut staff = for_host("staff.test");
    staff["access"] = json!({"sourceRanges": ["127.0.0.1"]});
    let backends = service("web", &[echo("there").await]);
    Proxy::start(
        [backends, route("web", spec), route("staff", staff)],
        |it| {
            it.trusted_proxies = trusted.iter().map(|it| it.parse().unwrap()).collect();
        },
    )
}

async fn serve_tls(proxy: &Proxy) -> SocketAddr {
    let (listener, address) = listen().await;
    let (ingress, listener) = (proxy.ingress.clone(), listener.into_std().ok());
    tokio::spawn(async move { ingress.serve(None, listener, std::future::pending()).await });
    address
}

/// Connects to `a.test` from 127.0.0.2, and requests `host` with a false address.
async fn over_tls(to: SocketAddr, host: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let stream = socket.connect(to).await.unwrap();
    let mut stream = soon(connect_unverified(stream, "a.test")).await.unwrap();
    let request = format!(
        "GET / HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-For: 192.0.2.1\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = Vec::new();
    drop(soon(stream.read_to_end(&mut response)).await);
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn a_moved_wildcard_leads_to_no_other_host_of_the_target() {
    let there = target(for_host("*.test"), &[]).await;
    let here = Proxy::start([moved(for_host("*.test"), there.address)], |_| {});
    let response = here.request("GET /", "a.test", "\n").await;
    assert_has(&response, "there /");
    assert!(!response.contains("kelson-moved-host"), "{response}");
    for headers in ["\n", "Connection: kelson-moved-host\n\n"] {
        let response = here.request("GET /", "staff.test", headers).await;
        assert_has(&response, "HTTP/1.1 421");
    }
}

#[tokio::test]
async fn a_forwarded_tls_client_reaches_only_the_moved_host_and_cannot_forge_its_address() {
    let folder = tempfile::tempdir().unwrap();
    let chain = certificate(folder.path(), "a", "-addext subjectAltName=DNS:a.test");
    let pem = chain + &std::fs::read_to_string(folder.path().join("a.key")).unwrap();
    let mut spec = for_host("a.test");
    spec["tls"] = json!({"acme": true});
    for (trusted, seen) in [(None, "127.0.0.1"), (Some("127.0.0.1/32"), "127.0.0.2")] {
        let there = target(spec.clone(), trusted.as_slice()).await;
        let update = TlsUpdate::Certificate(name("web"), PrivatePem(pem.clone()));
        there.ingress.apply(&Change::Tls(update));
        let here = Proxy::start([moved(spec.clone(), serve_tls(&there).await)], |_| {});
        let front = serve_tls(&here).await;
        let address = format!("'x-forwarded-for': '{seen}'");
        assert_has(&over_tls(front, "a.test").await, &address);
        assert_has(&over_tls(front, "staff.test").await, "HTTP/1.1 421");
    }
}
