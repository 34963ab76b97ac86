//! Runs the session with the kernel: attaches, exchanges messages and heartbeats, and reconnects.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_backoff::Backoff;
use kelson_model::agent::AgentDescription;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::quantity::Millis;
use kelson_model::session::SessionEnd;
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::{self, AgentMessage, agent_message, kernel_message};
use kelson_trust::{Address, Addresses, Dialer, TrustDirectory};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::backoff::retry_backoff;
use super::channel::{MemberConnection, channel, connect_to_member};
use super::logs;
use super::orders::OrderReader;
use super::requests::Requests;
use crate::clock;
use crate::config::AgentError;
use crate::departure::Departure;
use crate::identity::{Identity, enter_epoch};
use crate::layout::Layout;
use crate::lease::{Heartbeats, LeaseWriter};
use crate::log_retention::RetainedLogs;
use crate::proxy::Link;
use crate::supervisor::SupervisorEvent;

/// The length of the queue of outgoing messages.
const MESSAGE_QUEUE_LENGTH: usize = 256;
/// The length of the queue of outgoing log chunks.
const LOG_QUEUE_LENGTH: usize = 4;
/// The timeout for the kernel's reply to an Attach.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new process waits for any kernel before it suggests checking `--kernel`.
const NO_KERNEL_WARNING_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of concurrent log requests.
const MAX_LOG_REQUESTS: usize = 64;
/// Maximum number of chunks in flight per log request.
const MAX_WINDOW: usize = 1024;
/// The lower bound on the lease duration that the kernel sends.
const MIN_LEASE_MS: u64 = 300;

/// The state shared by successive sessions.
#[derive(Debug)]
pub(crate) struct SessionContext {
    pub(crate) dialer: Dialer,
    /// The addresses that it was started with.
    pub(crate) configured_addresses: Addresses,
    pub(crate) identity: Identity,
    pub(crate) root: PathBuf,
    pub(crate) description: AgentDescription,
    pub(crate) layout: Layout,
    pub(crate) retained_logs: Arc<RetainedLogs>,
    pub(crate) images: kelson_images::Store,
    pub(crate) disk_usages: crate::pressure::DiskUsages,
    pub(crate) supervisor: mpsc::Sender<SupervisorEvent>,
    /// The agent's ID, once it is assigned and saved durably.
    pub(crate) registered: watch::Sender<Option<AgentId>>,
    pub(crate) lease: LeaseWriter,
    pub(crate) progress: AssignmentProgress,
    /// Publishes each change to the cluster's CAs.
    pub(crate) ca_updates: watch::Sender<Index>,
    /// Publishes whether the agent should upgrade its binary.
    pub(crate) upgrade_requested: watch::Sender<bool>,
    /// The current session, for the relay to the proxy.
    pub(crate) link: watch::Sender<Option<Link>>,
    pub(crate) departure: Departure,
}

/// How far this process has received its assignments, from any member.
#[derive(Debug, Default)]
pub(crate) struct AssignmentProgress {
    /// The number of sessions so far.
    sessions: u64,
    /// All assignments up to this log index were received.
    complete: u64,
    /// The log index of the full list in progress.
    listing: u64,
}

/// A move to another member, complete once that member has renewed the lease.
#[derive(Debug)]
struct SessionMove {
    address: Address,
    /// The deadline. The rest of the lease is reserved for moving back.
    until: tokio::time::Instant,
}

/// A session whose Attach was answered.
struct EstablishedSession {
    /// Holds the connection.
    channel: Channel,
    attached: v1::Attached,
    stream: Streaming<v1::KernelMessage>,
    out: mpsc::Sender<AgentMessage>,
    output: mpsc::Sender<AgentMessage>,
    requests: Requests,
    /// Whether the Attach announced the agent's shutdown.
    is_departing: bool,
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("{0}")]
    Status(String),
    #[error("{0}; if this kernel belongs to a multi-node cluster, run `kelson agent join`")]
    TlsMismatch(String),
    #[error("the stream has ended")]
    Ended,
    #[error("no response to the Attach request within {0:?}")]
    AttachTimeout(Duration),
    #[error("the kernel stopped renewing the lease")]
    LeaseNotRenewed,
    #[error("attaching again to announce the shutdown")]
    Departing,
    #[error("moving to {}, which has fewer agents", .0.address)]
    Moving(SessionMove, Channel),
    #[error(
        "this kernel member is behind: it is at index {index}, and the agent has assignments up \
         to {known}"
    )]
    Behind { index: u64, known: u64 },
    #[error("protocol error: the kernel's first message was not Attached")]
    Protocol,
    #[error("the kernel identifies this agent as agt_{given}, but it is agt_{own}")]
    IdMismatch { own: u64, given: u64 },
    #[error("{message}")]
    Goodbye {
        end: Option<SessionEnd>,
        message: String,
    },
    #[error(transparent)]
    Fatal(AgentError),
}

