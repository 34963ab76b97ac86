//! The act that serves a web tier and its database at one URL.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::Registry;
use kelson_testkit::{Look, traffic, two_tier};

use super::container_act::registry_with_network;
use super::stage::{Stage, Unavailable};

/// Deploys `examples/two-tier`, and updates its web tier under load.
pub(crate) fn two_tier(stage: &mut Stage) -> Result<()> {
    let _registry = prepare(stage).context(Unavailable)?;
    let ingress = stage.dev.ingress()?;
    stage.settle(&stage.commit("add a web tier, PostgreSQL and a Route")?)?;
    stage.wait_for("the site answers", |_| {
        Ok(traffic::page(ingress).map_or_else(|it| Look::NotYet(it.to_string()), Look::Found))
    })?;
    let url = format!("http://localhost:{}/", ingress.port());
    stage.saw(&format!(
        "{url} routes to three containers, which query db:5432"
    ));
    let seen = traffic::during(&[ingress], || {
        stage
            .repo
            .edit("kelson/two-tier/web.yaml", "VERSION: one", "VERSION: two")?;
        stage
            .settle(&stage.commit("update the web tier")?)
            .map(drop)
    })?;
    ensure!(
        seen.failures.is_empty() && seen.pages.contains_key("version two"),
        "{seen:?}"
    );
    let requests: usize = seen.pages.values().sum();
    stage.saw(&format!(
        "the same URL answered all {requests} requests during the update"
    ));
    Ok(())
}

fn prepare(stage: &Stage) -> Result<Registry> {
    let registry = registry_with_network(stage)?;
    let can_map = "command -v newuidmap && grep -Eq \"^($(id -un)|$(id -u)):\" /etc/subuid";
    let probe = Command::new("sh").args(["-c", can_map]).output()?;
    ensure!(
        kelson_testkit::containers::is_root() || probe.status.success(),
        "rootless PostgreSQL needs uidmap, and subordinate user IDs in /etc/subuid"
    );
    two_tier::write(&stage.repo, &registry, "default/shop")?;
    Ok(registry)
}
