//! Chooses the workloads that a turn reconciles, and tracks their demand, statuses and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::rc::Rc;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::kept;
use crate::map::Map;
use crate::rows::{Call, Offer, RefusedWish, Task, Workload};
use crate::settled_slots::{self, SettledSlots};
use crate::starts::Wanted;
use crate::turn::{Demand, Status, Turn};
use crate::work::{Work, room};

/// The most slots and tasks that one turn checks, including a fixed cost per workload. It is half
/// of what a turn's fuel allows. A single larger workload is checked whole.
const ROWS: usize = 12_000;
const ROWS_OF_A_WORKLOAD: usize = 40;
/// The bytes reserved for a workload's status, notes and small writes, which cannot be deferred.
pub(crate) const RESERVED_BYTES: u64 = 4096;
/// The state key of the last workload that was reconciled, while not all due ones fit into a turn.
const PLACE: &str = "place";
/// The status message of a workload whose writes exceed the seat's state quota.
pub(crate) const STATE_FULL: &str =
    "the framework's state quota in this namespace is full: remove workloads";

/// Stops the tasks of a removed workload in order.
pub(crate) type Removal = fn(&mut Work<'_, '_>);

/// Reconciles the workloads of one seat, one *pass* each. `M` is the scheduler's cache for a
/// workload.
///
/// *Flow*: a turn makes a pass for each workload that has an offer, a change, a refusal or an
/// expired timer. If not all fit, those with offers come first, and the next turn continues after
/// the last of the others. The tasks of a removed workload are stopped and forgotten, and its
/// values deleted, without calling the scheduler except for a [`REMOVAL`](crate::Spec::REMOVAL).
///
/// *Guarantees*: an idle workload costs nothing, and none starves. One whose groups are refused for
/// a full state pauses until the state has more space, the workload changes, or a later timer
/// expires. A workload with slots does not pause, so that they are still filled.
///
/// *Caveats*: a restored instance may repeat a status, and retries what was refused.
#[derive(Debug, Default)]
pub struct Controller<M> {
    caches: Map<u64, M>,
    pub(crate) passes: Passes,
}

/// Reconciles the workload with this ID. There is no [`Work`] if it was removed.
type Tend<'t> = &'t mut dyn FnMut(u64, Option<&mut Work<'_, '_>>);

/// The non-generic part, which is compiled once.
#[derive(Debug, Default)]
pub(crate) struct Passes {
    memos: Map<u64, Memo>,
    settled: Map<u64, SettledSlots>,
    /// Workloads that get a pass in the next turn regardless.
    pending: BTreeSet<u64>,
    /// Workloads that requested operations in the last turn, with their groups.
    asked: Map<u64, RangeInclusive<u32>>,
    /// Workloads that pause because the state has no space for their writes.
    paused: BTreeSet<u64>,
    /// The free space of the state at the start of the last turn, if it was too little.
    state_left: Option<u64>,
    /// Cluster time and wall time of the last turn.
    times: [u64; 2],
    /// The last workload that was reconciled when not all fitted into a turn.
    last: Option<u64>,
    is_begun: bool,
    /// Timers, in cluster time and in wall time.
    alarms: [BTreeSet<(u64, u64)>; 2],
    /// The kind and name of a workload, and another that has read its published value.
    watchers: BTreeSet<(u32, String, u64)>,
    /// The bytes of state that one pass may write, besides [`RESERVED_BYTES`].
    pub(crate) kept_bytes: u64,
    /// By the index of each kind.
    pub(crate) removals: Vec<Option<Removal>>,
}

/// What a workload requested in its last pass.
#[derive(Debug, Default)]
pub(crate) struct Memo {
    pub(crate) status: Option<Status>,
    pub(crate) demand: Wanted,
    pub(crate) alarms: [Option<u64>; 2],
    pub(crate) watched: Vec<(u32, String)>,
    /// Whether its tasks are started even if its groups are refused.
    pub(crate) has_slots: bool,
}

