//! One turn: what is offered, and the buffer of what the scheduler wants of it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::budget::{Budget, Row};
use crate::draft::Draft;
use crate::rows::{Message, Offer, Refusal, Workload};
use crate::stated::Stated;
use crate::treaty::{Reads, Treaty};
use crate::wishes::{EnvironmentColumns, LaunchColumns, SizeColumns};

/// Why a task is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KillReason {
    /// By a newer generation.
    Replaced,
    /// Fewer are wanted.
    ScaledDown,
    /// The workload was removed.
    Removed,
    /// Its health check failed too often, or it has taken too long.
    Unhealthy,
}

/// How a workload does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All that is wanted runs and works.
    Healthy,
    /// On the way.
    Progressing,
    /// Something is wrong that may not mend itself.
    Degraded,
    /// A person holds it.
    Suspended,
}

/// Where a rollout stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rollout {
    /// On the way.
    Progressing,
    /// The newest generation runs.
    Complete,
    /// The newest generation failed and the good one runs again.
    RolledBack,
    /// The newest generation failed, and a person must decide.
    Paused,
}

/// What a scheduler says about a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The generation that it is about.
    pub generation: u64,
    /// How it does.
    pub health: Health,
    /// Where its rollout stands.
    pub rollout: Rollout,
    /// One word, `RolledBack`; empty where all is well.
    pub reason: String,
    /// One sentence for people.
    pub message: String,
}

/// How a demand wants its tasks placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Placement {
    /// Over as many agents as possible.
    #[default]
    Spread,
    /// On as few agents as possible.
    Pack,
}

/// Offers are wanted for `count` tasks of a workload's template. A seat has one such row for each
/// workload, generation, template and `agent`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// For which workload.
    pub workload: u64,
    /// Of which generation; a launch from its offers must name the same.
    pub generation: u64,
    /// From which template.
    pub template: u32,
    /// For how many tasks.
    pub count: u32,
    /// Spread or pack.
    pub placement: Placement,
    /// Higher first within the seat.
    pub priority: i32,
    /// The only agent that will do; absent: any.
    pub agent: Option<u32>,
    /// On how many agents there is to be room, 64 at the most, so that the scheduler can choose; 0:
    /// on no more than its tasks need, as for those that start together.
    pub choices: u32,
    /// Whether its tasks start together or not at all; absent: each starts when it has a place.
    pub together: Option<Together>,
    /// Whether nobody is to give way to its tasks, though their priority is higher.
    pub spares_others: bool,
}

impl Demand {
    /// For so many tasks of the first template of a workload's newest generation, anywhere.
    pub fn of(workload: &Workload, count: u32) -> Self {
        Self {
            workload: workload.id,
            generation: workload.generation,
            template: 0,
            count,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: false,
        }
    }
}

/// Tasks that start together or not at all: offers for them come in one turn, for as many as must,
/// or there are none. [`Turn::together`] launches them so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Together {
    /// How many must have a place at once, 2,000 at the most; where fewer are wanted, all.
    pub min: u32,
    /// Until which cluster time (ms) the kernel may hold room back for them; 0: not at all.
    pub until: u64,
}

/// How much a line of the log matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// For the author.
    Debug,
    /// Worth knowing.
    Info,
    /// Worth a look.
    Warn,
    /// Wrong.
    Error,
}

#[derive(Debug, Default)]
struct Kills {
    group: Vec<u32>,
    task: Vec<u64>,
    reason: Vec<u32>,
}

#[derive(Debug, Default)]
struct Forgets {
    group: Vec<u32>,
    task: Vec<u64>,
}

