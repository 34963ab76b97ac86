//! The kernel's records of tasks, agents, seats, frameworks, sources and clients.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use kelson_model::access::{Role, Subject};
use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::framework::{Description, FaultCause, Limits, serves};
use kelson_model::id::{
    AgentId, Digest, Index, MemberId, Revision, TaskId, TokenId, VolumeId, WorkloadId,
};
use kelson_model::member::MemberDescription;
use kelson_model::namespace::Reservation;
use kelson_model::object::{DesiredObject, Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::{Amount, Resources};
use kelson_model::task::{CheckState, Exit, StopReason, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::volume::{VolumeLabel, VolumeState};
use serde::Deserialize;

use crate::port::{CallAnswer, Demand, Message, RefusalRow, SeatId};
use crate::reply::Reply;
use crate::state::Claim;

/// A slot whose task stayed healthy for at least this long begins again with its first attempt.
pub const STEADY: Millis = Millis(60_000);
/// How many ended tasks of a slot are kept, at most: the youngest, whether their scheduler has done
/// with them or not.
pub const KEPT_ENDED_OF_SLOT: usize = 4;
/// How many tasks of a slot that were refused, and so never ran, are kept beside them: the
/// youngest, which says how often that happened in a row.
pub const KEPT_TRIES_OF_SLOT: usize = 1;
/// How many of the ended tasks that the scheduler of a workload has done with are kept for people,
/// at most.
pub const KEPT_FORGOTTEN: usize = 10;

/// How long a call waits for an answer.
pub const CALL_PATIENCE: Millis = Millis(600_000);

/// How many tokens may hold at a time, at most.
pub const MOST_TOKENS: usize = 1000;
/// How many blobs the members hold, at most.
pub const MOST_BLOBS: usize = 100_000;
/// How many tasks of another cluster are known of one agent, at most.
pub const MOST_STRANGERS: usize = 1000;
/// How many names may be locked out at a time, at most.
pub const MOST_LOCKOUTS: usize = 10_000;
/// How long a name is locked out: no certificate and no token lives for longer.
pub const LOCKED_FOR: Millis = Millis(366 * 24 * 60 * 60 * 1000);
/// How many roles may be granted at a time, at most.
pub const MOST_GRANTS: usize = 10_000;

/// One task, whole, as it is stored and handed on; in a state it is a
/// [`TaskRef`](crate::TaskRef).
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// Names it for ever.
    pub id: TaskId,
    /// Whose it is.
    pub workload: WorkloadId,
    /// The object of that workload.
    pub object: ObjectKey,
    /// The seat that launched it.
    pub seat: SeatId,
    /// What it runs.
    pub generation: u64,
    /// Which template of the generation.
    pub template: u32,
    /// Content id of that template.
    pub template_id: u64,
    /// Which slot of the workload.
    pub slot: u32,
    /// Where.
    pub agent: AgentId,
    /// What it takes from its agent until it has ended.
    pub resources: Resources,
    /// The ports it was given, by name.
    pub ports: BTreeMap<String, u16>,
    /// Whether, why and by whom it is asked to end.
    pub stop: Option<StopOrder>,
    /// Grows with each change of its assignment; begins at 1.
    pub assignment: u64,
    /// Where it stands.
    pub state: TaskState,
    /// Since when.
    pub state_since: ClusterTime,
    /// What its health check says.
    pub health: CheckState,
    /// Since when it is healthy without a break.
    pub healthy_since: Option<ClusterTime>,
    /// Whether it is ready for traffic.
    pub is_ready: bool,
    /// The process id of its program.
    pub pid: Option<u32>,
    /// When its program started, for people.
    pub started_at: Option<WallTime>,
    /// How it ended.
    pub exit: Option<Exit>,
    /// The sequence of the last status update that was applied.
    pub sequence: u64,
    /// How often its slot was tried in a row, this task included.
    pub attempts: u32,
    /// How often in a row its slot was refused its ports before it; such a try is no attempt.
    #[serde(default)]
    pub refusals: u32,
    /// Its scheduler has done with it; it is kept for people only.
    pub is_forgotten: bool,
    /// What is not enforced for it.
    pub isolation: String,
    /// What its agent says it does or waits for.
    pub message: String,
    /// Variables that its launch has given to it, beside those of its template, until it has ended.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
}

/// Why and by whom a task is asked to end.
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopOrder {
    /// Why.
    pub reason: StopReason,
    /// Who asked.
    pub by: Principal,
}

/// One agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Agent {
    /// Names it for ever.
    pub id: AgentId,
    /// Binds the id to the agent's data directory.
    pub token: Arc<str>,
    /// The agent whose connections speak for it as well: both have joined with one key.
    #[serde(default)]
    pub speaker: Option<AgentId>,
    /// Grows with each start of the agent.
    pub incarnation: u64,
    /// The entry since which its sessions count.
    #[serde(default)]
    pub session: Index,
    /// What it says about itself.
    pub description: Arc<AgentDescription>,
    /// Its attributes as schedulers see them.
    pub attributes: Arc<Vec<(String, String)>>,
    /// Whether it can be reached.
    pub state: AgentState,
    /// Since when.
    pub state_since: ClusterTime,
    /// The same, for people.
    #[serde(default)]
    pub state_at: WallTime,
    /// Whether its loss is settled: nothing that ran there was left to wait for any more, or was
    /// replaced. It does not count among those that went at once.
    #[serde(default)]
    pub is_written_off: bool,
    /// Whether it belongs to another cluster still, with whose state this one has begun, or has
    /// come over and not said yet which volumes it has. Nothing there counts as lost by itself
    /// before, and no slot is given new volumes that may have some there.
    #[serde(default)]
    pub is_awaited: bool,
    /// Who wants its tasks to move off, and why; absent: nobody.
    #[serde(default)]
    pub drain: Option<Arc<Drain>>,
    /// Room that it makes for somebody; absent: for nobody.
    #[serde(skip)]
    pub claim: Option<Arc<Claim>>,
    /// Room that it keeps for namespaces, those within others first.
    #[serde(skip)]
    pub reservations: Vec<Reservation>,
    /// What its tasks take.
    pub used: Resources,
    /// The ports that its tasks hold.
    pub used_ports: OrdMap<u16, TaskId>,
    /// How many of them stand in its own range.
    pub used_in_range: u32,
    /// The port of its range that was given last, so that a port is not used again at once.
    pub last_port: u16,
    /// Ports that its machine uses for something else, and until when that is believed.
    #[serde(default)]
    pub taken_ports: OrdMap<u16, ClusterTime>,
    /// Until when it is believed that its machine can start no task.
    #[serde(skip)]
    pub unfit_until: ClusterTime,
    /// The devices that its tasks hold.
    #[serde(skip)]
    pub used_devices: OrdMap<TaskId, Arc<Vec<HeldDevice>>>,
    /// How often room was made on it or its description changed: a declined offer is shown again
    /// after that.
    pub room_version: u64,
}

