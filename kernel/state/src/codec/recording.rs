//! Recordings: turns with all that they were a function of, so that they can be taken again on
//! another machine.
//!
//! *Flow:* a host hands a turn the request of a recorder, which notes what is read of the
//! state; a [`Player`] makes the same requests of those notes. *Caveats:* only the version of the
//! program that wrote a recording reads it; a component that reads more than the recorded one did
//! finds nothing there, and the player says so.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use imbl::ordmap::DiffItem;
use kelson_model::framework::Limits;
use kelson_model::id::{AgentId, Digest, TaskId, WorkloadId};
use kelson_model::resources::Amount;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{
    CallRow, Demand, Endpoint, Message, Offer, Op, Pairs, RecordingFormat, RefusalRow, SeatId,
    SeatRows, SeatView, Suitable, TurnFault, TurnOutcome, TurnRecorder, TurnRequest,
};

use super::error::FormError;
use super::recorded_turn::{bytes_of, value_of};
use super::schema::Form;

/// What a recording begins with.
const HEAD: &str = concat!("kelson turns ", env!("CARGO_PKG_VERSION"), "\n");

/// The format in which a host writes the recordings that [`read`] decodes.
pub const FORMAT: RecordingFormat = RecordingFormat {
    begin: |request| Box::new(Recorder::new(request)),
    join,
};

/// One turn; its first fields are those of [`TurnRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedTurn {
    /// Whose turn it was.
    pub seat: SeatId,
    /// The component that has taken it.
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
    /// Whether no turn before it is needed: `pairs` are all that there are.
    pub(crate) is_first: bool,
    /// The seat's pairs that are not as in the turn before.
    pub(crate) pairs: Vec<(String, Option<Arc<[u8]>>)>,
    /// What was read of the state, by question.
    pub(crate) answers: Pairs,
    /// Whether it was the first of its instance.
    pub is_restored: bool,
    /// What it has wished for, without its lines; nothing where it was void.
    pub outcome: TurnOutcome,
    /// Why it was void.
    pub fault: Option<String>,
}

/// Makes a recording of turns as [`Recorder::finish`] gives them.
fn join(turns: Vec<Arc<[u8]>>) -> Vec<u8> {
    [HEAD.as_bytes(), &bytes_of(&turns)].concat()
}

/// Reads a recording.
///
/// # Errors
/// It is none, or another version's.
pub fn read(bytes: &[u8]) -> Result<Vec<RecordedTurn>, FormError> {
    let turns = bytes.strip_prefix(HEAD.as_bytes());
    let turns = turns.ok_or(FormError::Value("a recording of this version of Kelson"))?;
    let turns: Vec<Arc<[u8]>> = value_of(turns)?;
    turns.iter().map(|turn| value_of(turn)).collect()
}

/// A view that notes what another one answers, or answers from such notes.
struct Noted {
    /// Absent: the notes are all that there is.
    real: Option<Arc<dyn SeatView>>,
    answers: Mutex<Pairs>,
    /// The first question without a note.
    missed: Mutex<Option<String>>,
}

fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Noted {
    fn new(real: Option<Arc<dyn SeatView>>, answers: Pairs) -> Arc<Self> {
        Arc::new(Self {
            real,
            answers: Mutex::new(answers),
            missed: Mutex::default(),
        })
    }

    fn answer<T: Form + Default>(
        &self,
        question: String,
        ask: impl FnOnce(&dyn SeatView) -> T,
    ) -> T {
        if let Some(real) = &self.real {
            let answer = ask(real.as_ref());
            locked(&self.answers).insert(question, bytes_of(&answer).into());
            return answer;
        }
        let noted = locked(&self.answers).get(&question).cloned();
        noted.and_then(|it| value_of(&it).ok()).unwrap_or_else(|| {
            locked(&self.missed).get_or_insert(question);
            T::default()
        })
    }
}

/// What begins the questions whose answers hold in later turns too.
const LASTING: [&str; 2] = ["the specification", "the name"];

impl SeatView for Noted {
    fn all_rows(&self) -> SeatRows {
        self.answer("all rows".to_owned(), |it| it.all_rows())
    }

