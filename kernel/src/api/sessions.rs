//! The service that agents attach to: one stream each, assignments down, status updates up.
//!
//! *Flow:* an agent attaches, is told what it has to know of its assignments, then each change; its
//! updates are recorded and acknowledged. *Guarantees:* an agent has one session, the newest; a
//! session that is over says so and why; an acknowledged update is in the log. *Assumes:* agents
//! send something at least once a lease. Heartbeats are answered by `attendance/tell.rs`.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FusedFuture, FutureExt, OptionFuture};
use futures_util::{Stream, StreamExt, stream};
use kelson_kernel_core::access::Who;
use kelson_kernel_core::command::{
    Command, OfAgent, RecordAgentDrift, RecordStatuses, RecordStrangers, RecordVolumes,
    SetAgentState,
};
use kelson_kernel_core::record::MOST_STRANGERS;
use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::session::SessionEnd;
use kelson_model::task::{MAX_TAKEN_PORTS, TaskStatus};
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::kernel_message::Message as Down;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::{Instrument, debug, info, info_span};

use crate::api::access::deny;
use crate::api::attach::{Attached, Speaker, attach_agent, carry_out};
use crate::api::words::record_words;
use crate::kernel::Kernel;
use crate::sessions::{self, Ending, Session, run_writer, say};

/// Acknowledgements and questions that may wait for a slow agent.
const CONTROL: usize = 256;
/// Pages of assignments that may.
const BULK: usize = 4;
/// Messages of an agent that may wait for the log; of more nothing is read.
const WAITING: usize = 8;
/// Bytes of the updates of one entry, about half of what an entry takes.
const BATCH_BYTES: usize = 120 << 10;
/// Most bytes that all numbers of an update beside its ports take.
const NUMBER_BYTES: usize = 100;
/// Most bytes that a port takes in an entry.
const PORT_BYTES: usize = 3;
/// How long an agent waits before it tells once more what had no room.
const AGAIN: Duration = Duration::from_secs(1);
/// Most characters of a sentence, and of a value that differs, of an agent.
const MOST_CHARACTERS: usize = 1000;

/// Says to the sessions what has changed for their agents, for ever; returns when the log has
/// stopped.
pub async fn run_dispatch(kernel: Kernel) {
    let heart = kernel.hearts().start("dispatch");
    sessions::run_dispatch(kernel.sessions(), kernel.watch(), &heart).await;
}

/// The gRPC service that agents attach to.
pub(crate) struct AgentService {
    kernel: Kernel,
}

impl AgentService {
    pub(crate) fn new(kernel: Kernel) -> Self {
        Self { kernel }
    }
}

type Messages = Pin<Box<dyn Stream<Item = Result<v1::KernelMessage, Status>> + Send>>;

