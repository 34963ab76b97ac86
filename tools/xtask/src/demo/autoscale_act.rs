//! The act in which a Service follows its load, from zero and back.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Look, autoscaled, traffic};

use super::container_act::registry_with_network;
use super::stage::{Stage, Unavailable};

const POLICY: &str = "min: 0, max: 20, concurrency: 1, scaleDownAfter: 3s";
const CLIENTS: usize = 30;

/// Moves the Route to another host afterwards, because a later act uses `localhost`.
pub(crate) fn autoscale(stage: &mut Stage) -> Result<()> {
    let prepared =
        registry_with_network(stage).and_then(|it| Ok((autoscaled::push_image(&it)?, it)));
    let (image, _registry) = prepared.context(Unavailable)?;
    let manifest = autoscaled::manifest(&image, "500ms", POLICY);
    stage.repo.write(autoscaled::FILE, manifest)?;
    println!("   autoscale: {{{POLICY}}}");
    stage.settle(&stage.commit("add an autoscaled Service")?)?;
    wait_for_count(stage, 0)?;
    stage.saw("it started once, and is now healthy without a task");
    let begun = Instant::now();
    let seen = traffic::during(&[stage.dev.ingress()?; CLIENTS], || {
        wait_for_count(stage, 20)?;
        let time = begun.elapsed();
        stage.saw(&format!(
            "{CLIENTS} clients get 20 containers in {time:.1?}"
        ));
        println!("   $ kelson why Service/elastic");
        for line in stage.dev.ok(&["why", autoscaled::OBJECT])?.lines() {
            println!("     {line}");
        }
        Ok(())
    })?;
    ensure!(seen.failures.is_empty(), "{seen:?}");
    wait_for_count(stage, 0)?;
    let requests: usize = seen.pages.values().sum();
    stage.saw(&format!(
        "all {requests} requests succeeded, and it is back at zero"
    ));
    stage
        .repo
        .edit(autoscaled::FILE, "[localhost]", "[elastic.localhost]")?;
    stage
        .settle(&stage.commit("give it its own host")?)
        .map(drop)
}

fn wait_for_count(stage: &Stage, count: u64) -> Result<()> {
    stage.wait_for(&format!("{count} tasks run"), |cli| {
        let checked = autoscaled::check_count(cli, count);
        Ok(checked.map_or_else(|it| Look::NotYet(it.to_string()), Look::Found))
    })
}
