//! Starts and controls a fleet of simulated agents.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::enrol::{Admission, Joined, join};
use crate::error::FleetError;
use crate::metrics::FleetMetrics;
use crate::plan::Plan;
use crate::rack::Rack;
use crate::session::FleetControl;

/// Racks that join at the same time.
const MAX_CONCURRENT_JOINS: usize = 32;
/// Agents that attach at the same time. They share one process, in which more would delay the
/// others' heartbeats.
const MAX_CONCURRENT_ATTACHES: usize = 512;

/// Simulated agents and their connections.
///
/// All stop when this is dropped. Like a real agent, each backs off between attempts and switches
/// members if its lease is not renewed, but it stores nothing on disk.
#[derive(Debug)]
pub struct Fleet {
    metrics: Arc<FleetMetrics>,
    control: watch::Sender<FleetControl>,
    work: JoinSet<()>,
}

impl Fleet {
    /// Joins all agents and starts attaching them. It needs a multi-threaded runtime.
    ///
    /// # Errors
    /// The cluster rejects them.
    pub async fn start(plan: Plan, admission: Admission) -> Result<Self, FleetError> {
        let (plan, admission) = (Arc::new(plan), Arc::new(admission));
        let metrics = Arc::new(FleetMetrics::new(plan.agents));
        let (control, control_updates) = watch::channel(FleetControl::default());
        let mut racks = 0..plan.racks();
        let mut joining: JoinSet<Result<(usize, Joined), FleetError>> = JoinSet::new();
        let mut all = Vec::new();
        loop {
            if joining.len() < MAX_CONCURRENT_JOINS
                && let Some(rack) = racks.next()
            {
                let (plan, admission) = (Arc::clone(&plan), Arc::clone(&admission));
                joining.spawn(async move { Ok((rack, join(&plan, &admission, rack).await?)) });
                continue;
            }
            match joining.join_next().await {
                Some(Ok(joined)) => all.push(joined?),
                // The task was cancelled with the runtime.
                Some(Err(_)) => return Err(FleetError::NoAgents),
                None => break,
            }
        }
        let mut work = JoinSet::new();
        let attaching = Arc::new(Semaphore::new(MAX_CONCURRENT_ATTACHES));
        for (rack, joined) in all {
            Rack::begin(
                rack,
                joined,
                &plan,
                &metrics,
                &control_updates,
                &attaching,
                &mut work,
            );
        }
        Ok(Self {
            metrics,
            control,
            work,
        })
    }

    /// The agents' metrics.
    #[must_use]
    pub fn metrics(&self) -> &FleetMetrics {
        &self.metrics
    }

    /// Simulates a restart of every agent process. Their tasks keep running.
    pub fn restart(&self) {
        self.control.send_modify(|desired| desired.restarts += 1);
    }

    /// Makes all agents announce that they are leaving, so that they get no more tasks.
    pub fn leave(&self) {
        self.control.send_modify(|desired| desired.leaves = true);
    }

    /// Waits until the kernel has closed the sessions of all leaving agents, which it does once
    /// they are declared gone. Returns whether that happened in time.
    pub async fn ended(&mut self, time_limit: Duration) -> bool {
        let ended = async { while self.work.join_next().await.is_some() {} };
        timeout(time_limit, ended).await.is_ok()
    }
}