impl<M: Default> Controller<M> {
    /// Runs a turn: calls `tend` for each workload that is due, which declares all that it needs.
    pub fn turn(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        mut tend: impl FnMut(&mut M, &mut Work<'_, '_>),
    ) {
        self.passes.turn(cluster, turn, &mut |id, work| match work {
            Some(work) => match self.caches.get_mut(id) {
                Some(cache) => tend(cache, work),
                None => {
                    let mut cache = M::default();
                    tend(&mut cache, work);
                    self.caches.insert(id, cache);
                }
            },
            None => drop(self.caches.remove(id)),
        });
    }

    /// Visits the cache of each workload whose own row was delivered in this turn. A cached
    /// specification is then stale if the workload is autoscaled, even in the same generation.
    pub fn for_changed_rows(
        &mut self,
        cluster: &Cluster,
        mut visit: impl FnMut(&Workload, &mut M),
    ) {
        for id in &cluster.changes().rows {
            if let Some(cache) = self.caches.get_mut(*id)
                && let Some(row) = cluster.workload(*id)
            {
                visit(row, cache);
            }
        }
    }

    /// Handles a command for the workload that its argument `name` names, and schedules a pass for
    /// it. `kinds` are the framework's, in order. Returns `None` if the turn's budget is used up;
    /// the call is then delivered again in the next.
    pub fn call(
        &mut self,
        kinds: &[impl AsRef<str>],
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        call: &Call,
        answer: impl FnOnce(&Workload, &mut Turn<'_>) -> Result<Value, String>,
    ) -> Option<Result<Value, String>> {
        if !self.passes.has_room(turn) {
            turn.wake_at(turn.now);
            return None;
        }
        Some(named(kinds, cluster, &call.arguments).and_then(|row| {
            self.passes.schedule(row.id);
            // The answer may come with a status.
            if let Some(memo) = self.passes.memos.get_mut(row.id) {
                memo.status = None;
            }
            answer(row, turn)
        }))
    }
}

impl Passes {
    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>, tend: Tend<'_>) {
        if !std::mem::replace(&mut self.is_begun, true) {
            let place = turn.read.state(PLACE).unwrap_or_default();
            self.last = String::from_utf8_lossy(&place).parse().ok();
            turn.set_demand(Vec::new());
            // Some may have been removed while there was no instance.
            self.pending.extend(kept::owners(turn.read));
        }
        let mut offers: BTreeMap<u64, Vec<Offer>> = BTreeMap::new();
        for run in turn
            .offers
            .chunk_by(|one, other| one.workload == other.workload)
        {
            if let Some(first) = run.first() {
                offers.entry(first.workload).or_default().extend(run);
            }
        }
        settled_slots::follow(&mut self.settled, cluster);
        let mut due = self.due(cluster, turn);
        due.retain(|id| !offers.contains_key(id));
        let begin = self.last.unwrap_or(0);
        let behind = due.range((Bound::Excluded(begin), Bound::Unbounded));
        let others = behind.chain(due.range(..=begin));
        let others = others.map(|id| (*id, Vec::new()));
        let (mut rows, mut last, mut is_cut) = (0, self.last, false);
        for (id, offers) in offers.into_iter().chain(others) {
            is_cut = is_cut || rows >= ROWS || !self.has_room(turn);
            let tasks = (!is_cut).then(|| cluster.list_of(id));
            // A large workload waits for a turn with enough fuel.
            let Some(tasks) = tasks.filter(|tasks| rows == 0 || rows + tasks.len() <= 2 * ROWS)
            else {
                self.pending.insert(id);
                is_cut = true;
                continue;
            };
            last = if offers.is_empty() { Some(id) } else { last };
            rows += ROWS_OF_A_WORKLOAD + self.reconcile(id, tasks, offers, cluster, turn, tend);
        }
        self.keep_place(last.filter(|_| is_cut), turn);
        let has_room = !self.paused.is_empty() && Some(state_left(turn)) > self.state_left;
        if has_room || !self.pending.is_empty() {
            turn.wake_at(turn.now);
        }
        let [by_cluster, by_wall] = &self.alarms;
        if let Some((at, _)) = by_cluster.first() {
            turn.wake_at(*at);
        }
        if let Some((at, _)) = by_wall.first() {
            turn.wake_at_wall(*at);
        }
    }

    /// Schedules a pass for the next call of [`Self::turn`].
    pub(crate) fn schedule(&mut self, workload: u64) {
        self.pending.insert(workload);
        self.asked.remove(workload);
        self.paused.remove(&workload);
    }

