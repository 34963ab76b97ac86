//! From turns to workloads and back: which are looked at, and what becomes of their demand,
//! statuses and wake-ups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::rc::Rc;

use serde_json::Value;

use crate::calm::{self, Calm};
use crate::cluster::Cluster;
use crate::kept;
use crate::map::Map;
use crate::rows::{Call, Offer, RefusedWish, Task, Workload};
use crate::starts::Wanted;
use crate::turn::{Demand, Status, Turn};
use crate::work::{Work, room};

/// Slots and tasks looked at in one turn, at most; what a workload costs by itself is counted in
/// them too. It is half of what the fuel of a turn is enough for. A single larger workload is
/// looked at whole.
const ROWS: usize = 12_000;
const ROWS_OF_A_WORKLOAD: usize = 40;
/// Bytes that are left for what one workload says beside the operations that can be cut: its
/// status, notes, a little state.
pub(crate) const WORDS: u64 = 4096;
/// Where the seat's state has the workload that was looked at last, while there was no room for all
/// that are due.
const PLACE: &str = "place";
/// What is said of a workload for which the seat's state has no room.
pub(crate) const STATE_FULL: &str =
    "the framework's state quota in this namespace is full: remove workloads";

/// What ends the tasks of a removed workload in order.
pub(crate) type Removal = fn(&mut Work<'_, '_>);

/// Looks after the workloads of one seat, one at a time; `M` is what a scheduler caches of each.
///
/// *Flow*: a turn looks at workloads that were offered something, changed, were refused something,
/// or are due by time. Where there is no room for all, those with offers come first, and the others
/// go on in the next turn behind the one that was looked at last. Of a workload that was removed,
/// tasks are ended and forgotten and what was kept is deleted; the scheduler is not asked, but for
/// a [`REMOVAL`](crate::Spec::REMOVAL).
/// *Guarantees*: a workload with nothing to do costs nothing, and none starves, however many wait.
/// One whose groups are refused for a full state rests until that has more room, it changes, or a
/// later time has come that it has asked for; not one with slots, which are filled all the same.
/// *Caveats*: a restored instance may say a status once more, and tries what was refused again.
#[derive(Debug, Default)]
pub struct Tending<M> {
    caches: Map<u64, M>,
    pub(crate) looks: Looks,
}

/// Looks after the workload with an id; without a [`Work`], it was removed.
type Tend<'t> = &'t mut dyn FnMut(u64, Option<&mut Work<'_, '_>>);

/// What is the same for all schedulers, and so is compiled once.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    memos: Map<u64, Memo>,
    calms: Map<u64, Calm>,
    /// To be looked at in the next turn in any case.
    pending: BTreeSet<u64>,
    /// Asked for something in the last turn, which may have been refused; with its groups.
    asked: Map<u64, RangeInclusive<u32>>,
    /// Those that rest, since the state has no room for what they write.
    cramped: BTreeSet<u64>,
    /// What was left of the state when the last turn began, where room was lacking then.
    state_left: Option<u64>,
    /// Cluster time and wall time of the last turn.
    times: [u64; 2],
    /// The workload that was looked at last when there was no room for all.
    last: Option<u64>,
    is_begun: bool,
    /// When time alone changes something of a workload: cluster time, and wall time.
    alarms: [BTreeSet<(u64, u64)>; 2],
    /// Kind and name of a workload, and one that has read what it publishes.
    watchers: BTreeSet<(u32, String, u64)>,
    /// Bytes that one look at a workload may write of state, beside [`WORDS`].
    pub(crate) kept_bytes: u64,
    /// By the place of each kind.
    pub(crate) removals: Vec<Option<Removal>>,
}

/// What a workload has asked for when it was last looked at.
#[derive(Debug, Default)]
pub(crate) struct Memo {
    pub(crate) status: Option<Status>,
    pub(crate) demand: Wanted,
    pub(crate) alarms: [Option<u64>; 2],
    pub(crate) watched: Vec<(u32, String)>,
    /// Whether its tasks are started whatever becomes of its groups.
    pub(crate) has_slots: bool,
}

