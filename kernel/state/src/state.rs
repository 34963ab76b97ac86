//! The kernel's replicated state, held in persistent maps. Any code may read it; only the child
//! modules write.
//!
//! Cloning is O(1). The [`Records`] are stored. A [`State`] adds what is derived from them: the
//! change journal, the task index, lookups by kind and token, namespace settings and priorities.
//! Each derived table has one owner, the only module that can update it: either its fields and
//! mutators are private to that module, or it is `Owned`. Commands call the owners, directly or
//! through `lifecycle/`, and never modify a map themselves.

mod access_rules;
mod accounting;
mod agent_loss;
mod alerts;
mod aliases;
mod assignments;
mod audit_log;
mod autoscale;
mod backup_restore;
mod backups;
mod blobs;
mod ca_rotation;
mod claims;
mod clock;
mod config;
mod cron_handover;
mod default_readiness;
mod departures;
mod drift_size_limits;
mod environment_index;
mod ephemeral_agents;
mod features;
mod fleets;
mod host_index;
mod isolation;
mod journal;
mod lookup_index;
mod lookups;
mod members;
mod namespaces;
mod network_policy;
mod node_conditions;
mod overrides;
mod owned;
mod ownership;
mod preview_isolation;
mod priorities;
mod probation;
mod redaction;
mod request_dedup;
mod reservations;
mod restart_policies;
mod restore_commands;
mod restored_singletons;
mod rolled_back;
mod routes;
mod scheduler_notes;
mod seat_budgets;
mod shared;
mod shared_volumes;
mod slots;
mod snapshot_builder;
mod soaks;
mod sources;
mod start_holds;
mod task_addresses;
mod task_index;
mod task_messages;
mod task_security;
mod tokens;
mod transfers;
mod unknown_tasks;
mod upgrade;
mod virtual_ips;
mod volume_holds;
mod volumes;
mod workload_ca;
mod workload_records;
mod workloads;
mod write;

use std::ops::Deref;
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use kelson_model::access::Subject;
use kelson_model::discovery::ScopedName;
use kelson_model::drift::DriftItem;
use kelson_model::event::Event;
use kelson_model::history::Happening;
use kelson_model::id::{AgentId, Digest, Index, MemberId, TaskId, TokenId, VolumeId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::resources::Resources;
use kelson_model::source::SourceRecord;
use kelson_model::template_reader::TemplateReader;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;
use kelson_scheduler_api::refusal::{OpRejection, RefusalCode};
use serde::Deserialize;

pub use self::backups::BackupTarget;
use self::journal::Journal;
use self::lookup_index::LookupIndex;
use self::namespaces::NamespaceIndex;
use self::owned::Owned;
use self::priorities::PriorityIndex;
use self::request_dedup::ClientIndex;
pub use self::restart_policies::RestartPolicies;
use self::shared::Shared;
pub use self::start_holds::StartHold;
pub(crate) use self::start_holds::parse_task_name;
use self::task_addresses::AddressIndex;
use self::task_index::TaskIndex;
use self::virtual_ips::ServiceIndex;
use self::volumes::VolumeIndex;
use crate::object::Object;
use crate::record::upgrade::Upgrade;
use crate::record::{
    AcmeRecord, AddressPool, Agent, BackupRecord, BlobRecord, BlockLease, Client, ConfigRecord,
    Framework, Grant, GrantKey, Lockout, MemberRecord, NamespaceRecord, Probation, Provider, Seat,
    ServiceRecord, Staged, TaskNetwork, TokenRecord, TrustedCas, UnknownTask, Volume, WorkloadCa,
};
use crate::tasks::{Shape, TaskRef, Tasks};

pub use self::agent_loss::{LEASE, Losses};
pub use self::audit_log::AuditLog;
pub(crate) use self::autoscale::decision_event;
pub use self::claims::EVICTION_NOTICE;
pub(crate) use self::claims::{CLAIM_TTL, REBALANCE_TIMEOUT};
pub(crate) use self::drift_size_limits::{open_bytes, truncate_healed};
pub use self::journal::SeatTombstone;
pub use self::namespaces::QuotaExceeded;
pub(crate) use self::overrides::binding_denial;
pub(crate) use self::redaction::redact_name;
pub(crate) use self::request_dedup::DedupStatus;
pub(crate) use self::reservations::{reserved_from, update_usage};
pub use self::seat_budgets::BudgetUsage;
pub(crate) use self::snapshot_builder::{HeadRow, StateBuilder};
pub use self::task_index::Counts;
pub(crate) use self::tokens::invalid_token;
pub use self::workloads::desired_count;
pub(crate) use self::workloads::{
    counts_first_only, find_template, next_attempt, predecessor, template_of,
};

/// Identifies one row of the state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowKey {
    /// An object.
    Object(Arc<ObjectKey>),
    /// A task.
    Task(TaskId),
    /// An agent.
    Agent(AgentId),
    /// A framework.
    Framework(Arc<ObjectKey>),
    /// A source.
    Source(Arc<String>),
    /// The drift ledger.
    Drift,
    /// An event, by its entry and its position among that entry's events.
    Event(u64, u32),
}

