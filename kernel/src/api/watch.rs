//! Implements watches: streams all matching rows as JSON, then each change, with a resume token.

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

use crate::api::ingress_addresses::{ReconcilerRow, changed_routes};
use crate::api::source_rows::{Detail, source_row};
use crate::api::{served_ports, views};
use crate::handle::kernel::Kernel;
use kelson_kernel_raft::ReadError;

/// Limits of a batch in rows and JSON bytes, well below the message size limit.
const MAX_BATCH_ROWS: usize = 500;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Batches buffered for a slow watcher. Beyond that, states are coalesced, but no changed row is
/// lost.
const MAX_QUEUED_BATCHES: usize = 16;
/// A watch sleeps 1 ms for this many rows sent. Under heavy churn, that coalesces a row's
/// successive changes.
const ROWS_PER_MILLI: usize = 10;
const MAX_DELAY: Duration = Duration::from_millis(100);

/// Rows that changed.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The resume token.
    pub index: u64,
    /// Whether the watcher must clear its cache first.
    pub restart: bool,
    /// Whether the watcher now knows the state as of `index`.
    pub current: bool,
    /// The rows.
    pub rows: Vec<WatchRow>,
}

impl Batch {
    /// Encodes the batch as a JSON line. `cluster` is already JSON. Each row is copied only once,
    /// since there may be a million.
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
            let (kind, key) = (row.kind, to_json(&row.key));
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

/// An encoded row. Many are queued, and a string needs a tenth of the memory of a JSON tree.
#[derive(Debug, Clone)]
pub struct WatchRow {
    /// `object`, `task`, …
    pub kind: &'static str,
    /// Names it within its kind.
    pub key: String,
    /// The row as JSON, or `None` if it was deleted.
    pub json: Option<String>,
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

/// Selects the rows of a watch.
#[derive(Debug, Clone, Default)]
pub(crate) struct WatchFilter {
    /// A subset of [`KINDS`], or empty for all.
    pub(crate) kinds: Vec<String>,
    /// Restricts the watch to this namespace and the sources and frameworks that serve it.
    pub(crate) namespace: Option<Namespace>,
    /// Restricts objects and tasks to those of the objects with this name.
    pub(crate) name: Option<String>,
    /// Sends empty batches, for a client that only needs to know when to read again.
    pub(crate) omits_rows: bool,
    /// Sends only what drift detection needs: tasks in slots with a manually stopped task, and
    /// object changes beyond status counts and messages.
    pub(crate) is_brief: bool,
    /// Sends the fields that sources gained in cluster version 5, which clients of version 4
    /// reject.
    pub(crate) is_extended: bool,
    /// Sends one of those fields, `ownership`.
    pub(crate) has_ownership: bool,
}

impl WatchFilter {
    fn has(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind)
    }

    /// Whether a row is sent. A deleted task's namespace is unknown, but its ID alone reveals
    /// nothing.
    fn matches(&self, state: &State, key: &RowKey) -> bool {
        if let Some(name) = &self.name {
            let is_other = |it: &ObjectKey| it.name != *name;
            let task = |id: &TaskId| state.tasks.get(*id).is_some_and(|it| is_other(it.object()));
            if matches!(key, RowKey::Object(it) if is_other(it))
                || matches!(key, RowKey::Task(id) if task(id))
            {
                return false;
            }
        }
        let Some(wanted) = &self.namespace else {
            return self.has(kind_of(key));
        };
        let in_namespace = match key {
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
                !state.sources.contains_key(&**name) || state.is_source_visible(name, wanted)
            }
            RowKey::Drift => true,
        };
        in_namespace && self.has(kind_of(key))
    }
}

/// Where a watch resumes.
#[derive(Debug, Clone)]
pub(crate) struct ResumeToken {
    /// The index of the last batch; 0: from the beginning.
    pub(crate) index: u64,
    /// The cluster of that batch; empty: not known.
    pub(crate) cluster: String,
}

/// Streams batches from a resume token issued by any member. The sender exits when the receiver is
/// dropped or the log stops.
///
/// # Errors
/// This member has not applied the token's index, and the read barrier failed.
pub(crate) async fn open_watch(
    kernel: &Kernel,
    wanted: WatchFilter,
    token: ResumeToken,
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
        // Either another member was ahead, or the token belongs to a different history. Catching up
        // tells them apart.
        kernel.member().read_barrier().await?;
    }
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
    tokio::spawn(run_watch(view, wanted, resume, sender));
    Ok(receiver)
}

