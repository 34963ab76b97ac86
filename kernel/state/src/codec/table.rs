//! Encodes the state as the tables of a snapshot.
//!
//! A snapshot is a sequence of chunks, ordered by table number. A chunk holds rows of one table and
//! has at most [`CHUNK_BYTES`], unless it is a single row. Chunks are produced lazily, so only one
//! is in memory. Rows carry the index of their last change, and the rest of the journal has tables
//! too, so a decoded state equals the encoded one.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::event::Event;
use kelson_model::history::Happening;
use kelson_model::source::SourceRecord;
use kelson_scheduler_api::SeatId;

use super::version::{Since, level_of};
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::object::Object;
use crate::record::{
    Agent, AuditRecord, Framework, MemberRecord, Provider, Seat, Staged, Task, TokenRecord,
    TrustedCas, Volume,
};
use crate::state::{HeadRow, RowKey, State, StateBuilder};

/// Maximum size of a chunk, unless it is a single row.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a row.
pub const MAX_ROW_BYTES: usize = 64 << 20;

/// Rows of one table, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The table's number.
    pub table: u32,
    /// The version of the table's encoding.
    pub version: u32,
    /// How many rows there are.
    pub rows: u32,
    /// The rows.
    pub bytes: Vec<u8>,
}

/// Describes the encoding of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableEncoding {
    /// Its permanent tag.
    pub number: u32,
    /// Its display name.
    pub name: &'static str,
    /// The cluster version that introduced each encoding version, starting with version 1.
    pub since: &'static [u32],
}