/// The stored part of the state.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Records {
    /// The cluster ID, set by the first entry.
    pub cluster: String,
    /// The index of the last applied entry.
    pub index: Index,
    /// The time of the newest entry; monotonic.
    pub time: ClusterTime,
    /// The wall time at which cluster time was 0; 0 until the clock is set.
    #[serde(skip)]
    pub epoch: WallTime,
    /// The newest term that was seen.
    pub term: u64,
    /// The entry up to which every seat has seen all changes, regardless of its own cursor.
    #[serde(skip)]
    pub common_cursor: Index,
    /// The version that all members support, initially 0. Commands and encodings up to it are
    /// accepted.
    #[serde(skip)]
    pub cluster_version: u32,
    /// All objects.
    pub objects: OrdMap<ObjectKey, Arc<Object>>,
    /// The object of each workload.
    pub workloads: Owned<OrdMap<WorkloadId, ObjectKey>, write::Owner>,
    /// All tasks, including terminated ones.
    pub tasks: Tasks,
    /// All agents.
    pub agents: OrdMap<AgentId, Arc<Agent>>,
    /// All frameworks.
    pub frameworks: OrdMap<ObjectKey, Arc<Framework>>,
    /// The frameworks whose component is on probation.
    #[serde(skip)]
    pub probations: OrdMap<ObjectKey, Arc<Probation>>,
    /// All seats.
    pub seats: OrdMap<SeatId, Arc<Seat>>,
    /// All sources.
    pub sources: OrdMap<String, Arc<SourceRecord>>,
    /// Staged revisions, by source.
    pub staged: OrdMap<String, Arc<Staged>>,
    /// The weight and resource usage of each namespace.
    pub namespaces: OrdMap<Namespace, NamespaceRecord>,
    /// The drift ledger: open items, and the newest healed ones.
    pub drift: Vector<Arc<DriftItem>>,
    /// The newest events.
    pub events: Vector<Arc<Event>>,
    /// The newest events of each workload and class.
    #[serde(skip)]
    pub event_logs: OrdMap<crate::record::EventLogId, Arc<Vector<Arc<Event>>>>,
    /// The restarts and last failures of workloads.
    #[serde(skip)]
    pub workload_records: OrdMap<WorkloadId, Arc<crate::record::WorkloadRecord>>,
    /// Client sessions, for deduplicating requests.
    pub clients: OrdMap<String, Client>,
    /// The latest activity of any evicted client session; `None` if none was evicted.
    #[serde(skip)]
    pub forgotten: Option<ClusterTime>,
    /// Valid tokens, and expired ones that are not yet deleted.
    #[serde(skip)]
    pub tokens: OrdMap<TokenId, Arc<TokenRecord>>,
    /// Blobs, stored outside the state, that a quorum of members has.
    #[serde(skip)]
    pub blobs: OrdMap<Digest, BlobRecord>,
    /// Unknown tasks: those that agents run but this cluster did not launch.
    #[serde(skip)]
    pub unknown_tasks: OrdMap<AgentId, OrdMap<TaskId, UnknownTask>>,
    /// The index at which a strict restore began, until `kelson snapshot finish`.
    #[serde(skip)]
    pub unfinished_restore: Option<Index>,
    /// After a restore: the workloads that may run on an unknown agent, each with the tasks and
    /// slots that no agent has accounted for.
    #[serde(skip)]
    pub unaccounted: Owned<OrdMap<WorkloadId, OrdMap<TaskId, u32>>, restored_singletons::Owner>,
    /// The replicated configuration, by `KIND/NAME`.
    #[serde(skip)]
    pub config: OrdMap<String, ConfigRecord>,
    /// ACME accounts by AgentPool, and certificates by Route.
    #[serde(skip)]
    pub acme: OrdMap<ObjectKey, Arc<AcmeRecord>>,
    /// The CA of tasks; absent until one asks for a certificate.
    #[serde(skip)]
    pub workload_ca: Option<Arc<WorkloadCa>>,
    /// The alerts that are firing.
    #[serde(skip)]
    pub alerts: OrdMap<ObjectKey, Vec<kelson_model::alert::Alert>>,
    /// The status of backups, by the owner of the data or repository.
    #[serde(skip)]
    pub backups: OrdMap<ObjectKey, BackupRecord>,
    /// Persistent volumes.
    #[serde(skip)]
    pub volumes: OrdMap<VolumeId, Arc<Volume>>,
    /// Moves and restores, by whether they have ended and by ID.
    #[serde(skip)]
    pub transfers: OrdMap<(bool, Index), Arc<crate::record::Transfer>>,
    /// Service names and their virtual IPs.
    #[serde(skip)]
    pub services: Owned<OrdMap<ScopedName, ServiceRecord>, virtual_ips::Owner>,
    /// The virtual IP allocator; absent until it is first used.
    #[serde(skip)]
    pub address_pool: Option<AddressPool>,
    /// The task network; absent in an upgraded cluster until a Cluster object sets it.
    #[serde(skip)]
    pub task_network: Option<TaskNetwork>,
    /// The address blocks of agents.
    #[serde(skip)]
    pub block_leases: Owned<OrdMap<AgentId, BlockLease>, task_addresses::Owner>,
    /// The addresses of live tasks, including unmanaged ones.
    #[serde(skip)]
    pub task_addresses: Owned<OrdMap<TaskId, core::net::IpAddr>, task_addresses::Owner>,
    /// The last volume ID assigned.
    #[serde(skip)]
    pub last_volume: VolumeId,
    /// The last task ID assigned.
    pub last_task: TaskId,
    /// The last agent ID assigned.
    pub last_agent: AgentId,
    /// The last workload ID assigned.
    pub last_workload: WorkloadId,
    /// Increases whenever capacity is freed anywhere.
    #[serde(rename = "room_version")]
    pub capacity_version: u64,
    /// The percentage of agents that may be lost at once; `None` for the default.
    #[serde(skip)]
    pub loss_limit: Option<u32>,
    /// When the cluster last recovered from exceeding the loss limit.
    #[serde(skip)]
    pub losses_released: ClusterTime,
    /// The members of the kernel, and those that were removed.
    #[serde(skip)]
    pub members: OrdMap<MemberId, Arc<MemberRecord>>,
    /// The last member ID assigned.
    #[serde(skip)]
    pub last_member: MemberId,
    /// Role grants, in addition to the roles in certificates and tokens.
    #[serde(skip)]
    pub grants: OrdMap<GrantKey, Arc<Grant>>,
    /// Subjects that are denied access regardless of their credentials.
    #[serde(skip)]
    pub lockouts: OrdMap<Subject, Arc<Lockout>>,
    /// The external identity provider, whose tokens are accepted alongside the cluster's own.
    #[serde(skip)]
    pub provider: Option<Arc<Provider>>,
    /// The trusted CAs; `None` means only the bootstrap CA, which is in each node's data directory.
    #[serde(skip)]
    pub authorities: Option<Arc<TrustedCas>>,
    /// CA rotation progress: for each node, the index of the last rotation step that it has
    /// completed.
    #[serde(skip)]
    pub followers: OrdMap<Subject, Index>,
    /// The binaries of members and agents, and their upgrade; `None` if nothing was recorded yet.
    #[serde(skip)]
    pub upgrade: Option<Arc<Upgrade>>,
    /// The deployment history of all sources.
    #[serde(skip)]
    pub history: Vector<Arc<Happening>>,
    /// The history row after which a new leader resumes sending notifications.
    #[serde(skip)]
    pub notified_through: u64,
    /// The most recent audit records.
    #[serde(skip)]
    pub audit: AuditLog,
    /// The index of the newest evicted audit record.
    #[serde(skip)]
    pub audit_floor: Index,
    /// The revision of the access rules, which increases with each change.
    #[serde(skip)]
    pub rules: u64,
}

