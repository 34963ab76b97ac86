//! Tracks each peer's channels, reachability and retry backoff.
//!
//! *Guarantees*: backoff grows to half a second and ends as soon as the peer makes contact. An
//! unresponsive connection is replaced. A peer that has moved is dialed at its announced address.
//! Each change is logged once. *Caveats*: votes ignore the backoff, since an election cannot wait.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_proto::v1;
use kelson_proto::v1::member_refusal::Reason;
use kelson_proto::v1::members_client::MembersClient;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::ClusterId;
use super::dialer::{Dialer, Lane};
use super::message::envelope;
use super::roster::Roster;
use kelson_kernel_runtime::wall_clock::ClockSample;

/// The initial backoff.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// How long a peer's clock sample is valid. A leader gets several per second.
const CLOCK_SAMPLE_TTL: Duration = Duration::from_secs(2);

/// A client of another member.
pub(crate) type Client = MembersClient<Channel>;

/// Why an RPC to a peer failed.
#[derive(Debug, Clone)]
pub(crate) enum RpcFailure {
    /// The peer is unreachable or in backoff.
    Unreachable(String),
    /// No answer came in time.
    Timeout,
    /// It answered with a refusal.
    Refused(Reason, String),
    /// Any other transport error.
    Broken(String),
}

impl fmt::Display for RpcFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(text) | Self::Refused(_, text) | Self::Broken(text) => {
                f.write_str(text)
            }
            Self::Timeout => f.write_str("it did not answer in time"),
        }
    }
}

impl From<Status> for RpcFailure {
    fn from(status: Status) -> Self {
        let text = describe(&status);
        match status.code() {
            Code::FailedPrecondition => {
                let reason = v1::MemberRefusal::decode(status.details())
                    .map_or(Reason::Unknown, |refusal| refusal.reason());
                Self::Refused(reason, text)
            }
            Code::Unavailable => Self::Unreachable(text),
            Code::DeadlineExceeded => Self::Timeout,
            _ => Self::Broken(text),
        }
    }
}

/// Formats a status with its causes, which the transport hides.
fn describe(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

/// All other members.
#[derive(Clone)]
pub(crate) struct Peers {
    shared: Arc<Shared>,
}

struct Shared {
    /// How long a connection may be silent before it is replaced.
    dead_after: Duration,
    cluster: ClusterId,
    member: u64,
    dialer: Arc<dyn Dialer>,
    roster: watch::Receiver<Roster>,
    /// Set when a peer reports that this member was removed.
    removed: watch::Sender<bool>,
    /// Whether this member may send heartbeats and entries.
    may_send: watch::Sender<bool>,
    links: Mutex<BTreeMap<u64, Arc<Link>>>,
}

impl Peers {
    /// Creates an empty set of peers.
    pub(crate) fn new(
        dead_after: Duration,
        cluster: ClusterId,
        member: u64,
        dialer: Arc<dyn Dialer>,
        roster: watch::Receiver<Roster>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                dead_after,
                cluster,
                member,
                dialer,
                roster,
                removed: watch::Sender::new(false),
                may_send: watch::Sender::new(true),
                links: Mutex::default(),
            }),
        }
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Link>>> {
        self.shared.links.lock()
    }

    /// Returns the link to a member. `address` is the one in the log.
    pub(crate) fn link(&self, member: u64, address: &str) -> Arc<Link> {
        let mut links = self.links();
        let link = links.entry(member).or_insert_with(|| {
            Arc::new(Link {
                dead_after: self.shared.dead_after,
                member,
                peers: Arc::downgrade(&self.shared),
                dialer: Arc::clone(&self.shared.dialer),
                state: Mutex::default(),
                contacted: Notify::new(),
            })
        });
        let mut state = link.state();
        if state.in_log != address {
            address.clone_into(&mut state.in_log);
            state.switch_address(address);
        }
        drop(state);
        Arc::clone(link)
    }

    /// Uses a member's announced address until its address in the log changes.
    pub(crate) fn set_address(&self, member: u64, address: &str) {
        if let Some(link) = self.links().get(&member)
            && link.state().switch_address(address)
        {
            tracing::info!(member, address, "the member's address has changed");
            link.contacted.notify_waiters();
        }
    }

    /// Drops the links to removed members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.links().retain(|member, _| is_member(*member));
    }

    /// Builds a message header.
    pub(crate) fn envelope(&self, to: u64) -> v1::Envelope {
        let standing = self.shared.roster.borrow().standing(to);
        envelope(self.shared.cluster, self.shared.member, to, standing)
    }

    /// Clears a member's backoff after it made contact, since it is probably reachable again.
    pub(crate) fn record_contact(&self, member: u64) {
        if let Some(link) = self.links().get(&member) {
            for lane in link.state().lanes.values_mut() {
                lane.retry_at = None;
            }
            link.contacted.notify_waiters();
        }
    }

    /// Whether a member answered its last request, or `None` if it was never contacted.
    pub(crate) fn is_reachable(&self, member: u64) -> Option<bool> {
        let links = self.links();
        let state = links.get(&member)?.state();
        state.lanes.get(&Lane::Urgent)?.is_up
    }

    /// A member's recent clock sample.
    pub(crate) fn clock(&self, member: u64) -> Option<ClockSample> {
        let links = self.links();
        let state = links.get(&member)?.state();
        state.clock.filter(|clock| clock.age() < CLOCK_SAMPLE_TTL)
    }

    /// Resumes or pauses heartbeats and entries.
    pub(crate) fn set_replicating(&self, may_send: bool) {
        let has_changed = self.shared.may_send.send_if_modified(|now| {
            let was = std::mem::replace(now, may_send);
            was != may_send
        });
        if has_changed && !may_send {
            tracing::warn!(
                member = self.shared.member,
                "this leader cannot replicate to a majority; pausing heartbeats to trigger an election"
            );
        }
    }

    /// Whether this member may send heartbeats and entries.
    pub(crate) fn may_replicate(&self) -> bool {
        *self.shared.may_send.borrow()
    }

    /// Waits until sending is resumed.
    pub(crate) async fn wait_until_replicating(&self) {
        let mut may_send = self.shared.may_send.subscribe();
        // The sender lives as long as this.
        let _ = may_send.wait_for(|may_send| *may_send).await;
    }

    /// Watches for a peer's report that this member was removed.
    pub(crate) fn watch_removed(&self) -> watch::Receiver<bool> {
        self.shared.removed.subscribe()
    }
}