/// Streams a reconciler's rows of these kinds from states that no member holds, such as those of a
/// simulated cluster. Needs a tokio runtime.
pub fn watch_states(states: watch::Receiver<State>, kinds: Vec<String>) -> mpsc::Receiver<Batch> {
    let wanted = WatchFilter {
        kinds,
        is_brief: true,
        is_extended: true,
        ..WatchFilter::default()
    };
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
    tokio::spawn(run_watch(states, wanted, 0, sender));
    receiver
}

async fn run_watch(
    mut view: watch::Receiver<State>,
    wanted: WatchFilter,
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
            || wanted.has("event") && !state.retains_events_since(seen);
        let known = if is_unknown {
            None
        } else {
            state.changed_since(seen)
        };
        let (mut restart, mut keys): (bool, Vec<RowKey>) = match known {
            Some(keys) => (false, keys),
            None => (true, all_keys(&state, &wanted)),
        };
        add_frameworks(&state, &mut untried, &mut keys);
        let routes = (wanted.is_brief && !restart && wanted.namespace.is_none())
            .then(|| changed_routes(before.as_ref(), &state, &keys));
        keys.retain(|key| wanted.matches(&state, key));
        let has_changes = !keys.is_empty();
        let omitted = if wanted.omits_rows {
            std::mem::take(&mut keys).len()
        } else {
            0
        };
        if let Some(before) = before.as_ref().filter(|_| !restart) {
            keys.retain(|key| !is_unchanged(before, &state, key));
        }
        if wanted.is_brief && !restart && wanted.has("object") {
            let serving = served_ports::changed_objects(before.as_ref(), &state, &keys);
            let mut serving = BTreeSet::from_iter(serving);
            serving.extend(routes.into_iter().flatten());
            for key in &keys {
                serving.remove(key);
            }
            keys.extend(serving);
        }
        if wanted.is_brief {
            retain_manually_stopped_slots(&state, &mut keys, restart);
        }
        let mut rows = WatchRows {
            state: match &wanted.namespace {
                Some(namespace) => state.with_reader(namespace),
                None => state.clone(),
            },
            keys: keys.into_iter(),
            namespace: wanted.namespace.clone(),
            detail: Detail::of(&wanted),
        }
        .peekable();
        let mut next = next_batch(&mut rows);
        // Send an empty batch, because a writer may be waiting for the watch to reach its index.
        if next.is_none() && (is_first || restart || has_changes) {
            next = Some(Vec::new());
        }
        // After clearing its cache, the watcher must not resume from its old token on any member.
        let token = if restart { 0 } else { seen.0 };
        let mut sent = omitted;
        while let Some(batch) = next {
            sent += batch.len();
            next = next_batch(&mut rows);
            let current = next.is_none();
            let batch = Batch {
                // The token advances only after all earlier rows have been sent.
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
        let delay = u64::try_from(sent / ROWS_PER_MILLI).unwrap_or(u64::MAX);
        let delay = Duration::from_millis(delay).min(MAX_DELAY);
        let changed = async {
            // Even a zero sleep adds latency.
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            view.changed().await
        };
        tokio::select! {
            changed = changed => if changed.is_err() { return },
            () = sender.closed() => return,
        }
    }
}

/// Adds Frameworks whose health changed through a first turn, which does not touch their row.
/// `untried` holds those that awaited one in the previous pass; `None` means any.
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

/// Keeps only the tasks of slots with a manually stopped task, which are rare. All tasks of such a
/// slot are sent, since the watcher may not have seen them. `is_full_list` means that `keys` covers
/// every task.
fn retain_manually_stopped_slots(state: &State, keys: &mut Vec<RowKey>, is_full_list: bool) {
    let mut touched: BTreeSet<TaskId> = BTreeSet::new();
    keys.retain(|key| {
        let RowKey::Task(id) = key else {
            return true;
        };
        // Deletions are always sent.
        let Some(task) = state.tasks.get(*id) else {
            return true;
        };
        // With a million tasks, checking each task is faster than checking its slot, and the
        // stopped task leads to the others.
        if !is_full_list || task.is_stopped_manually() {
            touched.extend(state.tasks_of_manually_stopped_slot(task.workload(), task.slot()));
        }
        false
    });
    keys.extend(touched.into_iter().map(RowKey::Task));
}

/// Whether a row is unchanged apart from status counts and messages.
fn is_unchanged(before: &State, state: &State, key: &RowKey) -> bool {
    match key {
        RowKey::Object(name) => {
            let known = before.objects.get(&**name).zip(state.objects.get(&**name));
            // The health of an object without a scheduler derives from other rows.
            let known = known.filter(|(_, object)| object.workload.is_some());
            known.is_some_and(|(known, object)| differs_only_in_status_detail(known, object))
        }
        RowKey::Task(_)
        | RowKey::Agent(_)
        | RowKey::Framework(_)
        | RowKey::Source(_)
        | RowKey::Drift
        | RowKey::Event(..) => false,
    }
}

fn differs_only_in_status_detail(known: &Arc<Object>, object: &Arc<Object>) -> bool {
    if Arc::ptr_eq(known, object) {
        return true;
    }
    let with_status = || Object {
        status: object.status.clone(),
        ..Object::clone(known)
    };
    let health = |object: &Object| (object.status.generation, object.status.health);
    health(known) == health(object) && with_status() == **object
}

/// Encodes rows lazily, because all of them together would be several times the size of the state.
struct WatchRows {
    state: State,
    keys: std::vec::IntoIter<RowKey>,
    /// Restricts drift to this namespace, if set.
    namespace: Option<Namespace>,
    detail: Detail,
}

impl Iterator for WatchRows {
    type Item = WatchRow;

    fn next(&mut self) -> Option<WatchRow> {
        let key = self.keys.next()?;
        Some(row(&self.state, &key, self.namespace.as_ref(), self.detail))
    }
}

/// The next rows that fit a message; a single larger row stands alone.
fn next_batch(rows: &mut Peekable<impl Iterator<Item = WatchRow>>) -> Option<Vec<WatchRow>> {
    let size = |row: &WatchRow| row.json.as_ref().map_or(0, String::len);
    let first = rows.next()?;
    let mut bytes = size(&first);
    let mut batch = vec![first];
    while let Some(row) =
        rows.next_if(|row| batch.len() < MAX_BATCH_ROWS && bytes + size(row) <= MAX_BATCH_BYTES)
    {
        bytes += size(&row);
        batch.push(row);
    }
    Some(batch)
}

/// The rows of a full transfer, and perhaps others that the filter rejects.
fn all_keys(state: &State, wanted: &WatchFilter) -> Vec<RowKey> {
    if wanted.omits_rows {
        return Vec::new();
    }
    let (objects, tasks): (Vec<ObjectKey>, Vec<TaskId>) = match &wanted.name {
        Some(name) => {
            let objects = state.objects_named(name, wanted.namespace.as_ref());
            let tasks = BTreeSet::from_iter(state.tasks_named(name).map(|it| it.id()));
            let objects = objects.iter().map(|it| it.key.clone());
            (objects.collect(), tasks.into_iter().collect())
        }
        None => (
            state
                .objects
                .keys()
                .take_while(|_| wanted.has("object"))
                .cloned()
                .collect(),
            state
                .tasks
                .ids()
                .take_while(|_| wanted.has("task"))
                .collect(),
        ),
    };
    let sources = state.sources.keys().cloned();
    let frameworks = state.frameworks.keys().cloned();
    (sources.map(|name| RowKey::Source(Arc::new(name))))
        .chain(frameworks.map(|key| RowKey::Framework(Arc::new(key))))
        .chain(state.agents.keys().copied().map(RowKey::Agent))
        .chain(objects.into_iter().map(|key| RowKey::Object(Arc::new(key))))
        .chain(tasks.into_iter().map(RowKey::Task))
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

fn row(state: &State, key: &RowKey, namespace: Option<&Namespace>, detail: Detail) -> WatchRow {
    let (name, json) = match key {
        RowKey::Object(name) => {
            let object = state.objects.get(&**name);
            let json = object.map(|object| match namespace.is_none() {
                true => to_json(&ReconcilerRow::new(state, object)),
                false => to_json(&views::object_row(state, object)),
            });
            (name.to_string(), json)
        }
        RowKey::Task(id) => {
            let task = state.tasks.get(*id);
            let json = task.map(|task| to_json(&report::task_row(state, task)));
            (id.to_string(), json)
        }
        RowKey::Agent(id) => {
            let agent = state.agents.get(id);
            let json = agent.map(|agent| to_json(&views::agent_view(state, agent)));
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
                to_json(&row)
            });
            (format!("{}/{}", name.namespace, name.name), json)
        }
        RowKey::Source(name) => {
            let source = state.sources.get(&**name);
            let source = source.map(|it| to_json(&source_row(state, it, namespace, detail)));
            (name.to_string(), source)
        }
        RowKey::Drift => {
            let items = state.drift.iter().map(|item| &**item);
            let items = items
                .filter(|item| namespace.is_none_or(|wanted| item.object.namespace == *wanted));
            let items: Vec<&DriftItem> = items.collect();
            (String::new(), Some(to_json(&items)))
        }
        RowKey::Event(index, place) => {
            let event = state.event(Index(*index), *place);
            let json = event.map(|event| to_json(&views::event_view(event)));
            (format!("{index}.{place}"), json)
        }
    };
    WatchRow {
        kind: kind_of(key),
        key: name,
        json,
    }
}

