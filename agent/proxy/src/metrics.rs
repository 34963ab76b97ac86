//! The proxy's Prometheus endpoint.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::routing::get;

use crate::node::Node;

pub(crate) async fn serve(node: Arc<Node>, listener: std::net::TcpListener) -> io::Result<()> {
    // A persistent connection would keep scraping a proxy that was replaced.
    let headers = [
        (CONTENT_TYPE, "text/plain; version=0.0.4"),
        (CONNECTION, "close"),
    ];
    let scrape =
        move || std::future::ready((headers, tokio::task::block_in_place(|| render(&node))));
    let router = axum::Router::new().route("/metrics", get(scrape));
    axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await
}

fn render(node: &Node) -> String {
    let report = node.status().report;
    let mut text = String::new();
    let mut add = |kind: &str, name: &str, value: u64| {
        text += &format!("# TYPE kelson_{name} {kind}\nkelson_{name} {value}\n");
    };
    add(
        "gauge",
        "proxy_is_synced",
        node.is_synced.load(Relaxed).into(),
    );
    add(
        "gauge",
        "proxy_services",
        node.catalog.services().len() as u64,
    );
    add(
        "gauge",
        "proxy_ejected_ports",
        node.catalog.ejections().count() as u64,
    );
    add("gauge", "proxy_problems", report.problems.len() as u64);
    add("counter", "proxy_firewall_repairs_total", report.repairs);
    add("gauge", "proxy_held_requests", node.catalog.load().held());
    for (name, value) in node.catalog.load().counters() {
        add("counter", &format!("proxy_{name}_total"), value);
    }
    for (name, value) in node.dns.counters() {
        add("counter", &format!("dns_{name}_total"), value);
    }
    for (name, value) in node.ingress.iter().flat_map(|it| it.counters()) {
        add("counter", &format!("ingress_{name}_total"), value);
    }
    text.extend(node.ingress.iter().map(|it| it.route_metrics()));
    text
}
