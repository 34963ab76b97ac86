//! The columnar encoding of a turn's operations, state writes and demand.
//!
//! Operations are grouped by kind, and a run-length list of kinds before them preserves their
//! order. `kernel/scheduler-api/src/turn_size.rs` computes the maximum size of each row.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_scheduler_api::refusal::{RefusalCode, RefusalDetails, RefusedOp};
use kelson_scheduler_api::{
    CallAnswer, Demand, GangSpec, Op, Operation, Placement, RefusalRow, StateWrite,
};

use super::columns::{narrow, put_columns, take_columns};
use crate::command::CommitTurn;
use crate::encoding::{CodecError, Columns, FieldCodec, Form, Name, Numbered, Reader, Writer};

form!(CommitTurn {
    seat, turn_no, component, cursor, common_cursor, operations as Columns, writes as Columns,
    demand as Columns, demand_changes as Columns, wake_at, wake_at_wall since 2, heard since 2,
});
form!(RefusalRow { group, subject, reason as UnhashedName, details since 2 });
form!(RefusalDetails { kind, code, slot });

numbers!(Placement, "placement" { 0 = Spread, 1 = Pack });
numbers!(RefusedOp, "refused operation" {
    0 = Several, 1 = Launch, 2 = Kill, 3 = Forget, 4 = SetStatus, 5 = SetGoodGeneration,
    6 = Quarantine, 7 = Note, 8 = Demand, 9 = Write, 10 = Reply, 11 = Send,
});
numbers!(RefusalCode, "code of a refusal" {
    0 = Other, 1 = NotOffered, 2 = Unknown, 3 = Over, 4 = Quarantined, 5 = NoPlace,
    6 = NamespaceLimit, 7 = Beyond,
});

/// The kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Launch,
    Kill,
    Forget,
    SetStatus,
    SetGoodGeneration,
    Quarantine,
    Note,
    Reply,
    Send,
}

numbers!(Kind, "operation" {
    0 = Launch, 1 = Kill, 2 = Forget, 3 = SetStatus, 4 = SetGoodGeneration, 5 = Quarantine, 6 = Note,
    20 = Reply, 21 = Send,
});

impl Kind {
    const ALL: [Self; 9] = [
        Self::Launch,
        Self::Kill,
        Self::Forget,
        Self::SetStatus,
        Self::SetGoodGeneration,
        Self::Quarantine,
        Self::Note,
        Self::Reply,
        Self::Send,
    ];

    /// The cluster version that introduced it.
    fn since(self) -> u32 {
        match self {
            Self::Launch
            | Self::Kill
            | Self::Forget
            | Self::SetStatus
            | Self::SetGoodGeneration
            | Self::Quarantine
            | Self::Note => 0,
            Self::Reply | Self::Send => Feature::TaskMessages.since(),
        }
    }

    /// The numbers of integer and string columns.
    fn shape(self) -> (usize, usize) {
        match self {
            Self::Launch => (6, 0),
            Self::Kill => (3, 0),
            Self::Forget => (2, 0),
            Self::SetStatus => (5, 2),
            Self::SetGoodGeneration => (3, 0),
            Self::Quarantine => (3, 1),
            Self::Note => (2, 1),
            Self::Reply => (3, 1),
            Self::Send => (2, 1),
        }
    }
}

/// An operation as a row: its group, then the fields of its kind.
struct Row<'a> {
    kind: Kind,
    numbers: [u64; 6],
    texts: [&'a str; 2],
}