macro_rules! tables {
    ($($(#[$doc:meta])* $number:literal $table:ident $name:literal $since:expr;)*) => {
        /// The tables of a state.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Table { $($(#[$doc])* $table,)* }

        /// All tables, in the order of their numbers.
        pub const TABLES: &[Table] = &[$(Table::$table,)*];

        impl Table {
            /// Describes its encoding.
            pub fn form(self) -> TableEncoding {
                match self {
                    $(Self::$table => TableEncoding { number: $number, name: $name, since: $since },)*
                }
            }
        }
    };
}

const FIRST: Since = &[0];

tables! {
    /// Singleton fields: the cluster ID, counters and the journal's floors.
    1 Head "the state" &[0, 2, 3];
    /// Objects.
    2 Objects "objects" &[0, 2, 3, 4, 5];
    /// The object of each workload.
    3 Workloads "workloads" FIRST;
    /// Tasks.
    4 Tasks "tasks" &[0, 2, 4];
    /// Agents.
    5 Agents "agents" &[0, 2, 3, 4];
    /// Frameworks.
    6 Frameworks "frameworks" FIRST;
    /// Seats, without the maps that have their own tables.
    7 Seats "seats" &[0, 2];
    /// The key-value state of seats.
    8 Pairs "pairs of seats" FIRST;
    /// Sources.
    9 Sources "sources" &[0, 2, 4, 5];
    /// Staged revisions, without their contents.
    10 Staged "staged revisions" FIRST;
    /// Staged objects.
    11 StagedObjects "staged objects" &[0, 2, 5];
    /// Objects staged for pruning.
    12 StagedPrunes "objects staged to go" FIRST;
    /// Namespaces.
    13 Namespaces "namespaces" FIRST;
    /// The drift ledger.
    14 Drift "drift" FIRST;
    /// Events.
    15 Events "events" FIRST;
    /// Clients.
    16 Clients "clients" FIRST;
    /// Tombstones of deleted rows.
    17 Tombstones "rows that are gone" FIRST;
    /// Deleted workloads and tasks, by seat.
    18 SeatTombstones "farewells" FIRST;
    /// Members of the kernel.
    19 Members "members" FIRST;
    /// Tokens.
    30 Tokens "tokens" FIRST;
    /// Blob records.
    50 Blobs "blobs" FIRST;
    /// Tasks that this cluster did not launch.
    51 UnknownTasks "strangers" FIRST;
    /// Tasks of a restored snapshot that no agent has accounted for.
    52 Unaccounted "unaccounted tasks" &[3];
    /// The restore that is not finished yet, if any.
    53 Restore "unfinished restore" &[3];
    /// Roles that were granted.
    60 Grants "granted roles" FIRST;
    /// Locked-out subjects.
    61 Lockouts "locked out" FIRST;
    /// The audit log.
    62 Audit "audit" if cfg!(feature = "next") { &[0, 3, 6] } else { &[0, 3] };
    /// The identity provider, where there is one.
    63 Provider "identity provider" FIRST;
    /// The trusted CAs, after the first rotation.
    65 Authorities "CAs" FIRST;
    /// The progress of each node in a CA rotation.
    66 CaRotationProgress "machines that believe the CAs" FIRST;
    /// Persistent volumes.
    70 Volumes "volumes" &[2, 3, 4];
    /// Moves and restores of volumes.
    71 Transfers "volume transfers" &[4, 5];
    /// Service names and their virtual IPs.
    72 Services "services" &[3, 4];
    /// The virtual IP allocator.
    73 AddressPool "virtual IP range" &[3];
    /// ACME accounts and certificates.
    75 Acme "ACME records" &[3, 4];
    /// The settings of the task network.
    76 TaskNetwork "task network" &[4];
    /// The address blocks of agents.
    77 BlockLeases "address blocks" &[4];
    /// The addresses of live tasks.
    78 TaskAddresses "task addresses" &[4];
    /// The status of backups.
    79 Backups "backups" &[4, 5];
    /// Calls to schedulers.
    80 Calls "calls of seats" &[2];
    /// Task messages not yet delivered to their scheduler.
    81 Messages "messages of tasks" &[2];
    /// The delivery state of messages between tasks and schedulers.
    82 Mailboxes "talks with tasks" &[2];
    /// Frameworks whose component is on probation.
    83 Probations "probations" &[2];
    /// The key-value state of their seats, as the previous component left it.
    84 PairsBefore "pairs set aside" &[2];
    /// Workloads that schedulers are to skip.
    85 Skipped "skipped workloads" &[2];
    /// Workloads that make their scheduler fail.
    86 Isolated "isolated workloads" &[3];
    /// The deployment history.
    90 History "history" &[2, 4, 5];
    /// The alerts that are firing.
    91 Alerts "alerts" &[4];
    /// The replicated configuration.
    94 Config "configuration" &[4];
    /// The restarts and last failures of workloads.
    92 WorkloadRecords "workload records" &[4];
    /// The newest events of each workload and class.
    93 EventLogs "event logs" &[4];
    /// The binaries of members and agents.
    95 Upgrade "upgrade" &[2];
    /// The CA of tasks.
    96 WorkloadCa "workload CA" &[4];
}

impl Table {
    /// The table with this number.
    pub(super) fn from_number(number: u32) -> Result<Self, CodecError> {
        let known = TABLES.iter().find(|table| table.form().number == number);
        known.copied().ok_or(CodecError::Unknown {
            what: "table",
            number: u64::from(number),
        })
    }

    /// The cluster version that introduced an encoding version.
    pub(super) fn level(self, version: u32) -> Result<u32, CodecError> {
        let form = self.form();
        level_of(form.since, form.name, u64::from(version))
    }

    /// Its rows, as closures that encode them.
    pub(super) fn rows(self, state: &State) -> Rows<'_> {
        let changed = |key: RowKey| state.changed_at(&key);
        match self {
            Self::Head => each(state, [state.head_row()], |row, to| row.put(to)),
            Self::Objects => each(state, state.objects.values(), move |row, to| {
                changed(RowKey::Object(Arc::new(row.key.clone()))).put(to);
                row.put(to);
            }),
            Self::Workloads => each(state, &state.workloads, |(id, key), to| {
                id.put(to);
                key.put(to);
            }),
            Self::Tasks => each(state, state.tasks.iter(), |row, to| {
                Some(row.changed()).put(to);
                row.to_task().put(to);
            }),
            Self::Agents => each(state, state.agents.values(), move |row, to| {
                changed(RowKey::Agent(row.id)).put(to);
                row.put(to);
            }),
            Self::Frameworks => each(state, state.frameworks.values(), move |row, to| {
                changed(RowKey::Framework(Arc::new(row.key.clone()))).put(to);
                row.put(to);
            }),
            Self::Seats => each(state, state.seats.values(), |row, to| row.put(to)),
            Self::Pairs => seat_rows(state, |seat| &seat.pairs),
            Self::Sources => each(state, state.sources.values(), move |row, to| {
                changed(RowKey::Source(Arc::new(row.name.clone()))).put(to);
                row.put(to);
            }),
            Self::Staged => each(state, &state.staged, |(source, row), to| {
                to.name(source);
                row.put(to);
            }),
            Self::StagedObjects => {
                let objects = state.staged.iter().flat_map(|(source, staged)| {
                    staged.objects.iter().map(move |object| (source, object))
                });
                each(state, objects, |(source, object), to| {
                    to.name(source);
                    object.put(to);
                })
            }
            Self::StagedPrunes => {
                let pruned = state
                    .staged
                    .iter()
                    .flat_map(|(source, staged)| staged.prune.iter().map(move |key| (source, key)));
                each(state, pruned, |(source, key), to| {
                    to.name(source);
                    key.put(to);
                })
            }
            Self::Namespaces => each(state, &state.namespaces, |(namespace, row), to| {
                namespace.put(to);
                row.put(to);
            }),
            Self::Drift => each(state, &state.drift, |row, to| row.put(to)),
            Self::Events => each(state, &state.events, move |row, to| {
                changed(RowKey::Event(row.index.0, row.place)).put(to);
                row.put(to);
            }),
            Self::Clients => each(state, &state.clients, |(name, row), to| {
                name.put(to);
                row.put(to);
            }),
            Self::Members => each(state, state.members.values(), |row, to| row.put(to)),
            Self::Tokens => each(state, state.tokens.values(), |row, to| row.put(to)),
            Self::Blobs => each(state, &state.blobs, |(digest, row), to| {
                digest.put(to);
                row.put(to);
            }),
            Self::UnknownTasks => each(state, &state.unknown_tasks, |(agent, row), to| {
                agent.put(to);
                row.put(to);
            }),
            Self::Grants => each(state, &state.grants, |(key, row), to| {
                key.put(to);
                row.put(to);
            }),
            Self::Lockouts => each(state, &state.lockouts, |(who, row), to| {
                who.put(to);
                row.put(to);
            }),
            Self::Audit => each(state, state.audit.iter(), |row, to| row.put(to)),
            Self::History => each(state, &state.history, |row, to| row.put(to)),
            Self::Upgrade => each(state, &state.upgrade, |row, to| row.put(to)),
            Self::Provider => each(state, &state.provider, |row, to| row.put(to)),
            Self::Authorities => each(state, &state.authorities, |row, to| row.put(to)),
            Self::Restore => each(state, &state.unfinished_restore, |row, to| row.put(to)),
            Self::Unaccounted => each(state, &state.unaccounted, |(workload, tasks), to| {
                workload.put(to);
                tasks.put(to);
            }),
            Self::CaRotationProgress => each(state, &state.followers, |(node, since), to| {
                node.put(to);
                since.put(to);
            }),
            Self::Transfers => each(state, &state.transfers, |(key, row), to| {
                key.put(to);
                row.put(to);
            }),
            Self::Volumes => each(state, state.volumes.values(), |row, to| row.put(to)),
            Self::Alerts => each(state, &state.alerts, |(object, row), to| {
                object.put(to);
                row.put(to);
            }),
            Self::Backups => each(state, &state.backups, |(owner, row), to| {
                owner.put(to);
                row.put(to);
            }),
            Self::Config => each(state, &state.config, |(key, row), to| {
                key.put(to);
                row.put(to);
            }),
            Self::WorkloadRecords => each(state, &state.workload_records, |(id, row), to| {
                id.put(to);
                row.put(to);
            }),
            Self::EventLogs => each(state, &state.event_logs, |(id, row), to| {
                id.put(to);
                row.put(to);
            }),
            Self::Acme => each(state, &state.acme, |(owner, row), to| {
                owner.put(to);
                row.put(to);
            }),
            Self::Services => each(state, &state.services, |(name, row), to| {
                name.put(to);
                row.put(to);
            }),
            Self::AddressPool => each(state, &state.address_pool, |row, to| row.put(to)),
            Self::WorkloadCa => each(state, &state.workload_ca, |row, to| row.put(to)),
            Self::TaskNetwork => each(state, &state.task_network, |row, to| row.put(to)),
            Self::BlockLeases => each(state, &state.block_leases, |(agent, row), to| {
                agent.put(to);
                row.put(to);
            }),
            Self::TaskAddresses => each(state, &state.task_addresses, |(task, row), to| {
                task.put(to);
                row.put(to);
            }),
            Self::Calls => seat_rows(state, |seat| &seat.calls),
            Self::Messages => seat_rows(state, |seat| &seat.messages),
            Self::Mailboxes => seat_rows(state, |seat| &seat.mailboxes),
            Self::Probations => each(state, &state.probations, |(key, row), to| {
                key.put(to);
                row.put(to);
            }),
            Self::PairsBefore => seat_rows(state, |seat| &seat.pairs_before),
            Self::Skipped => seat_rows(state, |seat| &seat.skipped),
            Self::Isolated => seat_rows(state, |seat| &seat.isolated),
            Self::Tombstones => each(state, state.tombstones(), |(index, key), to| {
                index.put(to);
                key.put(to);
            }),
            Self::SeatTombstones => each(
                state,
                state.seat_tombstones(),
                |(index, seat, tombstone), to| {
                    index.put(to);
                    seat.put(to);
                    tombstone.put(to);
                },
            ),
        }
    }

    /// Reads a row into the state that it belongs to.
    pub(super) fn take_row(
        self,
        state: &mut StateBuilder,
        from: &mut Reader<'_>,
    ) -> Result<(), CodecError> {
        let records = &mut state.records;
        let is_new = match self {
            Self::Head => {
                let row = Form::take(from)?;
                state.put_head(row)
            }
            Self::Objects => {
                let changed = Form::take(from)?;
                let row: Object = Form::take(from)?;
                let key = row.key.clone();
                let before = records.objects.insert(key.clone(), row.into());
                state.put_changed(RowKey::Object(Arc::new(key)), changed);
                before.is_none()
            }
            Self::Workloads => take_into(state.owned(|it| &mut it.workloads), from)?,
            Self::Tasks => {
                let changed = Form::take(from)?;
                let row: Task = Form::take(from)?;
                state.put_task(&row, changed)
            }
            Self::Agents => {
                let changed = Form::take(from)?;
                let row: Agent = Form::take(from)?;
                let id = row.id;
                let before = records.agents.insert(id, row.into());
                state.put_changed(RowKey::Agent(id), changed);
                before.is_none()
            }
            Self::Frameworks => {
                let changed = Form::take(from)?;
                let row: Framework = Form::take(from)?;
                let key = row.key.clone();
                let before = records.frameworks.insert(key.clone(), row.into());
                state.put_changed(RowKey::Framework(Arc::new(key)), changed);
                before.is_none()
            }
            Self::Seats => {
                let row: Seat = Form::take(from)?;
                records.seats.insert(row.id.clone(), row.into()).is_none()
            }
            Self::Pairs => take_into(&mut seat(state, from)?.pairs, from)?,
            Self::Sources => {
                let changed = Form::take(from)?;
                let row: SourceRecord = Form::take(from)?;
                let name = row.name.clone();
                let before = records.sources.insert(name.clone(), row.into());
                state.put_changed(RowKey::Source(Arc::new(name)), changed);
                before.is_none()
            }
            Self::Staged => {
                let source = from.name()?.to_owned();
                let row: Staged = Form::take(from)?;
                records.staged.insert(source, row.into()).is_none()
            }
            Self::StagedObjects => {
                let staged = staged(state, from)?;
                staged.objects.push_back(Form::take(from)?);
                true
            }
            Self::StagedPrunes => {
                let staged = staged(state, from)?;
                staged.prune.push_back(Form::take(from)?);
                true
            }
            Self::Namespaces => {
                let namespace = Form::take(from)?;
                let before = records.namespaces.insert(namespace, Form::take(from)?);
                before.is_none()
            }
            Self::Drift => {
                records.drift.push_back(Form::take(from)?);
                true
            }
            Self::Events => {
                let changed = Form::take(from)?;
                let row: Arc<Event> = Form::take(from)?;
                let place = |event: &Event| (event.index, event.place);
                let last = records.events.last().map(|last| place(last));
                let key = RowKey::Event(row.index.0, row.place);
                let is_later = last.is_none_or(|last| last < place(&row));
                records.events.push_back(row);
                state.put_changed(key, changed);
                is_later
            }
            Self::Clients => {
                let name = Form::take(from)?;
                records.clients.insert(name, Form::take(from)?).is_none()
            }
            Self::Members => {
                let row: MemberRecord = Form::take(from)?;
                records.members.insert(row.id, row.into()).is_none()
            }
            Self::Tokens => {
                let row: TokenRecord = Form::take(from)?;
                records.tokens.insert(row.id, row.into()).is_none()
            }
            Self::Blobs => {
                let digest = Form::take(from)?;
                records.blobs.insert(digest, Form::take(from)?).is_none()
            }
            Self::UnknownTasks => {
                let agent = Form::take(from)?;
                records
                    .unknown_tasks
                    .insert(agent, Form::take(from)?)
                    .is_none()
            }
            Self::Grants => {
                let key = Form::take(from)?;
                records.grants.insert(key, Form::take(from)?).is_none()
            }
            Self::Lockouts => {
                let who = Form::take(from)?;
                records.lockouts.insert(who, Form::take(from)?).is_none()
            }
            Self::Audit => {
                let row: Arc<AuditRecord> = Form::take(from)?;
                let last = records.audit.last().map(|last| last.index);
                let is_later = last.is_none_or(|last| last < row.index);
                records.audit.push_back(row);
                is_later
            }
            Self::History => {
                let row: Arc<Happening> = Form::take(from)?;
                let last = records.history.last().map(|last| last.number);
                records.history.push_back(Arc::clone(&row));
                last.is_none_or(|last| last < row.number)
            }
            Self::Upgrade => records.upgrade.replace(Form::take(from)?).is_none(),
            Self::Provider => {
                let row: Provider = Form::take(from)?;
                records.provider.replace(row.into()).is_none()
            }
            Self::Authorities => {
                let row: TrustedCas = Form::take(from)?;
                records.authorities.replace(row.into()).is_none()
            }
            Self::Restore => {
                let index = Form::take(from)?;
                records.unfinished_restore.replace(index).is_none()
            }
            Self::Unaccounted => take_into(state.owned(|it| &mut it.unaccounted), from)?,
            Self::CaRotationProgress => take_into(&mut records.followers, from)?,
            Self::Volumes => {
                let row: Volume = Form::take(from)?;
                records.volumes.insert(row.id, row.into()).is_none()
            }
            Self::Alerts => take_into(&mut records.alerts, from)?,
            Self::Backups => take_into(&mut records.backups, from)?,
            Self::Transfers => take_into(&mut records.transfers, from)?,
            Self::Config => take_into(&mut records.config, from)?,
            Self::WorkloadRecords => take_into(&mut records.workload_records, from)?,
            Self::EventLogs => take_into(&mut records.event_logs, from)?,
            Self::Acme => take_into(&mut records.acme, from)?,
            Self::Services => take_into(state.owned(|it| &mut it.services), from)?,
            Self::AddressPool => records.address_pool.replace(Form::take(from)?).is_none(),
            Self::WorkloadCa => records.workload_ca.replace(Form::take(from)?).is_none(),
            Self::TaskNetwork => records.task_network.replace(Form::take(from)?).is_none(),
            Self::BlockLeases => take_into(state.owned(|it| &mut it.block_leases), from)?,
            Self::TaskAddresses => take_into(state.owned(|it| &mut it.task_addresses), from)?,
            Self::Calls => take_into(&mut seat(state, from)?.calls, from)?,
            Self::Messages => take_into(&mut seat(state, from)?.messages, from)?,
            Self::Mailboxes => {
                let seat = seat(state, from)?;
                let task = Form::take(from)?;
                seat.add_mailbox(task, Form::take(from)?)
            }
            Self::Probations => take_into(&mut records.probations, from)?,
            Self::PairsBefore => take_into(&mut seat(state, from)?.pairs_before, from)?,
            Self::Skipped => take_into(&mut seat(state, from)?.skipped, from)?,
            Self::Isolated => take_into(&mut seat(state, from)?.isolated, from)?,
            Self::Tombstones => {
                let index = Form::take(from)?;
                state.put_tombstone(index, Form::take(from)?)
            }
            Self::SeatTombstones => {
                let index = Form::take(from)?;
                let seat = Form::take(from)?;
                state.put_seat_tombstone(index, seat, Form::take(from)?)
            }
        };
        if is_new {
            Ok(())
        } else {
            Err(CodecError::Order(self.form().name))
        }
    }
}

/// Reads a key and its value. Returns whether the key is new.
fn take_into<K: Form + Ord + Clone, V: Form + Clone>(
    map: &mut OrdMap<K, V>,
    from: &mut Reader<'_>,
) -> Result<bool, CodecError> {
    let key = Form::take(from)?;
    Ok(map.insert(key, Form::take(from)?).is_none())
}

/// Reads the seat ID that starts a row, and returns that seat.
fn seat<'a>(
    state: &'a mut StateBuilder,
    from: &mut Reader<'_>,
) -> Result<&'a mut Seat, CodecError> {
    let id: SeatId = Form::take(from)?;
    let seat = state.records.seats.get_mut(&id);
    let seat = seat.ok_or(CodecError::Value("a seat that is there"))?;
    Ok(Arc::make_mut(seat))
}