/// The connections to one member.
pub(crate) struct Link {
    dead_after: Duration,
    member: u64,
    peers: std::sync::Weak<Shared>,
    dialer: Arc<dyn Dialer>,
    state: Mutex<LinkState>,
    /// Notified when the member makes contact.
    contacted: Notify,
}

#[derive(Default)]
struct LinkState {
    /// The address in the log.
    in_log: String,
    /// The address in use.
    address: String,
    lanes: BTreeMap<Lane, LaneState>,
    /// The last logged refusal.
    refusal: Option<String>,
    /// The last clock sample.
    clock: Option<ClockSample>,
}

/// The state of one lane. Lanes fail independently, so that blocked entries do not pause
/// heartbeats.
#[derive(Default)]
struct LaneState {
    channel: Option<Channel>,
    /// When the current run of failures began.
    failing_since: Option<Instant>,
    /// When a failure last replaced the connection.
    replaced_at: Option<Instant>,
    backoff: Option<Backoff>,
    retry_at: Option<Instant>,
    /// Whether the member answered the last time.
    is_up: Option<bool>,
}

impl LaneState {
    /// Increases the backoff.
    fn pause(&mut self, now: Instant) {
        let backoff = self
            .backoff
            .get_or_insert_with(|| Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
        self.retry_at = Some(now + backoff.next_delay());
    }

    /// Records a response. Returns whether the lane just became reachable.
    fn answered(&mut self) -> bool {
        self.failing_since = None;
        self.backoff = None;
        self.retry_at = None;
        self.is_up.replace(true) != Some(true)
    }
}

impl LinkState {
    /// Switches to an address and drops the old connections. Returns whether it changed.
    fn switch_address(&mut self, address: &str) -> bool {
        let is_other = self.address != address;
        if is_other {
            address.clone_into(&mut self.address);
            self.lanes.clear();
        }
        is_other
    }
}

impl Link {
    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock()
    }

    /// Returns a client, unless the lane is in backoff.
    pub(crate) fn client(&self, lane: Lane) -> Result<Client, RpcFailure> {
        let state = self.state();
        let retry_at = state.lanes.get(&lane).and_then(|lane| lane.retry_at);
        if retry_at.is_some_and(|at| Instant::now() < at) {
            return Err(RpcFailure::Unreachable(format!(
                "member {} at '{}' did not answer a moment ago",
                self.member, state.address
            )));
        }
        drop(state);
        self.urgent_client(lane)
    }

