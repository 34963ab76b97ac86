//! The watch: rows of the state as JSON, all of them at first, then each change, with a token to go
//! on from.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::drift::DriftItem;
use kelson_model::framework::serves;
use kelson_model::id::{Index, TaskId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_state::object::Object;
use kelson_state::{RowKey, State, report};
use serde::Serialize;
use tokio::sync::{mpsc, watch};

use crate::api::views;
use crate::kernel::Kernel;
use kelson_kernel_raft::ReadError;

/// Rows of one batch, and their bytes as JSON: well below what one message may have.
const BATCH: usize = 500;
const BATCH_BYTES: usize = 1 << 20;
/// Batches that may wait for a slow watcher; the newest states are skipped meanwhile, never a row.
const WAITING: usize = 16;
/// A watch that has told so many rows rests for a millisecond. Where thousands change in a second,
/// each changes several times on its way, and comes once.
const ROWS_A_MILLI: usize = 10;
const LONGEST_REST: Duration = Duration::from_millis(100);

/// Rows that changed.
#[derive(Debug, Clone)]
pub(crate) struct Batch {
    /// The token.
    pub(crate) index: u64,
    /// Whether what is known must be dropped first.
    pub(crate) restart: bool,
    /// Whether the watcher now knows the state as of `index`.
    pub(crate) current: bool,
    /// The rows.
    pub(crate) rows: Vec<Line>,
}

impl Batch {
    /// All of it as a line of JSON; `cluster` is JSON text. Each row is copied once: there may be a
    /// million.
    pub(crate) fn into_line(self, cluster: &str) -> String {
        let Self {
            index,
            restart,
            current,
            rows,
        } = self;
        let mut line = format!(
            r#"{{"index":{index},"cluster":{cluster},"restart":{restart},"current":{current},"rows":["#
        );
        for (place, row) in rows.into_iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            let (kind, key) = (row.kind, text(&row.key));
            let json = row.json.as_deref().unwrap_or("null");
            for part in [
                comma,
                r#"{"kind":""#,
                kind,
                r#"","key":"#,
                &key,
                r#","json":"#,
                json,
                "}",
            ] {
                line.push_str(part);
            }
        }
        line.push_str("]}\n");
        line
    }
}

/// One row as it is sent. Many wait at a time, and text takes a tenth of what its values take.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// `object`, `task`, …
    pub(crate) kind: &'static str,
    /// Names it within its kind.
    pub(crate) key: String,
    /// JSON text; absent: it is gone.
    pub(crate) json: Option<String>,
}

/// The kinds of rows.
pub(crate) const KINDS: [&str; 7] = [
    "object",
    "task",
    "agent",
    "framework",
    "source",
    "drift",
    "event",
];

/// Which rows a watch tells.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted {
    /// Some of [`KINDS`]; none: all.
    pub(crate) kinds: Vec<String>,
    /// Only what is of this namespace, and the sources and frameworks that serve it.
    pub(crate) namespace: Option<Namespace>,
    /// Whether only what drift looks at is told: of tasks those of slots in which somebody has
    /// ended one, and of an object that is known nothing where only counts and words have changed.
    pub(crate) is_brief: bool,
}

impl Wanted {
    fn has(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind)
    }

    /// Whether a row is told. Whose a task was that is gone nobody knows any more, and its id alone
    /// says nothing.
    fn holds(&self, state: &State, key: &RowKey) -> bool {
        let Some(wanted) = &self.namespace else {
            return self.has(kind_of(key));
        };
        let is_of_it = match key {
            RowKey::Object(key) => key.namespace == *wanted,
            RowKey::Framework(key) => {
                let framework = state.frameworks.get(&**key);
                key.namespace == *wanted
                    || framework.is_some_and(|it| {
                        serves(&key.namespace, &it.namespaces, it.is_built_in, wanted)
                    })
            }
            RowKey::Task(id) => {
                let task = state.tasks.get(*id);
                task.is_none_or(|task| task.object().namespace == *wanted)
            }
            RowKey::Event(index, place) => {
                let event = state.event(Index(*index), *place);
                let object = event.and_then(|event| event.object.as_ref());
                object.is_some_and(|object| object.namespace == *wanted)
            }
            RowKey::Agent(_) => false,
            RowKey::Source(name) => {
                !state.sources.contains_key(&**name) || state.is_told_of(name, wanted)
            }
            RowKey::Drift => true,
        };
        is_of_it && self.has(kind_of(key))
    }
}