/// A device that a task holds, or a share of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldDevice {
    /// The resource that it belongs to.
    pub resource: String,
    /// Which it is.
    pub id: String,
    /// How much of it.
    pub share: Amount,
}

/// A person's word that an agent is offered no more and its tasks move off.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// Whose.
    pub by: Principal,
    /// Why; may be empty.
    pub reason: String,
    /// Since when.
    pub since: ClusterTime,
    /// The same, for people.
    pub at: WallTime,
    /// How long after that the kernel ends what is left; absent: it does not.
    pub deadline: Option<Millis>,
}

impl Drain {
    /// When the kernel ends what is left.
    pub fn ends(&self) -> Option<ClusterTime> {
        self.deadline.map(|span| self.since.after(span))
    }
}

impl Agent {
    /// Whether new tasks may go there.
    pub fn takes_tasks(&self) -> bool {
        self.state == AgentState::Ready && self.drain.is_none()
    }

    /// Whether its tasks hold more than it gives, since it gives less than it did.
    pub fn is_overfull(&self) -> bool {
        !self.description.resources.fits(&self.used)
    }

    /// What is free on it; nothing while it takes no tasks, or its tasks hold more than it gives.
    pub fn free(&self) -> Resources {
        if self.takes_tasks() && !self.is_overfull() {
            self.description.resources.minus(&self.used)
        } else {
            Resources::default()
        }
    }

    /// How many ports of its range are free.
    pub fn free_ports(&self) -> u32 {
        self.description
            .ports
            .count()
            .saturating_sub(self.used_in_range)
    }
}