    /// Returns a client after the backoff. openraft retries replication immediately and would
    /// otherwise spin while a member is down.
    pub(crate) async fn client_after_backoff(&self, lane: Lane) -> Result<Client, RpcFailure> {
        loop {
            let contacted = self.contacted.notified();
            let paused = self
                .state()
                .lanes
                .get(&lane)
                .and_then(|state| state.retry_at);
            let Some(retry_at) = paused.filter(|at| Instant::now() < *at) else {
                return self.urgent_client(lane);
            };
            tokio::select! {
                () = contacted => {}
                () = sleep_until(retry_at) => {}
            }
        }
    }

    /// Returns a client, ignoring the backoff.
    pub(crate) fn urgent_client(&self, lane: Lane) -> Result<Client, RpcFailure> {
        let mut state = self.state();
        let LinkState { lanes, address, .. } = &mut *state;
        let lane_state = lanes.entry(lane).or_default();
        let channel = match &lane_state.channel {
            Some(channel) => channel.clone(),
            None => {
                let channel = self
                    .dialer
                    .dial(self.member, address, lane)
                    .map_err(|error| RpcFailure::Unreachable(error.to_string()))?;
                lane_state.channel = Some(channel.clone());
                channel
            }
        };
        Ok(MembersClient::new(channel)
            .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
            .max_encoding_message_size(kelson_proto::MAX_MESSAGE))
    }

    /// Records a clock sample.
    pub(crate) fn note_clock(&self, clock: ClockSample) {
        self.state().clock = Some(clock);
    }

    /// Records a successful call.
    pub(crate) fn succeeded(&self, lane: Lane) {
        let mut state = self.state();
        state.refusal = None;
        if state.lanes.entry(lane).or_default().answered() {
            tracing::info!(member = self.member, address = %state.address, ?lane, "the member is reachable");
        }
    }

    /// Records a failed or refused call.
    pub(crate) fn failed(&self, lane: Lane, failure: &RpcFailure) {
        let now = Instant::now();
        let mut state = self.state();
        if let RpcFailure::Refused(reason, text) = failure {
            // The peer is reachable, but an immediate retry would be refused too.
            if state.refusal.as_ref() != Some(text) {
                tracing::warn!(member = self.member, address = %state.address, text, "the member rejects this member's requests");
                state.refusal = Some(text.clone());
            }
            let lane_state = state.lanes.entry(lane).or_default();
            lane_state.failing_since = None;
            lane_state.is_up = Some(true);
            lane_state.pause(now);
            if *reason == Reason::SenderRemoved
                && let Some(peers) = self.peers.upgrade()
            {
                peers.removed.send_replace(true);
            }
            return;
        }
        let LinkState { lanes, address, .. } = &mut *state;
        let lane_state = lanes.entry(lane).or_default();
        let since = *lane_state.failing_since.get_or_insert(now);
        let is_old = |since: Instant| now.duration_since(since) >= self.dead_after;
        let is_dead = is_old(lane_state.replaced_at.unwrap_or(since).max(since));
        if is_dead || matches!(failure, RpcFailure::Broken(_)) {
            // A black-holed connection recovers only after a TCP timeout, if at all. A new one
            // works as soon as the network does.
            lane_state.channel = None;
            lane_state.replaced_at = Some(now);
        }
        if is_dead || matches!(failure, RpcFailure::Unreachable(_)) {
            lane_state.pause(now);
        } else if !is_old(since) {
            return;
        }
        if lane_state.is_up.replace(false) != Some(false) {
            tracing::warn!(member = self.member, %address, ?lane, reason = %failure, "the member cannot be reached");
        }
    }

    /// Tracks one call, which counts as timed out if it is dropped unfinished.
    pub(crate) fn attempt(self: &Arc<Self>, lane: Lane) -> Attempt {
        Attempt {
            link: Arc::clone(self),
            lane,
            is_over: false,
        }
    }
}

/// One call to a member; see [`Link::attempt`].
pub(crate) struct Attempt {
    link: Arc<Link>,
    lane: Lane,
    is_over: bool,
}

