//! Encodings of tasks, status updates and seats.

use kelson_model::feature::Feature;
use kelson_model::restart::{RestartStage, Restarts};
use kelson_model::task::{CheckState, Exit, ExitCause, StopReason, TaskState, TaskStatus};
use kelson_scheduler_api::{CallAnswer, Message};

use super::columns::{put_columns, take_columns};
use crate::command::RecordStatuses;
use crate::encoding::{CodecError, Form, Numbered, Reader, Writer};
use crate::record::{
    Call, Client, NamespaceRecord, Seat, Staged, StopOrder, Task, TaskMailbox, TaskMessageUpdate,
};

form!(Task {
    id, workload, object, seat, generation, template, template_id, slot, agent, resources,
    ports as Name, stop, assignment, state, state_since, health, healthy_since, is_ready, pid,
    started_at, exit, sequence, attempts, refusals, is_forgotten, isolation as Name,
    message as Name, environment as Name since 2, restarts since 4, inherited_restarts since 4,
});
form!(Restarts { count, streak, stage, reason as Name });
form!(StopOrder { reason, by });
form!(Exit { code, signal, oom, by_agent, reason as UnhashedName, cause, taken_ports });
// Pairs, calls, messages, mailboxes, staged objects and staged prunes can be large, so they have
// their own tables.
form!(Seat {
    id, turn_no, cursor, demand as Columns, demand_version, wake_at, pairs as Omitted, pairs_size, said_at,
    refusals, used, wake_at_wall since 2, calls as Omitted, heard since 2, messages as Omitted,
    mailboxes as Omitted, waiting_size since 2, recipients as Omitted, pairs_before as Omitted,
    skipped as Omitted, isolated as Omitted,
});
form!(Call { verb as Name, arguments, by, since, answer });
form!(CallAnswer { is_done, text });
form!(Message { task, number, body });
form!(TaskMailbox {
    last_received,
    last_sent,
    waiting,
    sent_at
});
form!(TaskMessageUpdate {
    task,
    first,
    messages,
    acknowledged,
    recorded
});
form!(Staged { revision, parts, objects as Omitted, prune as Omitted });
form!(NamespaceRecord { weight, used });
form!(Client {
    sequence,
    reply,
    at,
    earlier,
    gaps
});

numbers!(TaskState, "state of a task" {
    0 = Staging, 1 = Starting, 2 = Running, 3 = Stopping, 4 = Finished, 5 = Failed, 6 = Killed,
    7 = Lost,
});
numbers!(RestartStage, "stage of a restart" { 0 = Proposed, 1 = Accepted, 2 = Declined });
numbers!(CheckState, "state of a check" { 0 = Unknown, 1 = Healthy, 2 = Unhealthy });
numbers!(StopReason, "reason to stop" {
    0 = Replaced, 1 = ScaledDown, 2 = Removed, 3 = Unhealthy, 4 = ByHand, 5 = Drained,
    6 = Preempted,
});
numbers!(ExitCause, "cause of an exit" {
    0 = AgentGone, 1 = MachineRestarted, 2 = ShimDied, 3 = RecordsUnreadable, 4 = NotThere,
    5 = PortsTaken, 6 = AgentEnds, 7 = Fenced, 8 = MachineUnfit,
});

/// Flags for a status's readiness and optional fields.
const READY: u64 = 1;
const PID: u64 = 2;
const STARTED: u64 = 4;
const EXIT: u64 = 8;
const RESTARTS: u64 = 16;

/// The numeric fields are stored in columns, followed by each status's strings and exit.
impl Form for RecordStatuses {
    fn put(&self, to: &mut Writer) {
        let Self {
            agent,
            incarnation,
            statuses,
        } = self;
        agent.put(to);
        incarnation.put(to);
        to.count(statuses.len());
        let rows: Vec<[u64; 8]> = statuses.iter().map(numbers_of).collect();
        put_columns(&rows, 8, to);
        for status in statuses {
            to.name(&status.isolation);
            to.name(&status.message);
            if let Some(exit) = &status.exit {
                exit.put(to);
            }
            if let Some(restarts) = &status.restarts {
                if !Feature::Restarts.is_in(to.level()) {
                    to.refuse(CodecError::NotYet {
                        what: "restarts",
                        since: Feature::Restarts.since(),
                        version: to.level(),
                    });
                }
                restarts.put(to);
            }
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let agent = Form::take(from)?;
        let incarnation = Form::take(from)?;
        let count = from.count(10)?;
        let mut statuses = Vec::new();
        for row in take_columns(count, 8, from)? {
            statuses.push(status_of(row, from)?);
        }
        Ok(Self {
            agent,
            incarnation,
            statuses,
        })
    }
}

fn numbers_of(status: &TaskStatus) -> [u64; 8] {
    let TaskStatus {
        task,
        sequence,
        state,
        health,
        ready,
        pid,
        started_at,
        healthy_for,
        exit,
        isolation: _,
        message: _,
        restarts,
    } = status;
    let bit = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
    let flags = bit(*ready, READY)
        | bit(pid.is_some(), PID)
        | bit(started_at.is_some(), STARTED)
        | bit(exit.is_some(), EXIT)
        | bit(restarts.is_some(), RESTARTS);
    [
        task.0,
        *sequence,
        state.number(),
        health.number(),
        flags,
        pid.map_or(0, u64::from),
        started_at.map_or(0, |at| at.0),
        *healthy_for,
    ]
}

fn status_of(row: [u64; 8], from: &mut Reader<'_>) -> Result<TaskStatus, CodecError> {
    let [
        task,
        sequence,
        state,
        health,
        flags,
        pid,
        started,
        healthy_for,
    ] = row;
    let has = |bit: u64| flags & bit != 0;
    let pid = u32::try_from(pid).map_err(|_| CodecError::Number)?;
    let is_canonical = |bit: u64, number: u64| has(bit) || number == 0;
    if flags > READY | PID | STARTED | EXIT | RESTARTS
        || has(RESTARTS) && !Feature::Restarts.is_in(from.level())
        || !is_canonical(PID, u64::from(pid))
        || !is_canonical(STARTED, started)
    {
        return Err(CodecError::Value("what a status may have"));
    }
    Ok(TaskStatus {
        task: kelson_model::id::TaskId(task),
        sequence,
        state: Numbered::numbered(state)?,
        health: Numbered::numbered(health)?,
        ready: has(READY),
        pid: has(PID).then_some(pid),
        started_at: has(STARTED).then_some(kelson_model::time::WallTime(started)),
        healthy_for,
        isolation: from.name()?.to_owned(),
        message: from.name()?.to_owned(),
        exit: has(EXIT).then(|| Exit::take(from)).transpose()?,
        restarts: has(RESTARTS).then(|| Restarts::take(from)).transpose()?,
    })
}
