//! Request metrics, the access log and request IDs.

use std::time::Duration;

use kelson_model::discovery::Change;
use kelson_telemetry::access_log::{Search, directory};
use kelson_telemetry::{Scope, unix_time};
use kelson_testkit::programs::Package;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::support::{
    GET, OK, Proxy, accept, assert_has, echo, endpoint, listen, name, route, service, soon, to_web,
    until, until_closed, write,
};

struct Recorded {
    proxy: Proxy,
    data: TempDir,
}

impl Recorded {
    fn start<const N: usize>(changes: [Vec<Change>; N]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let proxy = Proxy::start(changes, |it| it.telemetry.data_dir = data.path().to_owned());
        Self { proxy, data }
    }

    /// Waits for this many records, and returns the last.
    async fn record(&self, count: usize) -> Value {
        let search = Search {
            scope: Scope::Cluster,
            since: 0,
            until: u64::MAX,
            only_failures: false,
            text: String::new(),
            limit: 1000,
        };
        soon(async {
            loop {
                let records = search.run(&directory(self.data.path())).unwrap();
                if records.len() >= count {
                    assert_eq!(records.len(), count);
                    return json!(records.last());
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await
    }

    /// The sum of the series of a metric that have these labels, with `'` for `"`.
    fn sum(&self, metric: &str, labels: &str) -> u64 {
        let page = self.proxy.ingress.route_metrics().replace('"', "'");
        let lines = page.lines().filter(|it| {
            it.starts_with(&format!("kelson_route_{metric}{{")) && it.contains(labels)
        });
        lines
            .map(|it| it.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }
}

#[tokio::test]
async fn ids_are_passed_on_and_logged_but_credentials_are_not() {
    const TRACE: &str = "0123456789abcdef0123456789abcdef";
    let it = Recorded::start([service("web", &[echo("web").await]), to_web(json!({}))]);
    let headers = format!(
        "traceparent: 00-{TRACE}-00000000000000a1-01\ntracestate: a=b\nX-Request-Id: own\\\"id\nAuthorization: secret\nCookie: secret\n\n"
    );
    let response = it
        .proxy
        .request("GET /cart;session=secret?key=secret", "a.test", &headers)
        .await;
    for part in [
        &format!("'00-{TRACE}-00000000000000a1-01'"),
        "'tracestate': 'a=b'",
        "x-request-id: own\\\"id",
    ] {
        assert_has(&response, part);
    }
    let mut record = it.record(1).await;
    assert!(record["unixMicros"].take().as_u64().unwrap() / 1_000_000 <= unix_time().as_secs());
    assert!(record["latencyMicros"].take().as_u64() <= record["durationMicros"].take().as_u64());
    assert_has(record["task"].take().as_str().unwrap(), "tsk_");
    record
        .as_object_mut()
        .unwrap()
        .retain(|_, it| !it.is_null());
    let expected = json!({"namespace": "shop", "route": "web", "protocol": "http", "kind": "Service",
        "workload": "web", "generation": 1, "client": "127.0.0.1", "method": "GET", "host": "a.test",
        "path": "/cart", "requestId": "own\\\"id", "traceId": TRACE, "spanId": "00000000000000a1",
        "status": 200, "outcome": "ok", "bytes": response.split_once("\r\n\r\n").unwrap().1.len()});
    assert_eq!(record, expected);

    let invalid = format!("traceparent: 00-{TRACE}-0000000000000000-01\n\n");
    let response = it.proxy.request("GET /", "a.test", &invalid).await;
    let record = it.record(2).await;
    let id = record["requestId"].as_str().unwrap();
    assert_eq!(
        (
            id.len(),
            response.matches(id).count(),
            record.get("traceId")
        ),
        (32, 2, None)
    );

    it.proxy
        .request("GET /.kelson/health", "a.test", "\n")
        .await;
    assert!(
        !it.proxy
            .request("GET /", "me:secret@a.test", "\n")
            .await
            .contains(id)
    );
    let record = it.record(3).await;
    assert_eq!(
        (&record["host"], record.get("route")),
        (&json!("a.test"), None)
    );
    assert_eq!(it.sum("requests_total", "route=''"), 1);
}

#[tokio::test]
async fn each_way_to_fail_has_its_outcome() {
    const PARTIAL: &str = "HTTP/1.1 200 OK\nContent-Length: 9\n\npart";
    const CHUNK: &str = "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n4\npart\n";
    for (response, client_leaves, outcome, errors) in [
        (OK, false, "ok", 0),
        (
            "HTTP/1.1 404 No\nContent-Length: 0\n\n",
            false,
            "client_error",
            0,
        ),
        (
            "HTTP/1.1 500 No\nContent-Length: 0\n\n",
            false,
            "server_error",
            1,
        ),
        ("", false, "backend_failed", 1),
        (PARTIAL, false, "broken", 1),
        (CHUNK, false, "broken", 1),
        ("", true, "canceled", 0),
        (PARTIAL, true, "canceled", 0),
        (CHUNK, true, "ok", 0),
    ] {
        let (listener, address) = listen().await;
        let it = Recorded::start([service("web", &[address]), to_web(json!({}))]);
        let mut client = it.proxy.send(&GET.replace("GET", "DELETE")).await;
        let mut server = accept(&listener).await;
        assert_eq!(it.sum("active_requests", "generation='1'"), 1);
        write(&mut server, response).await;
        if !response.is_empty() {
            until(&mut client, "\r\n\r\n").await;
        }
        socket2::SockRef::from(&client)
            .set_linger(Some(Duration::ZERO))
            .unwrap();
        drop(if client_leaves { client } else { server });
        assert_eq!(it.record(1).await["outcome"], outcome, "{response}");
        assert_eq!(
            it.sum(
                "requests_total",
                &format!("workload='web',generation='1',outcome='{outcome}'")
            ),
            1
        );
        let sums = ["errors_total", "latency_seconds_count", "active_requests"]
            .map(|name| it.sum(name, ""));
        assert_eq!(sums, [errors, 1, 0], "{outcome}");
    }
}

#[tokio::test]
async fn the_ingress_counts_its_own_errors_against_the_workload_across_route_changes() {
    let (_listener, address) = listen().await;
    let it = Recorded::start([service("web", &[]), to_web(json!({}))]);
    assert_has(&it.proxy.get().await, "503");
    it.proxy.catalog.apply(
        [
            service("web", &[address]),
            to_web(json!({"timeout": "100ms"})),
        ]
        .concat(),
    );
    it.proxy.ingress.flush().await;
    assert_has(&it.proxy.get().await, "504");
    it.record(2).await;
    for labels in [
        "workload='web',generation='',outcome='unavailable'",
        "workload='web',generation='1',outcome='timeout'",
    ] {
        assert_eq!(it.sum("requests_total", labels), 1);
    }
    assert_eq!(
        it.sum("latency_seconds_bucket", "generation='1',le='0.05'"),
        0
    );
    for bound in ["0.001", "1", "60", "+Inf"] {
        let labels = format!("generation=\"1\",le=\"{bound}\"}}");
        assert!(
            it.proxy.ingress.route_metrics().contains(&labels),
            "{labels}"
        );
    }
    let Some(prometheus) = Package::find("prometheus").unwrap() else {
        return;
    };
    let page = it.data.path().join("page");
    std::fs::write(&page, it.proxy.ingress.route_metrics()).unwrap();
    let mut promtool = kelson_testkit::command(prometheus.file("usr/bin/promtool"));
    let output = promtool
        .args(["check", "metrics"])
        .stdin(std::fs::File::open(page).unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_grpc_call_is_judged_by_its_status_in_trailers_or_headers() {
    let (listener, address) = listen().await;
    let serve = |socket: TcpStream| async move {
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((request, mut reply))) = connection.accept().await {
            let (place, status) = request.uri().path().rsplit_once('/').unwrap();
            let fields = http::HeaderMap::from_iter([(
                "grpc-status".parse().unwrap(),
                status.parse().unwrap(),
            )]);
            let mut response = http::Response::new(());
            if place == "/headers" {
                *response.headers_mut() = fields.clone();
            }
            let mut stream = reply.send_response(response, place != "/trailers").unwrap();
            if place == "/trailers" {
                stream.send_trailers(fields).unwrap();
            }
        }
    };
    // Each worker has its own connection.
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket));
        }
    });
    let it = Recorded::start([service("web", &[address]), to_web(json!({}))]);
    let cases = [
        ("trailers/0", "ok"),
        ("trailers/13", "server_error"),
        ("trailers/5", "client_error"),
        ("headers/14", "server_error"),
        ("nowhere/0", "broken"),
    ];
    for (count, (path, outcome)) in (1..).zip(cases) {
        let request = http::Request::post(format!("http://a.test/{path}"))
            .header("content-type", "application/grpc");
        let mut client = it.proxy.http2().await;
        let _call = client
            .send_request(request.body(()).unwrap(), true)
            .unwrap();
        assert_eq!(it.record(count).await["outcome"], outcome, "{path}");
    }
}

#[tokio::test]
async fn a_tcp_connection_is_counted_when_it_opens_and_logged_when_it_closes() {
    let ((listener, backend), (front, address)) = (listen().await, listen().await);
    let spec = json!({"tcp": [{"listen": address.port(), "service": "db", "port": "http"}]});
    let it = Recorded::start([service("db", &[]), route("db", spec)]);
    let mut socket = front.into_std().ok();
    it.proxy.ingress.inherit_tcp_listeners(|_| socket.take());
    until_closed(TcpStream::connect(address).await.unwrap()).await;
    assert_eq!(it.record(1).await["outcome"], "unavailable");
    it.proxy.catalog.apply([endpoint("db", backend, true)]);
    it.proxy.ingress.flush().await;
    let mut client = TcpStream::connect(address).await.unwrap();
    let mut server = soon(listener.accept()).await.unwrap().0;
    write(&mut server, "rows").await;
    until(&mut client, "rows").await;
    let sums = || {
        ["requests_total", "errors_total", "active_requests"]
            .map(|name| it.sum(name, "protocol='tcp',kind='Service',workload='db'"))
    };
    assert_eq!(sums(), [2, 1, 1]);
    drop((client, server));
    assert_eq!(it.record(2).await["bytes"], 4);
    assert_eq!(sums(), [2, 1, 0]);
}

#[tokio::test]
async fn generations_are_bounded_and_idle_series_expire() {
    let mut changes = service("web", &[]);
    for generation in 1..=20 {
        if let Change::PutEndpoint(_, mut task) = endpoint("web", echo("web").await, true) {
            task.generation = generation;
            changes.push(Change::PutEndpoint(name("web"), task));
        }
    }
    let it = Recorded::start([changes, to_web(json!({}))]);
    for number in 0..20 {
        it.proxy
            .request(&format!("GET /{number}"), &format!("h{number}.test"), "\n")
            .await;
    }
    it.record(20).await;
    assert_eq!(
        [
            it.sum("requests_total", ""),
            it.sum("requests_total", "generation=''")
        ],
        [20, 4]
    );
    tokio::time::pause();
    for (minutes, series) in [(0, 17), (6, 2), (60, 0)] {
        tokio::time::advance(Duration::from_mins(minutes)).await;
        it.proxy.ingress.save_telemetry().await;
        assert_eq!(
            it.proxy
                .ingress
                .route_metrics()
                .matches("errors_total{")
                .count(),
            series
        );
    }
}

#[tokio::test]
async fn an_unwritable_log_fails_no_request_and_counts_its_losses() {
    let it = Recorded::start([service("web", &[echo("web").await]), to_web(json!({}))]);
    std::fs::write(directory(it.data.path()), "").unwrap();
    assert_has(&it.proxy.get().await, "200 OK");
    it.proxy.ingress.save_telemetry().await;
    assert!(
        it.proxy
            .ingress
            .counters()
            .contains(&("access_log_dropped", 1))
    );
    std::fs::remove_file(directory(it.data.path())).unwrap();
    it.proxy.post().await;
    assert_eq!(it.record(1).await["method"], "POST");
}