impl From<tonic::Status> for SessionError {
    fn from(status: tonic::Status) -> Self {
        Self::Status(format!("{}: {}", status.code(), status.message()))
    }
}

impl SessionError {
    /// Classifies a failed Attach. An internal error over plaintext suggests that the kernel
    /// expects TLS.
    fn from_attach_failure(status: tonic::Status, is_secure: bool) -> Self {
        let is_tls_mismatch = !is_secure && status.code() == tonic::Code::Internal;
        match Self::from(status) {
            Self::Status(why) if is_tls_mismatch => Self::TlsMismatch(why),
            error => error,
        }
    }
}

impl From<v1::Goodbye> for SessionError {
    fn from(goodbye: v1::Goodbye) -> Self {
        Self::Goodbye {
            end: kelson_proto::session_end(goodbye.end),
            message: goodbye.message,
        }
    }
}

/// Maintains a session indefinitely.
///
/// *Guarantees*: everything unacknowledged is resent after each Attach. If a member stops renewing
/// the lease because it hangs or is partitioned, the agent fails over before the lease expires.
/// Assignments from a member that lags behind an earlier one are rejected. When redirected, the
/// agent leaves only once it is connected to the new member, and returns unless that member renews
/// the lease within its first half.
///
/// # Errors
/// The kernel rejects this process permanently, or the identity cannot be saved.
pub(crate) async fn run_connection(mut context: SessionContext) -> AgentError {
    let mut backoff = retry_backoff();
    let (begun, mut has_warned) = (Instant::now(), false);
    let mut next = None;
    loop {
        let (mut moving, transport) = next.take().unzip();
        let error = context.session(&mut backoff, transport, &mut moving).await;
        context.link.send_replace(None);
        let _ = context.supervisor.send(SupervisorEvent::SessionDown).await;
        if context.departure.is_final() {
            return std::future::pending().await;
        }
        match error {
            SessionError::Fatal(error) => return error,
            SessionError::Departing => {}
            SessionError::Goodbye {
                end: Some(end),
                message,
            } if end.is_final() => return AgentError::Rejected { end, message },
            SessionError::Moving(to, transport) => next = Some((to, transport)),
            error if moving.is_some() => {
                tracing::info!(%error, "the move failed; reconnecting to the previous kernel member")
            }
            error => {
                context.dialer.skip_preferred();
                let pause = backoff.next_delay();
                tracing::info!(%error, pause_ms = u64::try_from(pause.as_millis()).unwrap_or(0), "no session with the kernel");
                let is_new = context.registered.borrow().is_none();
                if is_new && !has_warned && begun.elapsed() > NO_KERNEL_WARNING_DELAY {
                    has_warned = true;
                    let kernel = context.dialer.addresses();
                    tracing::warn!(%kernel, "no kernel has answered yet; check --kernel");
                }
                tokio::time::sleep(pause).await;
            }
        }
    }
}

fn message(message: agent_message::Message) -> AgentMessage {
    AgentMessage {
        message: Some(message),
    }
}

impl SessionContext {
    async fn session(
        &mut self,
        backoff: &mut Backoff,
        transport: Option<Channel>,
        moving: &mut Option<SessionMove>,
    ) -> SessionError {
        let timeout = moving.as_ref().map_or(ATTACH_TIMEOUT, |to| {
            to.until.duration_since(tokio::time::Instant::now())
        });
        // Use a new connection, so that the next session can start with another member.
        let transport = transport.unwrap_or_else(|| channel(&self.dialer));
        let ended = match self.attach(transport, timeout).await {
            Ok(begun) => self.run_session(begun, backoff, moving).await,
            Err(error) => Err(error),
        };
        ended.err().unwrap_or(SessionError::Ended)
    }