    fn row_count(&self) -> usize {
        let count = |it: &dyn SeatView| u64::try_from(it.row_count()).unwrap_or(u64::MAX);
        usize::try_from(self.answer("the number of rows".to_owned(), count)).unwrap_or(usize::MAX)
    }

    fn spec(&self, workload: WorkloadId, generation: u64) -> Option<String> {
        let [what, _] = LASTING;
        let question = format!("{what} of {workload} in generation {generation}");
        self.answer(question, |it| it.spec(workload, generation))
    }

    fn name(&self, workload: WorkloadId) -> Option<String> {
        let [_, what] = LASTING;
        self.answer(format!("{what} of {workload}"), |it| it.name(workload))
    }

    fn attributes(&self, agent: AgentId) -> Option<Arc<Vec<(String, String)>>> {
        self.answer(format!("the attributes of {agent}"), |it| {
            it.attributes(agent)
        })
    }

    fn end(&self, task: TaskId) -> Option<String> {
        self.answer(format!("the end of {task}"), |it| it.end(task))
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
        let question = format!("the volumes of {id}, generation {generation}, template {template}");
        self.answer(question, |it| it.volumes(id, generation, template))
    }

    fn suitable_agents(&self, asked: Suitable) -> Vec<(AgentId, bool)> {
        let question = format!("the agents of {asked:?}");
        self.answer(question, |it| it.suitable_agents(asked))
    }

    fn capacity_flags(&self, asked: Suitable, agents: &[(AgentId, bool)]) -> Vec<u32> {
        let question = format!("the capacity for {asked:?}");
        // A host without these bits recorded no answer.
        if self.real.is_none() && !locked(&self.answers).contains_key(&question) {
            return Vec::new();
        }
        self.answer(question, |it| it.capacity_flags(asked, agents))
    }

    fn devices(&self, agent: AgentId, resource: &str) -> Vec<Amount> {
        let question = format!("the devices of {agent} that are {resource}");
        self.answer(question, |it| it.devices(agent, resource))
    }

    fn device_ids(&self, agent: AgentId, resource: &str) -> Vec<String> {
        let question = format!("the ids of the devices of {agent} that are {resource}");
        self.answer(question, |it| it.device_ids(agent, resource))
    }

    fn is_said(&self, status: &Op) -> bool {
        // A status that the recorded component did not say is news.
        let question = format!("{status:?}");
        let is_known = self.real.is_some() || locked(&self.answers).contains_key(&question);
        is_known && self.answer(question, |it| it.is_said(status))
    }

    fn demand(&self) -> Arc<Vec<Demand>> {
        self.answer("the demand".to_owned(), |it| Held(it.demand()))
            .0
    }
}

/// The demand that a seat holds.
#[derive(Default)]
pub(crate) struct Held(pub(crate) Arc<Vec<Demand>>);

/// Records one turn.
struct Recorder {
    /// What the turn is to be taken with.
    request: TurnRequest,
    view: Arc<Noted>,
}

impl Recorder {
    /// Begins.
    fn new(request: &TurnRequest) -> Self {
        let view = Noted::new(Some(Arc::clone(&request.view)), Pairs::new());
        // The host asks for these as a component goes, and another one may go otherwise.
        let _are_noted = (view.row_count(), view.demand());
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
        result: &Result<TurnOutcome, TurnFault>,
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
            answers: locked(&self.view.answers).clone(),
            is_restored,
            outcome: result.clone().unwrap_or_default(),
            fault: result.as_ref().err().map(ToString::to_string),
        };
        bytes_of(&turn).into()
    }
}

/// Makes requests of recorded turns, one after the other.
#[derive(Default)]
pub struct Player {
    pairs: Pairs,
    lasting: Pairs,
    view: Option<Arc<Noted>>,
}

impl Player {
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
        let mut answers = self.lasting.clone();
        for (question, answer) in &turn.answers {
            answers.insert(question.clone(), Arc::clone(answer));
            if LASTING.iter().any(|it| question.starts_with(it)) {
                self.lasting.insert(question.clone(), Arc::clone(answer));
            }
        }
        let view = Noted::new(None, answers);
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

    /// The first thing that was read with the last request and is not in the recording.
    pub fn missed(&self) -> Option<String> {
        locked(&self.view.as_ref()?.missed).clone()
    }
}