/// One turn. What is asked for here crosses to the kernel once, when the turn ends well; if it ends
/// in an error, nothing does.
pub struct Turn<'a> {
    /// Cluster time in ms.
    pub now: u64,
    /// A hash of cluster, seat and turn number, below 2^53: the only randomness there is.
    pub seed: u64,
    /// The number of this turn.
    pub number: u64,
    /// Reads by call: specifications, names, attributes, configuration, the seat's own pairs.
    pub read: Reads<'a>,
    treaty: &'a dyn Treaty,
    pub(crate) draft: &'a Draft,
    /// Workloads for whose migration the state has had no room in this turn.
    pub(crate) unmigrated: Vec<u64>,
    pub(crate) offers: Vec<Offer>,
    refusals: Vec<Refusal>,
    pub(crate) messages: Vec<Message>,
    /// How many pairs were set.
    pub(crate) writes: usize,
    pub(crate) group: u32,
    /// How many groups were begun.
    pub(crate) groups: u32,
    /// How many of the first groups are those of calls.
    pub(crate) groups_of_calls: u32,
    /// The last group other than 0 in which each key is written.
    written: BTreeMap<String, u32>,
    launches: LaunchColumns,
    environments: EnvironmentColumns,
    sizes: SizeColumns,
    kills: Kills,
    forgets: Forgets,
    good: Vec<(u32, u64, u64)>,
    quarantines: Vec<(u32, u64, u64, String)>,
    statuses: Vec<(u32, u64, Status)>,
    notes: Vec<(u64, String)>,
    replies: Vec<(u32, u64, Result<String, String>)>,
    sent: Vec<(u32, u64, String)>,
    demand: Option<Vec<Demand>>,
    demand_changes: Vec<Demand>,
    wake_at: Option<u64>,
    wake_at_wall: Option<u64>,
    budget: Budget<'a>,
}

impl std::fmt::Debug for Turn<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Turn")
            .field("now", &self.now)
            .field("number", &self.number)
            .field("operations", &self.operations())
            .finish_non_exhaustive()
    }
}

impl<'a> Turn<'a> {
    pub(crate) fn new(
        treaty: &'a dyn Treaty,
        draft: &'a Draft,
        now: u64,
        seed: u64,
        number: u64,
        offers: Vec<Offer>,
        refusals: Vec<Refusal>,
    ) -> Self {
        Self {
            now,
            seed,
            number,
            read: Reads {
                treaty,
                draft: Some(draft),
            },
            treaty,
            draft,
            unmigrated: Vec::new(),
            offers,
            refusals,
            messages: Vec::new(),
            writes: 0,
            group: 0,
            groups: 0,
            groups_of_calls: 0,
            written: BTreeMap::new(),
            launches: LaunchColumns::default(),
            environments: EnvironmentColumns::default(),
            sizes: SizeColumns::default(),
            kills: Kills::default(),
            forgets: Forgets::default(),
            good: Vec::new(),
            quarantines: Vec::new(),
            statuses: Vec::new(),
            notes: Vec::new(),
            replies: Vec::new(),
            sent: Vec::new(),
            demand: None,
            demand_changes: Vec::new(),
            wake_at: None,
            wake_at_wall: None,
            budget: Budget::new(treaty),
        }
    }

    /// The offers of this turn. Those that are not launched from are declined by that.
    pub fn offers(&self) -> impl Iterator<Item = Offer> + use<> {
        self.offers.clone().into_iter()
    }

    /// What was refused of the last turn that counted.
    pub fn refusals(&self) -> &[Refusal] {
        &self.refusals
    }

    /// What tasks have said over their sockets, those of each task in their order. The kernel drops
    /// them when this turn counts: who needs them longer writes state.
    pub fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// How many bytes this turn may still say: it is one entry of the kernel's log. Who has more to
    /// say says it in the next turn and asks for that with [`Turn::wake_at`]. What is said beyond
    /// it is not noted, and the instance is made anew for the next turn, which then comes by
    /// itself. Demand beyond it is stated in parts without further ado.
    pub fn bytes_left(&self) -> u64 {
        self.budget.bytes_left()
    }

    /// How many operations this turn may still ask for.
    pub fn operations_left(&self) -> u32 {
        self.budget.operations_left()
    }

    /// What this many launches count against [`Turn::bytes_left`].
    pub fn bytes_of_launches(&self, count: usize) -> u64 {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.budget.price(Row::Launch, 0).saturating_mul(count)
    }

    /// What a variable of a launch counts.
    pub(crate) fn bytes_of_variable(&self, name: &str, value: &str) -> u64 {
        self.budget.price(Row::Write, name.len() + value.len())
    }

    /// How many operations were asked for so far.
    pub fn operations(&self) -> usize {
        self.launches.offer.len()
            + self.kills.task.len()
            + self.forgets.task.len()
            + self.good.len()
            + self.quarantines.len()
            + self.statuses.len()
            + self.notes.len()
            + self.replies.len()
            + self.sent.len()
    }

    /// Runs `ask` so that everything it asks for is accepted or refused together. Groups are
    /// carried out as they were begun, so one within another comes behind all of that; and where
    /// the outer one writes a key over the inner one, that write goes with the inner one.
    pub fn together(&mut self, ask: impl FnOnce(&mut Self)) {
        let before = self.begin_group();
        ask(self);
        self.set_group(before);
    }