/// The records and their derived indexes. It dereferences to [`Records`], and only this crate can
/// modify it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    records: Shared<Records>,
    /// Derived: tasks by workload and agent.
    task_index: Owned<Shared<TaskIndex>, write::Owner>,
    /// Derived: clients by last activity.
    client_index: ClientIndex,
    /// Derived: frameworks by kind and agents by token.
    directory: Owned<Shared<LookupIndex>, write::Owner>,
    /// Derived: the settings of namespaces.
    namespace_index: NamespaceIndex,
    /// Derived: task priorities.
    priority_index: Owned<PriorityIndex, write::Owner>,
    /// Derived: volumes by owner and agent.
    volume_index: VolumeIndex,
    /// Derived: the virtual IPs in use.
    service_index: ServiceIndex,
    /// Derived: the holders of task addresses and blocks.
    address_index: AddressIndex,
    /// Derived: the size of the audit log.
    audit_usage: audit_log::Usage,
    /// Derived: which row changed when.
    journal: Shared<Journal>,
    /// The namespace of the reader for whom this copy is redacted; `None` in the state itself.
    reader: Option<Namespace>,
}

impl Deref for State {
    type Target = Records;

    fn deref(&self) -> &Records {
        &self.records
    }
}

impl From<State> for Records {
    fn from(state: State) -> Self {
        state.records.into_inner()
    }
}