/// What a watch goes on from.
#[derive(Debug, Clone)]
pub(crate) struct Token {
    /// The index of the last batch; 0: from the beginning.
    pub(crate) index: u64,
    /// The cluster of that batch; empty: not known.
    pub(crate) cluster: String,
}

/// Streams batches of rows from a token on, whichever member has given it. The sending task ends
/// when the receiver is dropped or the log has stopped.
///
/// # Errors
/// This member has not applied the token's index, and cannot find out whether it will.
pub(crate) async fn open_watch(
    kernel: &Kernel,
    wanted: Wanted,
    token: Token,
) -> Result<mpsc::Receiver<Batch>, ReadError> {
    let view = kernel.watch();
    let (known, cluster) = {
        let state = view.borrow();
        (state.index.0, state.cluster.clone())
    };
    // The index of another cluster says nothing about this one.
    let is_own = token.cluster.is_empty() || token.cluster == cluster;
    let resume = if is_own { token.index } else { 0 };
    if resume > known {
        // Another member was ahead, or it is a token of another life: what was committed is
        // applied here first, and then it is clear which.
        kernel.member().read_barrier().await?;
    }
    let (sender, receiver) = mpsc::channel(WAITING);
    tokio::spawn(run_watch(view, wanted, resume, sender));
    Ok(receiver)
}

async fn run_watch(
    mut view: watch::Receiver<State>,
    wanted: Wanted,
    resume: u64,
    sender: mpsc::Sender<Batch>,
) {
    let mut seen = Index(resume);
    let mut before: Option<State> = None;
    let mut untried: Option<BTreeSet<ObjectKey>> = None;
    let mut is_first = true;
    loop {
        let state = view.borrow_and_update().clone();
        let is_unknown = is_first && resume == 0
            || seen > state.index
            || wanted.has("event") && !state.knows_events_since(seen);
        let known = if is_unknown {
            None
        } else {
            state.changed_since(seen)
        };
        let (mut restart, mut keys): (bool, Vec<RowKey>) = match known {
            Some(keys) => (false, keys),
            None => (true, all_keys(&state)),
        };
        add_frameworks(&state, &mut untried, &mut keys);
        keys.retain(|key| wanted.holds(&state, key));
        let has_news = !keys.is_empty();
        if let Some(before) = before.as_ref().filter(|_| !restart) {
            keys.retain(|key| !says_the_same(before, &state, key));
        }
        if wanted.is_brief {
            leave_out_untouched(&state, &mut keys, restart);
        }
        let mut rows = Lines {
            state: match &wanted.namespace {
                Some(namespace) => state.read_by(namespace),
                None => state.clone(),
            },
            keys: keys.into_iter(),
            namespace: wanted.namespace.clone(),
        }
        .peekable();
        let mut next = next_batch(&mut rows);
        // Whoever has changed something waits until it is told up to there.
        if next.is_none() && (is_first || restart || has_news) {
            next = Some(Vec::new());
        }
        // Whoever drops what they know cannot go on from their token any more, at any member.
        let token = if restart { 0 } else { seen.0 };
        let mut told = 0;
        while let Some(batch) = next {
            told += batch.len();
            next = next_batch(&mut rows);
            let current = next.is_none();
            let batch = Batch {
                // A token counts only once everything before it was sent.
                index: if current { state.index.0 } else { token },
                restart: std::mem::take(&mut restart),
                current,
                rows: batch,
            };
            if sender.send(batch).await.is_err() {
                return;
            }
        }
        is_first = false;
        seen = state.index;
        before = wanted.is_brief.then_some(state);
        let rest = u64::try_from(told / ROWS_A_MILLI).unwrap_or(u64::MAX);
        let rest = Duration::from_millis(rest).min(LONGEST_REST);
        let changed = async {
            // To sleep for no time takes some.
            if !rest.is_zero() {
                tokio::time::sleep(rest).await;
            }
            view.changed().await
        };
        tokio::select! {
            changed = changed => if changed.is_err() { return },
            () = sender.closed() => return,
        }
    }
}