/// One seat.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seat {
    /// What names it.
    pub id: SeatId,
    /// The number of the last turn that counted.
    pub turn_no: u64,
    /// The index up to which that turn had seen changes.
    pub cursor: Index,
    /// What it wants offers for.
    pub demand: Arc<Vec<Demand>>,
    /// Grows with each change of the demand.
    pub demand_version: u64,
    /// When it wants a turn at the latest.
    pub wake_at: Option<ClusterTime>,
    /// The same, by wall time.
    #[serde(skip)]
    pub wake_at_wall: Option<WallTime>,
    /// Its own key-value pairs.
    pub pairs: OrdMap<String, Arc<[u8]>>,
    /// Bytes of keys and values.
    pub pairs_size: u64,
    /// The entry of that turn.
    #[serde(default)]
    pub said_at: Index,
    /// What was refused of the last turn.
    pub refusals: Arc<Vec<RefusalRow>>,
    /// What its tasks hold.
    pub used: Resources,
    /// What was asked of its scheduler, by the entries that say so: all that waits for an answer,
    /// and what was answered last.
    #[serde(skip)]
    pub calls: OrdMap<Index, Arc<Call>>,
    /// Up to which entry its scheduler has heard what is said to it.
    #[serde(skip)]
    pub heard: Index,
    /// What its tasks have said and its scheduler has not heard, by the entries that say so.
    #[serde(skip)]
    pub messages: OrdMap<Index, Arc<Vec<Message>>>,
    /// How far it has got with those of its tasks that it talks with.
    #[serde(skip)]
    pub talks: OrdMap<TaskId, Arc<Talk>>,
    /// What waits for these tasks, in bytes.
    #[serde(skip)]
    pub waiting_size: u64,
    /// Those of them for which something waits, by the entry that has added the newest of it.
    #[serde(skip)]
    pub told: OrdSet<(Index, TaskId)>,
    /// Its pairs as they were when a component was put in force that is in probation.
    #[serde(skip)]
    pub pairs_before: OrdMap<String, Arc<[u8]>>,
    /// Workloads of which its scheduler is told no specification while they have this generation.
    #[serde(skip)]
    pub skipped: OrdMap<WorkloadId, u64>,
}

impl Seat {
    /// The calls that wait for an answer, oldest first.
    pub fn waiting_calls(&self, now: ClusterTime) -> impl Iterator<Item = (Index, &Arc<Call>)> {
        let calls = self.calls.iter().filter(move |(_, call)| call.waits(now));
        calls.map(|(at, call)| (*at, call))
    }

    /// Whether something was said to its scheduler that it has not heard.
    pub fn is_called(&self) -> bool {
        let call = self.calls.get_max().map(|(at, _)| *at);
        let message = self.messages.get_max().map(|(at, _)| *at);
        call.max(message).is_some_and(|newest| newest > self.heard)
    }
}

/// How far a task and its scheduler have got with what they say to each other.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Talk {
    /// The number of the task's newest message that is recorded.
    pub said: u64,
    /// The number of the newest message to the task.
    pub told: u64,
    /// The newest messages to it, which it has not taken, oldest first.
    pub waiting: Vector<Arc<str>>,
    /// The entry that has added the newest of them.
    pub told_at: Index,
}

/// Something that somebody has asked of a seat's scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// One of the framework's own verbs.
    pub verb: String,
    /// JSON text; empty once it is answered.
    pub arguments: Arc<str>,
    /// Who asks.
    pub by: Principal,
    /// When they asked.
    pub since: ClusterTime,
    /// What the scheduler has answered.
    pub answer: Option<CallAnswer>,
}

impl Call {
    /// Whether it waits for an answer; after a while nobody does any more.
    pub fn waits(&self, now: ClusterTime) -> bool {
        self.answer.is_none() && now.since(self.since) < CALL_PATIENCE
    }
}