impl<'a> Row<'a> {
    fn from_operation(operation: &'a Operation) -> Self {
        let Operation { group, op } = operation;
        let group = u64::from(*group);
        let (kind, numbers, texts) = match op {
            Op::Launch {
                workload,
                generation,
                template,
                slot,
                agent,
                environment: _,
                resources: _,
            } => {
                let (template, slot) = (u64::from(*template), u64::from(*slot));
                let numbers = [group, workload.0, *generation, template, slot, agent.0];
                (Kind::Launch, numbers, ["", ""])
            }
            Op::Kill { task, reason } => {
                let numbers = [group, task.0, reason.number(), 0, 0, 0];
                (Kind::Kill, numbers, ["", ""])
            }
            Op::Forget { task } => (Kind::Forget, [group, task.0, 0, 0, 0, 0], ["", ""]),
            Op::SetStatus {
                workload,
                generation,
                health,
                rollout,
                reason,
                message,
            } => {
                let (health, rollout) = (health.number(), rollout.number());
                let numbers = [group, workload.0, *generation, health, rollout, 0];
                (Kind::SetStatus, numbers, [reason.as_str(), message])
            }
            Op::SetGoodGeneration {
                workload,
                generation,
            } => {
                let numbers = [group, workload.0, *generation, 0, 0, 0];
                (Kind::SetGoodGeneration, numbers, ["", ""])
            }
            Op::Quarantine {
                workload,
                generation,
                reason,
            } => {
                let numbers = [group, workload.0, *generation, 0, 0, 0];
                (Kind::Quarantine, numbers, [reason.as_str(), ""])
            }
            Op::Note { workload, text } => {
                let numbers = [group, workload.0, 0, 0, 0, 0];
                (Kind::Note, numbers, [text.as_str(), ""])
            }
            Op::Reply { call, answer } => {
                let numbers = [group, call.0, u64::from(answer.is_done), 0, 0, 0];
                (Kind::Reply, numbers, [answer.text.as_str(), ""])
            }
            Op::Send { task, body } => {
                let numbers = [group, task.0, 0, 0, 0, 0];
                (Kind::Send, numbers, [body.as_str(), ""])
            }
        };
        Self {
            kind,
            numbers,
            texts,
        }
    }

    fn operation(self) -> Result<Operation, CodecError> {
        let [group, first, second, third, fourth, fifth] = self.numbers;
        let (workload, task) = (WorkloadId(first), TaskId(first));
        let [text, more] = self.texts.map(str::to_owned);
        let op = match self.kind {
            Kind::Launch => Op::Launch {
                workload,
                generation: second,
                template: narrow(third)?,
                slot: narrow(fourth)?,
                agent: AgentId(fifth),
                environment: BTreeMap::new(),
                resources: BTreeMap::new(),
            },
            Kind::Kill => Op::Kill {
                task,
                reason: Numbered::numbered(second)?,
            },
            Kind::Forget => Op::Forget { task },
            Kind::SetStatus => Op::SetStatus {
                workload,
                generation: second,
                health: Numbered::numbered(third)?,
                rollout: Numbered::numbered(fourth)?,
                reason: text,
                message: more,
            },
            Kind::SetGoodGeneration => Op::SetGoodGeneration {
                workload,
                generation: second,
            },
            Kind::Quarantine => Op::Quarantine {
                workload,
                generation: second,
                reason: text,
            },
            Kind::Note => Op::Note { workload, text },
            Kind::Reply => Op::Reply {
                call: Index(first),
                answer: CallAnswer {
                    is_done: decode_bool(second)?,
                    text,
                },
            },
            Kind::Send => Op::Send { task, body: text },
        };
        Ok(Operation {
            group: narrow(group)?,
            op,
        })
    }
}

fn decode_bool(number: u64) -> Result<bool, CodecError> {
    match number {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(CodecError::Value("yes or no")),
    }
}

/// The count, the kind and length of each run, the rows of each kind, and finally the launch
/// overrides.
impl FieldCodec<Vec<Operation>> for Columns {
    fn put(value: &Vec<Operation>, to: &mut Writer) {
        let rows: Vec<Row<'_>> = value.iter().map(Row::from_operation).collect();
        to.count(rows.len());
        for run in rows.chunk_by(|one, other| one.kind == other.kind) {
            if let Some(first) = run.first() {
                if to.level() < first.kind.since() {
                    to.refuse(CodecError::NotYet {
                        what: "an operation of a turn",
                        since: first.kind.since(),
                        version: to.level(),
                    });
                }
                first.kind.put(to);
            }
            to.count(run.len());
        }
        for kind in Kind::ALL {
            let (width, texts) = kind.shape();
            let of_kind = || rows.iter().filter(|row| row.kind == kind);
            let numbers: Vec<[u64; 6]> = of_kind().map(|row| row.numbers).collect();
            put_columns(&numbers, width, to);
            for row in of_kind() {
                row.texts.iter().take(texts).for_each(|text| to.name(text));
            }
        }
        put_launch_overrides(value, to);
    }