impl From<Records> for State {
    /// Rebuilds the derived data for a snapshot that lacks it. Every row counts as changed by the
    /// snapshot's last entry.
    fn from(mut records: Records) -> Self {
        records.backfill();
        share_specifications(&mut records.objects);
        records.tasks.set_changed(records.index);
        let journal = Journal::beginning_at(&records);
        Self::from_parts(records, journal)
    }
}

impl Records {
    /// Whether a framework was removed and remains only until its last object is deleted.
    pub(crate) fn is_terminating(&self, framework: &ObjectKey) -> bool {
        let known = self.frameworks.get(framework);
        let object = self.objects.get(framework);
        known.is_some_and(|known| !known.is_built_in)
            && object.is_some_and(|object| object.is_removed)
    }

    /// The event at position `place` among those of an entry.
    pub fn event(&self, index: Index, place: u32) -> Option<&Arc<Event>> {
        let found = self
            .events
            .binary_search_by(|event| (event.index, event.place).cmp(&(index, place)));
        self.events.get(found.ok()?)
    }

    /// The objects of a kind, by namespace and name.
    pub fn objects_of_kind<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Object>)> + 'a {
        let first = ObjectKey::new(kind, Namespace::lower_bound(), "");
        let from = self.objects.range(first..);
        from.take_while(move |(key, _)| key.kind == kind)
    }

    /// The kinds of which there are objects, in order.
    pub fn kinds(&self) -> impl Iterator<Item = &str> + '_ {
        let mut next = self.objects.keys().next();
        std::iter::from_fn(move || {
            let kind = next?.kind.as_str();
            // Appending NUL gives the smallest string that sorts after this kind.
            let beyond = ObjectKey::new(&format!("{kind}\0"), Namespace::lower_bound(), "");
            next = self.objects.get_next(&beyond).map(|(key, _)| key);
            Some(kind)
        })
    }

    /// The first object of each kind in each namespace.
    pub(crate) fn first_of_each(&self) -> impl Iterator<Item = &ObjectKey> + '_ {
        let mut next = self.objects.keys().next();
        std::iter::from_fn(move || {
            let first = next?;
            // `~` sorts after every valid name.
            let beyond = ObjectKey::new(&first.kind, first.namespace.clone(), "~");
            next = self.objects.get_next(&beyond).map(|(key, _)| key);
            Some(first)
        })
    }
}

impl State {
    /// Derives the indexes from the records and the journal.
    fn from_parts(records: Records, journal: Journal) -> Self {
        let mut state = Self {
            task_index: Owned::new(Shared::new(TaskIndex::from_tasks(&records.tasks))),
            client_index: ClientIndex::from_clients(&records.clients),
            directory: Owned::new(Shared::new(LookupIndex::from_records(&records))),
            namespace_index: NamespaceIndex::from_records(&records),
            priority_index: Owned::new(PriorityIndex::from_records(&records)),
            volume_index: VolumeIndex::from_records(&records),
            service_index: ServiceIndex::from_records(&records),
            address_index: AddressIndex::from_records(&records),
            audit_usage: audit_log::Usage::from_records(&records),
            journal: Shared::new(journal),
            records: Shared::new(records),
            reader: None,
        };
        state.rebuild_changes();
        state
    }