/// One framework.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Framework {
    /// Its object; a built-in one has a key and no object.
    pub key: ObjectKey,
    /// The component that is in force; absent while it could not be loaded.
    pub component: Option<Digest>,
    /// What the component says about itself.
    pub description: Option<Arc<Description>>,
    /// The namespaces it serves; empty: all.
    pub namespaces: Vec<Namespace>,
    /// What it may use.
    pub limits: Limits,
    /// Handed to the component, JSON text.
    pub config: Arc<str>,
    /// Whether it came in the box.
    pub is_built_in: bool,
    /// Why the newest component could not be loaded, and which one that was.
    pub fault: Option<(Digest, String)>,
    /// What kind of fault that is.
    #[serde(default)]
    pub cause: FaultCause,
    /// The generation of its object that has the fault, where that is known.
    #[serde(default)]
    pub fault_generation: Option<u64>,
}

impl Framework {
    /// The place of a kind in its description, with the JSON pointers of its templates.
    pub fn kind(&self, kind: &str) -> Option<(u32, &kelson_model::framework::KindDescription)> {
        let kinds = &self.description.as_ref()?.kinds;
        let place = kinds.iter().position(|described| described.kind == kind)?;
        Some((u32::try_from(place).ok()?, kinds.get(place)?))
    }

    /// Whether it serves a namespace.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        serves(
            &self.key.namespace,
            &self.namespaces,
            self.is_built_in,
            namespace,
        )
    }
}

/// Objects of a revision that lie beside the state until they are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Staged {
    /// The revision.
    pub revision: Revision,
    /// How many parts have come.
    pub parts: u32,
    /// What has come.
    pub objects: Vector<Arc<DesiredObject>>,
    /// What is to go.
    #[serde(default)]
    pub prune: Vector<ObjectKey>,
}

/// What the kernel remembers of a client, so that a repeated request is carried out once.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The highest sequence of its requests.
    pub sequence: u64,
    /// What that one was answered.
    pub reply: Reply,
    /// When it last asked; the longest silent ones are dropped first.
    pub at: ClusterTime,
    /// What those before it were answered, as far as they are kept.
    #[serde(skip)]
    pub earlier: OrdMap<u64, Reply>,
    /// Sequences below the highest that have not come, and that may still come.
    #[serde(skip)]
    pub gaps: OrdSet<u64>,
}

/// One member of the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    /// Names it for ever.
    pub id: MemberId,
    /// The key that it joined with; absent: it has founded the cluster, or has not come yet.
    pub key: Option<Digest>,
    /// What it says about itself.
    pub description: MemberDescription,
    /// Since when it is no member any more, where it is none.
    pub dismissed: Option<ClusterTime>,
}

impl MemberRecord {
    /// Whether it is no member any more.
    pub fn is_dismissed(&self) -> bool {
        self.dismissed.is_some()
    }
}

/// What the kernel keeps of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamespaceRecord {
    /// Its weight in fair share, where no manifest says another one.
    pub weight: u32,
    /// What its own tasks hold; [`State::held_in`](crate::State::held_in) says what those below it
    /// hold as well.
    pub used: Resources,
}

impl Default for NamespaceRecord {
    fn default() -> Self {
        Self {
            weight: 1,
            used: Resources::default(),
        }
    }
}

/// A content beside the state that a quorum of the members holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobRecord {
    /// Its length in bytes.
    pub size: u64,
    /// When it was stored last.
    pub since: ClusterTime,
}

/// A task that an agent runs and that this cluster has not launched: the agent was taken over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stranger {
    /// What it was called: `web.2 of Service default/web`.
    pub name: String,
    /// Whether somebody has asked for its end.
    pub is_ending: bool,
}

/// Disk on one agent that outlives the tasks of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Names it for ever.
    pub id: VolumeId,
    /// The object whose slot has it; one that is made under the same key takes it over.
    pub object: ObjectKey,
    /// Which slot.
    pub slot: u32,
    /// What its template calls it.
    pub name: String,
    /// Where it is: tasks of the slot go there and nowhere else.
    pub agent: AgentId,
    /// The disk that it takes from its agent for as long as it is there.
    pub size: Bytes,
    /// Where it stands.
    pub state: VolumeState,
    /// When it was made, for people.
    pub made: WallTime,
    /// Since when no object has it, for people; absent: one has.
    pub orphaned: Option<WallTime>,
    /// The name that is written on it, where its object was renamed since.
    pub made_for: Option<String>,
}