/// Serializes a row without an intermediate JSON tree, since tasks change by the thousand.
fn to_json(row: &impl Serialize) -> String {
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

    /// Applies `entries` entries that each emit an event.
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
    async fn changes_after_a_large_batch_are_coalesced() {
        let mut state = State::default();
        write(&mut state, 400);
        let (shown, view) = watch::channel(state.clone());
        let (sender, mut batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        let wanted = WatchFilter {
            kinds: vec!["event".to_owned()],
            ..WatchFilter::default()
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
    async fn an_expired_token_relists_and_gets_no_new_token_until_the_end() {
        let mut state = State::default();
        let old = Index(3);
        while state.index <= old || state.retains_events_since(old) {
            write(&mut state, 100);
        }
        let (_shown, view) = watch::channel(state.clone());
        let (sender, mut batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        tokio::spawn(run_watch(view, WatchFilter::default(), old.0, sender));
        let mut batch = batches.recv().await.unwrap();
        assert!(batch.restart && !batch.current);
        while !batch.current {
            assert_eq!(batch.index, 0, "another member may go on from it");
            batch = batches.recv().await.unwrap();
            assert!(!batch.restart);
        }
        assert_eq!(batch.index, state.index.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_without_rows_signals_only_matching_changes() {
        for (kind, signals) in [("event", true), ("task", false)] {
            let mut state = State::default();
            write(&mut state, 2 * 500);
            let (shown, view) = watch::channel(state.clone());
            let (sender, mut batches) = mpsc::channel(MAX_QUEUED_BATCHES);
            let wanted = WatchFilter {
                kinds: vec![kind.to_owned()],
                omits_rows: true,
                ..WatchFilter::default()
            };
            tokio::spawn(run_watch(view, wanted, 0, sender));
            let first = batches.recv().await.unwrap();
            assert!(first.current && first.rows.is_empty());
            write(&mut state, 1);
            shown.send_replace(state.clone());
            let next = tokio::time::timeout(Duration::from_secs(1), batches.recv()).await;
            let next = next.ok().flatten().map(|it| (it.index, it.rows.len()));
            assert_eq!(next, signals.then_some((state.index.0, 0)));
        }
    }

    #[test]
    fn a_batch_is_a_line_of_json() {
        let name = r#"a "source""#;
        let row = |json: Option<&str>| WatchRow {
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
        let reported: Value = serde_json::from_str(&line).unwrap();
        let rows = json!([
            {"kind": "source", "key": name, "json": {"branch": "main"}},
            {"kind": "source", "key": name, "json": null},
        ]);
        assert_eq!(
            reported,
            json!({"index": 7, "cluster": "3f2c", "restart": true, "current": false, "rows": rows})
        );
    }

    #[test]
    fn batches_are_cut_by_rows_and_by_bytes_and_lose_nothing() {
        let row = |size: usize| WatchRow {
            kind: "object",
            key: String::new(),
            json: Some("x".repeat(size)),
        };
        let counts = |rows: Vec<WatchRow>| {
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
