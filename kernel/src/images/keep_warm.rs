//! Keeps the images of idle workloads on the agents that a start from zero prefers.
//!
//! *Flow:* the leader repeats their pre-pulls, which mark cached content as used and restore
//! deleted content. *Assumes:* an agent keeps what was used in the last ten minutes.
//! *Caveats:* an agent under pressure is left out, so that it can free its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use kelson_model::id::AgentId;
use kelson_model::image_pins::{Delay, SecretFiles};
use kelson_model::object::ObjectKey;
use kelson_model::template::TaskTemplate;
use kelson_state::State;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};

/// Twice this, as after a change of leader, is within the agents' ten minutes.
const INTERVAL: Duration = Duration::from_secs(240);
const PULL_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENCY: usize = 32;

struct Target {
    agent: AgentId,
    object: ObjectKey,
    template: Arc<TaskTemplate>,
}

pub(crate) async fn run_keep_warm(leader: LeaderTerm) -> LeaderLoopResult {
    loop {
        sleep(INTERVAL).await;
        let targets = targets(&leader.state());
        let pulls = Vec::from_iter(targets.iter().map(|it| refresh(leader.kernel(), it)));
        stream::iter(pulls)
            .buffer_unordered(CONCURRENCY)
            .collect::<()>()
            .await;
    }
}

/// The templates to refresh, once for each agent, namespace and content.
fn targets(state: &State) -> Vec<Target> {
    let mut targets = BTreeMap::new();
    for object in state.autoscaled().filter(|it| it.is_idle()) {
        let ids = object.scale.iter().flat_map(|it| &it.warm_agents);
        let agents = ids.filter_map(|it| state.agents.get(it));
        for agent in agents.filter(|it| it.is_schedulable() && it.pressure().is_none()) {
            for template in object
                .target_generation()
                .into_iter()
                .flat_map(|it| &it.templates)
            {
                let content = template.runs().map(|run| {
                    let artifacts = Vec::from_iter(run.artifacts.iter().map(|it| &it.sha256));
                    (&run.image, &run.image_digest, artifacts)
                });
                let key = (agent.id, &object.key.namespace, Vec::from_iter(content));
                targets.entry(key).or_insert_with(|| Target {
                    agent: agent.id,
                    object: object.key.clone(),
                    template: Arc::clone(template),
                });
            }
        }
    }
    targets.into_values().collect()
}

async fn refresh(kernel: &Kernel, target: &Target) {
    let Target {
        agent,
        object,
        template,
    } = target;
    let pull = async {
        let requests = kernel
            .prefetch_requests(object, template, &SecretFiles::new())
            .await?;
        kernel
            .prefetch_on(*agent, agent.to_string(), &requests, &drop)
            .await
    };
    let result = timeout(PULL_TIMEOUT, pull).await;
    if let Err(error) = result.unwrap_or_else(|_| Err(Delay::transient("timed out"))) {
        debug!(%object, error = error.message, "cannot refresh the images of an idle workload");
    }
}
