//! How a burst of held requests is divided among the tasks that start for it.

use std::time::Duration;

use kelson_agent_catalog::HoldLimits;
use kelson_model::discovery::Change;
use kelson_model::load::Pacing;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::scale_to_zero::{autoscaled, reported};
use crate::support::{
    OK, Proxy, accept, assert_has, endpoint, listen, route, soon, to_web, until, write,
};

const NEVER: Duration = Duration::from_secs(3600);

/// An idle service with a target of one request per task.
struct Burst {
    proxy: Proxy,
    tcp_route: Option<std::net::SocketAddr>,
    clients: Vec<TcpStream>,
}

impl Burst {
    async fn new(is_tcp: bool, max_tasks: u32, adjust: fn(&mut HoldLimits)) -> Self {
        let mut service = autoscaled(&[]);
        if let Change::PutService(it) = &mut service[0] {
            it.autoscaled.as_mut().unwrap().pacing = Pacing {
                per_task: 1,
                max_tasks,
            };
        }
        let (front, address) = listen().await;
        let tcp = json!({"tcp": [{"listen": address.port(), "service": "web", "port": "http"}]});
        let routes = if is_tcp {
            route("a", tcp)
        } else {
            to_web(json!({}))
        };
        let proxy = Proxy::start([service, routes], |it| {
            (it.limits.hold.time, it.limits.hold.patience) = (NEVER, NEVER);
            adjust(&mut it.limits.hold);
        });
        let mut socket = front.into_std().ok();
        proxy.ingress.inherit_tcp_listeners(|_| socket.take());
        Self {
            proxy,
            tcp_route: is_tcp.then_some(address),
            clients: Vec::new(),
        }
    }

    /// Sends requests with consecutive paths, each once the previous one is held or over the limit.
    async fn send(&mut self, count: usize) {
        for _ in 0..count {
            let mut client = match self.tcp_route {
                Some(address) => TcpStream::connect(address).await.unwrap(),
                None => self.proxy.send("").await,
            };
            let request = format!("GET /{} HTTP/1.1\nHost: a.test\n\n", self.clients.len());
            write(&mut client, &request).await;
            self.clients.push(client);
            let seen = || self.proxy.catalog.load().counters().map(|it| it.1);
            soon(async {
                while seen().iter().sum::<u64>() < self.clients.len() as u64 {
                    tokio::task::yield_now().await;
                }
            })
            .await;
        }
    }

    async fn start_task(&self) -> TcpListener {
        let (listener, address) = listen().await;
        self.proxy.catalog.apply([endpoint("web", address, true)]);
        listener
    }
}

async fn receive(task: &TcpListener, index: usize) -> TcpStream {
    let mut stream = soon(task.accept()).await.unwrap().0;
    assert_has(
        &until(&mut stream, "\r\n\r\n").await,
        &format!("GET /{index} "),
    );
    stream
}

async fn accept_many(task: &TcpListener, count: usize) -> Vec<TcpStream> {
    let mut open = Vec::new();
    for _ in 0..count {
        open.push(accept(task).await);
    }
    open
}

#[tokio::test]
async fn new_tasks_get_held_requests_in_order_and_equal_shares_at_max() {
    for is_tcp in [false, true] {
        let mut burst = Burst::new(is_tcp, 3, |_| {}).await;
        burst.send(5).await;
        let first = burst.start_task().await;
        let _open = receive(&first, 0).await;
        // A later request does not overtake, and all count as load.
        burst.send(1).await;
        reported(&burst.proxy, |it| (it.held, it.total.in_flight) == (5, 6)).await;
        let second = burst.start_task().await;
        let _open = receive(&second, 1).await;
        let _third = burst.start_task().await;
        let load = reported(&burst.proxy, |it| it.held == 0).await;
        assert_eq!(
            Vec::from_iter(load.tasks.iter().map(|it| it.1.in_flight)),
            [2; 3]
        );
    }
}

#[tokio::test]
async fn a_response_releases_the_next_request() {
    let mut burst = Burst::new(false, 10, |_| {}).await;
    burst.send(2).await;
    let task = burst.start_task().await;
    let mut open = receive(&task, 0).await;
    reported(&burst.proxy, |it| it.held == 1).await;
    write(&mut open, &OK.replace("OK", "OK\nConnection: close")).await;
    receive(&task, 1).await;
}

#[tokio::test]
async fn requests_exceed_the_target_if_no_task_follows_or_their_time_is_up() {
    let limits: [fn(&mut HoldLimits); 2] = [
        |it| it.patience = Duration::from_millis(100),
        |it| it.time = Duration::from_secs(2),
    ];
    for adjust in limits {
        let mut burst = Burst::new(false, 10, adjust).await;
        burst.send(4).await;
        accept_many(&burst.start_task().await, 4).await;
        assert_eq!(
            burst.proxy.catalog.load().counters()[2],
            ("hold_timeouts", 0)
        );
    }
}

#[tokio::test]
async fn a_request_bypasses_a_full_queue_if_there_is_an_endpoint() {
    let mut burst = Burst::new(false, 10, |it| it.requests = 8).await;
    burst.send(2).await;
    let task = burst.start_task().await;
    let _open = receive(&task, 0).await;
    burst.send(2).await;
    receive(&task, 3).await;
}