    /// What is asked for within stands on its own, also inside [`Self::together`], and becomes true
    /// before all groups; but a write comes behind those that have written its key, and a task is
    /// forgotten behind those that end or forget it. A write over that of a call goes with it.
    pub fn alone(&mut self, ask: impl FnOnce(&mut Self)) {
        let before = self.set_group(0);
        ask(self);
        self.set_group(before);
    }

    /// Returns the group to go back to.
    pub(crate) fn begin_group(&mut self) -> u32 {
        self.groups = self.groups.saturating_add(1);
        self.set_group(self.groups)
    }

    /// Returns the group that it was in.
    pub(crate) fn set_group(&mut self, group: u32) -> u32 {
        std::mem::replace(&mut self.group, group)
    }

    /// Starts a task in `slot` from an offer of this turn. It is refused where workload, generation
    /// and template are not the offer's, or where the offer is used up.
    #[inline]
    pub fn launch(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        slot: u32,
        offer: &Offer,
    ) {
        self.budget.operation(Row::Launch, 0);
        self.launches.group.push(self.group);
        self.launches.workload.push(workload);
        self.launches.generation.push(generation);
        self.launches.template.push(template);
        self.launches.slot.push(slot);
        self.launches.offer.push(offer.id);
    }

    /// Starts a task as [`Turn::launch`] does, with variables that go over those of its template:
    /// its rank, where its peers are. There may be 32, of 4,096 bytes together.
    pub fn launch_with(
        &mut self,
        workload: u64,
        generation: u64,
        template: u32,
        slot: u32,
        offer: &Offer,
        environment: &[(&str, &str)],
    ) {
        for (name, value) in environment {
            self.give(name, value);
        }
        self.launch(workload, generation, template, slot, offer);
    }

    /// Gives a variable to the task that is launched next.
    pub(crate) fn give(&mut self, name: &str, value: &str) {
        let row = u32::try_from(self.launches.offer.len()).unwrap_or(u32::MAX);
        self.budget.row(Row::Write, name.len() + value.len());
        self.environments.row.push(row);
        self.environments.name.push(name.to_owned());
        self.environments.value.push(value.to_owned());
    }

    /// Has the task that is launched next take less than its template asks for: of each resource by
    /// its name so much, in bytes of memory and disk and thousandths of all others. More than the
    /// template says is refused, and what is not named is as there.
    pub fn take_less(&mut self, resources: &[(&str, u64)]) {
        let row = u32::try_from(self.launches.offer.len()).unwrap_or(u32::MAX);
        for (name, amount) in resources {
            self.budget.row(Row::Write, name.len());
            self.sizes.row.push(row);
            self.sizes.name.push((*name).to_owned());
            self.sizes.amount.push(*amount);
        }
    }

    /// Ends a task.
    pub fn kill(&mut self, task: u64, reason: KillReason) {
        self.budget.operation(Row::Kill, 0);
        self.kills.group.push(self.group);
        self.kills.task.push(task);
        self.kills.reason.push(match reason {
            KillReason::Replaced => 0,
            KillReason::ScaledDown => 1,
            KillReason::Removed => 2,
            KillReason::Unhealthy => 3,
        });
    }

    /// Drops a terminal task from the tables.
    pub fn forget(&mut self, task: u64) {
        self.budget.operation(Row::Forget, 0);
        self.forgets.group.push(self.group);
        self.forgets.task.push(task);
    }

    /// Says how a workload does.
    pub fn set_status(&mut self, workload: u64, status: Status) {
        let texts = status.reason.len() + status.message.len();
        self.budget.operation(Row::SetStatus, texts);
        self.statuses.push((self.group, workload, status));
    }

    /// Declares a generation good: what a rollback goes back to.
    pub fn set_good_generation(&mut self, workload: u64, generation: u64) {
        self.budget.operation(Row::SetGoodGeneration, 0);
        self.good.push((self.group, workload, generation));
    }

    /// Gives a generation up: it is not tried again until git changes it. `reason` is one word.
    pub fn quarantine(&mut self, workload: u64, generation: u64, reason: &str) {
        self.budget.operation(Row::Quarantine, reason.len());
        self.quarantines
            .push((self.group, workload, generation, reason.to_owned()));
    }