/// Adds the Frameworks whose health a first turn has changed, which touches no row of theirs.
/// `untried`: those that waited for one at the last look; absent: any may have.
fn add_frameworks(
    state: &State,
    untried: &mut Option<BTreeSet<ObjectKey>>,
    keys: &mut Vec<RowKey>,
) {
    let waiting = state.probations.keys();
    let waiting = waiting.filter(|key| state.untried_seat(key).is_some());
    let waiting: BTreeSet<ObjectKey> = waiting.cloned().collect();
    let changed: Vec<ObjectKey> = match untried.take() {
        Some(before) => before.symmetric_difference(&waiting).cloned().collect(),
        None => {
            let all = state.objects_of_kind("Framework");
            all.map(|(key, _)| key.clone()).collect()
        }
    };
    *untried = Some(waiting);
    for key in changed {
        let key = RowKey::Object(Arc::new(key));
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
}

/// Leaves out the tasks of slots in which nobody has ended one by hand: nearly all. Where somebody
/// has, all tasks of the slot are told, since nobody may have been told of the others before.
/// `is_whole`: the keys are those of all tasks.
fn leave_out_untouched(state: &State, keys: &mut Vec<RowKey>, is_whole: bool) {
    let mut touched: BTreeSet<TaskId> = BTreeSet::new();
    keys.retain(|key| {
        let RowKey::Task(id) = key else {
            return true;
        };
        // One that is gone is told, whosesoever it was.
        let Some(task) = state.tasks.get(*id) else {
            return true;
        };
        // Of a million tasks it is quicker to look at each than at its slot, and whoever was ended
        // leads to the others.
        if !is_whole || task.is_ended_by_hand() {
            touched.extend(state.tasks_of_touched_slot(task.workload(), task.slot()));
        }
        false
    });
    keys.extend(touched.into_iter().map(RowKey::Task));
}

/// Whether a row says what it said before, but for counts and words.
fn says_the_same(before: &State, state: &State, key: &RowKey) -> bool {
    match key {
        RowKey::Object(name) => {
            let known = before.objects.get(&**name).zip(state.objects.get(&**name));
            // How one does that has no scheduler is read from other rows.
            let known = known.filter(|(_, object)| object.workload.is_some());
            known.is_some_and(|(known, object)| is_same_but_words(known, object))
        }
        RowKey::Task(_)
        | RowKey::Agent(_)
        | RowKey::Framework(_)
        | RowKey::Source(_)
        | RowKey::Drift
        | RowKey::Event(..) => false,
    }
}

fn is_same_but_words(known: &Arc<Object>, object: &Arc<Object>) -> bool {
    if Arc::ptr_eq(known, object) {
        return true;
    }
    let with_words = || Object {
        status: object.status.clone(),
        ..Object::clone(known)
    };
    let health = |object: &Object| (object.status.generation, object.status.health);
    health(known) == health(object) && with_words() == **object
}

/// The rows of these keys. They are made as they are taken: all of them at once would be several
/// times as large as the state.
struct Lines {
    state: State,
    keys: std::vec::IntoIter<RowKey>,
    /// That of which drift is told; absent: all.
    namespace: Option<Namespace>,
}

impl Iterator for Lines {
    type Item = Line;

    fn next(&mut self) -> Option<Line> {
        let key = self.keys.next()?;
        Some(row(&self.state, &key, self.namespace.as_ref()))
    }
}

/// The next rows that fit a message; a single larger row stands alone.
fn next_batch(rows: &mut Peekable<impl Iterator<Item = Line>>) -> Option<Vec<Line>> {
    let size = |row: &Line| row.json.as_ref().map_or(0, String::len);
    let first = rows.next()?;
    let mut bytes = size(&first);
    let mut batch = vec![first];
    while let Some(row) =
        rows.next_if(|row| batch.len() < BATCH && bytes + size(row) <= BATCH_BYTES)
    {
        bytes += size(&row);
        batch.push(row);
    }
    Some(batch)
}

fn all_keys(state: &State) -> Vec<RowKey> {
    let sources = state.sources.keys().cloned();
    let frameworks = state.frameworks.keys().cloned();
    let objects = state.objects.keys().cloned();
    (sources.map(|name| RowKey::Source(Arc::new(name))))
        .chain(frameworks.map(|key| RowKey::Framework(Arc::new(key))))
        .chain(state.agents.keys().copied().map(RowKey::Agent))
        .chain(objects.map(|key| RowKey::Object(Arc::new(key))))
        .chain(state.tasks.ids().map(RowKey::Task))
        .chain([RowKey::Drift])
        .chain(
            state
                .events
                .iter()
                .map(|event| RowKey::Event(event.index.0, event.place)),
        )
        .collect()
}

fn kind_of(key: &RowKey) -> &'static str {
    match key {
        RowKey::Object(_) => "object",
        RowKey::Task(_) => "task",
        RowKey::Agent(_) => "agent",
        RowKey::Framework(_) => "framework",
        RowKey::Source(_) => "source",
        RowKey::Drift => "drift",
        RowKey::Event(..) => "event",
    }
}

