//! Moves a rotation of the workload CA through its phases.
//!
//! *Flow*: a phase ends when no agent has been awaited for the overlap, in which servers load their
//! files. *Caveats*: a new leader starts that wait again.

use std::time::Duration;

use kelson_state::command::ChangeWorkloadCa;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::replication::workload_ca::propose;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs while this member leads.
pub(super) async fn run_workload_ca(kernel: LeaderTerm) -> LeaderLoopResult {
    let mut acknowledged = None;
    loop {
        sleep(INTERVAL).await;
        let state = kernel.state();
        let ca = state.workload_ca.as_ref();
        let Some(ca) = ca.filter(|it| it.is_rotating() && state.awaited_by_ca().is_empty()) else {
            acknowledged = None;
            continue;
        };
        acknowledged = acknowledged.filter(|(phase, _)| *phase == ca.phase);
        let (phase, since) = *acknowledged.get_or_insert((ca.phase, Instant::now()));
        if since.elapsed() >= Duration::from_millis(ca.overlap.0)
            && let Err(error) = propose(&kernel, ChangeWorkloadCa::Advance(phase)).await
        {
            warn!(
                error,
                "cannot advance the rotation of the workload CA; will retry"
            );
        }
    }
}
