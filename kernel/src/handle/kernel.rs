//! The kernel handle: starts a member and gives access to its state, log and scheduler host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use kelson_log_shipping::Shipper;
use kelson_model::access::Role;
use kelson_model::config::ReceiverFailure;
use kelson_model::id::{Digest, Index, MemberId, Revision};
use kelson_model::request::Refusal;
use kelson_model::source::Fault;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SchedulerHost;
use kelson_scheduler_api::turn_size::{ENTRY_HEAD_BYTES, TURN_BYTES};
use kelson_scheduling::round::RoundMemory;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Authorizer, Requester};
use kelson_trust::{KeyringFile, TrustError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::handle::admission::PolicyEvaluator;
use crate::handle::cluster_clock::ClusterClock;
use crate::handle::config::KernelConfig;
use crate::handle::group_commit::GroupCommit;
use crate::handle::load_reports::LoadReports;
use crate::handle::local_config::LocalConfig;
use crate::handle::proposals::SubmitError;
use crate::handle::status_batching::StatusBatcher;
use crate::metrics::Metrics;
use crate::peers::blob_transfers::{BlobFetcher, BlobHandoff};
use crate::peers::channels::PeerChannels;
use crate::peers::relay_client::Relays;
use crate::security::denial_log::DenialLog;
use crate::security::keyring::SecretKeys;
use crate::security::local_secrets::LocalSecrets;
use crate::security::oidc_keys::OidcKeyCache;
use crate::sessions::Sessions;
use crate::sessions::liveness::LivenessTable;
use crate::storage::blob_store::{BlobError, BlobStore};
use crate::storage::checkpoints::Checkpoints;
use crate::storage::divergence_marker::{DivergenceError, ensure_not_diverged};
use crate::storage::state_machine::KernelStateMachine;
use kelson_kernel_raft::{MAX_PAYLOAD_BYTES, Member, MemberConfig, RaftError};
use kelson_kernel_runtime::blocking::lock_blocking;
use kelson_kernel_runtime::faults::{Event, record_event};
use kelson_kernel_runtime::wall_clock::WallClock;
use kelson_kernel_runtime::watchdog::Watchdog;

// A turn that is within its limit always fits an entry.
const _: () = assert!(TURN_BYTES as usize + ENTRY_HEAD_BYTES as usize <= MAX_PAYLOAD_BYTES);

/// Why the kernel failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// The log cannot be opened, or the member did not become the leader.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The blob store cannot be opened.
    #[error(transparent)]
    Blobs(#[from] BlobError),
    /// The secret keys cannot be read.
    #[error(transparent)]
    Keys(#[from] TrustError),
    /// The member's state diverged from the cluster's.
    #[error(transparent)]
    Diverged(#[from] DivergenceError),
    /// The binary is too old for the cluster.
    #[error(transparent)]
    BinaryTooOld(Refusal),
    /// The first entries were not accepted.
    #[error("the kernel could not write its first entries: {0}")]
    Bootstrap(#[from] SubmitError),
}

impl KernelError {
    /// Converts a Raft error, reporting an outdated binary if that was the cause.
    fn from_raft(error: RaftError, too_old: &OnceLock<Refusal>) -> Self {
        let too_old = too_old.get().cloned();
        too_old.map_or_else(|| error.into(), Self::BinaryTooOld)
    }
}

/// A shared handle to a running kernel.
#[derive(Clone)]
pub struct Kernel {
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    member: Member,
    view: watch::Receiver<State>,
    rules: watch::Receiver<u64>,
    denial_log: DenialLog,
    local_config: LocalConfig,
    policy_evaluator: OnceLock<PolicyEvaluator>,
    receiver_failures: watch::Sender<Vec<ReceiverFailure>>,
    image_warnings: watch::Sender<BTreeMap<String, Vec<Fault>>>,
    provider: OidcKeyCache,
    host: Arc<dyn SchedulerHost>,
    /// Components that have loaded or have failed permanently.
    components: watch::Sender<Arc<BTreeSet<Digest>>>,
    blobs: BlobStore,
    blob_fetcher: BlobFetcher,
    keys: SecretKeys,
    secret_store: LocalSecrets,
    checkpoints: Checkpoints,
    /// Set when the binary turns out to be too old for the cluster.
    too_old: Arc<OnceLock<Refusal>>,
    #[cfg(test)]
    pub(crate) diverged: Arc<std::sync::atomic::AtomicBool>,
    config: KernelConfig,
    memory: Mutex<RoundMemory>,
    sessions: Sessions,
    status_batcher: StatusBatcher,
    group_commit: GroupCommit,
    load_reports: LoadReports,
    /// Agent liveness, tracked only on the leader.
    liveness: Mutex<Option<LivenessTable>>,
    /// Progress of the blob handoff for a requested membership change.
    blob_handoff: tokio::sync::Mutex<BlobHandoff>,
    watchdog: Watchdog,
    metrics: Metrics,
    clock: ClusterClock,
    wall: WallClock,
    /// The term in which this member leads, once it has passed its read barrier.
    leader_term: watch::Sender<Option<u64>>,
    request_round: watch::Sender<u64>,
    links: PeerChannels,
    relays: Relays,
}

impl Kernel {
    /// Opens the data directory and starts Raft.
    pub(crate) async fn open(
        config: KernelConfig,
        host: Arc<dyn SchedulerHost>,
    ) -> Result<Self, KernelError> {
        let metrics = Metrics::default();
        ensure_not_diverged(&config.data_dir)?;
        let (seal, own_seal) = (config.seal.as_deref(), config.own_seal.as_deref());
        let keys = SecretKeys::open(KeyringFile::new(&config.data_dir, seal, own_seal)?)?;
        let checkpoints = Checkpoints::default();
        let (machine, view) = KernelStateMachine::new(metrics.clone(), checkpoints.clone());
        let (rules, too_old) = (machine.watch_rules(), machine.too_old_reason());
        #[cfg(test)]
        let diverged = machine.diverged.clone();
        let (watchdog, wall) = (Watchdog::default(), WallClock::default());
        let place = &config.identity;
        let own = MemberConfig {
            wall: wall.clone(),
            watchdog: watchdog.clone(),
            on_write: metrics.write_observer(),
            cluster: place.cluster,
            bootstrap_mode: place.bootstrap_mode,
            address: place.address.clone(),
            dialer: Arc::clone(&place.dialer),
            ..MemberConfig::new(place.member.0, config.data_dir.join("raft"), config.timers)
        };
        let member = Member::start(own, machine).await;
        let member = member.map_err(|error| KernelError::from_raft(error, &too_old))?;
        let blobs = BlobStore::open(&config.data_dir.join("blobs"))?;
        let cluster = member.cluster();
        let links = PeerChannels::new(Arc::clone(&config.identity.dialer));
        let own_name = MemberId(member.id()).to_string();
        let shipper = Arc::new(Shipper::new(
            config.data_dir.join("log-queues"),
            own_name.clone(),
        ));
        let inner = Inner {
            relays: Relays::new(links.clone(), cluster.to_string()),
            links,
            member,
            view,
            rules,
            provider: OidcKeyCache::default(),
            denial_log: DenialLog::open(&config.data_dir, own_name, Arc::clone(&shipper)),
            local_config: LocalConfig::new(shipper),
            policy_evaluator: OnceLock::new(),
            receiver_failures: watch::Sender::default(),
            image_warnings: watch::Sender::default(),
            host,
            components: watch::Sender::default(),
            blobs,
            blob_fetcher: BlobFetcher::new(Arc::clone(&config.identity.dialer)),
            keys,
            secret_store: LocalSecrets::new(&config.data_dir),
            checkpoints,
            too_old,
            #[cfg(test)]
            diverged,
            config,
            memory: Mutex::default(),
            sessions: Sessions::default(),
            status_batcher: StatusBatcher::default(),
            group_commit: GroupCommit::default(),
            load_reports: LoadReports::default(),
            liveness: Mutex::default(),
            blob_handoff: tokio::sync::Mutex::default(),
            watchdog,
            metrics,
            clock: ClusterClock::default(),
            wall,
            leader_term: watch::Sender::new(None),
            request_round: watch::Sender::new(0),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    pub(crate) fn downgrade(&self) -> Weak<Inner> {
        Arc::downgrade(&self.inner)
    }

    pub(crate) fn from_inner(inner: Arc<Inner>) -> Self {
        Self { inner }
    }

    /// Starts a leader term, after all earlier committed entries have been applied.
    pub(crate) fn begin_leader_term(&self, term: u64) {
        // Read in this order, so that a concurrent entry can only make the sum smaller.
        let written = self.inner.view.borrow().time;
        let since = self.member().led_since_entry().as_millis();
        let since = u64::try_from(since).unwrap_or_default();
        self.inner
            .clock
            .resume(ClusterTime(written.0.saturating_add(since)));
        *self.liveness() = Some(LivenessTable::new(term));
        self.inner.leader_term.send_replace(Some(term));
        record_event(Event::Led);
    }

    /// Clears the leader-only state.
    pub(crate) fn end_leader_term(&self) {
        self.inner.leader_term.send_replace(None);
        *self.liveness() = None;
        self.inner.clock.pause();
    }

    /// Watches the term in which this member is the leader. `None` on a follower, and until all
    /// earlier committed entries are applied.
    pub fn watch_leader_term(&self) -> watch::Receiver<Option<u64>> {
        self.inner.leader_term.subscribe()
    }

    /// The current term, if this member is the established leader.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        *self.inner.leader_term.borrow()
    }

    /// The state as of the last applied batch.
    pub fn state(&self) -> State {
        self.inner.view.borrow().clone()
    }

    /// Watches published states. A slow receiver sees only the latest.
    pub fn watch(&self) -> watch::Receiver<State> {
        self.inner.view.clone()
    }

    /// Cluster time. It advances on the leader and is the latest entry's time on a follower. It is
    /// monotonic within a leader term.
    pub fn now(&self) -> ClusterTime {
        self.inner.clock.now(self.inner.view.borrow().time)
    }

    /// This node's wall-clock time, for display.
    pub fn wall(&self) -> WallTime {
        #[cfg(test)]
        if kelson_kernel_runtime::simulation::context::is_simulated() {
            return WallTime(self.now().0);
        }
        self.inner.wall.now()
    }

    /// The hub through which load reports reach the autoscaler.
    pub(crate) fn load_reports(&self) -> &LoadReports {
        &self.inner.load_reports
    }

    /// This member's cluster clock.
    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.inner.clock
    }

    /// Advances this node's wall clock by `millis`.
    #[cfg(test)]
    pub(crate) fn advance_wall_clock(&self, millis: i64) {
        self.inner.wall.set_offset(millis);
    }

    /// Watches the revision of the access rules. It changes after the state is published.
    pub(crate) fn watch_rules(&self) -> watch::Receiver<u64> {
        self.inner.rules.clone()
    }

    /// The index of the entry that last changed the trusted CAs, or 0.
    pub(crate) fn authorities_since(&self) -> Index {
        let view = self.inner.view.borrow();
        view.authorities
            .as_ref()
            .map_or(Index(0), |known| known.since)
    }

    /// The cache of the identity provider's keys.
    pub(crate) fn provider(&self) -> &OidcKeyCache {
        &self.inner.provider
    }

    /// Records a denied request.
    pub(crate) fn record_denial(&self, caller: &Requester, what: &str, refusal: &Refusal) {
        self.denial_log()
            .record(&self.state(), self.wall(), caller, what, refusal);
    }

    /// This member's log of denied requests.
    pub(crate) fn denial_log(&self) -> &DenialLog {
        &self.inner.denial_log
    }

    pub(crate) fn local_config(&self) -> &LocalConfig {
        &self.inner.local_config
    }

    /// The access rules in `state` at the current time.
    pub(crate) fn rules<'a>(&self, state: &'a State) -> Authorizer<'a> {
        Authorizer {
            state,
            now: self.now(),
            wall: self.wall(),
        }
    }

    /// Authorizes a caller against the current state; see [`Authorizer::allow`].
    pub(crate) fn allow(
        &self,
        caller: &Requester,
        roles: &[Role],
        place: &AccessScope,
    ) -> Result<(), Refusal> {
        self.rules(&self.state()).authorize(caller, roles, place)
    }

    /// Waits until this member has stopped permanently and returns the reason. The process must
    /// then exit.
    pub async fn stopped(&self) -> KernelError {
        let error = self.member().stopped().await;
        KernelError::from_raft(error, &self.inner.too_old)
    }

    /// The replicated log's member.
    pub fn member(&self) -> &Member {
        &self.inner.member
    }

    /// The sandbox of the schedulers.
    pub fn host(&self) -> &Arc<dyn SchedulerHost> {
        &self.inner.host
    }

    /// The components that have loaded or have failed permanently. All others are pending.
    pub fn components(&self) -> Arc<BTreeSet<Digest>> {
        self.inner.components.borrow().clone()
    }

    /// Watches [`Self::components`].
    pub fn watch_components(&self) -> watch::Receiver<Arc<BTreeSet<Digest>>> {
        self.inner.components.subscribe()
    }

    /// Returns the names of the built-in schedulers that are still being compiled or loaded.
    pub fn pending_built_ins(&self) -> Vec<String> {
        let loaded = self.components();
        let all = self.config().built_in.iter();
        let pending = all.filter(|it| !loaded.contains(&it.digest));
        pending.map(|it| it.name.clone()).collect()
    }

    /// Records that a component has loaded or has failed permanently.
    pub(crate) fn mark_component_settled(&self, component: Digest) {
        self.inner.components.send_modify(|known| {
            Arc::make_mut(known).insert(component);
        });
        self.request_round();
    }

    /// Unloads all other components. If a call fails because of this, its component is already
    /// absent from [`Self::components`].
    pub(crate) fn retain_components(&self, wanted: &BTreeSet<Digest>) {
        self.inner.components.send_if_modified(|known| {
            let gone: Vec<Digest> = known.difference(wanted).cloned().collect();
            for component in &gone {
                Arc::make_mut(known).remove(component);
                self.host().unload(component);
            }
            !gone.is_empty()
        });
    }

    /// The blobs on this member's disk.
    pub fn blobs(&self) -> &BlobStore {
        &self.inner.blobs
    }

    /// Fetches blobs from other members.
    pub(crate) fn blob_fetcher(&self) -> &BlobFetcher {
        &self.inner.blob_fetcher
    }

    /// The keys that decrypt secrets.
    pub(crate) fn keys(&self) -> &SecretKeys {
        &self.inner.keys
    }

    /// The secret values stored on this member.
    pub(crate) fn secret_store(&self) -> &LocalSecrets {
        &self.inner.secret_store
    }

    /// The state hashes that other members compare with theirs.
    pub(crate) fn checkpoints(&self) -> &Checkpoints {
        &self.inner.checkpoints
    }

    /// Makes this member's state diverge from the others'.
    #[cfg(test)]
    pub(crate) fn inject_divergence(&self) {
        let diverged = &self.inner.diverged;
        diverged.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// The startup configuration.
    pub fn config(&self) -> &KernelConfig {
        &self.inner.config
    }

    /// The member addresses advertised to agents.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let members = self.member().members().into_iter();
        let addresses = members.map(|member| member.address);
        addresses.filter(|address| !address.is_empty()).collect()
    }

    /// The watchdog of the kernel's loops.
    pub fn watchdog(&self) -> &Watchdog {
        &self.inner.watchdog
    }

    /// Records the result of fetching a source. The fetch began after the entry `after`.
    pub fn record_fetch(&self, source: &str, after: Index, found: Result<Revision, String>) {
        self.metrics()
            .fetches()
            .record(&self.state(), self.wall(), source, after, found);
    }

    /// Has manual changes checked against the Policies. Call it before the API is served.
    pub fn check_policies_with(&self, evaluator: PolicyEvaluator) {
        self.inner.policy_evaluator.get_or_init(|| evaluator);
    }

    pub(crate) fn policy_evaluator(&self) -> Option<PolicyEvaluator> {
        self.inner.policy_evaluator.get().copied()
    }

    /// The receivers whose last notification failed. The leader's notifier sets them.
    pub fn receiver_failures(&self) -> &watch::Sender<Vec<ReceiverFailure>> {
        &self.inner.receiver_failures
    }

    /// Why tracked images are not updated, by source. The leader's image updater sets them.
    pub fn image_warnings(&self) -> &watch::Sender<BTreeMap<String, Vec<Fault>>> {
        &self.inner.image_warnings
    }

    /// Counts a notification that could not be delivered.
    pub fn record_dropped_notification(&self) {
        self.metrics().record_dropped_notification();
    }

    /// This member's metrics.
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// The connections to other members.
    pub(crate) fn links(&self) -> &PeerChannels {
        &self.inner.links
    }

    /// The client that forwards calls to the leader.
    pub(crate) fn relays(&self) -> &Relays {
        &self.inner.relays
    }

    /// The leader's ID and address, if it is another member.
    pub fn remote_leader(&self) -> Option<(u64, String)> {
        let known = *self.member().watch_leadership().borrow();
        let leader = known
            .leader
            .filter(|leader| *leader != self.member().id())?;
        let mut members = self.member().members().into_iter();
        let found = members.find(|member| member.id == leader)?;
        Some((leader, found.address))
    }

    /// The batcher for agent updates.
    pub(crate) fn status_batcher(&self) -> &StatusBatcher {
        &self.inner.status_batcher
    }

    pub(super) fn group_commit(&self) -> &GroupCommit {
        &self.inner.group_commit
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.inner.sessions
    }

    pub(crate) fn blob_handoff(&self) -> &tokio::sync::Mutex<BlobHandoff> {
        &self.inner.blob_handoff
    }

    /// Locks the leader's agent liveness table. Hold the lock only briefly.
    pub(crate) fn liveness(&self) -> MutexGuard<'_, Option<LivenessTable>> {
        let liveness = &self.inner.liveness;
        liveness.lock()
    }

    /// Locks the state that the leader keeps between rounds. Hold the lock only briefly.
    pub(crate) fn memory(&self) -> MutexGuard<'_, RoundMemory> {
        lock_blocking(&self.inner.memory)
    }

    /// Requests a round without a state change, for example after a paused seat is reset.
    pub(crate) fn request_round(&self) {
        self.inner.request_round.send_modify(|pokes| *pokes += 1);
    }

    pub(crate) fn watch_round_requests(&self) -> watch::Receiver<u64> {
        self.inner.request_round.subscribe()
    }
}