fn staged<'a>(
    state: &'a mut StateBuilder,
    from: &mut Reader<'_>,
) -> Result<&'a mut Staged, CodecError> {
    let staged = state.records.staged.get_mut(from.name()?);
    let staged = staged.ok_or(CodecError::Value("a source with a staged revision"))?;
    Ok(Arc::make_mut(staged))
}

form!(HeadRow {
    cluster,
    index,
    time,
    term,
    common_cursor,
    cluster_version,
    last_task,
    last_agent,
    last_workload,
    last_member,
    forgotten,
    capacity_version,
    loss_limit,
    losses_released,
    rules,
    audit_floor,
    drift_changed,
    floor,
    seat_tombstone_floor,
    event_floor,
    events_of_entry,
    epoch since 2,
    last_volume since 2,
    notified_through since 2,
});

/// A closure that encodes one row.
pub(super) type Row<'a> = Box<dyn Fn(&mut Writer) + 'a>;
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Row<'a>> + 'a>;

fn each<'a, R: 'a>(
    _state: &'a State,
    rows: impl IntoIterator<Item = R, IntoIter: 'a>,
    put: impl Fn(&R, &mut Writer) + Copy + 'a,
) -> Rows<'a> {
    let write = move |row: R| Box::new(move |to: &mut Writer| put(&row, to)) as Row<'a>;
    Box::new(rows.into_iter().map(write))
}

/// The rows of a per-seat map that has its own table, each prefixed with its seat ID.
fn seat_rows<'a, K: Form + Ord + 'a, V: Form + 'a>(
    state: &'a State,
    part: fn(&Seat) -> &OrdMap<K, V>,
) -> Rows<'a> {
    let rows = state.seats.values().flat_map(move |seat| {
        let rows = part(seat).iter();
        rows.map(move |(key, value)| (&seat.id, key, value))
    });
    each(state, rows, |(seat, key, value), to| {
        seat.put(to);
        key.put(to);
        value.put(to);
    })
}