    fn take(from: &mut Reader<'_>) -> Result<Vec<Operation>, CodecError> {
        let count = from.count(2)?;
        let mut runs: Vec<(Kind, usize)> = Vec::new();
        let mut total = 0_usize;
        while total < count {
            let kind = Kind::take(from)?;
            let length: usize = from.small()?;
            total = total.saturating_add(length);
            let is_new = runs.last().is_none_or(|(last, _)| *last != kind);
            let is_known = kind.since() <= from.level();
            if length == 0 || total > count || !is_new || !is_known {
                return Err(CodecError::Value("a run of operations"));
            }
            runs.push((kind, length));
        }
        let mut kinds = Vec::new();
        for kind in Kind::ALL {
            let of_kind = runs.iter().filter(|(other, _)| *other == kind);
            let rows = take_rows(kind, of_kind.map(|(_, length)| length).sum(), from)?;
            kinds.push((kind, rows.into_iter()));
        }
        let mut operations = Vec::new();
        for (kind, length) in runs {
            let rows = kinds.iter_mut().find(|(other, _)| *other == kind);
            for row in rows.into_iter().flat_map(|(_, rows)| rows).take(length) {
                operations.push(row.operation()?);
            }
        }
        if Feature::LaunchOverrides.is_in(from.level()) {
            take_launch_overrides(&mut operations, from)?;
        }
        Ok(operations)
    }
}

/// Writes the number of launches with overrides and then, for each, the number of operations since
/// the previous one, its environment and its resources.
fn put_launch_overrides(operations: &[Operation], to: &mut Writer) {
    let places = operations.iter().enumerate();
    let launches = places.filter_map(|(place, operation)| {
        let Op::Launch {
            environment,
            resources,
            ..
        } = &operation.op
        else {
            return None;
        };
        let has_overrides = !environment.is_empty() || !resources.is_empty();
        has_overrides.then_some((place, environment, resources))
    });
    let launches: Vec<_> = launches.collect();
    if !Feature::LaunchOverrides.is_in(to.level()) {
        if !launches.is_empty() {
            to.refuse(CodecError::NotYet {
                what: "the environment or size of a launch",
                since: Feature::LaunchOverrides.since(),
                version: to.level(),
            });
        }
        return;
    }
    to.count(launches.len());
    let mut next = 0;
    for (place, environment, resources) in launches {
        to.count(place - next);
        Name::put(environment, to);
        Name::put(resources, to);
        next = place + 1;
    }
}

fn take_launch_overrides(
    operations: &mut [Operation],
    from: &mut Reader<'_>,
) -> Result<(), CodecError> {
    let mut rest = operations.iter_mut();
    for _ in 0..from.count(5)? {
        let between = from.small()?;
        let launch = rest.nth(between).map(|operation| &mut operation.op);
        let Some(Op::Launch {
            environment,
            resources,
            ..
        }) = launch
        else {
            return Err(CodecError::Value("a launch that says more"));
        };
        *environment = Name::take(from)?;
        *resources = Name::take(from)?;
        if environment.is_empty() && resources.is_empty() {
            return Err(CodecError::Value("what more a launch says"));
        }
    }
    Ok(())
}

fn take_rows<'a>(
    kind: Kind,
    count: usize,
    from: &mut Reader<'a>,
) -> Result<Vec<Row<'a>>, CodecError> {
    let (width, texts) = kind.shape();
    let mut rows = Vec::new();
    for numbers in take_columns(count, width, from)? {
        rows.push(Row {
            kind,
            numbers,
            texts: ["", ""],
        });
    }
    for row in &mut rows {
        for text in row.texts.iter_mut().take(texts) {
            *text = from.name()?;
        }
    }
    Ok(rows)
}

