//! The proxy's Prometheus endpoint.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::routing::get;
use kelson_model::metrics::{self, Definition};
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
    let mut registry = Registry::default();
    let mut gauge = |metric: Definition, value: u64| {
        registry.register(metric.name, metric.help, ConstGauge::new(value));
    };
    let is_synced = node.is_synced.load(Relaxed).into();
    gauge(metrics::PROXY_IS_SYNCED, is_synced);
    let services = catalog.services().len() as u64;
    gauge(metrics::PROXY_SERVICES, services);
    let ejected = catalog.ejections().count() as u64;
    gauge(metrics::PROXY_EJECTED_PORTS, ejected);
    gauge(metrics::PROXY_PROBLEMS, report.problems.len() as u64);
    let held = catalog.load().held();
    gauge(metrics::PROXY_HELD_REQUESTS, held);

    let mut counters = |part: &str, totals: &[(&str, u64)]| {
        for (name, value) in totals {
            let name = format!("kelson_{part}_{name}");
            let help = metrics::find(&name).map_or("Undocumented", |it| it.help);
            registry.register(name, help, ConstCounter::new(*value));
        }
    };
    counters("proxy", &[("firewall_repairs", report.repairs)]);
    counters("proxy", &catalog.load().counters());
    counters("dns", &node.dns.counters());
    if let Some(ingress) = &node.ingress {
        counters("ingress", &ingress.counters());
    }

    let mut page = String::new();
    if let Err(error) = prometheus_text::encode(&mut page, &registry) {
        tracing::error!(%error, "cannot encode the metrics");
    }
    page.extend(node.ingress.iter().map(|it| it.route_metrics()));
    page
}
