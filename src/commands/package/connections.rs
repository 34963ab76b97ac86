//! How to connect to an instance.

use std::collections::BTreeMap;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_package_manager::{ConnectionView, Instance};

use crate::output::sanitize;

/// Without a cluster, a workload has only its DNS name.
pub(super) async fn for_instance(
    instance: &Instance,
    client: Option<&Client>,
) -> Result<Vec<ConnectionView>> {
    let mut services = BTreeMap::new();
    for key in instance.connection_workloads()? {
        if let Some(client) = client {
            services.extend(client.service(&key).await.map(|it| (key, it)));
        }
    }
    Ok(instance.connections(|key| services.get(key).cloned())?)
}

pub(super) fn text(views: &[ConnectionView]) -> String {
    let width = views
        .iter()
        .map(|it| it.label.chars().count() + 1)
        .max()
        .unwrap_or_default();
    let line = |view: &ConnectionView| {
        let outside = match view.addresses.as_slice() {
            [] => String::new(),
            addresses => format!(" (outside the cluster: {})", addresses.join(", ")),
        };
        sanitize(&format!(
            "  {:width$}  {}{outside}",
            format!("{}:", view.label),
            view.value
        )) + "\n"
    };
    views.iter().map(line).collect()
}
