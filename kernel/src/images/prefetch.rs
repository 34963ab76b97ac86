//! Downloads what a new specification needs, before it is accepted.
//!
//! A scheduler may stop a task before it starts the replacement. It sees the new generation only
//! once the agents have its images, so no framework has to know about pulls.
//!
//! *Caveats*: a replacement that is placed on another agent pulls when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use kelson_model::feature::Feature;
use kelson_model::framework::FrameworkSpec;
use kelson_model::id::AgentId;
use kelson_model::image_pins::{Delay, SecretFiles};
use kelson_model::object::ObjectKey;
use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;
use kelson_model::volume::VolumeRole;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::v1::{PrefetchRequest, StreamFault};
use kelson_state::State;
use kelson_state::placement::Matchers;
use kelson_trust::Plaintext;
use serde::Deserialize as _;

use super::resolve::delay;
use crate::handle::kernel::Kernel;
use crate::storage::blob_store::MAX_BLOB;

const CONCURRENT_AGENTS: usize = 32;
const AGENT_CHECK: Duration = Duration::from_secs(5);
const COMPONENT_DEADLINE: Duration = Duration::from_secs(600);

type Report<'a> = &'a (dyn Fn(String) + Send + Sync);

impl Kernel {
    /// Stores the component of a Framework, or has the agents of a workload download its images
    /// and artifacts. `report` receives the progress.
    ///
    /// # Errors
    /// The first download that fails.
    pub async fn prefetch(
        &self,
        key: &ObjectKey,
        spec: &Spec,
        files: &SecretFiles,
        report: Report<'_>,
    ) -> Result<(), Delay> {
        if key.kind == "Framework" {
            return self.store_component(key, spec, files).await;
        }
        let targets = targets(&self.state(), key, spec);
        for (template, agents) in targets {
            let requests = self.prefetch_requests(key, &template, files).await?;
            let downloads = agents.into_iter().map(|(id, name)| {
                self.while_schedulable(id, self.prefetch_on(id, name, &requests, report))
            });
            let downloads: Vec<_> = downloads.collect();
            // One agent's failure does not cancel the downloads of the others.
            let results: Vec<_> = stream::iter(downloads)
                .buffered(CONCURRENT_AGENTS)
                .collect()
                .await;
            results.into_iter().collect::<Result<(), Delay>>()?;
        }
        Ok(())
    }

    /// Abandons a download when its agent is drained or lost.
    async fn while_schedulable(
        &self,
        agent: AgentId,
        download: impl Future<Output = Result<(), Delay>>,
    ) -> Result<(), Delay> {
        let mut download = std::pin::pin!(download);
        while self
            .state()
            .agents
            .get(&agent)
            .is_some_and(|it| it.is_schedulable())
        {
            if let Ok(result) = tokio::time::timeout(AGENT_CHECK, &mut download).await {
                return result;
            }
        }
        Ok(())
    }

    pub(super) async fn prefetch_requests(
        &self,
        key: &ObjectKey,
        template: &TaskTemplate,
        files: &SecretFiles,
    ) -> Result<Vec<PrefetchRequest>, Delay> {
        let blank = PrefetchRequest {
            namespace: key.namespace.to_string(),
            ..PrefetchRequest::default()
        };
        let (runs, mut requests) = (Vec::from_iter(template.runs()), Vec::new());
        for run in runs {
            if let Some(image) = &run.image {
                let secret = self
                    .open_pull_secret(&key.namespace, run.pull_secret.as_ref(), files)
                    .await?;
                requests.push(PrefetchRequest {
                    image: image.clone(),
                    digest: run
                        .image_digest
                        .clone()
                        .map(String::from)
                        .unwrap_or_default(),
                    pull_secret: secret.map(|it| it.expose().to_vec().into()),
                    ..blank.clone()
                });
            }
            requests.extend(run.artifacts.iter().map(|it| PrefetchRequest {
                url: it.url.clone(),
                digest: it.sha256.clone(),
                ..blank.clone()
            }));
        }
        Ok(requests)
    }

