//! The stable address of an instance outside the cluster: a TCP Route on the client's node.

use std::fs;

use anyhow::Result;
use kelson_package_manager::fill;
use serde_json::json;

use super::player::Player;

impl Player<'_> {
    /// Commits the drill's Route, if it has one.
    pub(super) async fn declare_route(&self) -> Result<()> {
        if self.drill.outside.is_empty() {
            return Ok(());
        }
        let (cluster, values) = (self.run.cluster, self.run.values()?);
        let mut ports = self.drill.outside.clone();
        for port in &mut ports {
            port.service = fill(&port.service, &values);
        }
        let route = json!({
            "apiVersion": "kelson/v1",
            "kind": "Route",
            "metadata": {"name": "drill", "namespace": self.run.test.namespace},
            "spec": {"tcp": ports},
        });
        fs::write(cluster.path("repo/kelson/route.yaml"), route.to_string())?;
        cluster.commit("Add a Route").await.map(drop)
    }

    pub(super) async fn check_route(&mut self) -> Result<()> {
        if self.drill.outside.is_empty() {
            return Ok(());
        }
        let address = self.lab.client.address.clone();
        self.ask(&["drill-outside", &address]).await.map(drop)
    }
}
