//! An autoscaled container Service behind `http://localhost/`, for tests, the demo and benchmarks.

use anyhow::{Result, ensure};

use crate::containers::{ImageBuilder, Registry};
use crate::{Cli, programs, status};

/// The Service.
pub const OBJECT: &str = "Service/elastic";
/// The conventional place of its manifest.
pub const FILE: &str = "kelson/elastic.yaml";

/// Pushes an image of `example-http` that listens on port 8080, and returns its reference.
pub fn push_image(registry: &Registry) -> Result<String> {
    let image = ImageBuilder::busybox()?
        .program(programs::example_http()?, "/bin/server")?
        .entrypoint(&["server", "--host=0.0.0.0", "--port=8080"]);
    Ok(image.push(registry, "elastic:1")?.reference)
}

/// The Service and its Route. It answers `version one` after `delay`; `autoscale` is the content
/// of that mapping.
pub fn manifest(image: &str, delay: &str, autoscale: &str) -> String {
    format!(
        "apiVersion: kelson/v1
kind: Service
metadata: {{name: elastic}}
spec:
  autoscale: {{{autoscale}}}
  run: {{image: '{image}', args: [--text, version one, --slow, {delay}]}}
  resources: {{cpus: 0.01, memory: 32Mi}}
  ports: [{{name: http, containerPort: 8080, servicePort: 80}}]
  health: {{tcp: {{port: http}}}}
  update: {{minHealthyTime: 500ms, maxSurge: 25%}}
---
apiVersion: kelson/v1
kind: Route
metadata: {{name: elastic}}
spec:
  hosts: [localhost]
  rules: [{{path: /, service: elastic, port: http}}]
"
    )
}

/// Fails unless the Service is synced and healthy with exactly this many tasks.
pub fn check_count(cli: &Cli, count: u64) -> Result<()> {
    let all = cli.status()?;
    let service = status::object(&all, OBJECT).unwrap_or(&all);
    let desired = service.pointer("/tasks/desired");
    ensure!(
        status::is_well(service) && desired.is_some_and(|it| *it == count),
        "{service}"
    );
    Ok(())
}
