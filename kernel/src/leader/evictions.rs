//! Evicts tasks for lost agents, drain deadlines, preemption and quota enforcement.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduling::healing::Healer;
use kelson_scheduling::preemption::PreemptionPlanner;
use kelson_scheduling::quota::quotas_to_enforce;
use kelson_state::State;
use kelson_state::command::{Command, ProcessAgentDeadlines, is_agent_expired};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::handle::leader_term::LeaderTerm;
use crate::handle::proposals::SubmitError;
use kelson_kernel_raft::ProposeError;

/// Polling interval while evictions are possible.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shorter interval after a preemption, since more may be needed.
const PREEMPTION_INTERVAL: Duration = Duration::from_millis(20);
/// Quota and healing scans that find nothing use at most one part in this many of the time.
const SCAN_BACKOFF_FACTOR: u32 = 20;
/// How long cached deadlines are used.
const DEADLINE_CACHE_TTL: Millis = Millis(10_000);
/// The interval between scans for expired ephemeral agents.
const EXPIRY_INTERVAL: Millis = Millis(60_000);
/// Concurrent proposals share log entries. More would delay the requests that queue behind them.
const CONCURRENT_PROPOSALS: usize = 16;
/// Watchdog deadline for one pass.
const WATCHDOG_DEADLINE: Duration = Duration::from_secs(10);

