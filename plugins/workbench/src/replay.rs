//! Replays turns recorded in a cluster against a local component.

use kelson_model::text::{self, pluralize};
use kelson_scheduler_api::{
    Demand, Op, Operation, SchedulerHost as _, StateWrite, TurnOutcome, TurnRequest,
};
use kelson_state::codec::recording;
use kelson_state::codec::recording::{RecordedTurn, TurnReplayer};
use serde::Serialize;

use crate::scenario::Subject;

/// Bytes of a value that are shown.
const VALUE_BYTES: usize = 200;

/// Replays a recording turn by turn, until the first difference.
pub struct Replay<'a> {
    subject: &'a Subject,
    turns: std::vec::IntoIter<RecordedTurn>,
    player: TurnReplayer,
}

/// One replayed turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replayed {
    /// Its number, which is reused after an aborted or no-op turn.
    pub turn_no: u64,
    /// Wall time, RFC 3339.
    pub at: String,
    /// A summary of its input.
    pub shown: String,
    /// Its log lines in the replay.
    pub lines: Vec<String>,
    /// Its operations in the replay, or why it was aborted.
    pub wishes: Vec<String>,
    /// The first difference from the recording.
    pub difference: Option<String>,
}

impl<'a> Replay<'a> {
    /// Decodes a recording.
    ///
    /// # Errors
    /// The bytes are not a recording from this release.
    pub fn new(subject: &'a Subject, recording: &[u8]) -> Result<Self, String> {
        let turns = recording::read(recording).map_err(|error| error.to_string())?;
        Ok(Self {
            subject,
            turns: turns.into_iter(),
            player: TurnReplayer::default(),
        })
    }

    /// The name of the framework whose turn is next.
    pub fn framework(&self) -> Option<&str> {
        let turn = self.turns.as_slice().first()?;
        Some(turn.seat.framework.name.as_str())
    }
}

impl Iterator for Replay<'_> {
    type Item = Replayed;

    fn next(&mut self) -> Option<Replayed> {
        let (turn, host) = (self.turns.next()?, &self.subject.host);
        let request = self.player.next(&turn, &self.subject.digest);
        if turn.is_restored {
            host.drop_instance(&request.seat);
        }
        host.clear_logs();
        let result = host.turn(&request);
        let fault = result.as_ref().err().map(ToString::to_string);
        let outcome = result.unwrap_or_default();
        let actual = describe_outcome(&outcome, fault.as_deref());
        let recorded = describe_outcome(&turn.outcome, turn.failure.as_deref());
        let difference = match self.player.missed() {
            Some(what) => Some(format!(
                "it reads {what}, which the recorded component did not"
            )),
            // The location of a trap differs between builds.
            None if fault.is_some() && turn.failure.is_some() => None,
            None => first_difference(&recorded, &actual),
        };
        if difference.is_some() {
            self.turns = Vec::new().into_iter();
        }
        let lines = host.log_lines(&request.seat.framework, None).into_iter();
        let lines = lines.map(|line| format!("{} {}", line.level.as_str(), line.text));
        Some(Replayed {
            turn_no: request.turn_no,
            at: request.wall.to_string(),
            shown: describe_input(&request, turn.is_restored),
            lines: lines.collect(),
            wishes: actual,
            difference,
        })
    }
}

fn first_difference(recorded: &[String], actual: &[String]) -> Option<String> {
    let mut places = 0..recorded.len().max(actual.len());
    let place = places.find(|place| recorded.get(*place) != actual.get(*place))?;
    let at = |all: &[String]| all.get(place).cloned().unwrap_or("nothing more".to_owned());
    Some(format!(
        "recorded: {}\nhere:     {}",
        at(recorded),
        at(actual)
    ))
}

fn describe_input(request: &TurnRequest, is_restored: bool) -> String {
    let counts = [
        (request.changed.workloads.len(), "workload"),
        (request.changed.tasks.len(), "task"),
        (request.offers.len(), "offer"),
        (request.refusals.len(), "refusal"),
        (request.calls.len(), "call"),
        (request.messages.len(), "message"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, noun)| pluralize(u64::try_from(count).unwrap_or(0), noun));
    let restored = is_restored.then(|| "a new instance".to_owned());
    let refused = request.refusals.first();
    let refused = refused.map(|row| format!("first refused: {}", row.reason));
    let all: Vec<String> = restored.into_iter().chain(counts).chain(refused).collect();
    match all.is_empty() {
        true => "nothing new".to_owned(),
        false => all.join(", "),
    }
}

