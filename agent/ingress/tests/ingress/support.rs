//! An ingress with its catalog, and servers behind it.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use http_body_util::BodyExt as _;
use kelson_agent_catalog::Catalog;
use kelson_agent_ingress::{Config, Ingress, Limits, Telemetry};
use kelson_model::discovery::{Change, Endpoint, EndpointPort, ScopedName, Service};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    pub(crate) catalog: Catalog,
    pub(crate) ingress: Ingress,
    /// Dropping it starts the drain.
    pub(crate) running: Option<oneshot::Sender<()>>,
    pub(crate) served: JoinHandle<()>,
}

impl Proxy {
    /// Forwards everything to these endpoints of `web`.
    pub(crate) fn to(endpoints: &[SocketAddr]) -> Self {
        Self::start([service("web", endpoints), to_web(json!({}))], |_| {})
    }

    /// Like [`Proxy::to`], on the test's own runtime, whose clock the test can advance.
    pub(crate) fn without_workers(endpoints: &[SocketAddr]) -> Self {
        let changes = [service("web", endpoints), to_web(json!({}))];
        Self::start(changes, |it| it.workers = 0)
    }

    pub(crate) fn start(
        changes: impl IntoIterator<Item = Vec<Change>>,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let (catalog, directory) = (Catalog::default(), tempfile::tempdir().unwrap());
        catalog.apply(changes.into_iter().flatten());
        let mut config = Config {
            state_dir: directory.path().to_owned(),
            trusted_proxies: Vec::new(),
            proxy_protocol: Vec::new(),
            workers: 2,
            limits: Limits::default(),
            telemetry: Telemetry {
                data_dir: directory.path().to_owned(),
                metrics: true,
                access_log: true,
                request_ids: true,
            },
        };
        configure(&mut config);
        let ingress = Ingress::new(catalog.clone(), config);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, serving) = (listener.local_addr().unwrap(), ingress.clone());
        let (running, stop) = oneshot::channel();
        let served = tokio::spawn(async move {
            serving
                .serve(Some(listener), None, async {
                    stop.await.unwrap_or_default()
                })
                .await
                .unwrap();
            drop(directory);
        });
        Self {
            address,
            catalog,
            ingress,
            running: Some(running),
            served,
        }
    }

    pub(crate) async fn send(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        write(&mut stream, text).await;
        stream
    }

    /// `rest` has further headers, the empty line and the body.
    pub(crate) async fn request(&self, line: &str, host: &str, rest: &str) -> String {
        let text = format!("{line} HTTP/1.1\nHost: {host}\nConnection: close\n{rest}");
        until_closed(self.send(&text).await).await
    }

    pub(crate) async fn http2(&self) -> h2::client::SendRequest<hyper::body::Bytes> {
        let (sender, connection) = h2::client::handshake(self.send("").await).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// Sends each request line with its headers, and expects a part of the response.
    pub(crate) async fn check(&self, cases: &[(&str, &str, &str)]) {
        for (line, headers, expected) in cases {
            let response = self.request(line, "a.test", &format!("{headers}\n")).await;
            assert!(
                response.contains(expected),
                "{line} {headers}: no {expected:?} in {response}"
            );
        }
    }

    pub(crate) async fn get(&self) -> String {
        self.request("GET /", "a.test", "\n").await
    }

    pub(crate) async fn post(&self) -> String {
        self.request("POST /", "a.test", "Content-Length: 5\n\norder")
            .await
    }

    pub(crate) fn retries(&self) -> u64 {
        self.ingress
            .counters()
            .iter()
            .find(|it| it.0 == "retries")
            .unwrap()
            .1
    }
}

pub(crate) const GET: &str = "GET / HTTP/1.1\nHost: a.test\n\n";
pub(crate) const OK: &str = "HTTP/1.1 200 OK\nContent-Length: 4\n\ndone";

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(25), future)
        .await
        .unwrap()
}