    /// Whether the turn's budget allows another pass.
    fn has_room(&self, turn: &Turn<'_>) -> bool {
        room(turn, RESERVED_BYTES.saturating_add(self.kept_bytes)) > 0
    }

    /// Takes the workloads that are due, and leaves none pending.
    fn due(&mut self, cluster: &Cluster, turn: &Turn<'_>) -> BTreeSet<u64> {
        let changes = cluster.changes();
        for (kind, name) in &changes.names {
            self.stir_watchers(*kind, name);
        }
        self.follow_room(turn);
        let mut due = changes.workloads.clone();
        if !changes.agents.is_empty() {
            let tasks = cluster.tasks();
            let touched = tasks.filter(|task| changes.agents.contains(&task.agent));
            due.extend(touched.map(|task| task.workload));
        }
        self.paused.retain(|id| !due.contains(id));
        due.append(&mut self.pending);
        let asked = std::mem::take(&mut self.asked);
        if !turn.refusals().is_empty() {
            due.extend(asked.iter().map(|(id, _)| *id));
        }
        let before = std::mem::replace(&mut self.times, [turn.now, turn.wall()]);
        for ((alarms, now), before) in self.alarms.iter().zip(self.times).zip(before) {
            for (at, id) in alarms.range(..=(now, u64::MAX)) {
                due.insert(*id);
                // A workload that asked for an immediate pass would only be refused again.
                if *at > before {
                    self.paused.remove(id);
                }
            }
        }
        due
    }

    /// Pauses the workloads whose writes were refused, since every turn would repeat that. Resumes
    /// all of them if the state may have gained space.
    fn follow_room(&mut self, turn: &Turn<'_>) {
        let refusals = turn.refusals().iter();
        let writes = refusals.filter(|it| it.wish == RefusedWish::Write);
        let refused: Vec<u32> = writes.map(|it| it.group).collect();
        let before = self.state_left.take();
        if refused.is_empty() && self.paused.is_empty() {
            return;
        }
        self.state_left = Some(state_left(turn));
        if self.state_left > before {
            self.pending.append(&mut self.paused);
            return;
        }
        for (id, groups) in self.asked.iter() {
            let has_slots = self.memos.get(*id).is_some_and(|memo| memo.has_slots);
            if !has_slots && refused.iter().any(|group| groups.contains(group)) {
                self.paused.insert(*id);
            }
        }
    }

    fn stir_watchers(&mut self, kind: u32, name: &str) {
        if !self.watchers.is_empty() {
            let all = (kind, name.to_owned(), 0)..=(kind, name.to_owned(), u64::MAX);
            let watchers = self.watchers.range(all).map(|(.., id)| id);
            self.pending.extend(watchers);
        }
    }

    /// Reconciles one workload, and returns the cost in rows.
    fn reconcile(
        &mut self,
        id: u64,
        tasks: Rc<[&Task]>,
        offers: Vec<Offer>,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        tend: Tend<'_>,
    ) -> usize {
        let before = self.memos.get_mut(id).map(std::mem::take);
        let before = before.unwrap_or_default();
        let reserved = RESERVED_BYTES.saturating_add(self.kept_bytes);
        let (bytes, first_group) = (turn.bytes_left(), turn.groups.saturating_add(1));
        // A workload without tasks may have left without a last row.
        let row = cluster.workload(id).filter(|_| turn.read.is_known(id));
        let removal = row.and_then(|row| *self.removals.get(usize::try_from(row.kind).ok()?)?);
        let row = row.filter(|row| !row.is_gone);
        let mut work = Work::new(id, row, tasks, cluster, turn, offers, reserved);
        work.settled = self.settled.remove(id).filter(|_| row.is_some());
        match row {
            Some(_) if self.paused.contains(&id) => {
                work.memo.alarms = before.alarms;
                for (alarm, now) in work.memo.alarms.iter_mut().zip(self.times) {
                    *alarm = alarm.filter(|at| *at > now);
                }
                work.give_up(STATE_FULL.to_owned());
            }
            Some(_) => tend(id, Some(&mut work)),
            None => match removal {
                Some(remove) => remove(&mut work),
                None => work.clear_away(),
            },
        }
        let (rows, is_cut, has_published) = (work.rows, work.is_cut, work.has_published);
        if let Some(settled) = work.settled {
            self.settled.insert(id, settled);
        }
        let mut after = work.memo;
        if is_cut {
            self.pending.insert(id);
        }
        if turn.bytes_left() != bytes {
            self.asked.insert(id, first_group..=turn.groups);
        }
        if let Some(row) = row.filter(|_| has_published) {
            self.stir_watchers(row.kind, cluster.name(id));
        }
        self.follow(id, before, &mut after, turn);
        if row.is_some() {
            self.memos.insert(id, after);
        } else {
            self.memos.remove(id);
            tend(id, None);
            // The next pass of a removal must cancel these timers, or they fire forever.
            if after.alarms != [None; 2] {
                let memo = Memo {
                    alarms: after.alarms,
                    ..Memo::default()
                };
                self.memos.insert(id, memo);
            }
        }
        rows
    }

