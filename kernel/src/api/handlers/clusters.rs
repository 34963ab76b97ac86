//! `/v1/clusters`: what runs in this cluster, and in the others that it is configured to read.

use axum::extract::State as Shared;
use futures_util::future::join_all;
use kelson_model::ownership::{ClusterReport, ClusterView, DeployedEnvironment};
use kelson_model::soak::SoakClock;
use kelson_state::State;
use kelson_state::clusters::cluster_report;

use crate::api::http::{HttpResult, list, offload, reply};
use crate::api::read_consistency::{self, ReadConsistency};
use crate::configuration::clusters::ClusterClient;
use crate::handle::kernel::Kernel;

fn own_report(kernel: &Kernel, state: &State) -> ClusterReport {
    let now = SoakClock {
        wall: kernel.wall(),
        cluster: kernel.now(),
    };
    cluster_report(state, now)
}

/// Other clusters decide by this report, so it is never stale.
pub(crate) async fn report(Shared(kernel): Shared<Kernel>) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    offload(move || reply(own_report(&kernel, &state))).await
}

pub(crate) async fn list_clusters(Shared(kernel): Shared<Kernel>) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let own = ClusterView {
        is_self: true,
        ..view(state.own_cluster(), Ok(own_report(&kernel, &state)))
    };
    let names = Vec::from_iter(state.other_clusters().map(str::to_owned));
    let others = names.into_iter().map(|name| read(kernel.clone(), name));
    let others = Vec::from_iter(others);
    drop(state);
    let others = join_all(others).await;
    list("ClusterList", [own].into_iter().chain(others).collect())
}

async fn read(kernel: Kernel, name: String) -> ClusterView {
    let own = kernel.state().cluster.clone();
    let report = match ClusterClient::of(&kernel, &name) {
        Ok(client) => client.report(&own).await,
        Err(why) => Err(why),
    };
    view(Some(&name), report)
}

fn view(name: Option<&str>, report: Result<ClusterReport, String>) -> ClusterView {
    let error = report.as_ref().err().cloned();
    let all = report.into_iter().flat_map(|it| it.environments);
    let owned = all
        .filter(|it| it.role.is_owner())
        .map(|it| DeployedEnvironment {
            health: it.deployment.to_record(&it.name).health(),
            revision: it.deployment.applied,
            role: it.role,
            name: it.name,
        });
    ClusterView {
        name: name.map(str::to_owned),
        is_self: false,
        error,
        environments: owned.collect(),
    }
}