    async fn attach(
        &mut self,
        transport: Channel,
        timeout: Duration,
    ) -> Result<EstablishedSession, SessionError> {
        self.progress.sessions += 1;
        let mut client = AgentsClient::new(transport.clone())
            .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
            .max_encoding_message_size(kelson_proto::MAX_MESSAGE);
        let (out, outgoing) = mpsc::channel(MESSAGE_QUEUE_LENGTH);
        // Logs have their own queue, so that they do not delay statuses and heartbeats.
        let (output, outgoing_output) = mpsc::channel(LOG_QUEUE_LENGTH);
        let (requests, frames) = Requests::new(
            self.layout.clone(),
            self.images.clone(),
            self.disk_usages.clone(),
            self.supervisor.clone(),
        );
        let frames = frames.map(agent_message::Message::Stream).map(message);
        let bulk = ReceiverStream::new(outgoing_output).merge(frames);
        let outgoing = ReceiverStream::new(outgoing).merge(bulk);
        let is_departing = self.departure.announce_in(&mut self.description);
        let attach = v1::Attach {
            reads_kin: true,
            serves_streams: true,
            agent: self.identity.agent,
            incarnation: self.identity.incarnation,
            description: Some(v1::AgentDescription::from(&self.description)),
            token: self.identity.token.clone(),
            cluster: self.identity.cluster.clone().unwrap_or_default(),
            session: self.progress.sessions,
            index: self.progress.complete,
        };
        let _ = out
            .send(message(agent_message::Message::Attach(attach)))
            .await;
        let is_secure = self.dialer.is_secure();
        let begin = async {
            let answer = client.session(outgoing).await;
            let mut stream = answer
                .map_err(|status| SessionError::from_attach_failure(status, is_secure))?
                .into_inner();
            let first = stream.message().await?;
            Ok::<_, SessionError>((stream, first))
        };
        let (stream, first) = tokio::time::timeout(timeout, begin)
            .await
            .map_err(|_| SessionError::AttachTimeout(timeout))??;
        let attached = match first.and_then(|first| first.message) {
            Some(kernel_message::Message::Attached(attached)) => attached,
            Some(kernel_message::Message::Goodbye(goodbye)) => {
                return Err(self.handle_goodbye(goodbye));
            }
            Some(_) => return Err(SessionError::Protocol),
            None => return Err(SessionError::Ended),
        };
        Ok(EstablishedSession {
            channel: transport,
            attached,
            stream,
            out,
            output,
            requests,
            is_departing,
        })
    }

    async fn run_session(
        &mut self,
        begun: EstablishedSession,
        backoff: &mut Backoff,
        moving: &mut Option<SessionMove>,
    ) -> Result<(), SessionError> {
        let EstablishedSession {
            channel,
            attached,
            mut stream,
            out,
            output,
            mut requests,
            is_departing,
        } = begun;
        self.check_epoch().await?;
        self.save_id(attached.agent, &attached.cluster)?;
        self.update_members(&attached.members, &self.configured_addresses);
        backoff.reset();
        tracing::info!(agent = %AgentId(attached.agent), cluster = attached.cluster, "attached");
        let _ = self
            .supervisor
            .send(SupervisorEvent::SessionUp(out.clone()))
            .await;
        self.link.send_replace(Some(Link {
            agent: attached.agent,
            config_version: attached.config_version.clone(),
            channel,
            out: out.clone(),
        }));
        let departure = self.departure.clone();
        if is_departing {
            departure.mark_announced();
        }

        let lease = Millis(attached.lease_ms.max(MIN_LEASE_MS));
        let begun = clock::now();
        let mut beats = Heartbeats::new(lease, begun);
        let mut heartbeat = tokio::time::interval(Duration::from_millis(beats.interval().0));
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut readers = LogStreams::default();
        let mut orders = OrderReader::default();
        let mut connecting = JoinSet::new();
        let until = moving.as_ref().map(|to| to.until);
        let until = until.unwrap_or_else(tokio::time::Instant::now);
        loop {
            let failover = Duration::from_millis(beats.until_failover(clock::now()).0);
            tokio::select! {
                () = tokio::time::sleep(failover) => return Err(SessionError::LeaseNotRenewed),
                () = departure.requested(), if !is_departing => return Err(SessionError::Departing),
                () = tokio::time::sleep_until(until), if moving.is_some() => {
                    return Err(SessionError::LeaseNotRenewed);
                }
                received = stream.message() => match received?.map(|one| one.message) {
                    Some(Some(kernel_message::Message::Renewed(renewed))) => {
                        if let Some(end) = beats.acknowledge(renewed.number) {
                            self.lease.renew(begun, end);
                            if let Some(to) = moving.take() {
                                self.dialer.prefer(&to.address);
                            }
                        }
                        self.update_members(&renewed.members, &self.configured_addresses);
                        if let Some(to) = renewed.elsewhere.filter(|_| connecting.is_empty()) {
                            connecting.spawn(connect_to_member(self.dialer.clone(), to.address));
                        }
                        self.upgrade_requested.send_replace(renewed.replace);
                        self.ca_updates.send_if_modified(|known| {
                            let reported = Index(renewed.authorities);
                            let is_new = reported > *known;
                            *known = reported.max(*known);
                            is_new
                        });
                    }
                    Some(Some(kernel_message::Message::Stream(frame))) => requests.receive(frame),
                    Some(Some(received)) => self.handle_message(received, &output, &mut readers, &mut orders).await?,
                    // An unknown message from a newer kernel.
                    Some(None) => {}
                    None => return Ok(()),
                },
                _ = heartbeat.tick() => {
                    let heartbeat = v1::Heartbeat { number: beats.send(clock::now()) };
                    // If the queue is full, the next heartbeat may get through.
                    let _ = out.try_send(message(agent_message::Message::Heartbeat(heartbeat)));
                }
                Some(reached) = connecting.join_next() => {
                    if let Ok(Some(MemberConnection { address, channel })) = reached
                        && let Some(spare) = beats.migration_budget(clock::now())
                    {
                        let until = tokio::time::Instant::now() + Duration::from_millis(spare.0);
                        return Err(SessionError::Moving(SessionMove { address, until }, channel));
                    }
                }
                Some(_) = readers.work.join_next(), if !readers.work.is_empty() => readers.remove_finished(),
            }
        }
    }

