//! Confirms to the agent of a stopping task that no proxy sends it new traffic.
//!
//! *Flow*: the agent's member waits until its state has the stop, then asks every member to put a
//! barrier into the streams that have the service. Nothing is written to the log.
//!
//! *Guarantees*: the acknowledgements are counted against the ready agents, so a proxy that is
//! between two members is waited for, and a member that is down and has lost its streams is not.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kelson_backoff::Backoff;
use kelson_model::discovery::ScopedName;
use kelson_model::id::{Index, TaskId};
use kelson_proto::v1::ServiceVersion;
use kelson_proto::v1::discovery_client::DiscoveryClient;
use kelson_state::State;
use kelson_state::endpoints::Readiness;
use tokio::time::sleep;
use tonic::Status;

use super::hub::Hub;
use crate::handle::kernel::Kernel;

/// The time allowed for a change to take effect if its task is gone, and the service unknown.
const UNACKNOWLEDGED_DELAY: Duration = Duration::from_millis(500);
/// How long members may still answer once the count is complete. Agents that are joining or leaving
/// have streams, but are not expected.
const LATE_ANSWERS: Duration = Duration::from_millis(250);

/// Returns the number of proxies that have acknowledged. The caller sets the deadline.
pub(super) async fn await_removal(kernel: &Kernel, hub: &Hub, id: TaskId) -> Result<u64, Status> {
    let is_removed = |state: &State| {
        let readiness = state
            .tasks
            .get(id)
            .and_then(|it| Readiness::for_task(state, it));
        !readiness.is_some_and(Readiness::gets_traffic)
    };
    let stopped = |_| Status::unavailable("this member is shutting down");
    let state = kernel
        .watch()
        .wait_for(is_removed)
        .await
        .map_err(stopped)?
        .clone();
    let name = state
        .tasks
        .get(id)
        .map(|it| ScopedName::from_key(it.object()));
    let Some(name) = name else {
        sleep(UNACKNOWLEDGED_DELAY).await;
        return Ok(0);
    };
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
    loop {
        let count = ask_members(kernel, hub, &name, state.index).await;
        if count >= hub.expected_proxies() {
            return Ok(count);
        }
        tracing::debug!(task = %id, count, "some proxies have no discovery stream; asking again");
        sleep(backoff.next_delay()).await;
    }
}

async fn ask_members(kernel: &Kernel, hub: &Hub, name: &ScopedName, index: Index) -> u64 {
    let ask = |member: u64, address: String| async move {
        if member == kernel.member().id() {
            return hub.acknowledged(name, index).await;
        }
        let channel = kernel.links().channel(member, &address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let version = ServiceVersion {
            namespace: name.namespace.to_string(),
            name: name.name.clone(),
            index: index.0,
        };
        let reply = DiscoveryClient::new(channel).await_proxies(version).await?;
        Ok(reply.into_inner().proxies)
    };
    let (mut answers, mut count) = (FuturesUnordered::new(), 0);
    for member in kernel.member().members().iter() {
        answers.push(ask(member.id, member.address.clone()));
    }
    loop {
        tokio::select! {
            answer = answers.next() => match answer {
                Some(Ok(proxies)) => count += proxies,
                Some(Err(status)) => tracing::debug!(%status, "a member cannot confirm a removal"),
                None => return count,
            },
            () = sleep(LATE_ANSWERS), if count >= hub.expected_proxies().max(1) => return count,
        }
    }
}
