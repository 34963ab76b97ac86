//! Simulated agents that attach to any member and track leases like `agent/src/lease.rs`. They can
//! reach every running member, even a partitioned one.
//!
//! *Invariant:* the kernel never marks an agent unreachable while the agent considers its lease
//! valid.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_state::State;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::clients::World;
use super::network::{address, random_delay};
use super::tasks::Tasks;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::support::session::attach;
use kelson_kernel_raft::{Dialer, Lane};
use kelson_kernel_runtime::simulation::context::{self, below, one_of};

/// Short enough to expire during a fault.
pub(super) const LEASE: Duration = Duration::from_millis(800);
/// Heartbeats in a lease.
const HEARTBEATS_PER_LEASE: u32 = 4;
/// A task exits on one in this many heartbeats.
const FINISH_ODDS: u64 = 2;
/// An agent goes silent after one in this many heartbeats.
const SILENCE_ODDS: u64 = 25;
/// The longest silence, which can exceed a lease.
const MAX_SILENCE_MS: u64 = 1_500;

/// The agents' and the kernel's views of the leases.
#[derive(Default)]
pub(super) struct Leases(Mutex<LeaseState>);

#[derive(Default)]
struct LeaseState {
    /// Each agent's own lease expiry.
    expiries: BTreeMap<AgentId, Instant>,
    /// The latest index that a leader has applied, and the agents that are unreachable there.
    index: Index,
    unreachable: BTreeSet<AgentId>,
}

impl Leases {
    fn renew(&self, agent: AgentId, end: Instant) {
        context::count("renewed");
        let mut known = self.0.lock();
        known.expiries.insert(agent, end);
        known.check();
    }

    fn observe(&self, state: &State) {
        let mut known = self.0.lock();
        if state.index <= known.index {
            return;
        }
        let agents = state.agents.values();
        let away = agents.filter(|agent| agent.state == AgentState::Unreachable);
        let away: BTreeSet<AgentId> = away.map(|agent| agent.id).collect();
        for _ in away.difference(&known.unreachable) {
            context::count("unreachable");
        }
        (known.index, known.unreachable) = (state.index, away);
        known.check();
    }
}

impl LeaseState {
    fn check(&self) {
        for agent in &self.unreachable {
            let end = self.expiries.get(agent);
            let left = end.map_or(Duration::ZERO, |end| *end - Instant::now());
            assert!(
                left.is_zero(),
                "{agent} is called unreachable, and its lease holds for {left:?}"
            );
        }
    }
}

/// Checks each leader state against the agents' leases.
pub(super) async fn run_lease_checker(leader: LeaderTerm, world: Arc<World>) -> LeaderLoopResult {
    let mut view = leader.watch();
    loop {
        world.leases.observe(&view.borrow_and_update());
        if view.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Runs one agent. Most interesting faults hit leaders, so with `tracks_leader` it stays on a
/// member while that considers itself the leader.
pub(super) async fn run_agent(world: Arc<World>, node: u8, tracks_leader: bool) {
    let (life, _incoming) = world.network.plug(node);
    let dialer = world.network.dialer(life);
    let (mut agent, mut tasks) = (AgentId(0), Tasks::default());
    for number in 1.. {
        let request = v1::Attach {
            token: format!("directory-{node}"),
            session: number,
            index: tasks.complete,
            reads_kin: false,
            ..attach(agent.0)
        };
        let leader = leaders(&world).pop().filter(|_| tracks_leader);
        let member = leader.or_else(|| one_of(&[1, 2, 3])).unwrap();
        let stays = || {
            let leaders = leaders(&world);
            !tracks_leader || leaders.is_empty() || leaders.contains(&member)
        };
        let opened = timeout(LEASE, Session::begin(&*dialer, member, request)).await;
        if let Ok(Some(session)) = opened {
            agent = session.agent;
            tasks.reset_session();
            session.run(&world, &mut tasks, stays).await;
        }
        sleep(random_delay(100)).await;
    }
}

/// The nodes that consider themselves the leader.
fn leaders(world: &World) -> Vec<u8> {
    let open = world.live.lock();
    let living = open.iter();
    let leading = living.filter(|(_, (kernel, _))| kernel.member().is_leader());
    leading.map(|(node, _)| *node).collect()
}

struct Session {
    agent: AgentId,
    up: mpsc::UnboundedSender<v1::AgentMessage>,
    down: Streaming<v1::KernelMessage>,
}

fn agent_message(message: Up) -> v1::AgentMessage {
    let message = Some(message);
    v1::AgentMessage { message }
}

impl Session {
    async fn begin(dialer: &dyn Dialer, node: u8, request: v1::Attach) -> Option<Self> {
        let channel = dialer.dial(0, &address(node), Lane::Api).unwrap();
        let (up, outbound) = mpsc::unbounded_channel();
        up.send(agent_message(Up::Attach(request))).unwrap();
        let mut client = AgentsClient::new(channel);
        let answer = client.session(UnboundedReceiverStream::new(outbound)).await;
        let mut down = answer.ok()?.into_inner();
        let Down::Attached(attached) = down.message().await.ok()??.message? else {
            return None;
        };
        let agent = AgentId(attached.agent);
        Some(Self { agent, up, down })
    }

    /// Sends heartbeats while `stays` holds, until the session closes or half a lease passes
    /// without a renewal.
    async fn run(
        mut self,
        world: &World,
        tasks: &mut Tasks,
        stays: impl Fn() -> bool,
    ) -> Option<()> {
        let mut sent = BTreeMap::new();
        let (mut confirmed, mut next) = (Instant::now(), Instant::now());
        loop {
            if let Some(statuses) = tasks.take_unsent() {
                self.up.send(agent_message(Up::Statuses(statuses))).ok()?;
            }
            let down = tokio::select! {
                biased;
                down = self.down.message() => down.ok()??.message,
                () = sleep_until(next) => None,
            };
            let now = Instant::now();
            match down {
                Some(Down::Renewed(renewed)) => {
                    confirmed = sent[&renewed.number];
                    world.network.note(("renewed", self.agent.0));
                    world.leases.renew(self.agent, confirmed + LEASE);
                    if below(SILENCE_ODDS) == 0 && !*world.is_over.borrow() {
                        // Hang or crash with the longest possible lease.
                        let _connection = (below(2) == 0).then_some(self);
                        sleep(random_delay(MAX_SILENCE_MS)).await;
                        return None;
                    }
                }
                Some(Down::Goodbye(_)) => return None,
                Some(down) => tasks.handle(down, &world.ledger)?,
                None if now - confirmed > LEASE / 2 || !stays() => return None,
                None => {
                    let number = sent.len() as u64 + 1;
                    sent.insert(number, now);
                    let beat = Up::Heartbeat(v1::Heartbeat { number });
                    self.up.send(agent_message(beat)).ok()?;
                    next = now + LEASE / HEARTBEATS_PER_LEASE;
                    if below(FINISH_ODDS) == 0 && !*world.is_over.borrow() {
                        tasks.finish_one(&world.ledger);
                    }
                }
            }
        }
    }
}