    /// Stores a new recovery epoch and ends the agent, before it takes any order of that epoch.
    async fn check_epoch(&mut self) -> Result<(), SessionError> {
        let (epoch, root) = (self.dialer.epoch(), self.root.clone());
        if epoch == 0
            || TrustDirectory::new(&root)
                .epoch()
                .is_ok_and(|stored| stored >= epoch)
        {
            return Ok(());
        }
        let entered = tokio::task::spawn_blocking(move || enter_epoch(&root, epoch)).await;
        Err(match entered {
            Ok(Ok(())) => SessionError::Fatal(AgentError::NewEpoch(epoch)),
            Ok(Err(error)) => SessionError::Status(format!("cannot store the epoch: {error}")),
            Err(error) => SessionError::Status(error.to_string()),
        })
    }

    /// Only adds addresses, because a member that closes a session may have an outdated list.
    fn handle_goodbye(&self, goodbye: v1::Goodbye) -> SessionError {
        self.update_members(&goodbye.members, &self.dialer.addresses());
        goodbye.into()
    }

    /// Updates the members' addresses, unless the list is empty. If saving fails, a later session
    /// sends them again.
    fn update_members(&self, members: &[String], kept: &Addresses) {
        let Ok(reported) = Addresses::new(members) else {
            return;
        };
        let name = AgentId(self.identity.agent).to_string();
        let now = reported.for_name(&name).and(kept);
        if now == self.dialer.addresses() {
            return;
        }
        tracing::info!(members = %now, "the members' addresses have changed");
        if self.dialer.is_secure()
            && let Err(error) = TrustDirectory::new(&self.root).save_addresses(&now)
        {
            tracing::warn!(%error, "cannot save the members' addresses");
        }
        self.dialer.replace_addresses(now);
    }

    fn save_id(&mut self, given: u64, cluster: &str) -> Result<(), SessionError> {
        let own = self.identity.agent;
        if own != 0 && own != given {
            return Err(SessionError::IdMismatch { own, given });
        }
        self.identity
            .record_registration(&self.root, given, cluster)
            .map_err(SessionError::Fatal)?;
        self.registered.send_replace(Some(AgentId(given)));
        Ok(())
    }

