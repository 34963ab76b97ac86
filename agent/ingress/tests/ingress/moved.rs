//! Routes whose Environment has moved to another cluster.

use std::net::SocketAddr;
use std::time::Duration;

use kelson_model::cluster_move::IngressNode;
use kelson_model::discovery::Change;
use kelson_model::route::RouteSpec;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{Proxy, assert_has, echo, listen, name, soon, until, until_closed, write};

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
    seen.fill(0);
    soon(server.read_exact(&mut seen)).await.unwrap();
    assert_eq!(seen, hello);
    write(&mut server, "answer").await;
    assert_eq!(until(&mut client, "answer").await, "answer");

    proxy.catalog.apply(allowing("192.0.2.1"));
    assert_eq!(until_closed(client).await, "");
}
