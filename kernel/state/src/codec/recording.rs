//! Records scheduler turns with all their inputs, so that they can be replayed elsewhere.
//!
//! *Flow:* the host runs a turn with a recorder's request, which logs every read of the state. A
//! [`TurnReplayer`] rebuilds the same requests from that log. *Limits:* a component that reads more
//! than the recorded one did gets empty answers, which the replayer reports.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use kelson_model::framework::Limits;
use kelson_model::id::{AgentId, Digest, TaskId, WorkloadId};
use kelson_model::resources::Amount;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{
    CallRow, Demand, Endpoint, Message, Offer, Op, Pairs, RecordingFormat, RefusalRow, SeatId,
    SeatRows, SeatView, Suitable, TurnError, TurnOutcome, TurnRecorder, TurnRequest,
};
use parking_lot::Mutex;

use super::recorded_turn::{decode_value, encode_value};
use crate::encoding::{CodecError, Form};

/// The first line of a recording. It names the format, which is independent of Kelson's version.
const HEADER: &str = "kelson turns 0.1.0\n";

/// The format in which a host writes the recordings that [`read`] decodes.
pub const FORMAT: RecordingFormat = RecordingFormat {
    begin: |request| Box::new(Recorder::new(request)),
    join,
};

/// One turn; its first fields are those of [`TurnRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedTurn {
    /// The seat that ran the turn.
    pub seat: SeatId,
    /// The component that ran it.
    pub component: Digest,
    pub(crate) limits: Limits,
    pub(crate) config: Arc<str>,
    pub(crate) turn_no: u64,
    pub(crate) now: ClusterTime,
    pub(crate) wall: WallTime,
    pub(crate) seed: u64,
    pub(crate) changed: SeatRows,
    pub(crate) offers: Vec<Offer>,
    pub(crate) refusals: Vec<RefusalRow>,
    pub(crate) calls: Vec<CallRow>,
    pub(crate) messages: Vec<Message>,
    /// Whether it needs no earlier turn, because `pairs` is complete.
    pub(crate) is_first: bool,
    /// The seat's key-value pairs that changed since the previous turn.
    pub(crate) pairs: Vec<(String, Option<Arc<[u8]>>)>,
    /// The results of state reads, by query.
    pub(crate) answers: Pairs,
    /// Whether it was the first of its instance.
    pub is_restored: bool,
    /// Its output, without log lines; empty if it was aborted.
    pub outcome: TurnOutcome,
    /// Why it was aborted.
    pub failure: Option<String>,
}

/// Joins turns returned by [`Recorder::finish`] into a recording.
fn join(turns: Vec<Arc<[u8]>>) -> Vec<u8> {
    [HEADER.as_bytes(), &encode_value(&turns)].concat()
}

/// Decodes a recording.
///
/// # Errors
/// The bytes are not a recording in a known format.
pub fn read(bytes: &[u8]) -> Result<Vec<RecordedTurn>, CodecError> {
    let turns = bytes.strip_prefix(HEADER.as_bytes());
    let turns = turns.ok_or(CodecError::Value("a recording of this version of Kelson"))?;
    let turns: Vec<Arc<[u8]>> = decode_value(turns)?;
    turns.iter().map(|turn| decode_value(turn)).collect()
}

/// A view that records the answers of another view, or replays them.
struct RecordingView {
    /// The underlying view; `None` during replay.
    real: Option<Arc<dyn SeatView>>,
    answers: Mutex<Pairs>,
    /// The first query without a recorded answer.
    missed: Mutex<Option<String>>,
}

impl RecordingView {
    fn new(real: Option<Arc<dyn SeatView>>, answers: Pairs) -> Arc<Self> {
        Arc::new(Self {
            real,
            answers: Mutex::new(answers),
            missed: Mutex::default(),
        })
    }

    fn answer<T: Form + Default>(&self, query: String, ask: impl FnOnce(&dyn SeatView) -> T) -> T {
        if let Some(real) = &self.real {
            let answer = ask(real.as_ref());
            self.answers
                .lock()
                .insert(query, encode_value(&answer).into());
            return answer;
        }
        let recorded = self.answers.lock().get(&query).cloned();
        recorded
            .and_then(|it| decode_value(&it).ok())
            .unwrap_or_else(|| {
                self.missed.lock().get_or_insert(query);
                T::default()
            })
    }
}

