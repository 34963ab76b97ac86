//! Runs the session of one simulated agent.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::{session_end, v1};
use prost::Message as _;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;

use crate::metrics::FleetMetrics;
use crate::plan::Plan;
use crate::rack::{ConnectionReport, RackConnection};
use crate::script::{AgentScript, Script};
use crate::side_streams::{self, NodeRecords};
use crate::streams;
use crate::tasks::SimulatedTasks;
use crate::transport::{Delay, until};

/// How long the kernel may take to answer an Attach.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before attaching again on the same connection.
const REATTACH_DELAY: Duration = Duration::from_millis(100);
/// A real agent repeats its health report every 20 s.
const BEATS_PER_HEALTH_REPORT: u64 = 8;

/// The commands for all agents of a fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FleetControl {
    /// The number of restarts requested so far.
    pub(crate) restarts: u64,
    /// Whether they are to leave the cluster.
    pub(crate) leaves: bool,
}

/// A simulated agent.
pub(crate) struct SimulatedAgent {
    /// Its ID; 0 until known.
    agent: AgentId,
    /// Its index in the fleet.
    place: usize,
    description: v1::AgentDescription,
    incarnation: u64,
    restarts: u64,
    script: Script,
    /// How often it has crashed.
    deaths: u64,
    /// How many sessions there were since it was started.
    sessions: u64,
    /// The index up to which it has received its assignments.
    complete: u64,
    cluster: String,
    work: SimulatedTasks,
    /// Only the first agent has them.
    nodes: Option<Arc<NodeRecords>>,
    metrics: Arc<FleetMetrics>,
    control: watch::Receiver<FleetControl>,
}

/// Why a session is over.
enum SessionExit {
    /// The member is unusable, so another must be found.
    Member,
    /// It may attach again to the same member.
    Session,
    /// The agent has restarted.
    Restart,
    /// Its node has crashed.
    Crash,
    /// This process may no longer act as the agent.
    Dismissal,
}

impl<E: std::error::Error> From<E> for SessionExit {
    fn from(_: E) -> Self {
        Self::Member
    }
}

impl SimulatedAgent {
    pub(crate) fn new(
        agent: AgentId,
        place: usize,
        plan: &Plan,
        metrics: Arc<FleetMetrics>,
        control: watch::Receiver<FleetControl>,
    ) -> Self {
        Self {
            agent,
            place,
            description: plan.description(place),
            incarnation: plan.incarnation,
            restarts: 0,
            script: plan.script,
            deaths: 0,
            sessions: 0,
            complete: 0,
            cluster: String::new(),
            work: SimulatedTasks::new(plan.script, plan.incarnation),
            nodes: (place == 0).then(Arc::default),
            metrics,
            control,
        }
    }

    /// Keeps a session on the rack's current connection until the agent leaves or the rack stops.
    pub(crate) async fn run(
        mut self,
        mut connections: watch::Receiver<Option<RackConnection>>,
        report: mpsc::Sender<(u64, ConnectionReport)>,
        attaching: Arc<Semaphore>,
    ) {
        let mut broken = None;
        let mut dies = self.next_death();
        while let Some(connection) = self.next_connection(&mut connections, broken).await {
            let number = connection.number;
            let is_replaced =
                |now: &Option<RackConnection>| now.as_ref().is_none_or(|it| it.number != number);
            let replaced = async {
                drop(connections.wait_for(is_replaced).await);
            };
            // A rack has one connection, so if one agent finds it broken, all abandon it.
            let end = tokio::select! {
                biased;
                end = self.session(connection, &attaching, &report) => end,
                () = replaced => Err(SessionExit::Member),
                () = until(dies) => Err(SessionExit::Crash),
            };
            if self.control.borrow().leaves {
                return;
            }
            match end {
                Ok(()) | Err(SessionExit::Member) => {
                    broken = Some(number);
                    if report
                        .send((number, ConnectionReport::Broken))
                        .await
                        .is_err()
                    {
                        return;
                    }
                }
                Err(SessionExit::Session) => sleep(REATTACH_DELAY).await,
                Err(SessionExit::Restart) => {}
                Err(SessionExit::Crash) => {
                    if !self.die().await {
                        return;
                    }
                    dies = self.next_death();
                }
                Err(SessionExit::Dismissal) => return,
            }
        }
    }

    fn life(&self) -> AgentScript {
        self.script.for_agent(self.place, self.deaths)
    }