/// The leader loop for unreachable, draining, preempting and ephemeral agents.
///
/// *Flow:* twice a second, it proposes the agent deadlines that have passed, the healing of a mass
/// failure, preemptions for higher priorities, and evictions for enforced quotas. *Guarantees:*
/// `apply` makes the final decision, and failed proposals are retried. *Caveats:* it sleeps while
/// there are no such agents, priorities or enforced quotas.
///
/// # Errors
/// The log has stopped.
pub async fn run_evictions(kernel: LeaderTerm) -> Result<(), SubmitError> {
    let watchdog = kernel.watchdog().register("fleet");
    let mut view = kernel.watch();
    let mut deadlines = DeadlineCache::default();
    let mut scan = EvictionScan::default();
    let mut next_expiry = ClusterTime(0);
    loop {
        let is_quiet = |state: &State| {
            state.agents_with_deadlines().next().is_none()
                && !state.has_ephemeral_agents()
                && !may_preempt(state)
        };
        if is_quiet(&view.borrow()) {
            watchdog.waiting("for an agent to go", None);
            if view.wait_for(|state| !is_quiet(state)).await.is_err() {
                return Ok(());
            }
        }
        watchdog.working("looks for what is due on agents", WATCHDOG_DEADLINE);
        let mut due = deadlines.due(&kernel.state(), kernel.now());
        if next_expiry <= kernel.now() {
            next_expiry = kernel.now().after(EXPIRY_INTERVAL);
            due.extend(expired_agents(&kernel.state(), kernel.now()));
        }
        let settle = |agents: &[AgentId]| {
            let agents = agents.to_vec();
            Command::ProcessAgentDeadlines(ProcessAgentDeadlines { agents })
        };
        let settle = due.chunks(ProcessAgentDeadlines::MAX_AGENTS).map(settle);
        let mut commands: Vec<Command> = settle.collect();
        let (scanned, wanted) = find_evictions(scan, kernel.state(), kernel.now()).await;
        scan = scanned;
        let unsettled = || kernel.state().agents_with_deadlines().count();
        let before = (!wanted.is_empty()).then(unsettled);
        commands.extend(wanted);
        let proposals = stream::iter(commands).map(|command| kernel.propose(command));
        let mut outcomes = proposals.buffered(CONCURRENT_PROPOSALS);
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(_) => {}
                Err(error @ SubmitError::Propose(ProposeError::Stopped { .. })) => {
                    return Err(error);
                }
                // The next pass retries.
                Err(error) => {
                    tracing::warn!(%error, "cannot process agent deadlines");
                    break;
                }
            }
        }
        drop(outcomes);
        watchdog.waiting("for its next look", Some(POLL_INTERVAL + WATCHDOG_DEADLINE));
        let has_preempted = before.is_some_and(|before| unsettled() > before);
        sleep(if has_preempted {
            PREEMPTION_INTERVAL
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

/// The ephemeral agents whose records are to be deleted.
fn expired_agents(state: &State, now: ClusterTime) -> Vec<AgentId> {
    let agents = state.agents.values();
    let expired = agents.filter(|it| is_agent_expired(state, it, now));
    expired.map(|it| it.id).collect()
}

/// Whether priorities or quotas can cause evictions.
fn may_preempt(state: &State) -> bool {
    state.has_priorities() || state.enforces_quotas()
}

/// State kept between scans.
#[derive(Default)]
struct EvictionScan {
    claims: PreemptionPlanner,
    healer: Healer,
    /// The earliest time of the next healing scan. Tasks may lack capacity indefinitely.
    heals_at: Option<Instant>,
    /// The earliest time of the next quota scan. A quota may stay exceeded indefinitely.
    limits_at: Option<Instant>,
}

/// Finds tasks to evict on a blocking thread, since the scan can be large.
async fn find_evictions(
    mut scan: EvictionScan,
    state: State,
    now: ClusterTime,
) -> (EvictionScan, Vec<Command>) {
    if !may_preempt(&state) && !state.losses().is_healing() {
        return (scan, Vec::new());
    }
    let scanning = spawn_blocking(move || {
        let (mut wanted, started) = (Vec::new(), Instant::now());
        if scan.limits_at.is_none_or(|at| at <= started) {
            wanted.extend(
                quotas_to_enforce(&state)
                    .into_iter()
                    .map(Command::EnforceQuota),
            );
            scan.limits_at = wanted
                .is_empty()
                .then(|| started + started.elapsed() * SCAN_BACKOFF_FACTOR);
        }
        wanted.extend(
            scan.claims
                .plan(&state, now)
                .into_iter()
                .map(Command::Preempt),
        );
        let started = Instant::now();
        if scan.heals_at.is_none_or(|at| at <= started) {
            let batch = scan.healer.plan(&state, now);
            scan.heals_at = batch
                .is_none()
                .then(|| started + started.elapsed() * SCAN_BACKOFF_FACTOR);
            wanted.extend(batch.map(Command::HealTasks));
        }
        (scan, wanted)
    });
    scanning.await.unwrap_or_default()
}

/// Caches the earliest deadline of each unreachable agent, which receives no new tasks. The cache
/// expires because a commit can change the settings of its tasks.
#[derive(Default)]
struct DeadlineCache {
    agents: BTreeMap<AgentId, (ClusterTime, Option<ClusterTime>)>,
    started: ClusterTime,
}

impl DeadlineCache {
    /// The agents whose deadline has passed.
    fn due(&mut self, state: &State, now: ClusterTime) -> Vec<AgentId> {
        if now.since(self.started) >= DEADLINE_CACHE_TTL {
            *self = Self {
                started: now,
                ..Self::default()
            };
        }
        let are_held = state.losses().exceed_limit();
        let mut before = std::mem::take(&mut self.agents);
        let mut due = Vec::new();
        for agent in state.agents_with_deadlines() {
            if state.is_removal_due(agent, now) {
                due.push(agent.id);
                continue;
            }
            let is_unreachable = agent.state == AgentState::Unreachable;
            if is_unreachable && are_held {
                continue;
            }
            let cached = before.remove(&agent.id);
            let cached = cached.filter(|(since, _)| is_unreachable && *since == agent.state_since);
            let at = match cached {
                Some((_, at)) if at.is_none_or(|at| at > now) => at,
                Some(_) | None => state.next_deadline(agent),
            };
            if is_unreachable {
                self.agents.insert(agent.id, (agent.state_since, at));
            }
            if at.is_some_and(|at| at <= now) {
                due.push(agent.id);
            }
        }
        due
    }
}