impl Volume {
    /// So much disk, and nothing else.
    pub(crate) fn disk(size: Bytes) -> Resources {
        Resources::new(MilliCpus(0), Bytes(0), size)
    }

    /// What is written on it.
    pub fn label(&self) -> VolumeLabel {
        let name = self.made_for.as_ref().unwrap_or(&self.object.name);
        VolumeLabel {
            id: self.id,
            object: ObjectKey::new(&self.object.kind, self.object.namespace.clone(), name),
            slot: self.slot,
            name: self.name.clone(),
            size: self.size,
        }
    }

    /// What it takes from its agent, and from its namespace.
    pub fn takes(&self) -> Resources {
        Self::disk(self.size)
    }

    /// Of several that one slot has under one name, the highest counts: one in use, else the
    /// youngest.
    pub(crate) fn rank(&self) -> (bool, VolumeId) {
        (self.orphaned.is_none(), self.id)
    }
}

/// One token, by which machines join or a person is let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRecord {
    /// Names it for ever: the index of the entry that made it.
    pub id: TokenId,
    /// What whoever shows it becomes.
    pub role: Role,
    /// Where the role of a person holds: there and below; absent: everywhere.
    pub namespace: Option<Namespace>,
    /// Whom it is for.
    pub name: String,
    /// The hash of its secret, which is kept nowhere.
    pub hash: Digest,
    /// Who made it.
    pub by: Principal,
    /// When.
    pub made: ClusterTime,
    /// The same, for people.
    pub made_wall: WallTime,
    /// How long it holds.
    pub ttl: Millis,
    /// How many machines may join by it; of a person's 0.
    pub uses: u32,
    /// Who has joined by it.
    pub joined: Vec<Joined>,
}

impl TokenRecord {
    /// Whether its time is over: by either clock, so that neither one that stood still nor one that
    /// was turned back lets it hold for longer.
    pub fn has_expired(&self, now: ClusterTime, wall: WallTime) -> bool {
        self.left(now, wall) == Millis(0)
    }

    /// How long it still holds.
    pub fn left(&self, now: ClusterTime, wall: WallTime) -> Millis {
        let by_cluster = self.ttl.0.saturating_sub(now.since(self.made).0);
        let end = self.made_wall.0.saturating_add(self.ttl.0);
        Millis(by_cluster.min(end.saturating_sub(wall.0)))
    }
}

/// For whom and where a role was granted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantKey {
    /// Who has it.
    pub who: Subject,
    /// Where it holds: there and below; absent: everywhere.
    pub namespace: Option<Namespace>,
}

impl fmt::Display for GrantKey {
    /// `alice in shop`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} in {namespace}", self.who),
            None => write!(f, "{}", self.who),
        }
    }
}

/// A role that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// Which.
    pub role: Role,
    /// Who granted it.
    pub by: Principal,
    /// When, for people.
    pub made: WallTime,
}

/// An identity provider whose tokens let people in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// What its tokens say of who has issued them.
    pub issuer: String,
    /// For whom they have to be.
    pub audience: String,
    /// The claim that holds a person's name.
    pub name_claim: String,
    /// The claim that holds their groups.
    pub groups_claim: String,
    /// Where its keys are.
    pub keys: KeySource,
}

/// Where the keys of an identity provider are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// Where the issuer says, by the rules of OpenID Connect.
    Discovered,
    /// At this address.
    At(String),
    /// Here: a JWK set.
    Given(String),
}

/// The CAs that a cluster believes, once one was replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorities {
    /// Their certificates as PEM, the oldest first: one, or two while one takes the place of the
    /// other.
    pub believed: Vec<String>,
    /// Whether the newest of them certifies already.
    pub newest_certifies: bool,
    /// The entry that has made it so.
    pub since: Index,
}

/// Somebody who is let in no more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lockout {
    /// Who has locked them out.
    pub by: Principal,
    /// When, for people.
    pub made: WallTime,
    /// Until when it has to be remembered; absent: for ever.
    pub until: Option<WallTime>,
}

impl Lockout {
    /// Whether nothing that it is about can hold any more.
    pub fn is_past(&self, wall: WallTime) -> bool {
        self.until.is_some_and(|until| until < wall)
    }
}

/// A machine that has joined by a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The digest of its public key.
    pub key: Digest,
    /// The number of its id.
    pub id: u64,
}