/// A column of groups, then each key and value. A value is prefixed with its length plus one; 0
/// deletes the pair.
impl FieldCodec<Vec<StateWrite>> for Columns {
    fn put(value: &Vec<StateWrite>, to: &mut Writer) {
        to.count(value.len());
        let groups: Vec<[u64; 1]> = value.iter().map(|write| [u64::from(write.group)]).collect();
        put_columns(&groups, 1, to);
        for StateWrite {
            group: _,
            key,
            value,
        } in value
        {
            to.name(key);
            match value {
                None => to.number(0),
                Some(bytes) => {
                    to.count(bytes.len().saturating_add(1));
                    to.raw(bytes);
                }
            }
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Vec<StateWrite>, CodecError> {
        let count = from.count(3)?;
        let mut writes = Vec::new();
        for [group] in take_columns(count, 1, from)? {
            let key = from.name()?.to_owned();
            let length: usize = from.small()?;
            let value = match length.checked_sub(1) {
                None => None,
                Some(length) => Some(from.raw(length)?.to_vec()),
            };
            writes.push(StateWrite {
                group: narrow(group)?,
                key,
                value,
            });
        }
        Ok(writes)
    }
}

/// The number of columns of a demand row at a level.
fn demand_width(level: u32) -> usize {
    if Feature::PinnedDemands.is_in(level) {
        10
    } else {
        7
    }
}

impl FieldCodec<Vec<Demand>> for Columns {
    fn put(value: &Vec<Demand>, to: &mut Writer) {
        let level = to.level();
        let is_new =
            |demand: &Demand| demand.agent.is_some() || demand.choices > 0 || demand.spares_others;
        if !Feature::PinnedDemands.is_in(level) && value.iter().any(is_new) {
            to.refuse(CodecError::NotYet {
                what: "what a demand asks of agents",
                since: Feature::PinnedDemands.since(),
                version: level,
            });
        }
        to.count(value.len());
        let rows: Vec<[u64; 10]> = value.iter().map(demand_row).collect();
        put_columns(&rows, demand_width(level), to);
        put_gangs(value, to);
    }

    fn take(from: &mut Reader<'_>) -> Result<Vec<Demand>, CodecError> {
        let width = demand_width(from.level());
        let count = from.count(width)?;
        let rows = take_columns(count, width, from)?.into_iter();
        let mut rows = rows.map(demand_of).collect::<Result<Vec<Demand>, _>>()?;
        if Feature::Gangs.is_in(from.level()) {
            take_gangs(&mut rows, from)?;
        }
        Ok(rows)
    }
}

/// Writes the number of gang rows and then, for each, the number of rows since the previous one and
/// its gang settings.
fn put_gangs(rows: &[Demand], to: &mut Writer) {
    let places = rows.iter().enumerate();
    let gangs = places.filter_map(|(place, row)| Some((place, row.together?)));
    let gangs: Vec<(usize, GangSpec)> = gangs.collect();
    if !Feature::Gangs.is_in(to.level()) {
        if !gangs.is_empty() {
            to.refuse(CodecError::NotYet {
                what: "a demand for tasks that start together",
                since: Feature::Gangs.since(),
                version: to.level(),
            });
        }
        return;
    }
    to.count(gangs.len());
    let mut next = 0;
    for (place, GangSpec { min, until }) in gangs {
        to.count(place - next);
        min.put(to);
        until.put(to);
        next = place + 1;
    }
}

fn take_gangs(rows: &mut [Demand], from: &mut Reader<'_>) -> Result<(), CodecError> {
    let mut rest = rows.iter_mut();
    for _ in 0..from.count(3)? {
        let row = rest.nth(from.small()?);
        let row = row.ok_or(CodecError::Value("a row of demand"))?;
        row.together = Some(GangSpec {
            min: Form::take(from)?,
            until: Form::take(from)?,
        });
    }
    Ok(())
}

impl FieldCodec<Option<Vec<Demand>>> for Columns {
    fn put(value: &Option<Vec<Demand>>, to: &mut Writer) {
        to.byte(u8::from(value.is_some()));
        if let Some(rows) = value {
            Self::put(rows, to);
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Option<Vec<Demand>>, CodecError> {
        bool::take(from)?.then(|| Self::take(from)).transpose()
    }
}

impl FieldCodec<Arc<Vec<Demand>>> for Columns {
    fn put(value: &Arc<Vec<Demand>>, to: &mut Writer) {
        <Self as FieldCodec<Vec<Demand>>>::put(value, to);
    }

    fn take(from: &mut Reader<'_>) -> Result<Arc<Vec<Demand>>, CodecError> {
        <Self as FieldCodec<Vec<Demand>>>::take(from).map(Arc::new)
    }
}

fn demand_row(demand: &Demand) -> [u64; 10] {
    let Demand {
        key,
        workload,
        generation,
        template,
        count,
        placement,
        priority,
        agent,
        choices,
        together: _,
        spares_others,
    } = demand;
    [
        *key,
        workload.0,
        *generation,
        u64::from(*template),
        u64::from(*count),
        placement.number(),
        i64::from(*priority).cast_unsigned(),
        agent.map_or(0, |agent| agent.0),
        u64::from(*choices),
        u64::from(*spares_others),
    ]
}

fn demand_of(row: [u64; 10]) -> Result<Demand, CodecError> {
    let [
        key,
        workload,
        generation,
        template,
        count,
        placement,
        priority,
        agent,
        choices,
        spares_others,
    ] = row;
    Ok(Demand {
        key,
        workload: WorkloadId(workload),
        generation,
        template: narrow(template)?,
        count: narrow(count)?,
        placement: Numbered::numbered(placement)?,
        priority: i32::try_from(priority.cast_signed()).map_err(|_| CodecError::Number)?,
        agent: (agent > 0).then_some(AgentId(agent)),
        choices: narrow(choices)?,
        together: None,
        spares_others: decode_bool(spares_others)?,
    })
}