    pub(super) async fn prefetch_on(
        &self,
        agent: AgentId,
        name: String,
        requests: &[PrefetchRequest],
        report: Report<'_>,
    ) -> Result<(), Delay> {
        let failed = |error: kelson_proto::StreamError| Delay {
            message: format!("agent \"{name}\": {}", error.message),
            is_failure: error.fault == StreamFault::Failed,
        };
        for request in requests {
            let stream = match self
                .open_stream(agent, Request::Prefetch(request.clone()))
                .await
            {
                // A simulated agent downloads nothing.
                Err(error) if error.fault == StreamFault::Unsupported => break,
                opened => opened.map_err(failed)?,
            };
            while let Some(progress) = stream.recv().await.map_err(failed)? {
                report(format!(
                    "agent \"{name}\" is {}",
                    String::from_utf8_lossy(&progress)
                ));
            }
        }
        Ok(())
    }

    async fn store_component(
        &self,
        key: &ObjectKey,
        spec: &Spec,
        files: &SecretFiles,
    ) -> Result<(), Delay> {
        let FrameworkSpec {
            component, digest, ..
        } = FrameworkSpec::deserialize(spec.value()).map_err(Delay::failure)?;
        let Some((url, digest)) = component.url.zip(digest) else {
            return Ok(());
        };
        if !self.state().has(Feature::ComponentUrls) {
            return Err(Delay::failure(format!(
                "component.url needs cluster version {}; finish the upgrade first",
                Feature::ComponentUrls.since()
            )));
        }
        let secret = self
            .open_pull_secret(&key.namespace, component.pull_secret.as_ref(), files)
            .await?;
        let secret = secret
            .or_else(|| self.default_pull_secret(&key.namespace, url.strip_prefix("oci://")?));
        let download = self.config().registries.download(
            &url,
            &digest,
            secret.as_ref().map(Plaintext::expose),
            MAX_BLOB,
        );
        let late = |_| Delay::transient("the download of the component timed out");
        let content = tokio::time::timeout(COMPONENT_DEADLINE, download)
            .await
            .map_err(late)?;
        let content = content.map_err(|error| Delay {
            message: format!("cannot download the component: {error}"),
            ..delay(&error)
        })?;
        self.put_blob(content)
            .await
            .map(drop)
            .map_err(Delay::transient)
    }
}

/// The template of a workload that is arriving from another cluster, with the agents of its volumes
/// or else some that could run it.
fn likely_agents(
    state: &State,
    key: &ObjectKey,
    template: TaskTemplate,
) -> (TaskTemplate, BTreeMap<AgentId, String>) {
    let volumes = state.volumes.values();
    let standby = volumes.filter(|it| it.role == VolumeRole::Standby && it.object == *key);
    let tied = BTreeSet::from_iter(standby.map(|it| it.agent));
    let rules = Matchers::new(state, Some(&key.namespace), &template.placement);
    let agents = state.agents.values().filter(|it| match tied.is_empty() {
        true => it.is_schedulable() && rules.matches(it),
        false => tied.contains(&it.id),
    });
    let agents = agents.map(|it| (it.id, it.description.name.clone()));
    let agents = agents.take(CONCURRENT_AGENTS).collect();
    drop(rules);
    (template, agents)
}

/// Each new template, with the agents that run its predecessor and could run it too.
fn targets(
    state: &State,
    key: &ObjectKey,
    spec: &Spec,
) -> Vec<(TaskTemplate, BTreeMap<AgentId, String>)> {
    let templates = state.template_reader(key).read(&spec.value());
    let Some(object) = state.objects.get(key) else {
        let templates = templates.into_iter().flatten();
        return templates.map(|it| likely_agents(state, key, it)).collect();
    };
    let tasks = object
        .workload
        .into_iter()
        .flat_map(|it| state.live_tasks_of(it));
    let running: BTreeSet<_> = tasks
        .map(|it| (it.template() as usize, it.agent()))
        .collect();
    let known = object.history.last().map_or(0, |it| it.templates.len());
    let with_agents = |(index, template): (usize, Result<TaskTemplate, _>)| {
        let template = template.ok()?;
        let rules = Matchers::new(state, Some(&key.namespace), &template.placement);
        // An added template, such as a sidecar, may go to any agent of the workload.
        let ids = running
            .iter()
            .filter(|(of, _)| *of == index || index >= known);
        let agents = ids.filter_map(|(_, id)| {
            let agent = state
                .agents
                .get(id)
                .filter(|it| it.is_schedulable() && rules.matches(it))?;
            Some((*id, agent.description.name.clone()))
        });
        let agents = agents.collect();
        drop(rules);
        Some((template, agents))
    };
    templates
        .into_iter()
        .enumerate()
        .filter_map(with_agents)
        .collect()
}