    /// When it crashes if it boots now.
    fn next_death(&self) -> Option<tokio::time::Instant> {
        tokio::time::Instant::now().checked_add(self.life().up?)
    }

    /// Stays down for a while and restarts without its tasks. Returns `false` if it should leave
    /// instead.
    async fn die(&mut self) -> bool {
        self.work.die();
        self.metrics.count(self.work.take_counts());
        let down = self.life().down;
        let leaves = async {
            drop(self.control.wait_for(|desired| desired.leaves).await);
        };
        let is_back = timeout(down, leaves).await.is_err();
        self.deaths += 1;
        self.restart(self.restarts);
        is_back
    }

    /// Waits for a connection other than the broken one; `None` if none is needed any more.
    async fn next_connection(
        &mut self,
        connections: &mut watch::Receiver<Option<RackConnection>>,
        broken: Option<u64>,
    ) -> Option<RackConnection> {
        let is_usable = |connection: &Option<RackConnection>| {
            let number = connection.as_ref().map(|connection| connection.number);
            number.is_some() && number != broken
        };
        let connection = async {
            let connection = connections.wait_for(is_usable).await;
            connection.ok().and_then(|connection| connection.clone())
        };
        let leaves = async {
            drop(self.control.wait_for(|desired| desired.leaves).await);
        };
        tokio::select! {
            connection = connection => connection,
            () = leaves => None,
        }
    }

    fn attach(&self) -> v1::Attach {
        v1::Attach {
            reads_kin: true,
            serves_streams: true,
            agent: self.agent.0,
            incarnation: self.incarnation,
            description: Some(self.description.clone()),
            token: self.description.name.clone(),
            cluster: self.cluster.clone(),
            session: self.sessions,
            index: self.complete,
        }
    }

    /// Simulates a process restart: it keeps its tasks and forgets its session state.
    fn restart(&mut self, restarts: u64) {
        self.restarts = restarts;
        self.incarnation += 1;
        self.sessions = 0;
        self.complete = 0;
        self.work.restart(self.incarnation);
    }

