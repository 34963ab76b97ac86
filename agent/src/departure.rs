//! Takes an ephemeral agent out of its cluster at shutdown.
//!
//! *Flow*: the agent attaches again with the attribute [`DEPARTING`], for which the kernel drains
//! it. Once its tasks have moved or the timeout has passed, it stops the rest and sends `Leaving`.
//! The kernel marks it gone when they have exited, which closes the session.
//!
//! *Guarantees*: every later session repeats the announcement, and a new process withdraws it. No
//! step waits for the kernel without a limit.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kelson_model::agent::{AgentDescription, DEPARTING};
use kelson_model::quantity::Millis;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::supervisor::SupervisorEvent;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an agent without tasks tries to reach the kernel.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Lets the kernel stop the remaining tasks first, so that schedulers see a drain.
const DEADLINE_MARGIN: Duration = Duration::from_secs(2);

/// The handle through which a running agent is drained.
#[derive(Debug, Clone, Default)]
pub struct Departure {
    progress: watch::Sender<Progress>,
    supervisor: Arc<OnceLock<mpsc::Sender<SupervisorEvent>>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// Present once the drain was requested.
    timeout: Option<Millis>,
    is_announced: bool,
    /// Whether the agent has begun to stop.
    is_stopping: bool,
}

impl Departure {
    /// Has the kernel move the agent's tasks, and returns when none is left or after `timeout`. The
    /// caller then stops the agent with [`ShutdownMode::StopTasks`](crate::ShutdownMode).
    pub async fn drain(&self, timeout: Millis) {
        tracing::info!(%timeout, "draining this ephemeral agent; another signal stops its tasks now");
        self.progress.send_modify(|it| it.timeout = Some(timeout));
        let started = Instant::now();
        loop {
            let (tasks, elapsed) = (self.live_tasks().await, started.elapsed());
            let is_announced = self.progress.borrow().is_announced;
            if tasks == 0 && is_announced {
                return;
            }
            let limit = match tasks {
                0 => ANNOUNCEMENT_TIMEOUT,
                _ => Duration::from_millis(timeout.0).saturating_add(DEADLINE_MARGIN),
            };
            if elapsed >= limit {
                tracing::warn!(
                    tasks,
                    reached_kernel = is_announced,
                    "the drain has timed out"
                );
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The number of tasks that have not terminated; 0 without a supervisor.
    async fn live_tasks(&self) -> usize {
        let (reply, listed) = oneshot::channel();
        let Some(supervisor) = self.supervisor.get() else {
            return 0;
        };
        // If this fails, the reply is dropped too.
        let _ = supervisor.send(SupervisorEvent::ListTasks(reply)).await;
        listed.await.map_or(0, |it| it.len())
    }

    /// Connects the handle to its agent.
    pub(crate) fn bind(&self, supervisor: mpsc::Sender<SupervisorEvent>) {
        self.supervisor.get_or_init(|| supervisor);
    }

    /// Adds the announcement to a description if the drain was requested. Returns whether it did.
    pub(crate) fn announce_in(&self, description: &mut AgentDescription) -> bool {
        let timeout = self.progress.borrow().timeout;
        let attribute = timeout.map(|it| (DEPARTING.to_owned(), it.to_string()));
        description.attributes.extend(attribute);
        timeout.is_some()
    }

    /// Waits until the drain is requested.
    pub(crate) async fn requested(&self) {
        let mut progress = self.progress.subscribe();
        // This handle is a sender, so the channel stays open.
        let _ = progress.wait_for(|it| it.timeout.is_some()).await;
    }

    /// Records that the kernel has accepted the announcement.
    pub(crate) fn mark_announced(&self) {
        self.progress.send_modify(|it| it.is_announced = true);
    }

    /// Records that the agent begins to stop.
    pub(crate) fn mark_stopping(&self) {
        self.progress.send_modify(|it| it.is_stopping = true);
    }

    /// Whether the agent is leaving for good. A new session would then bring it back.
    pub(crate) fn is_final(&self) -> bool {
        let progress = *self.progress.borrow();
        progress.is_stopping && progress.timeout.is_some()
    }
}