/// Prefixes of the queries whose answers stay valid in later turns.
const STABLE_QUERIES: [&str; 2] = ["the specification", "the name"];

impl SeatView for RecordingView {
    fn all_rows(&self) -> SeatRows {
        self.answer("all rows".to_owned(), |it| it.all_rows())
    }

    fn row_count(&self) -> usize {
        let count = |it: &dyn SeatView| u64::try_from(it.row_count()).unwrap_or(u64::MAX);
        usize::try_from(self.answer("the number of rows".to_owned(), count)).unwrap_or(usize::MAX)
    }

    fn spec(&self, workload: WorkloadId, generation: u64) -> Option<String> {
        let [what, _] = STABLE_QUERIES;
        let query = format!("{what} of {workload} in generation {generation}");
        self.answer(query, |it| it.spec(workload, generation))
    }

    fn name(&self, workload: WorkloadId) -> Option<String> {
        let [_, what] = STABLE_QUERIES;
        self.answer(format!("{what} of {workload}"), |it| it.name(workload))
    }

    fn attributes(&self, agent: AgentId) -> Option<Arc<Vec<(String, String)>>> {
        self.answer(format!("the attributes of {agent}"), |it| {
            it.attributes(agent)
        })
    }

    fn exit_reason(&self, task: TaskId) -> Option<String> {
        self.answer(format!("the end of {task}"), |it| it.exit_reason(task))
    }

    fn endpoint(&self, task: TaskId) -> Option<Endpoint> {
        self.answer(format!("the endpoint of {task}"), |it| it.endpoint(task))
    }

    fn volumes(
        &self,
        id: WorkloadId,
        generation: u64,
        template: u32,
    ) -> Vec<(u32, Option<AgentId>)> {
        let query = format!("the volumes of {id}, generation {generation}, template {template}");
        self.answer(query, |it| it.volumes(id, generation, template))
    }

    fn suitable_agents(&self, asked: Suitable) -> Vec<(AgentId, bool)> {
        let query = format!("the agents of {asked:?}");
        self.answer(query, |it| it.suitable_agents(asked))
    }

    fn capacity_flags(&self, asked: Suitable, agents: &[(AgentId, bool)]) -> Vec<u32> {
        let query = format!("the capacity for {asked:?}");
        // A host without these bits recorded no answer.
        if self.real.is_none() && !self.answers.lock().contains_key(&query) {
            return Vec::new();
        }
        self.answer(query, |it| it.capacity_flags(asked, agents))
    }

    fn devices(&self, agent: AgentId, resource: &str) -> Vec<Amount> {
        let query = format!("the devices of {agent} that are {resource}");
        self.answer(query, |it| it.devices(agent, resource))
    }

    fn device_ids(&self, agent: AgentId, resource: &str) -> Vec<String> {
        let query = format!("the ids of the devices of {agent} that are {resource}");
        self.answer(query, |it| it.device_ids(agent, resource))
    }

    fn is_status_unchanged(&self, status: &Op) -> bool {
        // A status that the recorded component did not report counts as a change.
        let query = format!("{status:?}");
        let is_known = self.real.is_some() || self.answers.lock().contains_key(&query);
        is_known && self.answer(query, |it| it.is_status_unchanged(status))
    }

    fn demand(&self) -> Arc<Vec<Demand>> {
        self.answer("the demand".to_owned(), |it| RecordedDemand(it.demand()))
            .0
    }
}

/// The demand that a seat holds.
#[derive(Default)]
pub(crate) struct RecordedDemand(pub(crate) Arc<Vec<Demand>>);

/// Records one turn.
struct Recorder {
    /// The request with which to run the turn.
    request: TurnRequest,
    view: Arc<RecordingView>,
}

impl Recorder {
    /// Starts recording a turn.
    fn new(request: &TurnRequest) -> Self {
        let view = RecordingView::new(Some(Arc::clone(&request.view)), Pairs::new());
        // Whether the host reads these depends on the component, and a replay may use a different
        // one.
        let _recorded = (view.row_count(), view.demand());
        let request = TurnRequest {
            view: view.clone(),
            ..request.clone()
        };
        Self { request, view }
    }
}

