//! The load of autoscaled services, and requests that wait for a task.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use kelson_model::discovery::Change;
use kelson_model::id::TaskId;
use kelson_model::load::ServiceLoad;
use serde_json::{Value, json};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::support::{
    GET, OK, Proxy, accept, assert_has, echo, echo_on, endpoint, listen, route, service, soon,
    to_web, until, until_closed, write,
};

const POST: &str = "POST / HTTP/1.1\nHost: a.test\nConnection: close\nContent-Length: 5\n\norder";

fn protected(endpoints: &[SocketAddr], peer: Value) -> Vec<Change> {
    let mut changes = service("web", endpoints);
    if let Change::PutService(it) = &mut changes[0] {
        let autoscaled = json!({
            "scalesToZero": true,
            "hasTaskAddresses": true,
            "ports": [{"name": "http", "protocol": "tcp", "bound": 80, "host": 80, "service": 80}],
            "policies": [[{"namespace": "shop"}, {"allowFrom": [peer]}]],
        });
        it.autoscaled = serde_json::from_value(autoscaled).unwrap();
    }
    changes
}

pub(crate) fn autoscaled(endpoints: &[SocketAddr]) -> Vec<Change> {
    protected(endpoints, json!({"ingress": true}))
}

pub(crate) async fn reported(
    proxy: &Proxy,
    is_match: impl Fn(&ServiceLoad) -> bool,
) -> ServiceLoad {
    soon(async {
        loop {
            let mut report = proxy.catalog.load().next_report().await;
            if let Some(load) = report.services.pop().filter(&is_match) {
                return load;
            }
        }
    })
    .await
}

async fn assert_silent(proxy: &Proxy) {
    let report = timeout(
        Duration::from_millis(400),
        proxy.catalog.load().next_report(),
    )
    .await;
    assert_eq!(report.ok(), None);
}