fn row(state: &State, key: &RowKey, namespace: Option<&Namespace>) -> Line {
    let (name, json) = match key {
        RowKey::Object(name) => {
            let object = state.objects.get(&**name);
            let json = object.map(|object| text(&views::object_row(state, object)));
            (name.to_string(), json)
        }
        RowKey::Task(id) => {
            let task = state.tasks.get(*id);
            let json = task.map(|task| text(&report::task_row(state, task)));
            (id.to_string(), json)
        }
        RowKey::Agent(id) => {
            let agent = state.agents.get(id);
            let json = agent.map(|agent| text(&views::agent_view(state, agent)));
            (id.to_string(), json)
        }
        RowKey::Framework(name) => {
            let framework = state.frameworks.get(&**name);
            let json = framework.map(|framework| {
                let mut row = views::framework_row(framework);
                if let Some(served) = namespace.filter(|it| **it != name.namespace) {
                    row.namespaces = vec![served.clone()];
                    (row.fault, row.fault_of) = (None, None);
                }
                text(&row)
            });
            (format!("{}/{}", name.namespace, name.name), json)
        }
        RowKey::Source(name) => {
            let source = state.sources.get(&**name).map(|source| match namespace {
                Some(namespace) => text(&state.source_for(source, namespace)),
                None => text(&**source),
            });
            (name.to_string(), source)
        }
        RowKey::Drift => {
            let items = state.drift.iter().map(|item| &**item);
            let items = items
                .filter(|item| namespace.is_none_or(|wanted| item.object.namespace == *wanted));
            let items: Vec<&DriftItem> = items.collect();
            (String::new(), Some(text(&items)))
        }
        RowKey::Event(index, place) => {
            let event = state.event(Index(*index), *place);
            let json = event.map(|event| text(&views::event_view(event)));
            (format!("{index}.{place}"), json)
        }
    };
    Line {
        kind: kind_of(key),
        key: name,
        json,
    }
}