impl<M: Default> Tending<M> {
    /// Takes a turn: `tend` is called for each workload that is due, and says all that it wants.
    pub fn turn(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        mut tend: impl FnMut(&mut M, &mut Work<'_, '_>),
    ) {
        self.looks.turn(cluster, turn, &mut |id, work| match work {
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

    /// Answers a verb about the workload that its argument `name` names, which is looked at
    /// afterwards; `kinds`: those of the framework, in their order. Nothing: the turn has no room,
    /// and the call comes again in the next.
    pub fn call(
        &mut self,
        kinds: &[impl AsRef<str>],
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        call: &Call,
        answer: impl FnOnce(&Workload, &mut Turn<'_>) -> Result<Value, String>,
    ) -> Option<Result<Value, String>> {
        if !self.looks.has_room(turn) {
            turn.wake_at(turn.now);
            return None;
        }
        Some(named(kinds, cluster, &call.arguments).and_then(|row| {
            self.looks.stir(row.id);
            // The answer may come with a status.
            if let Some(memo) = self.looks.memos.get_mut(row.id) {
                memo.status = None;
            }
            answer(row, turn)
        }))
    }
}

impl Looks {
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
        calm::follow(&mut self.calms, cluster);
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
            // A large one waits for a turn that has the fuel.
            let Some(tasks) = tasks.filter(|tasks| rows == 0 || rows + tasks.len() <= 2 * ROWS)
            else {
                self.pending.insert(id);
                is_cut = true;
                continue;
            };
            last = if offers.is_empty() { Some(id) } else { last };
            rows += ROWS_OF_A_WORKLOAD + self.look_at(id, tasks, offers, cluster, turn, tend);
        }
        self.keep_place(last.filter(|_| is_cut), turn);
        let has_room = !self.cramped.is_empty() && Some(state_left(turn)) > self.state_left;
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

    /// Has a workload looked at in the next call of [`Self::turn`].
    pub(crate) fn stir(&mut self, workload: u64) {
        self.pending.insert(workload);
        self.asked.remove(workload);
        self.cramped.remove(&workload);
    }

    /// Whether a turn has room for what is done about one more workload.
    fn has_room(&self, turn: &Turn<'_>) -> bool {
        room(turn, WORDS.saturating_add(self.kept_bytes)) > 0
    }

    /// Finds the workloads to look at; leaves nothing pending.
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
        self.cramped.retain(|id| !due.contains(id));
        due.append(&mut self.pending);
        let asked = std::mem::take(&mut self.asked);
        if !turn.refusals().is_empty() {
            due.extend(asked.iter().map(|(id, _)| *id));
        }
        let before = std::mem::replace(&mut self.times, [turn.now, turn.wall()]);
        for ((alarms, now), before) in self.alarms.iter().zip(self.times).zip(before) {
            for (at, id) in alarms.range(..=(now, u64::MAX)) {
                due.insert(*id);
                // Who has asked for a look at once would only be refused again.
                if *at > before {
                    self.cramped.remove(id);
                }
            }
        }
        due
    }

    /// Lets those rest whose writes were refused, unless the state may have more room than it had:
    /// they would be refused turn after turn. Where it may, all are tried again.
    fn follow_room(&mut self, turn: &Turn<'_>) {
        let refusals = turn.refusals().iter();
        let writes = refusals.filter(|it| it.wish == RefusedWish::Write);
        let refused: Vec<u32> = writes.map(|it| it.group).collect();
        let before = self.state_left.take();
        if refused.is_empty() && self.cramped.is_empty() {
            return;
        }
        self.state_left = Some(state_left(turn));
        if self.state_left > before {
            self.pending.append(&mut self.cramped);
            return;
        }
        for (id, groups) in self.asked.iter() {
            let has_slots = self.memos.get(*id).is_some_and(|memo| memo.has_slots);
            if !has_slots && refused.iter().any(|group| groups.contains(group)) {
                self.cramped.insert(*id);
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

    /// Looks at one workload. Returns how many rows that was worth.
    fn look_at(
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
        let words = WORDS.saturating_add(self.kept_bytes);
        let (bytes, first_group) = (turn.bytes_left(), turn.groups.saturating_add(1));
        // A workload without tasks may have left without a last row.
        let row = cluster.workload(id).filter(|_| turn.read.is_known(id));
        let removal = row.and_then(|row| *self.removals.get(usize::try_from(row.kind).ok()?)?);
        let row = row.filter(|row| !row.is_gone);
        let mut work = Work::new(id, row, tasks, cluster, turn, offers, words);
        work.calm = self.calms.remove(id).filter(|_| row.is_some());
        match row {
            Some(_) if self.cramped.contains(&id) => {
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
        if let Some(calm) = work.calm {
            self.calms.insert(id, calm);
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
            // The next look at a removal has to take these back, or they ring for ever.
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

    /// Says what a workload wants otherwise than before.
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

    /// Keeps the place at which the next turn goes on, for an instance that knows nothing else.
    fn keep_place(&mut self, last: Option<u64>, turn: &mut Turn<'_>) {
        match last {
            Some(id) if self.last != last => turn.set_state(PLACE, id.to_string().as_bytes()),
            None if self.last.is_some() => turn.delete_state(PLACE),
            Some(_) | None => {}
        }
        self.last = last;
    }
}

/// What is left of the seat's state, and what [`PLACE`] takes: were its deletion more room, a round
/// through many that rest would begin anew as it ends.
fn state_left(turn: &Turn<'_>) -> u64 {
    let place = turn.read.state(PLACE);
    let place = place.map_or(0, |it| PLACE.len() + it.len());
    let place = u64::try_from(place).unwrap_or(0);
    turn.read.state_left().saturating_add(place)
}

/// The workload that the arguments of a verb name: `{"name": "Job/backup"}`, or without its kind.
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