    async fn handle_message(
        &mut self,
        received: kernel_message::Message,
        output: &mpsc::Sender<AgentMessage>,
        readers: &mut LogStreams,
        orders: &mut OrderReader,
    ) -> Result<(), SessionError> {
        let (mut complete, mut reported) = (0, Vec::new());
        let notice = match received {
            kernel_message::Message::Attached(_)
            | kernel_message::Message::Renewed(_)
            | kernel_message::Message::Stream(_) => {
                return Err(SessionError::Protocol);
            }
            kernel_message::Message::Goodbye(goodbye) => {
                return Err(self.handle_goodbye(goodbye));
            }
            kernel_message::Message::Log(request) => {
                readers.request(&self.layout, &self.retained_logs, request, output);
                return Ok(());
            }
            kernel_message::Message::Window(window) => {
                readers.add_credit(&window);
                return Ok(());
            }
            kernel_message::Message::ListBegin(begin) => {
                let (index, known) = (begin.index, self.progress.complete);
                if index < known {
                    // A stale list would stop new tasks and start terminated ones.
                    return Err(SessionError::Behind { index, known });
                }
                self.progress.listing = index;
                orders.begin_list();
                return Ok(());
            }
            kernel_message::Message::Assignments(mut assignments) => {
                complete = assignments.complete;
                reported.append(&mut assignments.told);
                SupervisorEvent::Orders(orders.read(assignments))
            }
            kernel_message::Message::ListEnd(_) => {
                complete = self.progress.listing;
                SupervisorEvent::Orders(orders.end_list())
            }
            kernel_message::Message::DeleteVolumes(deletion) => {
                let labels = deletion.volumes.into_iter().map(VolumeLabel::try_from);
                // A volume whose label cannot be decoded is not deleted.
                SupervisorEvent::DeleteVolumes(labels.filter_map(Result::ok).collect())
            }
            kernel_message::Message::Acks(acks) => SupervisorEvent::Acks(
                acks.acks
                    .iter()
                    .map(|ack| (TaskId(ack.task), ack.sequence))
                    .collect(),
            ),
            kernel_message::Message::WordAcks(acks) => SupervisorEvent::MessageAcks(acks),
        };
        let taken = self.supervisor.send(notice).await;
        taken.map_err(|_| SessionError::Ended)?;
        if !reported.is_empty() {
            let taken = self
                .supervisor
                .send(SupervisorEvent::SchedulerMessages(reported))
                .await;
            taken.map_err(|_| SessionError::Ended)?;
        }
        self.progress.complete = self.progress.complete.max(complete);
        Ok(())
    }
}

/// The active log requests, all of which end with the session.
#[derive(Debug, Default)]
struct LogStreams {
    work: JoinSet<()>,
    by_request: BTreeMap<u64, LogStream>,
}

#[derive(Debug)]
struct LogStream {
    work: AbortHandle,
    /// How many chunks it may still send.
    window: Arc<Semaphore>,
}

impl LogStreams {
    fn request(
        &mut self,
        layout: &Layout,
        retained: &Arc<RetainedLogs>,
        request: v1::LogRequest,
        out: &mpsc::Sender<AgentMessage>,
    ) {
        if request.cancel {
            if let Some(reader) = self.by_request.remove(&request.request) {
                reader.work.abort();
            }
            return;
        }
        self.remove_finished();
        if self.by_request.len() >= MAX_LOG_REQUESTS {
            let refused = v1::LogChunk {
                request: request.request,
                end: true,
                message: format!(
                    "this agent has reached its limit of {MAX_LOG_REQUESTS} concurrent log \
                     requests"
                ),
                fault: v1::LogFault::Unreadable.into(),
                ..v1::LogChunk::default()
            };
            let _ = out.try_send(message(agent_message::Message::Log(refused)));
            return;
        }
        let id = request.request;
        let chunks = usize::try_from(request.window).unwrap_or(0);
        let window = Arc::new(Semaphore::new(chunks.min(MAX_WINDOW)));
        let chunks = logs::ChunkSender::new(id, out.clone(), Arc::clone(&window));
        let work = self.work.spawn(logs::serve(
            layout.clone(),
            Arc::clone(retained),
            request,
            chunks,
        ));
        self.by_request.insert(id, LogStream { work, window });
    }

    /// Extends a request's window by the chunks that the client has consumed.
    fn add_credit(&self, window: &v1::LogWindow) {
        if let Some(reader) = self.by_request.get(&window.request) {
            let chunks = usize::try_from(window.chunks).unwrap_or(0);
            let capacity = MAX_WINDOW.saturating_sub(reader.window.available_permits());
            reader.window.add_permits(chunks.min(capacity));
        }
    }

    fn remove_finished(&mut self) {
        self.by_request
            .retain(|_, reader| !reader.work.is_finished());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plaintext_attach_to_a_tls_kernel_suggests_joining() {
        let message = |is_secure| {
            let status = tonic::Status::internal("h2 protocol error: http2 error");
            SessionError::from_attach_failure(status, is_secure).to_string()
        };
        assert!(message(false).contains("`kelson agent join`"));
        assert!(!message(true).contains("join"));
    }
}
