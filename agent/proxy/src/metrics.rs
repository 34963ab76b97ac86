//! The proxy's Prometheus endpoint.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::routing::get;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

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
    let (report, catalog) = (node.status().report, &node.catalog);
    let mut registry = Registry::with_prefix("kelson");
    let mut gauge = |name: &str, help: &str, value: u64| {
        registry.register(format!("proxy_{name}"), help, ConstGauge::new(value));
    };
    let is_synced = node.is_synced.load(Relaxed).into();
    gauge(
        "is_synced",
        "1 while changes arrive from the kernel",
        is_synced,
    );
    let services = catalog.services().len() as u64;
    gauge("services", "Services in the catalog", services);
    let ejected = catalog.ejections().count() as u64;
    gauge("ejected_ports", "Ports that fail their probes", ejected);
    gauge("problems", "Current problems", report.problems.len() as u64);
    let held = catalog.load().held();
    gauge("held_requests", "Requests that wait for a task", held);

    let mut counters = |part: &str, help: &str, totals: &[(&str, u64)]| {
        for (name, value) in totals {
            let help = format!("{help}: {}", name.replace('_', " "));
            registry.register(format!("{part}_{name}"), help, ConstCounter::new(*value));
        }
    };
    counters("proxy", "Proxy", &[("firewall_repairs", report.repairs)]);
    counters("proxy", "Held requests", &catalog.load().counters());
    counters("dns", "DNS server", &node.dns.counters());
    if let Some(ingress) = &node.ingress {
        counters("ingress", "Ingress", &ingress.counters());
    }

    let mut page = String::new();
    if let Err(error) = prometheus_text::encode(&mut page, &registry) {
        tracing::error!(%error, "cannot encode the metrics");
    }
    page.extend(node.ingress.iter().map(|it| it.route_metrics()));
    page
}