impl TurnRecorder for Recorder {
    fn request(&self) -> &TurnRequest {
        &self.request
    }

    fn finish(
        self: Box<Self>,
        before: Option<&Pairs>,
        is_restored: bool,
        result: &Result<TurnOutcome, TurnError>,
    ) -> Arc<[u8]> {
        let (request, none) = (self.request, Pairs::new());
        let pairs = before.unwrap_or(&none).diff(&request.pairs);
        let pairs = pairs.map(|change| match change {
            DiffItem::Add(key, value)
            | DiffItem::Update {
                new: (key, value), ..
            } => (key.clone(), Some(Arc::clone(value))),
            DiffItem::Remove(key, _) => (key.clone(), None),
        });
        let turn = RecordedTurn {
            pairs: pairs.collect(),
            seat: request.seat,
            component: request.component,
            limits: request.limits,
            config: request.config,
            turn_no: request.turn_no,
            now: request.now,
            wall: request.wall,
            seed: request.seed,
            changed: request.changed,
            offers: request.offers,
            refusals: request.refusals,
            calls: request.calls,
            messages: request.messages,
            is_first: before.is_none(),
            answers: self.view.answers.lock().clone(),
            is_restored,
            outcome: result.clone().unwrap_or_default(),
            failure: result.as_ref().err().map(ToString::to_string),
        };
        encode_value(&turn).into()
    }
}

/// Rebuilds the requests of recorded turns, in order.
#[derive(Default)]
pub struct TurnReplayer {
    pairs: Pairs,
    stable_answers: Pairs,
    view: Option<Arc<RecordingView>>,
}

impl TurnReplayer {
    /// The request of the next turn, for this component.
    pub fn next(&mut self, turn: &RecordedTurn, component: &Digest) -> TurnRequest {
        if turn.is_first {
            self.pairs.clear();
        }
        for (key, value) in turn.pairs.iter().cloned() {
            match value {
                Some(value) => self.pairs.insert(key, value),
                None => self.pairs.remove(&key),
            };
        }
        let mut answers = self.stable_answers.clone();
        for (query, answer) in &turn.answers {
            answers.insert(query.clone(), Arc::clone(answer));
            if STABLE_QUERIES.iter().any(|it| query.starts_with(it)) {
                self.stable_answers
                    .insert(query.clone(), Arc::clone(answer));
            }
        }
        let view = RecordingView::new(None, answers);
        self.view = Some(Arc::clone(&view));
        TurnRequest {
            seat: turn.seat.clone(),
            component: component.clone(),
            limits: turn.limits.clone(),
            config: Arc::clone(&turn.config),
            turn_no: turn.turn_no,
            now: turn.now,
            wall: turn.wall,
            seed: turn.seed,
            changed: turn.changed.clone(),
            offers: turn.offers.clone(),
            refusals: turn.refusals.clone(),
            calls: turn.calls.clone(),
            messages: turn.messages.clone(),
            pairs: self.pairs.clone(),
            view,
            is_throw_away: false,
        }
    }

    /// The first query of the last request that the recording could not answer.
    pub fn missed(&self) -> Option<String> {
        self.view.as_ref()?.missed.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::object::{Health, RolloutState};

    use super::*;

    #[test]
    fn the_header_and_the_debug_text_in_stored_queries_are_frozen() {
        assert!(join(Vec::new()).starts_with(b"kelson turns 0.1.0\n"));
        let (workload, generation) = (WorkloadId(1), 2);
        let agents = Suitable {
            workload,
            generation,
            template: 3,
            after: AgentId(4),
            most: 5,
        };
        let status = Op::SetStatus {
            workload,
            generation,
            health: Health::Healthy,
            rollout: RolloutState::Complete,
            reason: "a".into(),
            message: "b".into(),
        };
        assert_eq!(
            format!("{agents:?}"),
            "Suitable { workload: WorkloadId(1), generation: 2, template: 3, after: AgentId(4), most: 5 }"
        );
        assert_eq!(
            format!("{status:?}"),
            r#"SetStatus { workload: WorkloadId(1), generation: 2, health: Healthy, rollout: Complete, reason: "a", message: "b" }"#
        );
    }
}