    async fn session(
        &mut self,
        connection: RackConnection,
        attaching: &Semaphore,
        report: &mpsc::Sender<(u64, ConnectionReport)>,
    ) -> Result<(), SessionExit> {
        let place = attaching.acquire().await;
        self.sessions += 1;
        let attach = self.attach();
        let mut delay = Delay::new(self.life().latency);
        let begin = async {
            let mut wire = connection.transport.attach(attach).await?;
            let first = delay.receive(&mut wire).await;
            Ok::<_, tonic::Status>((wire, first))
        };
        let (mut wire, first) = timeout(ATTACH_TIMEOUT, begin).await??;
        drop(place);
        let attached = match first.and_then(|first| first.message) {
            Some(Down::Attached(attached)) => attached,
            Some(Down::Goodbye(goodbye)) => {
                self.metrics.refused();
                return Err(end_of(&goodbye));
            }
            Some(_) | None => return Err(SessionExit::Member),
        };
        self.agent = AgentId(attached.agent);
        self.cluster.clone_from(&attached.cluster);
        self.metrics.attached(self.place, self.agent);
        self.work.resend_unacknowledged();
        let lease = Duration::from_millis(attached.lease_ms);
        let interval = lease / 4;
        let first = self.metrics.begun() + interval * connection.phase / 1000;
        let mut beat = pin!(sleep(Duration::ZERO));
        let mut open: VecDeque<(u64, Instant)> = VecDeque::new();
        // The time that a real agent allows for the answer to a heartbeat. The first gets one more
        // interval, because no renewal precedes it.
        let mut patience = (lease + interval) / 2;
        let mut next = Instant::now();
        let (mut number, mut listing) = (0, 0);
        // All agents watch one channel, so avoid registering again for each message.
        let mut control = WatchStream::new(self.control.clone());
        let mut desired = *self.control.borrow();
        let mut has_left = false;
        let owns_certificate = [self.agent, AgentId(0)].contains(&connection.speaker);
        let (metrics, offered) = (Arc::clone(&self.metrics), attached.clone());
        let (channel, nodes) = (connection.channel, self.nodes.clone());
        // A task of its own, so that the session's messages do not poll it. It ends with the set.
        let mut side_streams = JoinSet::new();
        side_streams.spawn(async move {
            side_streams::run(channel, &offered, owns_certificate, nodes, &metrics).await
        });
        loop {
            if desired.restarts > self.restarts {
                self.restart(desired.restarts);
                return Err(SessionExit::Restart);
            }
            if desired.leaves && !has_left {
                has_left = true;
                wire.send(Up::Leaving(v1::Leaving {}));
            }
            if let Some(statuses) = self.work.next() {
                wire.send(Up::Statuses(statuses));
            }
            self.metrics.count(self.work.take_counts());
            let due = self.work.next_due().map(tokio::time::Instant::from_std);
            let received = tokio::select! {
                // Read replies first, so that a delay in this process is not blamed on the member.
                biased;
                received = delay.receive(&mut wire) => received,
                () = &mut beat => {
                    let now = Instant::now();
                    let failover = open.front().map(|(_, sent)| *sent + patience);
                    if failover.is_some_and(|at| at <= now) {
                        return Err(SessionExit::Member);
                    }
                    if next <= now {
                        next = next_beat(first, interval, now);
                        number += 1;
                        open.push_back((number, now));
                        wire.send(Up::Heartbeat(v1::Heartbeat { number }));
                        // Members that offer the configuration also take health reports.
                        let takes_health = attached.config_version.is_some();
                        if takes_health && number % BEATS_PER_HEALTH_REPORT == 0 {
                            wire.send(Up::Health(v1::NodeHealth::default()));
                        }
                    }
                    beat.as_mut().reset(failover.map_or(next, |at| at.min(next)).into());
                    continue;
                }
                () = until(due) => {
                    self.work.advance_to(Instant::now());
                    continue;
                }
                update = control.next() => {
                    desired = update.ok_or(SessionExit::Member)?;
                    continue;
                }
            };
            let Some(received) = received else {
                return Err(SessionExit::Member);
            };
            match received.message {
                Some(Down::Renewed(renewed)) => {
                    if let Some(to) = renewed.elsewhere {
                        // If the channel is full, other agents have already reported it.
                        let _ =
                            report.try_send((connection.number, ConnectionReport::Overloaded(to)));
                    }
                    while let Some((number, sent)) = open.pop_front() {
                        if number == renewed.number {
                            self.metrics.renewed(self.place, sent, lease);
                            patience = (lease - interval) / 2;
                            break;
                        }
                    }
                }
                Some(Down::ListBegin(begin)) if begin.index < self.complete => {
                    return Err(SessionExit::Member);
                }
                Some(Down::ListBegin(begin)) => {
                    listing = begin.index;
                    self.work.begin_list();
                }
                Some(Down::Assignments(assignments)) => {
                    self.metrics.received(assignments.encoded_len());
                    self.complete = self.complete.max(assignments.complete);
                    self.work.apply_assignments(assignments, Instant::now());
                }
                Some(Down::ListEnd(_)) => {
                    self.work.end_list();
                    self.complete = self.complete.max(listing);
                    self.metrics.listed(self.place);
                }
                Some(Down::Acks(acks)) => self.work.acknowledge(&acks),
                Some(Down::Goodbye(goodbye)) => return Err(end_of(&goodbye)),
                Some(Down::Log(request)) if !request.cancel => {
                    let nothing = v1::LogChunk {
                        request: request.request,
                        end: true,
                        message: "this task has no output: its agent is simulated".to_owned(),
                        fault: v1::LogFault::NotKept.into(),
                        ..v1::LogChunk::default()
                    };
                    wire.send(Up::Log(nothing));
                }
                Some(Down::Stream(frame)) => {
                    streams::answer(frame).for_each(|it| wire.send(Up::Stream(it)));
                }
                // It has no volumes and its tasks send no messages. A newer kernel may send unknown
                // messages.
                Some(
                    Down::Log(_) | Down::Window(_) | Down::DeleteVolumes(_) | Down::WordAcks(_),
                )
                | None => {}
                Some(Down::Attached(_)) => return Err(SessionExit::Member),
            }
        }
    }
}

/// The first heartbeat after `now` on the schedule that starts at `first`.
fn next_beat(first: Instant, interval: Duration, now: Instant) -> Instant {
    let Some(since) = now.checked_duration_since(first) else {
        return first;
    };
    let past = since.as_nanos().checked_div(interval.as_nanos());
    let past = u32::try_from(past.unwrap_or_default()).unwrap_or_default();
    first + interval * past + interval
}

fn end_of(goodbye: &v1::Goodbye) -> SessionExit {
    match session_end(goodbye.end) {
        Some(end) if end.is_final() => SessionExit::Dismissal,
        Some(SessionEnd::Unavailable) => SessionExit::Member,
        Some(_) | None => SessionExit::Session,
    }
}