/// A row as JSON text, without the values in between: tasks change by the thousand.
fn text(row: &impl Serialize) -> String {
    serde_json::to_string(row).unwrap_or_else(|_| "null".to_owned())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::principal::Principal;
    use kelson_model::request::{Request, SetNamespace};
    use kelson_model::time::{ClusterTime, WallTime};
    use kelson_state::{Entry, apply};
    use serde_json::{Value, json};

    use super::*;

    /// Applies so many entries, of each of which an event tells.
    fn write(state: &mut State, entries: u32) {
        for weight in 1..=entries {
            let namespace = Namespace::default_namespace();
            let entry = Entry {
                principal: Principal::kernel(),
                at: ClusterTime(0),
                wall: WallTime(0),
                term: 1,
                client: None,
                since: None,
                asked: None,
                command: Request::SetNamespace(SetNamespace { namespace, weight }).into(),
            };
            let index = Index(state.index.0 + 1);
            apply(state, index, &entry);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_changes_right_after_much_was_told_comes_as_one() {
        let mut state = State::default();
        write(&mut state, 400);
        let (shown, view) = watch::channel(state.clone());
        let (sender, mut batches) = mpsc::channel(WAITING);
        let wanted = Wanted {
            kinds: vec!["event".to_owned()],
            ..Wanted::default()
        };
        tokio::spawn(run_watch(view, wanted, 0, sender));
        assert_eq!(batches.recv().await.unwrap().rows.len(), 400);
        for _ in 0..3 {
            write(&mut state, 1);
            shown.send_replace(state.clone());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(batches.recv().await.unwrap().rows.len(), 3);
    }

    #[tokio::test]
    async fn a_token_that_is_too_old_begins_again_and_there_is_none_until_all_is_told() {
        let mut state = State::default();
        let old = Index(3);
        while state.index <= old || state.knows_events_since(old) {
            write(&mut state, 100);
        }
        let (_shown, view) = watch::channel(state.clone());
        let (sender, mut batches) = mpsc::channel(WAITING);
        tokio::spawn(run_watch(view, Wanted::default(), old.0, sender));
        let mut batch = batches.recv().await.unwrap();
        assert!(batch.restart && !batch.current);
        while !batch.current {
            assert_eq!(batch.index, 0, "another member may go on from it");
            batch = batches.recv().await.unwrap();
            assert!(!batch.restart);
        }
        assert_eq!(batch.index, state.index.0);
    }

    #[test]
    fn a_batch_is_a_line_of_json() {
        let name = r#"a "source""#;
        let row = |json: Option<&str>| Line {
            kind: "source",
            key: name.to_owned(),
            json: json.map(str::to_owned),
        };
        let batch = Batch {
            index: 7,
            restart: true,
            current: false,
            rows: vec![row(Some(r#"{"branch":"main"}"#)), row(None)],
        };
        let line = batch.into_line(r#""3f2c""#);
        assert_eq!(line.find('\n'), Some(line.len() - 1));
        let said: Value = serde_json::from_str(&line).unwrap();
        let rows = json!([
            {"kind": "source", "key": name, "json": {"branch": "main"}},
            {"kind": "source", "key": name, "json": null},
        ]);
        assert_eq!(
            said,
            json!({"index": 7, "cluster": "3f2c", "restart": true, "current": false, "rows": rows})
        );
    }

    #[test]
    fn batches_are_cut_by_rows_and_by_bytes_and_lose_nothing() {
        let row = |size: usize| Line {
            kind: "object",
            key: String::new(),
            json: Some("x".repeat(size)),
        };
        let counts = |rows: Vec<Line>| {
            let mut rows = rows.into_iter().peekable();
            std::iter::from_fn(|| next_batch(&mut rows))
                .map(|batch| batch.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(counts(vec![row(1); 1200]), [500, 500, 200]);
        assert_eq!(counts(vec![row(400 << 10); 5]), [2, 2, 1]);
        assert_eq!(counts(vec![row(2 << 20), row(1)]), [1, 1]);
        assert!(counts(Vec::new()).is_empty());
    }
}
