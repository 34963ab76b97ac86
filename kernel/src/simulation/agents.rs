//! Agents that only pretend: they hold a session with whichever member, and count their leases as
//! `agent/src/lease.rs` does. They reach every member that lives, also one that is cut off.
//!
//! *What must hold:* the kernel never calls an agent unreachable while that believes that its lease
//! holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_state::State;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::clients::Market;
use super::tasks::Tasks;
use super::wires::{address, moment};
use crate::leader::{DutyEnd, Tenure};
use crate::support::session::attach;
use kelson_kernel_raft::{Dialer, Lane};
use kelson_kernel_runtime::simulation::context::{self, below, one_of};

/// Short, so that it ends within a fault.
pub(super) const LEASE: Duration = Duration::from_millis(800);
/// Heartbeats in a lease.
const BEATS: u32 = 4;
/// With one heartbeat of so many a task ends by itself.
const FINISHING: u64 = 2;
/// After one heartbeat of so many an agent falls silent.
const SILENT: u64 = 25;
/// For how many milliseconds, at most: about a lease, or more.
const SILENCE: u64 = 1_500;

/// What agents believe, and what the kernel says of them.
#[derive(Default)]
pub(super) struct Leases(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// Until when each believes that its lease holds.
    ends: BTreeMap<AgentId, Instant>,
    /// The newest entry that a leader has applied, and who is unreachable by it.
    index: Index,
    unreachable: BTreeSet<AgentId>,
}

impl Leases {
    fn renew(&self, agent: AgentId, end: Instant) {
        context::count("renewed");
        let mut known = self.0.lock().unwrap();
        known.ends.insert(agent, end);
        known.check();
    }

    fn see(&self, state: &State) {
        let mut known = self.0.lock().unwrap();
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

impl Known {
    fn check(&self) {
        for agent in &self.unreachable {
            let end = self.ends.get(agent);
            let left = end.map_or(Duration::ZERO, |end| *end - Instant::now());
            assert!(
                left.is_zero(),
                "{agent} is called unreachable, and its lease holds for {left:?}"
            );
        }
    }
}

/// Holds each state of a leader against what agents believe.
pub(super) async fn run_witness(tenure: Tenure, market: Arc<Market>) -> DutyEnd {
    let mut view = tenure.watch();
    loop {
        market.leases.see(&view.borrow_and_update());
        if view.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// One agent, on a machine of this number. Most of what is worth seeing happens to leaders: one
/// that `follows` stays with a member for as long as that believes that it leads.
pub(super) async fn run_agent(market: Arc<Market>, machine: u8, follows: bool) {
    let (life, _nobody_calls) = market.wires.plug(machine);
    let dialer = market.wires.dialer(life);
    let (mut agent, mut tasks) = (AgentId(0), Tasks::default());
    for number in 1.. {
        let asked = v1::Attach {
            token: format!("directory-{machine}"),
            session: number,
            index: tasks.complete,
            reads_kin: false,
            ..attach(agent.0)
        };
        let leader = leaders(&market).pop().filter(|_| follows);
        let member = leader.or_else(|| one_of(&[1, 2, 3])).unwrap();
        let stays = || {
            let leaders = leaders(&market);
            !follows || leaders.is_empty() || leaders.contains(&member)
        };
        let begun = timeout(LEASE, Session::begin(&*dialer, member, asked)).await;
        if let Ok(Some(session)) = begun {
            agent = session.agent;
            tasks.repeat();
            session.hold(&market, &mut tasks, stays).await;
        }
        sleep(moment(100)).await;
    }
}

/// The machines that lead, or believe so.
fn leaders(market: &Market) -> Vec<u8> {
    let open = market.open.lock().unwrap();
    let living = open.iter();
    let leading = living.filter(|(_, (kernel, _))| kernel.member().is_leader());
    leading.map(|(machine, _)| *machine).collect()
}

struct Session {
    agent: AgentId,
    up: mpsc::UnboundedSender<v1::AgentMessage>,
    down: Streaming<v1::KernelMessage>,
}

fn say(message: Up) -> v1::AgentMessage {
    let message = Some(message);
    v1::AgentMessage { message }
}

impl Session {
    async fn begin(dialer: &dyn Dialer, machine: u8, asked: v1::Attach) -> Option<Self> {
        let channel = dialer.dial(0, &address(machine), Lane::Api).unwrap();
        let (up, said) = mpsc::unbounded_channel();
        up.send(say(Up::Attach(asked))).unwrap();
        let mut client = AgentsClient::new(channel);
        let answer = client.session(UnboundedReceiverStream::new(said)).await;
        let mut down = answer.ok()?.into_inner();
        let Down::Attached(attached) = down.message().await.ok()??.message? else {
            return None;
        };
        let agent = AgentId(attached.agent);
        Some(Self { agent, up, down })
    }

    /// Beats while it `stays`, until the session ends or nothing was answered for half a lease.
    async fn hold(
        mut self,
        market: &Market,
        tasks: &mut Tasks,
        stays: impl Fn() -> bool,
    ) -> Option<()> {
        let mut sent = BTreeMap::new();
        let (mut confirmed, mut next) = (Instant::now(), Instant::now());
        loop {
            if let Some(statuses) = tasks.unsaid() {
                self.up.send(say(Up::Statuses(statuses))).ok()?;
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
                    market.wires.note(("renewed", self.agent.0));
                    market.leases.renew(self.agent, confirmed + LEASE);
                    if below(SILENT) == 0 && !*market.is_over.borrow() {
                        // It hangs, or dies, with the longest lease that it can have.
                        let _connection = (below(2) == 0).then_some(self);
                        sleep(moment(SILENCE)).await;
                        return None;
                    }
                }
                Some(Down::Goodbye(_)) => return None,
                Some(down) => tasks.take(down, &market.ledger)?,
                None if now - confirmed > LEASE / 2 || !stays() => return None,
                None => {
                    let number = sent.len() as u64 + 1;
                    sent.insert(number, now);
                    let beat = Up::Heartbeat(v1::Heartbeat { number });
                    self.up.send(say(beat)).ok()?;
                    next = now + LEASE / BEATS;
                    if below(FINISHING) == 0 && !*market.is_over.borrow() {
                        tasks.finish_one(&market.ledger);
                    }
                }
            }
        }
    }
}