    /// Replaces the seat's whole demand. Not calling it keeps the demand of the turn before; after
    /// a restore it is to be called. Only what differs is sent, and what does not fit this turn is
    /// sent in the next ones, which come by themselves.
    pub fn set_demand(&mut self, demand: Vec<Demand>) {
        self.demand = Some(demand);
        self.demand_changes.clear();
    }

    /// Replaces the row of the demand that is for the same tasks, or adds it; one for no task ends
    /// it. It costs the same however many others there are. After a restore the others are those
    /// that this instance has stated.
    pub fn change_demand(&mut self, row: Demand) {
        self.demand_changes.push(row);
    }

    /// Asks for a turn at a cluster time (ms) even if nothing changes; the earliest wins.
    pub fn wake_at(&mut self, at: u64) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Wall time in ms since 1970-01-01 UTC, for calendars. Clocks are set, so it may go back:
    /// durations count by `now`.
    pub fn wall(&self) -> u64 {
        self.read.wall()
    }

    /// Asks for a turn at a wall time (ms since 1970) even if nothing changes; the earliest wins.
    /// It comes when clocks show that time or a later one, however they are set until then.
    pub fn wake_at_wall(&mut self, at: u64) {
        self.wake_at_wall = Some(self.wake_at_wall.map_or(at, |earlier| earlier.min(at)));
    }

    /// An event for people, about a workload; 1,000 bytes at the most.
    pub fn note(&mut self, workload: u64, text: impl Into<String>) {
        let text = text.into();
        self.budget.operation(Row::Note, text.len());
        self.notes.push((workload, text));
    }

    /// Answers a call.
    pub(crate) fn reply(&mut self, call: u64, answer: Result<Value, String>) {
        let answer = answer.map(|answer| answer.to_string());
        let (Ok(text) | Err(text)) = &answer;
        self.budget.operation(Row::Note, text.len());
        self.replies.push((self.group, call, answer));
    }

    /// Says something to a task, which reads it from its socket; 4,096 bytes of JSON at the most.
    /// It waits there until the task takes it, and 64 may wait.
    pub fn send(&mut self, task: u64, message: &Value) {
        let body = message.to_string();
        self.budget.operation(Row::Note, body.len());
        self.sent.push((self.group, task, body));
    }

    /// How much was asked for that may be refused, beside writes and messages.
    pub(crate) fn orders(&self) -> usize {
        let of_tasks = self.launches.group.len() + self.kills.task.len() + self.forgets.task.len();
        let of_workloads = self.good.len() + self.quarantines.len() + self.statuses.len();
        of_tasks + of_workloads + self.replies.len()
    }

    /// Lets what these groups (in their order) say to tasks stand alone, so that the rest of them
    /// is not refused with it. Not where the turn or the state is full: the rest may be lost then,
    /// and nobody is to be answered as if it were kept.
    pub(crate) fn send_alone(&mut self, groups: &[u32]) {
        let is_meant = |group: u32| groups.binary_search(&group).is_ok();
        let has_any = self.sent.iter().any(|(group, ..)| is_meant(*group));
        if has_any && self.bytes_left() > 0 && self.read.state_left() > 0 {
            for (group, ..) in &mut self.sent {
                if is_meant(*group) {
                    *group = 0;
                }
            }
        }
    }

    /// Where `body` fails, it has ended and forgotten no task, and told none anything.
    pub(crate) fn sparing_tasks(
        &mut self,
        body: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let (kills, forgets) = (self.kills.task.len(), self.forgets.task.len());
        let sent = self.sent.len();
        body(self).inspect_err(|_| {
            self.kills.group.truncate(kills);
            self.kills.task.truncate(kills);
            self.kills.reason.truncate(kills);
            self.forgets.group.truncate(forgets);
            self.forgets.task.truncate(forgets);
            self.sent.truncate(sent);
        })
    }

    /// Writes one of the seat's own pairs; it takes effect when the turn counts.
    pub fn set_state(&mut self, key: &str, value: &[u8]) {
        if self.draft.takes(key, Some(value)) {
            return;
        }
        let texts = key.len() + value.len();
        self.budget.row(Row::Write, texts);
        self.writes += 1;
        self.treaty.set(self.group_of_write(key), key, value);
    }

    /// Deletes one of the seat's own pairs.
    pub fn delete_state(&mut self, key: &str) {
        if self.draft.takes(key, None) {
            return;
        }
        self.budget.row(Row::Write, key.len());
        self.treaty.delete(self.group_of_write(key), key);
    }

