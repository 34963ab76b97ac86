//! Retries isolated workloads, and releases those that have changed or no longer fail.

use std::sync::Arc;
use std::time::Duration;

use kelson_kernel_runtime::blocking::blocking;
use kelson_scheduling::isolation::{Retries, outdated};
use kelson_state::command::Command;
use tracing::warn;

use crate::handle::leader_term::LeaderTerm;

/// How often the isolated workloads are checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs while this member leads; returns when the log has stopped.
pub(super) async fn run_isolation(kernel: LeaderTerm) {
    let mut retries = Retries::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let state = kernel.state();
        let mut commands = outdated(&state);
        for retry in retries.take_due(&state, kernel.now()) {
            if !kernel.components().contains(&retry.request.component) {
                continue;
            }
            let (host, seat) = (Arc::clone(kernel.host()), retry.request.seat.clone());
            match blocking(move || retry.run(host.as_ref())).await {
                Ok(Ok(command)) => commands.push(command),
                Ok(Err(error)) => warn!(%seat, %error, "an isolated workload still fails"),
                Err(error) => warn!(%seat, %error, "cannot retry an isolated workload"),
            }
        }
        for command in commands {
            match kernel.propose(Command::IsolateWorkload(command)).await {
                Ok(_) => {}
                Err(error) if error.has_stopped() => return,
                Err(error) => warn!(%error, "cannot update an isolated workload; will retry"),
            }
        }
    }
}
