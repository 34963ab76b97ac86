//! Waits until the proxies of all nodes have stopped sending new traffic to a task.

use std::time::Duration;

use kelson_model::id::TaskId;
use kelson_proto::v1::Removal;
use kelson_proto::v1::discovery_client::DiscoveryClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Link;
use crate::connection::retry_backoff;

/// A hung proxy must not hold up every stop. `stop.drain` can end the wait earlier.
const DEADLINE: Duration = Duration::from_secs(2);

/// Returns when the removal of a task's endpoint is acknowledged, or at the deadline.
pub(crate) async fn await_removal(mut links: watch::Receiver<Option<Link>>, task: TaskId) {
    let confirmed = async {
        let mut backoff = retry_backoff();
        loop {
            let link = links.borrow_and_update().clone();
            if let Some(link) = link {
                let mut client = DiscoveryClient::new(link.channel);
                tokio::select! {
                    reply = client.await_removal(Removal { task: task.0 }) => match reply {
                        Ok(_) => return,
                        Err(status) => tracing::debug!(%task, %status, "cannot confirm a removal"),
                    },
                    Ok(()) = links.changed() => continue,
                }
            }
            sleep(backoff.next_delay()).await;
        }
    };
    if timeout(DEADLINE, confirmed).await.is_err() {
        tracing::warn!(%task, "not all proxies have acknowledged the removal of its endpoint");
    }
}