    /// Has no write carried out before an older one of its key, which would go over it.
    fn group_of_write(&mut self, key: &str) -> u32 {
        let Some(last) = self.written.get_mut(key) else {
            if self.group != 0 {
                self.written.insert(key.to_owned(), self.group);
            }
            return self.group;
        };
        // A call that is refused comes again, so what builds on it goes with it. A hearing or a
        // migration is not to be refused for a later write.
        if self.group == 0 && *last > self.groups_of_calls {
            self.groups = self.groups.saturating_add(1);
            *last = self.groups;
        }
        *last = self.group.max(*last);
        *last
    }

    /// Group 0 comes first, and a group that names a forgotten task is refused. So such a task
    /// gets a group of its own, behind all others.
    fn forget_behind_groups(&mut self) {
        if self.groups == 0 || !self.forgets.group.contains(&0) {
            return;
        }
        let kills = self.kills.group.iter().zip(&self.kills.task);
        let all = kills.chain(self.forgets.group.iter().zip(&self.forgets.task));
        let mut named = BTreeSet::new();
        named.extend(all.filter(|(group, _)| **group != 0).map(|(_, task)| *task));
        for (group, task) in self.forgets.group.iter_mut().zip(&self.forgets.task) {
            if *group == 0 && named.contains(task) {
                self.groups = self.groups.saturating_add(1);
                *group = self.groups;
            }
        }
    }

    /// A line for the author of the framework: 100 a turn, 1,000 bytes each.
    pub fn log(&mut self, level: Level, line: &str) {
        let level = match level {
            Level::Debug => 0,
            Level::Info => 1,
            Level::Warn => 2,
            Level::Error => 3,
        };
        self.treaty.log(level, line);
    }

    /// Hands everything to the kernel.
    ///
    /// Launches go before forgets, so that the kernel still sees what a slot has been through when
    /// it counts attempts.
    ///
    /// # Errors
    /// Two rows of the demand are for the same tasks; nothing was handed over.
    pub(crate) fn flush(mut self, stated: &mut Stated) -> Result<(), String> {
        if let Some(demand) = self.demand.take() {
            stated.want(demand)?;
        }
        for row in std::mem::take(&mut self.demand_changes) {
            stated.change(row);
        }
        if stated.send(self.treaty, &self.budget) {
            self.wake_at(self.now);
        }
        self.forget_behind_groups();
        let treaty = self.treaty;
        for (group, workload, generation) in self.good {
            treaty.set_good_generation(group, workload, generation);
        }
        for (group, workload, generation, reason) in self.quarantines {
            treaty.quarantine(group, workload, generation, &reason);
        }
        if !self.kills.task.is_empty() {
            treaty.kill(&self.kills.group, &self.kills.task, &self.kills.reason);
        }
        if !self.environments.row.is_empty() {
            treaty.launch_environment(&self.environments);
        }
        if !self.sizes.row.is_empty() {
            treaty.launch_resources(&self.sizes);
        }
        if !self.launches.offer.is_empty() {
            treaty.launch(&self.launches);
        }
        if !self.forgets.task.is_empty() {
            treaty.forget(&self.forgets.group, &self.forgets.task);
        }
        for (group, workload, status) in self.statuses {
            flush_status(treaty, group, workload, &status);
        }
        for (workload, text) in self.notes {
            treaty.note(workload, &text);
        }
        for (group, call, answer) in &self.replies {
            let answer = answer.as_deref().map_err(String::as_str);
            treaty.reply(*group, *call, answer);
        }
        for (group, task, body) in &self.sent {
            treaty.send(*group, *task, body);
        }
        if let Some(at) = self.wake_at {
            treaty.wake_at(at);
        }
        if let Some(at) = self.wake_at_wall {
            treaty.wake_at_wall(at);
        }
        Ok(())
    }
}

fn flush_status(treaty: &dyn Treaty, group: u32, workload: u64, status: &Status) {
    let health = match status.health {
        Health::Healthy => 0,
        Health::Progressing => 1,
        Health::Degraded => 2,
        Health::Suspended => 3,
    };
    let rollout = match status.rollout {
        Rollout::Progressing => 0,
        Rollout::Complete => 1,
        Rollout::RolledBack => 2,
        Rollout::Paused => 3,
    };
    treaty.set_status(
        group,
        workload,
        status.generation,
        health,
        rollout,
        &status.reason,
        &status.message,
    );
}

#[cfg(test)]
#[path = "turn_tests.rs"]
mod tests;
