//! The act that runs a container.

use std::fs::File;

use anyhow::{Context, Result, ensure};
use kelson_testkit::containers::{ImageBuilder, Registry, is_root};
use kelson_testkit::programs;

use super::stage::{Stage, Unavailable};

const FILE: &str = "kelson/boxed.yaml";
const TEXT: &str = "hello from a container";

/// Builds an image, pushes it to a registry on loopback, and deploys it. The Service stays, and
/// restarts from the image cache.
pub(crate) fn container(stage: &mut Stage) -> Result<()> {
    let (_registry, image) = prepare(stage).context(Unavailable)?;
    stage.saw(&format!("built and pushed {image}"));
    let manifest = format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: boxed}}
spec:
  run: {{image: '{image}', network: host, args: [--text, {TEXT}]}}
  ports: [{{name: http}}]
  health: {{http: {{port: http, path: /health}}}}
  update: {{minHealthyTime: 500ms}}
"
    );
    stage.repo.write(FILE, manifest)?;
    stage.settle(&stage.commit("run a container")?)?;
    stage.fetch_all("Service/boxed", TEXT)?;
    stage.saw(&format!("it answers {TEXT:?}"));
    println!("   $ kelson exec boxed -- cat /proc/1/comm");
    let first = stage
        .dev
        .ok(&["exec", "boxed", "--", "cat", "/proc/1/comm"])?;
    ensure!(first.trim() == "server", "PID 1 is {first}");
    stage.saw("the server is PID 1 of its own namespace");
    Ok(())
}

/// Starts a registry if the agent can run containers.
fn registry(stage: &Stage) -> Result<Registry> {
    let agents = stage.dev.json(&["agents"])?;
    let runtime = agents.pointer("/items/0/attributes/driver.oci");
    runtime.context("the agent has no container runtime; see docs/guides/containers.md")?;
    Registry::start()
}

/// Starts a registry if the agent can also give containers a network of their own.
pub(super) fn registry_with_network(stage: &Stage) -> Result<Registry> {
    if !is_root() {
        let device = File::options().read(true).write(true).open("/dev/net/tun");
        device.context("rootless container networks need access to /dev/net/tun")?;
    }
    registry(stage)
}

/// Returns the registry and the image's reference, or what this machine lacks.
fn prepare(stage: &Stage) -> Result<(Registry, String)> {
    let registry = registry(stage)?;
    let image = ImageBuilder::busybox()
        .context("cannot build an image")?
        .program(programs::example_http()?, "/bin/server")?
        .entrypoint(&["server"])
        .push(&registry, "demo/server:1")?;
    Ok((registry, image.reference))
}