#[tonic::async_trait]
impl v1::agents_server::Agents for AgentService {
    type SessionStream = Messages;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Messages>, Status> {
        let who = request.extensions().get::<Who>().cloned();
        let who = who.unwrap_or(Who::Stranger(None));
        let speaker = Speaker::of(&who)?;
        let mut inbound = request.into_inner();
        let kernel = self.kernel.clone();
        let first = timeout(kernel.config().lease, inbound.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("an agent attaches first"))??;
        let Some(Up::Attach(attach)) = first.and_then(|first| first.message) else {
            return Err(Status::invalid_argument(
                "the first message of a session is Attach",
            ));
        };
        let may = speaker.check(&kernel.state(), AgentId(attach.agent));
        may.map_err(|why| deny(&kernel, &who, "/kelson.v1.Agents/Session", why))?;
        let incarnation = attach.incarnation;
        let attached = match attach_agent(&kernel, attach).await {
            Ok(attached) => attached,
            Err(ending) => {
                info!(end = ?ending.end, message = ending.message, "an agent was not attached");
                let goodbye = stream::iter([Ok(say(ending.goodbye()))]);
                return Ok(Response::new(Box::pin(goodbye)));
            }
        };
        let Attached {
            agent,
            id,
            told,
            reads_kin,
            short,
        } = attached;
        let (control, controls) = mpsc::channel(CONTROL);
        let (bulk, pages) = mpsc::channel(BULK);
        let session = Session::new(agent, incarnation, id, short, control.clone());
        let session = Arc::new(session);
        kernel.sessions().begin(&session);
        // What the log said before it began, nobody has told it.
        let state = kernel.state();
        session.outgrow(state.cluster_version);
        if let Some(agent) = state.agents.get(&agent) {
            session.judge(agent);
        }
        debug!(%agent, ?id, "a session begins");
        let lease_ms = u64::try_from(kernel.config().lease.as_millis()).unwrap_or(u64::MAX);
        let greeting = Down::Attached(v1::Attached {
            agent: agent.0,
            lease_ms,
            cluster: kernel.state().cluster.clone(),
            members: kernel.addresses(),
        });
        // The stream must not keep the session: it ends when nobody has anything to send any more.
        let ending = session.endings();
        let templates = kernel.sessions().templates(kernel.blobs());
        let view = kernel.watch();
        let writer = run_writer(
            Arc::clone(&session),
            view,
            templates,
            bulk,
            (told, reads_kin),
        );
        // Both end with the session, which ends with the connection at the latest.
        let work = async move {
            let reader = Reader {
                kernel,
                session,
                control,
            };
            tokio::join!(reader.run(inbound), writer);
        };
        tokio::spawn(work.instrument(info_span!("session", %agent)));
        let last = stream::once(async move { ending.borrow().clone() })
            .filter_map(|ending| async move { Some(Ok(say(ending?.goodbye()))) });
        let first = stream::iter([Ok(say(greeting))]);
        // What only a newer kernel says is to this agent a message of nothing.
        #[cfg(feature = "faults")]
        let first = first.chain(stream::iter([Ok(v1::KernelMessage::default())]));
        let messages = first
            .chain(stream::select(
                ReceiverStream::new(controls),
                ReceiverStream::new(pages),
            ))
            .chain(last);
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Takes what an agent says.
struct Reader {
    kernel: Kernel,
    session: Arc<Session>,
    control: mpsc::Sender<Result<v1::KernelMessage, Status>>,
}

impl Reader {
    async fn run(self, inbound: Streaming<v1::AgentMessage>) {
        let ending = tokio::select! {
            ending = self.read(inbound) => ending,
            () = self.session.ended() => self.session.ending(),
            () = self.control.closed() => Some(gone("nobody reads the session any more")),
        };
        // The first reason stays.
        self.session
            .cut(ending.unwrap_or_else(|| gone("it is over")));
        self.kernel.sessions().end(&self.session);
        let ending = self.session.ending();
        debug!(
            end = ?ending.as_ref().map(|ending| ending.end),
            reason = ending.map(|ending| ending.message),
            "a session is over"
        );
    }

    /// Takes what comes. What needs an entry is carried out one after the other, and heartbeats do
    /// not wait for it.
    async fn read(&self, mut inbound: Streaming<v1::AgentMessage>) -> Option<Ending> {
        let lease = self.kernel.config().lease;
        let mut waiting = VecDeque::new();
        let mut recording = OptionFuture::default();
        loop {
            if recording.is_terminated()
                && let Some(next) = waiting.pop_front()
            {
                recording = OptionFuture::from(Some(Box::pin(self.carry(next)).fuse()));
            }
            let up = tokio::select! {
                Some(done) = &mut recording, if !recording.is_terminated() => match done {
                    Ok(()) => continue,
                    Err(ending) => return Some(ending),
                },
                up = timeout(lease, inbound.message()), if waiting.len() < WAITING => up,
            };
            let up = match up {
                Ok(Ok(Some(up))) => up,
                Ok(Ok(None)) => return Some(gone("the agent has closed the connection")),
                Ok(Err(error)) => return Some(gone(&format!("the connection is gone: {error}"))),
                Err(_) => return Some(gone("nothing was heard of the agent for a lease")),
            };
            match up.message {
                None => {}
                Some(Up::Heartbeat(beat)) => {
                    self.kernel.sessions().hear(&self.session, beat.number);
                }
                Some(Up::Log(chunk)) => {
                    let outputs = &self.kernel.sessions().outputs;
                    outputs.take(self.session.agent, chunk);
                }
                Some(other) => waiting.push_back(other),
            }
        }
    }

    /// Carries out one thing that it says.
    async fn carry(&self, up: Up) -> Result<(), Ending> {
        match up {
            Up::Heartbeat(_) | Up::Log(_) => Ok(()),
            Up::Attach(_) => Err(Ending::new(
                SessionEnd::Misspoken,
                "a session attaches once",
            )),
            Up::Statuses(updates) => self.record(updates).await,
            Up::Drift(drift) => self.record_drift(drift).await,
            Up::Strangers(strangers) => self.record_strangers(strangers).await,
            Up::Volumes(volumes) => self.record_volumes(volumes).await,
            Up::Words(words) => self.record_words(words).await,
            Up::Leaving(_) => {
                let leaving = SetAgentState {
                    agent: self.session.agent,
                    incarnation: self.session.incarnation,
                    session: Some(self.session.id.since),
                    state: AgentState::Unreachable,
                    is_leaving: true,
                };
                self.carry_out(OfAgent::State(leaving)).await
            }
        }
    }

    async fn record(&self, updates: v1::StatusUpdates) -> Result<(), Ending> {
        let statuses: Result<Vec<TaskStatus>, _> = updates
            .statuses
            .into_iter()
            .map(TaskStatus::try_from)
            .collect();
        let statuses =
            statuses.map_err(|error| Ending::new(SessionEnd::Misspoken, error.to_string()))?;
        for batch in into_batches(statuses) {
            let acks = batch
                .iter()
                .map(|status| v1::StatusAck {
                    task: status.task.0,
                    sequence: status.sequence,
                })
                .collect();
            let command = RecordStatuses {
                agent: self.session.agent,
                incarnation: self.session.incarnation,
                statuses: batch,
            }
            .known_since(self.kernel.state().cluster_version);
            self.carry_out(OfAgent::Statuses(command)).await?;
            let acks = say(Down::Acks(v1::StatusAcks { acks }));
            if self.control.send(Ok(acks)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn record_strangers(&self, strangers: v1::Strangers) -> Result<(), Ending> {
        let told = strangers.tasks.into_iter().take(MOST_STRANGERS);
        let tasks = told.map(|stranger| (TaskId(stranger.task), cut(stranger.name)));
        let command = RecordStrangers {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            tasks: tasks.collect(),
        };
        self.propose(Command::RecordStrangers(command)).await
    }

    /// Records what is other than it was known: mostly nothing.
    async fn record_volumes(&self, volumes: v1::Volumes) -> Result<(), Ending> {
        let held: Result<Vec<VolumeLabel>, _> = volumes
            .volumes
            .into_iter()
            .map(VolumeLabel::try_from)
            .collect();
        let held = held.map_err(|error| Ending::new(SessionEnd::Misspoken, error.to_string()))?;
        let Session {
            agent, incarnation, ..
        } = *self.session;
        let (mut found, mut missing) = self.kernel.state().volume_news(agent, held);
        while !found.is_empty() || !missing.is_empty() {
            let later = |len: usize| len.saturating_sub(RecordVolumes::MOST / 2);
            let command = RecordVolumes {
                agent,
                incarnation,
                found: found.split_off(later(found.len())),
                missing: missing.split_off(later(missing.len())),
            };
            self.propose(Command::RecordVolumes(command)).await?;
        }
        let state = self.kernel.state();
        let known = state.agents.get(&agent);
        if known.is_some_and(|known| known.is_awaited) {
            let all = RecordVolumes {
                agent,
                incarnation,
                found: Vec::new(),
                missing: Vec::new(),
            };
            self.propose(Command::RecordVolumes(all)).await?;
        }
        Ok(())
    }

    async fn propose(&self, command: Command) -> Result<(), Ending> {
        let recorded = self.kernel.propose(command).await;
        let unavailable = |error| Ending::new(SessionEnd::Unavailable, format!("{error}"));
        recorded.map(drop).map_err(unavailable)
    }

    async fn record_words(&self, words: v1::Words) -> Result<(), Ending> {
        let acks = record_words(&self.kernel, &self.session, words).await?;
        let (again, done): (Vec<_>, Vec<_>) = acks.into_iter().partition(|ack| ack.again);
        let told = |acks| Ok(say(Down::WordAcks(v1::WordAcks { acks })));
        if !done.is_empty() {
            // Where nobody takes it any more, the session is over.
            let _ = self.control.send(told(done)).await;
        }
        if !again.is_empty() {
            // It does not keep the session.
            let control = self.control.downgrade();
            tokio::spawn(async move {
                sleep(AGAIN).await;
                if let Some(control) = control.upgrade() {
                    let _ = control.send(told(again)).await;
                }
            });
        }
        Ok(())
    }

    async fn record_drift(&self, drift: v1::AgentDrift) -> Result<(), Ending> {
        let value = |text: String| {
            let text = cut(text);
            serde_json::from_str(&text).unwrap_or(Value::String(text))
        };
        self.carry_out(OfAgent::Drift(RecordAgentDrift {
            agent: self.session.agent,
            incarnation: self.session.incarnation,
            task: TaskId(drift.task),
            field: cut(drift.field),
            desired: value(drift.desired_json),
            live: value(drift.live_json),
            is_healed: drift.healed,
        }))
        .await
    }

    async fn carry_out(&self, command: OfAgent) -> Result<(), Ending> {
        carry_out(&self.kernel, command).await.map(drop)
    }
}

fn gone(message: &str) -> Ending {
    Ending::new(SessionEnd::Silent, message)
}

/// Cuts a text of an agent that is longer than anybody reads.
fn cut(text: String) -> String {
    match text.char_indices().nth(MOST_CHARACTERS) {
        Some((end, _)) => text.get(..end).unwrap_or_default().to_owned(),
        None => text,
    }
}

/// Cuts updates into batches that fit an entry.
fn into_batches(statuses: Vec<TaskStatus>) -> Vec<Vec<TaskStatus>> {
    let mut batches: Vec<Vec<TaskStatus>> = Vec::new();
    let mut bytes = 0;
    let mut statuses = statuses.into_iter();
    while let Some(mut status) = statuses.next() {
        status.message = cut(status.message);
        status.isolation = cut(status.isolation);
        if let Some(exit) = &mut status.exit {
            exit.reason = cut(std::mem::take(&mut exit.reason));
            exit.taken_ports.truncate(MAX_TAKEN_PORTS);
        }
        let exit = status.exit.as_ref().map_or(0, |exit| {
            exit.reason.len() + PORT_BYTES * exit.taken_ports.len()
        });
        let size = NUMBER_BYTES + status.message.len() + status.isolation.len() + exit;
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(status),
            Some(_) | None => {
                bytes = size;
                let most = BATCH_BYTES / NUMBER_BYTES;
                let mut batch = Vec::with_capacity(most.min(1 + statuses.len()));
                batch.push(status);
                batches.push(batch);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::codec::encode_entry;
    use kelson_kernel_core::Entry;
    use kelson_kernel_core::command::Command;
    use kelson_model::principal::Principal;
    use kelson_model::task::{CheckState, Exit, TaskState};
    use kelson_model::time::{ClusterTime, WallTime};

    #[test]
    fn updates_of_any_length_fit_their_entries() {
        let status = |task: u64| TaskStatus {
            task: TaskId(task),
            sequence: u64::MAX,
            state: TaskState::Failed,
            health: CheckState::Unhealthy,
            ready: false,
            pid: Some(u32::MAX),
            started_at: None,
            healthy_for: u64::MAX,
            exit: Some(Exit {
                reason: "ü".repeat(10_000),
                ..Exit::default()
            }),
            isolation: "x".repeat(10_000),
            message: "x".repeat(10_000),
        };
        let with_ports = |task: u64| TaskStatus {
            exit: Some(Exit {
                taken_ports: vec![u16::MAX; 2 * MAX_TAKEN_PORTS],
                ..Exit::default()
            }),
            isolation: String::new(),
            message: String::new(),
            ..status(task)
        };
        let long: Vec<TaskStatus> = (0..200).map(status).collect();
        let of_ports: Vec<TaskStatus> = (0..200).map(with_ports).collect();
        for statuses in [long, of_ports] {
            let mut next = 0;
            for batch in into_batches(statuses) {
                for status in &batch {
                    assert_eq!(status.task, TaskId(next));
                    let ports = status.exit.as_ref().unwrap().taken_ports.len();
                    assert!(ports <= MAX_TAKEN_PORTS);
                    next += 1;
                }
                let record = RecordStatuses {
                    agent: AgentId(u64::MAX),
                    incarnation: u64::MAX,
                    statuses: batch,
                };
                let entry = Entry {
                    principal: Principal::kernel(),
                    at: ClusterTime(u64::MAX),
                    wall: WallTime(u64::MAX),
                    term: u64::MAX,
                    client: None,
                    since: None,
                    asked: None,
                    command: Command::RecordStatuses(record),
                };
                let bytes = encode_entry(&entry, 0).unwrap().len();
                assert!(bytes <= BATCH_BYTES + 100, "{bytes}");
            }
            assert_eq!(next, 200);
        }
    }
}