impl Attempt {
    /// Records the call's outcome.
    pub(crate) fn finish<T>(mut self, outcome: Result<T, Status>) -> Result<T, RpcFailure> {
        self.is_over = true;
        match outcome {
            Ok(value) => {
                self.link.succeeded(self.lane);
                Ok(value)
            }
            Err(status) => {
                let failure = RpcFailure::from(status);
                self.link.failed(self.lane, &failure);
                Err(failure)
            }
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if !self.is_over {
            self.link.failed(self.lane, &RpcFailure::Timeout);
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::PlainDialer;

    const DEAD_AFTER: Duration = Duration::from_millis(400);

    fn peers() -> (Peers, watch::Sender<Roster>) {
        let (sender, roster) = watch::channel(Roster::default());
        let cluster = ClusterId::from_bytes([1; 16]);
        let dialer = Arc::new(PlainDialer);
        (Peers::new(DEAD_AFTER, cluster, 1, dialer, roster), sender)
    }

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_peer_gets_exponential_backoff_per_lane() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        assert_eq!(peers.is_reachable(2), None);
        let mut pauses = Vec::new();
        for _ in 0..8 {
            link.failed(Lane::Bulk, &RpcFailure::Unreachable("refused".to_owned()));
            let start = Instant::now();
            while link.client(Lane::Bulk).is_err() {
                tokio::time::advance(Duration::from_millis(10)).await;
            }
            pauses.push(start.elapsed().as_millis());
        }
        assert_eq!(pauses, [20, 40, 80, 160, 320, 500, 500, 500]);
        link.failed(Lane::Bulk, &RpcFailure::Unreachable("refused".to_owned()));
        assert!(link.client(Lane::Urgent).is_ok(), "beats go on");
        assert!(link.urgent_client(Lane::Bulk).is_ok());
        peers.record_contact(2);
        assert!(link.client(Lane::Bulk).is_ok());
        assert_eq!(peers.is_reachable(2), None, "nothing urgent was asked");
        link.succeeded(Lane::Urgent);
        assert_eq!(peers.is_reachable(2), Some(true));
    }

    #[tokio::test(start_paused = true)]
    async fn replication_waits_for_the_backoff() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        for _ in 0..3 {
            link.failed(Lane::Bulk, &RpcFailure::Unreachable("refused".to_owned()));
        }
        let start = Instant::now();
        link.client_after_backoff(Lane::Bulk).await.unwrap();
        assert!(start.elapsed() >= MIN_BACKOFF * 4);
        link.failed(Lane::Bulk, &RpcFailure::Unreachable("refused".to_owned()));
        let start = Instant::now();
        let waiting = link.client_after_backoff(Lane::Bulk);
        let (client, ()) = tokio::join!(waiting, async { peers.record_contact(2) });
        client.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO, "it was heard of");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_connection_is_replaced() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        link.client(Lane::Urgent).unwrap();
        let has_channel = || {
            let state = link.state();
            state.lanes.get(&Lane::Urgent).unwrap().channel.is_some()
        };
        drop(link.attempt(Lane::Urgent));
        tokio::time::advance(DEAD_AFTER / 2).await;
        drop(link.attempt(Lane::Urgent));
        assert!(has_channel() && link.client(Lane::Urgent).is_ok());
        tokio::time::advance(DEAD_AFTER / 2).await;
        drop(link.attempt(Lane::Urgent));
        assert!(!has_channel() && link.client(Lane::Urgent).is_err());
        assert_eq!(peers.is_reachable(2), Some(false));
    }

    /// Connecting to a frozen or powered-off member times out sooner than `dead_after`.
    #[tokio::test(start_paused = true)]
    async fn a_peer_whose_connections_keep_breaking_is_unreachable() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        link.succeeded(Lane::Urgent);
        for expected in [true, true, false, false] {
            link.failed(Lane::Urgent, &RpcFailure::Broken("timed out".to_owned()));
            assert_eq!(peers.is_reachable(2), Some(expected));
            tokio::time::advance(DEAD_AFTER / 2).await;
        }
        link.succeeded(Lane::Urgent);
        assert_eq!(peers.is_reachable(2), Some(true));
    }

    #[tokio::test]
    async fn an_announced_address_is_used_until_the_log_changes_it() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        let address = || link.state().address.clone();
        link.failed(Lane::Urgent, &RpcFailure::Unreachable("refused".to_owned()));
        peers.set_address(2, "127.0.0.1:2");
        assert_eq!(address(), "127.0.0.1:2");
        assert!(link.client(Lane::Urgent).is_ok(), "it is tried at once");
        peers.link(2, "127.0.0.1:1");
        assert_eq!(address(), "127.0.0.1:2", "the log is behind");
        peers.link(2, "127.0.0.1:3");
        assert_eq!(address(), "127.0.0.1:3");
    }

    #[tokio::test(start_paused = true)]
    async fn a_removal_reported_by_a_peer_is_trusted() {
        let (peers, _roster) = peers();
        let link = peers.link(2, "127.0.0.1:1");
        let removed = peers.watch_removed();
        let refused = |reason| RpcFailure::Refused(reason, "no".to_owned());
        link.failed(Lane::Urgent, &refused(Reason::OtherMember));
        assert!(!*removed.borrow());
        link.failed(Lane::Urgent, &refused(Reason::SenderRemoved));
        assert!(*removed.borrow());
    }
}