#[tokio::test]
async fn a_request_is_reported_immediately_held_and_counted_until_its_response_ends() {
    let proxy = Proxy::start([autoscaled(&[]), to_web(json!({}))], |_| {});
    let (client, load) = (proxy.send(POST).await, proxy.catalog.load());
    soon(async {
        while load.held() == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let first = load
        .next_report()
        .now_or_never()
        .unwrap()
        .services
        .remove(0);
    assert_eq!((first.held, first.total.begun), (1, 1));
    let again = reported(&proxy, |_| true).await;
    assert_eq!((again.held, again.total.begun), (1, 0));
    assert!(
        (200_000..=550_000).contains(&again.total.busy_micros),
        "{again:?}"
    );

    let (listener, address) = listen().await;
    proxy.catalog.apply([endpoint("web", address, true)]);
    let mut server = accept(&listener).await;
    until(&mut server, "order").await;
    write(&mut server, OK.trim_end_matches("ne")).await;
    let busy = reported(&proxy, |_| true).await;
    assert_eq!(
        (busy.held, busy.tasks[0].0, busy.tasks[0].1.in_flight),
        (0, TaskId(address.port().into()), 1)
    );
    write(&mut server, "ne").await;
    assert_has(&until_closed(client).await, "done");
    reported(&proxy, |it| it.total.in_flight == 0).await;
    assert_eq!(soon(load.next_report()).await.services, []);
    assert_silent(&proxy).await;
}

#[tokio::test]
async fn requests_beyond_the_limits_of_size_number_and_time_get_503() {
    let proxy = Proxy::start([autoscaled(&[]), to_web(json!({}))], |it| {
        let hold = &mut it.limits.hold;
        (hold.requests, hold.bytes, hold.time) = (4, 4000, Duration::from_secs(2));
    });
    let large = proxy
        .request("POST /", "a.test", "Content-Length: 2000\n\n")
        .await;
    assert_has(&large, "too many requests are waiting");
    let held = proxy.send(POST).await;
    reported(&proxy, |it| it.held == 1).await;
    assert_has(&proxy.get().await, "too many requests are waiting");
    let late = until_closed(held).await;
    for part in ["503 Service", "retry-after: 5", "did not start in time"] {
        assert_has(&late, part);
    }
    assert_eq!(proxy.catalog.load().counters().map(|it| it.1), [2, 2, 1]);
    assert!(proxy.ingress.counters().contains(&("failures", 3)));
    assert_eq!(proxy.catalog.load().held(), 0);
}

#[tokio::test]
async fn rejected_requests_and_other_services_are_not_reported() {
    let restricted = to_web(json!({"access": {"sourceRanges": ["192.0.2.7"]}}));
    for (changes, expected) in [
        ([autoscaled(&[]), restricted], "403"),
        (
            [
                protected(&[], json!({"namespace": "other"})),
                to_web(json!({})),
            ],
            "no ready endpoint",
        ),
        (
            [service("web", &[echo("web").await]), to_web(json!({}))],
            "200 OK",
        ),
    ] {
        let proxy = Proxy::start(changes, |_| {});
        assert_has(&proxy.get().await, expected);
        assert_silent(&proxy).await;
    }
}

#[tokio::test]
async fn a_request_outlasts_the_last_task_its_route_and_a_task_that_listens_late() {
    let [stopped, starting] = [(); 2].map(|()| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    let [old, new] = [&stopped, &starting].map(|it| it.local_addr().unwrap());
    let proxy = Proxy::start([autoscaled(&[old]), to_web(json!({}))], |_| {});
    let client = proxy.send(POST).await;
    let unrouted = Change::RemoveRoute(crate::support::name("web"));
    for change in [
        endpoint("web", old, false),
        unrouted,
        endpoint("web", new, true),
    ] {
        reported(&proxy, |it| it.held == 1).await;
        proxy.catalog.apply([change]);
    }
    reported(&proxy, |it| it.held == 1).await;
    echo_on(starting.listen(8).unwrap(), "new");
    assert_has(&until_closed(client).await, "b'order'");
}

#[tokio::test]
async fn an_idle_backend_keeps_its_share_unless_it_fails_to_start() {
    let backends = [("blue", 3), ("web", 1)]
        .map(|(name, weight)| json!({"service": name, "port": "http", "weight": weight}));
    let weighted = route(
        "a",
        json!({"hosts": ["*"], "rules": [{"path": "/", "backends": backends}]}),
    );
    let proxy = Proxy::start(
        [
            autoscaled(&[]),
            service("blue", &[echo("blue").await]),
            weighted,
        ],
        |it| it.limits.hold.time = Duration::from_secs(2),
    );
    for (starts, expected) in [(true, 4..=6), (false, 0..=0)] {
        let (mut clients, mut share, task) = (Vec::new(), 0, echo("woken").await);
        for _ in 0..20 {
            clients.push(proxy.send(POST).await);
        }
        reported(&proxy, |it| it.held >= 4).await;
        proxy.catalog.apply([endpoint("web", task, starts)]);
        for client in clients {
            let response = until_closed(client).await;
            assert_has(&response, "200 OK");
            share += usize::from(response.contains("woken"));
        }
        assert!(expected.contains(&share), "{share}");
        proxy.catalog.apply([endpoint("web", task, false)]);
        proxy.ingress.flush().await;
    }
}

#[tokio::test]
async fn a_tcp_route_holds_a_connection_and_counts_it_until_it_closes() {
    let (front, address) = listen().await;
    let spec = json!({"tcp": [{"listen": address.port(), "service": "web", "port": "http"}]});
    let (proxy, mut socket) = (
        Proxy::start([autoscaled(&[]), route("a", spec)], |_| {}),
        front.into_std().ok(),
    );
    proxy.ingress.inherit_tcp_listeners(|_| socket.take());
    let mut client = TcpStream::connect(address).await.unwrap();
    write(&mut client, GET).await;
    reported(&proxy, |it| it.held == 1).await;
    proxy
        .catalog
        .apply([endpoint("web", echo("woken").await, true)]);
    until(&mut client, "woken").await;
    reported(&proxy, |it| (it.held, it.total.in_flight) == (0, 1)).await;
    drop(client);
    reported(&proxy, |it| it.total.in_flight == 0).await;
}

#[tokio::test]
async fn a_websocket_counts_even_if_it_predates_autoscaling() {
    let (listener, address) = listen().await;
    let proxy = Proxy::to(&[address]);
    let client = tokio_tungstenite::client_async("ws://a.test/chat", proxy.send("").await);
    let server =
        async { tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await };
    let ends = tokio::try_join!(soon(client), server).unwrap();
    proxy.catalog.apply(autoscaled(&[]));
    reported(&proxy, |it| it.total.in_flight == 1).await;
    drop(ends);
    reported(&proxy, |it| it.total.in_flight == 0).await;
}
