//! Multiplexes many agent sessions over one gRPC stream (`Agents/Rack`). Messages are tagged, and
//! concurrent ones share a frame.
//!
//! *Guarantees:* each session behaves as in `agent_service.rs` and can close independently. All
//! close with the stream, which ends after a lease of silence or when the member redirects its
//! agents. *Caveats:* the sessions share one flow-control window, so a full inbox blocks the
//! others.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Weak;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::{MAX_MULTIPLEXED_SESSIONS, v1};
use kelson_state::authz::{AccessScope, Requester};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::api::agents::agent_service::{Messages, open};
use crate::api::agents::attach::authorize_attach;
use crate::api::auth::access_control::AGENT;
use crate::api::auth::revocation;
use crate::handle::kernel::Kernel;
use crate::sessions::{CloseReason, Session};

/// Maximum started sessions whose output is not being sent yet.
const MAX_PENDING_SESSIONS: usize = 64;

/// Tagged messages to the agents.
pub(crate) type TaggedStream = BoxStream<'static, Result<v1::RackDown, Status>>;

/// Serves a stream.
pub(crate) fn serve(
    kernel: Kernel,
    who: Requester,
    inbound: Streaming<v1::RackUp>,
) -> TaggedStream {
    let (started, all) = mpsc::channel(MAX_PENDING_SESSIONS);
    let lease = kernel.config().lease;
    // It ends with the stream.
    tokio::spawn(async move {
        let multiplexer = Multiplexer {
            kernel,
            who,
            sessions: HashMap::new(),
            opening: JoinSet::new(),
            last_tag: 0,
        };
        if let Err(status) = multiplexer.read(inbound, &started).await {
            // The receiver may be gone.
            let _ = started
                .send_timeout(stream::iter([Err(status)]).boxed(), lease)
                .await;
        }
    });
    let all = ReceiverStream::new(all);
    all.flatten_unordered(MAX_MULTIPLEXED_SESSIONS + 1).boxed()
}

/// Closes a session when dropped. The reference is weak, because the goodbye is sent only once the
/// session is released.
#[derive(Default)]
struct SessionGuard(Weak<Session>);

impl Drop for SessionGuard {
    fn drop(&mut self) {
        if let Some(session) = self.0.upgrade() {
            session.close(CloseReason::silent(
                "its rack closed the session or disconnected",
            ));
        }
    }
}

struct Multiplexer {
    kernel: Kernel,
    who: Requester,
    /// Sessions by tag, from Attach until they close.
    sessions: HashMap<u64, SessionGuard>,
    /// Attaches run as separate tasks, so that an attach permit is never held up by a slow reader.
    opening: JoinSet<(u64, SessionGuard, Messages)>,
    /// The tag of the last Attach.
    last_tag: u64,
}

impl Multiplexer {
    async fn read(
        mut self,
        mut inbound: Streaming<v1::RackUp>,
        started: &mpsc::Sender<TaggedStream>,
    ) -> Result<(), Status> {
        let lease = self.kernel.config().lease;
        let mut redirected = self.kernel.sessions().watch_redirects();
        let mut redirected = pin!(redirected.changed());
        let mut unread = pin!(started.closed());
        loop {
            tokio::select! {
                biased;
                // The sessions still send their goodbyes.
                _ = &mut redirected => return Ok(()),
                () = &mut unread => return Ok(()),
                Some(opened) = self.opening.join_next() => {
                    let opened = opened.map_err(|error| Status::internal(error.to_string()));
                    let (tag, guard, messages) = opened?;
                    let Some(slot) = self.sessions.get_mut(&tag) else { continue };
                    *slot = guard;
                    let tagged = messages.map_ok(move |it| v1::RackDown { tag, message: Some(it) });
                    if started.send_timeout(tagged.boxed(), lease).await.is_err() {
                        return Ok(());
                    }
                }
                up = timeout(lease, inbound.message()) => match up {
                    Ok(up) => {
                        let Some(up) = up? else { return Ok(()) };
                        self.handle(up).await?;
                    }
                    // An agent sends nothing while it waits to attach.
                    Err(_) if !self.opening.is_empty() => {}
                    Err(_) => return Err(Status::deadline_exceeded("the lease expired without a heartbeat")),
                },
            }
        }
    }

    async fn handle(&mut self, v1::RackUp { tag, message }: v1::RackUp) -> Result<(), Status> {
        match message.map(|it| it.message) {
            None => drop(self.sessions.remove(&tag)),
            Some(Some(Up::Attach(attach))) => self.attach(tag, attach)?,
            Some(up) => {
                if let Some(session) = self.sessions.get(&tag).and_then(|it| it.0.upgrade()) {
                    self.kernel.sessions().handle(&session, up).await;
                }
            }
        }
        Ok(())
    }

    fn attach(&mut self, tag: u64, attach: v1::Attach) -> Result<(), Status> {
        if tag <= self.last_tag {
            let why = "each Attach must have a greater tag than the previous one";
            return Err(Status::invalid_argument(why));
        }
        if self.sessions.len().max(self.opening.len()) >= MAX_MULTIPLEXED_SESSIONS {
            let why = format!("a stream is limited to {MAX_MULTIPLEXED_SESSIONS} sessions");
            return Err(Status::resource_exhausted(why));
        }
        // Reauthorize here: a client that never reads the response would not be cut off by its
        // revocation.
        let allowed = self.kernel.allow(&self.who, AGENT, &AccessScope::Unscoped);
        allowed.map_err(|refusal| revocation::grpc_status(&refusal))?;
        authorize_attach(&self.kernel, &self.who, &attach, "/kelson.v1.Agents/Rack")?;
        self.last_tag = tag;
        self.sessions.insert(tag, SessionGuard::default());
        let kernel = self.kernel.clone();
        self.opening.spawn(async move {
            let (session, messages) = open(kernel, attach).await;
            (tag, SessionGuard(session), messages)
        });
        Ok(())
    }
}