    /// The object of a workload.
    pub fn object_of(&self, workload: WorkloadId) -> Option<&Arc<Object>> {
        self.directory.object_of(workload)
    }

    /// The tasks of a workload, live ones before terminated ones, each by slot and then by age.
    pub fn tasks_of(&self, workload: WorkloadId) -> impl Iterator<Item = TaskRef<'_>> + '_ {
        self.resolve_tasks(self.task_index.of_workload(workload))
    }

    /// The live tasks of a workload, by slot and then by age.
    pub fn live_tasks_of(&self, workload: WorkloadId) -> impl Iterator<Item = TaskRef<'_>> + '_ {
        self.resolve_tasks(self.task_index.live_of_workload(workload))
    }

    /// The number of a workload's tasks, including terminated ones.
    pub fn count_tasks_of(&self, workload: WorkloadId) -> usize {
        self.task_index.visible_count(workload)
    }

    /// The numbers of a workload's live, running and healthy tasks.
    pub fn counts_of(&self, workload: WorkloadId) -> Counts {
        self.task_index.counts(workload)
    }

    /// The agents that have live tasks of a workload.
    pub fn agents_of(&self, workload: WorkloadId) -> impl Iterator<Item = AgentId> + '_ {
        self.task_index.agents_of(workload)
    }

    /// The number of a workload's live tasks on an agent.
    pub fn live_at(&self, workload: WorkloadId, agent: AgentId) -> u32 {
        self.task_index.live_at(workload, agent)
    }

    /// The number of live tasks on an agent.
    pub fn live_on(&self, agent: AgentId) -> u64 {
        self.task_index.live_on(agent)
    }

    /// Whether a framework has any live task.
    pub fn has_live_tasks_of(&self, framework: &ObjectKey) -> bool {
        self.task_index.has_live_of(framework)
    }

    /// Finds a matching shape among those that a workload's tasks use.
    pub(crate) fn find_shape(
        &self,
        workload: WorkloadId,
        predicate: impl Fn(&Shape) -> bool,
    ) -> Option<Arc<Shape>> {
        self.task_index.find_shape(workload, predicate)
    }

    /// The agent that was registered under a token.
    pub fn agent_by_token(&self, token: &str) -> Option<&Arc<Agent>> {
        self.agents.get(&self.directory.agent_by_token(token)?)
    }

    /// The removed frameworks that remain until their last object is deleted.
    pub(crate) fn terminating_frameworks(&self) -> impl Iterator<Item = &ObjectKey> + '_ {
        self.directory.terminating().iter()
    }

    /// Whether an agent has reported drift for a task.
    pub(crate) fn is_drifting(&self, task: TaskId) -> bool {
        self.directory.is_drifting(task)
    }

    /// The terminated tasks of a slot, in no particular order.
    pub(crate) fn ended_tasks_of_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskRef<'_>> + '_ {
        self.resolve_tasks(self.task_index.ended_of_slot(workload, slot))
    }

    /// The tasks of a slot if one of them was stopped manually, otherwise none. Drift detection
    /// needs no more: which task was stopped, and whether it has a replacement.
    pub fn tasks_of_manually_stopped_slot(
        &self,
        workload: WorkloadId,
        slot: u32,
    ) -> impl Iterator<Item = TaskId> + '_ {
        let mut ended = self.ended_tasks_of_slot(workload, slot);
        let is_touched = ended.any(TaskRef::is_stopped_manually);
        let tasks = is_touched.then(|| self.task_index.in_slot(workload, slot));
        tasks.into_iter().flatten()
    }

    /// The tasks of a workload that its scheduler has forgotten.
    pub(crate) fn forgotten_tasks_of(
        &self,
        workload: WorkloadId,
    ) -> impl Iterator<Item = TaskRef<'_>> + '_ {
        self.resolve_tasks(self.task_index.forgotten_of_workload(workload))
    }

    /// The newest task of a slot.
    pub fn newest_of_slot(&self, workload: WorkloadId, slot: u32) -> Option<TaskRef<'_>> {
        self.tasks
            .get(self.task_index.newest_of_slot(workload, slot)?)
    }

    /// The tasks on an agent, by id.
    pub fn tasks_on(&self, agent: AgentId) -> impl Iterator<Item = TaskRef<'_>> + '_ {
        self.resolve_tasks(self.task_index.on_agent(agent))
    }

    fn resolve_tasks<'a>(
        &'a self,
        ids: impl Iterator<Item = TaskId> + 'a,
    ) -> impl Iterator<Item = TaskRef<'a>> + 'a {
        ids.filter_map(|id| self.tasks.get(id))
    }

    /// The framework that handles a kind in a namespace: the first by key, preferring those from
    /// git to built-in ones.
    pub fn framework_for(&self, kind: &str, namespace: &Namespace) -> Option<&Arc<Framework>> {
        self.frameworks
            .get(self.directory.handler(kind, namespace)?)
    }

    /// The seat that an object belongs to.
    pub fn seat_of(&self, key: &ObjectKey) -> Option<SeatId> {
        let framework = self.framework_for(&key.kind, &key.namespace)?;
        Some(SeatId {
            framework: framework.key.clone(),
            namespace: key.namespace.clone(),
        })
    }

    /// Whether an object of this key belongs to a seat.
    pub fn is_of_seat(&self, key: &ObjectKey, seat: &SeatId) -> bool {
        let framework = || self.framework_for(&key.kind, &key.namespace);
        key.namespace == seat.namespace
            && framework().is_some_and(|framework| framework.key == seat.framework)
    }

    /// The object of a workload in this seat.
    ///
    /// # Errors
    /// The seat has no such workload.
    pub(crate) fn own_object(
        &self,
        seat: &SeatId,
        workload: WorkloadId,
    ) -> Result<&Arc<Object>, OpRejection> {
        self.object_of(workload)
            .filter(|object| self.is_of_seat(&object.key, seat))
            .ok_or_else(|| RefusalCode::Unknown.because("no workload of this seat"))
    }

    /// Whether the specification of an object is withheld from its scheduler.
    pub fn is_skipped(&self, seat: &SeatId, object: &Object) -> bool {
        let both = self.seats.get(seat).zip(object.workload);
        let skipped = both.and_then(|(seat, workload)| seat.skipped.get(&workload));
        skipped == Some(&object.generation) && !object.is_removed
    }

    /// Reads the templates of an object as its kind and the cluster version define them.
    pub fn template_reader(&self, key: &ObjectKey) -> TemplateReader<'_> {
        let framework = self.framework_for(&key.kind, &key.namespace);
        let kind = framework.and_then(|framework| framework.kind(&key.kind));
        TemplateReader {
            version: self.cluster_version,
            ..TemplateReader::newest(kind.map(|(_, kind)| kind))
        }
    }

    /// The total resources of all ready agents, used or not.
    pub fn capacity(&self) -> Resources {
        self.directory.capacity()
    }

    /// Describes each derived index that differs from one rebuilt from the records.
    pub(crate) fn broken_indexes(&self) -> Vec<String> {
        let mut broken = Vec::new();
        if **self.task_index != TaskIndex::from_tasks(&self.tasks) {
            broken.push("the index of tasks is not that of the tasks".to_owned());
        }
        if **self.directory != LookupIndex::from_records(&self.records) {
            broken.push("the directory is not that of the records".to_owned());
        }
        if self.namespace_index != NamespaceIndex::from_records(&self.records) {
            broken.push("the namespaces are not those of the records".to_owned());
        }
        if *self.priority_index != PriorityIndex::from_records(&self.records) {
            broken.push("the priorities are not those of the objects".to_owned());
        }
        if self.volume_index != VolumeIndex::from_records(&self.records) {
            broken.push("the index of volumes is not that of the volumes".to_owned());
        }
        broken.extend(self.broken_services());
        broken.extend(self.broken_addresses());
        broken.extend(self.broken_journal());
        broken
    }
}

/// Makes each object share one specification with its newest generation. A snapshot has two copies.
fn share_specifications(objects: &mut OrdMap<ObjectKey, Arc<Object>>) {
    let duplicated = objects
        .values()
        .filter(|object| object.has_duplicate_spec());
    let duplicated: Vec<ObjectKey> = duplicated.map(|object| object.key.clone()).collect();
    for key in duplicated {
        if let Some(object) = objects.get_mut(&key) {
            Arc::make_mut(object).share_spec();
        }
    }
}