    /// Sends what a workload requests differently from before.
    fn follow(&mut self, id: u64, before: Memo, after: &mut Memo, turn: &mut Turn<'_>) {
        match &after.status {
            Some(status) if before.status != after.status => turn.set_status(id, status.clone()),
            Some(_) => {}
            None => after.status = before.status,
        }
        for (place, row) in &after.demand {
            if before.demand.get(place) != Some(row) {
                turn.change_demand(row.clone());
            }
        }
        for (place, row) in &before.demand {
            if !after.demand.contains_key(place) {
                turn.change_demand(Demand { count: 0, ..*row });
            }
        }
        let times = before.alarms.into_iter().zip(after.alarms);
        for (alarms, (before, after)) in self.alarms.iter_mut().zip(times) {
            if let Some(at) = before {
                alarms.remove(&(at, id));
            }
            alarms.extend(after.map(|at| (at, id)));
        }
        for (kind, name) in before.watched {
            self.watchers.remove(&(kind, name, id));
        }
        let watched = after.watched.iter().cloned();
        self.watchers
            .extend(watched.map(|(kind, name)| (kind, name, id)));
    }

    /// Stores where the next turn continues, for a restored instance.
    fn keep_place(&mut self, last: Option<u64>, turn: &mut Turn<'_>) {
        match last {
            Some(id) if self.last != last => turn.set_state(PLACE, id.to_string().as_bytes()),
            None if self.last.is_some() => turn.delete_state(PLACE),
            Some(_) | None => {}
        }
        self.last = last;
    }
}

/// The free space of the state, including what [`PLACE`] uses. If its deletion counted as new
/// space, a round over many paused workloads would restart as soon as it ended.
fn state_left(turn: &Turn<'_>) -> u64 {
    let place = turn.read.state(PLACE);
    let place = place.map_or(0, |it| PLACE.len() + it.len());
    let place = u64::try_from(place).unwrap_or(0);
    turn.read.state_left().saturating_add(place)
}

/// The workload that a command's arguments name: `{"name": "Job/backup"}`, with or without its
/// kind.
pub(crate) fn named<'a>(
    kinds: &[impl AsRef<str>],
    cluster: &'a Cluster,
    arguments: &Value,
) -> Result<&'a Workload, String> {
    let asked = arguments.get("name").and_then(Value::as_str);
    let asked = asked.ok_or(r#"no such verb, or it requires a workload: {"name": "NAME"}"#)?;
    let (kind, name) = asked.split_once('/').unwrap_or(("", asked));
    let kinds: Vec<&str> = kinds.iter().map(AsRef::as_ref).collect();
    let meant = kinds.iter().zip(0..);
    let meant = meant.filter(|(it, _)| kind.is_empty() || it.eq_ignore_ascii_case(kind));
    let mut rows = meant.filter_map(|(_, kind)| cluster.named(kind, name));
    match (rows.next(), rows.next()) {
        (Some(row), None) => Ok(row),
        (Some(_), Some(_)) => Err(format!("'{name}' is an ambiguous name: write KIND/{name}")),
        (None, _) => Err(format!(
            "there is no {} '{asked}' in this namespace",
            kinds.join(" or ")
        )),
    }
}