/// Describes each effect of an outcome in one line.
fn describe_outcome(outcome: &TurnOutcome, fault: Option<&str>) -> Vec<String> {
    let mut all: Vec<String> = fault.iter().map(|it| format!("aborted: {it}")).collect();
    all.extend(outcome.operations.iter().map(operation));
    all.extend(outcome.writes.iter().map(write));
    all.extend(
        outcome
            .demand
            .iter()
            .map(|_| "replace all demand".to_owned()),
    );
    let rows = outcome.demand.iter().flatten();
    all.extend(rows.chain(&outcome.demand_changes).map(demand));
    all.extend(outcome.wake_at.map(|at| format!("wake at {} ms", at.0)));
    all.extend(outcome.wake_at_wall.map(|at| format!("wake at {at}")));
    all
}

fn in_group(what: String, group: u32) -> String {
    match group {
        0 => what,
        _ => format!("{what}, in group {group}"),
    }
}

fn operation(Operation { group, op }: &Operation) -> String {
    let what = match op {
        Op::Launch {
            workload,
            generation,
            template,
            slot,
            agent,
            environment,
            resources,
        } => {
            let variables = environment.iter().map(|(name, it)| format!(" {name}={it}"));
            let sizes = resources.iter().map(|(name, it)| format!(" {name}:{it}"));
            let more: String = variables.chain(sizes).collect();
            format!(
                "launch slot {slot} of {workload} (generation {generation}, template {template}) on {agent}{more}"
            )
        }
        Op::Kill { task, reason } => format!("end {task} ({})", reason.as_str()),
        Op::Forget { task } => format!("forget {task}"),
        Op::SetStatus {
            workload,
            generation,
            health,
            rollout,
            reason,
            message,
        } => {
            format!(
                "status of {workload} (generation {generation}): {health}, rollout {rollout:?}, reason '{reason}': {message}"
            )
        }
        Op::SetGoodGeneration {
            workload,
            generation,
        } => {
            format!("mark generation {generation} of {workload} as good")
        }
        Op::Quarantine {
            workload,
            generation,
            reason,
        } => {
            format!("mark generation {generation} of {workload} as failed: {reason}")
        }
        Op::Note { workload, text } => format!("note of {workload}: {text}"),
        Op::Reply { call, answer } if answer.is_done => {
            format!("answer call {call}: {}", answer.text)
        }
        Op::Reply { call, answer } => format!("refuse call {call}: {}", answer.text),
        Op::Send { task, body } => format!("tell {task}: {body}"),
    };
    in_group(what, *group)
}

fn write(StateWrite { group, key, value }: &StateWrite) -> String {
    let what = match value.as_deref().map(|it| (it, std::str::from_utf8(it))) {
        None => format!("delete {key}"),
        Some((_, Ok(value))) if value.len() <= VALUE_BYTES => format!("keep {key} = {value}"),
        Some((bytes, value)) => {
            let begin = text::truncate(value.unwrap_or_default(), VALUE_BYTES);
            format!(
                "keep {key} = {begin} ({})",
                kelson_model::id::Digest::of(bytes)
            )
        }
    };
    in_group(what, *group)
}

fn demand(row: &Demand) -> String {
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
        together,
        spares_others,
    } = row;
    let more = [
        agent.map(|agent| format!(", on {agent}")),
        (*priority != 0).then(|| format!(", priority {priority}")),
        (*choices > 0).then(|| format!(", among {choices}")),
        together.map(|it| format!(", {} together until {} ms", it.min, it.until.0)),
        spares_others.then(|| ", sparing others".to_owned()),
    ];
    let more: String = more.into_iter().flatten().collect();
    format!(
        "want {count} of {workload} (key {key}, generation {generation}, template {template}, {placement:?}{more})"
    )
}