pub(crate) async fn write(stream: &mut TcpStream, text: &str) {
    stream
        .write_all(text.replace('\n', "\r\n").as_bytes())
        .await
        .unwrap();
}

/// A reset counts as a close.
pub(crate) async fn until_closed(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    drop(soon(stream.read_to_end(&mut bytes)).await);
    String::from_utf8(bytes).unwrap()
}

pub(crate) async fn until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(soon(stream.read_u8()).await.unwrap().into());
    }
    text
}

/// Accepts a connection and reads the headers of a request.
pub(crate) async fn accept(listener: &TcpListener) -> TcpStream {
    let mut stream = soon(listener.accept()).await.unwrap().0;
    until(&mut stream, "\r\n\r\n").await;
    stream
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

pub(crate) fn name(name: &str) -> ScopedName {
    ScopedName {
        namespace: "shop".parse().unwrap(),
        name: name.to_owned(),
    }
}

pub(crate) fn route(route: &str, spec: Value) -> Vec<Change> {
    vec![Change::PutRoute(
        name(route),
        serde_json::from_value(spec).unwrap(),
    )]
}

pub(crate) fn to_web(mut rule: Value) -> Vec<Change> {
    (rule["path"], rule["service"], rule["port"]) = (json!("/"), json!("web"), json!("http"));
    route("web", json!({"hosts": ["*"], "rules": [rule]}))
}

/// A Route for all hosts, whose rules forward to `web` unless they redirect.
pub(crate) fn with_rules(mut spec: Value) -> Vec<Change> {
    spec["hosts"] = json!(["*"]);
    for rule in spec["rules"].as_array_mut().unwrap() {
        if rule.get("redirect").is_none() {
            (rule["service"], rule["port"]) = (json!("web"), json!("http"));
        }
    }
    route("web", spec)
}

/// Writes `NAME.crt`, which it returns, and `NAME.key`. It is self-signed unless `more` has a CA.
pub(crate) fn certificate(folder: &std::path::Path, name: &str, more: &str) -> String {
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {more}"
    );
    let output = kelson_testkit::command("openssl")
        .args(line.split_whitespace())
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    std::fs::read_to_string(folder.join(format!("{name}.crt"))).unwrap()
}

pub(crate) fn service(service: &str, endpoints: &[SocketAddr]) -> Vec<Change> {
    let head = Service {
        names: Default::default(),
        autoscaled: None,
        name: name(service),
        kind: "Service".to_owned(),
        virtual_ip: None,
    };
    let endpoints = endpoints.iter().map(|it| endpoint(service, *it, true));
    [Change::PutService(head)]
        .into_iter()
        .chain(endpoints)
        .collect()
}

pub(crate) fn endpoint(service: &str, address: SocketAddr, is_ready: bool) -> Change {
    let port = EndpointPort {
        container_port: None,
        name: "http".to_owned(),
        protocol: Protocol::Tcp,
        host_port: address.port(),
        service_port: Some(80),
    };
    let endpoint = Endpoint {
        task_address: None,
        task: TaskId(address.port().into()),
        slot: address.port().to_string(),
        generation: 1,
        address: address.ip(),
        ports: vec![port],
        is_ready,
        reachability: Default::default(),
        role_port: None,
        probe_port: None,
    };
    Change::PutEndpoint(name(service), endpoint)
}

pub(crate) async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Starts a server that responds with its label and the request.
pub(crate) async fn echo(label: &'static str) -> SocketAddr {
    echo_on(listen().await.0, label)
}

pub(crate) fn echo_on(listener: TcpListener, label: &'static str) -> SocketAddr {
    let describe = move |request: Request| async move {
        let (head, body) = request.into_parts();
        let body = body
            .collect()
            .await
            .map(|it| it.to_bytes())
            .unwrap_or_default();
        format!(
            "{label} {} {:?} {:?} {body:?}",
            head.uri, head.version, head.headers
        )
        .replace('"', "'")
    };
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(describe)).into_future());
    address
}
